"""Tests what must hold across the event loops of one process (node.loops)."""

import asyncio
import os

import pytest
import websockets

from support.api.contacts import call, set_contact
from support.api.device import Closed, RequestError, Stream, device_of, new_accounts
from support.api.http_client import call_raw
from support.programs import ctl
from support.server import Cluster, Node
from support.waiting import run, until_async

GATEWAY_LOOPS = 3
SHARD_LOOPS = 2
LOOPS = 1 + GATEWAY_LOOPS + SHARD_LOOPS


@pytest.fixture
def start(work_dir):
    nodes = []

    def start_node(*settings, loops=LOOPS, **options):
        nodes.append(Node(work_dir / "data", ["shards.count=2", f"node.loops={loops}", *settings],
                          **options).start())
        return nodes[-1]
    yield start_node
    for node in nodes:
        node.finish()


def metric(node, name):
    lines = call_raw(node.address, "GET", "/metrics").content.decode().splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith(f"quipu_{name}"))


async def connect(node, devices):
    """Consecutive connections go to different loops."""
    for device in devices:
        await device.connect(node.address)
    return devices


async def close(devices):
    await asyncio.gather(*(device.close() for device in devices))


def test_the_default_follows_the_cpu_affinity(start):
    node = start(loops=0, wrap=["taskset", "-c", str(min(os.sched_getaffinity(0)))])
    assert metric(node, "event_loops") == 1


def test_messages_cross_loops_in_order_and_every_loop_is_counted_and_drained(start):
    node = start()
    bodies = [os.urandom(20000) for _ in range(30)]

    async def scenario():
        ring = await connect(node, [d for d, in new_accounts(node, 2 * GATEWAY_LOOPS)])
        await asyncio.gather(*(device.send(ring[i - 1].account, body)
                               for body in bodies for i, device in enumerate(ring)))
        for device in ring:
            await device.wait_inbox(len(bodies))
            assert device.bodies() == bodies and not device.duplicates
        assert metric(node, "event_loops") == LOOPS
        assert metric(node, "shard_loop_jobs") > 0
        assert metric(node, "sessions ") == len(ring)
        assert "event=drained left=0" in await asyncio.to_thread(node.stop)
        assert all(device.goodbye for device in ring)
    run(scenario())


def test_busy_peer_connections_move_to_the_peer_thread():
    async def scenario():
        first, second = cluster.nodes.values()
        (ann,), (bob,) = new_accounts(first, 2)
        await ann.connect(first.address)
        await bob.connect(second.address)
        bodies = []

        async def send_and_check():
            offloaded = all(metric(n, "peer_connections_offloaded") for n in (first, second))
            bodies.extend(os.urandom(60000) for _ in range(8))
            await asyncio.gather(*(ann.send(bob.account, body) for body in bodies[-8:]))
            return offloaded
        await until_async(send_and_check, "offloaded connections")
        await bob.wait_inbox(len(bodies))
        assert bob.bodies() == bodies and not bob.duplicates
        await close([ann, bob])
    with Cluster(2, ["node.loops=3", "raft.election_timeout=500ms"], shards=1) as cluster:
        run(scenario())


def test_an_account_has_one_write_rate_on_all_loops(start):
    node = start("quota.write_rate=1", "quota.write_burst=16KiB")

    async def scenario():
        first, *others = await connect(node, new_accounts(node, 1, GATEWAY_LOOPS)[0])
        await first.send(first.account, bytes(20000))
        for device in others:
            with pytest.raises(RequestError, match="writes"):
                await device.send(device.account, b"x")
        assert call(node, first, "PUT", "/v1/settings", {})[0] == 429
        await close([first, *others])
    run(scenario())


def test_the_connection_limit_counts_all_loops(start):
    node = start("gateway.max_connections=6", "gateway.hello_timeout=10min")

    async def scenario():
        streams = []

        async def try_open():
            try:
                streams.append(await Stream.open(node.address))
                return True
            except (OSError, EOFError, websockets.InvalidMessage):
                return False
        for _ in range(6):
            await until_async(try_open, "a connection")
        assert not await try_open()
        await streams.pop().close()
        await until_async(try_open, "the freed slot")
        await close(streams)
    run(scenario())


def test_the_buffer_budget_covers_all_loops(start):
    node = start("gateway.buffer_max=32MiB", "gateway.hello_timeout=10min")
    # No loop alone exceeds the budget with its part of these incomplete frames.
    frame = b"\x82\xff" + (128000).to_bytes(8, "big") + bytes(127000)

    async def scenario():
        ann, = await connect(node, new_accounts(node, 1)[0])
        streams = [await Stream.open(node.address) for _ in range(330)]
        for stream in streams:
            stream.socket.transport.write(frame)
        await until_async(lambda: metric(node, "connections_evicted"), "an eviction")
        await ann.send(ann.account, b"still connected")
        for stream in streams:
            stream.socket.transport.abort()
        await ann.close()
    run(scenario())


def test_every_loop_uses_the_reloaded_token_keys(start):
    node = start()
    old = new_accounts(node, 1, GATEWAY_LOOPS)[0]
    for step in "add", "switch", "retire":
        ctl(node, "token-keys", step, node.data / "token.key")
    node.admin("reload")

    async def scenario():
        new = await connect(node, [device_of(node, f"{d.account:016x}", d.number) for d in old])
        for device, retired in zip(new, old):
            with pytest.raises((RequestError, Closed), match="token-invalid"):
                await device.request("auth", token=retired.token)
        await close(new)
    run(scenario())


def test_sessions_and_presence_follow_a_slot_move(start):
    node = start()

    async def scenario():
        ann, bob = await connect(node, [d for d, in new_accounts(node, 2)])
        set_contact(node, bob, ann, accepted=True)
        await ann.request("watch", accounts=[bob.account])
        await ann.until(lambda: ann.events)
        source = node.admin("account", account=f"{bob.account:016x}")["shard"]
        ctl(node, "slots", "move", "0-16383", 1 - source, "--from", source, "--wait")
        await ann.send(bob.account, b"after the move")
        await bob.until(lambda: b"after the move" in bob.bodies())
        for presence in 1, 0, 1:
            await bob.stream.put("presence", presence=presence)
            await ann.until(lambda p=presence: ann.events[-1][1]["presence"] == p)
        await close([ann, bob])
    run(scenario())
