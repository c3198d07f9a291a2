"""Tests that `quipuctl node ... --wait` returns only when placement is complete. The controller
postpones steps for a node that has just connected, which must not be mistaken for completion."""

import contextlib
import shutil
import subprocess
import threading

import pytest

from support.host.shim import Shim
from support.programs import ctl_output
from support.server import Cluster
from support.testenv import BUILD, SANITIZED, WAIT_S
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


@contextlib.contextmanager
def waiting(via, *args, status=0, wrap=()):
    """Runs `quipuctl node ARGS --wait`. Yields a function that reads its stderr up to a text."""
    def expect(text):
        assert any(text in line for line in command.stderr), text

    with subprocess.Popen([*wrap, BUILD / "quipuctl", "--data", via.data, "node", *map(str, args),
                           "--wait"], stderr=subprocess.PIPE, text=True) as command:
        watchdog = threading.Timer(4 * WAIT_S, command.kill)
        watchdog.start()
        try:
            yield expect
            errors = command.stderr.read()
            assert command.wait() == status, errors
        finally:
            watchdog.cancel()
            command.kill()


def run_while_starting(via, node, node_id, *args):
    """Runs `quipuctl node ARGS --wait`, and starts `node` once the command waits for it."""
    with waiting(via, *args) as expect:
        expect(f"waiting for node {node_id} to connect")
        node.start(wait=False)


def test_add_waits_until_the_new_node_has_its_share(settled):
    one = settled.nodes[1]
    run_while_starting(one, settled.joining_node(4), 4, "add", 4, "--addr", settled.peer_address(4))
    assert rows(one)[4]["replicas"] >= 3 * SHARDS // 4


def test_wait_outlasts_a_restart_after_which_the_new_node_returns_last(settled):
    one, four = settled.nodes[1], settled.joining_node(4)
    with waiting(one, "add", 4, "--addr", settled.peer_address(4)) as expect:
        expect("waiting for node 4 to connect")
        four.start(wait=False)
        expect("steps")
        for node in settled.nodes.values():
            node.kill()
        expect("; retrying")
        one.start(wait=False)
        for node_id in 2, 3, 4:
            expect(f"waiting for node {node_id} to reconnect")
            settled.nodes[node_id].start(wait=False)
    assert rows(one)[4]["replicas"] >= 3 * SHARDS // 4


def test_decommission_waits_for_a_node_that_restarts(settled):
    one, four = settled.nodes[1], settled.joining_node(4)
    ctl_output(one, "node", "add", 4, "--addr", settled.peer_address(4))
    four.start(wait=False)
    until(lambda: rows(one).get(4, {}).get("up"), "node 4 to connect")
    with waiting(one, "decommission", 3) as expect:
        expect("steps")
        four.kill()
        expect("waiting for node 4 to reconnect")
        four.start(wait=False)
    assert rows(one)[3]["replicas"] == 0


@pytest.mark.skipif(SANITIZED, reason="sanitizers reject a preloaded library")
@pytest.mark.parametrize("lost, warning, error, status", [
    (4, "waiting for node 4 to reconnect", "node 4 is unreachable", 1),
    (1, "; retrying", "no server is listening", 3)], ids=["receiver", "queried"])
def test_wait_fails_two_minutes_after_a_node_is_lost(settled, lost, warning, error, status):
    clock, four = Shim(settled.dir / "shim"), settled.joining_node(4)
    with waiting(settled.nodes[1], "add", 4, "--addr", settled.peer_address(4), status=status,
                 wrap=clock.wrap) as expect:
        expect("waiting for node 4 to connect")
        four.start(wait=False)
        expect("steps")
        settled.nodes[lost].kill()
        expect(warning)
        clock.advance(121000)
        expect(error)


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
