"""Tests the TURN credentials that the gateway issues. tests/web/calls.spec.ts uses real coturn."""

import base64
import hmac
import time

import pytest

from support.api.http_client import call
from support.api.phones import Phone, code_reader
from support.server import Node, Process

RELAY = "/v1/calls/relay"
SECRET = "0123456789abcdef" * 4
URLS = ["turn:turn.example.org:3478?transport=udp", "turns:[2001:db8::1]:443"]


def make_node(work_dir, urls=None, secret=None):
    settings = ["registration.provider=log", "turn.lifetime=10min"]
    if urls:
        settings.append(f"turn.urls={urls}")
    if secret:
        path = work_dir / "turn.secret"
        path.touch(0o600)
        path.write_text(secret + "\n")
        settings.append(f"turn.secret={path}")
    return Node(work_dir / "data", settings)


def register(node, number="+46701230001"):
    return Phone(number, code_reader(node)).register(node.address)


def test_credentials_are_signed_pseudonymous_and_rate_limited(work_dir):
    node = make_node(work_dir, ", ".join(URLS), SECRET).start()
    try:
        phone, other = register(node), register(node, "+46701230002")
        assert call(node.address, "GET", RELAY).status == 401
        start = int(time.time())
        first, second = (call(node.address, "GET", RELAY, token=phone.token) for _ in range(2))
        assert first["urls"] == URLS and first["expires_in"] == 600
        expiry, name = first["username"].split(":")
        assert start + 600 <= int(expiry) <= time.time() + 600
        assert name != phone.account
        assert second["username"].endswith(name) or start // 86400 != time.time() // 86400
        assert name not in call(node.address, "GET", RELAY, token=other.token)["username"]
        digest = hmac.digest(SECRET.encode(), first["username"].encode(), "sha1")
        assert first["password"] == base64.b64encode(digest).decode()

        statuses = [call(node.address, "GET", RELAY, token=phone.token).status for _ in range(70)]
        assert statuses[:58] == [200] * 58 and 429 in statuses
        assert call(node.address, "GET", RELAY, token=other.token).status == 200
        assert other.signed(node.address, "DELETE", "/v1/accounts/me").status == 204
        assert call(node.address, "GET", RELAY, token=other.token).status in (401, 403, 404)
    finally:
        node.finish()


def test_no_servers_are_named_by_default(work_dir):
    node = make_node(work_dir).start()
    try:
        response = call(node.address, "GET", RELAY, token=register(node).token)
        assert response["urls"] == [] and response["password"] == ""
    finally:
        node.finish()


@pytest.mark.parametrize("urls, secret, message", [
    ("https://example.org", SECRET, "is not a URL"),
    ('turn:a"b', SECRET, "is not a URL"),
    ("turn:example.org", None, "requires turn.secret"),
    ("turn:example.org", "short", "16 to 64 characters"),
    (",".join(["stun:a"] * 9), None, "the limit is 8"),
])
def test_invalid_settings_prevent_the_start(work_dir, urls, secret, message):
    process = Process(make_node(work_dir, urls, secret).args)
    assert process.end() != 0
    assert message in process.log
