"""Tests that a client recovers from rejected tokens by itself, and that a device which must stop
stays stopped until the user sets it up again in the same directory."""

import asyncio
import itertools
import json
import os
import shutil
import struct
import time

import pytest

from lib import network
from lib.device import Device
from lib.phones import Phone, call, code_reader
from lib.server import Node, until
from lib.terminal import Terminal
from lib.testenv import BUILD, SANITIZED
from test_quipu import Users, ctl

NUMBERS = (f"+4670557{i:04}" for i in itertools.count())
SETTINGS = ["shards.count=1", "registration.provider=log", "sends.non_contact_burst=20"]
needs_shim = pytest.mark.skipif(SANITIZED, reason="sanitizers reject a preloaded library")


class Clock:
    """Shifts the wall clock of the programs that run under `wrap` (tests/torture/shim.c)."""

    def __init__(self, path):
        self.path = path
        path.write_bytes(bytes(4096))
        self.wrap = ["env", f"LD_PRELOAD={BUILD / 'torture-shim.so'}", f"QUIPU_SHIM={path}"]

    def set(self, minutes):
        with open(self.path, "r+b") as f:
            os.pwrite(f.fileno(), struct.pack("q", minutes * 60000), 16)


class People(Users):
    """Bob is invited. Alice is registered or invited, and is his contact."""

    def __init__(self, node, home, registered=True):
        super().__init__(node, home, names=("bob",) if registered else ("alice", "bob"))
        self.node, self.url, self.wrap = node, f"ws://{node.address}", []
        self.number = next(NUMBERS) if registered else None
        if registered:
            self.register("alice")
            ctl(node, "--home", home, "introduce", "alice", "bob")

    def args(self, name, *args):
        return self.wrap + super().args(name, *args)

    def profile(self, name):
        return json.loads((self.home / name / "profile.json").read_text())

    def register(self, name):
        terminal = Terminal(self.args(name, "--name", "alice", "--gateway", self.url, "register",
                                      self.number))
        terminal.expect("Enter the code sent to ")
        terminal.type(code_reader(self.node)(self.number))
        terminal.end()
        assert "quipu:" not in terminal.text()

    def link(self, new):
        """Links a device to Alice's account. Returns the seconds from approval to completion."""
        primary = self.start("alice", "--json", "link")
        primary.until(lambda events: events, "the invitation")
        device = self.start(new, "--json", "--name", "alice", "--gateway", self.url, "link",
                            primary.events[0]["invitation"])
        device.until(lambda events: events, "the code")
        start = time.monotonic()
        primary.type(device.events[0]["code"])
        device.wait_event(event="linked")
        elapsed = time.monotonic() - start
        primary.end()
        device.end()
        return elapsed

    def set_up_again(self):
        if self.number:
            self.register("alice")
        else:
            assert "recovered" in ctl(self.node, "--home", self.home, "invite", "alice").stdout

    def history(self, name, other, *options):
        return [m["text"] for m in self.json(name, *options, "history", other) if "text" in m]

    def refusal(self, name, *args):
        """Runs a command that must fail, and returns the name of its error."""
        return [e["error"] for e in self.json(name, *args, want=1) if e["event"] == "error"][-1]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("account") / "data", SETTINGS).start()
    yield node
    node.finish()


@pytest.fixture
def own_node(work_dir):
    """A node whose keys and clock the test may change."""
    node = Node(work_dir / "data", SETTINGS)
    node.clock = Clock(work_dir / "server.shim")
    node.wrap = [] if SANITIZED else node.clock.wrap
    yield node.start()
    node.finish()


def replace_token_key(node):
    for step in "add", "switch", "retire":
        ctl(node, "token-keys", step, node.data / "token.key")
    ctl(node, "reload")


# ---- Rejected tokens ---------------------------------------------------------------------

