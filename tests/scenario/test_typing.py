"""Two people at their terminals see that the other one is here, and types."""

import os

from lib.terminal import Terminal
from test_quipu import People


def chat(two, name, other):
    terminal = Terminal(two.args(name, "chat", other))
    terminal.shows("[connected]")
    return terminal


def leave(terminal):
    terminal.type("/quit")
    terminal.end()


def test_who_is_here_and_who_types(node, folder):
    two = People(node, folder / "people")
    # One shows himself to those whom he has written to.
    for name, other in (("alice", "bob"), ("bob", "alice")):
        two.run(name, "send", other, "hello")
    bob = chat(two, "bob", "alice")
    alice = chat(two, "alice", "bob")
    alice.shows("bob is online > ")
    os.write(bob.fd, "Où êtes-vouz".encode())
    typing = alice.shows("bob is typing > ")
    bob.type("\x7fs\x1b[D ?")    # a letter erased, and an arrow that does nothing
    said = alice.shows("bob: Où êtes-vous ?", typing)
    alice.shows("bob is online > ", said)
    bob.shows("me: Où êtes-vous ?  ✓✓ read")
    # Nothing that arrives tears apart what is being typed.
    os.write(alice.fd, b"Almost")
    bob.shows("alice is typing > ")
    bob.type("?")
    alice.shows("bob is online > Almost", alice.shows("bob: ?"))
    alice.type(" there")
    bob.shows("alice: Almost there")
    leave(bob)
    leave(alice)
    alice = chat(two, "alice", "bob")
    alice.shows("bob last seen ")
    leave(alice)
    # Who does not show that he is here does not show that he types.
    two.run("bob", "settings", "presence", "off")
    bob, alice = chat(two, "bob", "alice"), chat(two, "alice", "bob")
    os.write(bob.fd, b"psst")
    bob.type("!")
    alice.shows("bob: psst!")
    assert "bob is" not in alice.text() and "alice is" not in bob.text()
    leave(bob)
    leave(alice)


def test_what_happens_meanwhile_leaves_the_typed_line_whole(fresh_node, folder):
    alice = chat(People(fresh_node, folder / "people"), "alice", "bob")
    os.write(alice.fd, b"Almost")
    alice.shows("> Almost")
    fresh_node.kill()
    alice.shows("Almost", alice.shows("trying again]"))
    assert b"\x1b[K[not connected" in alice.seen
    alice.type("\x15/quit")
    alice.end()
