"""Tests contact names, profiles and group info in libquipu, through the terminal client, and that
a device recovers the state that it has missed."""

import base64
import io
import itertools
import json
import shutil
import subprocess

import cbor2
import pytest

from support.api.group import REKEY
from support.api.http_client import call
from support.client.groups import assert_refused, group_command, roles, texts
from support.client.users import GroupUsers, link
from support.programs import ctl
from support.server import Node
from support.testenv import BUILD
from support.waiting import until

NUMBERS = (f"+4670557{i:04}" for i in itertools.count())
TITLE = "旅行 в горы"
needs_images = pytest.mark.skipif(not (BUILD / "quipu-image").exists(), reason="needs libvips")


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("groups") / "data",
                ["registration.provider=log", "shards.count=1"]).start()
    yield node
    node.finish()


class People(GroupUsers):
    def receive(self, *names):
        for name in names:
            self.run(name, "-q", "--sync", "follow")

    def groups(self, name):
        return {g["name"]: g["id"] for g in self.json(name, "group", "list")}

    def contacts(self, name):
        return self.json(name, "contacts")[0]["contacts"]

    def profile(self, name, *args):
        return self.json(name, "profile", *args)[-1]

    def timer(self, name, other):
        return self.json(name, "timer", other)[0]["timerS"]

    def rest(self, name, method, path, body=None):
        return call(self.node.address, method, path, body, self.token(name))

    def statuses(self, name):
        return {c["account"]: "blocked" if c["blocked"] else "accepted"
                for c in self.rest(name, "GET", "/v1/contacts").json["contacts"]}

    def register_again(self, name, number, friend):
        shutil.rmtree(self.home / name, ignore_errors=True)
        self.register(name, number)
        self.run(name, "contacts", "add", friend, self.account(friend))


@pytest.fixture
def users(node, work_dir):
    return People(node, work_dir / "users")


@pytest.fixture
def picture(work_dir):
    from PIL import Image
    Image.radial_gradient("L").save(work_dir / "picture.png")
    return work_dir / "picture.png"


# ---- Names -------------------------------------------------------------------------------

def test_contact_names_reach_linked_devices(users, node):
    link(users, node, "alice", "tablet")
    bob = users.account("bob")
    assert users.contacts("tablet") == {"bob": bob}
    users.run("tablet", "contacts", "add", " Борис Ä ", bob)
    users.receive("alice")
    assert users.contacts("alice") == {"Борис Ä": bob}
    users.run("alice", "send", "борис a\u0308", "found in another case and normalization")
    users.run("alice", "contacts", "add", "БОРИС Ä", "00000000000000aa")
    users.receive("tablet")
    assert users.contacts("tablet") == {f"Борис Ä ({bob})": bob,
                                        "БОРИС Ä (00000000000000aa)": "00000000000000aa"}
    for name in "ME", "ｍｅ", "00000000000000AB", "a\u202eb":
        error = users.json("alice", "contacts", "add", name, bob, want=1)[-1]
        assert "invalid contact name" in error["detail"]


def test_naming_accepts_an_account_unless_it_is_blocked(users):
    friend, pest = "00000000000000aa", "00000000000000bb"
    assert users.rest("alice", "PUT", f"/v1/contacts/{pest}", {"blocked": True}).status == 204
    users.run("alice", "contacts", "add", "pest", pest)
    # The acceptance waits for a server that can be reached.
    users.gateways("alice", ["ws://127.0.0.1:1"])
    users.run("alice", "contacts", "add", "friend", friend)
    users.gateways("alice", [f"ws://{users.node.address}"])
    assert friend not in users.statuses("alice")
    users.receive("alice")
    assert users.statuses("alice") == {
        users.account("bob"): "accepted", friend: "accepted", pest: "blocked"}


def test_group_title_cannot_imitate_another_name(users):
    users.run("alice", "contacts", "add", "Zoë", "00000000000000aa")
    users.run("bob", "contacts", "add", "x", users.account("alice"))
    titles = ["BOB", "ｂ\u200dｏｂ", "zoe\u0308"]
    for i, title in enumerate(titles):
        group = group_command(users, "bob", "create", f"group{i}", "x")["id"]
        users.run("bob", "group", "rename", group, title)
        users.receive("alice")
        users.run("bob", "contacts", "add", f"alias{i}", group)
    assert set(users.groups("alice")) == {"BOB-group", "ｂ\u200dｏｂ-group-2", "zoë-group"}
    # An invitation can carry any title.
    code = users.json("bob", "group", "invite", "alias0")[-1]["invitation"]
    People(users.node, users.home, names=("carol",))
    users.run("carol", "group", "join", code)
    assert set(users.groups("carol")) == {"BOB-group"}


