"""Tests accounts with several devices, using the terminal client.

Every linked device receives all messages, and a removed device receives no further ones.
"""

import json

from support.client.users import GroupUsers, Users, link
from support.programs import ctl


def texts(users, name, group="friends"):
    return [m["text"] for m in users.json(name, "--sync", "history", group)
            if m["event"] == "message"]


def test_group_messages_reach_all_linked_devices(node, work_dir):
    users = GroupUsers(node, work_dir / "users", names=("alice", "bob", "carol", "dave"))
    users.run("alice", "group", "create", "friends", "bob")
    users.run("alice", "send", "friends", "1 alice")
    users.run("bob", "--sync", "-q", "follow")
    sent = ["1 alice"]
    for name, new in (("alice", "tablet"), ("bob", "laptop")):
        result = link(users, node, name, new)
        assert result["complete"] and result["messages"] >= 1
        assert texts(users, new) == sent
    devices = ["alice", "bob", "tablet", "laptop"]
    for i, name in enumerate(devices, 2):
        sent.append(f"{i} {name}")
        users.run(name, "send", "friends", sent[-1])
        assert {n: texts(users, n) for n in devices} == dict.fromkeys(devices, sent)

    # A group change stays valid after the device that signed it is removed.
    carol = json.loads((users.home / "carol" / "profile.json").read_text())["account"]
    users.run("tablet", "group", "add", "friends", carol)
    users.run("alice", "devices", "remove", 2)
    devices.remove("tablet")
    sent.append("6 bob")
    users.run("bob", "send", "friends", sent[-1])
    assert "removed" in users.run("tablet", "--sync", "-q", "follow", want=1).stderr
    users.run("alice", "group", "add", "friends", "dave")
    users.run("dave", "--sync", "-q", "follow")
    users.run("dave", "send", "friends", "7 dave")
    sent.append("7 dave")
    assert {n: texts(users, n) for n in devices} == dict.fromkeys(devices, sent)
    assert texts(users, "carol") == sent[-2:]

    users.run("laptop", "group", "leave", "friends")
    users.run("alice", "send", "friends", "8 alice")
    assert texts(users, "carol")[-1] == "8 alice"
    assert texts(users, "bob") == texts(users, "laptop") == sent


def test_device_removed_by_operator_does_not_block_delivery(node, work_dir):
    """The signed device list keeps the removed device until another device replaces the list."""
    users = Users(node, work_dir / "users")
    account, bob = (users.json(name, "whoami")[0]["account"] for name in ("alice", "bob"))
    link(users, node, "alice", "tablet")
    users.run("bob", "send", "alice", "1")
    ctl(node, "device", "remove", account, 2)
    users.run("bob", "send", "alice", "2")
    assert texts(users, "alice", "bob") == ["1", "2"]
    users.run("bob", "send", "alice", "3")
    # The removed device's slot can be reused.
    result = link(users, node, "alice", "laptop")
    assert result["complete"]
    users.run("bob", "send", "alice", "4")
    assert texts(users, "alice", "bob") == ["1", "2", "3", "4"]
    assert texts(users, "laptop", bob)[-1] == "4"
