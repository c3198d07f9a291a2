"""Neither a client's Lamport timestamp nor one wrong wall clock harms other users."""

import asyncio
import subprocess
import time

import pytest

from support.api import tus
from support.api.device import RequestError, device_of, new_accounts
from support.api.group import CREATE, Group, publish_devices
from support.api.http_client import call, call_raw
from support.api.phones import Phone, code_reader
from support.api.traffic import chat
from support.client.users import Users
from support.host.shim import Shim
from support.presets import log_nodes
from support.server import Cluster, Node
from support.testenv import BUILD, SANITIZED, WAIT_S
from support.waiting import until

DAY_S = 86400
LAMPORT_PER_S = 2048 * 1000
FAST_EXPIRY = ["journal.file_size=1MiB", "retain.period=1s", "retain.roll_age=1s",
               "checkpoint.age=1s"]
needs_shim = pytest.mark.skipif(SANITIZED, reason="sanitizers reject a preloaded library")


def attach_shim(node):
    """Lets the test change the wall clock of a node that has not been started yet."""
    assert (BUILD / "torture-shim.so").exists(), "the shim is not built"
    shim = Shim(node.data.with_suffix(".shim"))
    node.wrap = shim.wrap
    return shim


@pytest.fixture
def single_node(work_dir):
    node = Node(work_dir / "data", ["shards.count=1", "registration.provider=log", *FAST_EXPIRY])
    clock = attach_shim(node)
    yield node.start(), clock
    node.finish()


def send(node, sender, to, body, **fields):
    async def exchange():
        await sender.connect(node.address, recv=False)
        try:
            return await sender.send(to, body, **fields)
        finally:
            await sender.close()
    return asyncio.run(exchange())


def renew(node, device):
    device.token = node.token(f"{device.account:016x}", device.number)
    return device


def readable(node, device):
    """Returns the number of messages whose body the device can fetch."""
    page = call(node.address, "GET", "/v1/sync", token=device.token)
    assert page.status == 200, page
    return sum("body" in item and item["class"] == 1 for item in page["items"])


def wait_for_expiry_passes(node):
    """Waits for the first retention scan of shard 0 and for a new media collection."""
    def scanned():
        shard = node.admin("retention")["shards"][0]
        return shard["live"] or shard["oldest"]
    until(scanned, "a retention scan")
    passes = node.admin("media-gc")["gc"]["passes"]
    until(lambda: node.admin("media")["gc"]["passes"] > passes, "a media collection")


def ctl(node, *args):
    return subprocess.run([BUILD / "quipuctl", "--data", node.data, *args], text=True,
                          capture_output=True, timeout=WAIT_S).stdout


def metric(node, name):
    lines = call_raw(node.address, "GET", "/metrics").content.decode().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"quipu_{name} "))


def is_now(ack, days=0):
    return abs(ack["time"] / 1000 - time.time() - days * DAY_S) < 2 * WAIT_S


def test_a_timestamp_from_one_shard_is_valid_in_all_shards():
    with Cluster(shards=3, settings=["journal.file_size=1MiB"]) as cluster:
        node, by_shard = cluster.any(), {}
        while len(by_shard) < 3:
            account, (number, _) = node.account(devices=2)
            by_shard[cluster.shard_of(account)] = device_of(node, account, number)
        alice, bob, carol = by_shard.values()
        [eve], [dave] = new_accounts(node, 2)

        def attack(seen):
            last = send(node, eve, alice.account, b"spam", seen=seen)["lamport"]
            assert last > seen
            return last

        def converse(last):
            for gateway, to in zip(cluster.running(), (bob, carol, alice)):
                ack = send(gateway, alice, to.account, b"reply", seen=last + 1)
                assert ack["lamport"] > last
                last = ack["lamport"]

        attack(1 << 32)
        converse(attack(2 << 32))
        # This value is just above the ceiling, as if it came from a node that is ahead.
        converse(attack(int((time.time() + 0.3) * LAMPORT_PER_S)))
        dave.clock = attack(int((time.time() + 0.1) * LAMPORT_PER_S)) + 1
        group = Group()
        group.apply(node, dave, publish_devices(node, [dave]), CREATE)
        last = dave.clock
        assert send(node, dave, group.id, b"post", gepoch=1)["lamport"] > last
        with pytest.raises(RequestError, match="clock"):
            attack(int((time.time() + DAY_S) * LAMPORT_PER_S))


