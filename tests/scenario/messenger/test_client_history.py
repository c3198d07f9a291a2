"""Tests how the history leaves a device: by transfer to a linked device, and in a file."""

import itertools
import os
import random
import shutil
import sqlite3
from contextlib import closing

import pytest
from PIL import Image

from support import corpus
from support.client.users import GroupUsers, link, start_linking
from support.server import Node
from support.testenv import BUILD, SANITIZED

NUMBERS = (f"+4670557{i:04}" for i in itertools.count())
MESSAGES = 2000 if SANITIZED else 12000


@pytest.fixture
def node(work_dir):
    node = Node(work_dir / "data", ["registration.provider=log"]).start()
    node.args[node.args.index("127.0.0.1:0")] = node.address
    yield node
    node.finish()


def restart(node, *settings):
    node.stop()
    for setting in settings:
        node.args += ["--set", setting]
    node.start()


def timeline(users, name, *options):
    """Returns the messages with the fields that all devices of an account share."""
    shared = ("mid", "lamport", "authorName", "conversationName", "text", "edited", "deletedBy",
              "reactions")
    return [{key: event[key] for key in shared}
            for event in users.json(name, *options, "-n", 1000000, "history")
            if event["event"] == "message"]


def send_corpus(users, name, chat, n):
    lines = [" ".join(text.decode().split()) or "." for text in corpus.texts(n)]
    users.run(name, "send", chat, stdin="\n".join(lines))


def converse(users):
    """Makes Alice and Bob use every kind of message. Six remain in the timeline."""
    users.run("alice", "group", "create", "Друзья", "bob")
    for name, *command in (("alice", "send", "Друзья", "in the group"),
                           ("bob", "send", "alice", "from bob"),
                           ("alice", "react", "bob", "👍"),
                           ("alice", "reply", "bob", "a reply"),
                           ("alice", "send", "bob", "a typo"),
                           ("alice", "edit", "bob", "corrected"),
                           ("alice", "send", "bob", "regretted"),
                           ("alice", "delete", "bob"),
                           ("bob", "send", "alice", "bye")):
        users.run(name, "--sync", "follow")
        users.run(name, *command)
    users.run("alice", "--sync", "follow")


# ---- Transfer ----------------------------------------------------------------------------

def test_linked_device_shows_the_same_timeline(node, work_dir):
    users = GroupUsers(node, work_dir / "users")
    converse(users)
    expected = timeline(users, "alice")
    users.run("alice", "--ttl", "1h", "send", "bob", "disappearing")
    assert link(users, node, "alice", "tablet")["complete"]
    assert timeline(users, "tablet") == expected
    assert users.json("alice", "link", "history", 2)[-1]["complete"]
    assert timeline(users, "tablet", "--sync") == expected


@pytest.mark.skipif(not (BUILD / "quipu-image").exists(), reason="needs quipu-image")
def test_message_larger_than_a_chunk_is_transferred(node, work_dir):
    users = GroupUsers(node, work_dir / "users")
    rng, files = random.Random(1), []
    for i in range(10):
        files += ["--file", work_dir / f"{i}.png"]
        Image.frombytes("RGB", (96, 96), rng.randbytes(96 * 96 * 3)).save(files[-1])
    users.run("alice", "send", "bob", "before")
    users.run("alice", *files, "send", "bob", rng.randbytes(16000).hex())
    users.run("alice", "send", "bob", "after")
    with closing(sqlite3.connect(users.home / "alice" / "device.db")) as db:
        assert db.execute("SELECT max(length(body)) FROM messages").fetchone()[0] > 53000
    assert link(users, node, "alice", "tablet")["messages"] == 3
    assert timeline(users, "tablet") == timeline(users, "alice")


def test_transfer_stopped_by_the_storage_quota_warns_and_resumes(node, work_dir):
    users = GroupUsers(node, work_dir / "users")
    count = 12000   # in all builds, because a shorter history can arrive before the quota applies
    send_corpus(users, "alice", "bob", count)
    expected = timeline(users, "alice")
    restart(node, f"quota.storage={count * 40}")

    old, new = start_linking(users, "alice", "tablet")
    old.wait_event(event="error", error="history")
    assert b"cannot transfer the history" in old.process.stderr.read()
    old.kill()
    new.kill()
    partial = timeline(users, "tablet", "--sync")
    assert 0 < len(partial) < count and partial[-1] == expected[-1]

    # The rest is slowed down by the default write rate.
    restart(node, "quota.storage=0", "quota.write_rate=512KiB", "quota.write_burst=128KiB")
    users.run("alice", "flush")
    assert "incomplete" not in users.run("tablet", "--sync", "follow").stderr
    assert timeline(users, "tablet") == expected


# ---- Backup ------------------------------------------------------------------------------

def with_passphrase(users, name, command, path, passphrase="sésame", want=0):
    secret = users.home / "passphrase"
    secret.touch(0o600)
    secret.write_text(passphrase + "\n")
    return users.json(name, "--passphrase-file", secret, "backup", command, path, want=want)


def settings(users, name):
    return {chat["name"]: [chat[key] for key in ("pinned", "archived", "labels", "unread")]
            for chat in users.json(name, "--all", "chats")}


