"""Tests several programs that use one client directory at the same time, some of which are killed.

PROCESS_ROUNDS=n makes the random test longer, and PROCESS_SEED=n repeats its choices.
"""

import fcntl
import json
import os
import random
import signal
import stat
import struct
import subprocess
import termios
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.client.accounts import People, replace_token_key
from support.client.users import Users
from support.programs import ctl
from support.waiting import until

ROUNDS = int(os.environ.get("PROCESS_ROUNDS", 6))


@pytest.fixture
def users(node, work_dir):
    return Users(node, work_dir / "users")


def at_once(*calls):
    """Runs each (function, arguments...) in a thread, and returns the results."""
    with ThreadPoolExecutor(len(calls)) as pool:
        return [future.result() for future in [pool.submit(*call) for call in calls]]


def texts(events):
    return [e["text"] for e in events if e["event"] == "message"]


def start_holder(users, name, *command):
    program = users.start(name, "--json", *command)
    program.wait_event(state="online")
    return program


def test_simultaneous_sends_all_arrive(users):
    alerts = [f"alert {n}" for n in range(8)]
    at_once(*[(users.run, "alice", "send", "bob", text) for text in alerts])
    assert sorted(texts(users.json("bob", "--sync", "history", "alice"))) == alerts


def test_a_listener_serves_other_commands_and_a_standby_replaces_it(users):
    listener = start_holder(users, "alice", "follow")
    standby = users.start("alice", "--json", "chat", "bob")
    standby.type("zeroth")
    until(lambda: texts(users.json("bob", "--sync", "history")), "a message")
    users.run("alice", "send", "bob", "answer")
    users.run("bob", "--sync", "history")
    users.run("bob", "send", "alice", "first")
    for program in (listener, standby):
        program.wait_event(text="first")
    listener.kill()
    users.run("alice", "group", "create", "team", "bob")    # needs the keys
    users.run("bob", "send", "alice", "second")
    standby.wait_event(text="second")
    standby.type("third")
    standby.end()
    assert texts(users.json("bob", "--sync", "history", "alice")) == [
        "zeroth", "answer", "first", "second", "third"]
    assert not (users.home / "alice/wake.fifo").exists()


def test_send_completes_if_the_holder_dies_meanwhile(users):
    holder = start_holder(users, "alice", "follow")
    holder.process.send_signal(signal.SIGSTOP)
    sender = users.start("alice", "--json", "send", "bob", "hello")
    with open(users.home / "alice/device.lock") as lock, pytest.raises(BlockingIOError):
        fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    holder.kill()
    sender.end()
    assert texts(users.json("bob", "--sync", "history")) == ["hello"]


def test_a_script_can_answer_from_a_pipeline_that_is_full(users):
    """`quipu follow | while read ...; do quipu send ...; done` with a backlog."""
    backlog = [f"{n} {'x' * (30_000 if n % 50 == 9 else 500)}" for n in range(300)]
    users.run("bob", "send", "alice", stdin="\n".join(backlog))
    listener = users.start("alice", "--json", "follow")
    pipe = listener.process.stdout.fileno()

    def is_full():
        used = struct.unpack("i", fcntl.ioctl(pipe, termios.FIONREAD, bytes(4)))[0]
        return used > fcntl.fcntl(pipe, fcntl.F_GETPIPE_SZ) // 2

    until(is_full, "a full pipe")
    users.run("alice", "send", "bob", "answer")
    users.run("alice", "group", "create", "team", "bob")
    listener.until(lambda events: len(texts(events)) >= 300, "the backlog")
    listener.kill()
    assert texts(listener.events) == backlog
    # The answer follows the messages that Alice had received. It is concurrent with the others.
    alices, bobs = [texts(users.json(name, "--sync", "-n", 400, "history", peer))
                    for name, peer in [("alice", "bob"), ("bob", "alice")]]
    place = bobs.index("answer")
    assert place > 0
    assert alices == bobs == [*backlog[:place], "answer", *backlog[place:]]


@pytest.mark.parametrize("option", [["--sync"], ["--count", 20]])
def test_follow_ends_only_when_a_slow_reader_has_everything(users, option):
    backlog = [f"{n} {'x' * 30_000}" for n in range(20)]
    users.run("bob", "send", "alice", stdin="\n".join(backlog))
    listener = users.start("alice", "--json", "--auto-ack", *option, "follow")
    until(lambda: len(users.json("alice", "history")) == 20, "the stored backlog")
    listener.end()
    assert texts(listener.events) == backlog
    assert not texts(users.json("alice", "--sync", "follow"))


