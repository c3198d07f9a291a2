"""What a person's devices share of their chats: pins, mutes, labels, how far was read."""

import pytest

from test_devices import link
from test_quipu import People

NOWHERE = ["ws://127.0.0.1:1"]


@pytest.fixture
def people(node, folder):
    return People(node, folder / "people", names=("alice", "bob", "carol"))


def chats(people, name, *args):
    """By who it is with, in their order."""
    return {c["name"]: c for c in people.json(name, "--all", *args, "chats")}


def marks(people, name):
    people.run(name, "--sync", "-q", "follow")
    return {who: {k: c[k] for k in ("pinned", "archived", "muted", "labels", "unread")}
            for who, c in chats(people, name).items()}


def test_devices_that_were_apart_agree(people, node):
    (muted,) = people.json("alice", "mute", "bob", "8h")
    assert muted["muted"] and muted["muted_until"] > 0
    people.run("alice", "label", "bob", "an unusual word")
    link(people, node, "alice", "tablet")
    for name in ("bob", "carol"):       # a new device has no contacts of its own
        people.run("tablet", "contacts", "add", name, people.json(name, "whoami")[0]["account"])
    # What was shared before is there, without a word by the old device.
    bob = chats(people, "tablet")["bob"]
    assert (bob["muted"], bob["labels"]) == (True, ["an unusual word"])

    urls = [f"ws://{node.address}"]
    for name in ("alice", "tablet"):
        people.gateways(name, NOWHERE)
    people.run("alice", "-q", "pin", "carol")
    people.run("tablet", "-q", "pin", "carol", "off")
    people.run("tablet", "-q", "mute", "bob", "off")
    people.run("tablet", "-q", "archive", "bob")
    people.run("alice", "-q", "label", "bob", "an unusual word", "off")
    people.run("tablet", "-q", "label", "bob", "bike")
    people.run("alice", "-q", "label", "bob", "work")
    # Each has seen its own words only.
    assert chats(people, "alice")["carol"]["pinned"]
    assert chats(people, "alice")["bob"]["muted"]
    assert not chats(people, "tablet")["bob"]["muted"]
    for name in ("tablet", "alice"):
        people.gateways(name, urls)
        people.run(name, "flush")
    agreed = marks(people, "tablet")
    assert marks(people, "alice") == agreed == marks(people, "tablet")
    assert agreed["bob"] == {"pinned": False, "archived": True, "muted": False,
                             "labels": ["bike", "work"], "unread": 0}
    assert agreed["carol"]["pinned"]    # alice's came to the server last
    assert list(chats(people, "alice"))[0] == "carol"
    assert [c["name"] for c in people.json("alice", "chats")] == ["carol"]
    assert "1 archived" in people.run("alice", "chats").stdout
    found = [path for path in node.data.rglob("*") if path.is_file() and
             b"unusual word" in path.read_bytes()]
    assert not found


def test_what_one_device_has_read_is_read(people, node):
    link(people, node, "alice", "tablet")
    people.run("tablet", "contacts", "add", "bob", people.json("bob", "whoami")[0]["account"])
    people.run("bob", "send", "alice", stdin="one\ntwo\nthree")
    people.run("carol", "send", "alice", "hello")
    assert [marks(people, name)["bob"]["unread"] for name in ("alice", "tablet")] == [3, 3]
    chat = people.start("tablet", "--json", "chat", "bob")
    chat.has(event="message", text="three")
    chat.end()
    assert marks(people, "tablet")["bob"]["unread"] == 0
    assert marks(people, "alice")["bob"]["unread"] == 0
    assert marks(people, "alice")["carol"]["unread"] == 1
    people.run("alice", "read", "carol")
    people.run("bob", "send", "alice", "four")
    assert {c["unread"] for c in marks(people, "tablet").values()} == {0, 1}
    assert marks(people, "alice")["bob"]["unread"] == 1
    assert marks(people, "alice")["carol"]["unread"] == 0


def test_what_is_not_understood_is_said(people):
    for args, words in ((("mute", "bob", "soon"), "8h"), (("pin", "bob", "on"), "off"),
                        (("label", "bob", ""), "label"), (("read",), "CHAT")):
        assert words in people.run("alice", *args, want=2).stderr
    assert "no contact named" in people.run("alice", "pin", "nobody", want=1).stderr
