"""Tests that a client recovers from rejected tokens by itself, and that a device which must stop
stays stopped until the user sets it up again in the same directory."""

import asyncio
import itertools
import json
import os
import shutil

import pytest

from support.api.device import Device
from support.api.http_client import call
from support.api.phones import Phone, code_reader
from support.client.accounts import SETTINGS, People, replace_token_key
from support.client.users import Users
from support.ctl.backup import restore
from support.host.shim import Shim
from support.host.terminal import Terminal
from support.mocks import network
from support.programs import ctl
from support.server import Node
from support.testenv import SANITIZED
from support.waiting import until

needs_shim = pytest.mark.skipif(SANITIZED, reason="sanitizers reject a preloaded library")


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("account") / "data", SETTINGS).start()
    yield node
    node.finish()


def test_code_arrives_in_the_language_of_the_terminal(node, work_dir, monkeypatch):
    monkeypatch.setenv("LC_ALL", "zh_TW.UTF-8")
    Users(node, work_dir / "users", names=()).register("carol", "+46705579001")
    assert "驗證碼" in json.loads((node.data / "sms.log").read_text().splitlines()[-1])["text"]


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
    own_node.clock.set_clock(200)
    people, minutes = People(own_node, work_dir / "users"), itertools.count(200 + step, step)
    check_every_request(people, work_dir, lambda: own_node.clock.set_clock(next(minutes)))


@needs_shim
def test_jumps_of_the_device_clock_do_not_lock_it_out(node, work_dir):
    people, clock = People(node, work_dir / "users"), Shim(work_dir / "client.shim")
    people.wrap = clock.wrap
    for minutes in 3000, -3000, 0:
        clock.set_clock(minutes)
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
    """A device whose secret has been used takes that for theft, and removes itself."""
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


def test_a_device_stays_logged_in_when_the_server_loses_its_refreshes(own_node, work_dir):
    people = People(own_node, work_dir / "users")
    ctl(own_node, "backup", "--to", work_dir / "backup")
    for _ in range(2):
        replace_token_key(own_node)
        people.run("alice", "settings")
    own_node.stop()
    own_node.data.rename(work_dir / "lost")
    restore(work_dir / "backup", "--data", own_node.data)
    for key in (work_dir / "lost").glob("*.key"):
        shutil.copy(key, own_node.data)
    own_node.start()
    people.gateways("alice", [f"ws://{own_node.address}"])
    for _ in range(2):
        replace_token_key(own_node)
        people.run("alice", "settings")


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
        laptop.wait_event(event="staged")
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
    people, clock = People(node, work_dir / "users"), Shim(work_dir / "client.shim")
    people.wrap = clock.wrap
    clock.set_clock(3000)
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
    # An operator cannot give a new identity access to a group.
    assert "unapproved" in people.run("alice", "send", "friends", "early", want=1).stderr
    people.run("bob", "group", "approve", "friends", "alice")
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
