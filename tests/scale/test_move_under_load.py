"""Tests that a slot move catches up with clients that saturate the source."""

import subprocess

from support.programs import ctl_json
from support.server import Cluster
from support.testenv import BUILD, WAIT_S
from support.waiting import until

RECORDS_BEFORE_MOVE = 10000


def test_split_completes_while_the_source_is_saturated():
    with Cluster(shards=1) as cluster:
        node, nodes = cluster.any(), cluster.nodes.values()
        load = subprocess.Popen(
            [BUILD / "quipu-bench", "chat", "--connections=200", f"--seconds={int(8 * WAIT_S)}",
             "--gateway", ",".join(n.address for n in nodes), "--data", node.data,
             "--admin", ",".join(f"{n.data}/admin.sock" for n in nodes),
             "--token-key", f"{cluster.dir}/token.key"])

        def records(shard):
            assert load.poll() is None, "the load generator has stopped"
            return node.admin("retention")["shards"][shard]["records"]

        try:
            until(lambda: records(0) > RECORDS_BEFORE_MOVE, "a backlog to copy")
            ctl_json(node, "shard", "split", "0", "--wait")
            [move] = node.admin("slots")["moves"]
            print(move)     # includes the pause
            assert move["phase"] == "done" and move["records"] > RECORDS_BEFORE_MOVE / 4
            until(lambda: records(1) > move["records"] + 1000, "new messages at the target")
        finally:
            load.kill()
            load.wait()
