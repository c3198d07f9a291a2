"""Tests presence and typing indicators in `quipu chat`, with each client on a pseudo-terminal."""

import os

from support.client.users import Users
from support.host.terminal import Terminal


def chat(users, name, other):
    terminal = Terminal(users.args(name, "chat", other))
    terminal.expect("[connected]")
    return terminal


def leave(terminal):
    terminal.type("/quit")
    terminal.end()


def test_presence_and_typing_indicators(node, work_dir):
    users = Users(node, work_dir / "users")
    # A user's presence is visible only to accounts that the user has written to.
    for name, other in (("alice", "bob"), ("bob", "alice")):
        users.run(name, "send", other, "hello")
    bob = chat(users, "bob", "alice")
    alice = chat(users, "alice", "bob")
    alice.expect("bob is online > ")
    os.write(bob.fd, "Où êtes-vouz".encode())
    typing = alice.expect("bob is typing > ")
    bob.type("\x7fs\x1b[D ?")    # backspace, then an arrow key, which is ignored
    message = alice.expect("bob: Où êtes-vous ?", typing)
    alice.expect("bob is online > ", message)
    bob.expect("me: Où êtes-vous ?  ✓✓ read")
    # An incoming message does not disturb the line that is being typed.
    os.write(alice.fd, b"Almost")
    bob.expect("alice is typing > ")
    bob.type("?")
    alice.expect("bob is online > Almost", alice.expect("bob: ?"))
    alice.type(" there")
    bob.expect("alice: Almost there")
    leave(bob)
    leave(alice)
    alice = chat(users, "alice", "bob")
    alice.expect("bob last seen ")
    leave(alice)
    # Turning presence off also turns typing indicators off.
    users.run("bob", "settings", "presence", "off")
    bob, alice = chat(users, "bob", "alice"), chat(users, "alice", "bob")
    os.write(bob.fd, b"psst")
    bob.type("!")
    alice.expect("bob: psst!")
    assert "bob is" not in alice.text() and "alice is" not in bob.text()
    leave(bob)
    leave(alice)


def test_connection_notice_preserves_the_typed_line(fresh_node, work_dir):
    alice = chat(Users(fresh_node, work_dir / "users"), "alice", "bob")
    os.write(alice.fd, b"Almost")
    alice.expect("> Almost")
    fresh_node.kill()
    # If the kill interrupts a key request, a notice about that request is printed first. It
    # also ends in "trying again]".
    notice = alice.expect("[not connected")
    alice.expect("Almost", alice.expect("trying again]", notice))
    assert b"\x1b[K[not connected" in alice.output
    alice.type("\x15/quit")
    alice.end()
