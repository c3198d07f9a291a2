"""Tests the traces that processes export to a mock collector (docs/operations/tracing.md)."""

import asyncio
import os
import re
import signal
import socket
import ssl
import subprocess
import time

import pytest

from support import certs
from support.api import tus
from support.api.device import new_accounts
from support.api.group import CREATE, Group, publish_devices
from support.api.http_client import call_raw
from support.api.keyring import b64, rest
from support.mocks import push_service
from support.mocks.collector import Collector
from support.server import QUIPUD, Cluster, Node
from support.testenv import WAIT_S
from support.waiting import until

CLOCK_ERROR_NS = 20_000     # each batch converts monotonic time to Unix time anew


class Deployment:
    """Three log nodes, two gateways, a push and a media worker, all of which trace everything."""

    def __init__(self, cluster, collector, service, settings, push_settings):
        self.cluster, self.collector, self.service = cluster, collector, service
        self.pusher = cluster.worker("push", [*settings, *push_settings]).start()
        self.front, self.back, self.media = (cluster.worker(roles, settings).start()
                                             for roles in ("gateway", "gateway", "media"))

    def names(self, leader_pid):
        """Maps each PID to the part that its process plays in a trace."""
        names = {pid_of(node): "follower" for node in self.cluster.nodes.values()}
        return names | {leader_pid: "leader", pid_of(self.front): "front",
                        pid_of(self.back): "back", pid_of(self.pusher): "push",
                        pid_of(self.media): "media"}

    def wait_tree(self, is_root, key, expected):
        """Waits for the trace to have exactly the expected spans, and returns its root."""
        shard = self.cluster.shard_of(f"{key:016x}")
        names = self.names(pid_of(self.cluster.nodes[self.cluster.leader_of(shard)]))
        expected = [line[8:] for line in expected.strip("\n").rstrip().split("\n")]
        self.collector.wait_span(is_root, "the root span")
        root = self.collector.wait_span(
            lambda s: is_root(s) and len(list(s.walk())) >= len(expected), "the whole trace")
        assert root.outline(names) == expected
        assert not any(span.failed or span.end < span.start for span in root.walk())
        assert root.find("shard.command")[0].attributes == {"quipu.shard": shard}
        return root


@pytest.fixture(scope="module")
def deployment(tmp_path_factory):
    directory, service = tmp_path_factory.mktemp("tracing"), push_service.Service()
    (directory / "origin").mkdir()
    with Collector() as collector:
        settings = [f"tracing.endpoint={collector.url}", "tracing.sample_ppm=1000000",
                    "tracing.parent_rate=1000", f"media.origin={directory}/origin", "node.loops=3"]
        cluster = Cluster(3, ["node.roles=log", "push.grace=100ms", *settings])
        push_settings = ["push.allow_private_hosts=yes", *push_service.settings(cluster.dir)]
        (cluster.dir / "number.key").touch(0o600)
        (cluster.dir / "number.key").write_text(b64(os.urandom(32)))
        with cluster:
            cluster.wait_balanced()
            yield Deployment(cluster, collector, service, settings, push_settings)
    service.close()


def pid_of(process):
    return process.process.process.pid


def new_parent(flags="01"):
    """Returns a trace ID, and a traceparent header that contains it."""
    trace = os.urandom(16).hex()
    return trace, f"00-{trace}-00000000000000aa-{flags}"


def is_child_of_caller(trace):
    return lambda span: (span.trace, span.parent) == (trace, "00000000000000aa")


def assert_in_order(*times):
    assert all(a <= b + CLOCK_ERROR_NS for a, b in zip(times, times[1:])), times


def put_message(process, sender, path, **headers):
    message = {"seq": sender.seq + 1, "after": sender.seq, "seen": 0, "class": 1,
               "mid": b64(os.urandom(16)), "body": "aGVsbG8", **headers.pop("fields", {})}
    status, ack = rest(process, sender, "PUT", path, message, **headers)
    assert status == 200, ack
    sender.seq += 1


