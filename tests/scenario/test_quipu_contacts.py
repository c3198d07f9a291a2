"""How people deal with each other, as `quipu` shows it: strangers, answers; and a number
that its owner has locked."""

import json
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from lib.checked import BUILD
from lib.phones import Phone, call, codes_of, text
from lib.server import Node, until
from lib.terminal import Terminal
from test_quipu import People, run


def account(people, name):
    return people.json(name, "whoami")[0]["account"]


@pytest.fixture
def met(node, folder):
    """Alice and Bob, who know each other, and Eve, who knows only Alice's number."""
    us, them = People(node, folder / "us"), People(node, folder / "them", ("eve",))
    return us, them, account(us, "alice"), account(them, "eve")


def conversation(people, name, *args):
    return {c["account"]: c for c in people.json(name, "chats", *args)}


def test_a_stranger_asks_and_is_let_in(met):
    us, them, alice, eve = met
    them.run("eve", "send", alice, "it is me")
    us.run("bob", "send", "alice", "lunch?")
    shown = us.run("alice", "--sync", "chats")
    assert f"{eve}" in shown.stdout and "[message request]" in shown.stdout
    assert "it is me" not in shown.stdout and "quipu accept" in shown.stderr
    talks = conversation(us, "alice")
    assert [talks[who]["request"] for who in (eve, account(us, "bob"))] == [True, False]
    said = us.run("alice", "history").stdout
    assert f"{eve} (message request): it is me" in said and "bob: lunch?" in said
    assert "contact needs a name" in us.run("alice", "accept", eve, want=2).stderr
    assert us.json("alice", "accept", eve, "evelyn") == [
        {"event": "contact", "account": eve, "name": "evelyn", "status": "accepted"}]
    assert "evelyn: it is me" in us.run("alice", "history").stdout
    assert not conversation(us, "alice")[eve]["request"]
    them.run("eve", "send", alice, "thanks")
    thanks, = [m for m in us.json("alice", "--sync", "history") if m["text"] == "thanks"]
    assert "request" not in thanks


def test_who_is_answered_is_let_in(met):
    us, them, alice, eve = met
    them.run("eve", "send", alice, "one")
    follow = us.run("alice", "--sync", "follow")
    assert "(message request): one" in follow.stdout and f"accept {eve}" in follow.stderr
    us.run("alice", "send", eve, "who is this?")
    assert not any("request" in m for m in us.json("alice", "history"))


def test_who_is_blocked_is_not_heard(met):
    us, them, alice, eve = met
    assert "No blocked contacts" in us.run("bob", "block").stderr
    them.run("eve", "send", alice, "one")
    us.run("alice", "--sync", "chats")
    us.run("alice", "block", eve)
    assert [b["account"] for b in us.json("alice", "block")] == [eve]
    assert "[blocked]" in us.run("alice", "chats").stdout
    assert "1 sent" in them.run("eve", "send", alice, "two").stdout
    us.run("alice", "unblock", eve)
    assert not conversation(us, "alice")[eve]["blocked"]
    them.run("eve", "send", alice, "three")
    came = us.json("alice", "--sync", "history", eve)
    assert [m["text"] for m in came] == ["one", "three"]
    assert came[-1]["request"]
    # Another device learns it with --sync: here a profile that has forgotten.
    us.run("alice", "block", "bob")
    path = us.home / "alice/profile.json"
    path.write_text(path.read_text().replace('"blocked"', '"forgotten"'))
    bob = account(us, "bob")
    assert not conversation(us, "alice")[bob]["blocked"]
    assert conversation(us, "alice", "--sync")[bob]["blocked"]


def test_no_group_takes_the_name_of_a_person(met):
    us, them, alice, eve = met
    them.run("eve", "group", "create", "carol", alice)
    us.run("alice", "-q", "--sync", "follow")
    assert "no contact named" in us.run("alice", "send", "carol", "a secret", want=1).stderr
    us.run("alice", "send", "carol-group", "who are you?")
    # What Bob calls so may have the name, until she knows a Carol.
    us.run("bob", "group", "create", "carol", "alice")
    us.run("alice", "-q", "--sync", "follow")
    before = us.json("alice", "contacts")[0]["contacts"]
    us.run("alice", "contacts", "add", "carol", eve)
    after = us.json("alice", "contacts")[0]["contacts"]
    assert after == before | {"carol": eve, "carol-group-2": before["carol"]}
    us.run("alice", "contacts", "add", "carol-group", eve)
    assert us.json("alice", "contacts")[0]["contacts"] == after | {
        "carol-group": eve, "carol-group-3": after["carol-group"]}


def test_a_strangers_group_does_not_hear_who_reads(met):
    us, them, alice, eve = met
    them.run("eve", "group", "create", "trip", alice)
    them.run("eve", "send", "trip", "anybody?")
    us.run("alice", "-q", "--sync", "follow")

    def readers():
        first = next(m for m in them.json("eve", "--sync", "history", "trip")
                     if m.get("text") == "anybody?")
        return first.get("read_by", [])
    chat = us.start("alice", "--json", "chat", "trip-group")
    chat.has(event="message", text="anybody?")
    them.run("eve", "send", "trip", "hello?")
    chat.has(event="message", text="hello?")
    chat.type("who is this?")
    chat.has(event="message", text="who is this?", state="acked")
    chat.end()
    assert not readers()
    # She has written there.
    chat = us.start("alice", "--json", "chat", "trip-group")
    until(lambda: readers() == [alice], "the group is told")
    chat.end()


