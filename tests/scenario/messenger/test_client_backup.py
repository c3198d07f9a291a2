"""Tests the automatic backup: a new device takes the place of a lost one."""

import base64
import itertools
import os
import shutil
import signal
import sqlite3
import threading
from contextlib import closing

import pytest

from support import corpus
from support.api.http_client import call
from support.api.phones import code_reader
from support.api.tus import Upload
from support.client.users import GroupUsers, Program, link, security_alerts, transfer_primary
from support.host.shim import Shim
from support.host.terminal import Terminal
from support.mocks.proxy import Proxy
from support.server import Node
from support.waiting import until

NUMBERS = (f"+4670558{i:04}" for i in itertools.count())
SETTINGS = ["registration.provider=log", "registration.number_codes=100", "media.gc_interval=1s"]


class Account:
    """Alice, who has a phone number, and her contact Bob."""

    def __init__(self, node, work_dir):
        self.node, self.work_dir, self.number = node, work_dir, next(NUMBERS)
        self.users = GroupUsers(node, work_dir / "users", names=("bob",))
        self.run, self.json = self.users.run, self.users.json
        self.users.register("alice", self.number)
        self.run("alice", "accept", self.users.account("bob"), "bob")
        self.run("bob", "accept", self.users.account("alice"), "alice")

    def turn_on(self, action="on"):
        return self.json("alice", "backup", action)[0]["key"]

    def status(self, name, *action):
        return self.json(name, "backup", *action)[-1]

    def offer(self, name):
        """Registers the number up to the question for the recovery key."""
        terminal = Terminal(self.users.args(name, "--name", "typed", "--gateway",
                                            f"ws://{self.node.address}", "register", self.number))
        terminal.expect("Enter the code sent to ")
        terminal.type(code_reader(self.node)(self.number))
        terminal.expect("This number has a backup.")
        return terminal

    def choose(self, name, key):
        """Continues up to the last question, before which nothing changes on the server."""
        terminal = self.offer(name)
        terminal.type(key)
        terminal.expect("Restore it")
        return terminal

    def restore(self, name, key, want=0):
        terminal = self.choose(name, key)
        terminal.type("y")
        terminal.end(want)
        return terminal.text()

    def timeline(self, name, *options):
        shared = ("mid", "lamport", "author", "conversationName", "text", "edited", "deletedBy",
                  "reactions", "timeMs")
        return [{key: event[key] for key in shared}
                for event in self.json(name, *options, "-n", 1000000, "history")
                if event["event"] == "message"]

    def texts(self, name):
        return [message["text"] for message in self.timeline(name, "--sync")]

    def send_corpus(self, n):
        lines = [" ".join(text.decode().split()) or "." for text in corpus.texts(n)]
        self.run("alice", "send", "bob", stdin="\n".join(lines))

    def send_noise(self, name, n):
        """Sends `n` messages, each of which takes 15 KB in a backup."""
        lines = (base64.b64encode(os.urandom(15_000)).decode() for _ in range(n))
        self.run(name, "send", self.users.account("bob"), stdin="\n".join(lines))

    def send_file(self, name, size):
        path = self.work_dir / name
        path.write_bytes(os.urandom(size))
        self.run("alice", "send", "--file", path, "bob")
        return path

    def call(self, name, method, path, body=None):
        return call(self.node.address, method, path, body, token=self.users.token(name))

    def objects(self, name="alice"):
        listed = self.call(name, "GET", "/v1/backup/objects").json["objects"]
        return {entry["id"]: entry["size"] for entry in listed}

    def stored(self, object_id):
        (path,) = self.node.data.glob(f"media/objects/*/{object_id}")
        return path


@pytest.fixture
def start(work_dir):
    nodes = []

    def start_node(*settings, wrap=()):
        nodes.append(Node(work_dir / "data", [*SETTINGS, *settings], wrap=wrap).start())
        return Account(nodes[0], work_dir)

    yield start_node
    nodes[0].finish()


