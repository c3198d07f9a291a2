"""Tests the terminal client (quipu) and quipuctl as subprocesses against a real server,
including recovery after SIGKILL. Other test modules import the Users fixture class from here."""

import contextlib
import json
import os
import pty
import random
import re
import select
import shutil
import signal
import sqlite3
import subprocess

import pytest

from support import certs
from support.api.http_client import call
from support.client.users import FIRST_MESSAGE, Program, Users, is_acknowledged, is_incoming
from support.host.terminal import Terminal
from support.programs import CTL, QUIPU, ctl, json_lines, run
from support.server import Node, own_address
from support.testenv import WAIT_S
from support.waiting import until


# ---- Helpers -----------------------------------------------------------------------------


@pytest.fixture
def users(node, work_dir):
    return Users(node, work_dir / "users")


# ---- Messaging ---------------------------------------------------------------------------

def test_two_users_chat_and_get_read_receipts(users):
    alice = users.start("alice", "--json", "chat", "bob")
    bob = users.start("bob", "--json", "chat", "alice")
    alice.type("héllo \U0001f999")
    alice.wait_acknowledged(text="héllo \U0001f999", conversationName="bob")
    bob.wait_event(event="message", text="héllo \U0001f999", authorName="alice")
    alice.wait_event(event="ticks", text="héllo \U0001f999", delivery="read")
    bob.type("//slash")
    alice.wait_event(event="message", text="/slash", authorName="bob")
    bob.wait_event(event="ticks", text="/slash", delivery="read")
    bob.end()
    alice.type("/quit")
    alice.end()
    history = [m["text"] for m in users.json("alice", "history", "bob")]
    assert history == ["héllo \U0001f999", "/slash"]
    assert history == [m["text"] for m in users.json("bob", "history", "alice")]


def test_earlier_message_gets_exactly_one_read_receipt(users):
    users.run("alice", "send", "bob", "are you there?")
    users.run("bob", "--sync", "-q", "follow")
    for _ in range(2):
        bob = users.start("bob", "--json", "chat", "alice")
        bob.wait_event(event="message", text="are you there?")
        bob.type("yes")
        bob.wait_acknowledged(text="yes")
        bob.end()
    inbox = call(users.node.address, "GET", "/v1/sync", token=users.token("alice"))["items"]
    assert [item["class"] for item in inbox].count(2) == 1
    (sent,) = [m for m in users.json("alice", "--sync", "history") if not is_incoming(m)]
    assert sent["delivery"] == "read"


def test_terminal_replaces_the_typed_line_and_escapes_control_characters(users):
    bob = users.start("bob", "--json", "follow")
    bob.wait_event(event="state", state="online")
    pid, fd = pty.fork()
    if pid == 0:
        os.environ["TERM"] = "xterm"
        args = users.args("alice", "chat", "bob")
        os.execv(args[0], args)
    output = b""

    def shows(text):
        nonlocal output
        if select.select([fd], [], [], 0.05)[0]:
            output += os.read(fd, 65536)
        return text.encode() in output

    until(lambda: shows("[connected]"), "the connection")
    os.write(fd, b"good morning\n")
    until(lambda: shows("me: good morning  ✓"), "the ack check mark")
    assert b"\x1b[A\x1b[2K" in output
    bob.wait_event(event="message", text="good morning")
    # Control characters in a received message are printed in escaped form.
    users.run("bob", "--timeout", 0, "whoami")
    bob.process.send_signal(signal.SIGTERM)
    bob.end()
    users.run("bob", "send", "alice", "evil \x1b[2J\x07 text")
    until(lambda: shows("evil \\x1b[2J\\x07 text"), "the escaped text")
    os.write(fd, b"/quit\n")
    until(lambda: os.waitpid(pid, os.WNOHANG)[0], "the client to exit")
    os.close(fd)