def test_processes_can_create_a_directory_at_once(users, node):
    account = node.admin("account-add")["id"]
    device = node.admin("device-add", account=account)["device"]
    token = node.admin("token", account=account, device=device)["token"]
    login = ("--name", "carol", "--gateway", f"ws://{node.address}", "--token", token, "login")
    at_once(*[(users.run, "new/carol", *login)] * 6)
    home = users.home / "new/carol"
    assert json.loads((home / "profile.json").read_text())["account"] == account
    assert stat.S_IMODE(home.stat().st_mode) == 0o700
    assert {stat.S_IMODE(path.stat().st_mode) for path in home.iterdir()} == {0o600}
    bob = users.json("bob", "whoami")[0]["account"]
    at_once(*[(users.run, "new/carol", "send", bob, n) for n in range(4)])
    assert sorted(texts(users.json("bob", "--sync", "history"))) == list("0123")


def test_processes_renew_one_token_while_others_are_killed(own_node, work_dir):
    """Each renewal replaces the refresh secret, so a lost or repeated one would lock Alice out."""
    people = People(own_node, work_dir / "users")

    def run_and_die(*command):
        process = subprocess.Popen(people.args("alice", *command), stdout=subprocess.DEVNULL)
        try:
            process.wait(random.uniform(0.01, 0.2))
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()

    rounds = min(ROUNDS, 12)    # more would reach the server's rate limits
    for n in range(rounds):
        replace_token_key(own_node)
        at_once((people.run, "alice", "send", "bob", n), *[(people.run, "alice", "settings")] * 2,
                (run_and_die, "settings"), (run_and_die, "follow"),
                (run_and_die, "group", "create", f"group {n}", "bob"))
    ctl(own_node, "--home", people.home, "invite", "bob")      # replaces his token
    assert people.history("bob", "alice", "--sync") == [str(n) for n in range(rounds)]


def test_unusable_directories_are_explained_and_left_alone(users):
    home = users.home / "alice"
    (home / "master.key").unlink()
    assert "master.key" in users.run("alice", "history", want=1).stderr
    assert not (home / "master.key").exists()
    assert "no profile" in users.run("nobody", "history", want=1).stderr
    assert not (users.home / "nobody").exists()


def test_all_kinds_of_commands_cooperate_while_holders_are_killed(users, node):
    seed = int(os.environ.get("PROCESS_SEED", random.randrange(1 << 32)))
    print("PROCESS_SEED", seed)
    rng = random.Random(seed)
    users.run("alice", "group", "create", "team", "bob")
    attachment = users.home / "data.bin"
    attachment.write_bytes(rng.randbytes(100_000))
    expected = []

    def send(name, to, *options):
        expected.append(f"{name} {len(expected)}")
        return users.run, name, *options, "send", to, expected[-1]

    def listen_and_die(states):
        program = users.start("alice", "--json", "follow")
        program.until(lambda events: any(e.get("state") in states for e in events), states)
        program.kill()

    def chat_and_die(text):
        expected.append(text)
        program = users.start("alice", "--json", "chat", "bob")
        program.type(text)
        until(lambda: text in texts(users.json("alice", "history", "bob")), "the stored message")
        program.kill()

    observer = users.start("alice", "--json", "--consumer", "observer", "follow")
    observer.until(lambda events: events, "the observer's first event")
    for n in range(ROUNDS):
        calls = [send("alice", "bob"), send("alice", "bob"), send("alice", "team"),
                 send("alice", "bob", "--file", attachment), send("bob", "alice"),
                 (users.run, "alice", "group", "create", f"group {n}", "bob"),
                 (users.run, "alice", "chats", "mute", "bob", "1h"),
                 (users.run, "alice", "chats", "label", "bob", f"label {n}"),
                 (users.run, "alice", "--sync", "history"),
                 (users.run, "alice", "safety", "bob"),
                 (listen_and_die, ("connecting", "online", "standby")),
                 (listen_and_die, ("online", "standby")),
                 (chat_and_die, f"chat {n}"),
                 (observer.kill,)]
        rng.shuffle(calls)
        at_once(*calls)
        observer = users.start("alice", "--json", "--consumer", "observer", "follow")
    observer.until(lambda events: any(e.get("state") == "online" for e in events), "a new holder")
    observer.kill()

    until(lambda: node.admin("stats")["stats"]['consumer_lag_records{consumer="fanout"}'] == 0,
          "group fan-out")
    for name in ("alice", "bob"):
        history = users.json(name, "--sync", "-n", 100_000, "history")
        assert sorted(texts(history)) == sorted(expected), name
    chats = {chat["name"]: chat for chat in users.json("alice", "chats")}
    assert set(chats) == {"bob", "team", *[f"group {n}" for n in range(ROUNDS)]}
    assert chats["bob"]["mutedUntilMs"] and len(chats["bob"]["labels"]) == ROUNDS