def test_new_device_has_the_history_the_groups_and_the_identity(start):
    a = start()
    a.run("alice", "profile", "name", "Alice Liddell")
    a.run("alice", "group", "create", "trip", "bob")
    for name, *command in (("alice", "send", "trip", "in the group"),
                           ("bob", "send", "alice", "from bob"), ("alice", "react", "bob", "👍"),
                           ("alice", "send", "bob", "a typo"),
                           ("alice", "edit", "bob", "corrected"),
                           ("alice", "chats", "pin", "bob"), ("alice", "chats", "read", "bob")):
        a.run(name, "--sync", "history")
        a.run(name, *command)
    path = a.send_file("report.bin", 300_000)
    a.run("bob", "safety", "alice", "verified")
    link(a.users, a.node, "alice", "tablet")
    expected, digits = a.timeline("alice", "--sync"), a.json("alice", "safety", "bob")[0]["digits"]
    key = a.turn_on()
    assert a.status("alice")["messages"] == len(expected)

    # The phone is lost, and the original of the attachment expires.
    (original,) = [m["attachments"][0]["object"] for m in a.json("alice", "history")
                   if m.get("attachments")]
    assert a.call("alice", "DELETE", f"/v1/media/{original}").status == 204
    until(lambda: not list(a.node.data.glob(f"media/objects/*/{original}")), "the deletion")
    a.run("bob", "send", "alice", "while you were away")
    a.run("bob", "send", "trip", "the group, meanwhile")
    a.restore("phone", key.lower().replace("-", " ").replace("0", "o"))

    assert a.timeline("phone")[:len(expected)] == expected
    assert a.json("phone", "safety", "bob")[0]["digits"] == digits
    assert [chat["name"] for chat in a.json("phone", "chats") if chat["pinned"]] == ["bob"]
    assert a.json("phone", "profile")[0]["profileName"] == "Alice Liddell"
    (file,) = [m for m in a.json("phone", "history") if m.get("attachments")]
    assert file["attachments"][0]["state"] == "stored"
    (a.work_dir / "out").mkdir()
    a.run("phone", "get", "--output", a.work_dir / "out", file["attachments"][0]["id"])
    assert (a.work_dir / "out" / path.name).read_bytes() == path.read_bytes()
    for old in "alice", "tablet":
        assert "removed" in a.run(old, "--sync", "history", want=1).stderr

    bob, phone = (a.users.start(name, "--json", "follow") for name in ("bob", "phone"))
    until(lambda: {"while you were away", "the group, meanwhile"} <=
          {message["text"] for message in a.timeline("phone")}, "the missed messages")
    a.run("phone", "send", "trip", "I am back")
    a.run("bob", "send", "trip", "welcome")
    bob.wait_event(event="message", text="I am back")
    phone.wait_event(event="message", text="welcome")
    bob.kill()
    phone.kill()
    assert [e for e in bob.events + phone.events if e["event"] == "security" and
            e["problem"]["name"] not in ("devices-changed", "unreadable")] == []
    safety = a.json("bob", "safety", "alice")[0]
    assert safety["verified"] and not safety["changed"]
    assert "new identity" not in a.run("phone", "monitor").stdout


def test_later_backups_upload_only_changes_and_drop_what_was_deleted(start):
    a = start()
    a.send_corpus(8000)
    a.send_file("secret.bin", 700_000)
    key = a.turn_on()
    first = a.objects()
    assert a.status("alice", "now")["problem"] is None and a.objects() == first
    a.run("alice", "delete", "bob", "--local")
    a.send_corpus(100)
    a.status("alice", "now")
    second = a.objects()
    assert len(second.keys() - first.keys()) <= 5 and max(second.values()) < 700_000
    assert len(first.keys() - second.keys()) >= 3  # the file, a chunk and the manifest

    # The restored device continues without uploading the history again.
    expected = a.timeline("alice")
    a.restore("phone", key)
    assert a.timeline("phone") == expected
    a.status("phone", "now")
    assert len(a.objects("phone").keys() - second.keys()) <= 4

    assert a.status("phone", "off")["state"] == "off" and a.objects("phone") == {}
    assert a.call("phone", "GET", "/v1/backup").status == 404
    a.users.register("third", a.number)


