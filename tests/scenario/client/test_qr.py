"""Tests the QR codes that quipu draws on a terminal by decoding them with zbar."""

import re

import pytest
import zbar

from support.client.users import Users
from support.host.terminal import Terminal

BLOCKS = {" ": (0, 0), "▄": (0, 1), "▀": (1, 0), "█": (1, 1)}    # (upper, lower) half; 1 is light
MODULE = 4    # width of a QR module in pixels


def scan(text):
    """Renders the block characters in `text` as an image and decodes the QR code in it."""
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
def users(node, work_dir):
    return Users(node, work_dir / "users")


def test_second_device_is_linked_by_qr_code(users, node):
    phone = Terminal(users.args("alice", "devices", "add"))
    phone.expect("Enter the code that it shows: ")
    (command,) = re.findall(r"  quipu (link --gateway .*)", phone.text())
    tablet = Terminal(users.args("tablet", *command.split()))
    tablet.expect("\n\n", tablet.expect("&c="))
    code = scan(tablet.text())
    assert code.startswith("quipu:link?v=1&c=") and f"\n{code}\n" in tablet.text()
    phone.type(code)
    for terminal in phone, tablet:
        terminal.expect("[y/N] ")
        terminal.type("y")
    phone.end()
    tablet.end()
    (digits,) = re.findall(r"digits: (\d{3} \d{3})", phone.text())
    assert f"digits {digits}?" in tablet.text()
    assert len(users.json("tablet", "devices")) == 2


def test_safety_number_is_verified_by_qr_code(users):
    screen = Terminal(users.args("bob", "safety", "alice"))
    screen.end()
    code = scan(screen.text())
    (safety,) = users.json("alice", "safety", "bob", code)
    assert safety["verified"] and scan(users.run("bob", "--qr", "safety", "alice").stdout) == code
    # Bob cannot verify Alice with his own code or with unrelated text.
    assert "numbers do not match" in users.run("bob", "safety", "alice", code, want=1).stderr
    assert "invalid code" in users.run("bob", "safety", "alice", "https://x", want=1).stderr
    (safety,) = users.json("bob", "safety", "alice")
    assert not safety["verified"] and safety["code"] == code


def test_group_invitation_is_shared_by_qr_code(users, node):
    Users(node, users.home, names=("carol",))
    users.run("alice", "group", "create", "friends", "bob")
    screen = Terminal(users.args("alice", "group", "invite", "friends"))
    screen.end()
    (state,) = users.json("carol", "group", "join", scan(screen.text()))
    assert (state["name"], len(state["members"])) == ("friends-group", 3)


def test_no_qr_code_in_a_pipe_or_a_narrow_terminal(users):
    assert "█" not in users.run("bob", "safety", "alice").stdout
    narrow = Terminal(users.args("bob", "safety", "alice"), columns=40)
    narrow.end()
    assert "█" not in narrow.text() and "Widen the window" in narrow.text()