def check_every_request(people, work_dir, invalidate):
    """Calls `invalidate` before each kind of request, which is then the first to be rejected."""
    path = work_dir / "file.bin"
    path.write_bytes(os.urandom(5000))
    people.run("bob", "--file", path, "send", "alice")
    people.run("alice", "--sync", "follow")
    for command in (["--sync", "follow"], ["settings"], ["safety", "bob"],
                    ["--file", path, "send", "bob"], ["--output", people.home, "get", 1]):
        invalidate()
        assert "token" not in people.run("alice", *command).stderr
    assert (people.home / "file.bin").read_bytes() == path.read_bytes()


def test_every_request_renews_a_token_of_a_retired_key(own_node, work_dir):
    check_every_request(People(own_node, work_dir / "users"), work_dir,
                        lambda: replace_token_key(own_node))


@needs_shim
@pytest.mark.parametrize("step", [20, -20], ids=["slow device", "fast device"])
def test_every_request_renews_a_token_whatever_the_clock_shows(own_node, work_dir, step):
    """Each step of the server's clock makes the token expired, or not yet valid."""
    own_node.clock.set(200)
    people, minutes = People(own_node, work_dir / "users"), itertools.count(200 + step, step)
    check_every_request(people, work_dir, lambda: own_node.clock.set(next(minutes)))


@needs_shim
def test_jumps_of_the_device_clock_do_not_lock_it_out(node, work_dir):
    people, clock = People(node, work_dir / "users"), Clock(work_dir / "client.shim")
    people.wrap = clock.wrap
    for minutes in 3000, -3000, 0:
        clock.set(minutes)
        people.run("alice", "send", "bob", f"at {minutes}")
    assert people.history("bob", "alice", "--sync") == ["at 3000", "at -3000", "at 0"]


def test_transfers_renew_the_token_while_the_stream_stays_open(own_node, work_dir, monkeypatch):
    people, path = People(own_node, work_dir / "users"), work_dir / "notes.bin"
    path.write_bytes(os.urandom(5000))
    (work_dir / "out").mkdir()
    monkeypatch.chdir(work_dir / "out")
    chat = Terminal(people.args("alice", "chat", "bob"))
    people.run("bob", "--file", path, "send", "alice")
    chat.expect("notes.bin")
    replace_token_key(own_node)
    chat.type("/get")
    until((work_dir / "out" / "notes.bin").exists, "the download")
    replace_token_key(own_node)
    chat.type(f"/file {path}")
    profile = people.profile("bob")
    people.run("bob", "login", "--token", own_node.token(profile["account"], profile["device"]))
    people.run("bob", "--count", 1, "follow")
    chat.type("/quit")
    chat.end()


def test_an_invited_user_continues_with_a_new_token(own_node, work_dir):
    people = People(own_node, work_dir / "users", registered=False)
    replace_token_key(own_node)
    assert people.refusal("alice", "send", "bob", "queued") == "token"
    for name in "alice", "bob":
        ctl(own_node, "--home", people.home, "invite", name)
    people.run("alice", "send", "bob", "next")
    assert people.history("bob", "alice", "--sync") == ["queued", "next"]
    assert people.profile("alice")["device"] == 1


# ---- Stopped devices ---------------------------------------------------------------------

def check_stopped(people, name, cause, delivered):
    """The first message is queued before the device learns that it must stop."""
    assert people.refusal(name, "send", "bob", "late") == cause
    for command in ["flush"], ["settings"]:
        assert people.refusal(name, *command) == cause
    assert people.refusal(name, "send", "bob", "refused") == cause
    assert people.history("bob", "alice", "--sync") == delivered


def check_recovered(people, name, delivered, kept):
    people.run(name, "send", "bob", "again")
    assert people.history("bob", "alice", "--sync") == [*delivered, "late", "again"]
    people.run("bob", "send", "alice", "welcome back")
    assert people.history(name, "bob", "--sync") == [*kept, "late", "again", "welcome back"]


