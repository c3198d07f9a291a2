"""Tests that linking needs consent on both devices, and that a removal revokes a device's keys."""

import json
import signal
import socket

import pytest

from support.api.http_client import call
from support.client.users import Users, enter_link_code, link, show_link_code
from support.mocks import network

DEVICES_MAX = 6


@pytest.fixture
def users(node, work_dir):
    return Users(node, work_dir / "users")


class Relay(network.ReverseProxy):
    """Passes the link requests that it returns through server.tamper(), which returns a status."""

    def serve(self):
        if self.headers["Upgrade"]:
            return self.upgrade(self.path)
        status, headers, body = self.fetch(self.path)
        if self.command == "GET" and self.path.startswith("/v1/devices/link/"):
            request = json.loads(body)
            status = self.server.tamper(request) or status
            body = json.dumps(request).encode()
            headers = [("Content-Length", len(body))]
        self.relay(status, headers, body)


def assert_not_linked(users):
    users.run("tablet", "whoami", want=1)
    assert len(users.json("alice", "devices")) == 1


def test_primary_device_shows_the_name_and_links_only_after_a_yes(users):
    for answer in "no\n", "\n", "":
        tablet, code = show_link_code(users, "tablet")
        asked = users.run("alice", "devices", "add", stdin=f" {code} \n{answer}", want=1)
        assert 'Link "tablet"?' in asked.stdout
        tablet.end(want=1)
        assert tablet.events[-1]["error"] == "refused"
    tablet, code = show_link_code(users, "tablet")
    assert_not_linked(users)
    primary = enter_link_code(users, "alice", code)
    tablet.wait_event(event="confirm", accountName="alice")
    assert_not_linked(users)
    users.run("alice", "send", "bob", "the wait does not hold the device")
    tablet.type("yes")
    primary.end()
    tablet.end()
    users.run("alice", "--sync", "chats")
    assert [(d["name"], d["kind"]) for d in users.json("alice", "devices")] == [
        (socket.gethostname(), "terminal"), ("tablet", "terminal")]
    users.run("alice", "devices", "rename", 1, "Old desk")
    users.run("tablet", "--sync", "chats")
    assert "Old desk" in users.run("tablet", "devices").stdout
    assert "already used" in users.run("alice", "devices", "add", stdin=f"{code}\n", want=1).stderr


def test_interrupt_at_the_question_ends_the_wait_of_the_primary_device(users):
    tablet, code = show_link_code(users, "tablet")
    primary = enter_link_code(users, "alice", code)
    tablet.wait_event(event="confirm")
    tablet.process.send_signal(signal.SIGINT)
    primary.wait_event(error="refused")
    primary.end(want=1)
    tablet.end(want=3)
    assert_not_linked(users)


def test_one_sync_shows_each_notice_once(node, users):
    link(users, node, "alice", "tablet")
    for text in "one", "two", "three":
        users.run("tablet", "send", "bob", text)
    users.run("alice", "devices", "remove", 2)
    assert users.run("bob", "follow", "--sync").stderr.count("cannot decrypt a message") == 1


def test_onlooker_that_scans_first_is_exposed_on_both_devices(users):
    tablet, code = show_link_code(users, "tablet")
    onlooker = enter_link_code(users, "bob", code)
    tablet.wait_event(event="confirm", accountName="bob")
    refusal = users.run("alice", "devices", "add", stdin=f"{code}\nyes\n", want=1)
    assert "another account has used the link code" in refusal.stderr
    tablet.type("no")
    tablet.end(want=1)
    onlooker.end(want=1)
    assert onlooker.events[-1]["error"] == "refused"
    assert_not_linked(users)
    assert len(users.json("bob", "devices")) == 1


@pytest.mark.parametrize("step", ["offer", "grant"])
def test_message_of_another_exchange_installs_nothing(users, node, step):
    recorded = {}

    def replay(request):
        request[step] = recorded[step]

    with network.Server(Relay, node.address) as server:
        for name, new, status in ("bob", "laptop", 0), ("alice", "tablet", 1):
            server.tamper = replay if status else recorded.update
            device, code = show_link_code(users, new, server.address)
            device.type("yes")
            primary = enter_link_code(users, name, code)
            device.end(want=status)
            primary.kill()
    assert f"{step} failed authentication" in json.dumps(device.events[-1])
    users.run("tablet", "whoami", want=1)


def test_linking_survives_a_failed_poll(users, node):
    statuses = iter([503, None, 429])
    with network.Server(Relay, node.address) as server:
        server.tamper = lambda request: next(statuses, None)
        tablet, code = show_link_code(users, "tablet", server.address)
        tablet.type("yes")
        enter_link_code(users, "alice", code).end()
        tablet.end()


class RefusingRelay(network.ReverseProxy):
    """Refuses a link just before its grant arrives, as any holder of the code can."""

    def serve(self):
        if self.headers["Upgrade"]:
            return self.upgrade(self.path)
        if self.command == "PUT" and self.path.endswith("/grant"):
            self.server.refuse(self.path.removesuffix("/grant"))
        self.relay(*self.fetch(self.path))


