"""Upgrades a cluster from an older build node by node, under load. No message may be lost or
duplicated, and the replicas must stay identical. A node can be downgraded until the feature level
is raised. After that, the older program must reject the data without modifying it.

The upgrade leads from quipud to quipud-next. `make upgrade` instead builds an older quipud, passes
its path in QUIPU_OLDER, and upgrades from there."""

import asyncio
import os

from support.api.device import new_accounts
from support.api.traffic import Sender, assert_complete, read_inbox
from support.node_state import contents, level
from support.server import QUIPUD, QUIPUD_NEXT, AdminError, Cluster, Process
from support.testenv import WAIT_S
from support.waiting import until

OLDER = os.environ.get("QUIPU_OLDER", QUIPUD)
SENDERS = 6


def assert_replicas_equal(cluster):
    """Runs a consistency check on every shard until all replicas have the same digest."""
    cluster.wait_ready()
    for node in cluster.running():
        until(lambda n=node: all(p["up"] for p in n.admin("nodes")["nodes"]), "peers to connect")
    node = cluster.any()
    for shard in range(node.admin("status")["shards"]):
        def equal(s=shard):
            try:
                v = node.admin("verify", shard=s)
            except AdminError:      # busy, or currently without a leader
                return False
            assert not v["differ"] and not v["diverged"], (s, v)
            return len(v["same"]) == len(cluster.nodes)
        until(equal, f"equal replicas of shard {shard}")


def test_rolling_upgrade_from_an_older_build():
    cluster = Cluster(shards=4, settings=["feature.auto_raise=no"])
    nodes = list(cluster.nodes.values())

    def switch_program(i, program):
        if nodes[i].up:
            nodes[i].stop()
        nodes[i].program = program

    def upgrade():
        for i, program in [(0, QUIPUD_NEXT), (1, QUIPUD_NEXT), (1, OLDER), (1, QUIPUD_NEXT),
                           (2, QUIPUD_NEXT)]:
            switch_program(i, program)
            nodes[i].start(wait=False)
            assert_replicas_equal(cluster)

    async def scenario():
        *devices, to = [d for (d,) in new_accounts(cluster.any(), SENDERS + 1)]
        senders = [Sender(cluster, d, to) for d in devices]
        for s in senders:
            s.start()
        for s in senders:
            await s.wait_acks(50)
        await asyncio.to_thread(upgrade)
        for s in senders:
            await s.wait_acks(50)
        await asyncio.to_thread(nodes[0].admin, "feature-raise", level=2)
        for s in senders:
            await s.wait_acks(50)
        for s in senders:
            await s.finish()
        total = sum(len(s.acked) for s in senders)
        assert_complete(senders, await read_inbox(cluster, to, total))

    for i in range(len(nodes)):
        switch_program(i, OLDER)
    with cluster:
        assert level(nodes[0]) == 1
        asyncio.run(asyncio.wait_for(scenario(), 12 * WAIT_S))
        for node in nodes:
            until(lambda n=node: level(n) == 2, "the newest level")
        assert_replicas_equal(cluster)
        nodes[2].stop()
        data = contents(nodes[2])
        process = Process(nodes[2].args, program=OLDER)
        assert process.end() == 1
        assert "feature level 2, but this program supports only 1" in process.log
        assert contents(nodes[2]) == data
        nodes[2].start()
        assert_replicas_equal(cluster)
