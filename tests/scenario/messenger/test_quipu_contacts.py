"""Tests message requests, blocking, replies and the registration lock through the terminal
client."""

import json
import sqlite3

import pytest

from support.api.http_client import call
from support.api.keyring import b64
from support.api.phones import Phone, code_reader
from support.client.users import GroupUsers, Users, link, read_by
from support.host.terminal import Terminal
from support.mocks.proxy import Proxy
from support.programs import ctl, run
from support.server import Node
from support.testenv import BUILD
from support.waiting import until


def account(users, name):
    return users.json(name, "whoami")[0]["account"]


@pytest.fixture
def contacts(node, work_dir):
    """Alice and Bob are contacts. Eve is a non-contact who has only Alice's account ID.

    Returns the Users of Alice and Bob, the Users of Eve, and the IDs of Alice and Eve."""
    users = GroupUsers(node, work_dir / "us")
    outsiders = GroupUsers(node, work_dir / "them", ("eve",))
    return users, outsiders, account(users, "alice"), account(outsiders, "eve")


def conversations(users, name, *args):
    return {c["id"]: c for c in users.json(name, "chats", *args)}


def test_message_request_from_a_non_contact_can_be_accepted(contacts):
    users, outsiders, alice, eve = contacts
    outsiders.run("eve", "send", alice, "it is me")
    users.run("bob", "send", "alice", "lunch?")
    output = users.run("alice", "--sync", "chats")
    assert f"{eve}" in output.stdout and "[message request]" in output.stdout
    assert "it is me" not in output.stdout and "quipu accept" in output.stderr
    chats = conversations(users, "alice")
    assert [chats[peer]["request"] for peer in (eve, account(users, "bob"))] == [True, False]
    history = users.run("alice", "history").stdout
    assert f"~eve ({eve}) (message request): it is me" in history
    assert "bob: lunch?" in history
    assert f"~eve ({eve}) can now message you" in users.run("alice", "accept", eve).stdout
    assert not conversations(users, "alice")[eve]["request"]
    assert users.json("alice", "accept", eve, "evelyn") == [
        {"event": "contact", "account": eve, "name": "evelyn", "status": "accepted"}]
    assert "evelyn: it is me" in users.run("alice", "history").stdout
    assert not conversations(users, "alice")[eve]["request"]
    outsiders.run("eve", "send", alice, "thanks")
    thanks, = [m for m in users.json("alice", "--sync", "history") if m["text"] == "thanks"]
    assert not thanks["request"]


def forget_sessions(users, name):
    database, = (users.home / name).glob("*.db")
    connection = sqlite3.connect(database)
    with connection:
        connection.execute("DELETE FROM key_store WHERE tbl = 4")
    connection.close()


def test_undecryptable_request_is_answered_only_after_acceptance(node, contacts):
    users, outsiders, alice, eve = contacts
    outsiders.run("eve", "send", alice, "one")
    users.run("alice", "--sync", "chats")
    forget_sessions(users, "alice")
    texts = [f"lost {i}" for i in range(12)]
    outsiders.run("eve", "send", alice, stdin="\n".join(texts))
    assert "if you accept" in users.run("alice", "--sync", "history").stdout
    listed = call(node.address, "GET", "/v1/contacts", token=users.token("alice")).json
    assert eve not in [c["account"] for c in listed["contacts"]]
    inbox = call(node.address, "GET", "/v1/sync?cursor=0&limit=500", token=outsiders.token("eve"))
    assert alice not in [record["from"] for record in inbox.json["items"]]

    users.run("alice", "accept", eve, "evelyn")
    users.run("alice", "--sync", "chats")
    outsiders.run("eve", "--sync", "chats")
    assert [m["text"] for m in users.json("alice", "--sync", "history")] == ["one", *texts]


def test_first_message_of_an_erased_account_names_the_cause(node, contacts):
    users, outsiders, alice, eve = contacts
    outsiders.run("eve", "send", alice, "goodbye")
    ctl(node, "account", "erase", eve, "--permanent")
    until(lambda: not call(node.address, "GET", f"/v1/transparency/search?label=account:{eve}",
                           token=users.token("bob"))["lists"], "the erasure in the key log")
    output = users.run("alice", "--sync", "history")
    assert "account no longer exists" in output.stdout and not output.stderr.count("decrypt")


