"""Tests REST and WebSocket over TLS, including TLS shutdown and descriptor leaks. HTTP requests
reach the parser through a socket pair. After an upgrade the pair is closed, so a WebSocket uses
only one descriptor."""

import asyncio
import base64
import contextlib
import hashlib
import json
import os
import re
import signal
import socket
import ssl
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDFExpand

from support import certs
from support.api import wire
from support.api.device import Closed, Stream, new_accounts
from support.programs import QUIPU, ctl
from support.server import Node, make_temp_dir, remove_dir
from support.testenv import WAIT_S
from support.waiting import run, until

BODY_MAX = 60 << 10


@pytest.fixture(scope="module")
def tls_node():
    """A node with TLS. `ca` and `context` are for clients; `idle` is its idle socket count."""
    path = make_temp_dir()
    certs.ca(path)
    certs.leaf(path, "web", "localhost", addresses=["127.0.0.1"])
    node = Node(path / "data", ["node.loops=4", f"gateway.tls_cert={path}/web.crt",
                                f"gateway.tls_key={path}/web.key"]).start()
    node.ca = path / "ca.crt"
    node.context = ssl.create_default_context(cafile=str(node.ca))
    node.admin("status")    # opens the persistent admin connection before counting
    node.idle = socket_count(node)
    yield node
    try:
        node.finish()
    finally:
        remove_dir(path)


def tls_options(node):
    return {"scheme": "wss", "ssl": node.context}


def socket_count(node):
    """Counts the node's open sockets. Files are ignored because their number varies."""
    fd_dir = f"/proc/{node.process.process.pid}/fd"
    n = 0
    for name in os.listdir(fd_dir):
        try:
            n += os.readlink(f"{fd_dir}/{name}").startswith("socket:")
        except FileNotFoundError:
            pass
    return n


def wait_idle(node):
    """Waits until the previous test's connections are closed, and returns the socket count."""
    until(lambda: socket_count(node) == node.idle, "the last test's sockets closed")
    return node.idle


UPGRADE = (b"GET /v1/stream HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n"
           b"Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
           b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
           b"Sec-WebSocket-Protocol: quipu.v1.json\r\n\r\n")


def frame(op, payload, final=True):
    """Builds a client WebSocket frame with an all-zero mask."""
    n = len(payload)
    size = (bytes([0x80 | n]) if n < 126 else
            b"\xfe" + n.to_bytes(2, "big") if n < 65536 else
            b"\xff" + n.to_bytes(8, "big"))
    return bytes([(0x80 if final else 0) | op]) + size + bytes(4) + payload


def connect(node):
    plain = socket.create_connection((node.host, node.port), WAIT_S)
    return node.context.wrap_socket(plain, server_hostname="localhost",
                                    suppress_ragged_eofs=False)


def read_until(s, marker, received=b""):
    while marker not in received:
        part = s.recv(65536)
        assert part, received
        received += part
    return received


# ---- REST ---------------------------------------------------------------------------

def test_rest_over_tls_with_curl(tls_node):
    (a,), (b,) = new_accounts(tls_node, 2)
    body = os.urandom(BODY_MAX)
    send = {"seq": 1, "after": 0, "mid": wire.b64(os.urandom(16)), "seen": 0,
            "class": 1, "body": wire.b64(body)}

    def curl(path, *args, data=None):
        result = subprocess.run(
            ["curl", "--silent", "--show-error", "--fail", "--cacert", tls_node.ca,
             "--max-time", str(WAIT_S), "--tlsv1.3", *args,
             *(["--data-binary", "@-"] if data else []),
             f"https://localhost:{tls_node.port}{path}"],
            input=data, capture_output=True, timeout=2 * WAIT_S)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def bearer(device):
        return "--header", f"Authorization: Bearer {device.token}"

    response = curl(f"/v1/messages/{b.account:016x}", "--request", "PUT",
                    *bearer(a), "--header", "Content-Type: application/json",
                    "--header", "Expect:", data=json.dumps(send).encode())
    assert json.loads(response)["offset"] >= 0
    page = json.loads(curl("/v1/sync?cursor=0", *bearer(b)))
    assert [wire.unb64(r["body"]) for r in page["items"]] == [body]
    # Two requests over one connection.
    body_once = curl("/livez")
    assert body_once and curl("/livez", "--write-out", "%{num_connects}\n",
                              f"https://localhost:{tls_node.port}/livez") == (
             body_once + b"1\n" + body_once + b"0\n")


