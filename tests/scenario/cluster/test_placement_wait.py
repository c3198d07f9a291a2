"""Tests that `quipuctl node ... --wait` returns only when placement is complete. The controller
postpones steps for a node that has just connected, which must not be mistaken for completion."""

import shutil
import subprocess

import pytest

from support.programs import ctl_output
from support.server import Cluster
from support.testenv import BUILD, WAIT_S
from support.waiting import until

SHARDS = 6
MIN_UPTIME_S = 3    # MIN_UPTIME_MS in consensus/placement/controller.c


@pytest.fixture
def settled():
    """Three nodes that the controller has long considered eligible, so that it plans nothing."""
    with Cluster(3, shards=SHARDS) as cluster:
        cluster.wait_ready()
        cluster.wait_balanced()
        one = cluster.nodes[1]
        until(lambda: [bool(n["disk"]) for n in rows(one).values()] == [True] * 3,
              "three registered nodes")
        until(lambda: one.admin("status")["uptime_s"] > MIN_UPTIME_S + 1, "eligible peers")
        yield cluster


def rows(node):
    return {row["id"]: row for row in node.admin("node-list")["nodes"]}


def run_while_starting(via, node, node_id, *args, restart=()):
    """Runs `quipuctl node ARGS --wait`, and starts `node` once the command waits for it.
    Before that, the nodes in `restart` are down until the command retries a request."""
    with subprocess.Popen([BUILD / "quipuctl", "--data", via.data, "node", *map(str, args),
                           "--wait"], stderr=subprocess.PIPE, text=True) as command:
        try:
            assert command.stderr.readline() == f"waiting for node {node_id} to connect\n"
            for each in restart:
                each.kill()
            assert not restart or command.stderr.readline().endswith("; retrying\n")
            for each in *restart, node:
                each.start(wait=False)
            errors = command.communicate(timeout=4 * WAIT_S)[1]
            assert command.returncode == 0, errors
        finally:
            command.kill()


def test_add_waits_until_the_new_node_has_its_share(settled):
    one = settled.nodes[1]
    run_while_starting(one, settled.joining_node(4), 4, "add", 4, "--addr", settled.peer_address(4))
    assert rows(one)[4]["replicas"] >= 3 * SHARDS // 4


def test_wait_outlasts_a_restart_of_the_cluster(settled):
    one, nodes = settled.nodes[1], settled.running()
    run_while_starting(one, settled.joining_node(4), 4, "add", 4, "--addr", settled.peer_address(4),
                       restart=nodes)
    assert rows(one)[4]["replicas"] >= 3 * SHARDS // 4


def test_replace_waits_until_the_replicas_are_rebuilt(settled):
    one, two = settled.nodes[1], settled.nodes[2]
    two.kill()
    shutil.rmtree(two.data)
    two.args.append("--join")
    two.start(wait=False)
    until(lambda: rows(one)[2]["pending_disk"], "the new disk of node 2")
    ctl_output(one, "node", "replace", 2, "--wait")
    assert rows(one)[2]["leads"] > 0
    # The rebuilt replicas are voters: the cluster now survives the loss of another node.
    settled.nodes[3].kill()
    until(lambda: sum(rows(one)[n]["leads"] for n in (1, 2)) == SHARDS, "leaders for all shards")


@pytest.mark.parametrize("managed", [False, True], ids=["balancer", "controller"])
def test_uncordon_waits_until_the_restarted_node_leads_again(settled, managed):
    one, two = settled.nodes[1], settled.nodes[2]
    if managed:
        ctl_output(one, "node", "cordon", 3)    # keeps placement with the controller
    ctl_output(one, "node", "drain", 2, "--wait")
    assert rows(one)[2]["leads"] == 0
    two.stop()
    until(lambda: not rows(one)[2]["up"], "node 2 to disconnect")
    run_while_starting(one, two, 2, "uncordon", 2)
    assert rows(one)[2]["leads"] > 0


def test_replace_with_waits_for_the_replacement(settled):
    one = settled.nodes[1]
    settled.nodes[2].kill()
    until(lambda: not rows(one)[2]["up"], "node 2 to disconnect")
    ctl_output(one, "node", "add", 4, "--addr", settled.peer_address(4))
    run_while_starting(one, settled.joining_node(4), 4, "replace", 2, "--with", 4)
    assert [rows(one)[n]["replicas"] for n in (2, 4)] == [0, SHARDS]


def test_replace_with_prefers_the_new_node_to_a_spare():
    with Cluster(3, ["placement.automatic=no"], shards=SHARDS) as cluster:
        cluster.wait_balanced()
        one = cluster.nodes[1]
        until(lambda: sum(bool(n["disk"]) for n in rows(one).values()) == 3, "registered nodes")
        for node_id in (4, 5):
            ctl_output(one, "node", "add", node_id, "--addr", cluster.peer_address(node_id))
        spare = cluster.joining_node(4).start()
        until(lambda: spare.admin("status")["uptime_s"] > MIN_UPTIME_S + 1, "an eligible spare")
        run_while_starting(one, cluster.joining_node(5), 5, "replace", 2, "--with", 5)
        assert [rows(one)[n]["replicas"] for n in (2, 4, 5)] == [0, 0, SHARDS]


def test_invalid_replacement_fails_without_waiting(settled):
    one = settled.nodes[1]
    ctl_output(one, "node", "add", 4, "--addr", settled.peer_address(4))
    ctl_output(one, "node", "replace", 9, "--with", 4, "--wait", status=1)
    ctl_output(one, "node", "cordon", 4)
    ctl_output(one, "node", "replace", 2, "--with", 4, "--wait", status=1)
