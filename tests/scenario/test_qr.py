"""QR codes on terminals, read back by a reader that is not ours."""

import re

import pytest
import zbar

from lib.terminal import Terminal
from test_quipu import People

BLOCKS = {" ": (0, 0), "▄": (0, 1), "▀": (1, 0), "█": (1, 1)}    # light: upper, lower
MODULE = 4    # pixels


def scan(text):
    """What a camera reads in front of a screen with this text."""
    drawn = [line for line in text.splitlines() if len(line) > 20 and set(line) <= set(BLOCKS)]
    rows = [[BLOCKS[c][half] for c in line] for line in drawn for half in (0, 1)]
    assert rows and len({len(row) for row in rows}) == 1, text
    pixels = b"".join(bytes(255 * m for m in row for _ in range(MODULE)) * MODULE
                      for row in rows)
    image = zbar.Image(len(rows[0]) * MODULE, len(rows) * MODULE, "Y800", pixels)
    zbar.ImageScanner().scan(image)
    (symbol,) = image.symbols
    return symbol.data


@pytest.fixture
def two(node, folder):
    return People(node, folder / "people")


def test_a_second_device_is_linked_by_its_code(two, node):
    phone = Terminal(two.args("alice", "link"))
    phone.shows("Enter the code that it shows: ")
    (command,) = re.findall(r"  quipu (link --name alice .*)", phone.text())
    tablet = Terminal(two.args("tablet", *command.split()))
    tablet.shows("\n\n", tablet.shows("&p="))
    code = scan(tablet.text())
    assert code.startswith("quipu:link?v=1&id=") and f"\n{code}\n" in tablet.text()
    phone.type(code)
    phone.end()
    tablet.end()
    assert phone.text().split()[-2:] == tablet.text().split()[-2:]
    assert len(two.json("tablet", "devices")) == 2


def test_safety_numbers_are_compared_by_camera(two):
    screen = Terminal(two.args("bob", "safety", "alice"))
    screen.end()
    code = scan(screen.text())
    (seen,) = two.json("alice", "safety", "bob", code)
    assert seen["verified"] and scan(two.run("bob", "--qr", "safety", "alice").stdout) == code
    # Bob's code is no proof to himself, and something else is none at all.
    assert "numbers do not match" in two.run("bob", "safety", "alice", code, want=1).stderr
    assert "invalid code" in two.run("bob", "safety", "alice", "https://x", want=1).stderr
    (seen,) = two.json("bob", "safety", "alice")
    assert not seen["verified"] and seen["code"] == code


def test_an_invitation_into_a_group_is_scanned(two, node):
    People(node, two.home, names=("carol",))
    two.run("alice", "group", "create", "friends", "bob")
    screen = Terminal(two.args("alice", "group", "invite", "friends"))
    screen.end()
    (state,) = two.json("carol", "group", "join", scan(screen.text()))
    assert (state["name"], len(state["members"])) == ("friends-group", 3)


def test_no_code_where_none_can_be_read(two):
    assert "█" not in two.run("bob", "safety", "alice").stdout
    narrow = Terminal(two.args("bob", "safety", "alice"), columns=40)
    narrow.end()
    assert "█" not in narrow.text() and "Widen the window" in narrow.text()