def test_send_follow_chats_and_history_commands(users):
    sent = users.json("alice", "send", "bob", "one", "text")
    assert [is_acknowledged(s) for s in sent] == [True] and not sent[0]["duplicate"]
    sent = users.json("alice", "send", "bob", stdin="two\n\nthree\nlast without newline")
    # A run can start by using up one sequence number, to detect a restored database.
    assert [s["seq"] for s in sent] in ([2, 3, 4], [3, 4, 5])
    users.json("alice", "--multiline", "send", "bob", stdin="several\nlines\n")
    got = [e for e in users.json("bob", "--sync", "--auto-ack", "follow")
           if e["event"] == "message"]
    texts = ["one text", "two", "three", "last without newline", "several\nlines\n"]
    assert [m["text"] for m in got] == texts
    assert [m["inboxNumber"] for m in got] == list(range(FIRST_MESSAGE, FIRST_MESSAGE + 5))
    lamports = [m["lamport"] for m in got]
    assert lamports == sorted(set(lamports))
    # A second follow prints nothing new, but --from replays stored messages.
    assert not [e for e in users.json("bob", "--sync", "follow")
                if e["event"] == "message"]
    replayed = users.json("bob", "--from", FIRST_MESSAGE + 2, "--count", 3, "follow")
    assert [m["text"] for m in replayed] == texts[2:]
    (conversation,) = users.json("bob", "chats")
    assert (conversation["name"], conversation["received"], conversation["sent"]) == ("alice", 5, 0)
    assert "last without newline" in users.run("bob", "history", "alice").stdout
    # Continuation lines are indented, so that they cannot pass for another message.
    users.json("alice", "--multiline", "send", "bob", stdin="a\n10:00 carol: b")
    users.run("bob", "--sync", "follow")
    assert re.search("^  10:00 carol: b", users.run("bob", "history", "alice").stdout,
                     re.M)


def test_remote_history_reads_from_the_server(users):
    texts = [f"line {i}" for i in range(700)]
    users.json("alice", "send", "bob", stdin="\n".join(texts))
    assert [m["text"] for m in users.json("bob", "--remote", "history")] == texts[-100:]
    got = users.json("bob", "--remote", "--count", 1000, "history", "alice")
    assert [m["text"] for m in got] == texts
    assert users.json("alice", "--remote", "history") == []
    # The messages that --remote fetched are also in the local history.
    assert users.texts("bob") == list(enumerate(texts, 1))


def test_maximum_message_size_is_enforced(users):
    users.json("alice", "--multiline", "send", "bob", stdin="x" * 32768)
    result = users.run("alice", "--multiline", "send", "bob", stdin="x" * 32769, want=1)
    assert "32769 bytes, the limit is 32768" in result.stderr
    got = [e for e in users.json("bob", "--sync", "follow") if e["event"] == "message"]
    assert [len(m["text"]) for m in got] == [32768]


# ---- SIGKILL -----------------------------------------------------------------------------

def test_killed_sender_neither_loses_nor_duplicates_messages(users):
    """Kills the same `send --id` command twelve times, then lets it finish."""
    rng = random.Random(1)
    want = [f"line {i}" for i in range(4000)]
    text = "\n".join(want).encode()
    killed = acked = 0
    while killed < 12:
        sender = users.start("alice", "--json", "--id", "batch", "send", "bob")
        try:
            sender.process.stdin.write(text[:60000])    # fits in the pipe buffer
            sender.process.stdin.flush()
            ack_count = rng.randrange(300)
            sender.until(lambda events: len([e for e in events if not e["duplicate"]])
                         >= ack_count, f"{ack_count} more")
        finally:
            sender.kill()
        acked += len([e for e in sender.events if not e["duplicate"]])
        killed += 1
    assert acked > 500
    last = users.json("alice", "--id", "batch", "send", "bob", stdin=text.decode())
    assert all(is_acknowledged(e) for e in last)
    repeated = users.json("alice", "--id", "batch", "send", "bob", stdin=text.decode())
    assert len(repeated) == 4000 and all(e["duplicate"] for e in repeated)
    got = [e for e in users.json("bob", "--sync", "follow") if e["event"] == "message"]
    assert [m["text"] for m in got] == want
    assert [m["inboxNumber"] for m in got] == list(range(FIRST_MESSAGE, FIRST_MESSAGE + 4000))


