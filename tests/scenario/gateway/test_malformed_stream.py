"""Sends malformed WebSocket upgrades, frames and protocol messages. Each must get the right error
or close code. After each test, an autouse fixture checks that a new client is still served."""

import asyncio
import base64
import json
import os
import re
import socket
import struct
import time

import cbor2
import pytest

from support.api import wire
from support.api.device import Closed, Device, RequestError, Stream, new_accounts
from support.testenv import WAIT_S
from support.waiting import run

KEY = base64.b64encode(bytes(range(16)))
UPGRADE_HEADERS = {b"Host": b"a", b"Upgrade": b"websocket", b"Connection": b"Upgrade",
                   b"Sec-WebSocket-Version": b"13", b"Sec-WebSocket-Key": KEY,
                   b"Sec-WebSocket-Protocol": b"quipu.v1.json"}


@pytest.fixture(autouse=True)
def server_stays_alive(node):
    yield
    assert node.process.process.poll() is None, node.process.log

    async def ping_as_new_client():
        (a,), = new_accounts(node, 1)
        await a.connect(node.address)
        await a.request("ping")
        await a.close()
    run(ping_as_new_client())


class RawWebSocket:
    """A minimal WebSocket client that can send invalid bytes."""

    def __init__(self, node, fields=UPGRADE_HEADERS, line=b"GET /v1/stream HTTP/1.1",
                 trailing=b""):
        self.sock = socket.create_connection((node.host, node.port), WAIT_S)
        lines = [line] + [k + b": " + v for k, v in fields.items()
                          if v is not None]
        self.sock.sendall(b"\r\n".join([*lines, b"", b""]) + trailing)
        self.buffer = b""
        while b"\r\n\r\n" not in self.buffer:
            part = self.sock.recv(65536)
            assert part, self.buffer
            self.buffer += part
        self.header, _, self.buffer = self.buffer.partition(b"\r\n\r\n")
        self.status = int(self.header.split(b" ")[1])

    def __enter__(self):
        return self

    def __exit__(self, *exc):
        self.sock.close()

    def frame(self, first, payload=b"", mask=True, length=None):
        n = len(payload)
        if length is None:
            length = (bytes([n]) if n < 126 else
                      b"\x7e" + struct.pack(">H", n) if n < 65536 else
                      b"\x7f" + struct.pack(">Q", n))
        key = b"abcd"
        if mask:
            length = bytes([length[0] | 0x80]) + length[1:]
            payload = key + bytes(b ^ key[i % 4] for i, b in enumerate(payload))
        self.sock.sendall(bytes([first]) + length + payload)
        return self

    def _fill(self, n):
        while len(self.buffer) < n:
            part = self.sock.recv(65536)
            if not part:
                raise EOFError
            self.buffer += part

    def read(self):
        """Returns (first byte, payload) of the server's next frame."""
        self._fill(2)
        n, at = self.buffer[1], 2
        assert n < 128, "server frames must not be masked"
        if n == 126:
            self._fill(4)
            n, at = struct.unpack(">H", self.buffer[2:4])[0], 4
        elif n == 127:
            self._fill(10)
            n, at = struct.unpack(">Q", self.buffer[2:10])[0], 10
        self._fill(at + n)
        first, payload = self.buffer[0], self.buffer[at:at + n]
        self.buffer = self.buffer[at + n:]
        return first, payload

    def close_code(self):
        """Reads up to the close frame, echoes it, waits for EOF, and returns the close code."""
        while True:
            first, payload = self.read()
            if first == 0x88:
                break
        self.frame(0x88, payload[:2])
        try:
            while self.sock.recv(65536):
                pass
        except ConnectionResetError:
            pass
        return struct.unpack(">H", payload[:2])[0]


# ---- Upgrade -----------------------------------------------------------------------------

def test_accept_key_matches_the_rfc_6455_example(node):
    fields = {**UPGRADE_HEADERS, b"Sec-WebSocket-Key": b"dGhlIHNhbXBsZSBub25jZQ=="}
    with RawWebSocket(node, fields) as w:
        assert w.status == 101
        assert b"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=" in w.header
        assert b"Sec-WebSocket-Protocol: quipu.v1.json" in w.header


