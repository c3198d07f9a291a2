"""Tests the gateway's limits on connections, file descriptors, request time and memory, and its
handling of persistent HTTP connections."""

import asyncio
import contextlib
import json
import select
import socket
import ssl
import subprocess
from pathlib import Path

import pytest

from support import certs
from support.api.device import Stream, new_accounts
from support.server import Node
from support.testenv import BUILD, SANITIZED, WAIT_S
from support.waiting import run, until


def connect(node):
    return socket.create_connection((node.host, node.port), 30)


def get(s, path=b"/livez"):
    s.sendall(b"GET " + path + b" HTTP/1.1\r\nHost: a\r\n\r\n")
    return s.recv(65536)


def closed_within(s, timeout):
    """Returns whether the server closes the socket before it has been silent for `timeout` s."""
    s.settimeout(timeout)
    try:
        while s.recv(65536):
            pass
    except TimeoutError:
        return False
    except ConnectionResetError:
        pass
    return True


class SmallGateway:
    """Opens connections to a node that admits five, and closes them with `stack`."""

    LIMIT, PROBE_SLOTS = 5, 8

    def __init__(self, node, tls, stack):
        self.node, self.tls, self.stack = node, tls, stack

    def open_silent(self, count):
        return [self.stack.enter_context(connect(self.node)) for _ in range(count)]

    def request(self, path, s=None):
        """Returns the socket, and the status of the response or None if there is no response."""
        s = s or self.open_silent(1)[0]
        if self.tls and not isinstance(s, ssl.SSLSocket):
            s = self.stack.enter_context(self.tls.wrap_socket(s, server_hostname="localhost"))
        try:
            response = get(s, path)
        except (ConnectionError, ssl.SSLEOFError):
            return s, None
        return s, int(response.split()[1]) if response else None

    def probe(self, path):
        """Returns the status of a request, after which the server must close the connection."""
        s, status = self.request(path)
        with s:
            assert status is None or closed_within(s, WAIT_S)
        return status

    def wait_for_connections(self, count):
        until(lambda: self.node.admin("stats")["stats"]["connections"] == count,
              f"{count} connections")

    def fill(self):
        clients = [self.request(b"/readyz") for _ in range(self.LIMIT)]
        assert [status for _, status in clients] == [200] * self.LIMIT
        return [s for s, _ in clients]


@pytest.fixture(params=["plain", "tls"])
def small(request, work_dir):
    settings = [f"gateway.max_connections={SmallGateway.LIMIT}", "gateway.reject_delay=10s"]
    tls = None
    if request.param == "tls":
        certs.ca(work_dir)
        certs.leaf(work_dir, "web", "localhost", addresses=["127.0.0.1"])
        settings += [f"gateway.tls_cert={work_dir}/web.crt", f"gateway.tls_key={work_dir}/web.key"]
        tls = ssl.create_default_context(cafile=work_dir / "ca.crt")
    node = Node(work_dir / "data", settings).start()
    with contextlib.ExitStack() as stack:
        stack.callback(node.finish)
        gateway = SmallGateway(node, tls, stack)
        gateway.wait_for_connections(0)
        yield gateway


def test_full_gateway_is_alive_but_not_ready(small):
    clients = small.fill()
    assert [small.probe(path) for path in (b"/livez", b"/metrics", b"/readyz")] == [200, 200, 503]
    assert small.node.admin("stats")["stats"]["ready"] == 0
    assert small.request(b"/readyz", clients[0])[1] == 200


def test_connections_in_probe_slots_do_not_displace_earlier_ones(small):
    burst = small.open_silent(small.LIMIT + small.PROBE_SLOTS)
    small.wait_for_connections(len(burst))
    assert [small.request(b"/readyz", s)[1] for s in burst[:small.LIMIT]] == [200] * small.LIMIT