# ---- Profiles ----------------------------------------------------------------------------

def test_profile_follows_messages_and_is_not_a_contact_name(users):
    users.run("alice", "profile", "name", "Алиса Л.")
    users.run("bob", "profile", "alice", want=1)
    users.run("alice", "send", "bob", "one")
    users.receive("bob")
    assert users.profile("bob", "alice")["profileName"] == "Алиса Л."
    assert users.profile("bob", "alice")["name"] == "alice"
    users.run("bob", "send", "Алиса Л.", "to a profile name", want=1)
    old = users.rest("alice", "GET", "/v1/profile").json
    users.run("alice", "profile", "name", "Alice")
    users.run("alice", "send", "bob", "two")
    users.receive("bob")
    assert users.profile("bob", "alice")["profileName"] == "Alice"

    # The server returns the old profile again. Its owner repairs that.
    assert users.rest("alice", "PUT", "/v1/profile", old).status == 204
    assert users.profile("bob", "--sync", "alice")["profileName"] == "Alice"
    assert users.profile("alice", "--sync")["profileName"] == "Alice"
    assert users.rest("alice", "GET", "/v1/profile").json != old


@needs_images
def test_linked_devices_share_profiles(users, node, picture):
    users.run("alice", "profile", "picture", picture)
    users.run("bob", "profile", "name", "Robert")
    users.run("bob", "send", "alice", "hello")
    users.receive("alice")
    link(users, node, "alice", "tablet")
    users.receive("tablet")
    size = users.profile("alice")["pictureSize"]
    assert users.profile("tablet")["pictureSize"] == size > 0
    assert users.profile("tablet", "bob")["profileName"] == "Robert"
    users.run("tablet", "profile", "name", "Ally")
    users.run("tablet", "send", "bob", "hello")
    users.receive("alice", "bob")
    for profile in users.profile("alice"), users.profile("bob", "alice"):
        assert (profile["profileName"], profile["pictureSize"]) == ("Ally", size)


def await_names(users, viewer, *names):
    def knows(name):
        command = users.args(viewer, "--json", "profile", users.account(name))
        output = subprocess.run(command, capture_output=True, text=True, check=False).stdout
        return json.loads(output).get("profileName") == name

    until(lambda: users.receive(viewer) or all(map(knows, names)), f"the names that {viewer} sees")


def test_members_see_the_names_of_those_who_are_offline(users, node):
    for name in "carol", "dave", "erin":
        users.register_again(name, next(NUMBERS), "alice")
        users.run("alice", "contacts", "add", name, users.account(name))
        users.run(name, "send", "alice", "hello")
    users.receive("alice")
    group_command(users, "alice", "create", TITLE, "bob", "carol", "dave")
    await_names(users, "bob", "carol", "dave")

    # The keys outlast a new title, although their owners stay offline.
    group_command(users, "bob", "rename", TITLE, "renamed")
    users.receive("bob", "alice")
    group_command(users, "alice", "add", "renamed", "erin")
    await_names(users, "erin", "carol", "dave")
    await_names(users, "bob", "erin")


def test_profile_name_is_displayed_but_is_not_an_argument(users):
    number = next(NUMBERS)
    users.register_again("carol", number, "alice")
    carol = users.account("carol")
    users.run("alice", "contacts", "add", "carol", carol)
    group_command(users, "alice", "create", "team", "bob", "carol")
    users.run("carol", "profile", "name", "alice (1)")
    users.receive("carol")
    users.run("carol", "send", "team", "to all")
    users.run("carol", "send", users.account("bob"), "to you")
    label = f"~alice [1] ({number})"
    until(lambda: label in users.run("bob", "chats", "--sync").stdout, "the profile name")
    assert f"{label} in team: to all" in users.run("bob", "history", "team").stdout
    members = users.run("bob", "group", "members", "team").stdout
    assert label in members and members.count("~") == 1
    assert (carol, "alice (1)") in [(m["name"], m["profileName"]) for m in
                                    group_command(users, "bob", "members", "team")["members"]]
    assert f"quipu safety {carol} verified" in users.run("bob", "safety", carol).stdout

    # Not even a contact can capture the label with the title of a group.
    group_command(users, "alice", "rename", "team", label)
    users.receive("bob")
    for name in "alice (1)", "~alice [1]", label:
        assert "no contact named" in users.run("bob", "send", name, "secret", want=1).stderr


