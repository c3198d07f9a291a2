"""Tests that attachments stay on the device, download automatically, and are requested again after
the server has deleted them."""

import contextlib
import sqlite3

import pytest

from support.api.http_client import call
from support.client.files import (LARGE, assert_no_plaintext, files, make_file, same, send, states,
                                  stored_files)
from support.client.users import GroupUsers, Users, link
from support.mocks import network
from support.server import Node
from support.waiting import until


@pytest.fixture
def users(node, work_dir):
    return GroupUsers(node, work_dir / "users", names=("alice", "bob", "carol"))


def expire(users, owner="alice", only=None):
    """Deletes the objects that an account has sent from the server."""
    token = users.token(owner)
    for file in only or files(users, owner):
        path = f"/v1/media/{file['object']}"
        call(users.node.address, "DELETE", path, token=token, Tus_Resumable="1.0.0")
        until(lambda p=path: call(users.node.address, "HEAD", p, token=token).status == 404,
              "the deletion")


def saves(users, name, number, original):
    result = users.run(name, "--output", original.parent / "output", "get", number)
    return same(original, original.parent / result.stdout.strip())


def request_again(users, name, number):
    """Asks for an expired file while no device that has it is online."""
    process = users.start(name, "--json", "--output", users.home, "get", number)
    until(lambda: users.json(name, "get")[-1]["attachments"][0]["state"] == "requested",
          "the request")
    process.kill()
    assert states(users, name)[-1] == "requested"


def test_small_files_arrive_unasked_and_outlive_the_servers_copy(users, work_dir):
    small, large = send(users, work_dir, 9000), send(users, work_dir, LARGE)
    assert states(users, "bob") == ["stored", "remote"]
    assert "stored" in users.run("bob", "get").stdout
    expire(users)
    users.gateways("alice", ["ws://127.0.0.1:9"])
    users.gateways("bob", ["ws://127.0.0.1:9"])
    assert saves(users, "bob", 1, small)
    assert saves(users, "alice", 1, small) and saves(users, "alice", 2, large)
    assert_no_plaintext(users.home)


def test_a_request_is_downloaded_only_after_it_is_accepted(node, work_dir):
    users = Users(node, work_dir / "users", names=("alice",))
    Users(node, users.home, names=("mallory",))
    send(users, work_dir, 9000, to=users.account("alice"), sender="mallory")
    assert states(users, "alice") == ["remote"] and stored_files(users, "alice") == []
    users.run("alice", "accept", users.account("mallory"), "mallory")
    assert states(users, "alice") == ["stored"]


def test_an_expired_file_of_a_request_is_asked_for_after_acceptance(node, work_dir):
    users = Users(node, work_dir / "users", names=("alice",))
    Users(node, users.home, names=("dave",))
    send(users, work_dir, 9000, to=users.account("alice"), sender="dave")
    expire(users, "dave")
    result = users.run("alice", "--sync", "--output", work_dir, "get", 1, want=1)
    assert "once you accept" in result.stderr
    assert [states(users, n) for n in ("alice", "dave", "alice")][-1] == ["remote"]
    users.run("alice", "accept", users.account("dave"), "dave")
    assert [states(users, n) for n in ("alice", "dave", "alice")][-1] == ["stored"]


def test_an_expired_file_is_uploaded_again_by_its_sender(users, work_dir):
    path = send(users, work_dir, LARGE)
    assert states(users, "bob") == ["remote"]
    expire(users)
    request_again(users, "bob", 1)
    assert "requested]" in users.run("bob", "history", "alice").stdout
    users.run("alice", "--sync", "get")
    assert states(users, "bob") == ["stored"]
    assert saves(users, "bob", 1, path)


def test_an_expired_file_comes_from_another_device_of_the_account(users, node, work_dir):
    path = send(users, work_dir, 9000)
    assert states(users, "bob") == ["stored"]
    expire(users)
    link(users, node, "bob", "laptop")
    bob = users.start("bob", "--json", "follow")
    assert saves(users, "laptop", 1, path)
    bob.kill()


