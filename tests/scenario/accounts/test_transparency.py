"""Tests key transparency with real clients. Proofs must stay valid after a leader change, and
clients must detect a dishonest server, which a proxy imitates by forging or rerouting responses."""

import shutil
import struct
from contextlib import closing

import pytest

from support.api.device import hex_id, new_accounts
from support.api.http_client import call
from support.api.keyring import Keyring, b64, publish_keys, unb64
from support.api.phones import Phone, code_reader
from support.audit.audit_api import Witness, wait_signed
from support.client.users import Users, link, security_alerts
from support.mocks.proxy import Proxy
from support.programs import ctl, run
from support.server import Cluster, Node
from support.testenv import BUILD
from support.waiting import until

AUDIT = BUILD / "quipu-audit"
NUMBER = "+46701234567"


@pytest.fixture
def node(work_dir):
    started = Node(work_dir / "data", ["registration.provider=log", "shards.count=16"]).start()
    yield started
    started.finish()


@pytest.fixture
def proxy(node):
    with closing(Proxy(node.address)) as started:
        yield started


@pytest.fixture
def users(node, proxy, work_dir):
    """Alice and Bob, who reach the node through the proxy."""
    return Users(node, work_dir / "users", gateways=[f"ws://{proxy.address}"])


def waiting_reason(users, name, *args):
    """Sends a message that must stay in the outbox, and returns the reason that it shows."""
    program = users.start(name, "--json", "send", *args)
    program.wait_event(event="waiting")
    program.kill()
    return next(e["reason"] for e in program.events if e["event"] == "waiting")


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


def test_forged_device_list_is_rejected_at_first_contact(users, proxy):
    forged_list = b64(Keyring(int(users.account("bob"), 16), [1]).list())
    honest = proxy.forge
    proxy.forge = lambda path, response: response | (
        {"lists": [forged_list]} if users.account("bob") in path else {})
    result = users.run("alice", "--timeout", "20", "send", "bob", "secret", want=1)
    assert "does not match the key log" in result.stderr and "unproven" in result.stderr
    proxy.forge = honest
    users.run("alice", "send", "bob", "hello")
    users.run("bob", "--sync", "-q", "follow")
    assert [t for _, t in users.texts("bob")] == ["hello"]


def test_server_without_a_key_log_gets_no_message(users, proxy):
    honest = proxy.forge
    proxy.forge = lambda path, response: None
    assert waiting_reason(users, "alice", "bob", "hello") == "unavailable"
    proxy.forge = honest
    assert not security_alerts(users.run("alice", "flush"))
    users.run("bob", "--sync", "-q", "follow")
    assert [t for _, t in users.texts("bob")] == ["hello"]


# ---- Phone numbers

def test_number_cannot_be_redirected_to_another_account(node, users, proxy):
    owner = Phone(NUMBER, code_reader(node)).register(node.address)
    redirection = int(owner.account, 16) ^ int(users.account("bob"), 16)

    def forge(path, response):
        if "entries" in response:
            response["entries"] = b64(b"".join(
                struct.pack("<16sQ", tag, masked ^ redirection)
                for tag, masked in struct.iter_unpack("<16sQ", unb64(response["entries"]))))
        return response
    honest, proxy.forge = proxy.forge, forge
    result = users.run("alice", "contacts", "add", "owner", NUMBER, want=1)
    assert "not the one in the key log" in result.stderr
    assert "owner" not in users.run("alice", "contacts").stdout
    proxy.forge = honest
    assert users.json("alice", "find", NUMBER)[0]["account"] == owner.account


def test_monitor_shows_whether_the_number_leads_to_the_account(node, work_dir):
    users = Users(node, work_dir / "users", names=())
    users.register("alice", NUMBER)
    assert users.json("alice", "monitor")[-1]["discoverable"]
    assert f"{NUMBER} leads to this account" in users.run("alice", "monitor").stdout
    settings = "/v1/settings", {"discovery": False}
    assert call(node.address, "PUT", *settings, token=users.token("alice")).status == 204
    assert f"{NUMBER} is not listed" in users.run("alice", "monitor").stdout


