"""Tests `quipuctl shard move` and `quipuctl shard balance` on a four-node cluster: moves
under load, dry runs, and the errors for invalid requests."""

import asyncio
import json
import socketserver
import subprocess
import threading

import pytest

from support.api.device import new_accounts
from support.api.traffic import Sender, assert_complete, read_inbox
from support.programs import ctl_output, quipuctl
from support.server import Cluster
from support.testenv import BUILD, WAIT_S
from support.waiting import until

SHARDS = 8
SENDERS = 4


def ctl_json(node, *args):
    return json.loads(ctl_output(node, "--json", *args))


def get_placement(node):
    """Returns {shard: (leader, sorted IDs of the nodes with a replica)}."""
    p = subprocess.run([BUILD / "quipuctl", "--socket", node.data / "admin.sock",
                        "--json", "shard", "list"],
                       capture_output=True, text=True, timeout=WAIT_S)
    return {s["shard"]: (s["leader"], sorted(m["id"] for m in s["members"]))
            for s in json.loads(p.stdout)["shards"]}


def wait_stable(cluster):
    """Waits until no moves are planned and each shard has 3 replicas. Returns the placement."""
    node = cluster.any()

    def is_stable():
        plan = node.admin("plan")
        busy = any(s["busy"] for s in node.admin("placement")["shards"])
        placement = get_placement(node)
        return (not plan["total"] and not plan["unknown"] and not busy and
                all(len(voters) == 3 for _, voters in placement.values()) and placement)
    return until(is_stable, "a stable placement", 4 * WAIT_S)


def replicas(placement):
    return {shard: voters for shard, (_, voters) in placement.items()}


@pytest.fixture(scope="module")
def four_nodes():
    """Three bootstrap nodes and a fourth that has joined and received its share of replicas."""
    with Cluster(3, shards=SHARDS) as cluster:
        cluster.wait_ready()
        one = cluster.nodes[1]
        until(lambda: len(ctl_json(one, "node", "list")["nodes"]) == 3, "three known nodes")
        with subprocess.Popen([BUILD / "quipuctl", "--data", one.data, "node", "add", "4", "--wait",
                               "--addr", cluster.peer_address(4)], stdout=subprocess.PIPE) as add:
            try:
                assert b"was added" in add.stdout.readline()
                cluster.joining_node(4).start(wait=False)
                assert add.wait(4 * WAIT_S) == 0
            finally:
                add.kill()
        assert any(4 in voters for _, voters in get_placement(one).values())
        cluster.wait_ready()
        wait_stable(cluster)
        yield cluster


def pick_move(placement, from_leader=False):
    """Returns a valid (shard, source node, target node). The source is the shard's leader if
    `from_leader` is true, and a follower otherwise."""
    for shard, (leader, voters) in placement.items():
        to = next(iter({1, 2, 3, 4} - set(voters)))
        for node in voters:
            if (node == leader) == from_leader:
                return shard, node, to
    raise AssertionError(placement)


def test_invalid_moves_are_rejected(four_nodes):
    node = four_nodes.any()
    placement = wait_stable(four_nodes)
    shard, source, to = pick_move(placement)
    other = next(n for n in placement[shard][1] if n != source)
    assert "no node 9" in ctl_output(node, "shard", "move", shard, source, 9, status=1)
    assert "\"shard\"" in ctl_output(node, "shard", "move", SHARDS, source, to, status=1)
    assert f"node {to} has no replica" in ctl_output(node, "shard", "move", shard, to, source,
                                                     status=1)
    assert f"node {other} already has a replica" in ctl_output(
        node, "shard", "move", shard, source, other, status=1)
    assert "same node" in ctl_output(node, "shard", "move", shard, source, source, status=2)
    assert "TO" in ctl_output(node, "shard", "move", shard, source, "x", status=2)
    ctl_output(node, "node", "cordon", to)
    until(lambda: "does not accept replicas" in ctl_output(
              node, "shard", "move", shard, source, to, "--dry-run", status=1)
          if ctl_json(node, "node", "list")["nodes"][to - 1]["state"] == "cordoned"
          else False, "the rejection of a move to a cordoned node")
    ctl_output(node, "node", "uncordon", to)
    assert replicas(wait_stable(four_nodes)) == replicas(placement)


def test_a_dry_run_moves_nothing(four_nodes):
    node = four_nodes.any()
    placement = wait_stable(four_nodes)
    shard, source, to = pick_move(placement, from_leader=True)
    plan = ctl_json(node, "shard", "move", shard, source, to, "--dry-run")
    ops = [(s["op"], s["node"]) for s in plan["steps"] if s["shard"] == shard]
    assert ("add", to) == ops[0] and ("remove", source) in ops
    assert "transfer" in [op for op, _ in ops]
    assert "requested move" in ctl_output(node, "shard", "move", shard, source, to, "--dry-run")
    assert replicas(wait_stable(four_nodes)) == replicas(placement)


