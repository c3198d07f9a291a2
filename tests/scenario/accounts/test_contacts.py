"""Tests contacts, message requests, blocking, settings, profiles and account state over REST,
and ephemeral signals and presence across the gateways of a cluster."""

import os
import subprocess
import time

import pytest

from support.api.contacts import call, contact_path, set_contact
from support.api.device import FLAG_ACCEPT, new_accounts
from support.api.keyring import b64
from support.server import Cluster
from support.testenv import BUILD, WAIT_S
from support.waiting import run, until_async

REQUEST = 2     # record flag: the message is a request from a non-contact


def problem(response):
    return response[2]["type"].rsplit("/", 1)[-1]


def test_requests_and_blocks(cluster):
    node = cluster.any()

    async def scenario():
        (ann,), (bob,) = new_accounts(node, 2)
        await ann.connect(node.address)
        await bob.connect(cluster.nodes[2].address)
        await ann.send(bob.account, b"1")
        # Once Bob has settings, messages from non-contacts are flagged as requests.
        assert call(node, bob, "PUT", "/v1/settings", {})[0] == 204
        await ann.send(bob.account, b"2")
        await bob.wait_inbox(2)
        assert [bob.inbox[n]["flags"] for n in (1, 2)] == [0, REQUEST]
        await bob.send(ann.account, b"hello", flags=FLAG_ACCEPT)

        def contacts():
            return call(node, bob, "GET", "/v1/contacts")[2]["contacts"]
        assert await until_async(contacts, "Bob's reply to accept Ann") == [
            {"account": f"{ann.account:016x}", "accepted": True, "blocked": False}]
        await ann.send(bob.account, b"3")
        set_contact(node, bob, ann, blocked=True)
        ack = await ann.send(bob.account, b"4")
        assert ack["offset"] >= 0 and "n" not in ack
        await ann.send(bob.account, b"5")
        set_contact(node, bob, ann, accepted=True)
        await ann.send(bob.account, b"6")
        await bob.wait_inbox(4)
        assert bob.bodies() == [b"1", b"2", b"3", b"6"]
        assert [bob.inbox[n]["flags"] for n in (3, 4)] == [0, 0]
        assert call(node, bob, "DELETE", contact_path(ann))[0] == 204
        assert contacts() == []
        await ann.close()
        await bob.close()
    run(scenario())


def test_conditional_put_prevents_lost_settings_updates(cluster):
    one, two = cluster.nodes[1], cluster.nodes[2]
    (a, b), = new_accounts(one, 1, devices=2)
    status, tag, settings = call(one, a, "GET", "/v1/settings")
    assert status == 200
    assert settings == {"receipts": True, "presence": True, "requests": False,
                        "discovery": True}
    changed = call(two, b, "PUT", "/v1/settings", {"receipts": False}, If_Match=tag)
    assert changed[0] == 204 and changed[1] != tag
    stale = call(one, a, "PUT", "/v1/settings", {"presence": False}, If_Match=tag)
    assert (stale[0], problem(stale), stale[1]) == (412, "if-match", changed[1])
    assert call(one, a, "GET", "/v1/settings")[2] == {
        "receipts": False, "presence": True, "requests": True, "discovery": True}
    assert call(one, a, "GET", "/v1/settings", If_None_Match=changed[1])[0] == 304


def test_write_without_effect_returns_no_version_that_the_client_has_not_seen(cluster):
    node = cluster.any()
    (a, b), (ann,), (eve,) = *new_accounts(node, 1, devices=2), *new_accounts(node, 2)
    set_contact(node, b, ann, accepted=True)
    tag = call(node, a, "GET", "/v1/contacts")[1]
    set_contact(node, b, eve, blocked=True)
    assert call(node, a, "PUT", contact_path(ann), {"accepted": True}, If_Match=tag)[:2] == (
        204, None)
    assert call(node, a, "PUT", contact_path(eve), {"accepted": True}, If_Match=tag)[0] == 412


