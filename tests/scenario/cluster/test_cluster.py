"""Failover tests on a three-node cluster with mutual TLS.

After SIGKILL of one node or of all nodes, no acknowledged message may be lost, duplicated or
reordered, regardless of the gateway to which a device reconnects.
"""

import asyncio
import os
import random
import signal

import pytest

from support.api.device import Closed, RequestError, device_of, hex_id, new_accounts
from support.api.traffic import Sender, assert_complete, read_inbox
from support.server import Cluster
from support.waiting import in_thread, run, until


@pytest.fixture(autouse=True)
def all_nodes_ready(cluster):
    """Restarts the nodes that the previous test left stopped."""
    for node in cluster.nodes.values():
        if not node.process:
            node.start(wait=False)
    cluster.wait_ready()
    yield
    for node in cluster.running():
        assert node.process.process.poll() is None, node.process.log


def test_messages_are_delivered_across_gateways(cluster):
    async def scenario():
        (a,), (b,), (c,) = new_accounts(cluster.any(), 3)
        for device, node in zip((a, b, c), cluster.nodes.values()):
            await device.connect(node.address)
        for one in (a, b, c):
            for other in (a, b, c):
                if one is not other:
                    await one.send(other.account, b"%d" % one.account)
        for device in (a, b, c):
            await device.wait_inbox(2)
            await device.close()
            assert device.duplicates == 0
    run(scenario())


def test_every_gateway_accepts_a_token_and_serves_the_same_inbox(cluster):
    async def scenario():
        (a,), (b,) = new_accounts(cluster.nodes[1], 2)
        await a.connect(cluster.nodes[2].address)
        for i in range(30):
            await a.send(b.account, b"%d" % i)
        await a.close()
        seen = []
        for node in cluster.nodes.values():
            seen.append(await read_inbox(cluster, b, 30, node))
        assert seen[0] == seen[1] == seen[2]
    run(scenario())


def test_leaders_are_spread(cluster):
    def spread():
        leaders = {x["leader"]
                   for x in cluster.any().admin("leaders")["leaders"]}
        return leaders == {1, 2, 3}
    until(spread, "every node leads some shard")


def test_leadership_transfer_loses_nothing():
    async def scenario():
        (a,), (b,) = new_accounts(cluster.any(), 2)
        shard = cluster.shard_of(hex_id(b))
        sender = Sender(cluster, a, b)
        sender.start()
        for _ in range(3):
            leader = await in_thread(cluster.leader_of, shard)
            await in_thread(cluster.transfer, shard, leader % 3 + 1)
            await sender.wait_acks(20)
        await sender.finish()
        assert sender.acked
        assert_complete([sender], await read_inbox(cluster, b, len(sender.acked)))

    with Cluster(settings=["placement.automatic=no"]) as cluster:
        cluster.stop_balancer()
        run(scenario())


def test_kill_of_the_leader_loses_nothing(cluster):
    async def scenario():
        (a,), (c,), (b,) = new_accounts(cluster.any(), 3)
        shard = cluster.shard_of(hex_id(b))
        senders = [Sender(cluster, a, b), Sender(cluster, c, b)]
        for s in senders:
            s.start()
        for _ in range(3):
            leader = await in_thread(cluster.leader_of, shard)
            await in_thread(cluster.nodes[leader].kill)
            # Sends are acknowledged again while one node is down.
            for s in senders:
                await s.wait_acks(50)
            await in_thread(cluster.nodes[leader].start, False)
            await in_thread(cluster.wait_ready)
        for s in senders:
            await s.finish()
        inbox = await read_inbox(cluster, b, sum(len(s.acked) for s in senders))
        assert_complete(senders, inbox)
    run(scenario())


def test_kill_of_all_nodes_loses_nothing(cluster):
    async def scenario():
        (a,), (b,) = new_accounts(cluster.any(), 2)
        sender = Sender(cluster, a, b)
        sender.start(batch=16)
        for _ in range(2):
            await sender.wait_acks(100)
            # Kill all nodes at the same moment, as a power failure would.
            for node in cluster.nodes.values():
                node.process.process.send_signal(signal.SIGKILL)
            for node in cluster.nodes.values():
                await in_thread(node.kill)
            for node in cluster.nodes.values():
                await in_thread(node.start, False)
            await in_thread(cluster.wait_ready)
        await sender.finish()
        assert_complete([sender], await read_inbox(cluster, b, len(sender.acked)))
    run(scenario())