def test_killed_receiver_stores_every_message_once(users):
    rng = random.Random(2)
    want = [f"line {i}" for i in range(3000)]
    users.json("alice", "send", "bob", stdin="\n".join(want[:2000]))
    printed = set()
    for _ in range(10):
        bob = users.start("bob", "--json", "--auto-ack", "follow")
        n = rng.randrange(400)
        bob.until(lambda events: len([e for e in events if e["event"] == "message"])
                  >= n or any(e.get("state") == "online" for e in events))
        bob.kill()
        printed |= {e["inboxNumber"] for e in bob.events if e["event"] == "message"}
    users.json("alice", "send", "bob", stdin="\n".join(want[2000:]))
    got = users.json("bob", "--sync", "--auto-ack", "follow")
    printed |= {e["inboxNumber"] for e in got if e["event"] == "message"}
    assert not [e for e in got if e.get("kind") == "gap"]
    # Each message is stored once and in order, and was printed at least once.
    assert users.texts("bob") == list(enumerate(want, 1))
    assert printed == set(range(FIRST_MESSAGE, FIRST_MESSAGE + 3000))


def test_clients_reconnect_after_server_is_killed(fresh_node, work_dir):
    # The port must survive restarts, so use a fixed one on a private loopback address.
    fresh_node.stop()
    node = Node(work_dir / "data", args=["--listen", f"{own_address()}:19100"])
    node.start()
    users = Users(node, work_dir / "users")
    sender = users.start("alice", "--json", "send", "bob")
    receiver = users.start("bob", "--json", "--count", 600, "follow")
    for start in (0, 200, 400):
        for i in range(start, start + 200):
            sender.type(f"line {i}")
        sender.until(lambda events, n=start: len(events) > n)
        node.kill()
        node.start()
    sender.until(lambda events: len(events) == 600, "all acked", WAIT_S * 2)
    sender.end()
    receiver.until(lambda events: len(
        [e for e in events if e["event"] == "message"]) == 600, "", WAIT_S * 2)
    receiver.end()
    got = [e for e in receiver.events if e["event"] == "message"]
    assert [m["text"] for m in got] == [f"line {i}" for i in range(600)]
    node.kill()


def test_clients_fail_over_to_another_gateway(cluster, work_dir):
    urls = [f"ws://{n.address}" for n in cluster.running()]
    users = Users(cluster.any(), work_dir / "users", gateways=urls)
    sender = users.start("alice", "--json", "send", "bob")
    receiver = users.start("bob", "--json", "--count", 400, "follow")
    for i in range(200):
        sender.type(f"line {i}")
    sender.until(lambda events: len(events) > 20)
    victim = cluster.nodes[random.Random(3).choice(sorted(cluster.nodes))]
    victim.kill()
    for i in range(200, 400):
        sender.type(f"line {i}")
    sender.until(lambda events: len(events) == 400, "all acked", WAIT_S * 2)
    sender.end()
    receiver.until(lambda events: len(
        [e for e in events if e["event"] == "message"]) == 400, "", WAIT_S * 2)
    receiver.end()
    got = [e for e in receiver.events if e["event"] == "message"]
    assert [m["text"] for m in got] == [f"line {i}" for i in range(400)]
    victim.start(wait=False)
    cluster.wait_ready()


# ---- Errors ------------------------------------------------------------------------------

def test_errors_have_a_message_and_an_exit_status(users, work_dir):
    result = users.run("alice", "send", "unknown", "x", want=1)
    assert "no contact named \"unknown\"" in result.stderr
    (event,) = users.json("alice", "send", "0123456789abcdef", "x", want=1)
    assert (event["delivery"], event["problem"]) == ("rejected", "no-keys")
    # A rejected message does not block later ones.
    assert is_acknowledged(users.json("alice", "send", "bob", "y")[0])
    result = run([QUIPU, "--home", work_dir / "none", "chats"], want=1)
    assert "no profile" in result.stderr
    run([QUIPU, "--home", work_dir, "no-such-command"], want=2)
    run([QUIPU, "--no-such"], want=2)
    assert "usage" in run([QUIPU, "--help"]).stdout


