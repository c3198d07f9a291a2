"""Tests the gateway's timers and rate limits with a monotonic clock that only the test advances.
The speed of the machine therefore cannot expire a timer or refill a limit."""

import contextlib
import os
import re
import select
import socket
from http.client import HTTPConnection

import pytest

from support.api.device import RequestError, new_accounts
from support.api.http_client import call_raw
from support.api.kafka import Connection, grant, topics
from support.audit.audit_api import authorization, fetch, send_messages, wait_signed
from support.host.shim import Shim
from support.mocks.collector import Collector
from support.server import KAFKA, Node
from support.testenv import SANITIZED, WAIT_S
from support.waiting import run, until

pytestmark = pytest.mark.skipif(SANITIZED, reason="sanitizers reject a preloaded library")
READ_RATE = 2 << 20
READS_MAX = 4   # concurrent reads of one auditor, which are charged only when they complete
WRITE_RATE, WRITE_BURST = 512 << 10, 4 << 20    # the defaults
EXPORT_INTERVAL_MS = 500    # of spans
QUIET_S = 0.3   # real time in which a node could send a premature response


class ClockedNode(Node):
    def __init__(self, directory, settings):
        self.shim = Shim(directory / "shim")
        super().__init__(directory / "data", ["shards.count=1", *settings], wrap=self.shim.wrap)

    def advance(self, ms):
        """Returns when the event loop has run at the new time."""
        self.shim.advance(ms)
        self.admin("status")

    def stop_clock(self):
        self.advance(1)
        assert self.shim["stopped_ms"], "the node has not loaded torture-shim.so"

    def allowance(self, rate):
        """Returns the bytes that an auditor's rate has allowed so far, with a burst of 100 ms."""
        return (self.shim["manual_ms"] + 100) * rate / 1000

    def advance_until(self, condition, what, step_ms=100):
        until(lambda: condition() or self.advance(step_ms), what)

    def expect_timer(self, sock, ms):
        """Checks that the socket becomes readable, but not before the clock has moved by `ms`."""
        assert not readable(sock, timeout=QUIET_S)
        self.advance(ms - 1)
        assert not readable(sock, timeout=QUIET_S)
        self.advance_until(lambda: readable(sock), "the timer")


def readable(*sockets, timeout=0):
    return select.select(sockets, [], [], timeout)[0]


@pytest.fixture
def stack(work_dir):
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def start(work_dir, stack):
    def start_node(*settings):
        node = ClockedNode(work_dir, settings)
        stack.callback(node.kill)   # a graceful stop needs a running clock
        return node.start()
    return start_node


@pytest.fixture
def begin_get(stack):
    def begin(node, path, credential):
        connection = HTTPConnection(node.address, timeout=WAIT_S)
        stack.callback(connection.close)
        connection.request("GET", path, headers={"Authorization": authorization(credential)})
        return connection
    return begin


def test_request_header_may_take_ten_seconds(start):
    node = start()
    node.stop_clock()
    with socket.create_connection((node.host, node.port), WAIT_S) as slow:
        slow.sendall(b"GET /livez HTTP/1.1\r\n")
        node.expect_timer(slow, 10000)


def test_long_poll_lasts_for_its_wait_which_does_not_count_as_latency(start, begin_get):
    node = start()
    (alice,), = new_accounts(node, 1)
    node.stop_clock()
    poll = begin_get(node, "/v1/sync?cursor=0&wait=4", alice.token)
    for _ in range(39):
        node.advance(100)
    node.expect_timer(poll.sock, 100)
    assert poll.getresponse().status == 200
    latency = dict(re.findall(r'http_request_duration_seconds_(sum|count){.*"/v1/sync"} (\S+)',
                              fetch(node, "/metrics").decode()))
    assert int(latency["count"]) == 1 and float(latency["sum"]) < 3


def test_kafka_fetch_lasts_for_its_max_wait(start):
    node = start(KAFKA)
    with Connection(node.kafka_address, grant(node, "reader")) as client:
        node.stop_clock()
        client.send("Fetch", 11, topics=topics({}), max_wait=200, min_bytes=100000)
        node.expect_timer(client.socket, 200)
        assert client.receive()["topics"][0]["partitions"][0]["error"] == 0


