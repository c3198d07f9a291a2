"""Tests how the gateway determines a client's address behind a proxy (X-Forwarded-For and the
PROXY protocol), and the size limit of request headers."""

import http.client
import ipaddress
import itertools
import json
import socket
import ssl
import struct
from pathlib import Path

import pytest

from support import certs
from support.server import Node
from support.testenv import WAIT_S
from support.waiting import until

LIMIT = 3
SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
LOCAL = SIGNATURE + b"\x20\0\0\0"
UPGRADE = ["Upgrade: websocket", "Connection: Upgrade", "Sec-WebSocket-Version: 13",
           "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==", "Sec-WebSocket-Protocol: quipu.v1.json"]
PUBLIC_PATH = "/.well-known/jwks.json"
CLOSED = "closed"
numbers = itertools.count(4915100000000)


@pytest.fixture
def start(work_dir):
    nodes = []

    def start_node(*settings, tls=False):
        if tls:
            certs.ca(work_dir)
            certs.leaf(work_dir, "web", "localhost")
            settings += (f"gateway.tls_cert={work_dir}/web.crt",
                         f"gateway.tls_key={work_dir}/web.key")
        node = Node(work_dir / "data", ["shards.count=1", "journal.file_size=1MiB",
                                        "registration.provider=log",
                                        f"registration.address_codes={LIMIT}", *settings])
        node.tls = tls and ssl.create_default_context(cafile=work_dir / "ca.crt")
        nodes.append(node)
        return node.start()

    yield start_node
    for node in nodes:
        node.finish()


def proxy_header(source, tlvs=b""):
    address = ipaddress.ip_address(source)
    block = address.packed * 2 + struct.pack(">HH", 50000, 443) + tlvs
    protocol = 0x11 if address.version == 4 else 0x21
    return SIGNATURE + struct.pack(">BBH", 0x21, protocol, len(block)) + block


def forwarded(*lines):
    return [f"X-Forwarded-For: {line}" for line in lines]


def connect(node, prefix=b"", source="127.0.0.1"):
    sock = socket.create_connection((node.host, node.port), WAIT_S, (source, 0))
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.sendall(prefix, socket.MSG_MORE)   # in one segment with the bytes that follow
    return node.tls.wrap_socket(sock, server_hostname="localhost") if node.tls else sock


def send_separately(sock, data):
    """Sends `data` and waits until the server has read it."""
    sock.sendall(data)
    ends = [f"0100007F:{end[1]:04X}" for end in (sock.getpeername(), sock.getsockname())]

    def receive_queue_is_empty():
        rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
        return any(row[1:3] == ends and row[4].endswith(":00000000") for row in rows)

    until(receive_queue_is_empty, "the server to read")


def read_response(sock):
    with http.client.HTTPResponse(sock) as response:
        response.begin()
        return response.status, response.read()


def request(sock, path, headers=(), body=None, method="POST"):
    text = json.dumps(body) if body else ""
    if body:
        headers = [*headers, "Content-Type: application/json", f"Content-Length: {len(text)}"]
    lines = [f"{method if body else 'GET'} {path} HTTP/1.1", "Host: localhost", *headers, "", text]
    sock.sendall("\r\n".join(lines).encode())
    return read_response(sock)


def get(node, path, headers=(), **options):
    try:
        with connect(node, **options) as sock:
            return request(sock, path, headers)[0]
    except (ConnectionError, ssl.SSLError):
        return CLOSED


def request_code(node, headers=(), **options):
    with connect(node, **options) as sock:
        _, body = request(sock, "/v1/verification", headers, {"number": f"+{next(numbers)}"})
        path = f"/v1/verification/{json.loads(body)['id']}/code"
        status, body = request(sock, path, headers, {"locale": "en"})
    assert status != 429 or json.loads(body)["bucket"] == "codes-address"
    return status


ONE_CLIENT = {
    "second line": lambda n: [f"8.8.8.{n}", "192.0.2.1"],
    "malformed first line": lambda n: ["x", "192.0.2.1"],
    "trusted hops": lambda n: [f"8.8.8.{n}, 192.0.2.1, 127.0.0.{n}", "::1"],
    "port and mapping": lambda n: [f"192.0.2.1:{n}" if n % 2 else f"[::ffff:192.0.2.1]:{n}"],
    "one IPv6 network": lambda n: [f"[2001:db8::{n}]:443"],
    "malformed": lambda n: [f"8.8.8.{n}, unknown{n}"],
    "empty": lambda n: [""],
    "missing": lambda n: [],
    "loopback": lambda n: ["127.0.0.1"],
}


@pytest.mark.parametrize("case", ONE_CLIENT)
def test_no_forwarding_header_evades_the_address_limit(start, case):
    node = start("gateway.forwarded=yes")
    got = [request_code(node, forwarded(*ONE_CLIENT[case](n + 1))) for n in range(LIMIT + 1)]
    assert got == [202] * LIMIT + [429]
    assert request_code(node, forwarded("192.0.2.2")) == 202


def test_code_checks_are_limited_per_address_across_verifications(start):
    node, client = start("gateway.forwarded=yes"), forwarded("192.0.2.1")

    def responses(sock):
        for _ in range(50):
            _, body = request(sock, "/v1/verification", client, {"number": f"+{next(numbers)}"})
            path = f"/v1/verification/{json.loads(body)['id']}/code"
            for _ in range(50):
                yield json.loads(request(sock, path, client, {"code": "000000"}, "PUT")[1])

    with connect(node) as sock:
        assert any(r.get("bucket") == "verification-address" for r in responses(sock))


