"""Tests `quipuctl node` and `quipuctl shard` on a three-node cluster: the node table, state
transitions, and dry runs. Most tests share one cluster."""

import json
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.programs import ctl_output
from support.server import Admin, AdminError, Cluster
from support.testenv import BUILD, WAIT_S
from support.waiting import until


@pytest.fixture(scope="module")
def three_nodes(cluster):
    cluster.wait_ready()
    cluster.wait_balanced()
    return cluster


def nodes(node):
    return {n["id"]: n for n in json.loads(ctl_output(node, "--json", "node", "list"))["nodes"]}


def wait_node_table(cluster):
    """Waits until every node lists all three with their disk IDs, and leaders are balanced."""
    def is_complete():
        return all(sorted(nodes(n)) == [1, 2, 3] and
                   all(len(m["disk"]) == 32 for m in nodes(n).values())
                   for n in cluster.nodes.values())
    until(is_complete, "a complete node table on all nodes")
    until(lambda: all(n["leads"] in (2, 3) for n in nodes(cluster.nodes[1]).values()),
          "balanced leaderships")


def test_bootstrap_nodes_are_in_the_node_table(three_nodes):
    wait_node_table(three_nodes)
    rows = nodes(three_nodes.nodes[2])
    assert all(n["state"] == "active" and n["up"] for n in rows.values())
    assert [n["self"] for n in rows.values()] == [False, True, False]
    assert sum(n["replicas"] for n in rows.values()) == 3 * 8
    assert sum(n["leads"] for n in rows.values()) == 8
    assert "active" in ctl_output(three_nodes.nodes[1], "node", "list")


def test_cordon_drain_and_uncordon_change_the_node_state(three_nodes):
    wait_node_table(three_nodes)
    one, other = three_nodes.nodes[1], three_nodes.nodes[3]
    ctl_output(one, "node", "cordon", "2")
    until(lambda: nodes(other)[2]["state"] == "cordoned", "the state on another node")
    ctl_output(other, "node", "drain", "2")
    until(lambda: nodes(one)[2]["state"] == "draining", "draining")
    ctl_output(one, "node", "uncordon", "2")
    until(lambda: nodes(other)[2]["state"] == "active", "active again")
    ctl_output(one, "node", "drain", "2")
    until(lambda: nodes(other)[2]["state"] == "draining", "draining again")
    ctl_output(one, "node", "undrain", "2")
    until(lambda: nodes(other)[2]["state"] == "active", "the end of the drain")


def test_invalid_node_commands_are_rejected(three_nodes):
    wait_node_table(three_nodes)
    node = three_nodes.nodes[1]
    assert "no node 9" in ctl_output(node, "node", "cordon", "9", status=1)
    assert "already" in ctl_output(node, "node", "add", "2", "--addr", "h:1", status=1)
    assert "no node 9" in ctl_output(node, "node", "drain", "9", "--dry-run", status=1)
    assert "already" in ctl_output(node, "node", "add", "2", "--dry-run", status=1)
    assert "--addr" in ctl_output(node, "node", "add", "4", status=2)
    assert "in-use" in ctl_output(node, "node", "forget", "2", status=1)
    assert "new disk" in ctl_output(node, "node", "replace", "2", status=1)
    assert "rack" in ctl_output(node, "node", "add", "5", "--dry-run", "--rack", "a b", status=1)
    assert "node.rack" in ctl_output(node, "node", "add", "5", "--addr", "h:1", "--rack", "a",
                                     status=2)
    assert "node" in ctl_output(node, "node", "explode", "2", status=2)
    # An update with a stale version fails.
    with Admin(node.data) as admin:
        version = nodes(node)[3]["version"]
        assert admin("node-set", id=3, state="cordoned", version=version)["version"]
        with pytest.raises(AdminError) as e:
            admin("node-set", id=3, state="active", version=version)
        assert e.value.error == "version-conflict"
        admin("node-set", id=3, state="active")


def test_errors_lead_through_undoing_a_node_add(three_nodes):
    wait_node_table(three_nodes)
    node = three_nodes.nodes[1]
    ctl_output(node, "node", "add", "7", "--addr", "127.0.0.1:1")
    assert "node decommission 7" in ctl_output(node, "node", "forget", "7", status=1)
    assert "node 8 is not another active node" in ctl_output(node, "node", "replace", "7",
                                                             "--with", "8", status=1)
    ctl_output(node, "node", "decommission", "7")
    ctl_output(node, "node", "forget", "7")
    until(lambda: 7 not in nodes(node), "the removal")


