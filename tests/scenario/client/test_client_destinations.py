"""Tests that a destination which cannot take messages delays only itself."""

import itertools

import pytest

from support.api.http_client import call
from support.api.keyring import b64, unb64
from support.api.phones import Phone, code_reader
from support.client.users import Users, enter_link_code, is_incoming, show_link_code
from support.programs import ctl
from support.server import Node
from support.waiting import until

NUMBERS = (f"+4670558{i:04}" for i in itertools.count())
BURST = 50
SETTINGS = ["registration.provider=log", f"sends.burst={BURST}", "sends.refill=1h"]
MANY = "".join(f"m{i}\n" for i in range(40))  # more than the window of a lane


@pytest.fixture
def users(work_dir):
    node = Node(work_dir / "data", SETTINGS).start()
    yield Users(node, work_dir / "users", names=("alice", "bob", "carol"))
    node.stop()


def received(users, name, sender):
    return [m["text"] for m in users.json(name, "--sync", "history", sender) if is_incoming(m)]


def queue_and_exit(users, name, to, stdin):
    """Queues messages that will not all be accepted."""
    sender = users.start(name, "--json", "send", to)
    sender.type(stdin.rstrip("\n"))
    sender.wait_event(event="waiting")
    until(lambda: len(users.json(name, "history", to)) == stdin.count("\n"), "the queued messages")
    sender.process.terminate()
    sender.end(want=3)


def test_backlog_behind_a_rate_limit_does_not_delay_another_recipient(users):
    queue_and_exit(users, "alice", "bob", "x\n" * (BURST + 300))
    users.run("alice", "send", "carol", stdin=MANY)
    assert received(users, "carol", "alice") == MANY.split()
    # Commands that only synchronize do not wait for the backlog either.
    users.run("alice", "--sync", "history", "carol")


def test_recipient_without_prekeys_gets_its_messages_once_it_publishes_them(users):
    phone = Phone(next(NUMBERS), code_reader(users.node)).register(users.node.address)
    keys, eve = phone.keyring(), phone.account

    def publish(path, body):
        assert call(users.node.address, "PUT", path, body, phone.token).status == 200

    def inbox():
        page = call(users.node.address, "GET", "/v1/sync?cursor=0&limit=100", token=phone.token)
        return [record for record in page["items"] if record["class"] == 1]

    publish("/v1/devices/list", {"list": b64(keys.list())})
    queue_and_exit(users, "alice", eve, "waits\n")
    users.run("alice", "send", "bob", stdin=MANY)
    assert received(users, "bob", "alice") == MANY.split()
    assert not inbox()
    publish("/v1/keys", {"keys": b64(keys.prekeys(phone.device))})
    users.run("alice", "flush")
    assert len(inbox()) == 1


def test_device_that_never_published_prekeys_delays_no_other_device(users):
    users.register("dave", next(NUMBERS))
    for other in "alice", "carol":
        ctl(users.node, "--home", users.home, "introduce", "dave", other)
    device, code = show_link_code(users, "tablet")
    primary = enter_link_code(users, "dave", code)
    device.wait_event(event="confirm")
    primary.kill()
    device.type("yes")
    path = f"/v1/devices/link/{b64(unb64(code.split('&c=')[1])[:16])}"
    until(lambda: "acceptance" in call(users.node.address, "GET", path).json, "the acceptance")
    device.kill()
    primary = enter_link_code(users, "dave", code)
    primary.wait_event(event="linked")
    primary.kill()

    users.run("alice", "send", "dave", "after")
    assert received(users, "dave", "alice") == ["after"]
    users.run("dave", "send", "carol", stdin=MANY)
    assert received(users, "carol", "dave") == MANY.split()