def test_replying_accepts_a_message_request(contacts):
    users, outsiders, alice, eve = contacts
    outsiders.run("eve", "send", alice, "one")
    follow = users.run("alice", "--sync", "follow")
    assert "(message request): one" in follow.stdout and f"accept {eve}" in follow.stderr
    users.run("alice", "send", eve, "who is this?")
    assert not any(m["request"] for m in users.json("alice", "history"))


def test_messages_from_a_blocked_account_are_dropped(contacts):
    users, outsiders, alice, eve = contacts
    assert "No blocked contacts" in users.run("bob", "block").stderr
    outsiders.run("eve", "send", alice, "one")
    users.run("alice", "--sync", "chats")
    users.run("alice", "block", eve)
    assert [b["account"] for b in users.json("alice", "block")] == [eve]
    assert "[blocked]" in users.run("alice", "chats").stdout
    assert "1 sent" in outsiders.run("eve", "send", alice, "two").stdout
    users.run("alice", "unblock", eve)
    assert not conversations(users, "alice")[eve]["blocked"]
    outsiders.run("eve", "send", alice, "three")
    received = users.json("alice", "--sync", "history", eve)
    assert [m["text"] for m in received] == ["one", "three"]
    assert received[-1]["request"]
    # --sync fetches the block list, which another device may have changed.
    bob = account(users, "bob")
    assert call(users.node.address, "PUT", f"/v1/contacts/{bob}", {"blocked": True},
                users.token("alice")).status == 204
    assert not conversations(users, "alice")[bob]["blocked"]
    assert conversations(users, "alice", "--sync")[bob]["blocked"]


def test_group_name_cannot_shadow_a_contact_name(contacts):
    users, outsiders, alice, eve = contacts
    outsiders.run("eve", "group", "create", "carol", alice)
    users.run("alice", "-q", "--sync", "follow")
    assert "no contact named" in users.run("alice", "send", "carol", "a secret", want=1).stderr
    users.run("alice", "send", "carol-group", "who are you?")
    # A group of her contact Bob may use the name until she adds a contact called carol.
    users.run("bob", "group", "create", "carol", "alice")
    users.run("alice", "-q", "--sync", "follow")

    def groups():
        return {g["name"]: g["id"] for g in users.json("alice", "group", "list")}
    before = groups()
    assert set(before) == {"carol", "carol-group"}
    users.run("alice", "contacts", "add", "carol", eve)
    assert groups() == {"carol-group": before["carol-group"], "carol-group-2": before["carol"]}
    users.run("alice", "contacts", "add", "carol-group", "00000000000000aa")
    assert set(groups()) == {"carol-group-2", "carol-group-3"}
    assert users.json("alice", "contacts")[0]["contacts"] == {
        "bob": account(users, "bob"), "carol": eve, "carol-group": "00000000000000aa"}


def test_group_of_a_non_contact_gets_no_read_receipts(contacts):
    users, outsiders, alice, eve = contacts
    outsiders.run("eve", "group", "create", "trip", alice)
    outsiders.run("eve", "send", "trip", "anybody?")
    users.run("alice", "-q", "--sync", "follow")

    def readers():
        return {m["text"]: read_by(m) for m in outsiders.json("eve", "--sync", "history", "trip")
                if read_by(m)}
    chat = users.start("alice", "--json", "chat", "trip-group")
    chat.wait_event(event="message", text="anybody?")
    outsiders.run("eve", "send", "trip", "hello?")
    chat.wait_event(event="message", text="hello?")
    until(lambda: not any(c["unread"] for c in users.json("alice", "chats")), "the read marks")
    chat.type("who is this?")
    chat.wait_acknowledged(text="who is this?")
    chat.end()
    assert not readers()
    # Alice has now written to the group, which accepts it.
    outsiders.run("eve", "send", "trip", "it is me")
    chat = users.start("alice", "--json", "chat", "trip-group")
    until(lambda: readers() == {"it is me": [alice]}, "the read receipt")
    chat.end()