@needs_shim
def test_a_leader_with_a_wrong_clock_deletes_nothing_and_keeps_serving():
    cluster = Cluster(shards=1, settings=FAST_EXPIRY)
    clocks = {n: attach_shim(node) for n, node in cluster.nodes.items()}
    with cluster:
        [alice], [bob] = new_accounts(cluster.any(), 2)
        # Leadership returns to node 1 by itself, so another leader would not be stable.
        until(lambda: cluster.leader_of(0) == 1, "node 1 leads")
        leader, follower = cluster.nodes[1], cluster.nodes[2]
        upload = tus.Upload(leader.address, alice.token, b"file").upload_all()
        send(leader, alice, bob.account, b"still here", ttl=3600)
        clocks[1].set_clock(days=40)
        wait_for_expiry_passes(leader)
        assert readable(follower, bob) == 1
        assert readable(leader, bob) == 1
        assert upload.get().content == b"file"
        for days in 40, -4000:
            clocks[1].set_clock(days=days)
            assert is_now(send(follower, renew(leader, alice), bob.account, b"more"))
            until(lambda: metric(leader, "clock_skew_seconds") == abs(days) * DAY_S, "skew")
        assert "clock-skew" in ctl(leader, "doctor")


@needs_shim
@pytest.mark.parametrize("restart", [False, True])
def test_a_single_node_suspends_expiry_until_the_operator_accepts_a_step(single_node, restart):
    node, clock = single_node
    [alice], [bob] = new_accounts(node, 2)
    upload = tus.Upload(node.address, alice.token, b"file").upload_all()
    send(node, alice, bob.account, b"still here", ttl=3600)
    if restart:
        node.stop()
    clock.set_clock(days=400)
    if restart:
        node.start().stop()     # a second restart must not end the suspension
        upload.address = node.start().address
    wait_for_expiry_passes(node)
    assert readable(node, renew(node, bob)) == 1
    assert upload.get(bob.token).content == b"file"
    assert is_now(send(node, renew(node, alice), bob.account, b"new"), days=400)
    node.process.wait_line("event=expiry_suspended .*quipuctl clock accept")
    assert metric(node, "clock_expiry_suspended") == 1
    assert "expiry-suspended" in ctl(node, "doctor")
    assert "suspended" in ctl(node, "clock", "status")

    ctl(node, "clock", "accept")
    assert metric(node, "clock_expiry_suspended") == 0
    until(lambda: node.admin("retention")["shards"][0]["oldest"], "expiry")
    wait_for_expiry_passes(node)
    assert upload.get(bob.token).status in (404, 410)
    assert readable(node, bob) == 1


@needs_shim
@pytest.mark.parametrize("days", [4000, -4000])
def test_a_single_node_recovers_when_its_clock_is_corrected(single_node, days):
    node, clock = single_node
    [alice], = new_accounts(node, 1)
    clock.set_clock(days=days)
    bob = Phone("+46701234500", code_reader(node)).register(node.address)
    send(node, renew(node, alice), bob.account, b"during", ttl=3600)
    clock.set_clock(days=0)
    assert is_now(send(node, renew(node, alice), bob.account, b"after"))
    assert bob.refresh(node.address).status == 200
    assert readable(node, bob) == 2
    assert bob.start_verification(node.address).status == 202    # the rate limit has recovered
    assert not node.admin("clock")["suspended"]


@needs_shim
def test_the_terminal_client_renews_its_token_after_each_step(single_node, work_dir):
    node, clock = single_node
    users, number = Users(node, work_dir, names=("alice", "carol")), "+46705570001"
    users.register("bob", number)
    alice = users.account("alice")
    clock.set_clock(days=2)
    users.run("bob", "send", alice, "while the clock is ahead")
    clock.set_clock(days=0)
    users.run("bob", "group", "invitations")
    users.run("bob", "send", alice, "after the correction")


@needs_shim
def test_a_worker_with_a_wrong_clock_accepts_tokens_as_soon_as_it_is_ready():
    with log_nodes(1) as cluster:
        gateway = cluster.worker("gateway")
        attach_shim(gateway).set_clock(days=-1)
        chat(gateway.start(), gateway)
