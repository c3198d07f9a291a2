"""Tests the group privileges of an account after its phone number is registered again. The new
identity has no role, and needs a member's approval."""

import itertools
import shutil

import pytest

from support.api.device import Device
from support.api.group import REMOVE, Group
from support.api.keyring import b64, rest, unb64
from support.api.phones import Phone, code_reader
from support.client.groups import assert_refused, group_command, roles, texts
from support.client.users import GroupUsers
from support.server import Node
from support.waiting import until

NUMBERS = (f"+4670556{i:04}" for i in itertools.count())


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("reregistration") / "data",
                ["registration.provider=log"]).start()
    yield node
    node.finish()


class Friends(GroupUsers):
    """Bob has a phone number and owns the group. Alice is an admin, Carol a member."""

    def __init__(self, node, home):
        super().__init__(node, home, names=("alice", "carol"))
        self.number = next(NUMBERS)
        self.register_bob()
        for name in "alice", "carol":
            self.run(name, "accept", self.account("bob"), "bob")
        self.group = group_command(self, "bob", "create", "friends", "alice", "carol")["id"]
        group_command(self, "bob", "promote", "friends", "alice")
        for name in "alice", "carol":
            self.wait_for_change(name, "role")

    def register_bob(self, *options):
        shutil.rmtree(self.home / "bob", ignore_errors=True)
        assert "list-epoch" not in self.register("bob", self.number, *options)
        for name in "alice", "carol":
            self.run("bob", "accept", self.account(name), name)

    def wait_for_change(self, name, action):
        until(lambda: any(event.get("change") and event["change"]["action"] == action
                          for event in self.json(name, "history", "--sync", self.group)),
              f"{action} in the timeline of {name}")

    def wait_for_text(self, name, wanted):
        until(lambda: wanted in self.readable(name), f"{name} to read {wanted!r}")

    def readable(self, name):
        return [body for _, body in texts(self, name, self.group) if body]


@pytest.fixture
def friends(node, work_dir):
    return Friends(node, work_dir)


def test_the_new_holder_cannot_use_the_owners_role(friends, node):
    mallory = Phone(friends.number, code_reader(node)).register(node.address)
    device, keys = Device(mallory.account, mallory.device, mallory.token), mallory.keyring()
    _, devices = rest(node, device, "GET", "/v1/devices")
    keys.epoch, keys.last = devices["epoch"], unb64(devices["list"])
    assert rest(node, device, "PUT", "/v1/devices/list", {"list": b64(keys.list())})[0] == 200
    group, status = Group(), 409
    group.id = int(friends.group, 16)
    carol = Device(friends.account("carol"), 1, None)
    for _ in range(5):  # statements about Bob's devices may still advance the epoch
        if status == 409:
            history = group.history(node, device)
            group.gepoch, group.last = len(history), history[-1]
            status, body = group.post(node, device, group.change(device, keys, REMOVE, [carol]))
    assert status == 403 and body["type"] == "/problems/role"


def test_members_see_the_demotion_even_if_the_new_holder_stays_silent(friends, node):
    Phone(friends.number, code_reader(node)).register(node.address)
    for name in "alice", "carol":
        friends.wait_for_change(name, "reregistered")
    assert "bob re-registered" in friends.run("carol", "history").stdout
    assert roles(group_command(friends, "carol", "members", friends.group)) == {
        "alice": "admin", "bob": "member", "me": "member"}


def test_approval_before_the_first_list_does_not_cover_the_new_identity(friends, node):
    Phone(friends.number, code_reader(node)).register(node.address)
    friends.wait_for_change("carol", "reregistered")
    group_command(friends, "carol", "approve", friends.group, "bob")
    friends.register_bob()
    until(lambda: friends.run("carol", "follow", "--sync") and
          "awaiting approval" in friends.run("carol", "group", "members", friends.group).stdout,
          "the second statement")
    assert "bob created the group with" in (history := friends.run("carol", "history").stdout)
    assert "(with a different safety number" in history
    friends.run("bob", "group", "leave", friends.group)
    friends.wait_for_change("carol", "evicted")


def test_registering_with_the_pin_needs_an_approval_too(friends, work_dir):
    (work_dir / "pin").write_text("bridge7\n")
    friends.run("bob", "--pin-file", work_dir / "pin", "lock")
    friends.register_bob("--pin-file", work_dir / "pin")
    assert_refused(friends, "bob", "role", "promote", friends.group, "carol")
    friends.wait_for_change("carol", "reregistered")
    group_command(friends, "carol", "approve", friends.group, "bob")
    assert "must be approved" not in friends.run("alice", "follow", "--sync").stderr
    friends.run("alice", "send", friends.group, "welcome back")
    friends.wait_for_text("bob", "welcome back")


def test_keys_are_withheld_until_an_admin_approves(friends):
    group = friends.group
    group_command(friends, "alice", "rules", group, "add", "admins")
    friends.run("alice", "safety", "bob", "verified")
    friends.run("carol", "send", group, "before")
    friends.register_bob()
    until(lambda: "group approve friends bob`" in friends.run("alice", "follow", "--sync").stderr,
          "the notice of a pending approval")
    until(lambda: friends.run("bob", "follow", "--sync") and
          group in friends.run("bob", "group", "list").stdout, "the group in Bob's list")
    friends.run("carol", "send", group, "withheld")
    friends.wait_for_text("alice", "withheld")
    until(lambda: ("carol", "") in texts(friends, "bob", group), "the unreadable message")
    friends.wait_for_change("bob", "reregistered")
    assert "awaiting approval" in friends.run("alice", "group", "members", group).stdout
    assert_refused(friends, "bob", "role", "approve", group, "me")
    friends.run("carol", "send", group, "withheld, but fetched after the approval")
    assert_refused(friends, "carol", "role", "approve", group, "bob")
    assert_refused(friends, "alice", "identity-changed", "approve", group, "bob")
    command = "quipu safety bob verified"
    assert command in friends.run("alice", "group", "approve", group, "bob", want=1).stderr
    assert command in friends.run("alice", "safety", "bob").stdout
    friends.run("alice", "safety", "bob", "verified")
    group_command(friends, "alice", "approve", group, "bob")
    friends.run("carol", "send", group, "after")
    friends.wait_for_text("bob", "after")
    assert friends.readable("bob") == ["after"]


def test_a_group_that_was_declined_but_not_left_demotes_the_new_holder(friends, node):
    GroupUsers(node, friends.home, names=("dave",))
    friends.add_name("dave", "bob")
    friends.group = group = group_command(friends, "dave", "create", "club", "bob")["id"]
    group_command(friends, "dave", "promote", group, "bob")
    bob = Device(friends.account("bob"), 1, friends.token("bob"))
    until(lambda: rest(node, bob, "DELETE", f"/v1/invitations/{group}")[0] == 204, "the decline")
    friends.register_bob()
    friends.wait_for_change("dave", "reregistered")
    assert "member (awaiting approval)" in friends.run("dave", "group", "members", group).stdout