def test_one_trace_follows_a_message_from_the_sender_to_the_recipients_gateway(deployment):
    (alice,), (bob,) = new_accounts(deployment.front, 2)
    started_ns = time.time_ns()

    async def chat():
        await alice.connect(deployment.front.address)
        await bob.connect(deployment.back.address)
        await alice.send(bob.account, b"hello")
        await bob.wait_inbox(1)
        await alice.close()
        await bob.close()

    asyncio.run(chat())
    root = deployment.wait_tree(lambda span: span.name == "websocket.send", bob.account, """
        websocket.send @front
          shard.propose @front
            shard.command @leader
              batch.wait @leader
              raft.commit @leader
                journal.fsync @follower
                journal.fsync @follower
                journal.fsync @leader
              shard.apply @leader
                inbox.deliver @back
    """)
    propose, command, batch, commit, apply, deliver = (root.find(name)[0] for name in (
        "shard.propose", "shard.command", "batch.wait", "raft.commit", "shard.apply",
        "inbox.deliver"))
    assert root.parent is None
    assert_in_order(started_ns, root.start, propose.start, command.start, batch.start, batch.end,
                    commit.start, commit.end, apply.start, apply.end, command.end, propose.end,
                    root.end, time.time_ns())
    assert_in_order(apply.end, deliver.start)
    # The commit follows the fsync of a majority.
    syncs = sorted(root.find("journal.fsync"), key=lambda span: span.end)
    assert_in_order(commit.start, min(span.start for span in syncs), syncs[1].end, commit.end)
    assert len({span.pid for span in syncs}) == 3
    assert (root.resource["quipu.roles"], command.resource["quipu.roles"]) == ("gateway", "log")
    assert re.fullmatch("node-[123]", command.resource["service.instance.id"])
    assert root.resource["service.instance.id"] != deliver.resource["service.instance.id"]
    # The upgrade request is a trace of its own.
    upgrade = deployment.collector.wait_span(lambda s: s.name == "GET /v1/stream", "an upgrade")
    assert upgrade.attributes["http.response.status_code"] == 101
    assert not upgrade.failed and not upgrade.children


def test_a_trace_reaches_the_push_worker_but_not_the_provider(deployment):
    (alice,), (bob,) = new_accounts(deployment.front, 2)
    browser = push_service.Browser(deployment.service, "bob")
    until(lambda: rest(deployment.front, bob, "PUT", "/v1/push", browser.subscription())[0] == 204,
          "the gateway to learn the providers")
    trace, header = new_parent()
    put_message(deployment.front, alice, f"/v1/messages/{bob.account:016x}", traceparent=header)
    _, headers, body = deployment.service.received.get(timeout=WAIT_S)
    assert "trace" not in str(headers).lower() and trace not in f"{headers} {browser.open(body)}"
    root = deployment.wait_tree(is_child_of_caller(trace), bob.account, """
        PUT /v1/messages/{} @front
          shard.propose @front
            shard.command @leader
              batch.wait @leader
              raft.commit @leader
                journal.fsync @follower
                journal.fsync @follower
                journal.fsync @leader
              shard.apply @leader
                push.notify @leader
                  push.send @push
          shard.query @front
    """)
    notify, send = root.find("push.notify")[0], root.find("push.send")[0]
    assert_in_order(root.find("shard.apply")[0].end, notify.start, send.start, send.end, notify.end)
    assert send.attributes == {"quipu.push.outcome": "sent", "quipu.push.provider": "web"}
    assert root.attributes == {"http.request.method": "PUT", "http.route": "/v1/messages/{}",
                               "http.response.status_code": 200}
    # The context is in no file of a node, in either byte order.
    half = bytes.fromhex(trace[:16])
    for node in deployment.cluster.nodes.values():
        for path in (node.data / "journal").iterdir():
            with open(path, "rb") as file:
                content = file.read(8 << 20)
            assert half not in content and half[::-1] not in content


