"""Sends malformed HTTP headers, bodies, queries and tokens over raw sockets. Each must get the
right error response, and an autouse fixture checks that the server is still alive."""

import json
import os
import re
import socket
import time

import pytest

from support.api import wire
from support.api.device import Closed, Device, new_accounts
from support.testenv import WAIT_S
from support.waiting import run


@pytest.fixture(autouse=True)
def server_stays_alive(node):
    yield
    assert node.process.process.poll() is None, node.process.log
    status, _, _ = http(node, b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n")
    assert status == 200


# ---- HTTP requests -----------------------------------------------------------------------

def raw_request(node, data, timeout=WAIT_S):
    """Sends `data` and reads one response. Returns (bytes, whether the connection closes)."""
    with socket.create_connection((node.host, node.port), timeout) as s:
        s.sendall(data)
        got = b""
        while True:
            try:
                part = s.recv(65536)
            except ConnectionResetError:
                part = b""
            if not part:
                return got, True
            got += part
            header, sep, body = got.partition(b"\r\n\r\n")
            if sep and b" 204 " in header.split(b"\r\n")[0]:
                return got, False
            if sep:
                length = [line for line in header.lower().split(b"\r\n")
                          if line.startswith(b"content-length:")]
                if length and len(body) >= int(length[0].split(b":")[1]):
                    closes = b"connection: close" in header.lower()
                    return got, closes


def http(node, data):
    """Sends a request. Returns (status, whether the connection closes, decoded body)."""
    got, closes = raw_request(node, data)
    if not got:
        return None, closes, None
    header, _, body = got.partition(b"\r\n\r\n")
    status = int(header.split(b" ")[1])
    if b"json" in header:
        body = json.loads(body)
    if b"problem+json" in header:
        assert body["status"] == status
    return status, closes, body


def header(*lines, host=True):
    return b"\r\n".join([*lines, *([b"Host: a"] if host else []), b"", b""])


GET = b"GET /livez HTTP/1.1"

BAD_HEADERS = {
    "no host": header(GET, host=False),
    "two hosts": header(GET, b"Host: b"),
    "bad host": header(GET, b"Host: a/b", host=False),
    "length and coding": header(b"PUT /v1/messages/1 HTTP/1.1",
                                b"Content-Length: 3",
                                b"Transfer-Encoding: chunked"),
    "two equal lengths": header(b"PUT /v1/messages/1 HTTP/1.1",
                                b"Content-Length: 3", b"Content-Length: 3"),
    "two lengths": header(b"PUT /v1/messages/1 HTTP/1.1",
                          b"Content-Length: 3", b"Content-Length: 4"),
    "signed length": header(b"PUT /v1/messages/1 HTTP/1.1",
                            b"Content-Length: +3"),
    "listed length": header(b"PUT /v1/messages/1 HTTP/1.1",
                            b"Content-Length: 3, 3"),
    "unknown coding": header(b"PUT /v1/messages/1 HTTP/1.1",
                             b"Transfer-Encoding: gzip"),
    "coding twice": header(b"PUT /v1/messages/1 HTTP/1.1",
                           b"Transfer-Encoding: chunked",
                           b"Transfer-Encoding: chunked"),
    "coding in 1.0": header(b"PUT /v1/messages/1 HTTP/1.0",
                            b"Transfer-Encoding: chunked"),
    "folded line": header(GET, b"X: a", b" b"),
    "line feeds alone": GET + b"\nHost: a\n\n",
    "blank before colon": header(GET, b"X : a"),
    "no colon": header(GET, b"X"),
    "empty name": header(GET, b": a"),
    "illegal name": header(GET, b"X(: a"),
    "control character": header(GET, b"X: a\x01b"),
    "bare return": header(GET, b"X: a\rb"),
    "nul in a value": header(GET, b"X: a\x00b"),
    "8-bit name": header(GET, b"X\xe4: a"),
    "two tokens": header(b"GET /v1/account HTTP/1.1", b"Authorization: Bearer a",
                         b"Authorization: Bearer b"),
    "dot segments": header(b"GET /v1/../livez HTTP/1.1"),
    "encoded dots": header(b"GET /v1/%2e%2E/livez HTTP/1.1"),
    "encoded nul": header(b"GET /livez%00x HTTP/1.1"),
    "encoded slash": header(b"GET /v1%2fstream HTTP/1.1"),
    "8-bit target": header(b"GET /\xc3\xa4 HTTP/1.1"),
    "absolute target": header(b"GET http://b/livez HTTP/1.1"),
    "no path": header(b"GET livez HTTP/1.1"),
    "long target": header(b"GET /" + b"a" * 3000 + b" HTTP/1.1"),
    "version 1.2": header(b"GET /livez HTTP/1.2"),
    "version 2": header(b"GET /livez HTTP/2.0"),
    "no version": header(b"GET /livez"),
    "illegal method": header(b"G(T /livez HTTP/1.1"),
    "long method": header(b"A" * 40 + b" /livez HTTP/1.1"),
    "many fields": header(GET, *[b"X: 1"] * 70),
    "huge field": header(GET, b"X: " + b"a" * 40000),
    "long field": header(GET, b"X: " + b"a" * 8192),
    "nul in the target": header(b"GET /livez\x00 HTTP/1.1"),
    "two blanks": header(b"GET  /livez HTTP/1.1"),
    "TLS handshake": b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n\r\n",
}
# libmicrohttpd rejects these before the gateway sees them: with its own page, or with no response
# if the first line is not recognizable as HTTP.
LIBRARY_PAGE = {
    "no host", "length and coding", "signed length", "listed length", "unknown coding",
    "folded line", "line feeds alone", "blank before colon", "no colon", "empty name",
    "bare return", "nul in a value", "version 2", "no version", "huge field", "two blanks"}
NOT_HTTP = {"nul in the target", "TLS handshake"}


@pytest.mark.parametrize("name", BAD_HEADERS)
def test_malformed_header_is_rejected_and_the_connection_closed(node, name):
    # A request that is pipelined behind the malformed one must not be served.
    second = header(b"GET /.well-known/jwks.json HTTP/1.1", b"Connection: close")
    got, closed = raw_request(node, BAD_HEADERS[name] + second)
    assert closed
    if name in NOT_HTTP:
        assert not got
        return
    assert len(re.findall(rb"HTTP/1\.1 \d", got)) == 1 and b"keys" not in got
    response_header, _, body = got.partition(b"\r\n\r\n")
    status = int(response_header.split(b" ")[1])
    assert status == {"long field": 431, "huge field": 431, "version 2": 505}.get(name, 400), got
    if name in LIBRARY_PAGE:
        return
    assert b"content-type: application/problem+json" in response_header.lower()
    problem = json.loads(body)
    assert problem["status"] == status and problem["detail"]
    assert b"X-Request-Id: " + problem["instance"].encode() in response_header


@pytest.mark.parametrize("name", ["no host", "signed length", "folded line",
                                  "two hosts", "version 2"])
def test_malformed_header_is_rejected_when_split_or_in_a_later_request(node, name):
    for first, rest in ((BAD_HEADERS[name][:9], BAD_HEADERS[name][9:]),
                        (header(GET), BAD_HEADERS[name])):
        with socket.create_connection((node.host, node.port), WAIT_S) as s:
            s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            s.sendall(first)
            if rest == BAD_HEADERS[name]:
                response_header = b""
                while b"\r\n\r\n" not in response_header:
                    response_header += s.recv(65536)
                assert response_header.startswith(b"HTTP/1.1 200 ")
            s.sendall(rest)
            got = b""
            while b"HTTP/1.1 4" not in got and b"HTTP/1.1 505" not in got:
                part = s.recv(65536)
                assert part, got
                got += part


def test_problem_response_gives_the_reason(node):
    status, closes, problem = http(node, BAD_HEADERS["two lengths"])
    assert status == 400 and closes
    assert problem["type"] == "/problems/bad-request"
    assert "twice" in problem["detail"] and len(problem["instance"]) == 16


@pytest.mark.parametrize("line, status, name", [
    (b"GET /nothing HTTP/1.1", 404, "not-found"),
    (b"GET /v1/messages/4f0c9a1be2d37715/x HTTP/1.1", 404, "not-found"),
    (b"DELETE /livez HTTP/1.1", 405, "method-not-allowed"),
    (b"PUT /v1/messages/4f0c9a1be2d37715 HTTP/1.1", 411, "length-required"),
    (b"GET /v1/account HTTP/1.1", 401, "token-missing"),
    (b"GET /v1/stream HTTP/1.1", 426, "upgrade-required"),
])
def test_routing_errors_have_their_own_problem_types(node, line, status, name):
    got, _, problem = http(node, header(line))
    assert got == status and problem["type"] == f"/problems/{name}"


def test_method_not_allowed_response_has_an_allow_header(node):
    got, _ = raw_request(node, header(b"PUT /v1/media/" + 32 * b"0" + b" HTTP/1.1"))
    assert b" 405 " in got.split(b"\r\n")[0]
    assert b"\r\nAllow: PATCH, DELETE, GET, HEAD\r\n" in got
    got, _ = raw_request(node, header(b"GET /v1/media/" + 32 * b"0" + b" HTTP/1.1"))
    assert b" 401 " in got.split(b"\r\n")[0] and b"\r\nAllow:" not in got


def test_connection_stays_open_after_error_responses(node):
    with socket.create_connection((node.host, node.port), WAIT_S) as s:
        for target in (b"/livez", b"/nothing", b"/v1/account", b"/readyz"):
            s.sendall(header(b"GET " + target + b" HTTP/1.1"))
            got = b""
            while b"\r\n\r\n" not in got:
                part = s.recv(65536)
                assert part, got
                got += part
            response_header, _, body = got.partition(b"\r\n\r\n")
            length = int([line for line in response_header.split(b"\r\n")
                          if line.lower().startswith(b"content-length")][0]
                         .split(b":")[1])
            while len(body) < length:
                body += s.recv(65536)
            assert b"connection: close" not in response_header.lower()


def ack_request_header(size, kind=b"application/json", length=None, token=b"x"):
    return header(b"POST /v1/sync/ack HTTP/1.1", b"Content-Type: " + kind,
                  b"Authorization: Bearer " + token,
                  b"Content-Length: %d" % (size if length is None else length))


def test_bodies_must_be_valid_json_of_bounded_size(node):
    (a,), = new_accounts(node, 1)
    token = a.token.encode()
    status, closes, problem = http(node, ack_request_header(10 << 20))
    assert (status, closes) == (413, True)
    assert problem["type"] == "/problems/too-large"
    status, _, problem = http(node, ack_request_header(2, b"text/plain") + b"{}")
    assert status == 415 and problem["type"] == "/problems/media-type"
    status, _, _ = http(node, header(b"GET /livez HTTP/1.1",
                                     b"Content-Length: 3") + b"abc")
    assert status == 413
    bad = [b"", b"[]", b"{", b"{}x", b"nope", b'{"cursor":"1"}',
           b'{"cursor":-1}', b'{"cursor":1.0}', b'{"cursor":1e3}',
           b'{"cursor":0,"cursor":1}', b'{"cursor":9007199254740992}',
           b'{"t":8,"cursor":0}', b'{"cursor":0,"x":"\xff"}', b"{}",
           b"[" * 1000, b'{"a":' * 100]
    for body in bad:
        status, _, problem = http(node, ack_request_header(len(body), token=token) + body)
        assert status == 400, body
        assert problem["type"] == "/problems/bad-request", body
    body = b' {"cursor":0} '
    got, _ = raw_request(node, ack_request_header(len(body), token=token) + body)
    assert got.startswith(b"HTTP/1.1 204")


def test_only_get_opens_a_stream(node):
    fields = [b"Connection: Upgrade", b"Upgrade: websocket",
              b"Sec-WebSocket-Version: 13", b"Sec-WebSocket-Key: " + b"A" * 22 + b"==",
              b"Sec-WebSocket-Protocol: quipu.v1.json"]
    for method, status in ((b"HEAD", b"426"), (b"GET", b"101")):
        with socket.create_connection((node.host, node.port), WAIT_S) as s:
            s.sendall(header(method + b" /v1/stream HTTP/1.1", *fields))
            assert s.recv(12) == b"HTTP/1.1 " + status


def test_token_is_checked_before_the_body_is_read(node):
    for token in (b"x", b""):
        status, closes, problem = http(node, ack_request_header(100, token=token))
        assert (status, closes) == (401, True)
        assert problem["type"].startswith("/problems/token-")


def test_invalid_rest_sends_are_rejected(node):
    (a,), (b,) = new_accounts(node, 2)
    good = {"seq": 1, "after": 0, "mid": wire.b64(os.urandom(16)), "seen": 0,
            "class": 1, "body": "AA"}

    def put(send, to=f"{b.account:016x}"):
        text = json.dumps(send).encode()
        return http(node, header(
            b"PUT /v1/messages/" + to.encode() + b" HTTP/1.1",
            b"Content-Type: application/json",
            b"Authorization: Bearer " + a.token.encode(),
            b"Content-Length: %d" % len(text)) + text)

    for change in ({"seq": 0}, {"after": 1}, {"mid": "AA"}, {"mid": "A"},
                   {"body": "AA=="}, {"body": "AB"}, {"class": 9},
                   {"class": 7}, {"class": 0}, {"ttl": 1 << 31},
                   {"class": 2, "ttl": 31 * 86400}, {"class": 5, "ttl": 121},
                   {"class": 6}, {"class": 0, "body": "", "ttl": 1 << 31},
                   {"to": "1" * 16}, {"id": 1}, {"t": 5}, {"seen": None}):
        status, _, problem = put({**good, **change})
        assert status == 400, change
        assert problem["type"] == "/problems/bad-request", change
    for omitted in ("seq", "mid", "class", "seen", "after"):
        assert put({k: v for k, v in good.items() if k != omitted})[0] == 400
    assert put(good, "0" * 16)[0] == 400
    assert put(good, "XYZ")[0] == 400
    status, _, problem = put(good, "00000000deadbeef")
    assert status == 404 and problem["type"] == "/problems/unknown-recipient"
    status, _, problem = put({**good, "seen": (1 << 53) - 2})
    assert status == 400 and problem["type"] == "/problems/clock"
    assert put(good)[0] == 200


@pytest.mark.parametrize("query", [
    "cursor=x", "cursor=-1", "cursor=", "limit=0", "limit=501", "wait=26",
    "cursor=1&before=2", "cursor=99999999999999999999", "limit=1e2"])
def test_invalid_sync_queries_are_rejected(node, query):
    (a,), = new_accounts(node, 1)
    status, _, problem = http(node, header(
        b"GET /v1/sync?" + query.encode() + b" HTTP/1.1",
        b"Authorization: Bearer " + a.token.encode()))
    assert status == 400 and problem["type"] == "/problems/bad-request"


# ---- Tokens ------------------------------------------------------------------------------

def with_bad_signature(token):
    signed, signature = token.rsplit(".", 1)
    first = "A" if signature[0] != "A" else "B"
    return f"{signed}.{first}{signature[1:]}"


def with_header(token, **overrides):
    header, rest = token.split(".", 1)
    claims = {**json.loads(wire.unb64(header)), **overrides}
    return wire.b64(json.dumps(claims).encode()) + "." + rest


def token_cases(token):
    return {
        "changed": (with_bad_signature(token), "token-invalid"),
        "none": (with_header(token, alg="none").rsplit(".", 1)[0] + ".",
                 "token-invalid"),
        "hmac": (with_header(token, alg="HS256"), "token-invalid"),
        "jwk": (with_header(token, jwk={}), "token-invalid"),
        "jku": (with_header(token, jku="http://127.0.0.1/"), "token-invalid"),
        "kid": (with_header(token, kid="other"), "token-invalid"),
        "typ": (with_header(token, typ="JWT"), "token-invalid"),
        "padded": (token + "=", "token-invalid"),
        "two parts": (token.rsplit(".", 1)[0], "token-invalid"),
        "no token": ("x", "token-invalid"),
        "long": ("a" * 2040, "token-invalid"),
    }


@pytest.mark.parametrize("case", token_cases("e30.e30.AA"))
def test_invalid_token_is_rejected_by_rest_and_websocket(node, case):
    (a,), = new_accounts(node, 1)
    token, name = token_cases(a.token)[case]
    status, _, problem = http(node, header(
        b"GET /v1/account HTTP/1.1", b"Authorization: Bearer " + token.encode()))
    assert status == 401 and problem["type"] == f"/problems/{name}"
    assert token not in json.dumps(problem)

    async def hello():
        with pytest.raises(Closed) as e:
            await Device(a.account, a.number, token).connect(node.address)
        assert e.value.code == 4401
        assert e.value.error["problem"]["type"] == f"/problems/{name}"
    run(hello())


def test_claims_of_a_correctly_signed_token_are_validated(node):
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    (a,), = new_accounts(node, 1)
    stored = json.loads((node.data / "token.key").read_text())["keys"][0]
    key = Ed25519PrivateKey.from_private_bytes(wire.unb64(stored["d"]))

    def sign(**change):
        header, payload, _ = a.token.split(".")
        claims = {**json.loads(wire.unb64(payload)), **change}
        text = header + "." + wire.b64(json.dumps(claims).encode())
        return text + "." + wire.b64(key.sign(text.encode()))

    def status_of(token):
        status, _, problem = http(node, header(
            b"GET /v1/account HTTP/1.1",
            b"Authorization: Bearer " + token.encode()))
        return status, problem.get("type")

    now = int(time.time())
    assert status_of(sign())[0] == 200
    assert status_of(sign(iat=now - 900, exp=now - 300)) == (
        401, "/problems/token-expired")
    assert status_of(sign(iat=now + 300, exp=now + 900)) == (
        401, "/problems/token-invalid")
    assert status_of(sign(sub="00000000deadbeef")) == (
        403, "/problems/device-removed")
    assert status_of(sign(did=77)) == (403, "/problems/device-removed")
    assert status_of(sign(aud="other")) == (401, "/problems/token-invalid")
    assert status_of(sign(scope="admin")) == (401, "/problems/token-invalid")