@pytest.mark.parametrize("registered", [False, True], ids=["invited", "registered"])
def test_a_restored_directory_stops_and_recovers(node, work_dir, registered):
    people = People(node, work_dir / "users", registered)
    people.run("alice", "send", "bob", "one")
    shutil.copytree(people.home / "alice", work_dir / "copy")
    people.run("alice", "send", "bob", stdin="two\nthree\n")
    shutil.rmtree(people.home / "alice")
    shutil.move(work_dir / "copy", people.home / "alice")
    check_stopped(people, "alice", "rollback", ["one", "two", "three"])
    people.set_up_again()
    check_recovered(people, "alice", ["one", "two", "three"], ["one"])


def test_a_restored_refresh_secret_stops_the_device(own_node, work_dir):
    """The server takes the reuse of a secret for theft, and removes the device."""
    people = People(own_node, work_dir / "users")
    people.run("alice", "send", "bob", "one")
    shutil.copytree(people.home / "alice", work_dir / "copy")
    for _ in range(2):
        replace_token_key(own_node)
        people.run("alice", "settings")
    ctl(own_node, "--home", people.home, "invite", "bob")
    shutil.rmtree(people.home / "alice")
    shutil.move(work_dir / "copy", people.home / "alice")
    check_stopped(people, "alice", "device-removed", ["one"])
    people.set_up_again()
    check_recovered(people, "alice", ["one"], ["one"])


@pytest.mark.parametrize("cause", ["device-removed", "device-unknown"])
def test_a_device_recovers_after_its_number_was_registered_elsewhere(own_node, work_dir, cause):
    people = People(own_node, work_dir / "users")
    people.run("alice", "send", "bob", "one")
    Phone(people.number, code_reader(own_node)).register(own_node.address)
    if cause == "device-unknown":
        replace_token_key(own_node)
        ctl(own_node, "--home", people.home, "invite", "bob")
    check_stopped(people, "alice", cause, ["one"])
    people.set_up_again()
    check_recovered(people, "alice", ["one"], ["one"])


@pytest.mark.parametrize("registered", [False, True], ids=["invited", "registered"])
def test_devices_resume_after_the_server_was_empty_until_its_restore(own_node, work_dir,
                                                                     registered):
    node, people = own_node, People(own_node, work_dir / "users", registered)
    people.run("alice", "send", "bob", "one")
    ctl(node, "backup", "--to", work_dir / "backup")
    node.args += ["--set", f"gateway.listen={node.address}", "--set", f"node.keys={work_dir}/old"]
    node.stop()
    node.data.rename(work_dir / "old")
    node.start()
    assert people.refusal("alice", "send", "bob", "late") == "device-removed"
    assert people.refusal("bob", "devices") == "device-removed"

    node.stop()
    shutil.rmtree(node.data)
    ctl(node, "restore", "--from", work_dir / "backup")
    node.start()
    check_recovered(people, "alice", ["one"], ["one"])
    people.run("bob", "settings")


def test_a_removed_device_is_linked_again(node, work_dir):
    people = People(node, work_dir / "users")
    people.run("alice", "send", "bob", "one")
    people.link("laptop")
    people.run("alice", "devices", "remove", people.profile("laptop")["device"])
    check_stopped(people, "laptop", "device-removed", ["one"])
    people.link("laptop")
    check_recovered(people, "laptop", ["one"], ["one"])


class MediaOnlyProxy(network.Handler):
    """Lets a client create and query an upload, and nothing else."""

    def serve(self):
        self.server.requests.append(self.command)
        if self.path.startswith("/v1/media") and self.command != "PATCH":
            return self.relay(*self.fetch(self.path))
        self.close_connection = True
        return self.reply(503)


@pytest.mark.parametrize("begun", [False, True])
def test_an_upload_that_detects_the_removal_resumes_after_linking_again(node, work_dir, begun):
    people, path = People(node, work_dir / "users"), work_dir / "notes.txt"
    path.write_text("notes")
    people.link("laptop")
    with network.Server(MediaOnlyProxy, node.address) as proxy:
        people.gateways("laptop", [f"ws://{proxy.address if begun else '127.0.0.1:9'}"])
        laptop = people.start("laptop", "--json", "send", "--file", path, "bob", "caption")
        laptop.wait_event(event="kept")
        until(lambda: not begun or "HEAD" in proxy.requests, "an attempt to resume")
        laptop.kill()
        people.run("alice", "devices", "remove", people.profile("laptop")["device"])
        people.gateways("laptop", [f"ws://{proxy.address}"])
        assert people.refusal("laptop", "flush") == "device-removed"
    people.link("laptop")
    people.run("laptop", "flush")
    assert people.history("bob", "alice", "--sync") == ["caption"]


