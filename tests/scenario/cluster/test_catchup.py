"""Tests catch-up by snapshot after the other nodes' journals have wrapped around.

The lagging node must converge while clients keep writing, and also when the sender or the
receiver of the snapshot is killed during the transfer.
"""

import asyncio
import os
import re

import pytest

from support.api.device import hex_id, new_accounts
from support.api.traffic import Sender, assert_complete, read_inbox
from support.server import Cluster
from support.testenv import WAIT_S
from support.waiting import in_thread, run, until

SMALL_JOURNALS = ["gateway.send_timeout=3s", "journal.file_size=1MiB",
                  "journal.max=16MiB", "checkpoint.applied_size=256KiB",
                  "store.segment_size=1MiB"]
INSTALLED = r"event=snapshot_installed shard=(\d+)"


@pytest.fixture(scope="module")
def cluster():
    """A cluster whose journals are small enough to wrap around within a minute."""
    with Cluster(settings=SMALL_JOURNALS, shards=2) as instance:
        yield instance


@pytest.fixture(autouse=True)
def all_nodes_ready(cluster):
    for node in cluster.nodes.values():
        if not node.process:
            node.start(wait=False)
    cluster.wait_ready()
    yield
    for node in cluster.running():
        assert node.process.process.poll() is None, node.process.log


class Writer(Sender):
    """Sends large incompressible bodies to fill the journals, and small ones after slow_down().

    A node could never catch up if the writer kept wrapping the journal every second.
    """

    size, pause = 16 << 10, 0   # body size in bytes; seconds between batches

    def slow_down(self):
        self.size, self.pause = 100, 0.05

    async def send_loop(self, batch=8):
        i = 0
        while not self.stopped:
            sends = [self.device.compose(self.to.account,
                                         b"%d:%d:" % (self.device.number, i + k) +
                                         os.urandom(self.size))
                     for k in range(batch)]
            await self.deliver(sends)
            await asyncio.sleep(self.pause)
            i += batch
        await self.device.close()


async def wrap_journals(writer, mib=40):
    """Writes until the journals no longer hold the entries that a stopped node needs."""
    await writer.wait_acks(mib * 64, 4 * WAIT_S)
    writer.slow_down()


def wait_converged(cluster):
    """Waits until all replicas of each shard have the same index, size and Merkle root."""
    def same():
        seen = {}
        for node in cluster.nodes.values():
            if not node.up:
                return False
            for s in node.admin("shards")["shards"]:
                seen.setdefault(s["shard"], set()).add(
                    (s["applied"], s["records"], s["root"]))
        return all(len(x) == 1 for x in seen.values())
    until(same, "replicas to converge", 4 * WAIT_S)


def replica_dirs(node):
    """Returns the names of the replica directories, which have the form SHARD-GENERATION."""
    return sorted(p.name for p in (node.data / "shards").iterdir())


def test_lagging_node_catches_up_by_snapshot(cluster):
    async def scenario():
        (a,), (b,) = new_accounts(cluster.any(), 2)
        shard = cluster.shard_of(hex_id(b))
        lagging = cluster.nodes[3]
        lagging.kill()
        writer = Writer(cluster, a, b)
        writer.start()
        await wrap_journals(writer)
        await in_thread(lambda: lagging.start(wait=False))
        # The leader keeps acknowledging writes while it sends the snapshot.
        before = len(writer.acked)
        await in_thread(lagging.process.wait_line, INSTALLED, 4 * WAIT_S)
        await writer.finish()
        assert len(writer.acked) > before
        await in_thread(wait_converged, cluster)
        assert f"{shard:04d}-2" in await in_thread(replica_dirs, lagging)
        inbox = await read_inbox(cluster, b, len(writer.acked))
        assert_complete([writer], inbox)
    run(scenario(), 12 * WAIT_S)


def test_installed_snapshot_survives_a_restart(cluster):
    async def scenario():
        (a,), (b,) = new_accounts(cluster.any(), 2)
        await a.connect(cluster.nodes[1].address)
        for i in range(5):
            await a.send(b.account, b"%d" % i)
        await a.close()
        await in_thread(wait_converged, cluster)
        lagging = cluster.nodes[3]
        await in_thread(lagging.stop)
        await in_thread(lagging.start)
        assert not re.search(INSTALLED, lagging.process.log)
        assert len(await read_inbox(cluster, b, 5, lagging)) == 5
        await in_thread(wait_converged, cluster)
    run(scenario(), 8 * WAIT_S)


@pytest.mark.parametrize("victim", ["follower", "leader"])
def test_catch_up_survives_a_kill_during_snapshot_install(cluster, victim):
    async def scenario():
        (a,), (b,) = new_accounts(cluster.any(), 2)
        shard = cluster.shard_of(hex_id(b))
        lagging = cluster.nodes[3]
        lagging.kill()
        writer = Writer(cluster, a, b)
        writer.start()
        await wrap_journals(writer)
        for _ in range(3):
            await in_thread(lambda: lagging.start(wait=False))
            found = await in_thread(lagging.process.wait_line,
                                    r"event=install_started shard=\d+ .*peer=(\d+)",
                                    4 * WAIT_S)
            if victim == "follower":
                lagging.kill()
                continue
            source = cluster.nodes[int(found.group(1))]
            source.kill()
            await in_thread(lagging.process.wait_line,
                            rf"event=peer_disconnected peer={found.group(1)}\b")
            await in_thread(lambda: source.start(wait=False))
            break
        if not lagging.up:
            await in_thread(lambda: lagging.start(wait=False))
        await writer.finish()
        await in_thread(wait_converged, cluster)
        inbox = await read_inbox(cluster, b, len(writer.acked))
        assert_complete([writer], inbox)
    run(scenario(), 12 * WAIT_S)