def test_a_device_does_not_pass_on_an_object_with_other_data(users, node, work_dir):
    path = send(users, work_dir, 9000)
    assert states(users, "bob") == ["stored"]
    expire(users)
    send(users, work_dir, 9001, to="carol")
    # The effect of a false answer by the author, during the download.
    with contextlib.closing(sqlite3.connect(users.home / "bob" / "device.db")) as db, db:
        db.execute("UPDATE attachments SET object = ?",
                   [bytes.fromhex(files(users, "carol")[0]["object"])])
    link(users, node, "bob", "laptop")
    bob = users.start("bob", "--json", "follow")
    assert saves(users, "laptop", 1, path)
    bob.kill()


def test_a_member_who_was_removed_gets_no_expired_file(users, work_dir):
    users.run("alice", "group", "create", "trip", "bob", "carol")
    users.run("alice", "group", "promote", "trip", "bob")
    send(users, work_dir, LARGE, to="trip")
    assert states(users, "bob") == states(users, "carol") == ["remote"]
    expire(users)
    request_again(users, "bob", 1)
    request_again(users, "carol", 1)
    # Alice would answer the queries while her own change was still in flight.
    users.run("bob", "group", "remove", "trip", "carol")
    users.run("alice", "--sync", "get")
    assert states(users, "bob") == ["stored"] and states(users, "carol") == ["requested"]


def test_a_file_that_its_sender_lacks_becomes_unavailable(users, work_dir):
    send(users, work_dir, LARGE)
    assert states(users, "bob") == ["remote"]
    expire(users)
    stored_files(users, "alice")[0].unlink()
    alice = users.start("alice", "--json", "follow")
    assert "no other device" in users.run("bob", "--output", work_dir, "get", 1, want=1).stderr
    assert states(users, "bob") == ["unavailable"]
    alice.kill()


def test_the_file_of_a_deleted_message_is_not_uploaded_again(users, work_dir):
    """The sender still has the file, because it has forwarded it."""
    send(users, work_dir, LARGE)
    users.run("alice", "forward", "bob", "carol")
    assert states(users, "bob") == ["remote"]
    expire(users)
    users.run("alice", "delete", "--local", "bob")
    request_again(users, "bob", 1)
    assert states(users, "alice") == ["stored"]
    assert states(users, "bob") == ["unavailable"]


@pytest.mark.parametrize("to", ["carol", "trip"])
def test_an_expired_file_can_be_forwarded_and_is_deleted_with_its_last_message(users, work_dir, to):
    users.run("bob", "group", "create", "trip", "carol")
    path = send(users, work_dir, 9000)
    assert states(users, "bob") == ["stored"]
    expire(users)
    users.run("bob", "forward", "alice", to)
    assert states(users, "carol") == ["stored"] and saves(users, "carol", 1, path)

    users.run("alice", "delete", "bob")
    assert stored_files(users, "alice") == []
    assert states(users, "bob") == ["stored"] and saves(users, "bob", 2, path)
    users.run("carol", "delete", "--local", "bob" if to == "carol" else to)
    users.run("bob", "delete", to)
    assert stored_files(users, "bob") == stored_files(users, "carol") == []


def test_a_damaged_copy_is_downloaded_again(users, work_dir):
    path = send(users, work_dir, 200000)
    assert states(users, "bob") == ["stored"]
    with stored_files(users, "bob")[0].open("r+b") as file:
        file.seek(100000)
        file.write(b"damage")
    assert saves(users, "bob", 1, path)


class FaultyProxy(network.ReverseProxy):
    """Responds with a page if `server.fault(request)` returns a status."""

    def serve(self):
        if self.headers["Upgrade"]:
            return self.upgrade(self.path)
        if not (self.path.startswith("/v1/media") and (status := self.server.fault(self))):
            return self.relay(*self.fetch(self.path))
        headers = [("Content-Type", "text/html"), ("Connection", "close")]
        return self.relay(status, headers, b"<p>Maintenance" * 100)


@pytest.mark.parametrize("status", [200, 404])
def test_the_page_of_a_proxy_does_not_end_a_transfer(users, node, work_dir, status):
    pages = {"POST": [status], "GET": [status] * 2}
    with network.Server(FaultyProxy, node.address) as proxy:
        proxy.fault = lambda r: pages.get(r.command) and pages[r.command].pop()
        for name in ("alice", "bob"):
            users.gateways(name, [f"ws://{proxy.address}"])
        bob = users.start("bob", "--json", "follow")
        send(users, work_dir, 100)
        until(lambda: "stored" in users.run("bob", "get").stdout, "the download")
        bob.kill()