def test_new_registration_is_explained_on_the_old_and_new_devices(node, work_dir):
    users = Users(node, work_dir / "users", names=())
    users.register("old", NUMBER)
    link(users, node, "old", "tablet")
    assert "checked by the device that registered it" in users.run("tablet", "monitor").stdout
    users.register("new", NUMBER)
    errors = users.run("old", "flush", want=1).stderr
    assert "probably registered on another device" in errors and "`quipu lock`" in errors
    assert "quipu register" not in users.run("tablet", "flush", want=1).stderr
    *earlier, last, _ = users.json("new", "monitor")
    assert last["newIdentity"] and not any(each["newIdentity"] for each in earlier)
    assert users.run("new", "monitor").stdout.count("new identity key") == 1


def test_account_cannot_fill_the_log_by_hiding_and_showing_its_number(node):
    token = Phone(NUMBER, code_reader(node)).register(node.address).token
    statuses = [call(node.address, "PUT", "/v1/settings", {"discovery": bool(i % 2)},
                     token=token).status for i in range(51)]
    assert statuses == [204] * 50 + [429]


def test_changed_key_for_number_lookups_raises_an_alert(node, users, proxy):
    users.run("alice", "find", NUMBER, want=1)
    node.stop()
    (node.data / "number.key").unlink()
    proxy.to = node.start().address
    node.admin("key-accept", **until(lambda: node.admin("status").get("wrong_key"), "the check"))
    for _ in range(2):
        assert "changed its key" in users.run("alice", "find", NUMBER, want=1).stderr
    users.run("alice", "monitor", "reset")
    assert "no account found" in users.run("alice", "find", NUMBER, want=1).stderr


# ---- Monitoring

def test_monitor_verifies_every_list_of_its_own_account(node, users, proxy):
    link(users, node, "alice", "tablet")
    users.run("alice", "devices", "remove", 2)
    *lists, log = users.json("alice", "monitor")
    assert [(each["event"], each["epoch"]) for each in lists] == [("list", n) for n in (1, 2, 3)]
    assert [(each["added"], each["removed"]) for each in lists] == [([1], []), ([2], []), ([], [2])]
    assert log["event"] == "log" and log["size"] == 4
    table = users.run("alice", "monitor").stdout
    assert "No problems were found" in table and "new identity key" not in table
    assert [row.split()[-3:-1] for row in table.splitlines()[3:5]] == [["2", "-"], ["-", "2"]]

    def hide_second_list(path, response):
        if "first=1" in path:
            del response["lists"][1]
        return response
    proxy.forge = hide_second_list
    assert "does not match the key log" in users.run("alice", "monitor", want=1).stderr


def test_audit_continues_after_registration_is_disabled(node, proxy, work_dir):
    users = Users(node, work_dir / "users", names=())
    users.register("alice", NUMBER, gateway=f"ws://{proxy.address}")
    users.register("bob", "+46701234568", gateway=f"ws://{proxy.address}")
    users.run("alice", "find", "+46701234568")
    node.stop()
    closed = Node(node.data, ["shards.count=16"]).start()
    try:
        proxy.to = closed.address
        for name in "abcd":     # makes Bob's number due for another check
            ctl(closed, "--home", users.home, "-g", f"ws://{closed.address}", "invite", name)
        assert users.json("alice", "monitor")[-1]["discoverable"]
        users.run("alice", "monitor", "reset")
        assert users.json("alice", "monitor")[-1]["discoverable"]
        assert "is disabled" in users.run("alice", "find", NUMBER, want=1).stderr
    finally:
        closed.finish()