def test_no_device_sends_or_shows_read_receipts_while_they_are_off(node, contacts):
    users = contacts[0]
    link(users, node, "alice", "tablet")

    def delivery(sender, reader, peer, text):
        """Returns the state of a message once its reader has sent all receipts."""
        users.run(sender, "send", "bob" if peer == "alice" else "alice", text)
        chat = users.start(reader, "--json", "chat", peer)
        chat.wait_event(event="message", text=text)
        until(lambda: not any(c["unread"] for c in users.json(reader, "chats")), "the read mark")
        chat.end()
        users.run(reader, "-q", "--sync", "follow")
        users.run(reader, "flush")
        return until(lambda: [m["delivery"] for m in users.json(sender, "--sync", "history")
                              if m["text"] == text and m["delivery"] != "sent"], "a receipt")[0]

    users.run("alice", "settings", "receipts", "off")
    assert delivery("bob", "tablet", "bob", "not reported") == "delivered"
    assert delivery("alice", "bob", "alice", "not shown") == "delivered"
    # Neither the server's copy nor a change of another setting turns them on.
    assert call(node.address, "PUT", "/v1/settings", {"receipts": True},
                users.token("alice")).status == 204
    assert not users.json("tablet", "settings", "presence", "off")[0]["receipts"]
    assert delivery("bob", "tablet", "bob", "still not reported") == "delivered"
    users.run("alice", "settings", "receipts", "on")
    assert delivery("bob", "tablet", "bob", "reported") == "read"
    assert delivery("alice", "bob", "alice", "shown") == "read"
    users.run("alice", "settings", "receipts", "off")
    assert not users.json("tablet", "settings")[0]["receipts"]


def test_change_of_a_setting_keeps_a_simultaneous_change_of_another(node, contacts):
    users = contacts[0]
    proxy, token = Proxy(node.address), users.token("alice")

    def change_between_get_and_put(path):
        if path == "/v1/settings" and proxy.paths.count(path) == 2:
            call(node.address, "PUT", path, {"requests": False}, token)

    proxy.on_request = change_between_get_and_put
    users.gateways("alice", [f"ws://{proxy.address}"])
    [shown] = users.json("alice", "settings", "presence", "off")
    proxy.close()
    assert not shown["presence"] and not shown["requests"]


def test_non_contact_cannot_set_the_disappearing_message_timer(contacts):
    users, outsiders, alice, eve = contacts
    for accepted, seconds in ((False, 0), (True, 604800)):
        if accepted:
            users.run("alice", "accept", eve, "evelyn")
        outsiders.run("eve", "timer", alice, "1w")
        users.run("alice", "-q", "--sync", "follow")
        assert users.json("alice", "timer", eve)[0]["timerS"] == seconds


def test_block_and_accept_inside_a_chat(contacts):
    users, outsiders, alice, eve = contacts
    outsiders.run("eve", "send", alice, "hello")
    users.run("alice", "--sync", "chats")
    chat = Terminal(users.args("alice", "chat", eve))
    chat.expect("[connected]", chat.expect("/accept [NAME]"))
    assert f"~eve ({eve}) (message request): hello" in chat.text()
    chat.type("/block")
    chat.expect(f"[~eve ({eve}) is blocked")
    outsiders.run("eve", "send", alice, "lost")
    # The chat must not overwrite a contact that another process adds in the meantime.
    users.run("alice", "contacts", "add", "someone", "00000000000000aa")
    chat.type("/accept")
    chat.expect(f"[~eve ({eve}) can now message you.]")
    chat.type("/accept evelyn")
    chat.expect("[evelyn can now message you.]")
    outsiders.run("eve", "send", alice, "delivered")
    chat.expect("evelyn: delivered")
    chat.type("/quit")
    chat.end()
    assert "lost" not in chat.text()
    assert users.json("alice", "contacts")[0]["contacts"] == {
        "bob": account(users, "bob"), "evelyn": eve, "someone": "00000000000000aa"}