@pytest.mark.parametrize("change, status, name", [
    ({b"Upgrade": None}, 426, "upgrade-required"),
    ({b"Upgrade": b"h2c"}, 426, "upgrade-required"),
    ({b"Connection": None}, 426, "upgrade-required"),
    ({b"Connection": b"keep-alive"}, 426, "upgrade-required"),
    ({b"Sec-WebSocket-Version": b"8"}, 426, "upgrade-required"),
    ({b"Sec-WebSocket-Version": None}, 426, "upgrade-required"),
    ({b"Sec-WebSocket-Key": None}, 400, "bad-request"),
    ({b"Sec-WebSocket-Key": b"short"}, 400, "bad-request"),
    ({b"Sec-WebSocket-Key": b"!" * 22 + b"=="}, 400, "bad-request"),
    ({b"Sec-WebSocket-Key": b"A" * 24}, 400, "bad-request"),
    ({b"Sec-WebSocket-Protocol": None}, 400, "subprotocol"),
    ({b"Sec-WebSocket-Protocol": b"chat, quipu.v2.json"}, 400, "subprotocol"),
    ({b"Origin": b"http://evil.example"}, 403, "forbidden"),
    ({b"Origin": b"null"}, 403, "forbidden"),
])
def test_invalid_upgrade_request_is_rejected(node, change, status, name):
    with RawWebSocket(node, {**UPGRADE_HEADERS, **change}) as w:
        assert w.status == status
        w._fill(int(re.search(rb"(?i)content-length: *(\d+)", w.header)[1]))
        assert f"/problems/{name}".encode() in w.buffer
        if status == 426:
            assert b"Sec-WebSocket-Version: 13" in w.header


@pytest.mark.parametrize("change", [
    {b"Origin": b"http://a"},
    {b"Connection": b"keep-alive, Upgrade"},
    {b"Upgrade": b"WebSocket"},
    {b"Sec-WebSocket-Protocol": b"chat, quipu.v1.cbor, quipu.v1.json"},
])
def test_valid_variants_of_the_upgrade_request_are_accepted(node, change):
    with RawWebSocket(node, {**UPGRADE_HEADERS, **change}) as w:
        assert w.status == 101


def test_http_1_0_cannot_upgrade(node):
    with RawWebSocket(node, line=b"GET /v1/stream HTTP/1.0") as w:
        assert w.status == 426


def test_frame_sent_together_with_the_upgrade_request_is_processed(node):
    hello = json.dumps({"t": 1, "id": 1, "token": "x", "agent": "a",
                        "window": 1}).encode()
    masked = bytes(b ^ 0 for b in hello)
    trailing = bytes([0x81, 0x80 | len(masked)]) + bytes(4) + masked
    with RawWebSocket(node, trailing=trailing) as w:
        assert w.status == 101
        first, payload = w.read()
        assert first == 0x81
        assert json.loads(payload)["problem"]["type"] == "/problems/token-invalid"
        assert w.close_code() == 4401


# ---- Frames (RFC 6455, section 5) --------------------------------------------------------

