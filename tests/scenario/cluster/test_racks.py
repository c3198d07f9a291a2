"""Tests placement across racks, and how the tools report it (docs/operations/maintenance.md)."""

from support.ctl.doctor import doctor
from support.programs import ctl_output
from support.server import Cluster
from support.waiting import until


def findings(node, check):
    return [f["detail"] for f in doctor("--data", node.data)[1] if f["id"] == check]


def racks(listing):
    return {rack["name"]: rack["nodes"] for rack in listing["racks"]}


def restart(node, *settings):
    node.kill()
    node.set(*settings)
    node.start()


def test_doctor_shows_what_each_rack_would_stop():
    cluster = Cluster(4, shards=2)
    for i, rack in {1: "a", 2: "a", 3: "b"}.items():
        cluster.nodes[i].set(f"node.rack={rack}")
    with cluster:
        cluster.wait_balanced()
        node = cluster.nodes[1]
        until(lambda: racks(node.admin("node-list")) == {"a": [1, 2], "b": [3]},
              "the configured racks")
        assert findings(node, "even-voters") == ["each shard has 4 voters"]
        assert findings(node, "rack") == [
            "the loss of rack a (nodes 1 2) would stop 2 shards: 0 1",
            "node.rack is not set, although other nodes have a rack"]
        assert "rack b (node 3) would leave every shard a majority" in ctl_output(
            node, "doctor", status=4)


def test_dry_run_moves_replicas_to_a_bootstrap_node_that_is_added_again():
    with Cluster(4, ["placement.replicas=3"], shards=4) as cluster:
        node = cluster.nodes[1]
        until(lambda: node.admin("node-list")["managed"], "all nodes to register")
        ctl_output(node, "node", "decommission", "4", "--wait")
        cluster.nodes[4].kill()
        ctl_output(node, "node", "forget", "4")
        plan = node.admin("plan", id=4, state="active", create=True)
        assert any(step["op"] == "add" and step["node"] == 4 for step in plan["steps"])


def test_replicas_follow_a_changed_rack_so_that_shards_survive_its_loss():
    cluster = Cluster(4, ["placement.replicas=3"], shards=2)
    for node, rack in zip(cluster.nodes.values(), "aabc"):
        node.set(f"node.rack={rack}")
    with cluster:
        node = cluster.nodes[1]

        def is_spread(expected):
            """The replicas must be balanced too, or one would still move within its rack."""
            listing = node.admin("node-list")
            return (racks(listing) == expected and not any(r["stops"] for r in listing["racks"]) and
                    sorted(row["replicas"] for row in listing["nodes"]) == [1, 1, 2, 2])

        until(lambda: is_spread({"a": [1, 2], "b": [3], "c": [4]}), "one replica in each rack")
        restart(cluster.nodes[2], "node.rack=b")
        restart(cluster.nodes[3], "node.rack=c")
        until(lambda: is_spread({"a": [1], "b": [2], "c": [3, 4]}), "the replicas to move")
        assert findings(node, "rack") == findings(node, "even-voters") == []

        cluster.nodes[3].kill()
        cluster.nodes[4].kill()
        for shard in range(2):
            cluster.leader_of(shard)
        until(lambda: "node replace 3 --with NEW" in ctl_output(node, "node", "list"), "the remedy")
        assert "or replace a node" not in ctl_output(node, "node", "list")