@pytest.mark.parametrize("size", [100_000, 9 << 20])    # the larger one uses direct I/O
def test_a_trace_follows_an_upload_to_the_store_and_the_cdn(deployment, size):
    (alice,), = new_accounts(deployment.front, 1)
    upload = tus.Upload(deployment.media.address, alice.token, os.urandom(size))
    trace, header = new_parent()
    assert upload.create().status == 201 and upload.patch(traceparent=header).status == 204
    root = deployment.wait_tree(is_child_of_caller(trace), alice.account, """
        PATCH /v1/media/{} @media
          shard.propose @media
            shard.command @leader
              batch.wait @leader
              raft.commit @leader
                journal.fsync @follower
                journal.fsync @follower
                journal.fsync @leader
              shard.apply @leader
                cdn.copy @leader
          shard.query @media
          upload.fsync @media
          upload.open @media
          upload.store @media
    """)
    steps = [root.find(name)[0] for name in ("shard.query", "upload.open", "upload.fsync",
                                             "upload.store", "shard.propose")]
    assert_in_order(root.start, *(t for step in steps for t in (step.start, step.end)), root.end)


def test_a_trace_follows_a_group_message_to_every_connected_member(deployment):
    (alice,), *others = new_accounts(deployment.front, 4)
    members, group = [devices[0] for devices in others], Group()
    group.apply(deployment.front, alice, publish_devices(deployment.front, [alice]), CREATE,
                members)
    trace, header = new_parent()

    async def chat():
        for member in members:
            await member.connect(deployment.back.address)
        put_message(deployment.front, alice, group.path + "/messages", traceparent=header,
                    fields={"gepoch": 1})
        for member in members:
            await member.until(lambda: b"hello" in member.bodies())
            await member.close()

    asyncio.run(chat())
    shards = {deployment.cluster.shard_of(f"{d.account:016x}") for d in (alice, *members)}
    fanout = deployment.collector.wait_span(
        lambda s: (s.trace, s.name) == (trace, "group.fanout") and
        len(s.find("inbox.deliver")) == len(members) and
        len(s.find("shard.command")) == len(shards), "a delivery to each member")
    assert {span.attributes["quipu.shard"] for span in fanout.children} == shards
    assert {span.pid for span in fanout.find("inbox.deliver")} == {pid_of(deployment.back)}
    deployment.collector.wait_span(
        lambda s: is_child_of_caller(trace)(s) and s.find("group.fanout"),
        "the path from the request to the fan-out")


def test_spans_contain_no_personal_data(deployment):
    """Checks the spans of this test's requests, and of the tests before it."""
    (alice,), (bob,) = new_accounts(deployment.front, 2)
    put_message(deployment.front, alice, f"/api/messages/{bob.account:016x}?phone=15555550123")
    trace, header = new_parent()
    rest(deployment.front, alice, "GET", f"/v1/groups/{bob.account:016x}", traceparent=header,
         tracestate="user=alice")
    deployment.collector.wait_span(is_child_of_caller(trace), "the last request")
    numbers = {"quipu.shard", "quipu.batch.commands", "quipu.attempt", "http.response.status_code"}
    for span in deployment.collector.spans():
        for key, value in [("name", span.name), *span.attributes.items()]:
            if key in numbers:
                assert 0 <= value < 600
            else:   # no room for an ID, an address, a phone number or a token
                assert re.fullmatch(r"[A-Za-z ./{}_-]{1,40}", value.replace("/v1/", "/")), key
    exported = b"".join(body for _, _, body in deployment.collector.requests).decode()
    for secret in (f"{alice.account:016x}", f"{bob.account:016x}", str(bob.account), alice.token,
                   "15555550123", "127.0.0.1", "alice"):
        assert secret not in exported


# ---- A single node ----

def stat(node, name):
    metrics = call_raw(node.address, "GET", "/metrics").content.decode()
    return sum(map(int, re.findall(rf"^quipu_{name}\S* (\d+)", metrics, re.M)))


@pytest.fixture
def start_node(tmp_path):
    nodes = []

    def start(url, *settings):
        nodes.append(Node(tmp_path / f"data-{len(nodes)}",
                          [f"tracing.endpoint={url}", "shards.count=1", *settings]).start())
        return nodes[-1]

    yield start
    for node in nodes:
        node.finish()


