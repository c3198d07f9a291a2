"""Tests splitting the shards of a cluster, with crashes, workers and changes of membership."""

import asyncio
import subprocess

from support.api.device import new_accounts
from support.api.traffic import Sender, assert_complete, read_all, send_all
from support.ctl.shards import recover, shares, wait_voters
from support.programs import ctl_json
from support.server import Cluster, Node
from support.testenv import BUILD, WAIT_S
from support.waiting import until


def split_with_crashes(cluster):
    one, two, three = cluster.nodes.values()
    ctl_json(one, "shard", "split", "--count", "8", "--dry-run")
    three.kill()        # misses the creation of the shards
    operator = subprocess.Popen([BUILD / "quipuctl", "-d", one.data, "shard", "split", "--count=8"])
    try:
        until(lambda: ctl_json(one, "slots", "status")["last_move"], "the first move")
    finally:
        operator.kill()
        operator.wait()
    one.kill()
    one.start(wait=False)
    ctl_json(two, "shard", "split", "--count", "8", "--wait")
    three.start()
    wait_voters(three, [1, 2, 3], count=8)
    assert shares(three) == [2048] * 8


def test_interrupted_split_resumes_and_loses_no_message():
    async def run(cluster, worker):
        devices = [d for (d,) in new_accounts(cluster.any(), 12)]
        senders = [Sender(cluster, a, b) for a, b in zip(devices[::2], devices[1::2])]
        for sender in senders:
            sender.start(2)
        await asyncio.to_thread(split_with_crashes, cluster)
        for sender in senders:
            await sender.wait_acks(4)
            await sender.finish()
        for sender in senders:
            await sender.to.connect(worker.address, recv=True)
            await sender.to.wait_inbox(len(sender.acked))
            await sender.to.close()
            assert_complete([sender], [record for _, record in sorted(sender.to.inbox.items())])

    with Cluster(shards=2) as cluster:
        asyncio.run(asyncio.wait_for(run(cluster, cluster.worker("gateway").start()), 8 * WAIT_S))


def test_joined_node_learns_added_shards_and_hosts_new_ones():
    with Cluster(shards=1, settings=["placement.automatic=no"]) as cluster:
        ctl_json(cluster.any(), "shard", "split", "0", "--wait")
        cluster.any().admin("node-set", id=4, create=True, state="active",
                            address=cluster.peer_address(4))
        joined = cluster.joining_node(4).start()
        assert shares(joined) == [8192] * 2
        cluster.any().admin("node-set", id=2, state="cordoned")
        ctl_json(joined, "shard", "split", "1", "--wait")
        added, = joined.admin("placement", shard=2)["shards"]
        assert {member["id"] for member in added["members"]} == {1, 3, 4}


def test_unsafe_recovery_includes_added_shards():
    with Cluster(shards=1) as cluster:
        survivor = cluster.nodes[1]
        (a,), (b,) = new_accounts(survivor, 2)
        asyncio.run(send_all(survivor, a, b, [b"kept"]))
        ctl_json(survivor, "shard", "split", "0", "--wait")
        cluster.nodes[3].kill()     # From here on, every commit needs the survivor.
        ctl_json(survivor, "slots", "move", "0-16383", "1", "--all", "--wait")
        cluster.nodes[2].kill()
        survivor.kill()
        assert "2 of 2 shards have no quorum" in recover(survivor, dead="2,3")
        survivor.start()
        assert [r["body"] for r in asyncio.run(read_all(survivor.address, b))] == [b"kept"]


def test_growth_beyond_256_shards_survives_a_crash(work_dir):
    node = Node(work_dir / "data", ["shards.count=256", "journal.file_size=1MiB"]).start()
    try:
        (a,), (b,) = new_accounts(node, 2)
        ctl_json(node, "shard", "split", "255", "--wait")
        slot = ctl_json(node, "slots", "find", f"{b.account:016x}")["slot"]
        ctl_json(node, "slots", "move", slot, "256", "--wait")
        bodies = [b"%d" % i for i in range(300)]    # more than one journal file
        asyncio.run(send_all(node, a, b, bodies))
        node.kill()
        node.start()
        assert node.admin("account", account=f"{b.account:016x}")["shard"] == 256
        assert [r["body"] for r in asyncio.run(read_all(node.address, b))] == bodies
    finally:
        node.finish()