def test_profile_is_visible_to_accounts_that_are_not_blocked(cluster):
    node = cluster.any()
    (ann,), (bob,) = new_accounts(node, 2)
    other = f"/v1/profile/{ann.account:016x}"
    absent = call(node, bob, "GET", "/v1/profile/00000000000000aa")
    none = call(node, bob, "GET", other)
    assert (none[0], problem(none)) == (absent[0], problem(absent)) == (404, "not-found")
    encrypted = {"profile": b64(os.urandom(16384))}
    put = call(node, ann, "PUT", "/v1/profile", encrypted, If_None_Match="*")
    assert put[0] == 204
    assert call(node, ann, "PUT", "/v1/profile", {"profile": "AA"},
                If_None_Match="*")[0] == 412
    assert call(node, bob, "GET", other) == (200, put[1], encrypted)
    assert call(node, ann, "GET", "/v1/profile") == (200, put[1], encrypted)
    set_contact(node, ann, bob, blocked=True)
    assert call(node, bob, "GET", other)[0] == 404
    large = call(node, ann, "PUT", "/v1/profile", {"profile": b64(bytes(16385))})
    assert (large[0], problem(large), large[2]["limit"]) == (413, "too-large", 16384)


def test_account_state_of_one_mebibyte_round_trips(cluster):
    one, two = cluster.nodes[1], cluster.nodes[2]
    (a, b), = new_accounts(one, 1, devices=2)
    assert call(one, a, "GET", "/v1/state")[0] == 404
    first, second = ({"state": b64(os.urandom(n))} for n in (1 << 20, 100001))
    put = call(one, a, "PUT", "/v1/state", first, If_None_Match="*")
    assert put[0] == 204
    assert call(two, b, "GET", "/v1/state") == (200, put[1], first)
    assert call(two, b, "PUT", "/v1/state", second, If_Match='"7"')[0] == 412
    assert call(two, b, "PUT", "/v1/state", second, If_Match=put[1])[0] == 204
    assert call(one, a, "GET", "/v1/state")[2] == second
    assert call(one, a, "PUT", "/v1/state", {"state": ""})[0] == 204
    assert call(one, a, "GET", "/v1/state")[0] == 404
    assert call(one, a, "PUT", "/v1/state",
                {"state": b64(bytes((1 << 20) + 1))})[0] == 413


@pytest.mark.parametrize("method, path, body, headers", [
    ("PUT", "/v1/contacts/00000000000000aa", {}, {}),
    ("PUT", "/v1/contacts/00000000000000aa", {"blocked": 1}, {}),
    ("PUT", "/v1/contacts/invalid", {"blocked": True}, {}),
    ("DELETE", "/v1/contacts/0000000000000000", None, {}),
    ("PUT", "/v1/settings", {"presence": "no"}, {}),
    ("PUT", "/v1/settings", [], {}),
    ("PUT", "/v1/settings", {}, {"If_Match": "W/\"1\""}),
    ("PUT", "/v1/settings", {}, {"If_Match": "\"1\", \"2\""}),
    ("PUT", "/v1/settings", {}, {"If_Match": "\"99999999999999999999\""}),
    ("PUT", "/v1/profile", {"profile": "=="}, {}),
    ("PUT", "/v1/profile", {}, {}),
    ("GET", "/v1/profile/xyz", None, {}),
    ("PUT", "/v1/state", {"state": 7}, {}),
])
def test_malformed_requests_are_rejected(cluster, method, path, body, headers):
    node = cluster.any()
    (device,), = new_accounts(node, 1)
    response = call(node, device, method, path, body, **headers)
    assert (response[0], problem(response)) == (400, "bad-request")


def test_removed_device_is_rejected(cluster):
    node = cluster.any()
    (a, b), = new_accounts(node, 1, devices=2)
    node.admin("device-remove", account=f"{b.account:016x}", device=b.number)
    for method, path, body in (("GET", "/v1/contacts", None), ("GET", "/v1/state", None),
                               ("GET", "/v1/profile", None),
                               ("GET", f"/v1/profile/{a.account:016x}", None),
                               ("PUT", "/v1/settings", {})):
        response = call(node, b, method, path, body)
        assert (response[0], problem(response)) == (403, "device-removed")
    assert call(node, a, "GET", "/v1/contacts")[0] == 200