def test_group_reveals_a_profile_only_after_its_invitation_is_accepted(users, node):
    for name in "carol", "dave":
        users.register_again(name, next(NUMBERS), "bob")
        users.run("bob", "contacts", "add", name, users.account(name))
    users.run("alice", "contacts", "add", "carol", users.account("carol"))
    # Alice has Carol's key from one group, and must not pass it on to another.
    group_command(users, "bob", "create", "first", "alice", "carol")
    users.receive("carol")
    await_names(users, "alice", "carol")
    users.run("alice", "contacts", "add", "dave", users.account("dave"))
    users.run("dave", "contacts", "add", "alice", users.account("alice"))
    group = group_command(users, "alice", "create", "second", "carol", "dave")["id"]
    link(users, node, "carol", "tablet")
    users.receive("alice", "carol", "tablet", "dave")
    await_names(users, "alice", "dave")
    entries = users.rest("alice", "GET", f"/v1/groups/{group}/profile-keys")["entries"]
    assert bytes.fromhex(users.account("carol")) not in base64.urlsafe_b64decode(entries)

    users.run("carol", "group", "accept", group)
    users.receive("carol")
    await_names(users, "dave", "carol")


def test_removing_a_device_replaces_the_table_key(users, node):
    users.register_again("carol", next(NUMBERS), "bob")
    users.run("bob", "contacts", "add", "carol", users.account("carol"))
    group = group_command(users, "bob", "create", "team", "alice")["id"]
    group_command(users, "bob", "rules", "team", "name", "admins")
    link(users, node, "alice", "stolen")
    users.run("alice", "profile", "name", "alice")
    users.receive("alice", "stolen", "bob")
    users.run("alice", "devices", "remove", 2)
    users.receive("alice", "bob")
    changes = users.rest("bob", "GET", f"/v1/groups/{group}/changes?from=1")["changes"]
    assert cbor2.load(io.BytesIO(base64.urlsafe_b64decode(changes[-1] + "==")))[4] == REKEY
    # Alice has never written, so a newcomer can get her new profile key only from the table.
    group_command(users, "bob", "add", "team", "carol")
    await_names(users, "carol", "alice")


def test_new_holder_of_a_number_reveals_no_profile_to_its_groups(users):
    number = next(NUMBERS)
    users.register("carol", number)
    users.run("bob", "contacts", "add", "carol", users.account("carol"))
    users.run("carol", "contacts", "add", "bob", users.account("bob"))
    group = group_command(users, "bob", "create", "team", "carol")["id"]
    users.receive("carol", "bob")
    users.register("dave", number)
    until(lambda: users.receive("dave") or group in users.groups("dave"), "the group")
    group_command(users, "bob", "approve", group, "carol")
    await_names(users, "dave", "bob")
    users.receive("dave", "bob")
    profile = subprocess.run(users.args("bob", "profile", "carol"), capture_output=True, text=True,
                             check=False)
    assert "dave" not in profile.stdout


# ---- Missed state ------------------------------------------------------------------------

def test_new_registration_recovers_groups_timers_and_profiles(users):
    number = next(NUMBERS)
    users.register_again("carol", number, "bob")
    users.run("bob", "contacts", "add", "carol", users.account("carol"))
    group = group_command(users, "carol", "create", TITLE, "bob")["id"]
    users.run("carol", "profile", "name", "First holder")
    users.run("carol", "timer", "bob", "1h")
    users.run("carol", "send", "bob", "hello")
    users.receive("bob")
    assert users.profile("bob", "carol")["profileName"] == "First holder"

    # The group comes back although no member writes to it.
    users.register_again("carol", number, "bob")
    until(lambda: users.receive("carol") or group in users.groups("carol"), "the group")
    group_command(users, "bob", "approve", group, "carol")
    until(lambda: users.receive("carol") or users.groups("carol") == {TITLE: group}, "its title")
    users.run("bob", "profile", "carol", want=1)

    users.run("carol", "send", "bob", "without a timer")
    users.receive("bob", "carol", "bob", "carol")
    assert users.timer("carol", "bob") == users.timer("bob", "carol") == 3600
    assert users.profile("bob", "carol")["profileName"] == "carol"


@needs_images
def test_picture_is_authorized_and_reaches_later_devices(users, node, picture):
    People(node, users.home, names=("carol",))
    group = group_command(users, "alice", "create", TITLE, "bob")["id"]
    users.run("alice", "group", "rules", TITLE, "name", "admins")
    code = users.json("alice", "group", "invite", TITLE)[-1]["invitation"]
    size = users.json("alice", "group", "picture", TITLE, picture)[-1]["pictureSize"]
    users.run("alice", "group", "rename", TITLE, "renamed")
    users.receive("bob")
    assert_refused(users, "bob", "role", "picture", "renamed", "off")
    link(users, node, "bob", "laptop")
    users.run("carol", "group", "join", code)
    users.receive("carol", "alice", "carol", "laptop")
    for name in "bob", "laptop", "carol":
        info = users.json(name, "group", "picture", group)[-1]
        assert (info["profileName"], info["pictureSize"]) == ("renamed", size), name
    # Asking did not make the members each other's contacts.
    assert users.account("carol") not in users.statuses("alice")
    assert users.account("alice") not in users.statuses("carol")


