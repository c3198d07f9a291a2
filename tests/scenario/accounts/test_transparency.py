"""Tests key transparency with real clients. Proofs must stay valid after a leader change, and
clients must detect a dishonest server, which a proxy imitates by forging or rerouting responses."""

import hashlib
import json
import shutil

import pytest

from support.api.keyring import Keyring, b64
from support.client.users import Users, security_alerts
from support.mocks.proxy import Proxy
from support.programs import ctl, run
from support.server import Cluster, Node
from support.testenv import BUILD
from support.waiting import until

AUDIT = BUILD / "quipu-audit"


@pytest.fixture
def proxy(fresh_node):
    started = Proxy(fresh_node.address)
    yield started
    started.close()


def test_proofs_stay_valid_after_a_leader_change(work_dir):
    with Cluster(shards=2) as cluster:
        cluster.wait_balanced()
        urls = [f"ws://{node.address}" for node in cluster.nodes.values()]
        node = cluster.any()
        users = Users(node, work_dir / "users", ("alice", "bob", "carol"), urls)
        users.run("alice", "send", "bob", "before")
        cluster.nodes[cluster.leader_of(0)].kill()
        until(lambda: cluster.leader_of(0) and cluster.leader_of(1), "new leaders")
        # Alice pinned a tree head of the old leader. Test a first contact, then a known one.
        result = users.run("alice", "send", "carol", "after")
        assert not security_alerts(result)
        users.run("bob", "send", "alice", "after")
        users.run("alice", "--sync", "-q", "follow")
        assert [t for _, t in users.texts("alice")] == ["after"]


def test_forged_device_list_is_rejected_at_first_contact(fresh_node, proxy, work_dir):
    users = Users(fresh_node, work_dir / "users", gateways=[f"ws://{proxy.address}"])
    bob = int(users.json("bob", "whoami")[0]["account"], 16)
    forged_list = b64(Keyring(bob, [1]).list())
    honest = proxy.forge

    def forge(path, response):
        if f"{bob:016x}" in path:
            response["lists"] = [forged_list]
        return response
    proxy.forge = forge
    result = users.run("alice", "--timeout", "20", "send", "bob", "secret", want=1)
    assert "does not match the key log" in result.stderr and "unproven" in result.stderr
    proxy.forge = honest
    users.run("alice", "send", "bob", "hello")
    users.run("bob", "--sync", "-q", "follow")
    assert [t for _, t in users.texts("bob")] == ["hello"]
    assert any(path.startswith("/v1/transparency/search") for path in proxy.paths)


def test_monitor_detects_hidden_entries_of_its_own_account(fresh_node, proxy, work_dir):
    users = Users(fresh_node, work_dir / "users", gateways=[f"ws://{proxy.address}"])
    *lists, log = users.json("alice", "monitor")
    assert [(each["event"], each["epoch"]) for each in lists] == [("list", 1)]
    assert log["event"] == "log" and log["size"] >= 1
    assert "Verified against the key log" in users.run("alice", "monitor").stdout

    def forge(path, response):
        if "/monitor" in path:
            response["entries"] = []
        return response
    proxy.forge = forge
    assert "is hiding entries" in users.run("alice", "monitor", want=1).stderr


def test_message_reveals_that_the_log_is_hidden_from_one_user(fresh_node, proxy, work_dir):
    """From Alice's first request on, the proxy responds as if there were no key log."""
    proxy.forge = lambda path, response: None
    users = Users(fresh_node, work_dir / "users", gateways=[f"ws://{proxy.address}"])
    assert not security_alerts(users.run("alice", "send", "bob", "hello"))
    users.gateways("bob", [f"ws://{fresh_node.address}"])
    assert not security_alerts(users.run("bob", "--sync", "follow"))
    users.run("bob", "send", "alice", "hello")
    result = users.run("alice", "--sync", "follow")
    assert "to this device that it has none" in result.stderr
    assert "unproven" in users.run("alice", "--timeout", "20", "send", "bob", "x", want=1).stderr


def test_message_reveals_a_split_view_of_the_log(work_dir):
    """A copy of the server has the same signing key and appends different entries. Each log is
    consistent in itself. Alice is shown the copy's log and Bob the original."""
    node = Node(work_dir / "data", ["shards.count=1"]).start()
    fork = None
    try:
        users = Users(node, work_dir / "users")
        node.stop()
        shutil.copytree(work_dir / "data", work_dir / "fork")
        node.start()
        fork = Node(work_dir / "fork").start()
        ctl(node, "--home", work_dir / "more", "-g", f"ws://{node.address}", "invite", "carol")
        ctl(fork, "--home", work_dir / "more", "-g", f"ws://{fork.address}", "invite", "dave")
        # An auditor that keeps state between runs detects the fork.
        state = ["--state", work_dir / "keys.state"]
        assert "3 entries in 1 log" in run([AUDIT, "keys", f"ws://{fork.address}"]).stdout
        run([AUDIT, "keys", *state, f"ws://{node.address}"])
        run([AUDIT, "keys", *state, f"ws://{node.address}"])
        assert "differ from the previous audit" in run(
            [AUDIT, "keys", *state, f"ws://{fork.address}"], want=1).stderr
        # A server cannot hide a log by announcing fewer shards.
        heads = json.loads(state[1].read_text().rpartition("sha256 ")[0])
        text = json.dumps(heads | {"1": heads["0"]}) + "\n"
        state[1].write_text(f"{text}sha256 {hashlib.sha256(text.encode()).hexdigest()}\n")
        assert "fewer logs" in run([AUDIT, "keys", *state, f"ws://{node.address}"], want=1).stderr
        proxy = Proxy(node.address)
        proxy.route = lambda path: fork.address
        users.gateways("alice", [f"ws://{proxy.address}"])
        users.gateways("bob", [f"ws://{node.address}"])
        assert not security_alerts(users.run("alice", "send", "bob", "hello"))
        assert not security_alerts(users.run("bob", "--sync", "follow"))
        users.run("bob", "send", "alice", "hello")
        result = users.run("alice", "--sync", "follow")
        assert "see different key logs" in result.stderr
        # The copy proves Bob's device list against its own log, which must not end the alarm.
        for _ in range(2):
            result = users.run("alice", "--timeout", "20", "send", "bob", "forked", want=1)
            assert "unproven" in result.stderr
        # Back at the original server, the log contradicts Alice's pinned tree head.
        users.gateways("alice", [f"ws://{node.address}"])
        result = users.run("alice", "--timeout", "20", "send", "bob", "lost", want=1)
        assert "inconsistent with the previously verified" in result.stderr
        users.run("alice", "monitor", "reset")
        assert not security_alerts(users.run("alice", "send", "bob", "again"))
        proxy.close()
    finally:
        for each in (node, fork):
            if each:
                each.finish()
