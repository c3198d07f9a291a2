"""A browser that is not connected is woken by its push service, and what becomes of that
is known to the next life of the node."""

import json
import os
import queue
import subprocess

import pytest

from lib.checked import BUILD, WAIT_S
from lib.device import people
from lib.keyring import rest, text
from lib.push_service import Browser, Service, settings
from lib.server import Node
from lib.waiting import until


@pytest.fixture
def service():
    service = Service()
    yield service
    service.close()


@pytest.fixture
def node(tmp_path):
    node = Node(tmp_path / "data", ["push.allow_private_hosts=yes", "push.grace_ms=100", "push.min_interval_s=1",
                                    *settings(tmp_path)]).start()
    yield node
    node.finish()


def ctl(node, *args):
    done = subprocess.run([BUILD / "quipuctl", "-d", node.data, "--json", "push",
                           *map(str, args)], capture_output=True, timeout=WAIT_S)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


class Writer:
    def __init__(self, node, device, to):
        self.node, self.device, self.to, self.seq = node, device, to, 0

    def say(self):
        self.seq += 1
        status, ack = rest(self.node, self.device, "PUT", f"/v1/messages/{self.to.account:016x}",
                           {"seq": self.seq, "after": self.seq - 1, "seen": 0, "class": 1,
                            "mid": text(os.urandom(16)), "body": "aGVsbG8"})
        assert status == 200, ack
        return ack


def registered(node, device, place):
    status, problem = rest(node, device, "PUT", "/v1/push", place)
    assert status == 204, problem


def all_told(node):
    return all(s["offset"] == s["end"] and not s["retrying"] for s in ctl(node, "status")["shards"])


def test_a_browser_is_woken(node, service):
    (alice,), (bob,) = people(node, 2)
    browser = Browser(service, "bob")
    writer = Writer(node, alice, bob)
    assert rest(node, bob, "GET", "/v1/push")[0] == 404
    registered(node, bob, browser.place())
    assert rest(node, bob, "GET", "/v1/push")[1]["kind"] == "web"
    writer.say()
    writer.say()
    path, fields, body = service.got.get(timeout=WAIT_S)
    assert path == "/bob" and fields["Urgency"] == "high" and int(fields["TTL"]) > 86400
    said = browser.open(body)
    assert said["badge"] == 2 and len(said["quipu"]) == 32 and len(said) == 2
    until(lambda: all_told(node), "what became of it is in the log")
    assert "woken" in rest(node, bob, "GET", "/v1/push")[1]

    # Who was woken is not woken again, whatever happens to the node; who comes is not either.
    node.kill()
    node.start()
    writer.say()
    assert rest(node, bob, "POST", "/v1/sync/ack", {"cursor": 3})[0] == 204
    until(lambda: all_told(node), "nothing waits")
    assert service.got.empty()

    # By hand.
    assert ctl(node, "test", f"{bob.account:016x}", 1)["outcome"] == "sent"
    assert "badge" not in browser.open(service.got.get(timeout=WAIT_S)[2])


def test_what_services_answer(node, service):
    (alice,), (bob,) = people(node, 2)
    writer = Writer(node, alice, bob)
    registered(node, bob, Browser(service, "bob").place())
    service.status = 400
    writer.say()
    service.got.get(timeout=WAIT_S)
    dead = until(lambda: ctl(node, "abandoned")["abandoned"], "a dead letter")
    assert [(d["account"], d["device"], d["reason"]) for d in dead] == [
        (f"{bob.account:016x}", 1, "400")]

    service.status = 201
    assert ctl(node, "retry")["retried"] == 1
    service.got.get(timeout=WAIT_S)
    until(lambda: not ctl(node, "abandoned")["abandoned"] and all_told(node), "it was woken")

    # It has unsubscribed.
    service.status = 410
    writer.say()
    service.got.get(timeout=WAIT_S)
    until(lambda: rest(node, bob, "GET", "/v1/push")[0] == 404, "the place is forgotten")
    writer.say()
    until(lambda: all_told(node), "nobody is asked")
    with pytest.raises(queue.Empty):
        service.got.get_nowait()


def test_places_that_are_none(node, service):
    (bob,), = people(node, 1)
    good = Browser(service, "bob").place()
    for place in ({}, {"kind": "sms"}, {"kind": "web"}, {**good, "endpoint": "ftp://a/b"},
                  {**good, "keys": {"p256dh": text(bytes(65)), "auth": text(bytes(16))}},
                  {**good, "keys": 7}, {**good, "endpoint": "https://a/" + 2048 * "a"}):
        status, problem = rest(node, bob, "PUT", "/v1/push", place)
        assert (status, problem["type"]) == (400, "/problems/bad-request"), place
    status, problem = rest(node, bob, "PUT", "/v1/push", {"kind": "fcm", "token": "abc"})
    assert (status, problem["type"]) == (409, "/problems/no-carrier")
    registered(node, bob, good)
    assert rest(node, bob, "DELETE", "/v1/push")[0] == 204
    assert rest(node, bob, "GET", "/v1/push")[0] == 404
