"""What people write is for them alone: the server's files, its log and all that went over
the wire are searched for it."""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import threading

from lib.checked import WAIT_S
from lib.server import Node, until
from test_quipu import FIRST, QUIPU, People, ctl, run

SECRET = "the-cormorant-flies-at-noon"


class Wiretap:
    """A port in front of a server that keeps every byte of both directions."""

    def __init__(self, address):
        host, port = address.rsplit(":", 1)
        self.target = (host, int(port))
        self.heard = bytearray()
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = "127.0.0.1:%d" % self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            try:
                one, _ = self.listener.accept()
            except OSError:
                return
            two = socket.create_connection(self.target)
            for a, b in ((one, two), (two, one)):
                threading.Thread(target=self.pass_on, args=(a, b), daemon=True).start()

    def pass_on(self, a, b):
        try:
            while data := a.recv(65536):
                self.heard += data
                b.sendall(data)
            b.shutdown(socket.SHUT_WR)
        except OSError:
            pass

    def close(self):
        self.listener.close()


def found_in(folder, needle):
    return [path for path, _, names in os.walk(folder) for name in names
            if needle in open(os.path.join(path, name), "rb").read()]


def test_nobody_but_the_two_can_read_it(fresh_node, folder):
    tap = Wiretap(fresh_node.address)
    two = People(fresh_node, folder / "people", gateways=[f"ws://{tap.address}"])
    alice = two.start("alice", "--json", "chat", "bob")
    bob = two.start("bob", "--json", "chat", "alice")
    alice.type(SECRET)
    bob.has(event="message", text=SECRET, encrypted=True)
    bob.type(f"{SECRET}, really?")
    alice.has(event="message", text=f"{SECRET}, really?", encrypted=True)
    alice.has(event="ticks", text=SECRET, read=True)
    for program in (alice, bob):
        program.type("/quit")
        program.end()
    needle = SECRET.encode()
    assert len(tap.heard) > 10000 and b"/v1/keys" in tap.heard
    assert needle not in tap.heard
    fresh_node.stop()
    assert not found_in(fresh_node.data, needle)
    # Nor in the people's own homes, which the key alone opens.
    assert not found_in(two.home, needle)
    (two.home / "bob" / "master.key").unlink()
    said = two.json("bob", "history")
    assert said and not any(SECRET in json.dumps(m) for m in said)
    tap.close()


def test_the_key_may_lie_behind_a_passphrase(node, folder, monkeypatch):
    monkeypatch.setenv("QUIPU_PASSPHRASE", "correct horse")
    two = People(node, folder / "people")
    two.run("alice", "send", "bob", SECRET)
    two.run("bob", "--sync", "-q", "follow")
    monkeypatch.setenv("QUIPU_PASSPHRASE", "battery staple")
    assert "QUIPU_PASSPHRASE" in two.run("bob", "history", want=1).stderr
    monkeypatch.setenv("QUIPU_PASSPHRASE", "correct horse")
    assert two.texts("bob") == [(1, SECRET)]


def test_both_see_the_same_safety_number(node, folder):
    two = People(node, folder / "people")
    (a,) = two.json("alice", "safety", "bob")
    (b,) = two.json("bob", "safety", "alice", "verified")
    assert a["digits"] == b["digits"] and len(a["digits"]) == 60
    assert (a["verified"], b["verified"]) == (False, True)
    (device,) = two.json("alice", "devices")
    assert device["primary"] and device["current"]


def test_an_account_without_keys_is_written_to_only_by_order(node, folder):
    two = People(node, folder / "people", names=("alice",))
    account = json.loads(ctl(node, "--json", "account", "add").stdout)["id"]
    ctl(node, "device", "add", account)
    two.run("alice", "contacts", "add", "machine", account)
    done = two.run("alice", "send", "machine", SECRET, want=1)
    assert "no encryption keys" in done.stderr and "--plain" in done.stderr
    (sent,) = two.json("alice", "--plain", "send", "machine", "hello, machine")
    assert sent["outcome"] == "acked"
    assert "not encrypted" in two.run("alice", "history", "machine").stdout


def test_a_device_that_nobody_has_linked_writes_to_nobody(node, folder):
    """Bob's home is lost; the operators give him another device.  The account's keys are
    on the old one, and nobody but that can list a new one."""
    two = People(node, folder / "people")
    two.run("alice", "send", "bob", "one")
    profile = json.loads((two.home / "bob" / "profile.json").read_text())
    shutil.rmtree(two.home / "bob")
    device = json.loads(ctl(node, "--json", "device", "add",
                            profile["account"]).stdout)["device"]
    token = ctl(node, "token", profile["account"], device).stdout.strip()
    run([*two.args("bob", "--token", token, "--name", "bob", "--gateway",
                   profile["gateways"][0], "login")])
    # The account has a list, and this device is not on it: it says so.
    alice = json.loads((two.home / "alice" / "profile.json").read_text())["account"]
    (sent,) = [e for e in two.json("bob", "send", alice, "it is me", want=1)
               if e["event"] == "settled"]
    assert sent["problem"] == "not-linked"


