"""Tests that groups, push notifications and media follow their slots to added shards, while a node
crashes."""

import asyncio
import os

import pytest

from support.api.device import new_accounts
from support.api.group import CREATE, REMOVE, Group, group_records, publish_devices, wait_records
from support.api.keyring import b64, rest
from support.api.push import push_is_idle, subscribe
from support.api.traffic import RestSender
from support.api.tus import Upload
from support.mocks.push_service import Browser, Service, settings
from support.programs import ctl_json
from support.server import Cluster
from support.testenv import WAIT_S
from support.waiting import until


@pytest.fixture
def cluster(tmp_path):
    with Cluster(shards=1, settings=["push.allow_private_hosts=yes", "push.grace=100ms",
                                     "media.gc_interval=1s", "media.orphan_scan_interval=1s",
                                     "media.max=2MiB", "media.quota=3MiB",
                                     *settings(tmp_path)]) as cluster:
        yield cluster


def reshard(cluster):
    """Moves every slot at least once. Node 1 keeps running."""
    node, victim = cluster.nodes[1], cluster.nodes[2]
    ctl_json(node, "shard", "split", "0")
    victim.kill()
    victim.start()
    ctl_json(node, "shard", "split", "--count", "4", "--wait")
    ctl_json(node, "slots", "move", "0-16383", "3", "--all", "--wait")


def test_members_receive_each_group_record_once_and_in_order(cluster):
    node = cluster.nodes[1]
    alice, invitee, leaver, *others = [device for (device,) in new_accounts(node, 16)]
    # An account with a contact list has to accept the groups of strangers.
    assert rest(node, invitee, "PUT", f"/v1/contacts/{leaver.account:016x}",
                {"blocked": True})[0] == 204
    keys, group, acks = publish_devices(node, [alice]), Group(), []
    group.apply(node, alice, keys, CREATE, [invitee, leaver, *others])

    def send():
        message = {"seq": len(acks) + 1, "after": len(acks), "seen": 0, "class": 1,
                   "gepoch": group.gepoch, "mid": b64(os.urandom(16)),
                   "body": b64(b"%d" % len(acks))}

        def attempt():
            status, ack = rest(node, alice, "PUT", group.path + "/messages", message)
            assert status in (200, 429, 503), ack
            return status == 200 and ack
        acks.append(until(attempt, "the acknowledgement"))

    async def scenario():
        send()
        group.apply(node, alice, keys, REMOVE, [leaver])
        moving = asyncio.create_task(asyncio.to_thread(reshard, cluster))
        while not moving.done():
            await asyncio.to_thread(send)
        await moving
        send()
        for device in [*others, leaver]:
            await device.connect(node.address)
            await wait_records(device, group, 3 if device is leaver else len(acks) + 2)
            await device.close()

    asyncio.run(asyncio.wait_for(scenario(), 8 * WAIT_S))
    assert (acks[0]["shard"], acks[-1]["shard"]) == (0, 3)
    expected = [(ack["lamport"], alice.account, b"%d" % i) for i, ack in enumerate(acks)]
    for device in others:
        _created, first, _removed, *later = group_records(device, group)
        assert [first, *later] == expected
    assert rest(node, leaver, "GET", "/v1/account")[1]["n"] == 3
    assert rest(node, invitee, "GET", "/v1/invitations")[1]["invitations"] == [
        {"group": f"{group.id:016x}", "inviter": f"{alice.account:016x}"}]
    pointer = "/messages?offset={offset}&lamport={lamport}".format(**acks[0])
    assert rest(node, others[0], "GET", group.path + pointer)[1]["body"] == b64(b"0")


def test_only_the_pending_notification_is_sent_after_the_moves(cluster, request):
    node, service = cluster.nodes[1], Service()
    request.addfinalizer(service.close)
    (alice,), (bob,), (carol,) = new_accounts(node, 3)
    browser = Browser(service, "carol")
    subscribe(node, bob, Browser(service, "bob").subscription())
    subscribe(node, carol, browser.subscription())
    RestSender(node, alice, bob).send()
    assert service.received.get(timeout=WAIT_S)[0] == "/bob"
    until(lambda: push_is_idle(node), "the outcome to be committed")
    ctl_json(node, "consumers", "pause", "push")
    RestSender(node, bob, carol).send()
    reshard(cluster)
    ctl_json(node, "consumers", "resume", "push")
    until(lambda: "notified" in rest(node, carol, "GET", "/v1/push")[1], "the notification")
    # A notification that was in flight during a move or the crash is repeated with the same ID.
    received = list(service.received.queue)
    assert {path for path, _, _ in received} == {"/carol"}
    assert len({browser.open(body)["quipu"] for _, _, body in received}) == 1


def test_media_survives_garbage_collection_and_uploads_continue(cluster):
    node = cluster.nodes[1]
    account, (device,) = node.account()
    finished, partial, excess = (Upload(node.address, node.token(account, device), os.urandom(n))
                                 for n in (1 << 20, 1 << 20, 2 << 20))
    until(lambda: finished.create().status == 201, "the feature level")
    assert finished.patch().status == 204
    assert partial.create().status == 201
    assert partial.patch(0, 1000).offset == 1000
    reshard(cluster)
    # An orphan is deleted by the second complete scan that finds it.
    for other, passes in [(n, n.admin("media")["gc"]["passes"]) for n in cluster.running()]:
        until(lambda: other.admin("media")["gc"]["passes"] >= passes + 3, "two orphan scans")
    assert partial.offset() == 1000
    assert partial.patch(1000).status == 204
    for upload in finished, partial:
        assert upload.get().content == upload.data
    assert excess.create().problem == "media-quota"