def test_invalid_token_is_reported_and_login_replaces_it(users, node):
    path = users.home / "alice" / "profile.json"
    profile = json.loads(path.read_text())
    good = profile["token"]
    profile["token"] = good[:-8] + "AAAAAAAA"
    path.write_text(json.dumps(profile))
    result = users.run("alice", "send", "bob", "kept", want=1)
    assert "token" in result.stderr and "1 message(s) not acknowledged yet" in result.stderr
    new_token = ctl(node, "token", profile["account"], profile["device"]).stdout.strip()
    # A leftover temporary file or symlink must not affect the profile's mode or location.
    profile = users.home / "alice" / "profile.json"
    leftover = profile.with_name("profile.json.new")
    leftover.write_text("half")
    leftover.chmod(0o644)
    users.run("alice", "--token", new_token, "login")
    assert profile.stat().st_mode & 0o777 == 0o600
    elsewhere = users.home / "elsewhere"
    leftover.symlink_to(elsewhere)
    users.run("alice", "--token", new_token, "login")
    assert not profile.is_symlink() and not elsewhere.exists()
    assert is_acknowledged(users.json("alice", "flush")[0])
    result = users.run("bob", "--token", new_token, "login", want=1)
    assert f"but this is device 1 of account {users.account('bob')}" in result.stderr


def interrupt_after(args, text):
    """Runs a command that cannot finish until it has printed `text`. Returns its output."""
    terminal = Terminal([str(a) for a in args])
    terminal.expect(text)
    os.kill(terminal.pid, signal.SIGTERM)
    terminal.end(want=3)
    return terminal.text()


def test_one_dead_gateway_of_several_is_not_an_outage(users, node):
    users.gateways("alice", ["ws://127.0.0.1:9"] * 2 + [f"ws://{node.address}"])
    for _ in range(6):      # the first gateway is chosen at random
        result = subprocess.run(users.args("alice", "--sync", "follow"), capture_output=True,
                                text=True, timeout=WAIT_S, check=True)
        assert "not connected" not in result.stdout + result.stderr


def test_without_a_server_messages_wait_in_the_outbox(users, node):
    address = f"ws://{node.address}"
    users.gateways("alice", ["ws://127.0.0.1:9"])
    output = interrupt_after(users.args("alice", "send", "bob", "later"), "not connected")
    assert "kept in the outbox" in output
    (conversation,) = users.json("alice", "chats")
    assert conversation["pending"] == 1
    users.gateways("alice", ["ws://127.0.0.1:9", address])
    (event,) = users.json("alice", "flush")
    assert is_acknowledged(event)
    assert users.json("alice", "flush") == []
    users.run("bob", "--sync", "-q", "follow")
    assert [t for _, t in users.texts("bob")] == ["later"]


def test_processes_share_a_device_but_a_copy_displaces_it(users, work_dir):
    chat = users.start("alice", "--json", "chat", "bob")
    # Wait until it is connected. If it connected after the copy, it would displace the copy.
    chat.type("first")
    chat.wait_acknowledged(text="first")
    users.run("alice", "send", "bob", "second")
    chat.wait_acknowledged(text="second")
    # A copy of the profile connects as the same device and displaces the first connection.
    (work_dir / "copy").mkdir()
    profile = (users.home / "alice" / "profile.json").read_text()
    (work_dir / "copy" / "profile.json").write_text(profile)
    copy = Program([str(QUIPU), "--home", str(work_dir / "copy"), "--json", "follow"])
    copy.wait_event(event="state", state="online")
    chat.process.wait(WAIT_S)
    assert b"another location" in chat.process.stderr.read()
    chat.close()
    copy.process.send_signal(signal.SIGTERM)
    copy.end()