def test_a_letter_of_a_stranger_waits_for_his_keys(node, folder):
    """Bob has never heard of Carol: her list is fetched before her message is read."""
    two = People(node, folder / "people", names=("bob", "carol"))
    two.run("carol", "send", "bob", SECRET)
    bob = two.start("bob", "--json", "follow")
    bob.has(event="message", name="carol", text=SECRET, n=FIRST)
    bob.process.send_signal(signal.SIGTERM)
    bob.end()

def test_a_phone_number_becomes_a_person(folder):
    node = Node(folder / "data", ["registration.provider=log"]).start()
    try:
        homes = folder / "people"
        for name, number in (("alice", "+4915112345678"), ("bob", "+4915112345679")):
            program = subprocess.Popen(
                [QUIPU, "--home", homes / name, "--json", "--name", name, "--gateway",
                 f"ws://{node.address}", "register", number], text=True,
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
            log = folder / "data" / "sms.log"
            until(lambda n=number: log.exists() and n in log.read_text(), "the code")
            code = re.findall(r"\b(\d{6})\b", [line for line in log.read_text().splitlines()
                                               if number in line][-1])[-1]
            out, errors = program.communicate(code + "\n", timeout=WAIT_S)
            assert program.returncode == 0, (out, errors)
        two = People.__new__(People)
        two.home = homes
        ctl(node, "--home", homes, "introduce", "alice", "bob")
        two.run("alice", "send", "bob", SECRET)
        two.run("bob", "--sync", "-q", "follow")
        assert SECRET in two.run("bob", "history", "alice").stdout
        # A token that is over is renewed on the way to a file.
        (folder / "plan.txt").write_text("plan")
        two.run("alice", "--file", folder / "plan.txt", "send", "bob")
        two.run("bob", "--sync", "get")
        path = homes / "bob" / "profile.json"
        profile = json.loads(path.read_text())
        over = profile["token"] = "e30.eyJleHAiOjF9.AA"
        path.write_text(json.dumps(profile))
        two.run("bob", "--output", folder / "there", "get", 1)
        assert (folder / "there" / "plan.txt").read_text() == "plan"
        assert json.loads(path.read_text())["token"] != over
    finally:
        node.kill()


def test_what_was_said_can_be_changed_by_who_said_it(node, folder):
    two = People(node, folder / "people")
    two.run("alice", "send", "bob", "see you at nine")
    two.run("bob", "--sync", "-q", "follow")
    two.run("bob", "react", "alice", "\U0001f44d")
    two.run("alice", "edit", "bob", "see you at ten")
    two.run("bob", "edit", "alice", "at midnight", want=1)    # it is not his
    two.run("alice", "send", "bob", "never mind")
    two.run("alice", "delete", "bob")
    for name, other in (("alice", "bob"), ("bob", "alice")):
        first, last = two.json(name, "--sync", "history", other)
        assert first["text"] == "see you at ten" and first["edited"], name
        assert "\U0001f44d" in (first.get("reaction"), first.get("own_reaction"))
        assert last["deleted"] and last["text"] == ""
        assert [m["text"] for m in two.json(name, "search", "TEN")] == ["see you at ten"]


def test_two_devices_of_one_account(node, folder):
    """Linked by two texts from screen to screen; then each sees what the other does."""
    two = People(node, folder / "people")
    two.run("bob", "send", "alice", "before the tablet")
    phone = two.start("alice", "--json", "link")
    phone.until(lambda events: events, "the invitation")
    tablet = two.start("tablet", "--json", "--name", "alice", "--gateway",
                       f"ws://{node.address}", "link", phone.events[0]["invitation"])
    tablet.until(lambda events: events, "the code")
    phone.type(tablet.events[0]["code"])
    phone.end()
    tablet.end()
    assert phone.events[1]["digits"] == tablet.events[1]["digits"]
    assert tablet.events[-1] == {"event": "history", "messages": 1, "complete": True}
    assert [d["current"] for d in two.json("tablet", "devices")] == [False, True]
    two.run("tablet", "contacts", "add", "bob",
            json.loads((two.home / "bob" / "profile.json").read_text())["account"])
    # Bob's list of Alice's devices is old: he meets 409, and sends the same number again.
    two.run("bob", "send", "alice", SECRET)
    two.run("alice", "send", "bob", "from the phone")
    two.run("tablet", "send", "bob", "from the tablet")
    # In the same order everywhere, whatever it is: nobody had read the others' words.
    seen = {name: [m["text"] for m in two.json(name, "--sync", "history", other)]
            for name, other in (("tablet", "bob"), ("alice", "bob"), ("bob", "alice"))}
    assert sorted(seen["alice"]) == sorted(
        ["before the tablet", SECRET, "from the phone", "from the tablet"])
    assert seen["alice"] == seen["bob"]
    # What was said before the tablet was there came with the link.
    assert seen["tablet"] == seen["bob"]
    assert [m["text"] for m in two.json("tablet", "search", "before")] == [
        "before the tablet"]
    # The tablet is lost.  Bob hears by 410 that it reads nothing any more.
    two.run("alice", "devices", "remove", 2)
    two.run("alice", "devices", "remove", 2, want=1)
    assert [d["device"] for d in two.json("alice", "devices")] == [1]
    two.run("bob", "send", "alice", "without the tablet")
    assert two.json("alice", "--sync", "history", "bob")[-1]["text"] == "without the tablet"
    assert "was removed" in two.run("tablet", "--sync", "follow", want=1).stderr
