"""Tests how the terminal client shows why messages wait, and cancels them."""

import pytest

from support.client.users import Users
from support.host.terminal import Terminal
from support.server import Node
from support.waiting import until

REASON = "limits how fast this account can write to this conversation"


@pytest.fixture
def users(work_dir):
    """Alice can send Bob two messages, and then no more."""
    node = Node(work_dir / "data", ["sends.burst=2", "sends.refill=1h"]).start()
    users = Users(node, work_dir / "users")
    users.run("alice", "send", "bob", stdin="one\ntwo\n")
    yield users
    node.stop()


def outbox(users):
    return [(m.get("text"), m.get("waiting")) for m in users.json("alice", "outbox")]


def test_waiting_messages_are_explained_listed_and_cancelled(users):
    sender = users.start("alice", "--json", "send", "bob")
    for text in "abcd":
        sender.type(text)
    sender.wait_event(event="waiting", name="bob", reason="recipient-rate")
    until(lambda: len(outbox(users)) == 4, "four waiting messages")
    sender.kill()
    assert outbox(users) == [(text, "recipient-rate") for text in "abcd"]
    assert REASON in users.run("alice", "history", "bob").stdout
    for command in (["flush"], ["send", "bob", "e"]):
        errors = users.run("alice", "--timeout", 0.5, *command, want=3).stderr
        assert f"not sent to bob yet: recipient-rate: the server {REASON}" in errors

    users.run("alice", "delete", "bob")
    users.run("alice", "cancel", "bob")
    users.run("alice", "cancel", "--message", users.json("alice", "outbox")[0]["mid"], "bob")
    assert [text for text, _ in outbox(users)] == ["b", "c"]
    outcomes = [e for e in users.json("alice", "cancel", "--all", "bob") if "tooLate" in e]
    assert [e["tooLate"] for e in outcomes] == [False, False]
    assert "no message to bob" in users.run("alice", "cancel", "bob", want=1).stderr
    users.run("alice", "flush")
    for name in ("alice", "bob"):
        assert [m["text"] for m in users.json(name, "--sync", "history")] == ["one", "two"]


def test_chat_explains_a_wait_and_cancels(users):
    chat = Terminal(users.args("alice", "chat", "bob"), columns=200)
    chat.type("too much")
    chat.expect(REASON)
    chat.type("/cancel")
    chat.expect("Message cancelled")
    chat.type("/cancel")
    chat.expect("No message is waiting")
    chat.type("/quit")
    chat.end()
    assert not outbox(users)


def test_commands_act_on_the_last_message_even_if_it_is_an_upload(users, work_dir):
    def queue(*command):
        before = outbox(users)
        process = users.start("alice", "--json", *command)
        until(lambda: outbox(users) != before, "the outbox")
        process.kill()

    path = work_dir / "wrong.bin"
    path.write_bytes(b"data")
    users.gateways("alice", ["ws://127.0.0.1:9"])
    queue("send", "bob", "rude")
    queue("edit", "bob", "polite")
    for caption in "abc":
        queue("send", "--file", path, "bob", caption)
    queue("timer", "bob", "1h")
    users.run("alice", "cancel", "bob")
    assert "polite" in users.run("alice", "chats").stdout
    assert outbox(users) == [("polite", "queued")] + [(c, "uploading") for c in "abc"]
    assert "to bob: a [file: wrong.bin" in users.run("alice", "outbox").stdout
    assert "its upload" in users.run("alice", "edit", "bob", "x", want=1).stderr
    assert "to bob: c" in users.run("alice", "delete", "bob").stdout
    users.run("alice", "chat", "bob", stdin="/cancel\n/quit\n")
    for text in ("a", "polite"):
        assert f"to bob: {text}" in users.run("alice", "cancel", "bob").stdout
    assert not outbox(users)
