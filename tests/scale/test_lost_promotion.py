"""Tests that a node which dies during its promotion does not block further membership changes."""

import re

from support.host.shim import Shim
from support.programs import ctl_output
from support.server import Cluster
from support.testenv import SANITIZED, WAIT_S
from support.waiting import until


def test_node_that_dies_during_its_promotion_can_be_replaced():
    def column(name):
        return {row["id"]: row[name] for row in one.admin("node-list")["nodes"]}

    with Cluster(3, shards=6) as cluster:
        cluster.wait_balanced()
        one, four = cluster.nodes[1], cluster.joining_node(4)
        until(lambda: sum(map(bool, column("disk").values())) == 3, "registered nodes")
        if not SANITIZED:   # a slow disk delays the confirmation of the promotion
            disk = Shim(cluster.dir / "shim")
            disk["sync_delay_ms"], four.wrap = 100, disk.wrap
        for node_id in 4, 5:
            ctl_output(one, "node", "add", node_id, "--addr", cluster.peer_address(node_id))
        ctl_output(one, "node", "decommission", 2)
        four.start(wait=False)
        until(lambda: any(re.search("membership_change .*op=promote", node.process.log)
                          for node in cluster.running()), "a promotion", 4 * WAIT_S)
        four.kill()
        until(lambda: not column("up")[4], "node 4 to disconnect")
        cluster.joining_node(5).start(wait=False)
        ctl_output(one, "node", "replace", 4, "--with", 5, "--wait")
        assert column("replicas") == {1: 6, 2: 0, 3: 6, 4: 0, 5: 6}