def move_under_load(four_nodes, from_leader, moves):
    """Moves a replica while clients send, checks delivery, and appends the move to `moves`."""
    async def run():
        *devices, to = [d for (d,) in new_accounts(four_nodes.any(), SENDERS + 1)]
        senders = [Sender(four_nodes, d, to) for d in devices]
        for s in senders:
            s.start(1)
        for s in senders:
            await s.wait_acks(10)
        shard, source, target = pick_move(wait_stable(four_nodes), from_leader)
        moves.append((shard, source, target))
        # Any node accepts the request, not only the leader of the metadata shard.
        text = await asyncio.to_thread(ctl_output, four_nodes.nodes[4], "shard", "move", shard,
                                       source,
                                       target, "--wait")
        assert f"moved shard {shard} to node {target} from node {source}" in text
        for s in senders:
            await s.wait_acks(10)
        for s in senders:
            await s.finish()
        total = sum(len(s.acked) for s in senders)
        assert_complete(senders, await read_inbox(four_nodes, to, total))

    asyncio.run(asyncio.wait_for(run(), 10 * WAIT_S))


@pytest.mark.parametrize("from_leader", [False, True])
def test_replica_moves_under_load_and_is_not_moved_back(four_nodes, from_leader):
    moves = []
    move_under_load(four_nodes, from_leader, moves)
    shard, source, target = moves[0]
    placement = wait_stable(four_nodes)
    voters = placement[shard][1]
    assert target in voters and source not in voters
    # The controller restores the balance by moving other replicas.
    counts = {n: sum(n in v for _, v in placement.values()) for n in (1, 2, 3, 4)}
    assert max(counts.values()) - min(counts.values()) <= 2


def test_controller_moves_its_own_replica_without_a_waiting_client(four_nodes):
    node = four_nodes.any()
    placement = wait_stable(four_nodes)
    shard, controller, target = pick_move(placement, from_leader=True)
    assert shard == 0
    expected = sorted({*placement[0][1], target} - {controller})
    ctl_output(node, "shard", "move", 0, controller, target)
    until(lambda: "move" not in node.admin("placement", shard=0)["shards"][0],
          "the deletion of the request", 4 * WAIT_S)
    assert wait_stable(four_nodes)[0][1] == expected


@pytest.mark.parametrize("last_members, status", [([1, 3, 4], 0), ([1, 2, 3], 1)])
def test_wait_fails_only_if_the_request_is_gone_and_incomplete(work_dir, last_members, status):
    """A real cluster cannot be held in these states, so the responses are scripted."""
    def placement(epoch, members, busy=False, **request):
        return dict(epoch=epoch, shards=[dict(leader=1, busy=busy, **request, members=[
            dict(id=i, voter=True) for i in members])])

    responses = [dict(epoch=5),
                 *[placement(4, [1, 2, 3])] * 2,    # from a node with an old table
                 placement(5, [1, 2, 3, 4], move={"from": 2, "to": 4}),
                 placement(6, [1, 2, 3, 4]),        # polled before the request was deleted
                 placement(6, [1, 3, 4], busy=True),
                 placement(6, last_members)]

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            for _ in self.rfile:
                self.wfile.write(json.dumps(dict(responses.pop(0), ok=True)).encode() + b"\n")

    with socketserver.UnixStreamServer(str(work_dir / "admin.sock"), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        result = quipuctl("--data", work_dir, "shard", "move", "7", "2", "4", "--wait")
        server.shutdown()
    assert (result.returncode, responses) == (status, [])
    assert ("has abandoned the request" in result.stderr) == bool(status)


def test_leaders_balance_spreads_leaderships_evenly(four_nodes):
    node = four_nodes.any()
    ctl_output(node, "shard", "balance", "--wait")
    counts = {n: 0 for n in (1, 2, 3, 4)}
    for leader, _ in get_placement(node).values():
        counts[leader] += 1
    assert max(counts.values()) - min(counts.values()) <= 2
    plan = ctl_json(node, "shard", "balance", "--dry-run")
    assert plan["total"] == 0


def test_cluster_of_only_bootstrap_nodes_has_a_fixed_placement(cluster):
    cluster.wait_ready()
    node = cluster.nodes[1]
    until(lambda: len(ctl_json(node, "node", "list")["nodes"]) == 3, "three known nodes")
    assert "bootstrap nodes" in ctl_output(node, "shard", "balance", status=1)
    assert "node 2 already has a replica" in ctl_output(node, "shard", "move", 0, 1, 2, status=1)
