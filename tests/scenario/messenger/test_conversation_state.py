"""Tests that an account's devices synchronize pins, mutes, labels and read positions."""

import pytest

from support.client.users import Users, link

UNREACHABLE = ["ws://127.0.0.1:1"]


@pytest.fixture
def users(node, work_dir):
    return Users(node, work_dir / "users", names=("alice", "bob", "carol"))


def chats(users, name, *args):
    """Returns the user's chats keyed by name, in display order."""
    return {c["name"]: c for c in users.json(name, "--all", *args, "chats")}


def synced_state(users, name):
    """Syncs the device and returns the state of each of its conversations."""
    users.run(name, "--sync", "-q", "follow")
    return {chat_name: {k: c[k] for k in ("pinned", "archived", "mutedUntilMs", "labels", "unread")}
            for chat_name, c in chats(users, name).items()}


def test_offline_changes_converge(users, node):
    (muted,) = users.json("alice", "chats", "mute", "bob", "8h")
    assert 0 < muted["mutedUntilMs"] < 2**53 - 1
    users.run("alice", "chats", "label", "bob", "an unusual word")
    link(users, node, "alice", "tablet")
    # The new device gets the existing state from the server, without the old device's help.
    bob = chats(users, "tablet")["bob"]
    assert (bob["mutedUntilMs"], bob["labels"]) == (muted["mutedUntilMs"], ["an unusual word"])

    urls = [f"ws://{node.address}"]
    for name in ("alice", "tablet"):
        users.gateways(name, UNREACHABLE)
    users.run("alice", "-q", "chats", "pin", "carol")
    users.run("tablet", "-q", "chats", "pin", "carol", "off")
    users.run("tablet", "-q", "chats", "mute", "bob", "off")
    users.run("tablet", "-q", "chats", "archive", "bob")
    users.run("alice", "-q", "chats", "label", "bob", "an unusual word", "off")
    users.run("tablet", "-q", "chats", "label", "bob", "bike")
    users.run("alice", "-q", "chats", "label", "bob", "work")
    # While offline, each device sees only its own changes.
    assert chats(users, "alice")["carol"]["pinned"]
    assert chats(users, "alice")["bob"]["mutedUntilMs"]
    assert not chats(users, "tablet")["bob"]["mutedUntilMs"]
    for name in ("tablet", "alice"):
        users.gateways(name, urls)
        users.run(name, "flush")
    agreed = synced_state(users, "tablet")
    assert synced_state(users, "alice") == agreed == synced_state(users, "tablet")
    assert agreed["bob"] == {"pinned": False, "archived": True, "mutedUntilMs": 0,
                             "labels": ["bike", "work"], "unread": 0}
    assert agreed["carol"]["pinned"]    # Alice's change reached the server last
    assert list(chats(users, "alice"))[0] == "carol"
    assert [c["name"] for c in users.json("alice", "chats")] == ["carol"]
    assert "1 archived" in users.run("alice", "chats").stdout
    found = [path for path in node.data.rglob("*") if path.is_file() and
             b"unusual word" in path.read_bytes()]
    assert not found


def test_read_position_is_shared_between_devices(users, node):
    link(users, node, "alice", "tablet")
    users.run("bob", "send", "alice", stdin="one\ntwo\nthree")
    users.run("carol", "send", "alice", "hello")
    assert [synced_state(users, name)["bob"]["unread"] for name in ("alice", "tablet")] == [3, 3]
    chat = users.start("tablet", "--json", "chat", "bob")
    chat.wait_event(event="message", text="three")
    chat.end()
    assert synced_state(users, "tablet")["bob"]["unread"] == 0
    assert synced_state(users, "alice")["bob"]["unread"] == 0
    assert synced_state(users, "alice")["carol"]["unread"] == 1
    users.run("alice", "chats", "read", "carol")
    users.run("bob", "send", "alice", "four")
    assert {c["unread"] for c in synced_state(users, "tablet").values()} == {0, 1}
    assert synced_state(users, "alice")["bob"]["unread"] == 1
    assert synced_state(users, "alice")["carol"]["unread"] == 0


def test_invalid_arguments_are_reported(users):
    for args, message in ((("mute", "bob", "soon"), "8h"), (("pin", "bob", "on"), "off"),
                          (("label", "bob", ""), "label"), (("read",), "CHAT")):
        assert message in users.run("alice", "chats", *args, want=2).stderr
    assert "no contact named" in users.run("alice", "chats", "pin", "unknown", want=1).stderr
