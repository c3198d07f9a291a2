"""Tests the timeline end to end: the order that all devices share, deletions by admins on a device
that catches up late, and processes that use the timeline while another holds the device."""

import pytest

from support.client.users import GroupUsers, is_acknowledged
from support.waiting import until


@pytest.fixture
def users(node, work_dir):
    return GroupUsers(node, work_dir / "users", names=("alice", "bob", "carol"))


def timeline(users, name, chat):
    return [e["change"]["action"] if e["change"] else "-" if e["deletedBy"] else e["text"]
            for e in users.json(name, "--sync", "history", chat)
            if not e["change"] or e["change"]["action"] != "info"]


def test_late_device_accepts_the_deletion_of_an_admin_who_was_demoted_since(users):
    users.run("alice", "group", "create", "club", "bob", "carol")
    first, second = users.json("alice", "send", "club", stdin="first\nsecond\n")
    users.run("alice", "group", "promote", "club", "bob")
    users.run("bob", "--sync", "follow")
    users.run("bob", "delete", "--message", first["mid"], "club")
    users.run("alice", "group", "demote", "club", "bob")
    # Bob does not know of his demotion yet, so his client sends this deletion too.
    users.run("bob", "delete", "--message", second["mid"], "club")
    users.run("alice", "send", "club", "third")
    for name in ("alice", "bob", "carol"):
        assert timeline(users, name, "club") == ["create", "-", "second", "role", "role", "third"]


def test_reading_and_sending_work_while_another_process_holds_the_device(users):
    follower = users.start("bob", "--json", "follow")
    follower.wait_event(event="state", state="online")
    users.run("alice", "send", "bob", "hello")
    follower.wait_event(text="hello")
    (sent,) = users.json("bob", "send", "alice", "hi")
    assert is_acknowledged(sent)
    users.run("bob", "chats", "read", "alice")
    assert [c["unread"] for c in users.json("bob", "chats") if c["name"] == "alice"] == [0]
    users.run("alice", "edit", "bob", "hello again")
    until(lambda: users.json("bob", "history", "alice")[0].get("edited"), "the edit")
    follower.kill()
    assert timeline(users, "bob", "alice") == timeline(users, "alice", "bob") == [
        "hello again", "hi"]


def test_rejected_message_stays_before_later_ones(users):
    users.run("alice", "group", "create", "news", "bob")
    users.run("alice", "group", "rules", "news", "write", "admins")
    users.run("bob", "--sync", "follow")
    users.run("bob", "send", "news", "rejected", want=1)
    users.run("alice", "send", "news", "later")
    assert timeline(users, "bob", "news") == ["create", "rules", "rejected", "later"]