def test_link_that_is_refused_after_the_listing_leaves_no_device(node, work_dir):
    with network.Server(RefusingRelay, node.address) as server:
        server.refuse = lambda path: call(node.address, "DELETE", path)
        users = Users(node, work_dir / "users", gateways=[f"ws://{server.address}"])
        tablet, code = show_link_code(users, "tablet", node.address)
        tablet.type("yes")
        primary = enter_link_code(users, "alice", code)
        primary.end(want=1)
        tablet.end(want=1)
        assert primary.events[-1]["error"] == "refused"
        assert_not_linked(users)
        token = users.token("alice")
        assert len(call(node.address, "GET", "/v1/devices", token=token)["devices"]) == 1


def test_both_devices_learn_that_the_account_is_full(users, node):
    for _ in range(DEVICES_MAX - 1):
        node.admin("device-add", account=users.account("alice"))
    tablet, code = show_link_code(users, "tablet")
    tablet.type("yes")
    primary = enter_link_code(users, "alice", code)
    primary.end(want=1)
    tablet.end(want=1)
    assert primary.events[-1]["error"] == "too-many-devices"
    assert tablet.events[-1]["error"] == "refused"


def test_primary_device_revokes_a_device_that_an_operator_has_removed(users, node):
    def stored_profile():
        token = users.token("bob")
        return call(node.address, "GET", f"/v1/profile/{account}", token=token)["profile"]

    account = users.account("alice")
    link(users, node, "alice", "stolen")
    users.run("alice", "profile", "name", "Alice")
    users.run("alice", "--sync", "-q", "follow")
    old = stored_profile()
    node.admin("device-remove", account=account, device=2)
    assert "the server has logged out a device" in users.run("alice", "--sync", "follow").stderr
    assert len(users.json("alice", "devices")) == 1
    assert stored_profile() != old


def test_profile_gets_a_new_key_when_a_device_is_removed(users, node):
    def stored_profile():
        token = users.run("bob", "token").stdout.strip()
        account = users.json("alice", "whoami")[0]["account"]
        return call(node.address, "GET", f"/v1/profile/{account}", token=token)["profile"]

    def name_seen_by(name, *contact):
        users.run(name, "--sync", "-q", "follow")
        return users.json(name, "profile", *contact)[0]["profileName"]

    for device in "stolen", "tablet":
        link(users, node, "alice", device)
    # The thief's clock gives the profile a version that no later edit would reach.
    users.run_with_clock("stolen", "+20y", "profile", "name", "Before")
    assert name_seen_by("alice") == "Before"
    users.run("alice", "send", "bob", "with the old key")
    assert name_seen_by("bob", "alice") == "Before"
    old = stored_profile()
    users.run("alice", "devices", "remove", 2)
    assert stored_profile() != old
    # The tablet was offline meanwhile. Like the stolen device, Bob has only the old key.
    users.run("tablet", "profile", "name", "After")
    assert "can decrypt" in users.run("bob", "--sync", "profile", "alice", want=1).stderr
    assert name_seen_by("alice") == "After"
    users.run("alice", "send", "bob", "with the new key")
    assert name_seen_by("bob", "alice") == "After"


@pytest.mark.parametrize("name", ["Old", "Forged"])
def test_removed_device_and_server_cannot_replace_a_profile(users, node, name):
    def profile(method, body=None):
        token = users.run("alice", "token").stdout.strip()
        return call(node.address, method, "/v1/profile", body, token).json

    link(users, node, "alice", "stolen")
    users.run("alice", "profile", "name", "Old")
    blobs = {"Old": profile("GET")}
    users.run("alice", "profile", "name", "Current")
    users.run("alice", "send", "bob", "with the old key")
    users.run("bob", "--sync", "-q", "follow")
    users.run("stolen", "profile", "name", "Forged")
    blobs["Forged"] = profile("GET")
    users.run("alice", "devices", "remove", 2)
    users.run("bob", "send", "alice", "fetches the new device list")
    profile("PUT", blobs[name])
    users.run("bob", "--sync", "profile", "alice", want=1)
    assert users.json("bob", "profile", "alice")[0]["profileName"] == "Current"


def test_impossible_device_changes_name_their_cause(users, node):
    link(users, node, "alice", "tablet")
    assert "no such device" in users.run("alice", "devices", "remove", 7, want=1).stderr
    result = users.run("tablet", "devices", "add", want=1)
    assert "only the primary device" in result.stderr and not result.stdout


def test_removal_does_not_depend_on_the_server(users, node):
    link(users, node, "alice", "stolen")
    users.gateways("alice", ["ws://127.0.0.1:1"])
    result = users.run("alice", "--timeout", 0.2, "devices", "remove", 2, want=3)
    assert "timed out after 0.2 s" in result.stderr
    assert len(users.json("alice", "--timeout", 0.2, "devices")) == 1
    users.gateways("alice", [f"ws://{node.address}"])
    users.run("alice", "--sync", "-q", "follow")
    assert "removed" in users.run("stolen", "send", "bob", "hello", want=1).stderr