def test_device_resumes_on_another_gateway(cluster):
    async def scenario():
        (a,), (b,) = new_accounts(cluster.any(), 2)
        await a.connect(cluster.nodes[1].address)
        await b.connect(cluster.nodes[2].address)
        for i in range(40):
            await a.send(b.account, b"%d" % i)
        await b.wait_inbox(40)
        await in_thread(cluster.nodes[2].kill)
        await b.abort()
        for i in range(40, 80):
            send = a.compose(b.account, b"%d" % i)
            for _ in range(100):
                try:
                    await a.submit(send)
                    break
                except RequestError as e:
                    assert e.name in ("unavailable", "no-leader", "busy")
        welcome = await b.connect(cluster.nodes[3].address)
        assert welcome["resumed"]
        await b.wait_inbox(80)
        assert b.bodies() == [b"%d" % i for i in range(80)]
        assert b.duplicates == 0
        await a.close()
        await b.close()
    run(scenario())


def test_retry_after_client_crash_creates_no_duplicate(cluster):
    async def scenario():
        (a,), (b,) = new_accounts(cluster.any(), 2)
        for i in range(20):
            send = a.compose(b.account, b"%d" % i)
            await a.connect(random.choice(cluster.running()).address)
            await a.stream.put("send", id=99, **send)
            for _ in range(random.randrange(100) * (i % 2)):  # vary when the client dies
                await asyncio.sleep(0)
            await a.abort()
            await a.connect(random.choice(cluster.running()).address)
            await a.submit(send)
            await a.close()
        await b.connect(cluster.any().address)
        await b.wait_inbox(20)
        assert b.bodies() == [b"%d" % i for i in range(20)]
        await b.close()
    run(scenario())


def test_send_fails_without_quorum_and_succeeds_on_retry(cluster):
    async def scenario():
        (a,), (b,) = new_accounts(cluster.any(), 2)
        await a.connect(cluster.nodes[1].address)
        await a.send(b.account, b"before")
        for i in (2, 3):
            await in_thread(cluster.nodes[i].kill)
        send = a.compose(b.account, b"during")
        with pytest.raises(RequestError) as e:
            await a.submit(send)
        assert e.value.name == "unavailable"
        assert e.value.problem["outcome"] in ("none", "unknown")
        assert cluster.nodes[1].admin("status")["ready"] is False
        for i in (2, 3):
            await in_thread(cluster.nodes[i].start, False)
        await in_thread(cluster.wait_ready)
        await a.submit(send)
        await a.send(b.account, b"after")
        inbox = await read_inbox(cluster, b, 3)
        assert [r["body"] for r in inbox] == [b"before", b"during", b"after"]
        await a.close()
    run(scenario())


def test_replicas_end_with_equal_logs(cluster):
    async def scenario():
        (a,), (b,) = new_accounts(cluster.any(), 2)
        await a.connect(cluster.any().address)
        for _ in range(50):
            await a.send(b.account, os.urandom(50))
        await a.close()
    run(scenario())

    def equal():
        per_shard = {}
        for node in cluster.running():
            for s in node.admin("shards")["shards"]:
                assert not s["faulty"], s["reason"]
                per_shard.setdefault(s["shard"], set()).add(
                    (s["records"], s["root"]))
        return all(len(x) == 1 for x in per_shard.values())
    until(equal, "the same Merkle roots on all nodes")


def test_graceful_stop_transfers_leadership(cluster):
    async def scenario():
        (a,), (b,) = new_accounts(cluster.any(), 2)
        sender = Sender(cluster, a, b)
        sender.start()
        for i in (1, 2, 3):
            log = await in_thread(cluster.nodes[i].stop)
            assert "event=stopped" in log
            await sender.wait_acks(30)
            await in_thread(cluster.nodes[i].start, False)
            await in_thread(cluster.wait_ready)
        await sender.finish()
        assert_complete([sender], await read_inbox(cluster, b, len(sender.acked)))
    run(scenario())


def test_a_removed_device_is_refused_everywhere(cluster):
    async def scenario():
        (a,), = new_accounts(cluster.nodes[1], 1)
        cluster.nodes[2].admin("device-remove", account=hex_id(a),
                               device=a.number)
        for node in cluster.nodes.values():
            other = device_of(cluster.nodes[1], hex_id(a), a.number, epoch=1)
            with pytest.raises(Closed) as e:
                await other.connect(node.address)
            assert e.value.code == 4403
    run(scenario())
