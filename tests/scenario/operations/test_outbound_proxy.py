"""Tests that the server's and the auditor's requests use the proxy in the environment, and that a
client cannot use that proxy to reach a private address."""

import ssl
from types import SimpleNamespace

import pytest

from support import certs
from support.api.device import new_accounts
from support.api.http_client import call_raw
from support.api.push import subscribe
from support.audit.replay import write_trust_file
from support.host.namespace import namespace, own_hosts_file
from support.mocks.network import CREDENTIALS, Handler, HttpProxy, Server
from support.mocks.push_service import Browser, settings
from support.presets import running
from support.programs import run_wrapped

PUBLIC = "93.184.216.34"    # only named to the proxy, never contacted
HOSTS = f"""{PUBLIC} push.test
10.0.0.1 internal.test
10.0.0.1 mixed.test
{PUBLIC} mixed.test
"""


class PushService(Handler):
    def serve(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.reply(201)


def push_to(node, url):
    """Registers a Web Push endpoint below `url`. Returns the result of a test notification."""
    (device,), = new_accounts(node, 1)
    subscribe(node, device, Browser(SimpleNamespace(url=url), "id").subscription())
    return node.admin("push-test", account=f"{device.account:016x}", device=1)


@pytest.mark.parametrize("host, tunnel", [("push.test", PUBLIC), ("mixed.test", PUBLIC),
                                          ("fcm.googleapis.com", "fcm.googleapis.com")])
def test_web_push_tunnels_only_to_validated_addresses_and_known_services(work_dir, host, tunnel):
    certs.ca(work_dir)
    certs.leaf(work_dir, "push", host)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(work_dir / "push.crt", work_dir / "push.key")
    with Server(PushService, None, tls=tls) as upstream, \
            Server(HttpProxy, upstream.address) as proxy, \
            namespace(own_hosts_file(work_dir, HOSTS + "127.0.0.1 localhost\n")) as enter, \
            running(work_dir / "data", settings(work_dir), [
                *enter, "env", "--unset=CURL_CA_BUNDLE",
                f"HTTPS_PROXY=http://{CREDENTIALS}@{proxy.address}",
                f"SSL_CERT_FILE={work_dir}/ca.crt"]) as node:
        assert push_to(node, f"https://{host}")["outcome"] == "sent"
        # The proxy itself is on loopback, and a connection to it is now open.
        for private in ("internal.test", "10.0.0.1", "0xa000001", "[fd00::1]", "localhost",
                        "[::ffff:10.0.0.1]", proxy.address):
            assert push_to(node, f"https://{private}")["reason"] == "private address not allowed"
        for unresolved in ("unknown.test", "fcm.googleapis.com.test", "evilpush.apple.com"):
            assert push_to(node, f"https://{unresolved}")["outcome"] == "retry"
        assert proxy.requests == [("CONNECT", f"{tunnel}:443")]


def test_loopback_endpoint_bypasses_the_proxy(work_dir, service):
    with running(work_dir / "data", [*settings(work_dir), "push.allow_private_hosts=yes"],
                 ["env", "http_proxy=http://127.0.0.1:1"]) as node:
        assert push_to(node, service.url)["outcome"] == "sent"


def test_auditor_uses_the_proxy(work_dir):
    with running(work_dir / "data") as node, Server(HttpProxy, node.address) as proxy:
        (work_dir / "credential").write_text("%s:%s\r\n" % node.auditor())
        write_trust_file(node, work_dir / "trust")
        for url in (f"http://{CREDENTIALS}@{proxy.address}", f"{CREDENTIALS}@{proxy.address}\r\n"):
            run_wrapped(["env", f"HTTP_PROXY={url}"], "quipu-audit", "replay", "--trust",
                        work_dir / "trust", "--credential", work_dir / "credential", "--server",
                        "http://gateway.invalid")


@pytest.mark.parametrize("url", ["http://user:hunter2@proxy:port", "gopher://user:hunter2#@proxy"])
def test_invalid_proxy_is_logged_without_its_password(work_dir, url):
    tracing = ["tracing.endpoint=http://collector.invalid", "tracing.sample_ppm=1000000"]
    with running(work_dir / "data", tracing, ["env", f"http_proxy={url}"]) as node:
        call_raw(node.address, "GET", "/v1/sync")
        node.process.wait_line("trace_export_failed.*://proxy")
        assert "hunter2" not in node.process.log
