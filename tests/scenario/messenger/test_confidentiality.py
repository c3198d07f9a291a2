"""Tests end-to-end encryption through the terminal client.

The first test searches the server's files and all client traffic for the plaintext. The others
cover local key protection, safety numbers, missing keys, edits and device linking.
"""

import json
import os
import re
import shutil
import signal
import socket
import sqlite3
import subprocess
import threading
from contextlib import closing

from support.client.users import FIRST_MESSAGE, Users, start_linking
from support.programs import QUIPU, ctl, run
from support.server import Node
from support.testenv import WAIT_S
from support.waiting import until

SECRET = "the-cormorant-flies-at-noon"


class Wiretap:
    """A TCP proxy that records all bytes in both directions."""

    def __init__(self, address):
        host, port = address.rsplit(":", 1)
        self.target = (host, int(port))
        self.captured = bytearray()
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = "127.0.0.1:%d" % self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            try:
                client, _ = self.listener.accept()
            except OSError:
                return
            server = socket.create_connection(self.target)
            for a, b in ((client, server), (server, client)):
                threading.Thread(target=self.forward, args=(a, b), daemon=True).start()

    def forward(self, a, b):
        try:
            while data := a.recv(65536):
                self.captured += data
                b.sendall(data)
            b.shutdown(socket.SHUT_WR)
        except OSError:
            pass

    def close(self):
        self.listener.close()


def found_in(work_dir, needle):
    return [path for path, _, names in os.walk(work_dir) for name in names
            if needle in open(os.path.join(path, name), "rb").read()]


def test_plaintext_appears_neither_on_the_wire_nor_on_disk(fresh_node, work_dir):
    tap = Wiretap(fresh_node.address)
    users = Users(fresh_node, work_dir / "users", gateways=[f"ws://{tap.address}"])
    alice = users.start("alice", "--json", "chat", "bob")
    bob = users.start("bob", "--json", "chat", "alice")
    alice.type(SECRET)
    bob.wait_event(event="message", text=SECRET)
    bob.type(f"{SECRET}, really?")
    alice.wait_event(event="message", text=f"{SECRET}, really?")
    alice.wait_event(event="ticks", text=SECRET, delivery="read")
    for program in (alice, bob):
        program.type("/quit")
        program.end()
    needle = SECRET.encode()
    assert len(tap.captured) > 10000 and b"/v1/keys" in tap.captured
    assert needle not in tap.captured
    fresh_node.stop()
    assert not found_in(fresh_node.data, needle)
    # The clients' own files are encrypted too, and unreadable without the master key.
    assert not found_in(users.home, needle)
    (users.home / "bob" / "master.key").unlink()
    result = users.run("bob", "history", want=1)
    assert "master.key" in result.stderr and SECRET not in result.stdout
    tap.close()


def test_search_index_leaves_no_words_in_the_files_of_a_device(node, work_dir):
    words = ["Cormorant", "Boxkämpfer", "ПРИВЕТИК", "我们明天见面", "مرحبابك", "नमस्कार", "안녕하세요"]
    users = Users(node, work_dir / "users")
    users.run("alice", "send", "bob", stdin="\n".join(words * 50))
    for word in words:
        assert word in users.run("alice", "search", word).stdout
    home = users.home / "alice"
    (database,) = home.glob("*.db")
    with closing(sqlite3.connect(database)) as db:
        (part,) = db.execute("SELECT data FROM search_parts ORDER BY length(data) DESC").fetchone()
    assert found_in(home, part[:16])
    # The index holds sequences of three folded characters. Ciphertext has short ones by chance.
    forms = {form for word in words for form in (word, word.casefold())}
    grams = {form[i:i + 3] for form in forms for i in range(len(form) - 2)}
    needles = {text.encode(code) for text in forms | grams for code in ("utf-8", "utf-32-le")}
    assert not [needle for needle in needles if len(needle) >= 6 and found_in(home, needle)]


def test_master_key_can_be_protected_by_a_passphrase(node, work_dir, monkeypatch):
    monkeypatch.setenv("QUIPU_PASSPHRASE", "correct horse")
    users = Users(node, work_dir / "users")
    users.run("alice", "send", "bob", SECRET)
    users.run("bob", "--sync", "-q", "follow")
    monkeypatch.setenv("QUIPU_PASSPHRASE", "battery staple")
    assert "QUIPU_PASSPHRASE" in users.run("bob", "history", want=1).stderr
    monkeypatch.setenv("QUIPU_PASSPHRASE", "correct horse")
    assert users.texts("bob") == [(1, SECRET)]


def test_both_see_the_same_safety_number(node, work_dir):
    users = Users(node, work_dir / "users")
    (a,) = users.json("alice", "safety", "bob")
    (b,) = users.json("bob", "safety", "alice", "verified")
    assert a["digits"] == b["digits"] and len(a["digits"]) == 60
    assert (a["verified"], b["verified"]) == (False, True)
    (device,) = users.json("alice", "devices")
    assert device["primary"] and device["current"]


def test_sending_to_an_account_without_keys_is_refused(node, work_dir):
    users = Users(node, work_dir / "users", names=("alice",))
    account = json.loads(ctl(node, "--json", "account", "add").stdout)["id"]
    ctl(node, "device", "add", account)
    users.run("alice", "contacts", "add", "machine", account)
    result = users.run("alice", "send", "machine", SECRET, want=1)
    assert "no encryption keys" in result.stderr