def test_an_untrusted_peer_cannot_report_an_address(start):
    node = start("gateway.forwarded=yes", "gateway.proxy_protocol=yes",
                 "gateway.trusted_proxies=127.0.0.2/31, 10.0.0.1")

    def codes(**options):
        return [request_code(node, forwarded(f"8.8.8.{n}"), **options) for n in range(LIMIT + 1)]

    assert codes() == [202] * LIMIT + [429]
    assert get(node, PUBLIC_PATH, prefix=proxy_header("8.8.8.8")) == CLOSED
    assert codes(source="127.0.0.3", prefix=proxy_header("10.0.0.2")) == [202] * LIMIT + [429]
    assert codes(source="127.0.0.3", prefix=proxy_header("10.0.0.1")) == [202] * (LIMIT + 1)


def test_connections_count_against_the_forwarded_client(start):
    node = start("gateway.forwarded=yes", f"gateway.connect_burst={LIMIT}")
    for headers in forwarded("192.0.2.1"), forwarded("x"), []:
        assert [get(node, PUBLIC_PATH, headers) for _ in range(LIMIT + 1)] == [200] * LIMIT + [429]
    assert get(node, "/readyz") == 200
    assert get(node, "/v1/stream", UPGRADE + forwarded("192.0.2.2")) == 101
    with connect(node) as pooled:
        for _ in range(LIMIT + 1):
            assert request(pooled, PUBLIC_PATH, forwarded("192.0.2.2"))[0] == 200
        assert request(pooled, "/v1/stream", UPGRADE + forwarded("192.0.2.1"))[0] == 429


def test_loopback_is_exempt_without_a_proxy(start):
    node = start("gateway.connect_burst=1")
    assert [request_code(node) for _ in range(LIMIT + 1)] == [202] * (LIMIT + 1)


def test_metrics_are_not_served_through_an_http_proxy(start):
    node = start("gateway.forwarded=yes")
    assert get(node, "/metrics") == 200
    for lines in ["8.8.8.8"], ["10.1.1.1"], ["fd00::1, 127.0.0.1"], ["x"], [""]:
        assert get(node, "/metrics", forwarded(*lines)) == 403, lines


@pytest.mark.parametrize("tls", [False, True])
def test_the_proxy_protocol_supplies_the_client_address(start, tls):
    node = start("gateway.proxy_protocol=yes", f"gateway.connect_burst={LIMIT + 1}", tls=tls)
    for prefix, rejection in ((proxy_header("192.0.2.1"), CLOSED),
                              (proxy_header("2001:db8::1", b"\x04\0\x02ab"), CLOSED), (LOCAL, 429)):
        got = [request_code(node, forwarded(f"8.8.8.{n}"), prefix=prefix) for n in range(LIMIT + 1)]
        assert got == [202] * LIMIT + [429]
        assert get(node, PUBLIC_PATH, prefix=prefix) == rejection
    assert get(node, "/readyz", prefix=LOCAL) == 200
    assert get(node, "/v1/stream", UPGRADE, prefix=proxy_header("8.8.8.8")) == 101
    assert get(node, "/metrics", prefix=proxy_header("8.8.8.8")) == 403
    assert get(node, "/metrics", prefix=proxy_header("10.1.1.1")) == 200
    for prefix in b"", b"PROXY TCP4 8.8.8.8 8.8.4.4 1 2\r\n", SIGNATURE + b"\x21\x11\xff\xff":
        assert get(node, "/readyz", prefix=prefix) == CLOSED
    node.process.wait_line("event=proxy_header_invalid")


def test_public_clients_behind_a_proxy_get_no_probe_slot(start):
    node = start("gateway.proxy_protocol=yes", "gateway.max_connections=1")
    with connect(node) as first:
        first.sendall(proxy_header("8.8.8.8"))
        assert request(first, "/readyz")[0] == 200
        assert get(node, "/livez", prefix=proxy_header("8.8.4.4")) == CLOSED
        assert get(node, "/livez", prefix=proxy_header("10.1.1.1")) == 200


def test_a_proxy_header_may_arrive_in_pieces(start):
    node = start("gateway.proxy_protocol=yes")
    header = proxy_header("10.1.1.1")
    with connect(node) as sock, connect(node) as stalled:
        send_separately(stalled, header[:20])
        for piece in header[:5], header[5:15], header[15:18], header[18:]:
            send_separately(sock, piece)
        assert request(sock, "/metrics")[0] == 200
        assert "event=drained left=0" in node.stop()


@pytest.mark.parametrize("tls", [False, True])
@pytest.mark.parametrize("position", ["split", "second"])
def test_oversized_header_gets_431(start, position, tls):
    node = start(tls=tls)
    for size, padding in itertools.product((8192, 8193, 9000, 16000, 17000), (b"a", b" ")):
        header = b"GET /livez HTTP/1.1\r\nHost: x\r\nX:".ljust(size - 5, padding) + b"a\r\n\r\n"
        with connect(node) as sock:
            if position == "split":
                send_separately(sock, header[:100])
                header = header[100:]
            else:
                assert request(sock, "/livez")[0] == 200
            sock.sendall(header)
            assert read_response(sock)[0] == (200 if size == 8192 else 431), size
