"""Tests that `quipuctl node ... --wait` returns only when placement is complete. The controller
postpones steps for a node that has just connected, which must not be mistaken for completion."""

import shutil
import subprocess

import pytest

from lib.testenv import BUILD, WAIT_S
from lib.server import Cluster, until
from test_moves import ctl

SHARDS = 6
MIN_UPTIME_S = 3    # MIN_UPTIME_MS in consensus/cluster/controller.c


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


def test_add_waits_until_the_new_node_has_its_share(settled):
    one = settled.nodes[1]
    with subprocess.Popen([BUILD / "quipuctl", "--data", one.data, "node", "add", "4", "--wait",
                           "--addr", settled.peer_address(4)], stdout=subprocess.PIPE) as add:
        try:
            assert b"was added" in add.stdout.readline()
            settled.joining_node(4).start(wait=False)
            assert add.wait(4 * WAIT_S) == 0
        finally:
            add.kill()
    assert rows(one)[4]["replicas"] >= 3 * SHARDS // 4


def test_replace_waits_until_the_replicas_are_rebuilt(settled):
    one, two = settled.nodes[1], settled.nodes[2]
    two.kill()
    shutil.rmtree(two.data)
    two.args.append("--join")
    two.start(wait=False)
    until(lambda: rows(one)[2]["pending_disk"], "the new disk of node 2")
    ctl(one, "node", "replace", 2, "--wait")
    assert rows(one)[2]["leads"] > 0
    # The rebuilt replicas are voters: the cluster now survives the loss of another node.
    settled.nodes[3].kill()
    until(lambda: sum(rows(one)[n]["leads"] for n in (1, 2)) == SHARDS, "leaders for all shards")


def test_undrain_after_a_restart_waits_until_the_node_leads_again(settled):
    one, two = settled.nodes[1], settled.nodes[2]
    ctl(one, "node", "cordon", 3)   # keeps placement with the controller after the undrain
    ctl(one, "node", "drain", 2, "--wait")
    assert rows(one)[2]["leads"] == 0
    two.stop()
    two.start()
    until(lambda: rows(one)[2]["up"], "node 2 to reconnect")
    ctl(one, "node", "undrain", 2, "--wait")
    assert rows(one)[2]["leads"] > 0
