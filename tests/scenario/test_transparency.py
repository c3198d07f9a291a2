"""Key transparency with real programs: proofs hold on a cluster that loses a leader, and a
server that lies to somebody is found, also one that keeps a whole log for him alone."""

import shutil

import pytest

from lib.checked import BUILD
from lib.keyring import Keyring, text
from lib.proxy import Proxy
from lib.server import Cluster, Node, until
from test_quipu import People, ctl, run

AUDIT = BUILD / "quipu-audit"


@pytest.fixture
def between(fresh_node):
    proxy = Proxy(fresh_node.address)
    yield proxy
    proxy.close()


def alarms(done):
    return [line for line in done.stderr.splitlines() if "security alert" in line]


def test_proofs_outlive_a_leader(folder):
    with Cluster(shards=2) as cluster:
        urls = [f"ws://{node.address}" for node in cluster.nodes.values()]
        node = cluster.any()
        people = People(node, folder / "people", ("alice", "bob", "carol"), urls)
        people.run("alice", "send", "bob", "before")
        cluster.nodes[cluster.leader_of(0)].kill()
        until(lambda: cluster.leader_of(0) and cluster.leader_of(1), "new leaders")
        # The pinned head is that of a dead leader's log; a first contact, then a known one.
        done = people.run("alice", "send", "carol", "after")
        assert not alarms(done)
        people.run("bob", "send", "alice", "after")
        people.run("alice", "--sync", "-q", "follow")
        assert [t for _, t in people.texts("alice")] == ["after"]


def test_a_ghost_at_first_contact_is_refused(fresh_node, between, folder):
    people = People(fresh_node, folder / "people", gateways=[f"ws://{between.address}"])
    bob = int(people.json("bob", "whoami")[0]["account"], 16)
    ghost = text(Keyring(bob, [1]).list())
    honest = between.forge

    def forge(path, answer):
        if f"{bob:016x}" in path:
            answer["lists"] = [ghost]
        return answer
    between.forge = forge
    done = people.run("alice", "--timeout", "20", "send", "bob", "secret", want=1)
    assert "does not match the key log" in done.stderr and "unproven" in done.stderr
    between.forge = honest
    people.run("alice", "send", "bob", "hello")
    people.run("bob", "--sync", "-q", "follow")
    assert [t for _, t in people.texts("bob")] == ["hello"]
    assert any(path.startswith("/v1/transparency/search") for path in between.seen)


def test_the_own_account_is_watched(fresh_node, between, folder):
    people = People(fresh_node, folder / "people", gateways=[f"ws://{between.address}"])
    *lists, log = people.json("alice", "monitor")
    assert [(one["event"], one["epoch"]) for one in lists] == [("list", 1)]
    assert log["event"] == "log" and log["size"] >= 1
    assert "Verified against the key log" in people.run("alice", "monitor").stdout

    def forge(path, answer):
        if "/monitor" in path:
            answer["entries"] = []
        return answer
    between.forge = forge
    assert "is hiding entries" in people.run("alice", "monitor", want=1).stderr


def test_a_log_that_is_denied_to_one_is_found_by_a_message(fresh_node, between, folder):
    """From her first contact on Alice is told that there is none."""
    between.forge = lambda path, answer: None
    people = People(fresh_node, folder / "people", gateways=[f"ws://{between.address}"])
    assert not alarms(people.run("alice", "send", "bob", "hello"))
    people.gateways("bob", [f"ws://{fresh_node.address}"])
    assert not alarms(people.run("bob", "--sync", "follow"))
    people.run("bob", "send", "alice", "hello")
    done = people.run("alice", "--sync", "follow")
    assert "to this device that it has none" in done.stderr
    assert "unproven" in people.run("alice", "--timeout", "20", "send", "bob", "x", want=1).stderr


def test_a_log_for_one_alone_is_found_by_a_message(folder):
    """The server has the key and keeps two logs that agree with themselves.  Alice is shown
    one of them, Bob the other."""
    node = Node(folder / "data", ["shards.count=1"]).start()
    twin = None
    try:
        people = People(node, folder / "people")
        node.stop()
        shutil.copytree(folder / "data", folder / "twin")
        node.start()
        twin = Node(folder / "twin").start()
        ctl(node, "--home", folder / "more", "-g", f"ws://{node.address}", "invite", "carol")
        ctl(twin, "--home", folder / "more", "-g", f"ws://{twin.address}", "invite", "dave")
        # An auditor who comes by again sees it at once.
        state = ["--state", folder / "heads.json"]
        assert "3 entries in 1 log" in run([AUDIT, f"ws://{twin.address}"]).stdout
        run([AUDIT, *state, f"ws://{node.address}"])
        run([AUDIT, *state, f"ws://{node.address}"])
        assert "differ from the previous audit" in run(
            [AUDIT, *state, f"ws://{twin.address}"], want=1).stderr
        proxy = Proxy(node.address)
        proxy.route = lambda path: twin.address
        people.gateways("alice", [f"ws://{proxy.address}"])
        people.gateways("bob", [f"ws://{node.address}"])
        assert not alarms(people.run("alice", "send", "bob", "hello"))
        assert not alarms(people.run("bob", "--sync", "follow"))
        people.run("bob", "send", "alice", "hello")
        done = people.run("alice", "--sync", "follow")
        assert "see different key logs" in done.stderr
        # As after a restored backup: back with the others, whose log is not the one known.
        people.gateways("alice", [f"ws://{node.address}"])
        done = people.run("alice", "--timeout", "20", "send", "bob", "lost", want=1)
        assert "inconsistent with the previously verified" in done.stderr
        people.run("alice", "monitor", "reset")
        assert not alarms(people.run("alice", "send", "bob", "again"))
        proxy.close()
    finally:
        for one in (node, twin):
            if one:
                one.finish()
