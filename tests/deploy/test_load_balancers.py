"""Runs HAProxy and nginx, configured by tools/deploy, in front of gateway and media workers."""

import asyncio
import contextlib
import http.client
import os
import re
import signal
import ssl
from pathlib import Path

import pytest
import yaml

from balancers import (haproxy, issue_certificate, no_failed_requests, send_message, servers_up,
                       tls_tunnel)
from support.api.device import new_accounts
from support.api.http_client import call_raw
from support.api.tus import Upload
from support.client.files import exchange_file
from support.client.users import Users
from support.host.nginx import nginx
from support.server import Cluster
from support.testenv import ROOT, WAIT_S
from support.waiting import until

UNLIMITED = ["sends.burst=0", "sends.non_contact_burst=0"]
BEHIND_PROXY = ["gateway.forwarded=yes", "gateway.trusted_proxies=127.0.0.1"]


class Site(contextlib.ExitStack):
    """Two gateways and a media worker behind a load balancer.

    `https` is the balancer's address, and `address` a plain HTTP tunnel to it.
    """

    def __init__(self, kind, cluster, directory):
        super().__init__()
        self.kind, self.cluster, self.dir = kind, cluster, directory

    def start(self, *settings):
        settings = [*BEHIND_PROXY, "gateway.connect_burst=0", *settings]
        self.gateways = [self.worker("gateway", settings) for _ in range(2)]
        self.media = self.worker("media", settings)
        issue_certificate(self.dir)
        self.https = self.enter_context(self.haproxy() if self.kind == "haproxy" else self.nginx())
        if self.kind == "haproxy":
            until(lambda: len(servers_up(self.dir, "gateway") + servers_up(self.dir, "media")) == 3,
                  "the health checks")
        self.address = self.enter_context(tls_tunnel(self.dir, self.https))
        (self.alice,), (self.bob,) = new_accounts(self.cluster.any(), 2)
        return self

    def worker(self, role, settings):
        worker = self.cluster.worker(role, settings).start()
        self.callback(worker.kill)
        return worker

    def haproxy(self):
        return haproxy(self.dir, *[
            (rf"\tserver-template {role} .*",
             "".join(f"\tserver s{w.port} {w.address}\n" for w in workers))
            for role, workers in (("gateway", self.gateways), ("media", [self.media]))])

    def nginx(self):
        return nginx(self.dir, ROOT / "tools/deploy/nginx/quipu.conf",
                     (r"10\.0\.0\.1:8080", self.gateways[0].address),
                     (r"10\.0\.0\.2:8080", self.gateways[1].address),
                     (r"10\.0\.1\.1:8080", self.media.address),
                     (r"\tserver 10\.0\.0\.3.*", ""), (r"\tserver 10\.0\.1\.2.*", ""),
                     (r"listen 443", "listen 127.0.0.1:PORT"),
                     (r"/etc/ssl/quipu\.crt", f"{self.dir}/web.crt"),
                     (r"/etc/ssl/private/quipu\.key", f"{self.dir}/web.key"),
                     (r"/var/log/nginx/quipu\.log", f"{self.dir}/nginx.log"))

    def drain(self, gateway):
        """Stops a gateway as docs/operations/load-balancers.md describes."""
        if self.kind == "nginx":
            conf, pid = self.dir / "conf", int((self.dir / "pid").read_text())
            conf.write_text(conf.read_text().replace(gateway.address, f"{gateway.address} down"))
            (worker,) = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
            os.kill(pid, signal.SIGHUP)
            until(lambda: not Path(f"/proc/{worker}").exists(), "nginx to reload")
        gateway.stop()
        if self.kind == "haproxy":
            assert "DOWN, reason: Layer7 wrong status" in (self.dir / "haproxy.log").read_text()

    def requests(self):
        """An idempotent write, a read, and a POST, which no balancer may repeat."""
        return [lambda: send_message(self.address, self.alice, self.bob),
                lambda: call_raw(self.address, "GET", "/v1/account", self.bob.token),
                lambda: call_raw(self.address, "POST", "/v1/sync/ack", self.bob.token,
                                 '{"cursor":0}',
                                 Content_Type="application/json")]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, UNLIMITED, shards=2) as instance:
        yield instance


@pytest.fixture(params=["haproxy", "nginx"])
def site(request, cluster, work_dir):
    with Site(request.param, cluster, work_dir) as instance:
        yield instance


def test_terminal_client_exchanges_a_file(site, monkeypatch):
    """The client uses a WebSocket, and HTTP/2 for its other requests."""
    site.start()
    monkeypatch.setenv("CURL_CA_BUNDLE", str(site.dir / "public-ca.crt"))
    exchange_file(Users(site.cluster.any(), site.dir / "users"), f"wss://{site.https}")


