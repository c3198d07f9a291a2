"""Tests Web Push notifications for offline devices, with a mock push service and browser from
tests/support/mocks/push_service.py."""

import queue

import pytest

from support.api.device import new_accounts
from support.api.keyring import b64, rest
from support.api.push import push_ctl, push_is_idle, subscribe
from support.api.traffic import RestSender
from support.mocks.push_service import Browser, settings
from support.server import Node
from support.testenv import WAIT_S
from support.waiting import until


@pytest.fixture
def node(tmp_path):
    node = Node(tmp_path / "data", ["push.allow_private_hosts=yes", "push.grace=100ms",
                                    "push.min_interval=1s", *settings(tmp_path)]).start()
    yield node
    node.finish()


def test_offline_browser_gets_one_notification(node, service):
    (alice,), (bob,) = new_accounts(node, 2)
    browser = Browser(service, "bob")
    sender = RestSender(node, alice, bob)
    assert rest(node, bob, "GET", "/v1/push")[0] == 404
    subscribe(node, bob, browser.subscription())
    assert rest(node, bob, "GET", "/v1/push")[1]["kind"] == "web"
    sender.send()
    sender.send()
    path, fields, body = service.received.get(timeout=WAIT_S)
    assert path == "/bob" and fields["Urgency"] == "high" and int(fields["TTL"]) > 86400
    payload = browser.open(body)
    assert payload["badge"] == 2 and len(payload["quipu"]) == 32 and len(payload) == 2
    until(lambda: push_is_idle(node), "the outcome to be committed")
    assert "notified" in rest(node, bob, "GET", "/v1/push")[1]

    # A restart does not repeat the notification, and an acknowledged message causes none.
    node.kill()
    node.start()
    sender.send()
    assert rest(node, bob, "POST", "/v1/sync/ack", {"cursor": 3})[0] == 204
    until(lambda: push_is_idle(node), "the push consumer to catch up")
    assert service.received.empty()

    # quipuctl sends a test notification.
    assert push_ctl(node, "test", f"{bob.account:016x}", 1)["outcome"] == "sent"
    assert "badge" not in browser.open(service.received.get(timeout=WAIT_S)[2])


def test_provider_errors_abandon_the_push_or_delete_the_subscription(node, service):
    (alice,), (bob,) = new_accounts(node, 2)
    sender = RestSender(node, alice, bob)
    subscribe(node, bob, Browser(service, "bob").subscription())
    service.status = 400
    sender.send()
    service.received.get(timeout=WAIT_S)
    abandoned = until(lambda: push_ctl(node, "abandoned")["abandoned"], "an abandoned push")
    assert [(d["account"], d["device"], d["reason"]) for d in abandoned] == [
        (f"{bob.account:016x}", 1, "400")]

    service.status = 201
    assert push_ctl(node, "retry")["retried"] == 1
    service.received.get(timeout=WAIT_S)
    until(lambda: not push_ctl(node, "abandoned")["abandoned"] and push_is_idle(node),
          "a successful retry")

    # 410 means that the browser has unsubscribed.
    service.status = 410
    sender.send()
    service.received.get(timeout=WAIT_S)
    until(lambda: rest(node, bob, "GET", "/v1/push")[0] == 404, "the subscription to be deleted")
    sender.send()
    until(lambda: push_is_idle(node), "the push consumer to catch up")
    with pytest.raises(queue.Empty):
        service.received.get_nowait()


def test_invalid_subscriptions_are_rejected(node, service):
    (bob,), = new_accounts(node, 1)
    good = Browser(service, "bob").subscription()
    for subscription in ({}, {"kind": "sms"}, {"kind": "web"}, {**good, "endpoint": "ftp://a/b"},
                         {**good, "keys": {"p256dh": b64(bytes(65)), "auth": b64(bytes(16))}},
                         {**good, "keys": 7}, {**good, "endpoint": "https://a/" + 2048 * "a"}):
        status, problem = rest(node, bob, "PUT", "/v1/push", subscription)
        assert (status, problem["type"]) == (400, "/problems/bad-request"), subscription
    status, problem = rest(node, bob, "PUT", "/v1/push", {"kind": "fcm", "token": "abc"})
    assert (status, problem["type"]) == (409, "/problems/no-push-provider")
    subscribe(node, bob, good)
    assert rest(node, bob, "DELETE", "/v1/push")[0] == 204
    assert rest(node, bob, "GET", "/v1/push")[0] == 404