def test_forgotten_bootstrap_node_is_refused_until_it_is_added_again():
    with Cluster(n=3, shards=1) as cluster:
        one, three = cluster.nodes[1], cluster.nodes[3]
        address = until(lambda: nodes(one).get(3), "the node table")["address"]
        ctl_output(one, "node", "decommission", "3", "--wait")
        three.kill()
        ctl_output(one, "node", "forget", "3")
        until(lambda: 3 not in nodes(one), "the removal")
        three.start(wait=False)
        one.process.wait_line("node 3 is not in the cluster")
        ctl_output(one, "node", "add", "3", "--addr", address)
        until(lambda: nodes(one).get(3, {}).get("replicas"), "a replica on node 3")


def test_dry_run_shows_the_plan_and_changes_nothing(three_nodes):
    wait_node_table(three_nodes)
    node = three_nodes.nodes[1]
    assert "0 steps" in ctl_output(node, "node", "cordon", "2", "--dry-run")
    plan = json.loads(ctl_output(node, "--json", "node", "decommission", "3", "--dry-run"))
    # Every shard loses its replica on node 3, after a leadership transfer where necessary.
    ops = [s["op"] for s in plan["steps"]]
    assert ops.count("remove") == 8 and plan["total"] == len(ops)
    assert all(s["node"] == 3 for s in plan["steps"] if s["op"] == "remove")
    plan = json.loads(ctl_output(node, "--json", "node", "add", "4", "--dry-run"))
    ops = [s["op"] for s in plan["steps"]]
    assert ops.count("add") == ops.count("promote") == ops.count("remove") >= 4
    text = ctl_output(node, "node", "add", "4", "--dry-run")
    assert "replicas, but node 4" in text and f"{plan['total']} steps" in text
    assert sorted(nodes(node)) == [1, 2, 3]
    assert all(n["state"] == "active" for n in nodes(node).values())


def test_health_checks_cover_exactly_the_nodes_in_the_table(three_nodes):
    wait_node_table(three_nodes)
    node = three_nodes.nodes[1]

    def up():
        return {n["id"]: n["up"] for n in node.admin("nodes")["nodes"]}
    ctl_output(node, "node", "add", "4", "--addr", "127.0.0.1:1")
    until(lambda: up() == {1: True, 2: True, 3: True, 4: False}, "a node that is down")
    assert "node 4: it has never connected" in ctl_output(node, "doctor", status=4)
    ctl_output(node, "node", "decommission", "4")
    ctl_output(node, "node", "forget", "4")
    until(lambda: sorted(up()) == [1, 2, 3], "node 4 to be dropped from the list")


def test_shard_list_and_shard_replicas(three_nodes):
    wait_node_table(three_nodes)
    node = three_nodes.nodes[1]
    table = ctl_output(node, "shard", "list")
    assert "1,2,3" in table
    replicas = ctl_output(node, "shard", "replicas", "3")
    assert "leader" in replicas and "voter" in replicas
    ctl_output(node, "shard", "replicas", "8", status=1)


def test_node_table_survives_a_restart(three_nodes):
    wait_node_table(three_nodes)
    node = three_nodes.nodes[2]
    until((node.data / "members").exists, "the members file")
    node.stop()
    out = subprocess.run([BUILD / "quipu-dump", node.data / "members"], text=True,
                         capture_output=True, timeout=30, check=True).stdout
    assert out.count("state=active") == 3
    node.start()
    assert sorted(nodes(node)) == [1, 2, 3]


def test_drained_node_leads_no_shards(three_nodes):
    wait_node_table(three_nodes)
    one, two = three_nodes.nodes[1], three_nodes.nodes[2]
    # The dry run plans only leadership transfers.
    until(lambda: nodes(one)[2]["leads"] > 0, "node 2 to lead a shard")
    plan = json.loads(ctl_output(one, "--json", "node", "drain", "2", "--dry-run"))
    assert {s["op"] for s in plan["steps"]} == {"transfer"}
    assert "moves are complete" in ctl_output(one, "node", "drain", "2", "--wait")
    until(lambda: nodes(one)[2]["leads"] == 0, "node 2 to lead no shards")
    until(lambda: sum(n["leads"] for n in nodes(two).values()) == 8, "a leader for each shard")
    ctl_output(two, "node", "uncordon", "2", "--wait")
    until(lambda: nodes(one)[2]["leads"] > 0, "node 2 to lead again")


