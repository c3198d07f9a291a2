"""People with several devices each, in groups: all of them read everything, and what was
removed reads nothing more."""

import json

from test_quipu import People, ctl


def link(people, node, name, new):
    """One device more for `name`, with its history."""
    old = people.start(name, "--json", "link")
    old.until(lambda events: events, "the invitation")
    device = people.start(new, "--json", "--name", name, "--gateway",
                          f"ws://{node.address}", "link", old.events[0]["invitation"])
    device.until(lambda events: events, "the code")
    old.type(device.events[0]["code"])
    old.end()
    device.end()
    return device.events[-1]


def texts(people, name, group="friends"):
    return [m["text"] for m in people.json(name, "--sync", "history", group)
            if m["event"] == "message"]


def test_a_group_of_people_with_several_devices(node, folder):
    people = People(node, folder / "people", names=("alice", "bob", "carol", "dave"))
    people.run("alice", "group", "create", "friends", "bob")
    people.run("alice", "send", "friends", "1 alice")
    people.run("bob", "--sync", "-q", "follow")
    said = ["1 alice"]
    group = people.json("alice", "contacts")[0]["contacts"]["friends"]
    for name, new in (("alice", "tablet"), ("bob", "laptop")):
        came = link(people, node, name, new)
        assert came["complete"] and came["messages"] >= 1
        # A new device has no contacts: to Bob's, the group was named by a stranger.
        people.run(new, "contacts", "add", "friends", group)
        assert texts(people, new) == said
    devices = ["alice", "bob", "tablet", "laptop"]
    for i, name in enumerate(devices, 2):
        said.append(f"{i} {name}")
        people.run(name, "send", "friends", said[-1])
        assert {n: texts(people, n) for n in devices} == dict.fromkeys(devices, said)

    # A change by a device that is lost later is still one that was made.
    carol = json.loads((people.home / "carol" / "profile.json").read_text())["account"]
    people.run("tablet", "group", "add", "friends", carol)
    people.run("alice", "devices", "remove", 2)
    devices.remove("tablet")
    said.append("6 bob")
    people.run("bob", "send", "friends", said[-1])
    assert "removed" in people.run("tablet", "--sync", "-q", "follow", want=1).stderr
    people.run("alice", "group", "add", "friends", "dave")
    people.run("dave", "--sync", "-q", "follow")
    people.run("dave", "send", "friends", "7 dave")
    said.append("7 dave")
    assert {n: texts(people, n) for n in devices} == dict.fromkeys(devices, said)
    assert texts(people, "carol") == said[-2:]

    people.run("laptop", "group", "leave", "friends")
    people.run("alice", "send", "friends", "8 alice")
    assert texts(people, "carol")[-1] == "8 alice"
    assert texts(people, "bob") == texts(people, "laptop") == said


def test_a_device_that_an_operator_removed_keeps_nothing_from_the_others(node, folder):
    """Nobody signs a list without it until the account's own device hears of that."""
    people = People(node, folder / "people")
    account, bob = (people.json(name, "whoami")[0]["account"] for name in ("alice", "bob"))
    link(people, node, "alice", "tablet")
    people.run("bob", "send", "alice", "1")
    ctl(node, "device", "remove", account, 2)
    people.run("bob", "send", "alice", "2")
    assert texts(people, "alice", "bob") == ["1", "2"]
    people.run("bob", "send", "alice", "3")
    # Its place is free.
    came = link(people, node, "alice", "laptop")
    assert came["complete"]
    people.run("bob", "send", "alice", "4")
    assert texts(people, "alice", "bob") == ["1", "2", "3", "4"]
    assert texts(people, "laptop", bob)[-1] == "4"
