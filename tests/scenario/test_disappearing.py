"""Messages that vanish: from both sides, from all devices, and from their files."""

import pytest

from lib.server import until
from test_devices import link
from test_quipu import People


@pytest.fixture
def people(node, folder):
    return People(node, folder / "people")


def texts(people, name, *args):
    return [m["text"] for m in people.json(name, *args, "history") if m["event"] == "message"]


def size(people, name):
    return (people.home / name / "device.log").stat().st_size


def test_a_timer_that_both_keep(people, node):
    link(people, node, "alice", "tablet")
    long = "burn " * 2000
    people.run("alice", "send", "bob", "before")
    (said,) = people.json("alice", "timer", "bob", "3s")
    assert (said["name"], said["timer"]) == ("bob", 3)
    people.run("bob", "--sync", "-q", "follow")
    assert "3 seconds" in people.run("bob", "timer", "alice").stdout
    people.run("bob", "send", "alice", long)
    # Nobody has read it: only its author's copy goes.
    until(lambda: texts(people, "bob") == ["before"], "bob's text is gone")
    assert size(people, "bob") < 10000 + len(long)
    assert texts(people, "alice", "--sync") == ["before", long]
    assert texts(people, "tablet", "--sync") == ["before", long]
    before = {name: size(people, name) for name in ("alice", "tablet")}
    people.run("tablet", "read", people.json("bob", "whoami")[0]["account"])
    for name in ("tablet", "alice"):
        until(lambda n=name: texts(people, n, "--sync") == ["before"], f"gone at {name}")
        assert size(people, name) < before[name] - len(long) // 2
    people.run("bob", "timer", "alice", "off")
    people.run("alice", "--sync", "-q", "follow")
    people.run("alice", "send", "bob", "after")
    assert people.json("alice", "timer", "bob")[0]["timer"] == 0
    assert "expires" not in people.json("alice", "history")[-1]


def test_one_message_with_a_time_of_its_own(people, node):
    people.run("alice", "send", "bob", "this stays")
    people.run("alice", "--ttl", "4s", "send", "bob", "this does not")
    assert people.json("alice", "history")[-1]["expires"] > 0
    # He was away: the server has forgotten it, or his device does.
    until(lambda: texts(people, "alice") == ["this stays"], "gone at alice's")
    assert texts(people, "bob", "--sync") == ["this stays"]
    # A new device is told what stays.
    people.run("alice", "--ttl", "1d", "send", "bob", "for a day")
    link(people, node, "alice", "tablet")
    assert texts(people, "tablet") == ["this stays"]
    assert texts(people, "alice") == ["this stays", "for a day"]


def test_a_group_has_a_timer(people):
    people.run("alice", "group", "create", "friends", "bob")
    assert people.json("alice", "timer", "friends", "1w")[-1]["timer"] == 604800
    people.run("bob", "--sync", "-q", "follow")
    assert people.json("bob", "timer", "friends")[0]["timer"] == 604800


def test_what_cannot_be_is_said(people):
    assert "30d" in people.run("alice", "--ttl", "31d", "send", "bob", "x", want=2).stderr
    assert "encrypted" in people.run("alice", "--plain", "--ttl", "1d", "send", "bob", "x",
                                     want=2).stderr
    assert "1w" in people.run("alice", "timer", "bob", "soon", want=2).stderr