def test_unlinked_device_cannot_send(node, work_dir):
    """Bob loses his profile, and an operator adds a new device. Only the lost device has the
    account's keys, so the new one cannot be added to the signed device list."""
    users = Users(node, work_dir / "users")
    users.run("alice", "send", "bob", "one")
    profile = json.loads((users.home / "bob" / "profile.json").read_text())
    shutil.rmtree(users.home / "bob")
    device = json.loads(ctl(node, "--json", "device", "add",
                            profile["account"]).stdout)["device"]
    token = ctl(node, "token", profile["account"], device).stdout.strip()
    run([*users.args("bob", "--token", token, "--name", "bob", "--gateway",
                     profile["gateways"][0], "login")])
    # Sending fails because the device is not in the account's device list.
    alice = json.loads((users.home / "alice" / "profile.json").read_text())["account"]
    (sent,) = [e for e in users.json("bob", "send", alice, "it is me", want=1)
               if e["event"] == "settled"]
    assert sent["problem"] == "not-linked"


def test_message_from_an_unknown_sender_is_decrypted(node, work_dir):
    """Bob has no keys for Carol, so he fetches her device list before decrypting."""
    users = Users(node, work_dir / "users", names=("bob", "carol"))
    users.run("carol", "send", "bob", SECRET)
    bob = users.start("bob", "--json", "follow")
    bob.wait_event(event="message", authorName="carol", text=SECRET, inboxNumber=FIRST_MESSAGE)
    bob.process.send_signal(signal.SIGTERM)
    bob.end()


def test_accounts_registered_by_phone_number_exchange_messages(work_dir):
    node = Node(work_dir / "data", ["registration.provider=log"]).start()
    try:
        homes = work_dir / "users"
        for name, number in (("alice", "+4915112345678"), ("bob", "+4915112345679")):
            program = subprocess.Popen(
                [QUIPU, "--home", homes / name, "--json", "--name", name, "--gateway",
                 f"ws://{node.address}", "register", number], text=True,
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
            log = work_dir / "data" / "sms.log"
            until(lambda n=number: log.exists() and n in log.read_text(), "the code")
            code = re.findall(r"\b(\d{6})\b", [line for line in log.read_text().splitlines()
                                               if number in line][-1])[-1]
            out, errors = program.communicate(code + "\n", timeout=WAIT_S)
            assert program.returncode == 0, (out, errors)
        users = Users.__new__(Users)
        users.home = homes
        ctl(node, "--home", homes, "introduce", "alice", "bob")
        users.run("alice", "send", "bob", SECRET)
        users.run("bob", "--sync", "-q", "follow")
        assert SECRET in users.run("bob", "history", "alice").stdout
        # A renewable token is a secret, so it is not in the profile file.
        assert not {"token", "refresh"} & set(json.loads((homes / "bob/profile.json").read_text()))
        assert not found_in(homes, users.token("bob").encode())
    finally:
        node.kill()


def test_only_the_author_can_edit_a_message(node, work_dir):
    users = Users(node, work_dir / "users")
    users.run("alice", "send", "bob", "see you at nine")
    users.run("bob", "--sync", "-q", "follow")
    users.run("bob", "react", "alice", "\U0001f44d")
    users.run("alice", "edit", "bob", "see you at ten")
    users.run("bob", "edit", "alice", "at midnight", want=1)    # Bob is not the author
    users.run("alice", "send", "bob", "never mind")
    users.run("alice", "delete", "bob")
    for name, other in (("alice", "bob"), ("bob", "alice")):
        first, last = users.json(name, "--sync", "history", other)
        assert first["text"] == "see you at ten" and first["edited"], name
        assert "\U0001f44d" in [reaction["emoji"] for reaction in first["reactions"]]
        assert last["deletedBy"] and last["text"] == ""
        assert [m["text"] for m in users.json(name, "search", "TEN")] == ["see you at ten"]


def test_two_devices_of_one_account(node, work_dir):
    """Links a tablet. Both devices then stay in sync."""
    users = Users(node, work_dir / "users")
    users.run("bob", "send", "alice", "before the tablet")
    phone, tablet = start_linking(users, "alice", "tablet")
    phone.end()
    tablet.end()
    assert phone.events[1]["digits"] == tablet.events[1]["digits"]
    assert tablet.events[-1] == {"event": "history", "messages": 1, "complete": True}
    assert [d["current"] for d in users.json("tablet", "devices")] == [False, True]
    # Bob's copy of Alice's device list is stale: he gets 409 and retries with the same seq.
    users.run("bob", "send", "alice", SECRET)
    users.run("alice", "send", "bob", "from the phone")
    users.run("tablet", "send", "bob", "from the tablet")
    # The messages are concurrent, so any order is valid if all devices agree on it.
    histories = {name: [m["text"] for m in users.json(name, "--sync", "history", other)]
                 for name, other in (("tablet", "bob"), ("alice", "bob"), ("bob", "alice"))}
    assert sorted(histories["alice"]) == sorted(
        ["before the tablet", SECRET, "from the phone", "from the tablet"])
    assert histories["alice"] == histories["bob"]
    # The message from before the link arrived with the history transfer.
    assert histories["tablet"] == histories["bob"]
    assert [m["text"] for m in users.json("tablet", "search", "before")] == [
        "before the tablet"]
    # The tablet is removed. Bob gets 410 and stops encrypting for it.
    users.run("alice", "devices", "remove", 2)
    users.run("alice", "devices", "remove", 2, want=1)
    assert [d["id"] for d in users.json("alice", "devices")] == [1]
    users.run("bob", "send", "alice", "without the tablet")
    assert users.json("alice", "--sync", "history", "bob")[-1]["text"] == "without the tablet"
    assert "was removed" in users.run("tablet", "--sync", "follow", want=1).stderr