def test_tls_1_2_is_rejected(tls_node):
    old = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    old.load_verify_locations(tls_node.ca)
    old.maximum_version = ssl.TLSVersion.TLSv1_2
    with socket.create_connection((tls_node.host, tls_node.port), WAIT_S) as plain:
        with pytest.raises(ssl.SSLError, match="(?i)protocol.version|alert"):
            old.wrap_socket(plain, server_hostname="localhost")


def test_malformed_headers_get_a_complete_response(tls_node):
    before = wait_idle(tls_node)
    for status, header in (
            (400, b"GET /livez HTTP/1.1\r\nHost: a\r\nContent-Length: +3\r\n\r\n"),
            (400, b"GET /livez HTTP/1.1\nHost: a\n\n"),
            (431, b"GET /livez HTTP/1.1\r\nX: " + b"a" * 100000),
            (505, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")):
        with connect(tls_node) as s:
            s.sendall(header + b"GET /readyz HTTP/1.1\r\nHost: a\r\n\r\n")
            received = b""
            while part := s.recv(65536):    # until close_notify
                received += part
        response, _, body = received.partition(b"\r\n\r\n")
        assert response.startswith(b"HTTP/1.1 %d " % status), response
        assert b"content-length: %d\r\n" % len(body) in response.lower() + b"\r\n"
    until(lambda: socket_count(tls_node) == before, "the sockets to close")


# ---- WebSocket ---------------------------------------------------------------------------

@pytest.mark.parametrize("protocol", [wire.CBOR, wire.JSON])
def test_large_messages_both_ways(tls_node, protocol):
    async def scenario():
        (a,), (b,) = new_accounts(tls_node, 2)
        for device in (a, b):
            await device.connect(tls_node.address, protocol, **tls_options(tls_node))
        bodies = [os.urandom(n) for n in (1, 16384, BODY_MAX)] * 20
        for body in bodies:
            await a.send(b.account, body)
        await b.wait_inbox(len(bodies))
        assert b.bodies() == bodies and b.duplicates == 0
        for body in (b"x", bodies[2]):
            await b.send(a.account, body)
        await a.wait_inbox(2)
        assert a.bodies() == [b"x", bodies[2]]
        await a.close()
        await b.close()
    run(scenario())


def test_slow_reader_receives_every_message(tls_node):
    """The recipient starts reading only after far more than a socket buffer has been sent."""
    async def scenario():
        (a,), (b,) = new_accounts(tls_node, 2)
        await b.connect(tls_node.address, **tls_options(tls_node))
        b.stream.socket.transport.pause_reading()
        await a.connect(tls_node.address, **tls_options(tls_node))
        bodies = [os.urandom(BODY_MAX) for _ in range(160)]
        for body in bodies:
            await a.send(b.account, body)
        b.stream.socket.transport.resume_reading()
        await b.wait_inbox(len(bodies))
        assert b.bodies() == bodies and b.duplicates == 0
        await a.close()
        await b.close()
    run(scenario())


def test_a_stream_costs_one_descriptor(tls_node):
    async def count():
        devices = [d for (d,) in new_accounts(tls_node, 20)]
        before = wait_idle(tls_node)
        for device in devices:
            await device.connect(tls_node.address, **tls_options(tls_node))
        assert socket_count(tls_node) - before == len(devices)
        for device in devices[1:]:
            await device.send(devices[0].account, b"still here")
        await devices[0].wait_inbox(len(devices) - 1)
        assert socket_count(tls_node) - before == len(devices)
        for device in devices:
            await device.close()
        until(lambda: socket_count(tls_node) == before, "all sockets to close")
    run(count())


def frames(received):
    """Yields (opcode, payload) of each complete server frame in `received`."""
    at = 0
    while len(received) - at >= 2:
        n, start = received[at + 1], at + 2
        if n >= 126:
            start += 2 if n == 126 else 8
            n = int.from_bytes(received[at + 2:start], "big")
        if len(received) < start + n:
            break
        yield received[at] & 15, received[start:start + n]
        at = start + n


def test_frames_sent_together_with_the_upgrade_request_are_processed(tls_node):
    """A single write contains the upgrade request, a fragmented hello and many pings."""
    (a,), = new_accounts(tls_node, 1)
    hello = wire.encode("hello", {"id": 1, "token": a.token, "agent": "t",
                                  "window": 16}, wire.JSON).encode()
    pings = [b"first", b"second", *[b"%05d" % i for i in range(9000)]]
    with connect(tls_node) as s:
        s.sendall(UPGRADE + frame(9, b"first") + frame(1, hello[:9], False) +
                  frame(9, b"second") + frame(0, hello[9:]) +
                  b"".join(frame(9, ping) for ping in pings[2:]))
        received = read_until(s, b"\r\n\r\n")
        header, _, received = received.partition(b"\r\n\r\n")
        assert header.startswith(b"HTTP/1.1 101 ")
        while True:
            replies = list(frames(received))
            texts = [wire.decode(p.decode())[0] for op, p in replies if op == 1]
            pongs = [p for op, p in replies if op == 10]
            if len(pongs) == len(pings) and len(texts) == 2:
                break
            part = s.recv(65536)
            assert part, replies[-5:]
            received += part
        assert pongs == pings and texts == ["welcome", "caught_up"]


def test_close_frames_and_close_notify(tls_node):
    before = wait_idle(tls_node)
    with connect(tls_node) as s:
        s.sendall(UPGRADE)
        read_until(s, b"\r\n\r\n")
        s.sendall(frame(8, b"\x03\xe8"))
        assert read_until(s, b"\x88\x02\x03\xe8")
        assert s.recv(10) == b""    # without close_notify, this raises SSLEOFError
    until(lambda: socket_count(tls_node) == before, "the socket to close")


class HalfClosingClient:
    """A TLS client that can send close_notify and keep reading."""

    def __init__(self, node):
        self.plain = socket.create_connection((node.host, node.port), WAIT_S)
        self.outgoing, self.incoming = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = node.context.wrap_bio(self.incoming, self.outgoing,
                                         server_hostname="localhost")
        self._until_done(self.tls.do_handshake)

    def _until_done(self, call):
        while True:
            try:
                return call()
            except ssl.SSLWantReadError:
                self.plain.sendall(self.outgoing.read())
                part = self.plain.recv(65536)
                assert part
                self.incoming.write(part)

    def exchange(self, data, marker):
        self.tls.write(data)
        received = b""
        while marker not in received:
            received += self._until_done(lambda: self.tls.read(65536))
        return received

    def send_and_close(self, data):
        """Sends `data` and close_notify in one packet. Returns the encrypted response."""
        self.tls.write(data)
        with pytest.raises(ssl.SSLWantReadError):
            self.tls.unwrap()
        self.plain.sendall(self.outgoing.read())
        raw = b""
        while part := self.plain.recv(65536):
            raw += part
        self.plain.close()
        return raw


def record_lengths(raw):
    """Returns the plaintext length of each TLS 1.3 record in `raw`."""
    found = []
    while raw:
        n = int.from_bytes(raw[3:5], "big")
        found.append(n - 17)
        raw = raw[5 + n:]
    return found


def test_close_frame_is_echoed_after_the_client_sent_close_notify(tls_node):
    """The server must send a 4-byte close frame and then the 2-byte close_notify alert."""
    client = HalfClosingClient(tls_node)
    client.exchange(UPGRADE, b"\r\n\r\n")
    assert record_lengths(client.send_and_close(frame(8, b"\x03\xe8"))) == [4, 2]


def test_request_is_served_after_the_client_sent_close_notify(tls_node):
    request = b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n"
    response = len(HalfClosingClient(tls_node).exchange(request, b"\r\n\r\n"))
    sizes = record_lengths(HalfClosingClient(tls_node).send_and_close(request))
    # The response, which now also has "Connection: close", is followed by close_notify.
    assert sizes[-1] == 2 and sum(sizes[:-1]) >= response


def test_framing_error_gets_a_close_frame(tls_node):
    with connect(tls_node) as s:
        s.sendall(UPGRADE)
        read_until(s, b"\r\n\r\n")
        s.sendall(b"\x82\x01x")     # no mask
        received = read_until(s, b"\x03\xea")
        assert b"\x88" in received
        while s.recv(100):
            pass


def test_invalid_tls_record_closes_the_stream(tls_node):
    before = wait_idle(tls_node)
    s = connect(tls_node)
    s.sendall(UPGRADE)
    read_until(s, b"\r\n\r\n")
    with socket.socket(fileno=s.detach()) as plain:
        plain.settimeout(WAIT_S)
        plain.sendall(b"no record of TLS at all" * 20)
        try:
            while plain.recv(65536):
                pass
        except ConnectionResetError:
            pass
    until(lambda: socket_count(tls_node) == before, "the socket to close")


# ---- Failures and shutdown ---------------------------------------------------------------

def test_stream_without_hello_times_out(tls_node):
    async def wait():
        stream = await Stream.open(tls_node.address, **tls_options(tls_node))
        closed = await stream.wait_closed()
        assert closed.code == 4408
    run(wait())


CLIENT = """
    import asyncio, os, sys
    import ssl
    from support.api.device import Device

    async def main():
        address, ca, account, token, to = sys.argv[1:]
        d = Device(int(account), 1, token)
        await d.connect(address, scheme="wss",
                        ssl=ssl.create_default_context(cafile=ca))
        print("up", flush=True)
        while True:
            await d.stream.put("send", id=d.next_id, **d.compose(int(to), os.urandom(30000)))
            d.next_id += 1
    asyncio.run(main())
"""


def test_socket_is_released_when_a_sending_client_is_killed(tls_node):
    (a,), (b,) = new_accounts(tls_node, 2)
    before = wait_idle(tls_node)
    client = subprocess.Popen(
        [sys.executable, "-c", textwrap.dedent(CLIENT),
         f"localhost:{tls_node.port}", str(tls_node.ca), str(a.account), a.token,
         str(b.account)], stdout=subprocess.PIPE)
    try:
        assert client.stdout.readline() == b"up\n"

        async def receive():
            await b.connect(tls_node.address, **tls_options(tls_node))
            await b.wait_inbox(20)
            client.send_signal(signal.SIGKILL)
            await asyncio.to_thread(client.wait, WAIT_S)
            assert sorted(b.inbox) == list(range(1, len(b.inbox) + 1))
            assert b.duplicates == 0
            await b.close()
        run(receive())
    finally:
        client.kill()
        client.wait(WAIT_S)
        client.stdout.close()
    until(lambda: socket_count(tls_node) == before, "the client's socket to close")
    assert tls_node.admin("status")["ready"]


def test_graceful_stop_sends_goodbye(work_dir):
    certs.ca(work_dir)
    certs.leaf(work_dir, "web", "localhost", addresses=["127.0.0.1"])
    node = Node(work_dir / "data", [f"gateway.tls_cert={work_dir}/web.crt",
                                    f"gateway.tls_key={work_dir}/web.key"]).start()
    context = ssl.create_default_context(cafile=str(work_dir / "ca.crt"))

    async def scenario():
        (a,), = new_accounts(node, 1)
        await a.connect(node.address, scheme="wss", ssl=context)
        stop = asyncio.to_thread(node.stop)
        await asyncio.gather(stop, a.until(lambda: a.closed))
        assert a.goodbye and isinstance(a.closed, Closed)
        assert a.closed.code == 1012
    try:
        run(scenario())
    finally:
        node.finish()


HANDSHAKE, APPLICATION_DATA = 22, 23
PARTIAL_KEY_UPDATE = b"\x18\0\0\1"


def seal_first_records(secret, records):
    """Encrypts (content type, data) pairs with AES-GCM (RFC 8446, sections 5.2 and 7.3)."""
    digest, key_len = {32: (hashes.SHA256(), 16), 48: (hashes.SHA384(), 32)}[len(secret)]

    def expand(label, n):
        return HKDFExpand(digest, n, bytes([0, n, 6 + len(label)]) + b"tls13 " + label + b"\0"
                          ).derive(secret)

    cipher, iv = AESGCM(expand(b"key", key_len)), int.from_bytes(expand(b"iv", 12), "big")
    for number, (content_type, data) in enumerate(records):
        header = b"\x17\3\3" + (len(data) + 17).to_bytes(2, "big")
        yield header + cipher.encrypt((iv ^ number).to_bytes(12, "big"),
                                      data + bytes([content_type]), header)


@pytest.mark.parametrize("upgraded", [False, True], ids=["http", "websocket"])
def test_incomplete_key_update_closes_only_its_connection(tls_node, work_dir, upgraded):
    """The server must respond to the request while OpenSSL waits for the rest of the message."""
    context = ssl.create_default_context(cafile=str(tls_node.ca))
    context.keylog_filename = work_dir / "secrets"
    with context.wrap_socket(socket.create_connection((tls_node.host, tls_node.port), WAIT_S),
                             server_hostname="localhost") as s:
        secret = re.search(r"CLIENT_TRAFFIC_SECRET_0 \w+ (\w+)", (work_dir / "secrets").read_text())
        request = frame(9, b"ping") if upgraded else b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n"
        records = list(seal_first_records(bytes.fromhex(secret[1]), [
            *[(APPLICATION_DATA, UPGRADE)] * upgraded, (APPLICATION_DATA, request),
            (HANDSHAKE, PARTIAL_KEY_UPDATE)]))
        if upgraded:
            socket.socket.sendall(s, records.pop(0))
            read_until(s, b"\r\n\r\n")
        socket.socket.sendall(s, b"".join(records))
        with contextlib.suppress(ConnectionResetError):
            while socket.socket.recv(s, 65536):
                pass
    with connect(tls_node) as s:
        s.sendall(UPGRADE)
        assert b" 101 " in read_until(s, b"\r\n\r\n")


def upgrade_response(request):
    key, protocol = (re.search(rb"(?i)sec-websocket-%s: ([^,\s]+)" % name, request)[1]
                     for name in (b"key", b"protocol"))
    accept = base64.b64encode(hashlib.sha1(key + b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11").digest())
    return (b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            b"Sec-WebSocket-Accept: %s\r\nSec-WebSocket-Protocol: %s\r\n\r\n" % (accept, protocol))


def test_client_sleeps_while_the_servers_key_update_is_incomplete(tls_node, work_dir):
    """The client cannot write its hello, although its socket is writable."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tls_node.ca.with_name("web.crt"), tls_node.ca.with_name("web.key"))
    context.num_tickets, context.keylog_filename = 0, work_dir / "secrets"
    ctl(tls_node, "-H", work_dir, "--ca", tls_node.ca, "invite", "alice")
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        listener.settimeout(WAIT_S)
        profile = work_dir / "alice/profile.json"
        profile.write_text(json.dumps(json.loads(profile.read_text()) | {
            "gateways": [f"wss://127.0.0.1:{listener.getsockname()[1]}"]}))
        client = stack.enter_context(subprocess.Popen([QUIPU, "--home", profile.parent, "follow"],
                                                      stdin=subprocess.DEVNULL))
        stack.callback(client.kill)
        request = b""
        while b"/v1/stream" not in request:
            s = stack.enter_context(context.wrap_socket(listener.accept()[0], server_side=True))
            request = read_until(s, b"\r\n\r\n")
        secret = re.findall(r"SERVER_TRAFFIC_SECRET_0 \w+ (\w+)",
                            (work_dir / "secrets").read_text())
        socket.socket.sendall(s, b"".join(seal_first_records(bytes.fromhex(secret[-1]), [
            (APPLICATION_DATA, upgrade_response(request)), (HANDSHAKE, PARTIAL_KEY_UPDATE)])))

        def sleeps():
            status = Path(f"/proc/{client.pid}/status").read_text()
            return int(re.search(r"^voluntary_ctxt_switches:\s+(\d+)", status, re.M)[1])
        before = sleeps()
        until(lambda: sleeps() > before + 50, "the client to sleep between its attempts")