def test_node_changes_succeed_although_the_leader_is_killed():
    def change_until_leader_is_down(follower, leader, node_id):
        with Admin(follower.data) as admin:
            while leader.up:
                for state in ("cordoned", "active"):
                    versions.append(admin("node-set", id=node_id, state=state)["version"])

    versions = []
    with ThreadPoolExecutor() as pool, Cluster(shards=1) as cluster:
        cluster.wait_balanced()
        until(lambda: [len(n["disk"]) for n in nodes(cluster.any()).values()] == [32] * 3,
              "all disk IDs")
        for _ in range(4):
            leader = cluster.nodes[cluster.leader_of(0)]
            follower = next(node for node in cluster.running() if node is not leader)
            before = len(versions)
            changes = [pool.submit(change_until_leader_is_down, follower, leader, i)
                       for i in cluster.nodes]
            until(lambda: len(versions) > before + 20 or any(c.done() for c in changes),
                  "some changes")
            leader.process.kill()       # first, while the threads still send changes
            leader.kill()
            for change in changes:
                change.result()
            leader.start()
    # A change that was applied twice would leave a gap.
    assert sorted(versions) == list(range(min(versions), max(versions) + 1))


def test_only_one_of_identical_conditional_changes_succeeds(fresh_node):
    def change(admin):
        start.wait(WAIT_S)
        return admin.raw(json.dumps({"command": "node-set", "id": 1, "version": version,
                                     "state": state}).encode())

    start = threading.Barrier(2)
    until(lambda: [len(n["disk"]) for n in nodes(fresh_node).values()] == [32], "the disk ID")
    with ThreadPoolExecutor() as pool, Admin(fresh_node.data) as a, Admin(fresh_node.data) as b:
        for state in ("cordoned", "active") * 10:
            version = nodes(fresh_node)[1]["version"]
            errors = {response.get("error") for response in pool.map(change, (a, b))}
            assert errors == {None, "version-conflict"}


def test_unconditional_change_is_not_refused_because_of_a_concurrent_one(fresh_node):
    def change(admin, state):
        start.wait(WAIT_S)
        admin("node-set", id=1, state=state)

    start = threading.Barrier(2)
    until(lambda: nodes(fresh_node), "the node table")
    with ThreadPoolExecutor() as pool, Admin(fresh_node.data) as a, Admin(fresh_node.data) as b:
        for _ in range(20):
            list(pool.map(change, (a, b), ("cordoned", "active")))


def test_only_uncordon_cancels_a_decommission(fresh_node):
    until(lambda: [len(n["disk"]) for n in nodes(fresh_node).values()] == [32], "the disk ID")
    ctl_output(fresh_node, "node", "add", "2", "--addr", "127.0.0.1:9")
    assert "decommission" not in ctl_output(fresh_node, "node", "uncordon", "2")
    ctl_output(fresh_node, "node", "decommission", "2")
    for command in (["cordon"], ["drain"], ["drain", "--dry-run"]):
        assert "being decommissioned" in ctl_output(fresh_node, "node", *command, "2", status=1)
    assert "is leaving, not draining" in ctl_output(fresh_node, "node", "undrain", "2", status=1)
    assert "decommission of node 2 is cancelled" in ctl_output(fresh_node, "node", "uncordon", "2")


def test_wait_without_a_terminal_does_not_print_a_line_for_each_poll(fresh_node):
    until(lambda: [len(n["disk"]) for n in nodes(fresh_node).values()] == [32], "the disk ID")
    assert ctl_output(fresh_node, "node", "uncordon", "1", "--wait").count("0 of 0 steps") == 1


def error_of(node, command, **fields):
    try:
        node.admin(command, **fields)
    except AdminError as e:
        return e.error
    return None


def test_commands_see_a_change_that_another_node_has_just_acknowledged():
    with Cluster(3) as cluster:
        wait_node_table(cluster)
        one, _, three = cluster.nodes.values()
        # Each command with its errors while node 2 is cordoned, and while it is active.
        for command, fields, errors in [
                ("shard-add", dict(shard=8, dry_run=True), ["unavailable", None]),
                ("leaders-balance", dict(dry_run=True), [None, "rejected"]),
                ("plan", dict(id=1, state="leaving", successor=2), ["bad-request", None])]:
            for state, error in zip(["cordoned", "active"], errors):
                one.admin("node-set", id=2, state=state)
                assert error_of(three, command, **fields) == error, (command, state)


def test_move_to_a_node_that_has_just_been_cordoned_is_rejected():
    with Cluster(3, ["placement.automatic=no"]) as cluster:
        wait_node_table(cluster)
        one, _, three = cluster.nodes.values()
        ctl_output(one, "node", "add", 4, "--addr", cluster.peer_address(4))
        cluster.joining_node(4).start()
        until(lambda: nodes(one)[4]["disk"], "node 4 to register its disk")
        move = {"shard": 1, "from": 2, "to": 4}
        until(lambda: not error_of(three, "shard-move", dry_run=True, **move), "a valid move")
        one.admin("node-set", id=4, state="cordoned")
        with pytest.raises(AdminError, match="it is cordoned"):
            three.admin("shard-move", **move)