def test_earlier_holder_of_the_number_is_no_forgery(node, work_dir):
    users = Users(node, work_dir / "users", names=())
    erased = Phone(NUMBER, code_reader(node)).register(node.address)
    users.register("old", "+46701234568")
    assert users.json("old", "find", NUMBER)[0]["account"] == erased.account
    assert erased.signed(node.address, "DELETE", "/v1/accounts/me").status == 204
    for name in "first", "second":
        users.register(name, NUMBER)
        assert not security_alerts(users.run(name, "--sync", "follow"))
        assert users.json(name, "monitor")[-1]["discoverable"]


# ---- Recency and witnesses

def test_head_that_is_not_signed_for_the_request_gets_no_message(users, proxy):
    proxy.forge = lambda path, response: response | {"signature": b64(bytes(64))}
    assert waiting_reason(users, "alice", "bob", "hello") == "no-recent-proof"


def search(node, users, account):
    return call(node.address, "GET", f"/v1/transparency/search?label=account:{account}",
                token=users.token("alice"))


def failed_submissions(node):
    return node.process.log.count("event=witness_unreachable")


def test_hung_witness_does_not_delay_keys_that_have_a_quorum(work_dir):
    with closing(Witness("a.example")) as healthy, closing(Witness("b.example")) as hung:
        node = Node(work_dir / "data", [f"witness.servers={healthy.setting},{hung.setting}",
                                        "witness.quorum=1", "witness.interval=20ms"]).start()
        try:
            wait_signed(node)
            assert call(node.address, "GET", "/v1/transparency/head")["type"] == \
                "/problems/not-cosigned"
            origin = node.admin("audit-keys")["key_log"]["origin"]
            until(lambda: f"witness=a.example origin={origin} " in node.process.log, "a rejection")
            healthy.register(node)
            hung.register(node)
            users = Users(node, work_dir / "users", names=("alice",))

            def cosigned_by_both(size):
                head = call(node.address, "GET", "/v1/transparency/head")
                return head.status == 200 and head["head"].split("\n")[1] == str(size) and all(
                    f"— {w.name} " in head["head"] for w in (healthy, hung))

            def invite():
                name = f"user{len(names)}"
                names.append(name)
                ctl(node, "--home", users.home, "-g", f"ws://{node.address}", "invite", name)
                until(lambda: search(node, users, users.account(name)).status == 200, name)

            def is_cosigned_before_the_timeout():
                """A slow machine may need several tries. A round that waits never succeeds."""
                until(lambda: cosigned_by_both(len(names)), "both cosignatures")
                timeouts = failed_submissions(node)
                hung.awake.clear()
                invite()
                in_time = failed_submissions(node) == timeouts
                invite()    # replaces the checkpoint of the submission that hangs
                hung.awake.set()
                return in_time
            names = ["alice"]
            until(is_cosigned_before_the_timeout, "a round that ends without the hung witness")
            until(lambda: cosigned_by_both(len(names)), "the late cosignature")
            assert "no valid cosignature" not in node.process.log
        finally:
            node.finish()


def test_new_keys_wait_for_the_witness(work_dir):
    with closing(Witness("w.example")) as witness:
        node = Node(work_dir / "data", ["shards.count=2", f"witness.servers={witness.setting}",
                                        "witness.interval=20ms"]).start()
        try:
            wait_signed(node)
            witness.register(node)
            users = Users(node, work_dir / "users")
            assert not security_alerts(users.run("alice", "send", "bob", "cosigned"))
            head = call(node.address, "GET", "/v1/transparency/head")
            assert head["witnesses"] == [witness.key] and "— w.example " in head["head"]
            late = users.run_with_clock("alice", "+2d", "monitor", check=False)
            assert "over a day old" in late.stderr and not security_alerts(late)

            witness.fault = 503
            devices, = new_accounts(node, 1)
            publish_keys(node, devices)
            carol = hex_id(devices[0])
            users.run("alice", "send", "bob", "known keys")
            assert call(node.address, "GET", "/v1/transparency/head")["head"].split("\n")[1] == "2"
            refused = search(node, users, carol)
            assert (refused.status, refused["type"]) == (503, "/problems/not-cosigned")
            assert waiting_reason(users, "alice", carol, "early") == "not-cosigned"
            log = node.admin("audit-status")["key_log"]
            assert (log["size"], log["witnessed"]) == (3, 2)
            assert log["age_ms"] >= log["lag_ms"] > 3000
            row = ctl(node, "audit", "status").stdout.splitlines()[-1].split()
            assert (row[0], row[2], row[6]) == ("keys", "3", "2")
            witness.fault = None
            assert not security_alerts(users.run("alice", "send", carol, "hi"))

            # The operator cannot do without the witness that clients have pinned.
            node.stop()
            node = Node(work_dir / "data").start()
            ctl(node, "--home", users.home, "-g", f"ws://{node.address}", "invite", "dave")
            users.gateways("alice", [f"ws://{node.address}"])
            assert waiting_reason(users, "alice", users.account("dave"), "x") == "no-recent-proof"
            users.run("alice", "monitor", "reset")
            users.run("alice", "flush")
        finally:
            node.finish()


