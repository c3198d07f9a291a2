"""Tests which actions give consent to a stranger's group. Its file is downloaded only then."""

import pytest

from support.client.files import send, states
from support.client.users import Users, link
from support.waiting import until


@pytest.fixture
def users(node, work_dir):
    users = Users(node, work_dir / "users", names=("alice",))
    Users(node, users.home, names=("eve",))
    users.run("eve", "group", "create", "trip", users.account("alice"))
    send(users, work_dir, 90, to="trip", sender="eve")
    until(lambda: states(users, "alice") == ["remote"], "the invitation")
    users.group = users.json("alice", "group", "invitations")[0]["group"]
    return users


def is_invited(users, name):
    return "[invitation]" in users.run(name, "--sync", "chats").stdout


def test_a_declined_group_stays_closed_and_without_consent_until_it_is_joined(users, node):
    users.run("alice", "group", "decline", users.group)
    link(users, node, "alice", "tablet")
    assert not is_invited(users, "alice") and not is_invited(users, "tablet")
    users.run("alice", "contacts", "add", "eve", users.account("eve"))
    assert states(users, "alice") == ["remote"]
    code = users.json("eve", "group", "invite", "trip")[-1]["invitation"]
    users.run("alice", "group", "join", code)
    assert states(users, "alice") == ["stored"]


def test_writing_gives_consent_on_all_devices_but_only_for_one_membership(users, node, work_dir):
    users.run("alice", "send", "--ttl", "1h", users.group, "goodbye")
    assert states(users, "alice") == ["stored"]
    link(users, node, "alice", "tablet")
    assert not is_invited(users, "tablet")
    users.run("alice", "group", "leave", users.group)
    users.run("eve", "group", "add", "trip", users.account("alice"))
    send(users, work_dir, 91, to="trip", sender="eve")
    until(lambda: len(states(users, "alice")) == 2, "the second file")
    assert is_invited(users, "alice") and states(users, "alice") == ["stored", "remote"]


def test_accepting_the_inviter_accepts_the_group_for_good(users):
    assert "(invitation" in users.run("alice", "history").stdout
    users.run("alice", "contacts", "add", "eve", users.account("eve"))
    assert states(users, "alice") == ["stored"]
    users.run("alice", "block", "eve")
    assert not is_invited(users, "alice")


def test_acceptance_reaches_a_device_that_was_linked_during_the_invitation(users, node):
    link(users, node, "alice", "tablet")
    until(lambda: is_invited(users, "tablet"), "the invitation")
    users.run("alice", "group", "accept", users.group)
    until(lambda: not is_invited(users, "tablet"), "the acceptance")


def test_a_withdrawn_invitation_stays_closed_on_a_new_device(users, node):
    users.run("eve", "group", "remove", "trip", users.account("alice"))
    until(lambda: not is_invited(users, "alice"), "the withdrawal")
    link(users, node, "alice", "tablet")
    assert [chat["lapsed"] for chat in users.json("tablet", "--sync", "chats")] == [True]


def test_an_invitation_is_closed_while_its_inviter_is_blocked(users):
    users.run("alice", "block", users.account("eve"))
    assert not is_invited(users, "alice")
    users.run("alice", "unblock", users.account("eve"))
    assert is_invited(users, "alice")
