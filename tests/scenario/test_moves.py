"""quipuctl shard move and leaders balance: what an operator asks for by name, while
people write, and what is refused with a reason."""

import asyncio
import json
import subprocess

import pytest

from lib.checked import BUILD, WAIT_S
from lib.device import people
from lib.server import Cluster, until
from test_cluster import Sender, assert_complete, inbox_of

SHARDS = 8
SENDERS = 4


def ctl(node, *args, status=0):
    p = subprocess.run([BUILD / "quipuctl", "--socket", node.data / "admin.sock",
                        *map(str, args)],
                       capture_output=True, text=True, timeout=4 * WAIT_S)
    assert p.returncode == status, (args, p.stdout + p.stderr)
    return p.stdout + p.stderr


def as_json(node, *args):
    return json.loads(ctl(node, "--json", *args))


def places(node):
    """Who has what, by shard: leader and voters."""
    p = subprocess.run([BUILD / "quipuctl", "--socket", node.data / "admin.sock",
                        "--json", "shard", "list"],
                       capture_output=True, text=True, timeout=WAIT_S)
    return {s["shard"]: (s["leader"], sorted(m["id"] for m in s["members"]))
            for s in json.loads(p.stdout)["shards"]}


def at_rest(cluster):
    node = cluster.any()

    def so():
        plan = as_json(node, "node", "cordon", 1, "--dry-run")
        held = places(node)
        return (not plan["total"] and not plan["unknown"] and
                all(len(voters) == 3 for _, voters in held.values()))
    until(so, "a cluster at rest", 4 * WAIT_S)
    return places(node)


@pytest.fixture(scope="module")
def four():
    """Three founders and one that joined, with as many replicas as the others."""
    with Cluster(3, shards=SHARDS) as cluster:
        cluster.wait_ready()
        one = cluster.nodes[1]
        until(lambda: len(as_json(one, "node", "list")["nodes"]) == 3, "a table of three")
        ctl(one, "node", "add", 4, "--addr", cluster.peer_address(4))
        cluster.joiner(4).start(wait=False)
        until(lambda: any(4 in voters for _, voters in places(one).values()),
              "replicas on node 4", 4 * WAIT_S)
        cluster.wait_ready()
        at_rest(cluster)
        yield cluster


def a_move(held, led=False):
    """A shard with a replica on a node, and another node without; `led`: the node
    leads it."""
    for shard, (leader, voters) in held.items():
        to = next(iter({1, 2, 3, 4} - set(voters)))
        for node in voters:
            if (node == leader) == led:
                return shard, node, to
    raise AssertionError(held)


def test_what_is_refused(four):
    node = four.any()
    held = at_rest(four)
    shard, there, to = a_move(held)
    other = next(n for n in held[shard][1] if n != there)
    assert "no node 9" in ctl(node, "shard", "move", shard, there, 9, status=1)
    assert "\"shard\"" in ctl(node, "shard", "move", SHARDS, there, to, status=1)
    assert f"node {to} has no replica" in ctl(node, "shard", "move", shard, to, there,
                                              status=1)
    assert f"node {other} already has a replica" in ctl(node, "shard", "move", shard, there,
                                                other, status=1)
    assert "same node" in ctl(node, "shard", "move", shard, there, there, status=2)
    assert "TO" in ctl(node, "shard", "move", shard, there, "x", status=2)
    ctl(node, "node", "cordon", to)
    until(lambda: "does not accept replicas" in ctl(node, "shard", "move", shard, there, to,
                                             "--dry-run", status=1)
          if as_json(node, "node", "list")["nodes"][to - 1]["state"] == "cordoned"
          else False, "a cordoned node to refuse")
    ctl(node, "node", "uncordon", to)
    at_rest(four)
    assert places(node) == places(four.nodes[1])


def test_a_dry_run_moves_nothing(four):
    node = four.any()
    held = at_rest(four)
    shard, there, to = a_move(held, led=True)
    plan = as_json(node, "shard", "move", shard, there, to, "--dry-run")
    ops = [(s["op"], s["node"]) for s in plan["steps"] if s["shard"] == shard]
    assert ("add", to) == ops[0] and ("remove", there) in ops
    assert "transfer" in [op for op, _ in ops]
    assert "requested move" in ctl(node, "shard", "move", shard, there, to, "--dry-run")
    assert {s: v for s, (_, v) in places(node).items()} == \
           {s: v for s, (_, v) in held.items()}


def moved_under_load(four, led, tmp_note):
    """A move while people write: nothing is lost or doubled."""
    async def run():
        *froms, to = [d for (d,) in people(four.any(), SENDERS + 1)]
        senders = [Sender(four, d, to) for d in froms]
        for s in senders:
            s.start(1)
        for s in senders:
            await s.more(10)
        shard, there, onto = a_move(at_rest(four), led)
        tmp_note.append((shard, there, onto))
        # Asked of any node, not only of the one that leads shard 0.
        text = await asyncio.to_thread(ctl, four.nodes[4], "shard", "move", shard, there,
                                       onto, "--wait")
        assert f"moved shard {shard} to node {onto} from node {there}" in text
        for s in senders:
            await s.more(10)
        for s in senders:
            await s.finish()
        total = sum(len(s.acked) for s in senders)
        assert_complete(senders, await inbox_of(four, to, total))

    asyncio.run(asyncio.wait_for(run(), 10 * WAIT_S))


@pytest.mark.parametrize("led", [False, True])
def test_a_replica_moves_and_stays(four, led):
    note = []
    moved_under_load(four, led, note)
    shard, there, onto = note[0]
    voters = at_rest(four)[shard][1]
    assert onto in voters and there not in voters
    # The planner evens out with others, and lets it be.
    held = {n: sum(n in v for _, v in places(four.any()).values()) for n in (1, 2, 3, 4)}
    assert max(held.values()) - min(held.values()) <= 2


def test_leaders_balance(four):
    node = four.any()
    ctl(node, "leaders", "balance", "--wait")
    led = {n: 0 for n in (1, 2, 3, 4)}
    for leader, _ in places(node).values():
        led[leader] += 1
    assert max(led.values()) - min(led.values()) <= 2
    plan = as_json(node, "leaders", "balance", "--dry-run")
    assert plan["total"] == 0


def test_founders_alone_are_where_their_numbers_say(cluster):
    cluster.wait_ready()
    node = cluster.nodes[1]
    until(lambda: len(as_json(node, "node", "list")["nodes"]) == 3, "a table of three")
    assert "bootstrap nodes" in ctl(node, "leaders", "balance", status=1)
    assert "node 2 already has a replica" in ctl(node, "shard", "move", 0, 1, 2, status=1)