def test_a_stranger_sets_no_timer(met):
    us, them, alice, eve = met
    for accepted, seconds in ((False, 0), (True, 604800)):
        if accepted:
            us.run("alice", "accept", eve, "evelyn")
        them.run("eve", "timer", alice, "1w")
        us.run("alice", "-q", "--sync", "follow")
        assert us.json("alice", "timer", eve)[0]["timer"] == seconds


def test_a_chat_with_a_stranger(met):
    us, them, alice, eve = met
    them.run("eve", "send", alice, "hello")
    us.run("alice", "--sync", "chats")
    chat = Terminal(us.args("alice", "chat", eve))
    chat.shows("[connected]", chat.shows("/accept NAME"))
    assert f"{eve} (message request): hello" in chat.text()
    chat.type("/block")
    chat.shows(f"[{eve} is blocked")
    them.run("eve", "send", alice, "lost")
    # A name that was given meanwhile, in another window, stays.
    us.run("alice", "contacts", "add", "someone", "00000000000000aa")
    chat.type("/accept")
    chat.type("/accept evelyn")
    chat.shows("[evelyn can now message you.]", chat.shows("contact needs a name"))
    them.run("eve", "send", alice, "heard")
    chat.shows("evelyn: heard")
    chat.type("/quit")
    chat.end()
    assert "lost" not in chat.text()
    assert us.json("alice", "contacts")[0]["contacts"] == {
        "bob": account(us, "bob"), "evelyn": eve, "someone": "00000000000000aa"}


def test_what_a_chat_renewed_meanwhile_stays(folder):
    """The secret for the next token is good once: an older one locks the device out."""
    path = folder / "profile.json"
    claims = text(json.dumps({"exp": int(time.time()) + 600}).encode())

    class Gateway(BaseHTTPRequestHandler):
        def do_PUT(self):
            path.write_text(path.read_text().replace("first", "second"))
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_):
            pass
    server = HTTPServer(("127.0.0.1", 0), Gateway)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        path.write_text(json.dumps({
            "version": 1, "name": "alice", "account": "0000000000000001", "device": 1,
            "token": f"x.{claims}.x", "refresh": "first", "contacts": {},
            "gateways": [f"ws://127.0.0.1:{server.server_port}"]}))
        run([str(BUILD / "quipu"), "--home", str(folder), "block", "00000000000000aa"])
    finally:
        server.shutdown()
        server.server_close()
    after = json.loads(path.read_text())
    assert after["blocked"] == ["00000000000000aa"] and after["refresh"] == "second"


def test_an_answer_names_what_it_answers(node, folder):
    us = People(node, folder / "people")
    us.run("alice", "send", "bob", "Who drives?")
    us.run("alice", "send", "bob", "And when?")
    first, second = us.json("bob", "--sync", "history")
    us.run("bob", "reply", "alice", "At nine")
    us.run("bob", "--message", first["mid"][:8], "reply", "alice", "I do")
    came = us.run("alice", "--sync", "follow").stdout
    assert 'bob, replying to "And when?": At nine' in came
    assert 'bob, replying to "Who drives?": I do' in came
    shown = us.run("alice", "history").stdout
    assert 'bob, replying to "And when?": At nine' in shown
    assert 'bob, replying to "Who drives?": I do' in shown
    assert 'me, replying to "Who drives?": I do' in us.run("bob", "history").stdout
    answers = [m.get("reply_to") for m in us.json("alice", "history")]
    assert answers == [None, None, second["mid"], first["mid"]]
    refused = us.run("bob", "--message", "ffff", "reply", "alice", "what?", want=1)
    assert "no such message" in refused.stderr


# Argon2id of "2580" as docs/reference/protocol.md has it, by python3-cryptography.
SALT = bytes(range(16))
LOCK = bytes.fromhex("6cea9575ba69ea9a1f7df6c1989abdcc844c412eb1666473e3a62c7fa14b4e77")


def test_a_locked_number_wants_its_pin(folder):
    node = Node(folder / "data", ["registration.provider=log"]).start()
    try:
        code = codes_of(node)
        phone = Phone("+4915112345678", code).register(node.address)
        assert phone.signed(node.address, "PUT", "/v1/accounts/me/lock",
                            {"salt": text(SALT), "lock": text(LOCK)}).status == 204

        def quipu(home, *args):
            if "register" in args:
                args += ("--name", "carol", "--gateway", f"ws://{node.address}")
            return [str(BUILD / "quipu"), "--home", str(folder / home), *args]
        new = Terminal(quipu("new", "register", phone.number))
        new.shows("Enter the code sent to ")
        new.type(code(phone.number))
        new.shows("PIN: ", new.shows("This number has a registration lock"))
        new.type("0852")
        new.shows("PIN: ", new.shows("Incorrect PIN"))
        new.type("2580")
        new.shows(f"Registered as carol (account {phone.account}")
        new.end()
        assert "2580" not in new.text()    # whoever looks over a shoulder

        new = Terminal(quipu("new", "lock"))
        new.shows("New PIN: ")
        new.type("bridge7")
        new.shows("Confirm PIN: ")
        new.type("bridge7")
        new.shows("Registration lock is on")
        new.end()
        (folder / "pin").write_text("bridge7\n")
        again = Terminal(quipu("again", "--pin-file", str(folder / "pin"), "register",
                               phone.number))
        again.shows("Enter the code sent to ")
        again.type(code(phone.number))
        again.shows(f"Registered as carol (account {phone.account}")
        again.end()
        assert json.loads(run(quipu("again", "--json", "lock", "off")).stdout) == {
            "event": "lock", "on": False}
    finally:
        node.finish()