def test_contact_changes_do_not_rewrite_the_profile_file(contacts):
    """Writing back an old copy would undo a concurrent change, such as a new token."""
    users, _, _, eve = contacts
    path = users.home / "alice/profile.json"
    before = path.stat().st_ino, path.read_text()
    users.run("alice", "contacts", "add", "evelyn", eve)
    users.run("alice", "block", "evelyn")
    assert (path.stat().st_ino, path.read_text()) == before


def test_reply_quotes_the_original_message(node, work_dir):
    users = Users(node, work_dir / "users")
    users.run("alice", "send", "bob", "Who drives?")
    users.run("alice", "send", "bob", "And when?")
    first, second = users.json("bob", "--sync", "history")
    users.run("bob", "reply", "alice", "At nine")
    users.run("bob", "--message", first["mid"][:8], "reply", "alice", "I do")
    received = users.run("alice", "--sync", "follow").stdout
    assert 'bob, replying to "And when?": At nine' in received
    assert 'bob, replying to "Who drives?": I do' in received
    output = users.run("alice", "history").stdout
    assert 'bob, replying to "And when?": At nine' in output
    assert 'bob, replying to "Who drives?": I do' in output
    assert 'me, replying to "Who drives?": I do' in users.run("bob", "history").stdout
    reply_targets = [m["target"] and m["target"]["mid"] for m in users.json("alice", "history")]
    assert reply_targets == [None, None, second["mid"], first["mid"]]
    used = {m["mid"][:4] for m in users.json("bob", "history")}
    unused = min({f"fff{digit}" for digit in range(10)} - used)
    rejected = users.run("bob", "--message", unused, "reply", "alice", "what?", want=1)
    assert "no such message" in rejected.stderr


# Argon2id of the PIN "2580" (docs/reference/protocol.md), computed with python3-cryptography.
SALT = bytes(range(16))
LOCK = bytes.fromhex("6cea9575ba69ea9a1f7df6c1989abdcc844c412eb1666473e3a62c7fa14b4e77")


def test_registering_a_locked_number_requires_the_pin(work_dir):
    node = Node(work_dir / "data", ["registration.provider=log"]).start()
    try:
        code = code_reader(node)
        phone = Phone("+4915112345678", code).register(node.address)
        assert phone.signed(node.address, "PUT", "/v1/accounts/me/lock",
                            {"salt": b64(SALT), "lock": b64(LOCK)}).status == 200

        def quipu(home, *args):
            if "register" in args:
                args += ("--name", "carol", "--gateway", f"ws://{node.address}")
            return [str(BUILD / "quipu"), "--home", str(work_dir / home), *args]
        terminal = Terminal(quipu("new", "register", phone.number))
        terminal.expect("Enter the code sent to ")
        terminal.type(code(phone.number))
        terminal.expect("PIN: ", terminal.expect("registration lock"))
        terminal.type("0852")
        terminal.expect("PIN: ", terminal.expect("Incorrect PIN"))
        terminal.type("2580")
        terminal.expect(f"Registered as carol (account {phone.account}")
        terminal.end()
        assert "2580" not in terminal.text()    # the PIN is not echoed

        terminal = Terminal(quipu("new", "lock"))
        terminal.expect("New PIN: ")
        terminal.type("bridge7")
        terminal.expect("Confirm PIN: ")
        terminal.type("bridge7")
        terminal.expect("Registration lock is on")
        terminal.end()
        (work_dir / "pin").write_text("bridge7\n")
        second_terminal = Terminal(quipu("again", "--pin-file", str(work_dir / "pin"), "register",
                                         phone.number))
        second_terminal.expect("Enter the code sent to ")
        second_terminal.type(code(phone.number))
        second_terminal.expect(f"Registered as carol (account {phone.account}")
        second_terminal.end()
        assert json.loads(run(quipu("again", "--json", "lock", "off")).stdout) == {
            "event": "lock", "on": False}
    finally:
        node.finish()
