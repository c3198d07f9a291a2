"""Tests the device database through `quipu`: restored copies, corrupt rows, the removal of old keys
from its files, quipu-dump, and the versions of its formats."""

import contextlib
import shutil
import sqlite3

import pytest

from support.client.users import GroupUsers, Users
from support.programs import ctl, json_lines, run
from support.server import Node
from support.testenv import BUILD, ROOT
from support.waiting import until

SESSIONS, SENDER_KEYS = 4, 11    # tables of the key store


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    instance = Node(tmp_path_factory.mktemp("store") / "data", ["shards.count=8"]).start()
    yield instance
    instance.finish()


def sql(users, name, statement, *parameters):
    with contextlib.closing(sqlite3.connect(users.home / name / "device.db")) as db, db:
        return db.execute(statement, parameters).fetchall()


def texts(users, name):
    return [e["text"] for e in users.json(name, "--sync", "history")
            if e["event"] == "message" and "text" in e]


def restore(users, name, copy):
    shutil.rmtree(users.home / name)
    shutil.copytree(copy, users.home / name)


def check_sends_nothing(users, to):
    for stdin in "late1\nlate2\nlate3\nlate4\n", "late5\n":
        assert "older copy" in users.run("alice", "send", to, stdin=stdin, want=1).stderr
    assert [text for text in texts(users, to) if text.startswith("late")] == []


# ---- Restored copies ---------------------------------------------------------------------

def test_restored_copy_stops_although_the_original_wrote_to_another_shard(node, work_dir):
    peers = "bob", "carol", "dave", "erin"
    users = Users(node, work_dir / "users", names=("alice", *peers))
    shard = {peer: users.json("alice", "send", peer, "one")[-1]["shard"] for peer in peers}
    other = max(peers[1:], key=lambda peer: shard[peer] != shard["bob"])
    shutil.copytree(users.home / "alice", work_dir / "copy")
    users.run("alice", "send", other, stdin="two\nthree\n")
    restore(users, "alice", work_dir / "copy")
    check_sends_nothing(users, "bob")


def test_copy_of_a_running_device_does_not_pipeline_past_a_conflict(node, work_dir):
    users = Users(node, work_dir / "users")
    users.run("alice", "send", "bob", "zero")
    chat = users.start("alice", "--json", "chat", "bob")
    for text in "one", "two", "three":
        chat.type(text)
        chat.wait_acknowledged(text=text)
        if text == "one":
            sql(users, "alice", "VACUUM INTO ?", str(work_dir / "device.db"))
    chat.kill()
    for path in (users.home / "alice").glob("device.db*"):
        path.unlink()
    shutil.copy(work_dir / "device.db", users.home / "alice")
    sql(users, "alice", "PRAGMA journal_mode = WAL")
    check_sends_nothing(users, "bob")


# ---- Corrupt rows ------------------------------------------------------------------------

def test_device_opens_with_any_one_row_corrupt(node, work_dir):
    """Damages the rows one after the other, each after the device has repaired the previous."""
    users = GroupUsers(node, work_dir / "users")
    users.run("alice", "group", "create", "team", "bob")
    for name, to in ("alice", "bob"), ("bob", "alice"), ("alice", "team"), ("bob", "team"):
        texts(users, name)
        users.run(name, "send", to, f"early {name} {to}")
    early = texts(users, "alice")
    # A member's key is requested only after 10 s, so test_row_repair.c covers that table.
    for key in sql(users, "alice", "SELECT tbl, id, sub FROM key_store WHERE tbl <> ?",
                   SENDER_KEYS):
        sql(users, "alice", "UPDATE key_store SET data = randomblob(length(data)) "
            "WHERE (tbl, id, sub) = (?, ?, ?)", *key)
        assert "corrupt record" in users.run("alice", "--sync", "history").stderr, key
    sql(users, "alice", "UPDATE counters SET data = x'04' WHERE copy = 0")
    sql(users, "alice", "UPDATE value SET data = x'00' WHERE id = 0")
    assert texts(users, "alice") == early
    for name, to in ("alice", "bob"), ("bob", "alice"), ("alice", "team"), ("bob", "team"):
        users.run(name, "send", to, f"late {name} {to}")
    until(lambda: [len(texts(users, name)) for name in ("alice", "bob")] == [8, 8], "all messages")


