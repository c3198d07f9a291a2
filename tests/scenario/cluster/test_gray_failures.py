"""Tests what operators and load balancers see of a node that is slow or stuck, and of a shard
without a leader. tests/unit/consensus/test_gray_failures.c covers the clients' latency."""

from support.api.http_client import call
from support.ctl.doctor import ERROR, doctor
from support.host.shim import Shim
from support.server import Cluster, Node, metric
from support.waiting import until


def findings(node, check):
    status, found = doctor("-d", node.data)
    return [f"{f['location']}: {f['detail']}" for f in found
            if f["id"] == check and status == ERROR]


def test_node_with_a_slow_disk_is_named_and_leads_nothing(work_dir):
    cluster, shim = Cluster(shards=3), Shim(work_dir / "shim")
    sick, other = cluster.nodes[1], cluster.nodes[2]
    sick.wrap = shim.wrap
    with cluster:
        cluster.wait_balanced()
        shim["sync_delay_ms"] = 500
        for _ in range(3):
            other.admin("account-add")
        until(lambda: not sick.admin("status")["led"], "the leaderships to move")
        response = call(sick.address, "GET", "/readyz")
        assert response["type"] == "/problems/degraded"
        assert response["detail"].startswith("node 1: disk-write")
        assert metric(sick, 'node_degraded{cause="disk-write"}') == 1
        for node in sick, other:
            assert findings(node, "degraded")[0].startswith("node 1: disk-write")
        assert call(other.address, "GET", "/readyz").status == 200
        shim["sync_delay_ms"] = 0


def test_peers_tell_a_stuck_process_from_one_that_has_exited():
    with Cluster(shards=2) as cluster:
        observer = cluster.nodes[1]
        until(lambda: all(n["up"] for n in observer.admin("nodes")["nodes"]), "the connections")
        cluster.nodes[2].kill()
        with cluster.nodes[3].paused():
            until(lambda: metric(observer, "stuck_peer") == 3, "the timeout")
            assert [f[:13] for f in findings(observer, "degraded")] == ["node 3: stuck"]
        until(lambda: not metric(observer, "stuck_peer"), "the new connection")


def test_process_is_ready_although_one_shard_has_no_leader(work_dir):
    node = Node(work_dir / "data", ["shards.count=2"]).start()
    try:
        node.stop()
        (node.data / "shards/0001-1/state.mdb-corrupt").touch()
        node.start()
        assert [s["leader"] for s in node.admin("shards")["shards"]] == [1, 0]
        assert call(node.address, "GET", "/readyz").status == 200
    finally:
        node.kill()