def test_kafka_fetch_waits_for_the_read_rate(start):
    node = start(KAFKA, "audit.read_rate=256KiB")
    (alice,), = new_accounts(node, 1)
    send_messages(node, alice, alice.account, 10, size=50000)
    with Connection(node.kafka_address, grant(node, "reader")) as client:
        node.stop_clock()
        total = 0
        for _ in range(10):
            client.send("Fetch", 11, topics=topics({}), max_wait=30000)
            node.advance_until(lambda: readable(client.socket), "a response")
            assert total <= node.allowance(256 << 10)
            total += len(client.receive()["topics"][0]["partitions"][0]["records"])
        assert total > 400000


def test_concurrent_audit_requests_share_the_read_rate(start, begin_get):
    node = start(f"audit.read_rate={READ_RATE}", "audit.checkpoint_interval=50ms")
    (alice,), = new_accounts(node, 1)
    send_messages(node, alice, alice.account, 10, size=50000)
    wait_signed(node)
    auditor, sizes = node.auditor(), []
    fetch(node, "/v1/audit/status", auditor)    # the node caches the credential
    node.stop_clock()
    requests = [begin_get(node, "/v1/audit/0/records?from=0", auditor) for _ in range(16)]
    waiting = {request.sock: request for request in requests}
    while waiting:
        node.advance_until(lambda: readable(*waiting), "a response", step_ms=10)
        sizes.append(len(waiting.pop(readable(*waiting)[0]).getresponse().read()))
        assert sum(sizes[:-READS_MAX]) <= node.allowance(READ_RATE)
    assert min(sizes) > 200 << 10


def test_notes_to_self_obey_the_byte_rate(start, monkeypatch):
    monkeypatch.delenv("QUIPU_QUOTA_WRITE_RATE")
    node = start()
    (eve,), = new_accounts(node, 1)
    body = os.urandom(61440)

    async def bytes_accepted():
        with pytest.raises(RequestError) as refused:
            for count in range(400):
                await eve.send(eve.account, body, after=0)
        assert refused.value.problem["bucket"] == "writes"
        return count * len(body)

    async def flood():
        await eve.connect(node.address, recv=False)
        node.stop_clock()
        assert await bytes_accepted() == pytest.approx(WRITE_BURST, abs=len(body))
        node.advance(1000)
        assert await bytes_accepted() == pytest.approx(WRITE_RATE, abs=len(body))
        await eve.abort()
    run(flood())


def request_traced(node):
    call_raw(node.address, "GET", "/v1/account",
             traceparent=f"00-{os.urandom(16).hex()}-00000000000000aa-01")


def export_spans(node, collector):
    node.admin("status")    # the span of the last request has ended
    node.advance(EXPORT_INTERVAL_MS)
    node.advance_until(lambda: collector.requests, "an export", step_ms=1)


def test_clients_cannot_force_sampling_beyond_the_parent_rate(start, stack):
    collector = stack.enter_context(Collector())
    node = start(f"tracing.endpoint={collector.url}", "tracing.parent_rate=2")
    node.stop_clock()
    for _ in range(50):
        request_traced(node)
    export_spans(node, collector)
    assert len(collector.spans()) == 2


def test_shutdown_exports_the_queued_spans(start, stack):
    collector = stack.enter_context(Collector())
    node = start(f"tracing.endpoint={collector.url}", "tracing.parent_rate=2", "node.loops=1")
    node.stop_clock()
    request_traced(node)
    export_spans(node, collector)
    request_traced(node)
    node.process.process.terminate()
    # Within WAIT_S these steps do not add up to EXPORT_INTERVAL_MS.
    until(lambda: len(collector.spans()) == 2 or node.shim.advance(1), "the second span",
          interval=WAIT_S / 400)


def test_a_hanging_collector_does_not_delay_shutdown(start, stack):
    collector = stack.enter_context(Collector())
    collector.responding.clear()
    node = start(f"tracing.endpoint={collector.url}", "tracing.parent_rate=2", "node.loops=1")
    node.stop_clock()
    request_traced(node)
    export_spans(node, collector)
    request_traced(node)    # its span waits behind the export
    process = node.process.process
    process.terminate()
    # Within WAIT_S these steps do not add up to the export's timeout of 5 s.
    until(lambda: process.poll() is not None or node.shim.advance(10), "the end of the node",
          interval=WAIT_S / 400)
    assert node.process.end() == 0 and "trace_export_failed" not in node.process.log