def test_refused_requests_do_not_occupy_the_probe_slots(small):
    clients = small.fill()
    # Rejections beyond the hundredth are normally delayed.
    for i in range(200):
        assert small.probe(b"/v1/account") is None
        assert small.probe(b"/livez") == 200
        # An idle connection would time out on a slow machine.
        assert small.request(b"/livez", clients[i % small.LIMIT])[1] == 200


def test_probe_slots_are_limited(small):
    small.fill()
    silent = small.open_silent(small.PROBE_SLOTS + 1)
    assert select.select(silent, [], [], WAIT_S)[0] == silent[-1:]


def test_connection_count_is_limited(work_dir):
    node = Node(work_dir / "data", ["gateway.max_connections=5"]).start()
    try:
        sockets = [connect(node) for _ in range(5)]
        for s in sockets:
            assert get(s).startswith(b"HTTP/1.1 200")
        with connect(node) as excess:
            with contextlib.suppress(ConnectionError):
                assert get(excess, b"/v1/account") == b""
        sockets.pop().close()

        def is_served():
            with connect(node) as s:
                try:
                    return get(s, b"/readyz").startswith(b"HTTP/1.1 200")
                except (ConnectionResetError, BrokenPipeError):
                    return False
        until(is_served, "a free connection slot")

        async def stream():
            sockets.pop().close()
            s = await Stream.open(node.address)
            await s.close()
        until(lambda: node.admin("status")["http"] == 4, "the connection to be released")
        run(stream())
        for s in sockets:
            s.close()
        node.stop()
    finally:
        node.kill()


def test_clients_cannot_exhaust_the_file_descriptors(work_dir):
    # A checkpoint that cannot open a file is fatal, so descriptors are reserved for storage.
    node = Node(work_dir / "data", ["shards.count=1", "checkpoint.age=1s",
                                    "store.segment_size=64KiB", "journal.file_size=64MiB"],
                wrap=["sh", "-c", 'ulimit -n 324; exec "$@"', "sh"]).start()
    sockets = []

    def checkpoints():
        return node.admin("stats")["stats"]["checkpoints"]

    try:
        (a,), (b,) = new_accounts(node, 2)
        files = Path(f"/proc/{node.process.process.pid}/fd")

        async def scenario():
            await a.connect(node.address)
            for _ in range(340):
                sockets.append(socket.create_connection((node.host, node.port), 30))
            before = checkpoints()
            for _ in range(100):
                await a.send(b.account, bytes(3000))
            await a.close()
            return before

        before = run(scenario())
        until(lambda: checkpoints() > before, "a checkpoint")
        assert len(list(files.iterdir())) < 324
        assert len(list((work_dir / "data/shards/0000-1/seg").glob("*.seg"))) > 3
        # The oldest silent connections are evicted, and the newest were refused.
        assert get(sockets[64], b"/readyz").startswith(b"HTTP/1.1 200")
    finally:
        for s in sockets:
            s.close()
        node.kill()


def test_request_header_deadline_is_absolute(node):
    """A client has 10 s for a request header. Sending it byte by byte does not extend that."""
    text = iter(b"GET /livez HTTP/1.1\r\nHost: a\r\nX: " + b"a" * 60)

    def trickle():
        """Sends one more byte. Returns whether the connection is still open."""
        with contextlib.suppress(ConnectionError):
            slow.sendall(bytes([next(text)]))
        return not closed_within(slow, 0.5)

    with contextlib.ExitStack() as stack:
        slow, silent, idle = (stack.enter_context(connect(node)) for _ in range(3))
        assert get(idle).startswith(b"HTTP/1.1 200")
        assert all(trickle() for _ in range(10))
        later = stack.enter_context(connect(node))
        while trickle():
            pass
        assert closed_within(silent, WAIT_S)
        # Both were closed before a connection that was opened after half of their time.
        assert get(later).startswith(b"HTTP/1.1 200")
        # The idle timeout between requests is longer.
        assert get(idle).startswith(b"HTTP/1.1 200")