BAD_FRAMES = {
    "not masked": (lambda w: w.frame(0x81, b"{}", mask=False), 1002),
    "reserved bit": (lambda w: w.frame(0xc1, b"{}"), 1002),
    "reserved opcode": (lambda w: w.frame(0x83, b"{}"), 1002),
    "reserved control": (lambda w: w.frame(0x8b, b"{}"), 1002),
    "fragmented ping": (lambda w: w.frame(0x09, b"x"), 1002),
    "long ping": (lambda w: w.frame(0x89, b"x" * 126), 1002),
    "length in two bytes": (lambda w: w.frame(0x81, b"{}", length=b"\x7e\0\2"),
                            1002),
    "length in eight bytes": (lambda w: w.frame(
        0x81, b"x" * 200, length=b"\x7f" + struct.pack(">Q", 200)), 1002),
    "negative length": (lambda w: w.frame(
        0x81, b"", length=b"\x7f" + struct.pack(">Q", 1 << 63)), 1002),
    "unexpected continuation": (lambda w: w.frame(0x80, b"{}"), 1002),
    "unfinished message": (lambda w: w.frame(0x01, b"{").frame(0x81, b"}"), 1002),
    "text is not UTF-8": (lambda w: w.frame(0x81, b"\xff"), 1007),
    "truncated UTF-8 sequence": (lambda w: w.frame(0x81, b"\xc3"), 1007),
    "surrogate": (lambda w: w.frame(0x81, b"\xed\xa0\x80"), 1007),
    "too large": (lambda w: w.frame(
        0x81, b"", length=b"\x7f" + struct.pack(">Q", (128 << 10) + 1)), 1009),
    "too large in pieces": (lambda w: [
        w.frame(0x01, b" " * 100000), w.frame(0x80, b" " * 100000)], 1009),
    "close of one byte": (lambda w: w.frame(0x88, b"\x03"), 1002),
    "reserved close code": (lambda w: w.frame(0x88, b"\x03\xed"), 1002),
    "close reason not UTF-8": (lambda w: w.frame(0x88, b"\x03\xe8\xff"), 1007),
    "binary on text": (lambda w: w.frame(0x82, b"\xa0"), 4400),
}


@pytest.mark.parametrize("case", BAD_FRAMES)
def test_a_bad_frame_closes_with_its_code(node, case):
    send_frames, code = BAD_FRAMES[case]
    with RawWebSocket(node) as w:
        assert w.status == 101
        send_frames(w)
        assert w.close_code() == code


def test_fragmented_message_with_interleaved_pings_is_reassembled(node):
    with RawWebSocket(node) as w:
        w.frame(0x89, b"are you there")
        assert w.read() == (0x8a, b"are you there")
        w.frame(0x01, b'{"t":1,').frame(0x89, b"x").frame(0x00, b"")
        assert w.read() == (0x8a, b"x")
        for byte in b'"id":9,"token":"","agent":"","window":1':
            w.frame(0x00, bytes([byte]))
        w.frame(0x80, b"}")
        first, payload = w.read()
        assert first == 0x81
        error = json.loads(payload)
        assert error["id"] == 9 and error["code"] == 4401
        assert error["problem"]["type"] == "/problems/token-missing"
        assert w.close_code() == 4401


def test_close_frame_is_echoed_with_its_code(node):
    with RawWebSocket(node) as w:
        w.frame(0x88, struct.pack(">H", 1000) + b"done")
        assert w.read() == (0x88, struct.pack(">H", 1000))


# ---- Protocol messages -------------------------------------------------------------------

BAD_JSON = {
    "empty": "",
    "not JSON": "hello",
    "an array": "[]",
    "truncated": '{"t":1',
    "no t": '{"id":1}',
    "t is text": '{"t":"hello"}',
    "t twice": '{"t":1,"t":1}',
    "id twice": '{"t":1,"id":1,"id":2,"token":"","agent":"","window":1}',
    "a float": '{"t":1,"id":1.5}',
    "an exponent": '{"t":1,"id":1e3}',
    "negative": '{"t":1,"id":-1}',
    "leading zero": '{"t":1,"id":01}',
    "2^53": '{"t":1,"id":9007199254740992}',
    "missing field": '{"t":1,"id":1}',
    "wrong type": '{"t":1,"id":1,"token":1,"agent":"","window":1}',
    "agent too long": json.dumps(
        {"t": 1, "id": 1, "token": "", "agent": "a" * 65, "window": 1}),
    "window too large": '{"t":1,"id":1,"token":"","agent":"","window":1025}',
    "window zero": '{"t":1,"id":1,"token":"","agent":"","window":0}',
    "deep": '{"t":1,"x":' + "[" * 100 + "]" * 100 + "}",
    "trailing": '{"t":17,"id":1}{}',
    "another frame first": '{"t":17,"id":1}',
    "a server's frame": '{"t":4,"id":1}',
    "unknown frame first": '{"t":99,"id":1}',
}