def test_account_commands_explain_an_outage_of_the_witness(work_dir):
    with closing(Witness("w.example")) as witness:
        node = Node(work_dir / "data", ["shards.count=2", f"witness.servers={witness.setting}",
                                        "witness.interval=20ms",
                                        "registration.provider=log"]).start()
        try:
            wait_signed(node)
            witness.register(node)
            users = Users(node, work_dir / "users", names=("alice",))
            link(users, node, "alice", "tablet")
            witness.fault = 503
            removal = users.run("alice", "devices", "remove", 2)
            listing = users.run("alice", "devices")
            assert "Removed device 2" in removal.stdout and len(listing.stdout.splitlines()) == 2
            assert "witnesses have not confirmed the latest device change" in listing.stderr
            registration = users.register("bob", NUMBER)
            for part in "has not proven", "reports that its witnesses", "`quipu monitor`":
                assert part in registration
            assert "status 503" not in removal.stderr + listing.stderr + registration
        finally:
            node.finish()


# ---- Split views

def test_message_reveals_a_split_view_of_the_log(node, work_dir):
    """A copy of the server has the same signing key and appends different entries. Each log is
    consistent in itself. Alice is shown the copy's log and Bob the original."""
    users = Users(node, work_dir / "users")
    until(lambda: "2 entries" in run([AUDIT, "keys", f"ws://{node.address}"]).stdout, "the lists")
    node.stop()
    shutil.copytree(work_dir / "data", work_dir / "fork")
    node.start()
    fork = Node(work_dir / "fork").start()
    try:
        for server, name in (node, "carol"), (fork, "dave"):
            url = f"ws://{server.address}"
            ctl(server, "--home", work_dir / "more", "-g", url, "invite", name)
            until(lambda: "3 entries of 3 labels" in run([AUDIT, "keys", url]).stdout, name)
        # An auditor that keeps state between runs detects the fork.
        state = ["--state", work_dir / "keys.state"]
        run([AUDIT, "keys", *state, f"ws://{node.address}"])
        run([AUDIT, "keys", *state, f"ws://{node.address}"])
        assert "differ from the previous audit" in run(
            [AUDIT, "keys", *state, f"ws://{fork.address}"], want=1).stderr
        proxy = Proxy(node.address)
        proxy.route = lambda path: fork.address
        users.gateways("alice", [f"ws://{proxy.address}"])
        users.gateways("bob", [f"ws://{node.address}"])
        assert not security_alerts(users.run("alice", "send", "bob", "hello"))
        assert not security_alerts(users.run("bob", "safety", "alice"))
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
        fork.finish()


def test_searches_are_limited_per_device_and_not_per_address(node, users):
    def search(token):
        return call(node.address, "GET", "/v1/transparency/search?label=oprf-key&reuse=1",
                    token=token).status

    token = users.token("alice")
    until(lambda: any(search(token) == 429 for _ in range(1000)), "the rate limit")
    token = users.token("bob")
    assert {search(token) for _ in range(20)} == {200}