def test_rolled_back_database_is_rejected(users, work_dir):
    """A database that was restored from a backup would reuse sequence numbers."""
    home = users.home / "alice"
    users.run("alice", "send", "bob", "first")
    shutil.copytree(home, work_dir / "backup")
    users.run("alice", "send", "bob", "second")
    shutil.rmtree(home)
    shutil.move(work_dir / "backup", home)
    for text in ("third", "fourth"):
        result = users.run("alice", "send", "bob", text, want=1)
        assert "restored from an older copy" in result.stderr and "to recover" in result.stderr
        assert "quipu flush" not in result.stderr
    assert "to recover" in users.run("alice", "history").stderr
    users.run("bob", "--sync", "-q", "follow")
    assert [t for _, t in users.texts("bob")] == ["first", "second"]


def test_corrupt_database_is_reported_and_not_modified(users):
    users.run("alice", "send", "bob", "one")
    users.run("alice", "send", "bob", "two")
    path = users.home / "alice" / "device.db"
    good = path.read_bytes()
    data = b"damaged" + good[7:]
    path.write_bytes(data)
    for command in (["flush"], ["history"]):
        result = users.run("alice", *command, want=1)
        assert re.search("corrupt|not a database", result.stderr) and "device.db" in result.stderr
    assert path.read_bytes() == data
    # A damaged message is shown as such, and does not affect the others.
    path.write_bytes(good)
    with contextlib.closing(sqlite3.connect(path)) as db, db:
        db.execute("UPDATE messages SET body = randomblob(length(body))"
                   " WHERE id = (SELECT min(id) FROM messages)")
    users.run("alice", "send", "bob", "three")
    assert [m["kind"] == "corrupt" or m["text"] for m in users.json("alice", "history")] == [
        True, "two", "three"]


# ---- TLS -------------------------------------------------------------------------

def test_wss_with_a_private_ca(work_dir):
    certs.ca(work_dir)
    certs.ca(work_dir, "other")
    certs.leaf(work_dir, "web", "localhost", addresses=["127.0.0.1"])
    node = Node(work_dir / "data", [f"gateway.tls_cert={work_dir}/web.crt",
                                    f"gateway.tls_key={work_dir}/web.key"]).start()
    try:
        home = work_dir / "users"
        for name in ("alice", "bob"):
            ctl(node, "-H", home, "--ca", work_dir / "ca.crt", "invite", name)
        ctl(node, "-H", home, "introduce", "alice", "bob")
        # The profile has the wss:// URL that the server reported.
        profile = json.loads((home / "alice" / "profile.json").read_text())
        assert profile["gateways"] == [f"wss://{node.address}"]
        args = [QUIPU, "--home", home / "alice", "--json"]
        text = "\n".join(f"line {i}" for i in range(2000))
        sent = json_lines(run([*args, "send", "bob"], stdin=text).stdout)
        assert len(sent) == 2000
        got = json_lines(run([QUIPU, "--home", home / "bob", "--json", "--sync",
                              "follow"]).stdout)
        assert len([e for e in got if e["event"] == "message"]) == 2000
        profile["ca"] = str(work_dir / "other.crt")
        (home / "alice" / "profile.json").write_text(json.dumps(profile))
        interrupt_after([*args, "send", "bob", "x"], "certificate")
    finally:
        node.kill()


@pytest.fixture
def tls_node(work_dir):
    certs.ca(work_dir)
    certs.leaf(work_dir, "web", "localhost", addresses=["127.0.0.1"])
    node = Node(work_dir / "data", [f"gateway.tls_cert={work_dir}/web.crt",
                                    f"gateway.tls_key={work_dir}/web.key"]).start()
    yield node
    node.kill()