def test_every_route_reaches_a_process_that_serves_it(site):
    """The reference is a node with all roles. A process without the right role responds with
    `not-found` or `media-disabled` where that node does not."""
    site.start()
    api = yaml.safe_load((ROOT / "docs/reference/openapi.yaml").read_text())
    del api["paths"]["/metrics"]
    for path, operations in api["paths"].items():
        for method in operations:
            # Some requests delete their account, so each one gets its own.
            devices = new_accounts(site.cluster.any(), 2)
            url = re.sub(r"{\w+}", "1" * 32, path)
            actual, expected = (
                call_raw(address, method.upper(), url, device.token, Tus_Resumable="1.0.0")
                for address, (device,) in zip((site.address, site.cluster.any().address), devices))
            assert actual.status == expected.status, (method, path, actual, expected)
            if actual.status >= 400:
                assert actual.problem == expected.problem, (method, path)


def test_metrics_are_hidden(site):
    site.start()
    assert call_raw(site.gateways[0].address, "GET", "/metrics").status == 200
    for path in "/metrics", "/metrics?a", "/%6detrics":
        assert call_raw(site.address, "GET", path).status == 404, path


def test_limits_apply_to_the_real_client_address(site):
    site.start("gateway.connect_burst=2")
    context = ssl.create_default_context(cafile=site.dir / "public-ca.crt")

    def upgrade(source, claimed):
        with contextlib.closing(http.client.HTTPSConnection(
                site.https, timeout=WAIT_S, source_address=(source, 0), context=context)) as c:
            c.request("GET", "/v1/stream", headers={
                "Connection": "upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13",
                "Sec-WebSocket-Key": "A" * 22 + "==", "Sec-WebSocket-Protocol": "quipu.v1.json",
                "X-Forwarded-For": claimed, "X-Real-IP": claimed, "Forwarded": f"for={claimed}"})
            return c.getresponse().status

    # The gateways trust 127.0.0.1, so they would believe a claim that precedes it.
    for source in "127.0.0.1", "127.0.0.2":
        statuses = [upgrade(source, f"192.0.2.{n}") for n in range(10)]
        assert statuses[:2] == [101] * 2 and statuses.count(429) >= 10 - 2 * len(site.gateways)
    assert upgrade("127.0.0.3", "127.0.0.2") == 101


def test_uploads_are_streamed_and_resume_after_an_interruption(site):
    site.start()
    upload = Upload(site.address, site.alice.token, os.urandom(8 << 20))
    assert upload.create().status == 201
    media = site.cluster.dir / "media"

    def stored_bytes():
        return sum(path.stat().st_blocks * 512 for path in media.rglob(upload.url[-32:] + "*"))

    with upload.partial_patch(0, 3 << 20):
        until(lambda: stored_bytes() >= 2 << 20, "the start of the body to reach the server")
    until(lambda: upload.patch(upload.offset()).status == 204, "the upload to resume")
    assert upload.get().content == upload.data


def test_long_polls_complete_and_a_websocket_may_idle_for_a_heartbeat(cluster, tmp_path_factory):
    """Tests both balancers at once, because it takes a minute."""
    async def scenario(site):
        await site.alice.connect(site.address, origin=f"https://{site.address}")
        for wait_s in 25, 25, 12:
            poll = await asyncio.to_thread(call_raw, site.address, "GET", f"/v1/sync?wait={wait_s}",
                                           site.bob.token)
            assert poll.status == 200, (site.kind, poll)
        await site.alice.submit(site.alice.compose(site.bob.account, b"still connected"))
        await site.alice.close()

    async def both(*sites):
        await asyncio.gather(*map(scenario, sites))

    with Site("haproxy", cluster, tmp_path_factory.mktemp("haproxy")) as first, \
         Site("nginx", cluster, tmp_path_factory.mktemp("nginx")) as second:
        asyncio.run(both(first.start(), second.start()))


def test_no_request_fails_while_a_gateway_drains(site):
    site.start(f"gateway.drain_delay={5000 if site.kind == 'haproxy' else 0}ms")
    with no_failed_requests(*site.requests()) as traffic:
        until(lambda: all(re.search(r"^quipu_sends_total [1-9]",
                                    call_raw(g.address, "GET", "/metrics").content.decode(), re.M)
                          for g in site.gateways), "both gateways to serve requests")
        site.drain(site.gateways[0])
        count = traffic.succeeded
        until(lambda: traffic.succeeded > count + 50, "more requests")


def test_a_dead_gateway_is_skipped(site):
    site.start()
    site.gateways[0].kill()
    with no_failed_requests(*site.requests()) as traffic:
        until(lambda: traffic.succeeded > 50, "requests")
