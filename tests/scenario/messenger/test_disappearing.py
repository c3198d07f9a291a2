"""Tests that disappearing messages are deleted from all devices and from their local files."""

import pytest

from support.client.users import GroupUsers, link
from support.waiting import until


@pytest.fixture
def users(node, work_dir):
    return GroupUsers(node, work_dir / "users")


def texts(users, name, *args):
    return [m["text"] for m in users.json(name, *args, "history") if m["event"] == "message"]


def stored_bytes(users, name):
    """Counts the nonzero bytes of the database and its journal. Deleted data is overwritten with
    zeros, so the count drops although the files do not shrink."""
    return sum(len(path.read_bytes().replace(b"\0", b""))
               for path in (users.home / name).glob("device.db*"))


def test_conversation_timer_applies_to_both_sides(users, node):
    link(users, node, "alice", "tablet")
    long = "burn " * 6000
    users.run("alice", "send", "bob", "before")
    (event,) = users.json("alice", "timer", "bob", "3s")
    assert (event["name"], event["timerS"]) == ("bob", 3)
    users.run("bob", "--sync", "-q", "follow")
    assert "3 seconds" in users.run("bob", "timer", "alice").stdout
    empty = stored_bytes(users, "bob")
    users.run("bob", "send", "alice", long)
    # The message is still unread, so only the sender's copy expires.
    until(lambda: texts(users, "bob") == ["before"], "expiry on bob's device")
    assert stored_bytes(users, "bob") < empty + len(long) // 2
    assert texts(users, "alice", "--sync") == ["before", long]
    assert texts(users, "tablet", "--sync") == ["before", long]
    before = {name: stored_bytes(users, name) for name in ("alice", "tablet")}
    users.run("tablet", "chats", "read", users.json("bob", "whoami")[0]["account"])
    for name in ("tablet", "alice"):
        until(lambda n=name: texts(users, n, "--sync") == ["before"], f"expiry on {name}")
        assert stored_bytes(users, name) < before[name] - len(long) // 2
    users.run("bob", "timer", "alice", "off")
    users.run("alice", "--sync", "-q", "follow")
    users.run("alice", "send", "bob", "after")
    assert users.json("alice", "timer", "bob")[0]["timerS"] == 0
    assert not users.json("alice", "history")[-1]["expiresMs"]


def test_per_message_ttl(users, node):
    users.run("alice", "send", "bob", "this stays")
    users.run("alice", "--ttl", "4s", "send", "bob", "this does not")
    assert users.json("alice", "history")[-1]["expiresMs"] > 0
    # Bob is offline. Either the server or his device drops the expired message.
    until(lambda: texts(users, "alice") == ["this stays"], "expiry on alice's device")
    assert texts(users, "bob", "--sync") == ["this stays"]
    # The history transfer to a new device omits messages that have a TTL.
    users.run("alice", "--ttl", "1d", "send", "bob", "for a day")
    link(users, node, "alice", "tablet")
    assert texts(users, "tablet") == ["this stays"]
    assert texts(users, "alice") == ["this stays", "for a day"]


def test_a_group_has_a_timer(users):
    users.run("alice", "group", "create", "friends", "bob")
    assert users.json("alice", "timer", "friends", "1w")[-1]["timerS"] == 604800
    users.run("bob", "--sync", "-q", "follow")
    assert users.json("bob", "timer", "friends")[0]["timerS"] == 604800


def test_invalid_ttl_is_a_usage_error(users):
    assert "30d" in users.run("alice", "--ttl", "31d", "send", "bob", "x", want=2).stderr
    assert "1w" in users.run("alice", "timer", "bob", "soon", want=2).stderr


def test_timer_starts_on_all_devices_although_an_earlier_message_is_unread(users, node):
    link(users, node, "bob", "laptop")
    users.run("alice", "timer", "bob", "1h")
    users.run("alice", "send", "bob", stdin="skipped\nseen\n")
    users.run("bob", "--sync", "chats")
    users.run("bob", "-n", 1, "chat", "alice")
    users.run("bob", "--sync", "chats")
    messages = users.json("laptop", "--sync", "history")
    assert [m["text"] for m in messages if m["expiresMs"]] == ["seen"]