def test_invited_profile_can_move_and_has_no_ca_key(tls_node, work_dir):
    certificate, bundle = (work_dir / "ca.crt").read_text(), work_dir / "bundle.pem"
    bundle.write_text(certificate + (work_dir / "ca.key").read_text() + certificate)
    ctl(tls_node, "-H", work_dir, "--ca", bundle, "invite", "alice")
    bundle.unlink()
    home = (work_dir / "alice").rename(work_dir / "moved")
    assert [p for p in home.iterdir() if p.is_file() and bytes(work_dir) in p.read_bytes()] == []
    assert (home / "ca.crt").read_text() == 2 * certificate
    run([QUIPU, "--home", home, "devices"])
    # This refusal requires a response from the gateway, and therefore the CA.
    result = run([QUIPU, "--home", work_dir / "new", "login", home / "profile.json"], want=1)
    assert "pass that whole directory" in result.stderr


@pytest.mark.parametrize("ca", ["missing.crt", "other.crt"])
@pytest.mark.parametrize("command", [["devices"], ["follow"]])
def test_certificate_error_mentions_the_retries(tls_node, work_dir, ca, command):
    certs.ca(work_dir, "other")
    ctl(tls_node, "-H", work_dir, "--ca", work_dir / "ca.crt", "invite", "alice")
    (work_dir / "alice/ca.crt").unlink()
    (work_dir / "alice/ca.crt").symlink_to(work_dir / ca)
    with subprocess.Popen([QUIPU, "--home", work_dir / "alice", *command], text=True,
                          stderr=subprocess.PIPE) as client:
        try:
            assert select.select([client.stderr], [], [], WAIT_S)[0]
            assert re.search("certificate.*trying again.*--timeout", client.stderr.readline())
        finally:
            client.kill()


# ---- quipuctl --------------------------------------------------------------------

def test_quipuctl_commands_on_a_single_node(node, work_dir):
    def query(*args):
        (response,) = json_lines(ctl(node, "--json", *args).stdout)
        return response

    assert query("status")["ready"]
    (entry,) = query("node", "list")["peers"]
    assert entry.pop("disk") in ("ok", "warn")
    assert "disk-write" in entry.pop("delay_ms")
    assert entry == {"id": 1, "self": True, "up": True, "link": "good", "stuck": False,
                     "health": "ok"}
    assert {s["leader"] for s in query("shard", "list")["shards"]} == {1}
    assert query("replica", "list", 3)["shards"][0]["shard"] == 3
    assert query("config")["config"]["node.id"] == 1
    assert query("stats")["ok"]
    account = query("account", "add")["id"]
    assert query("device", "add", account)["device"] == 1
    assert query("token", account, 1)["token"].count(".") == 2
    assert query("account", "show", account)["devices"] == [1]
    assert query("device", "remove", account, 1)["ok"]
    result = ctl(node, "--json", "token", account, 1, want=1)
    assert json_lines(result.stdout)[0]["error"] == "not-found" or "device" in result.stdout
    for table in (["status"], ["node", "list"], ["replica", "list"], ["replica", "list", 0],
                  ["shard", "list"], ["config"], ["stats"], ["account", "show", account]):
        assert ctl(node, *table).stdout.strip()
    ctl(node, "account", "add", account, want=1)
    ctl(node, "device", "add", "xyz", want=2)
    ctl(node, "shard", "move", "x", 1, 2, want=2)
    ctl(node, "replica", "list", 999, want=1)
    ctl(node, "-H", work_dir, "invite", "eve")
    assert "already exists" in ctl(node, "-H", work_dir, "invite", "eve", want=1).stderr
    assert "no profile" in ctl(node, "-H", work_dir, "introduce", "eve", "adam",
                               want=1).stderr
    result = run([CTL, "--data", work_dir / "none", "status"], want=3)
    assert "no server" in result.stderr


def test_node_stop_stops_only_the_named_node(fresh_node):
    assert "belongs to node 1" in ctl(fresh_node, "node", "stop", 2, want=1).stderr
    ctl(fresh_node, "node", "stop", 1)
    assert fresh_node.process.end() == 0