def test_stalled_reader_uses_bounded_memory_and_does_not_block_others(work_dir):
    node = Node(work_dir / "data").start()

    async def scenario():
        (a,), (b,), (c,) = new_accounts(node, 3)
        await a.connect(node.address)
        body = bytes(50000)
        stalled = await Stream.open(node.address)
        await stalled.put("hello", id=1, token=b.token, agent="x", window=1024)
        stalled.socket.transport.pause_reading()
        for _ in range(40):
            await asyncio.gather(*[a.send(b.account, body) for _ in range(15)])
        await c.connect(node.address)
        await a.send(c.account, b"meanwhile")
        await c.wait_inbox(1)
        # b has a backlog of 30 MB, which must stay on disk.
        with open(f"/proc/{node.process.process.pid}/status") as f:
            rss = next(int(line.split()[1]) for line in f
                       if line.startswith("VmRSS"))
        # Sanitizer builds retain freed memory.
        assert rss < 150 * 1024 or SANITIZED, f"{rss} KiB"
        stalled.socket.transport.resume_reading()
        names = set()
        while "deliver" not in names:
            names.add((await stalled.get())[0])
        stalled.socket.transport.abort()
        await b.connect(node.address)
        await b.wait_inbox(600)
        assert all(x == body for x in b.bodies())
        for device in (a, b, c):
            await device.close()
    try:
        run(scenario())
    finally:
        node.kill()


@pytest.mark.skipif(SANITIZED, reason="sanitizers need more address space")
def test_startup_error_names_the_address_space_limit(work_dir):
    result = subprocess.run(
        ["sh", "-c", 'ulimit -v 1048576 && exec "$@"', "sh", BUILD / "quipud",
         "--data", work_dir / "data", "--set", "gateway.listen=127.0.0.1:0",
         "--set", "shards.count=256", "--set", "journal.file_size=4MiB"],
        capture_output=True, text=True, timeout=WAIT_S)
    assert result.returncode and "ulimit -v" in result.stderr


def test_a_connection_serves_many_requests(node):
    with connect(node) as s:
        for _ in range(300):
            assert get(s, b"/readyz").startswith(b"HTTP/1.1 200")


def test_pipelined_requests_are_answered_in_order(node):
    paths = [b"/livez", b"/nothing", b"/readyz", b"/.well-known/jwks.json"] * 5
    with connect(node) as s:
        s.sendall(b"".join(b"GET " + p + b" HTTP/1.1\r\nHost: a\r\n\r\n"
                           for p in paths[:-1]) +
                  b"GET " + paths[-1] +
                  b" HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        received = b""
        while True:
            part = s.recv(65536)
            if not part:
                break
            received += part
    want = {b"/livez": b"live", b"/nothing": b"No such resource",
            b"/readyz": b"ready", b"/.well-known/jwks.json": b"Ed25519"}
    at = 0
    for path in paths:
        at = received.index(want[path], at) + 1
    assert received.count(b"HTTP/1.1 ") == len(paths)


@pytest.mark.parametrize("method", ["HEAD", "GET"])
def test_head_is_get_without_a_body(node, method):
    with connect(node) as s:
        s.sendall(method.encode() + b" /livez HTTP/1.1\r\nHost: a\r\n"
                  b"Connection: close\r\n\r\n")
        received = b""
        while True:
            part = s.recv(65536)
            if not part:
                break
            received += part
        assert b"Content-Length: 5" in received
        assert received.endswith(b"live\n") == (method == "GET")


def test_long_poll_is_released_when_its_client_disconnects(node):
    (a,), = new_accounts(node, 1)
    before = node.admin("status")["http"]
    for _ in range(20):
        with connect(node) as s:
            s.sendall(b"GET /v1/sync?cursor=0&wait=25 HTTP/1.1\r\nHost: a\r\n"
                      b"Authorization: Bearer " + a.token.encode() +
                      b"\r\n\r\n")
    # The timeout is much shorter than the polls' 25 s.
    until(lambda: node.admin("status")["http"] <= before, "the polls to be released", 10)
    assert json.loads(get(connect(node), b"/.well-known/jwks.json")
                      .split(b"\r\n\r\n")[1])