def test_signals_and_presence_cross_gateways(cluster):
    one, two = cluster.nodes[1], cluster.nodes[2]

    async def scenario():
        (ann,), (bob, phone), (eve,) = (
            new_accounts(one, 1) + new_accounts(one, 1, devices=2) + new_accounts(one, 1))
        set_contact(one, bob, ann, accepted=True)
        for device, node in ((ann, one), (bob, two), (phone, one), (eve, two)):
            await device.connect(node.address)

        async def typing(device, **extra):
            await device.stream.put("signal", to=bob.account, kind="typing",
                                    body=b"sealed", ttl=6, **extra)
        await typing(eve)
        await typing(ann)
        for device in (bob, phone):
            await device.until(lambda d=device: d.events)
            (frame_name, frame), = device.events
            assert frame_name == "signal" and frame["from"] == ann.account
            assert (frame["kind"], frame["body"], frame["ttl"], frame["dev"]) == (
                "typing", b"sealed", 6, ann.number)
        await typing(ann, dev=phone.number)
        await phone.until(lambda: len(phone.events) == 2)
        assert len(bob.events) == 1

        # Bob has accepted Ann but not Eve.
        await bob.stream.put("presence", presence=1)
        # Ann's request can reach the leader before Bob's presence, which takes another gateway.
        await ann.request("watch", accounts=[bob.account])
        await ann.until(lambda: ann.events and ann.events[-1][1]["presence"] == 1)
        ann.events.clear()
        await eve.request("watch", accounts=[bob.account])
        await ann.request("watch", accounts=[bob.account])
        await ann.until(lambda: ann.events)
        assert ann.events == [("presence", {"presence": 1, "from": bob.account})]
        await bob.stream.put("presence", presence=0)
        await ann.until(lambda: "last" in ann.events[-1][1])
        _, offline = ann.events[-1]
        assert offline["presence"] == 0
        assert abs(offline["last"] - time.time() / 60) < 3
        assert eve.events == []
        for device in (ann, bob, phone, eve):
            await device.close()
    run(scenario())


@pytest.fixture
def cluster_without_balancer():
    with Cluster(settings=["placement.automatic=no"]) as cluster:
        cluster.stop_balancer()
        yield cluster


def test_presence_follows_privacy_changes_and_a_new_leader(cluster_without_balancer):
    cluster = cluster_without_balancer
    one, two = cluster.nodes[1], cluster.nodes[2]

    async def scenario():
        (ann,), (bob,) = new_accounts(one, 2)

        async def ann_sees(presence):
            await ann.until(lambda: ann.events and ann.events[-1][1]["presence"] == presence)
        await ann.connect(one.address)
        await bob.connect(two.address)
        await bob.stream.put("presence", presence=1)
        await ann.request("watch", accounts=[bob.account])
        set_contact(one, bob, ann, accepted=True)
        await ann_sees(1)
        for device in bob, ann:
            for shown in False, True:
                assert call(one, device, "PUT", "/v1/settings", {"presence": shown})[0] == 204
                await ann_sees(shown)
        shard = cluster.shard_of(f"{bob.account:016x}")
        cluster.transfer(shard, cluster.leader_of(shard) % 3 + 1)
        set_contact(one, bob, ann, blocked=True)
        await ann_sees(0)
        set_contact(one, bob, ann, accepted=True)
        await ann_sees(1)
        assert not any("last" in frame for _, frame in ann.events)
        await bob.abort()
        await ann_sees(0)
        await ann.close()
    run(scenario())


def test_dump_shows_table_names(fresh_node):
    (ann,), (bob,) = new_accounts(fresh_node, 2)
    set_contact(fresh_node, ann, bob, accepted=True)
    assert call(fresh_node, ann, "PUT", "/v1/profile", {"profile": "AA"})[0] == 204
    fresh_node.stop()
    rows = subprocess.run([BUILD / "quipu-dump", fresh_node.data / "shards"], text=True,
                          capture_output=True, check=True, timeout=WAIT_S).stdout
    for table in ("account", "device", "contacts", "profile"):
        assert f"table={table} " in rows
    assert "table=?" not in rows