def test_lost_phone_is_restored_after_registering_again(node, work_dir):
    users = GroupUsers(node, work_dir / "users", names=("bob",))
    number, path = next(NUMBERS), work_dir / "alice.backup"
    users.register("alice", number)
    users.run("alice", "accept", users.account("bob"), "bob")
    users.run("bob", "accept", users.account("alice"), "alice")
    converse(users)
    for command in (("chats", "pin", "bob"), ("chats", "label", "bob", "work"),
                    ("chats", "read", "bob"), ("chats", "archive", "Друзья")):
        users.run("alice", *command)
    expected, chats = timeline(users, "alice"), settings(users, "alice")
    follower = users.start("alice", "--json", "follow")
    follower.wait_event(event="state", state="online")
    (saved,) = with_passphrase(users, "alice", "export", path)
    follower.kill()
    assert path.stat().st_mode & 0o777 == 0o600 and saved["messages"] == len(expected)

    shutil.rmtree(users.home / "alice")
    users.register("alice", number)
    # The new phone's keyboard decomposes the accent.
    (restored,) = with_passphrase(users, "alice", "import", path, "se\u0301same")
    assert restored["messages"] == len(expected)
    assert timeline(users, "alice", "--sync") == expected and settings(users, "alice") == chats

    # Restoring again neither duplicates messages nor reverts newer settings.
    users.run("alice", "chats", "pin", "bob", "off")
    users.run("alice", "chats", "label", "bob", "work", "off")
    chats = settings(users, "alice")
    assert with_passphrase(users, "alice", "import", path)[0]["messages"] == 0
    assert timeline(users, "alice") == expected and settings(users, "alice") == chats
    users.run("alice", "send", "bob", "I am back")
    assert timeline(users, "bob", "--sync")[-1]["text"] == "I am back"


def test_failed_export_or_import_changes_nothing(node, work_dir):
    users = GroupUsers(node, work_dir / "users")
    path = work_dir / "backups" / "alice"
    path.parent.mkdir()
    shutil.copytree(users.home / "alice", users.home / "empty")
    send_corpus(users, "alice", "bob", 100)
    with_passphrase(users, "alice", "export", path)
    good = path.read_bytes()

    def error(name, command, passphrase="sésame"):
        return str(with_passphrase(users, name, command, path, passphrase, want=1))
    assert "already exists" in error("alice", "export")
    assert os.listdir(path.parent) == ["alice"] and path.read_bytes() == good
    assert "passphrase is wrong" in error("empty", "import", "sesame")
    assert "export of account" in error("bob", "import")
    for data, cause in (good[:-20], "truncated"), (b"hello", "not a Quipu export"):
        path.write_bytes(data)
        assert cause in error("empty", "import")
    assert timeline(users, "empty") == []


# ---- Identity keys -----------------------------------------------------------------------

def register_pair(node, work_dir):
    """Alice and Bob are contacts, and Bob has written to Alice. Also returns their numbers."""
    users = GroupUsers(node, work_dir / "users", names=())
    numbers = {"alice": next(NUMBERS), "bob": next(NUMBERS)}
    for name, number in numbers.items():
        users.register(name, number)
    users.run("alice", "accept", users.account("bob"), "bob")
    users.run("bob", "accept", users.account("alice"), "alice")
    users.run("bob", "send", "alice", "genuine")
    users.run("alice", "--sync", "follow")
    return users, numbers


def replace_phone(users, name, number):
    """Registers the number with a new identity key, and restores the history."""
    path = users.home / f"{name}.backup"
    with_passphrase(users, name, "export", path)
    shutil.rmtree(users.home / name)
    users.register(name, number)
    with_passphrase(users, name, "import", path)


def test_new_identity_cannot_alter_the_history_of_a_linked_device(node, work_dir):
    users, numbers = register_pair(node, work_dir)
    replace_phone(users, "bob", numbers["bob"])
    assert link(users, node, "alice", "tablet")["complete"]
    for command in ("edit", "alice", "forged"), ("delete", "alice"):
        users.run("bob", *command)
        for device in "alice", "tablet":
            assert [m["text"] for m in timeline(users, device, "--sync")] == ["genuine"]


@pytest.mark.parametrize("device", ["tablet", "alice"], ids=["linked", "restored"])
def test_new_device_notices_that_a_verified_identity_has_changed(node, work_dir, device):
    users, numbers = register_pair(node, work_dir)
    users.run("alice", "safety", "bob", "verified")
    replace_phone(users, "bob", numbers["bob"])
    if device == "tablet":
        assert link(users, node, "alice", "tablet")["complete"]
    else:
        replace_phone(users, "alice", numbers["alice"])
    refused = users.run(device, "send", "bob", "secret", want=1)
    assert "safety number" in refused.stderr
    assert users.run(device, "history", "bob").stdout.count("with bob changed") == 1
    users.run(device, "safety", "bob", "verified")
    users.run(device, "send", "bob", "checked")
    assert timeline(users, "bob", "--sync")[-1]["text"] == "checked"


def test_linked_device_cannot_verify_a_contact_for_the_primary(node, work_dir):
    users, _ = register_pair(node, work_dir)
    link(users, node, "alice", "tablet")
    users.run("tablet", "safety", "bob", "verified")
    users.run("tablet", "link", "history", 1)
    users.run("alice", "-q", "--sync", "follow")
    verified = {name: users.json(name, "safety", "bob")[-1]["verified"]
                for name in ("alice", "tablet")}
    assert verified == {"alice": False, "tablet": True}