def test_corrupt_message_is_repaired_before_the_backup_is_replaced(start):
    a = start()
    for text in "first", "second":
        a.run("alice", "send", "bob", text)
    key = a.turn_on()
    a.run("alice", "send", "bob", "third")
    with closing(sqlite3.connect(a.users.home / "alice" / "device.db")) as db, db:
        db.execute("UPDATE messages SET body = zeroblob(length(body)) WHERE length(body)")
    assert "first" not in a.texts("alice")
    assert a.status("alice", "now")["messages"] == 2
    assert a.texts("alice")[:2] == ["first", "second"]
    a.restore("phone", key)
    assert a.texts("phone") == ["first", "second"]


def test_wrong_key_changes_nothing_and_skipping_keeps_the_backup(start):
    a = start()
    a.run("alice", "send", "bob", "one")
    former, key = a.turn_on(), a.turn_on("new-key")
    terminal = a.offer("phone")
    for wrong, cause in (key[:-1], "mistyped"), (former, "belongs to another backup"):
        terminal.type(wrong)
        terminal.expect(cause)
    a.run("alice", "send", "bob", "two")
    terminal.type("skip")
    terminal.end()
    assert a.texts("phone") == [] and a.status("phone")["state"] == "off"

    assert "new safety number" in a.restore("third", key)
    assert a.texts("third") == ["one"]
    a.run("third", "send", "bob", "three")
    assert a.texts("bob")[-1] == "three"