@pytest.mark.parametrize("case", BAD_JSON)
def test_invalid_first_json_message_closes_the_session(node, case):
    async def scenario():
        stream = await Stream.open(node.address, wire.JSON)
        await stream.socket.send(BAD_JSON[case])
        closed = await stream.wait_closed()
        assert closed.code == 4400, closed
        assert closed.error["problem"]["type"] == "/problems/bad-frame"
    run(scenario())


def hello_bytes(**change):
    frame = {0: 1, 1: 1, 2: "", 3: "", 6: 1}
    frame.update(change.get("more", {}))
    return cbor2.dumps(frame, canonical=True)


BAD_CBOR = {
    "empty": b"", "truncated": hello_bytes()[:-1], "trailing": hello_bytes() + b"\0",
    "not a map": b"\x80", "text keys": b"\xa1\x61t\x01",
    "order": b"\xa5\x01\x01\x00\x01\x02\x60\x03\x60\x06\x01",
    "duplicate key": b"\xa6\x00\x01\x01\x01\x01\x01\x02\x60\x03\x60\x06\x01",
    "indefinite map": b"\xbf\x00\x01\x01\x01\x02\x60\x03\x60\x06\x01\xff",
    "indefinite text": b"\xa5\x00\x01\x01\x01\x02\x7f\xff\x03\x60\x06\x01",
    "tag": b"\xa5\x00\xc1\x01\x01\x01\x02\x60\x03\x60\x06\x01",
    "float": b"\xa5\x00\x01\x01\xf9\x3c\x00\x02\x60\x03\x60\x06\x01",
    "negative": b"\xa5\x00\x01\x01\x20\x02\x60\x03\x60\x06\x01",
    "number not shortest": b"\xa5\x00\x01\x01\x18\x01\x02\x60\x03\x60\x06\x01",
    "length not shortest": b"\xa5\x00\x01\x01\x01\x02\x78\x00\x03\x60\x06\x01",
    "2^53": hello_bytes(more={1: 1 << 53}),
    "null": b"\xa5\x00\x01\x01\xf6\x02\x60\x03\x60\x06\x01",
    "text not UTF-8": b"\xa5\x00\x01\x01\x01\x02\x60\x03\x61\xff\x06\x01",
    "wrong type": hello_bytes(more={2: b"bytes"}),
    "length exceeds input": b"\xa5\x00\x01\x01\x01\x02\x7a\xff\xff\xff\xff",
    "deep": hello_bytes(more={99: [[[[[[[[[[1]]]]]]]]]]}),
    "missing field": cbor2.dumps({0: 1, 1: 1}),
}


@pytest.mark.parametrize("case", BAD_CBOR)
def test_invalid_first_cbor_message_closes_the_session(node, case):
    async def scenario():
        stream = await Stream.open(node.address, wire.CBOR)
        await stream.socket.send(BAD_CBOR[case])
        closed = await stream.wait_closed()
        assert closed.code == 4400, closed
        assert closed.error["problem"]["type"] == "/problems/bad-frame"
    run(scenario())


def test_unknown_fields_are_skipped(node):
    async def scenario():
        stream = await Stream.open(node.address, wire.CBOR)
        await stream.socket.send(hello_bytes(more={200: {"x": [1, b"y"]}}))
        closed = await stream.wait_closed()
        assert closed.error["problem"]["type"] == "/problems/token-missing"
    run(scenario())


async def error_of(device, name, **fields):
    with pytest.raises(RequestError) as e:
        await device.request(name, **fields)
    return e.value.name