def test_a_session_that_claims_a_later_time_cannot_lock_the_device_out(node, work_dir):
    people = People(node, work_dir / "users", registered=False)
    profile = people.profile("alice")

    async def scenario():
        thief = Device(profile["account"], profile["device"], profile["token"])
        await thief.connect(node.address, time_ms=2**53 - 1, recv=False)
        people.run("alice", "send", "bob", "one")
        await thief.until(lambda: thief.closed)
        assert thief.closed.code == 4409
    asyncio.run(scenario())


@needs_shim
def test_a_device_with_a_fast_clock_can_edit(node, work_dir):
    people, clock = People(node, work_dir / "users"), Clock(work_dir / "client.shim")
    people.wrap = clock.wrap
    clock.set(3000)
    people.run("alice", "send", "bob", "old")
    people.run("alice", "edit", "bob", "new")
    assert people.history("bob", "alice", "--sync") == ["new"]


def test_the_operator_replaces_the_device_of_a_remote_user(node, work_dir):
    people = People(node, work_dir / "users", registered=False)
    people.run("alice", "group", "create", "friends", "bob")
    people.run("alice", "send", "bob", "one")
    token = ctl(node, "device", "replace", people.profile("alice")["account"]).stdout.strip()
    check_stopped(people, "alice", "device-removed", ["one"])
    people.run("alice", "login", "--token", token)
    check_recovered(people, "alice", ["one"], ["one"])
    people.run("alice", "send", "friends", "hello all")
    until(lambda: "hello all" in people.run("bob", "--sync", "history").stdout, "the message")


# ---- Setting up users --------------------------------------------------------------------

def test_names_reach_a_device_that_is_linked_after_a_new_registration(node, work_dir):
    """The server still has the account state of the earlier devices, under a lost key."""
    people = People(node, work_dir / "users")
    people.link("old laptop")
    people.register("phone")
    shutil.rmtree(people.home / "alice")
    shutil.move(people.home / "phone", people.home / "alice")
    people.run("alice", "contacts", "add", "robert", people.profile("bob")["account"])
    elapsed = people.link("laptop")
    print(f"linked in {elapsed:.2f} s")
    people.run("laptop", "send", "robert", "hello")


def test_introduced_users_are_contacts_and_others_get_the_documented_burst(node, work_dir):
    people = People(node, work_dir / "users", registered=False)
    for name, other in ("alice", "bob"), ("bob", "alice"):
        listed = call(node.address, "GET", "/v1/contacts", token=people.profile(name)["token"])
        assert listed["contacts"] == [
            {"account": people.profile(other)["account"], "accepted": True, "blocked": False}]
    ctl(node, "--home", people.home, "invite", "eve")
    lines = "".join(f"{i}\n" for i in range(40))
    people.run("alice", "send", "bob", stdin=lines)
    people.run("eve", "send", people.profile("bob")["account"], stdin=lines, want=1)
    assert len(people.history("bob", "alice", "--sync")) == 40
    assert len(people.history("bob", people.profile("eve")["account"])) == 20


def test_login_explains_that_an_invited_users_keys_are_not_in_the_profile(node, work_dir):
    people = People(node, work_dir / "users", registered=False)
    shutil.copy(people.home / "alice" / "profile.json", work_dir / "alice.json")
    result = people.run("elsewhere", "login", work_dir / "alice.json", want=1)
    assert "whole directory" in result.stderr
    assert not (people.home / "elsewhere" / "profile.json").exists()
    people.run("alice", "send", "bob", "still works")
