"""Tests that the terminal client's notices and errors match the state of the device."""

import os
import signal

import pytest

from support.client.users import GroupUsers, Users, link
from support.host.terminal import Terminal
from support.waiting import until


@pytest.fixture
def users(node, work_dir):
    return Users(node, work_dir / "users")


@pytest.mark.parametrize("answer", ["accept", "decline"])
def test_answered_invitation_is_no_longer_pending(node, work_dir, answer):
    users = GroupUsers(node, work_dir / "users", names=["alice"])
    GroupUsers(node, users.home, names=["bob"])
    link(users, node, "bob", "laptop")
    group = users.json("alice", "group", "create", "trip", users.account("bob"))[-1]["id"]
    users.run("alice", "send", "trip", "fetched")
    for name in "bob", "laptop":
        assert "invitation; see" in users.run(name, "history", "--sync").stdout
    users.run("alice", "send", "trip", "not fetched yet")
    users.run("bob", "group", answer, group)
    for name in "bob", "laptop":
        users.run(name, "chats", "--sync")
        chats = users.run(name, "chats")
        output = chats.stdout + chats.stderr + users.run(name, "history").stdout
        assert ("[closed invitation]" in chats.stdout) == (answer == "decline")
        assert "invitation" not in output.replace("[closed invitation]", "")


def test_name_of_two_contacts_is_reported_and_refers_to_neither(users):
    bob = users.account("bob")
    assert not users.run("alice", "contacts", "add", "Bob", bob).stderr
    second = users.run("alice", "contacts", "add", "BOB", "00000000000000aa")
    assert "several contacts are now named BOB" in second.stderr
    assert "several contacts" in users.run("alice", "send", "bob", "secret", want=1).stderr
    users.run("alice", "send", f"Bob ({bob})", "hello")


def test_errors_name_only_what_the_user_can_see(users):
    users.run("bob", "send", "alice", "hello")
    assert "--sync" in users.run("alice", "reply", "bob", "hi", want=1).stderr
    users.run("alice", "contacts", "add", "carol", "00000000000000aa")
    assert "no profile of carol" in users.run("alice", "profile", "carol", want=1).stderr
    mid = users.json("alice", "history", "--sync", "bob")[-1]["mid"]
    denied = users.run("alice", "delete", "--message", mid, "bob", want=1)
    assert "cannot delete the message: only its author" in denied.stderr


def test_chat_reports_an_unknown_command(users):
    assert "Unknown command" in users.run("alice", "chat", "bob", stdin="/reply yes\n").stdout
    assert "Unknown command" not in users.run("alice", "chat", "bob", stdin="/help\n").stdout


def test_chat_shows_an_early_receipt_once(users):
    bob = users.start("bob", "--json", "follow", "--receipts")
    holder = users.start("alice", "--json", "follow")
    holder.wait_event(state="online")
    chat = Terminal(users.args("alice", "chat", "bob"))
    chat.expect("[connected]")
    os.kill(chat.pid, signal.SIGSTOP)
    try:
        users.run("alice", "send", "bob", "quick")
        until(lambda: "✓✓" in users.run("alice", "history", "bob").stdout, "the receipt")
    finally:
        os.kill(chat.pid, signal.SIGCONT)
    chat.expect("quick  ✓✓")
    chat.type("/quit")
    chat.end()
    assert chat.text().count("quick  ✓✓") == 1
    holder.kill()
    bob.kill()