def test_session_survives_rejected_requests(node):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        await a.connect(node.address)
        good = a.compose(b.account, b"x")
        for change in ({"seq": 0}, {"after": 1}, {"after": 2}, {"to": 0},
                       {"class": 7}, {"class": 0},
                       {"class": 6}, {"ttl": 31 * 86400},
                       {"class": 2, "ttl": 31 * 86400}, {"class": 5, "ttl": 121},
                       {"class": 0, "body": b"", "ttl": 1 << 31}):
            assert await error_of(a, "send", **{**good, **change}) == \
                "bad-request", change
        assert await error_of(a, "send", **{**good, "to": 0xdeadbeef}) == \
            "unknown-recipient"
        assert await error_of(a, "send", **{**good, "seen": (1 << 53) - 2}) == "clock"
        assert await error_of(a, "sync", limit=0, cursor=0) == "bad-request"
        assert await error_of(a, "sync", limit=1) == "bad-request"
        assert await error_of(a, "sync", limit=1, cursor=0, before=1) == \
            "bad-request"
        await a.submit(good)
        await a.request("ping")
        await a.close()
    run(scenario())


@pytest.mark.parametrize("name, fields", [
    ("hello", {"id": 5, "token": "x", "agent": "", "window": 1}),
    ("recv", {"cursor": 1}),
    ("credit", {"window": 0}),
])
def test_protocol_violation_closes_the_session(node, name, fields):
    async def scenario():
        (a,), = new_accounts(node, 1)
        await a.connect(node.address)
        await a.stream.put(name, **fields)
        await a.until(lambda: a.closed)
        assert a.closed.code == 4400
    run(scenario())


def test_excess_in_flight_sends_are_rejected_and_can_be_retried(node):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        await a.connect(node.address)
        sends = [a.compose(b.account, os.urandom(60000)) for _ in range(40)]
        results = await asyncio.gather(*[a.submit(s) for s in sends],
                                       return_exceptions=True)
        names = {e.name for e in results if isinstance(e, RequestError)}
        assert names <= {"too-many-open", "gap"}
        for send in sends:
            await a.submit(send)
        await b.connect(node.address)
        await b.wait_inbox(40)
        assert b.bodies() == [s["body"] for s in sends]
        await a.close()
        await b.close()
    run(scenario())


@pytest.mark.parametrize("cursor, epoch, reason", [
    (7, 1, "ahead"), (2**53 - 1, 1, "ahead"), (0, 2, "epoch")])
def test_failed_resume_reports_its_reason(node, cursor, epoch, reason):
    async def scenario():
        (a,), = new_accounts(node, 1)
        a.cursor, a.epoch = cursor, epoch
        welcome = await a.connect(node.address)
        assert welcome["resumed"] is False and welcome["reason"] == reason
        await a.close()
    run(scenario())


def test_session_that_failed_to_resume_can_be_displaced_or_revoked(node):
    async def scenario():
        (a, b), = new_accounts(node, 1, devices=2)
        a.cursor, a.epoch = 7, 1
        b.cursor, b.epoch = 7, 1
        assert (await a.connect(node.address))["reason"] == "ahead"
        assert (await b.connect(node.address))["reason"] == "ahead"
        replacement = Device(a.account, a.number, a.token)
        await replacement.connect(node.address)
        await a.until(lambda: a.closed)
        assert a.closed.code == 4409
        node.admin("device-remove", account=f"{b.account:016x}",
                   device=b.number)
        await b.until(lambda: b.closed)
        assert b.closed.code == 4403
        await replacement.close()
    run(scenario())


def test_cursor_behind_the_acknowledged_one_is_reported_as_rollback(node):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        await a.connect(node.address)
        await b.connect(node.address)
        for i in range(3):
            await a.send(b.account, b"x")
        await b.wait_inbox(3)
        await b.close()
        stale = Device(b.account, b.number, b.token)
        end = time.monotonic() + WAIT_S
        while True:     # a new session does not wait until the last one's cursor is stored
            stale.cursor, stale.epoch = 1, 1
            welcome = await stale.connect(node.address)
            await stale.close()
            if not welcome["resumed"] or time.monotonic() > end:
                break
        assert welcome["reason"] == "rollback"
        with pytest.raises(Closed):
            await stale.stream.put("ping", id=1)
        await a.close()
    run(scenario())