@pytest.mark.parametrize("parent_rate", [0, 2])
def test_clients_can_force_sampling_only_with_a_parent_rate(start_node, parent_rate):
    with Collector() as collector:
        node = start_node(collector.url, f"tracing.parent_rate={parent_rate}")
        for _ in range(50):
            call_raw(node.address, "GET", "/v1/account", traceparent=new_parent()[1])
        until(lambda: len(collector.spans()) >= parent_rate, "the spans")
        node.stop()     # exports the queued spans
        assert min(len(collector.spans()), 2) == parent_rate


def test_a_dead_collector_costs_only_spans(start_node):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        node = start_node(f"http://127.0.0.1:{closed.getsockname()[1]}",
                          "tracing.sample_ppm=1000000")
        (alice,), (bob,) = new_accounts(node, 2)
        put_message(node, alice, f"/v1/messages/{bob.account:016x}")
        node.process.wait_line("event=trace_export_failed")
        assert stat(node, 'trace_spans_dropped_total{reason="export_failed"}') > 0
        put_message(node, alice, f"/v1/messages/{bob.account:016x}")
        assert stat(node, "trace_spans_exported_total") == 0


def test_a_hanging_collector_fills_a_bounded_queue(start_node):
    with Collector() as collector:
        collector.responding.clear()
        node = start_node(collector.url, "tracing.sample_ppm=1000000")
        (alice,), (bob,) = new_accounts(node, 2)

        async def flood():
            await alice.connect(node.address)
            while not stat(node, 'trace_spans_dropped_total{reason="queue_full"}'):
                await asyncio.gather(*(alice.send(bob.account, b"x") for _ in range(32)))
            await alice.close()

        asyncio.run(asyncio.wait_for(flood(), WAIT_S))
        until(lambda: collector.requests, "a request that hangs")
        node.stop()


def test_export_uses_the_ca_and_the_reloaded_headers_and_recovers(start_node, tmp_path):
    certs.ca(tmp_path)
    certs.leaf(tmp_path, "collector", "localhost")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "collector.crt", tmp_path / "collector.key")
    headers_file = tmp_path / "headers"
    headers_file.touch(0o600)
    headers_file.write_text("Authorization: Bearer old\r\n\nX-Tenant: a")
    with Collector(tls) as collector:
        collector.status = 401
        node = start_node(collector.url.replace("127.0.0.1", "localhost") + "/otlp/",
                          "tracing.sample_ppm=1000000", f"tracing.ca={tmp_path}/ca.crt",
                          f"tracing.headers_file={headers_file}")
        call_raw(node.address, "GET", "/v1/account")
        node.process.wait_line("event=trace_export_failed status=401")
        collector.status = 200
        headers_file.write_text("Authorization: Bearer new\n")
        node.process.process.send_signal(signal.SIGHUP)
        node.process.wait_line("event=certs_reloaded")
        call_raw(node.address, "GET", "/v1/account")
        node.process.wait_line("event=trace_export_recovered")
        assert [(path, h["Authorization"], h["X-Tenant"]) for path, h, _ in collector.requests] == [
            ("/otlp/v1/traces", "Bearer old", "a"), ("/otlp/v1/traces", "Bearer new", None)]


@pytest.mark.parametrize("setting, message", [
    ("endpoint=collector:4318", "tracing.endpoint must be an http:// or https:// URL"),
    ("ca=DIR/absent", "cannot read tracing.ca"),
    ("headers_file=DIR/headers", "line 2 does not have the form"),
])
def test_invalid_settings_stop_the_start(tmp_path, setting, message):
    (tmp_path / "headers").touch(0o600)
    (tmp_path / "headers").write_text("A: b\nBearer hunter2\n")
    result = subprocess.run(
        [QUIPUD, "--data", tmp_path / "data", "--listen", "127.0.0.1:0", "--set", "shards.count=1",
         "--set", "tracing.endpoint=http://127.0.0.1:1",
         "--set", "tracing." + setting.replace("DIR", str(tmp_path))],
        capture_output=True, text=True, timeout=WAIT_S)
    assert result.returncode == 1 and message in result.stderr and "hunter2" not in result.stderr