def test_corrupt_outbox_entry_fails_alone_and_is_found_by_dump(node, work_dir):
    users = Users(node, work_dir / "users")
    users.gateways("alice", ["ws://127.0.0.1:1"])
    sender = users.start("alice", "--json", "chat", "bob")
    for text in "one", "two", "three":
        sender.type(text)
    until(lambda: len(sql(users, "alice", "SELECT * FROM outbox")) == 3, "the outbox")
    sender.kill()
    dump = [BUILD / "quipu-dump", "--json", users.home / "alice"]
    assert json_lines(run(dump).stdout)[-1]["outbox"] == 3

    sql(users, "alice", "UPDATE outbox SET entry = x'01' WHERE id = 2")
    assert "checksum does not match" in run(dump, want=1).stdout
    users.gateways("alice", [f"ws://{node.address}"])
    users.run("alice", "send", "bob", "four")
    assert [e["delivery"] for e in users.json("alice", "history")
            if e["text"] == "two"] == ["rejected"]
    assert texts(users, "bob") == ["one", "three", "four"]


# ---- Deletion ----------------------------------------------------------------------------

def test_old_sessions_leave_the_files_of_a_running_client(node, work_dir):
    users = Users(node, work_dir / "users")
    chat = users.start("alice", "--json", "chat", "bob")
    sessions = []
    for text in map(str, range(10)):
        chat.type(text)
        chat.wait_acknowledged(text=text)
        sessions += sql(users, "alice", "SELECT data FROM key_store WHERE tbl = ?", SESSIONS)[0]

    def remaining():
        raw = b"".join(path.read_bytes() for path in (users.home / "alice").glob("device.db*"))
        return [session for session in sessions if session[:32] in raw]

    until(lambda: remaining() == sessions[-1:], "the scrub")
    # The session with a recipient who never replies does not grow.
    assert len(sessions[-1]) == len(sessions[1])
    chat.end()


# ---- Format versions ---------------------------------------------------------------------

def test_directory_of_another_version_keeps_its_server(node, work_dir):
    users = Users(node, work_dir / "users", names=("alice",))
    profile = users.home / "alice/profile.json"
    before, token = profile.read_text(), users.token("alice")
    sql(users, "alice", "PRAGMA user_version = 99")
    other = "--gateway", "ws://127.0.0.1:1"
    for result in (ctl(node, "invite", "--home", users.home, *other, "alice", want=1),
                   users.run("alice", "login", "--name", "a", "--token", token, *other, want=1)):
        assert "format version 99" in result.stderr
    assert profile.read_text() == before


def test_golden_export_is_imported_in_full_and_other_versions_not_at_all(node, work_dir):
    """The file has every type of timeline record. Readers skip unknown types, so a change that
    breaks this test needs a new version in client/history/export_stream.c."""
    golden = ROOT / "tests/golden/format/history-export.bin"
    account = node.admin("account-add", id="00000000000000a1")["id"]
    token = node.token(account, node.admin("device-add", account=account)["device"])
    users = Users(node, work_dir / "users", names=())
    users.run("alice", "login", "--name", "alice", "--gateway", f"ws://{node.address}",
              "--token", token)
    (work_dir / "passphrase").write_text("golden passphrase\n")
    command = "backup", "import", "--passphrase-file", work_dir / "passphrase"
    data, other = bytearray(golden.read_bytes()), work_dir / "other"
    for version in 3, 5:
        data[11] = version
        other.write_bytes(data)
        assert f"format version {version}" in users.run("alice", *command, other, want=1).stderr
    assert users.json("alice", "history") == []
    users.run("alice", *command, golden)
    history = users.run("alice", "history").stdout
    for text in "two (edited)", "[deleted]", "1 hour", "team: you created the group with robert":
        assert text in history