def test_stuck_uploads_do_not_delay_another_conversation(users, node, work_dir):
    users.run("alice", "group", "create", "trip", "bob")
    path = make_file(work_dir / "stuck.bin", 90000)
    with network.Server(FaultyProxy, node.address) as proxy:
        proxy.fault = lambda r: int(r.headers.get("Upload-Length", 0)) > 90000 and 503
        users.gateways("alice", [f"ws://{proxy.address}"])
        for to in ("bob", "trip"):
            alice = users.start("alice", "--json", "send", "--file", path, to)
            alice.wait_event(event="staged")
            alice.kill()
        send(users, work_dir, 100, to="carol")


def queue_offline(users, path, *args):
    users.gateways("alice", ["ws://127.0.0.1:9"])
    alice = users.start("alice", "--json", "send", "--file", path, "bob", *args)
    alice.wait_event(event="staged")
    alice.kill()
    users.gateways("alice", [f"ws://{users.node.address}"])


def test_a_waiting_upload_keeps_its_timer(users, work_dir):
    users.run("alice", "timer", "bob", "1h")
    queue_offline(users, make_file(work_dir / "a.bin", 9000), "secret")
    users.run("alice", "timer", "bob", "off")
    users.run("alice", "flush")
    assert [m["text"] for m in users.json("alice", "history") if m["expiresMs"]] == ["secret"]


@pytest.fixture
def limited_users(work_dir):
    node = Node(work_dir / "data", ["media.quota=1MiB"]).start()
    yield GroupUsers(node, work_dir / "users", names=("alice", "bob"))
    node.finish()


def test_an_upload_that_is_refused_later_stays_as_a_rejected_message(limited_users, work_dir):
    users, path = limited_users, make_file(work_dir / "a.bin", 2 << 20)
    queue_offline(users, path, "caption")
    assert "cannot upload a.bin" in users.run("alice", "flush", want=1).stderr
    (message,) = users.json("alice", "history")
    assert (message["text"], message["problem"]) == ("caption", "media-quota")
    assert saves(users, "alice", 1, path) and not files(users, "bob")


def test_forwarding_fails_if_the_file_cannot_be_uploaded_again(limited_users, work_dir):
    users = limited_users
    send(users, work_dir, 700000, to="alice", sender="bob")
    send(users, work_dir, 700001)
    received = files(users, "bob")[1]
    assert received["state"] == "stored"
    expire(users, only=[received])
    result = users.run("bob", "forward", "alice", "alice", want=1)
    assert "cannot upload a forwarded file" in result.stderr


@pytest.mark.parametrize("command, status", [(["flush"], 1), (["forward", "alice", "carol"], 0)])
def test_a_forwarded_file_that_no_device_has_is_reported_later(users, work_dir, command, status):
    send(users, work_dir, LARGE)
    assert states(users, "bob") == ["remote"]
    expire(users)
    users.run("alice", "delete", "--local", "bob")
    users.run("bob", "forward", "alice", "carol")
    assert "requested" in states(users, "bob")
    users.run("bob", "send", "alice", "a text, whose forward succeeds")
    assert not files(users, "alice")
    assert "has no copy" in users.run("bob", *command, want=status).stderr


def test_a_forwarded_file_is_reported_if_its_author_never_answers(users, work_dir):
    send(users, work_dir, LARGE)
    assert states(users, "bob") == ["remote"]
    expire(users)
    users.run("bob", "forward", "alice", "carol")
    with contextlib.closing(sqlite3.connect(users.home / "bob" / "device.db")) as db, db:
        db.execute("UPDATE attachment_resends SET expires_ms = 1, due_ms = 1")
    assert "has no copy" in users.run("bob", "flush", want=1).stderr


def test_cancelling_an_upload_returns_its_quota(limited_users, work_dir):
    users, path = limited_users, make_file(work_dir / "a.bin", 700000)
    with network.Server(FaultyProxy, users.node.address) as proxy:
        methods = []
        proxy.fault = lambda r: methods.append(r.command) or (r.command != "POST" and 503)
        users.gateways("alice", [f"ws://{proxy.address}"])
        alice = users.start("alice", "--json", "send", "--file", path, "bob")
        until(lambda: "HEAD" in methods, "an attempt to resume")
        alice.kill()
    users.run("alice", "cancel", "bob")
    users.gateways("alice", [f"ws://{users.node.address}"])
    send(users, work_dir, 700001)
    assert states(users, "bob") == ["stored"]
