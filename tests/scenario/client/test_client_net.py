"""Tests that the client's REST requests and its stream both work through proxies, with the usual
CA variables, and under a URL path prefix."""

import json
import socket
import ssl

import pytest

from support import certs
from support.client.files import exchange_file, make_file, same
from support.client.users import Users, remove_a_device
from support.mocks.network import (CREDENTIALS, DyingLink, HttpProxy, ReverseProxy, Server,
                                   SocksProxy)

# Only the proxies can reach this name, so a request that bypasses them fails.
HIDDEN = "gateway.invalid"


@pytest.fixture
def users(node, work_dir):
    return Users(node, work_dir / "users")


@pytest.fixture
def tls(work_dir, monkeypatch):
    """A server context for HIDDEN and loopback, whose CA is work_dir/ca.crt."""
    for name in ("CURL_CA_BUNDLE", "SSL_CERT_FILE", "SSL_CERT_DIR"):
        monkeypatch.delenv(name, raising=False)
    certs.ca(work_dir)
    certs.leaf(work_dir, "web", HIDDEN, addresses=["127.0.0.1", "::1"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(work_dir / "web.crt", work_dir / "web.key")
    return context


def connection_error(users, url):
    users.gateways("alice", [url])
    return users.run("alice", "settings", want=1).stderr


def test_http_proxy_with_credentials(users, node, monkeypatch):
    with Server(HttpProxy, node.address) as proxy:
        monkeypatch.setenv("http_proxy", f"http://{CREDENTIALS}@{proxy.address}")
        exchange_file(users, f"ws://{HIDDEN}")
        assert ("CONNECT", f"{HIDDEN}:80") in proxy.requests
        assert ("POST", f"http://{HIDDEN}/v1/media") in proxy.requests
        monkeypatch.delenv("http_proxy")
        monkeypatch.setenv("HTTP_PROXY", f"http://{proxy.address}")
        assert "407" in connection_error(users, f"ws://{HIDDEN}")


def test_socks5_proxy_resolves_the_name(users, node, monkeypatch):
    with Server(SocksProxy, node.address) as proxy:
        monkeypatch.setenv("all_proxy", f"socks5h://{CREDENTIALS}@{proxy.address}")
        exchange_file(users, f"ws://{HIDDEN}")
        assert set(proxy.requests) == {("CONNECT", HIDDEN)}


def test_no_proxy_bypasses_an_unreachable_proxy(users, node, monkeypatch):
    monkeypatch.setenv("all_proxy", "http://127.0.0.1:1")
    assert "127.0.0.1 port 1: connection refused" in connection_error(users, f"ws://{HIDDEN}")
    monkeypatch.setenv("NO_PROXY", "example.org, .invalid")
    assert "resolve host" in connection_error(users, f"ws://{HIDDEN}")


def test_loopback_never_uses_the_proxy(users, node, monkeypatch):
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    exchange_file(users, f"ws://{node.address}")


@pytest.mark.parametrize("scheme, variable", [("http", "SSL_CERT_FILE"),
                                              ("https", "CURL_CA_BUNDLE")])
def test_tls_is_tunneled_through_a_proxy(users, node, work_dir, tls, monkeypatch, scheme, variable):
    with Server(ReverseProxy, node.address, tls=tls) as front, \
            Server(HttpProxy, front.address, tls=tls if scheme == "https" else None) as proxy:
        url = f"wss://{HIDDEN}{ReverseProxy.PREFIX}"
        monkeypatch.setenv("https_proxy", f"{scheme}://{CREDENTIALS}@{proxy.address}")
        assert "certificate" in connection_error(users, url)
        monkeypatch.setenv(variable, str(work_dir / "ca.crt"))
        exchange_file(users, url)
        assert set(proxy.requests) == {("CONNECT", f"{HIDDEN}:443")}


def test_path_prefix_with_every_kind_of_response(users, node):
    with Server(ReverseProxy, node.address) as front:
        url = f"ws://{front.address}{ReverseProxy.PREFIX}/"
        exchange_file(users, url)
        remove_a_device(users, node, url)
    assert any(headers["Quipu-Signature"] for _, _, headers, _ in front.requests)
    (redirected,) = [h for _, path, h, _ in front.requests if path.startswith("/cdn/")]
    assert not redirected["Authorization"]
    connections = {client for *_, client in front.requests}
    assert len(connections) < len(front.requests)


def test_private_ca_replaces_the_system_ones(users, node, work_dir, tls, monkeypatch):
    def set_ca(name, ca):
        path = users.home / name / "profile.json"
        path.write_text(json.dumps({**json.loads(path.read_text()), "ca": str(work_dir / ca)}))

    certs.ca(work_dir, "other")
    with Server(ReverseProxy, node.address, tls=tls) as front:
        monkeypatch.setenv("SSL_CERT_FILE", str(work_dir / "ca.crt"))
        set_ca("alice", "other.crt")
        assert "certificate" in connection_error(users, f"wss://{front.address}/some/prefix")
        monkeypatch.setenv("SSL_CERT_FILE", str(work_dir / "other.crt"))
        set_ca("alice", "ca.crt")
        set_ca("bob", "ca.crt")
        assert "name" in connection_error(users, f"wss://localhost:{front.port}/some/prefix")
        exchange_file(users, f"wss://{front.address}/some/prefix")
        assert not any("direct=1" in path for _, path, _, _ in front.requests)


@pytest.mark.parametrize("options", [[], ["--file", __file__]], ids=["text", "file"])
def test_dead_stream_and_pooled_connections_are_replaced(node, work_dir, options):
    users = Users(node, work_dir / "users", names=("alice", "bob", "carol"))
    with Server(DyingLink, node.address) as network:
        users.gateways("alice", [f"ws://{network.address}"])
        chat = users.start("alice", "--json", "chat", "bob")
        chat.type("before")
        chat.wait_event(text="before")
        network.requests.clear()
        # The chat sends this too, and must first fetch Carol's keys. The next heartbeat, or
        # the idle limit of a transfer, would come too late for the timeout.
        users.run("alice", "--timeout", 29, "send", *options, "carol", "after")
        chat.end()
    assert users.json("carol", "--sync", "history", "alice")[-1]["text"] == "after"


class LinkThatDiesMidway(DyingLink):
    """All open connections die once, when `server.remaining` bytes have passed."""

    def on_forwarded(self, size):
        self.server.remaining -= size
        if self.server.remaining < 0:
            self.server.remaining = float("inf")
            self.server.requests.clear()


def test_transfers_resume_if_the_network_dies_midway(users, node, work_dir):
    path = make_file(work_dir / "large.bin", 20 << 20)
    with Server(LinkThatDiesMidway, node.address) as network:
        for name, *command in [("alice", "send", "--file", path, "bob"),
                               ("bob", "--sync", "--output", work_dir / "output", "get", 1)]:
            network.remaining = 15 << 20
            users.gateways(name, [f"ws://{network.address}"])
            users.run(name, "--timeout", 29, *command)  # less than the idle limit of a transfer
            assert network.remaining == float("inf")
    assert same(path, work_dir / "output" / path.name)


def test_ipv6_address(users, node):
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("this machine has no IPv6 loopback address")
    with Server(ReverseProxy, node.address, host="::1") as front:
        exchange_file(users, f"ws://{front.address}{ReverseProxy.PREFIX}")