def test_removed_member_gets_no_answer(users, node):
    People(node, users.home, names=("carol",))
    users.run("alice", "group", "create", "open", "bob")
    code = users.json("alice", "group", "invite", "open")[-1]["invitation"]
    users.run("alice", "group", "rename", "open", "secret")
    users.run("alice", "group", "promote", "secret", "bob")
    users.run("carol", "block", users.account("bob"))
    group = group_command(users, "carol", "join", code)["id"]
    users.receive("carol", "bob")    # Carol queries the other admin, who is offline
    users.run("bob", "group", "remove", "secret", users.account("carol"))
    users.receive("alice", "carol")
    assert users.json("carol", "group", "picture", group)[-1]["profileName"] == "open"
    assert users.groups("carol") == {}


def test_changes_lost_in_an_inbox_gap_are_fetched(work_dir):
    node = Node(work_dir / "data", ["shards.count=1", "store.segment_size=64KiB",
                                    "checkpoint.age=1s", "journal.file_size=1MiB",
                                    "retain.period=1s", "retain.roll_age=1s"]).start()
    try:
        users = People(node, work_dir / "users")
        group = group_command(users, "alice", "create", "before", "bob")["id"]
        users.receive("bob")
        users.run("alice", "group", "rename", "before", "after")
        users.run("alice", "group", "promote", "after", "bob")
        node.admin("retention-ttl", seconds=1)
        last = users.json("alice", "send", "bob", stdin=("x" * 3000 + "\n") * 60)[40]["offset"]
        until(lambda: node.admin("retention")["shards"][0]["oldest"] > last, "the trimming")
        node.admin("retention-ttl", seconds=3600)
        users.receive("bob", "alice", "bob")
        assert users.groups("bob") == {"after": group}
        members = group_command(users, "bob", "members", "after")["members"]
        assert {m["name"]: m["role"] for m in members} == {"alice": "admin", "me": "admin"}
    finally:
        node.finish()


def test_member_that_joins_and_is_erased_leaves_the_group_intact(users, node):
    People(node, users.home, names=("mallory",))
    group = group_command(users, "alice", "create", TITLE, "bob")["id"]
    code = users.json("alice", "group", "invite", TITLE)[-1]["invitation"]
    users.run("mallory", "group", "join", code)
    ctl(node, "account", "erase", users.account("mallory"), "--permanent")
    users.run("alice", "send", group, "the admin can write")
    users.run("alice", "group", "invite", TITLE, "off")
    users.run("bob", "send", group, "still here")
    until(lambda: ("bob", "still here") in texts(users, "alice", group), "the message")
    users.run("alice", "group", "promote", group, "bob")
    users.run("alice", "group", "leave", group)
    users.run("bob", "-q", "follow", "--sync")
    assert roles(group_command(users, "bob", "members", group)) == {"me": "admin"}


def test_member_that_has_not_seen_its_removal_joins_again(users):
    group = group_command(users, "alice", "create", TITLE, "bob")["id"]
    users.receive("bob")
    users.run("alice", "group", "remove", group, "bob")
    code = users.json("alice", "group", "invite", TITLE)[-1]["invitation"]
    users.run("bob", "group", "join", code)
    users.run("alice", "group", "remove", group, "bob")
    users.run("bob", "group", "join", code, want=1)
    code = users.json("alice", "group", "invite", TITLE)[-1]["invitation"]
    users.run("bob", "group", "join", code)
    users.run("bob", "send", group, "back again")
    until(lambda: ("bob", "back again") in texts(users, "alice", group), "the message")


def test_unread_message_does_not_reopen_an_accepted_invitation(users, node):
    People(node, users.home, names=("mallory",))
    users.run("mallory", "contacts", "add", "bob", users.account("bob"))
    group = group_command(users, "mallory", "create", TITLE, "bob")["id"]
    until(lambda: any(chat.get("invitation") for chat in users.json("bob", "chats", "--sync")),
          "the invitation")
    users.run("mallory", "send", group, "unread")
    users.run("bob", "group", "accept", group)
    until(lambda: any(text == "unread" for _, text in texts(users, "bob", group)),
          "the message")
    assert not any(chat.get("invitation") for chat in users.json("bob", "chats"))