@pytest.mark.parametrize("fault", ["altered", "missing", "swapped", "truncated"])
def test_damaged_part_is_reported_and_the_backup_is_not_replaced(start, fault):
    a = start()
    a.send_corpus(8000)
    expected, key = a.timeline("alice"), a.turn_on()
    objects = a.objects()
    victim, other = (a.stored(o) for o in sorted(objects, key=objects.get, reverse=True)[:2])
    intact = victim.read_bytes()
    if fault == "missing":
        victim.unlink()
    elif fault == "truncated":
        victim.write_bytes(intact[:len(intact) // 2])
    else:
        victim.write_bytes(other.read_bytes() if fault == "swapped" else
                           intact[:99] + bytes([intact[99] ^ 1]) + intact[100:])

    assert "parts are missing or damaged" in a.restore("phone", key, want=1)
    assert len(a.timeline("phone")) < len(expected) and a.status("phone")["state"] == "incomplete"
    for action in "on", "off":
        assert "not fully restored" in a.run("phone", "backup", action, want=1).stderr
    a.run("phone", "backup", "now", want=1)
    assert a.objects("phone") == objects
    victim.write_bytes(intact)
    assert a.status("phone", "now")["state"] == "on" and a.timeline("phone") == expected


def test_restore_takes_the_backup_that_the_old_device_has_made_meanwhile(start):
    a = start()
    a.run("alice", "send", "bob", "one")
    key = a.turn_on()
    declined = a.choose("phone", key)
    declined.type("n")
    declined.end(1)
    terminal = a.choose("phone", key)
    a.run("alice", "send", "bob", "two")
    a.status("alice", "now")
    terminal.type("y")
    terminal.end()
    assert a.texts("phone") == ["one", "two"]


def test_restore_keeps_timers_but_does_not_undo_a_later_change(start):
    a = start()
    a.run("alice", "timer", "bob", "7d")
    key = a.turn_on()
    a.restore("phone", key)
    assert [chat["timerS"] for chat in a.json("phone", "chats")] == [7 * 86400]

    a.run("bob", "--sync", "history")
    a.run("bob", "timer", "alice", "1h")
    a.run("phone", "--sync", "history")
    a.restore("third", key)
    a.run("third", "send", "bob", "with the former timer")
    for _ in range(2):
        a.texts("bob"), a.texts("third")
    assert [chat["timerS"] for name in ("bob", "third")
            for chat in a.json(name, "chats")] == [3600, 3600]


def test_new_timer_is_backed_up_before_the_hour_is_over(start):
    a = start()
    a.turn_on()
    a.run("alice", "timer", "bob", "7d")
    token = a.users.token("alice")  # a later command would take the connection from the follower

    def root():
        return call(a.node.address, "GET", "/v1/backup", token=token).json

    before = root()
    follower = Program(a.users.args_with_clock("alice", "+11m", "--json", "follow"))
    try:
        until(lambda: root() != before, "the next backup", timeout=90, interval=0.5)
    finally:
        follower.kill()


def test_new_backup_that_does_not_fit_leaves_the_unrestored_one_intact(start):
    a = start("media.backup_quota=1MiB")
    a.send_noise("alice", 40)
    expected, key = a.timeline("alice"), a.turn_on()
    terminal = a.offer("phone")
    terminal.type("skip")
    terminal.end()
    a.send_noise("phone", 40)
    assert "exceed the space" in a.run("phone", "backup", "on", want=1).stderr
    a.restore("third", key)
    assert a.timeline("third")[:40] == expected


def test_restore_continues_after_a_kill(start):
    a = start()
    a.send_corpus(12000)
    expected, key = a.timeline("alice"), a.turn_on()
    terminal = a.choose("phone", key)
    terminal.type("y")
    terminal.expect("Registered as")
    os.kill(terminal.pid, signal.SIGKILL)
    terminal.end(-signal.SIGKILL)
    assert a.timeline("phone", "--sync") == expected and a.status("phone")["state"] == "on"


def test_full_quota_omits_files_first_and_never_destroys_the_last_backup(start):
    a = start("media.backup_quota=1MiB")
    a.send_file("old.bin", 500_000)
    a.send_file("new.bin", 600_000)
    key = a.turn_on()
    assert a.status("alice")["omittedFiles"] == 1 and max(a.objects().values()) >= 600_000
    expected = a.timeline("alice")

    a.send_noise("alice", 40)
    assert "exceed the space" in a.run("alice", "backup", "now", want=1).stderr
    assert a.status("alice")["problem"]["name"] == "backup-quota"
    a.restore("phone", key)
    assert a.timeline("phone") == expected


def test_deleting_a_file_makes_room_in_a_full_backup(start):
    a = start("media.backup_quota=1MiB")
    a.send_file("large.bin", 850_000)
    (file,) = [m for m in a.json("alice", "history") if m.get("attachments")]
    a.turn_on()
    a.send_noise("alice", 20)
    a.run("alice", "backup", "now", want=1)
    a.run("alice", "delete", "--local", "--message", file["mid"], "bob")
    a.run("alice", "backup", "now", want=1)  # this attempt deletes the file
    assert a.status("alice", "now")["messages"] == 20


def test_objects_from_a_stolen_token_do_not_keep_the_quota_full(start):
    a = start("media.backup_quota=1MiB")
    a.turn_on()
    junk = Upload(a.node.address, a.users.token("alice"), os.urandom(1_000_000))
    junk.url = junk.call("POST", "/v1/media?backup=1", Upload_Length=len(junk.data),
                         Upload_Metadata=junk.metadata()).headers["Location"]
    assert junk.patch().status == 204
    a.send_noise("alice", 10)
    a.run("alice", "backup", "now", want=1)
    assert a.status("alice", "now")["messages"] == 10


def test_unanswered_requests_take_only_a_share_of_the_quota(start):
    a = start("media.backup_quota=1MiB")
    a.users.register("carol", next(NUMBERS))
    a.run("carol", "send", a.users.account("alice"), stdin="\n".join(["x" * 4000] * 5))
    assert len(a.texts("alice")) == 5
    a.turn_on()
    assert a.status("alice")["messages"] == 2
    a.run("alice", "accept", a.users.account("carol"), "carol")
    assert a.status("alice", "now")["messages"] == 5


def test_upload_that_keeps_failing_is_reported(start):
    a = start()
    with closing(Proxy(a.node.address)) as proxy:
        a.users.register("carol", next(NUMBERS), gateway=f"ws://{proxy.address}")
        proxy.drops = lambda path: path.startswith("/v1/media")
        assert "interrupted again" in a.run("carol", "backup", "on", want=1).stderr
        proxy.drops = lambda path: False
        assert a.status("carol", "now")["problem"] is None


def test_file_of_two_messages_counts_as_only_in_the_backup_while_either_remains(start):
    a = start()
    a.send_file("report.bin", 300_000)
    (original,) = [m["mid"] for m in a.json("alice", "history") if m.get("attachments")]
    a.run("alice", "forward", "--message", original, "bob", "bob")
    a.turn_on()
    a.run("alice", "storage", "remove", "bob")
    a.run("alice", "delete", "--local", "--message", original, "bob")
    assert "--force" in a.run("alice", "backup", "off", want=1).stderr


def test_damaged_file_is_fetched_elsewhere_and_replaced(start):
    a = start()
    path = a.send_file("report.bin", 300_000)
    key = a.turn_on()
    victim = max(a.objects(), key=a.objects().get)
    a.stored(victim).write_bytes(os.urandom(a.objects()[victim]))
    a.restore("phone", key)
    (file,) = [m["attachments"][0] for m in a.json("phone", "history") if m.get("attachments")]
    a.run("phone", "get", "--output", a.work_dir / "first", file["id"])
    a.status("phone", "now")
    assert victim not in a.objects("phone")

    # The new copy serves a download at once, when neither the device nor the sender has the file.
    assert a.call("phone", "DELETE", f"/v1/media/{file['object']}").status == 204
    a.run("phone", "storage", "remove", "bob")
    assert "--force" in a.run("phone", "backup", "off", want=1).stderr
    a.run("phone", "get", "--output", a.work_dir / "second", file["id"])
    assert (a.work_dir / "second" / path.name).read_bytes() == path.read_bytes()


def test_device_notices_that_the_server_has_gone_back_to_an_older_backup(start):
    a = start()
    a.node.args[a.node.args.index("127.0.0.1:0")] = a.node.address
    a.turn_on()
    a.node.stop()
    shutil.copytree(a.node.data, a.work_dir / "copy", ignore=shutil.ignore_patterns("*.sock"))
    a.node.start()
    a.status("alice", "now")
    a.node.stop()
    shutil.rmtree(a.node.data)
    shutil.move(a.work_dir / "copy", a.node.data)
    a.node.start()
    assert "returns an older one" in a.run("alice", "backup", "now").stderr
    assert "older" not in a.run("alice", "backup", "now").stderr


def test_only_the_primary_device_s_key_can_destroy_a_backup(start):
    a = start()
    a.turn_on()
    link(a.users, a.node, "alice", "tablet")
    objects = a.objects()
    victim = next(iter(objects))
    for method, path, body in (("DELETE", "/v1/backup", None),
                               ("PUT", "/v1/backup", {"root": "AA"}),
                               ("POST", "/v1/backup/delete", {"objects": [victim]}),
                               ("DELETE", f"/v1/media/{victim}", None)):
        assert a.call("alice", method, path, body).status == 403
    assert "primary" in a.run("tablet", "backup", "off", want=1).stderr
    assert "primary device makes the backup" in a.run("tablet", "backup").stdout
    assert a.objects() == objects and a.objects("bob") == {}


def enter_new_number(a, name, number):
    terminal = Terminal(a.users.args(name, "account", "number", number))
    terminal.expect("Enter the code sent to ")
    terminal.type(code_reader(a.node)(number))
    return terminal


def test_changed_number_leads_to_the_account_and_its_backup(start):
    a = start()
    a.run("alice", "send", "bob", "hello")
    key, former, taken = a.turn_on(), a.number, next(NUMBERS)
    a.users.register("carol", taken)
    a.number = next(NUMBERS)
    for number, want, text in (taken, 1, "another account"), (a.number, 0, "is now"):
        terminal = enter_new_number(a, "alice", number)
        terminal.end(want)
        assert text in terminal.text()
    a.users.register("dave", former)
    assert a.users.account("dave") != a.users.account("alice")
    assert a.number in a.run("alice", "monitor").stdout
    a.restore("phone", key)
    assert a.texts("phone") == ["hello"]


def test_change_of_number_is_repeated_until_it_is_confirmed(start):
    a = start()
    number = next(NUMBERS)
    with closing(Proxy(a.node.address)) as proxy:
        a.users.register("carol", next(NUMBERS), gateway=f"ws://{proxy.address}")
        proxy.drops = lambda path: path.endswith("/number") and len(proxy.dropped) < 2
        terminal = enter_new_number(a, "carol", number)
        terminal.end(0)
        assert len(proxy.dropped) == 2 and number in a.run("carol", "monitor").stdout


def crash_while_changing_number(a, proxy, number, reaches_server):
    """Kills Carol's client during its request, and makes sure that it gets no response."""
    proxy.drops = lambda path: path.endswith("/number") and not reaches_server
    proxy.withholds = lambda path: path.endswith("/number")
    terminal = enter_new_number(a, "carol", number)
    until(lambda: proxy.dropped or proxy.withheld, "the request")
    os.kill(terminal.pid, signal.SIGKILL)
    terminal.end(-signal.SIGKILL)
    proxy.drops = proxy.withholds = lambda path: False


@pytest.mark.parametrize("expires", [False, True], ids=["soon", "late"])
@pytest.mark.parametrize("reaches_server", [False, True], ids=["unsent", "applied"])
def test_change_of_number_survives_a_crash(start, work_dir, reaches_server, expires):
    shim = Shim(work_dir / "shim")
    a = start(wrap=shim.wrap if expires else ())
    former, number = next(NUMBERS), next(NUMBERS)
    with closing(Proxy(a.node.address)) as proxy:
        a.users.register("carol", former, gateway=f"ws://{proxy.address}")
        crash_while_changing_number(a, proxy, number, reaches_server)
        if expires:
            shim.set_clock(minutes=61)
        kept, freed = (former, number) if expires and not reaches_server else (number, former)
        if reaches_server:
            a.users.register("dave", freed)
        assert f" {kept}\n" in a.run("carol", "--sync", "history").stderr
        requests = proxy.paths.count("/v1/accounts/me/number")
        assert kept in a.run("carol", "monitor").stdout
        assert proxy.paths.count("/v1/accounts/me/number") == requests
        if not reaches_server:
            a.users.register("dave", freed)
        assert a.users.account("dave") != a.users.account("carol")


def test_rejected_change_of_number_does_not_hide_an_interrupted_one(start):
    a = start()
    number = next(NUMBERS)
    with closing(Proxy(a.node.address)) as proxy:
        a.users.register("carol", next(NUMBERS), gateway=f"ws://{proxy.address}")
        crash_while_changing_number(a, proxy, number, reaches_server=True)
        terminal = enter_new_number(a, "carol", a.number)
        terminal.end(1)
        assert "another account" in terminal.text() and f"is now {number}" in terminal.text()
        assert number in a.run("carol", "monitor").stdout


@pytest.fixture
def interrupted(start):
    """Carol's change from a.former to a.next has been applied, but she has got no response."""
    a = start()
    a.former, a.next = next(NUMBERS), next(NUMBERS)
    with closing(Proxy(a.node.address)) as a.proxy:
        a.users.register("carol", a.former, gateway=f"ws://{a.proxy.address}")
        crash_while_changing_number(a, a.proxy, a.next, reaches_server=True)
        yield a


def test_change_of_number_stays_pending_while_registration_is_disabled(interrupted):
    a = interrupted
    a.users.register("dave", a.former)
    for provider in "", "log":
        a.node.stop()
        a.node.set(f"registration.provider={provider}")
        a.proxy.to = a.node.start().address
        result = a.run("carol", "monitor", want=0 if provider else 1)
        assert not security_alerts(result)
    assert a.next in result.stdout


def test_retry_of_a_change_of_number_ends_when_the_earlier_one_is_confirmed(interrupted):
    a, paths = interrupted, interrupted.proxy.paths
    paths.clear()
    a.proxy.drops = lambda path: path.endswith("/number") and sum(
        each.endswith("/code") for each in paths) < 2
    terminal = enter_new_number(a, "carol", a.next)
    terminal.end(0)
    assert f"Your number is now {a.next}" in terminal.text()
    # A signed request is sent twice, the first time for its challenge.
    assert paths.count("/v1/accounts/me/number") - len(a.proxy.dropped) == 2


def test_stalled_change_of_number_does_not_hold_the_device(interrupted):
    a, stalled, released = interrupted, threading.Event(), threading.Event()

    def stall(path):
        if path.endswith("/number"):
            stalled.set()
            released.wait()
    a.proxy.on_request = stall
    follower = a.users.start("carol", "--json", "follow")
    try:
        until(stalled.is_set, "the request")
        assert len(a.json("carol", "devices")) == 1
        a.proxy.on_request = lambda path: None
        assert a.next in a.run("carol", "monitor").stdout
    finally:
        follower.kill()
        released.set()


def test_pending_change_of_number_is_sent_once_per_audit_and_causes_a_warning(interrupted):
    a = interrupted
    a.proxy.drops = lambda path: path.endswith("/number")
    for audits, offset in enumerate(("+0h", "+1h", "+25h"), 1):
        result = a.users.run_with_clock("carol", offset, "--sync", "history")
        assert len(a.proxy.dropped) == audits and "has not proven" not in result.stderr
    assert "has not proven" in a.users.run_with_clock("carol", "+26h", "--sync", "history").stderr


def test_next_primary_device_settles_a_pending_change_of_number(interrupted):
    a = interrupted
    a.proxy.drops = lambda path: path.endswith("/number")
    link(a.users, a.node, "carol", "tablet")
    transfer_primary(a.users, "carol", "tablet", 2)
    assert a.next in a.run("tablet", "monitor").stdout


def test_deleting_the_account_deletes_its_backup_and_frees_its_number(start):
    a = start()
    a.turn_on()
    link(a.users, a.node, "alice", "tablet")
    paths = [a.stored(object_id) for object_id in a.objects()]
    assert "--force" in a.run("alice", "account", "delete", want=2).stderr
    assert "primary" in a.run("tablet", "account", "delete", "--force", want=1).stderr
    deletion = a.run("alice", "account", "delete", "--force")
    assert "is deleted" in deletion.stdout and "another device" not in deletion.stderr
    until(lambda: not any(path.exists() for path in paths), "the deletion of the backup")
    a.run("tablet", "--sync", "history", want=1)
    a.users.register("phone", a.number)
    assert a.users.account("phone") != a.users.account("alice")


def test_replaced_device_does_not_claim_to_have_deleted_the_account(start):
    a = start()
    a.users.register("phone", a.number)
    a.run("alice", "account", "delete", "--force", want=1)
    a.run("phone", "send", a.users.account("bob"), "still here")


def test_new_primary_device_has_all_rights_and_continues_the_backup(start):
    a = start()
    a.run("alice", "send", "bob", "first")
    key = a.turn_on()
    safety = a.json("bob", "safety", "alice")[-1]["digits"]
    link(a.users, a.node, "alice", "laptop")
    transfer_primary(a.users, "alice", "laptop", 2)

    assert a.status("alice")["state"] == "off"
    for command in (("backup", "on"), ("devices", "remove", 2), ("devices", "primary", 2),
                    ("lock", "off"), ("account", "delete", "--force")):
        assert "primary device" in a.run("alice", *command, want=1).stderr
    a.run("laptop", "lock", "off")
    link(a.users, a.node, "laptop", "tablet")
    a.run("alice", "send", "bob", "second")
    for name in ("alice", "laptop"):
        assert not security_alerts(a.run(name, "monitor"))
    assert a.number in a.run("laptop", "monitor").stdout

    transfer_primary(a.users, "laptop", "alice", 1)
    transfer_primary(a.users, "alice", "tablet", 3)
    a.run("tablet", "devices", "remove", 1)
    assert a.status("tablet", "now")["messages"] == 2
    a.restore("phone", key)
    assert a.texts("phone") == ["first", "second"]
    assert a.json("bob", "safety", "alice")[-1]["digits"] == safety


def test_new_primary_device_keeps_what_only_the_backup_has(start):
    a = start()
    a.run("alice", "send", "bob", "first")
    (a.work_dir / "secret").write_text("secret\n")
    file = "--passphrase-file", a.work_dir / "secret", a.work_dir / "export"
    a.run("alice", "backup", "export", *file)
    a.users.register("phone", a.number)
    link(a.users, a.node, "phone", "laptop")
    a.run("phone", "backup", "import", *file)
    a.run("phone", "backup", "on")
    assert a.texts("laptop") == []
    transfer_primary(a.users, "phone", "laptop", a.json("laptop", "whoami")[0]["device"])
    assert a.texts("laptop") == ["first"] and a.status("laptop", "now")["messages"] == 1


def test_offer_to_an_absent_device_changes_nothing(start):
    a = start()
    link(a.users, a.node, "alice", "laptop")
    a.run("alice", "--timeout", 3, "devices", "primary", 2, want=3)
    a.run("laptop", "--sync", "follow")
    a.run("alice", "--sync", "follow")
    assert [(d["primary"], d["nextPrimary"]) for d in a.json("laptop", "devices")] == [
        (True, False), (False, False)]
    transfer_primary(a.users, "alice", "laptop", 2)
