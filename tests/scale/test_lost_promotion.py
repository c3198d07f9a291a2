"""Tests that a node which dies during its promotion does not block further membership changes."""

import re

from support.host.shim import Shim
from support.programs import ctl_output
from support.server import Cluster
from support.testenv import SANITIZED, WAIT_S
from support.waiting import until


def test_node_that_dies_during_its_promotion_can_be_replaced(work_dir):
    def column(name):
        return {row["id"]: row[name] for row in one.admin("node-list")["nodes"]}

    # A slow disk delays the confirmation of the promotion. All nodes get one, because a single slow
    # node would be degraded, and would receive no replicas.
    def delay_syncs(ms):
        if not SANITIZED:
            disk["sync_delay_ms"] = ms

    cluster, disk = Cluster(3, shards=6), Shim(work_dir / "shim")
    wrap = [] if SANITIZED else disk.wrap
    for node in cluster.nodes.values():
        node.wrap = wrap
    with cluster:
        cluster.wait_balanced()
        one, four = cluster.nodes[1], cluster.joining_node(4)
        until(lambda: sum(map(bool, column("disk").values())) == 3, "registered nodes")
        four.wrap = wrap
        for node_id in 4, 5:
            ctl_output(one, "node", "add", node_id, "--addr", cluster.peer_address(node_id))
        ctl_output(one, "node", "decommission", 2)
        delay_syncs(100)
        four.start(wait=False)
        until(lambda: any(re.search("membership_change .*op=promote", node.process.log)
                          for node in cluster.running()), "a promotion", 4 * WAIT_S)
        four.kill()
        delay_syncs(0)
        until(lambda: not column("up")[4], "node 4 to disconnect")
        cluster.joining_node(5).start(wait=False)
        ctl_output(one, "node", "replace", 4, "--with", 5, "--wait")
        assert column("replicas") == {1: 6, 2: 0, 3: 6, 4: 0, 5: 6}
