"""One client cannot use up a gateway's time, memory or connections.

These tests check the mechanisms. `quipu-harness abuse` measures their effect on latency."""

import asyncio
import contextlib
import http.client
import json
import os
import select
import socket
import struct
import subprocess

import pytest
from websockets.frames import Frame, Opcode

from support import certs
from support.api import tus, wire
from support.api.device import new_accounts
from support.api.http_client import call_raw
from support.server import Node, metric
from support.testenv import BUILD, WAIT_S
from support.waiting import until

STATE_BYTES = 1_398_000
BUFFER_MAX = 48 << 20


@pytest.fixture
def start(work_dir):
    """Starts a node with the given settings, and stops it when the test ends."""
    with contextlib.ExitStack() as stack:
        def start_node(*settings, **options):
            node = Node(work_dir / "data", list(settings), **options).start()
            stack.callback(node.finish)
            return node
        yield start_node


@pytest.fixture
def tls_node(start, work_dir):
    certs.ca(work_dir)
    certs.leaf(work_dir, "web", "localhost")
    return start(f"gateway.tls_cert={work_dir}/web.crt", f"gateway.tls_key={work_dir}/web.key")


@pytest.fixture
def connect():
    """Opens a socket that stays open until the test ends, and writes `data` to it."""
    with contextlib.ExitStack() as stack:
        def open_socket(node, data=b""):
            s = stack.enter_context(socket.create_connection((node.host, node.port), WAIT_S))
            with contextlib.suppress(ConnectionError):
                s.sendall(data)
            return s
        yield open_socket


def header(line, token=None, length=None):
    text = f"{line} HTTP/1.1\r\nHost: a\r\n"
    if token:
        text += f"Authorization: Bearer {token}\r\n"
    if length:
        text += f"Content-Type: application/json\r\nContent-Length: {length}\r\n"
    return (text + "\r\n").encode()


UPGRADE = header("GET /v1/stream")[:-2] + (
    "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
    f"Sec-WebSocket-Key: {'A' * 22}==\r\nSec-WebSocket-Protocol: {wire.CBOR}\r\n\r\n").encode()


def frame(name, **fields):
    payload = wire.encode(name, {"id": 0, **fields}, wire.CBOR)
    return Frame(Opcode.BINARY, payload).serialize(mask=True)


def read_response(s):
    response = http.client.HTTPResponse(s)
    response.begin()
    body = response.read()
    return response.status, json.loads(body) if body.startswith(b"{") else body


def readable(sockets):
    poll = select.poll()
    for s in sockets:
        poll.register(s, select.POLLIN)
    ready = dict(poll.poll(0))
    return [s for s in sockets if s.fileno() in ready]


def test_forged_tokens_are_limited_and_valid_ones_still_work(fresh_node, connect):
    [[alice]] = new_accounts(fresh_node, 1)
    forged = alice.token[:-20] + "AB"[alice.token[-20] == "A"] + alice.token[-19:]
    s = connect(fresh_node)
    for _ in range(300):
        s.sendall(header("GET /v1/account", forged))
        status, problem = read_response(s)
        if status != 401:
            break
    assert (status, problem.get("bucket")) == (429, "auth-failures")
    assert s.recv(1) == b""
    assert read_response(connect(fresh_node, header("GET /v1/account", alice.token)))[0] == 200


@pytest.mark.parametrize("line, status", [("POST /v1/tokens/refresh", 413),
                                          ("POST /v1/media", 412)])
def test_repeated_rejections_are_delayed_but_delivered(fresh_node, connect, line, status):
    [[eve]] = new_accounts(fresh_node, 1)
    request = header(line, eve.token, length=10_000)
    with fresh_node.paused():
        sockets = [connect(fresh_node, request) for _ in range(300)]
    assert {read_response(s)[0] for s in sockets} == {status}
    assert 0 < metric(fresh_node, "gateway_rejections_delayed") <= 200
    sockets = [connect(fresh_node, request) for _ in range(200)]
    fresh_node.finish()   # with delayed responses pending


@pytest.mark.skipif(not (BUILD / "quipu-image").exists(), reason="needs libvips")
def test_a_delayed_rejection_holds_no_body_memory(fresh_node, connect):
    [[eve]] = new_accounts(fresh_node, 1)
    image_request = lambda size: header("POST /v1/pictures", eve.token, size).replace(
        b"application/json", b"image/png")
    until(lambda: read_response(connect(fresh_node, image_request(1) + b"x"))[0] == 429,
          "the rate limit on pictures", 60)
    with fresh_node.paused():
        sockets = [connect(fresh_node, image_request(8 << 20)) for _ in range(150)]
    until(lambda: len(readable(sockets)) >= 149, "the rejections", 15)   # one may get a refill
    assert {read_response(s)[0] for s in readable(sockets)} == {429}


def test_an_account_over_its_time_quota_waits_and_is_served(start, connect):
    node = start("quota.request_percent=1")
    [[eve]] = new_accounts(node, 1)
    s = connect(node)

    def throttled():
        for _ in range(50):
            s.sendall(header("GET /v1/sync", eve.token))
            assert read_response(s)[0] == 200
        return metric(node, "gateway_accounts_throttled")
    until(throttled, "the account to be throttled", 15)


def test_a_send_overtakes_another_clients_backlog(node):
    """Alice's send arrives after Eve's, but must not wait for the frames in front of it."""
    async def scenario():
        [eve], [alice], [bob] = new_accounts(node, 3)
        for device in bob, alice, eve:
            await device.connect(node.address)
        backlog = frame("auth", token=eve.token) * 50   # each verifies a signature
        with node.paused():
            for device, before in (eve, backlog), (alice, b""):
                device.stream.socket.transport.write(
                    before + frame("send", **device.compose(bob.account, b"x")))
        await bob.wait_inbox(2)
        for device in bob, alice, eve:
            await device.close()
        assert bob.inbox[1]["from"] == alice.account
    asyncio.run(scenario())


@pytest.mark.parametrize("path", ["/v1/tokens/refresh", "/v1/verification", "/v1/accounts",
                                  "/v1/devices/link"])
def test_anonymous_routes_accept_only_small_bodies(node, connect, path):
    s = connect(node, header(f"POST {path}", length=10_000) + b"{}".ljust(10_000))
    assert read_response(s)[0] == 413


def test_a_body_with_too_many_json_values_is_not_parsed(node, connect):
    [[eve]] = new_accounts(node, 1)
    body = json.dumps({"a": [{}] * 65_000}).encode()
    s = connect(node, header("PUT /v1/state", eve.token, len(body)) + body)
    status, problem = read_response(s)
    assert status == 400 and "JSON values" in problem["detail"]


def test_a_sync_page_is_bounded_by_bytes_read(work_dir):
    """Each one-byte note shares a segment frame with a large message for another account."""
    notes = 150

    async def read_inbox(device, field, position):
        numbers = []
        for _ in range(notes):
            page = await device.request("sync", limit=500, **{field: position})
            assert 0 < len(page["items"]) < notes
            numbers += [item["n"] for item in page["items"]]
            position = numbers[-1]
            if page["complete"]:
                break
        return numbers

    async def scenario():
        [eve], [other] = new_accounts(node, 2)
        await eve.connect(node.address, recv=False)
        for _ in range(notes):
            with node.paused():
                sends = asyncio.gather(eve.send(eve.account, b"x"),
                                       eve.send(other.account, os.urandom(30_000)))
                while len(eve.pending) < 2:
                    await asyncio.sleep(0)
            await sends
        assert await read_inbox(eve, "cursor", 0) == list(range(1, notes + 1))
        assert await read_inbox(eve, "before", notes + 1) == list(range(notes, 0, -1))
        await eve.close()

    node = Node(work_dir / "data", ["shards.count=1", "cache.log=0"]).start()
    try:
        asyncio.run(scenario())
    finally:
        node.finish()


@pytest.mark.parametrize("line, length, allowed, bucket", [
    ("PUT /v1/state", STATE_BYTES, 4, "request-bodies"),
    ("GET /v1/sync?wait=25", None, 64, "open-requests")])
def test_a_device_is_limited_at_the_header(node, connect, line, length, allowed, bucket):
    [[stolen, own]] = new_accounts(node, 1, devices=2)
    sockets = [connect(node, header(line, stolen.token, length)) for _ in range(allowed + 5)]
    until(lambda: len(readable(sockets)) == 5, "five rejected requests", 15)
    for s in readable(sockets):
        status, problem = read_response(s)
        assert (status, problem["bucket"]) == (429, bucket)
    assert read_response(connect(node, header("GET /v1/account", own.token)))[0] == 200


def test_unfinished_bodies_of_many_accounts_share_one_budget(fresh_node, connect):
    [alice], *hostile = new_accounts(fresh_node, 31)
    body = json.dumps({"state": "A" * 100_000}).encode()
    upload = connect(fresh_node, header("PUT /v1/state", alice.token, len(body)) + body[:-1])
    sockets = [connect(fresh_node, header("PUT /v1/state", eve.token, STATE_BYTES) + b"{")
               for [eve] in hostile for _ in range(3)]
    until(lambda: (len(sockets) - len(readable(sockets))) * STATE_BYTES <= BUFFER_MAX,
          "bodies within the budget", 15)
    upload.sendall(body[-1:])
    assert read_response(upload)[0] == 204


def test_unfinished_websocket_frames_share_the_budget(start, connect):
    node = start("gateway.hello_timeout=600s")
    size = 130_000
    sockets = [connect(node, UPGRADE) for _ in range(600)]
    for s in sockets:
        assert s.recv(4096).startswith(b"HTTP/1.1 101")
        s.sendall(struct.pack("!BBQI", 0x82, 0xff, size, 0) + bytes(size - 1))
    until(lambda: (len(sockets) - len(readable(sockets))) * size <= BUFFER_MAX,
          "frames within the budget", 15)
    for s in sockets:
        s.close()


def test_one_address_cannot_keep_all_connection_slots(start, connect):
    node = start("gateway.max_connections=160")
    [[alice]] = new_accounts(node, 1)
    own = connect(node, header("GET /v1/account", alice.token))
    assert read_response(own)[0] == 200
    sockets = []
    for _ in range(159):
        sockets.append(connect(node, header("GET /livez")))
        read_response(sockets[-1])
    until(lambda: len(readable(sockets)) >= 20, "free connection slots", 15)
    assert not readable([own])
    assert read_response(connect(node, header("GET /readyz")))[0] == 200


def test_silent_connections_are_evicted(start, connect):
    node = start("gateway.max_connections=160")
    sockets = [connect(node) for _ in range(160)]
    until(lambda: len(readable(sockets)) >= 20, "free connection slots", 15)
    assert read_response(connect(node, header("GET /readyz")))[0] == 200
    metrics = read_response(connect(node, header("GET /metrics")))[1]
    assert b'quipu_connections_evicted_total{resource="connections"}' in metrics


def test_a_removed_device_does_not_use_the_accounts_time_quota(start, connect):
    node = start("quota.request_percent=1")
    [[own, removed]] = new_accounts(node, 1, devices=2)
    node.admin("device-remove", account=f"{own.account:016x}", device=removed.number)
    pongs = Frame(Opcode.PONG, b"").serialize(mask=True) * 1_000_000
    s = connect(node, UPGRADE + frame("hello", token=removed.token, agent="a", window=1) + pongs)
    with contextlib.suppress(OSError):
        s.shutdown(socket.SHUT_WR)
        while s.recv(4096):
            pass
    assert metric(node, "gateway_input_deferred") > 0
    assert metric(node, "gateway_accounts_throttled") == 0


def test_unfinished_tls_handshakes_share_the_budget(tls_node, connect):
    declared = 131_000
    record = b"\x16\x03\x01\x00\x04" + b"\x01" + declared.to_bytes(3, "big")
    sockets = [connect(tls_node, record) for _ in range(600)]
    until(lambda: metric(tls_node, "gateway_buffered_bytes") > BUFFER_MAX // 2 and
          (len(sockets) - len(readable(sockets))) * declared <= BUFFER_MAX,
          "evicted handshakes", 15)


def test_unread_downloads_leave_slots_and_descriptors_for_others(start, connect):
    node = start("shards.count=1", "journal.file_size=64MiB",   # each file reserves a descriptor
                 wrap=["sh", "-c", 'ulimit -n 500; exec "$@"', "sh"])
    [eve], [alice] = new_accounts(node, 2)
    large = tus.Upload(node.address, eve.token, bytes(16 << 20)).upload_all()
    url = json.loads(call_raw(node.address, "POST", f"{large.url}/url", eve.token).content)["url"]
    statuses = {connect(node, header(f"GET {url}")).recv(12)[-3:] for _ in range(130)}
    assert statuses == {b"200", b"429"}
    assert tus.Upload(node.address, alice.token, b"hi").upload_all().get().content == b"hi"


def test_discarded_upload_parts_count_against_the_upload_rate(start):
    node = start("quota.upload_rate=1", "quota.upload_burst=1KiB")
    [eve], [alice] = new_accounts(node, 2)
    upload = tus.Upload(node.address, eve.token, bytes(2048))
    upload.create()
    assert upload.patch(Upload_Checksum="sha256 " + tus.b64(bytes(32))).status == 460
    assert json.loads(upload.patch(end=0).content)["bucket"] == "upload-bytes"
    tus.Upload(node.address, alice.token, bytes(2048)).upload_all()


def test_bystanders_can_send_during_every_attack_of_the_benchmark(fresh_node):
    process = subprocess.run(
        [BUILD / "quipu-harness", "abuse", "--json", "--seconds", "1",
         "--gateway", fresh_node.address, "--admin", fresh_node.data / "admin.sock",
         "--token-key", fresh_node.data / "token.key", "--data", fresh_node.data],
        capture_output=True, text=True, timeout=6 * WAIT_S)
    results = [json.loads(line) for line in process.stdout.splitlines()]
    assert len(results) == 10, process.stderr
    assert process.returncode == (0 if all(result["ok"] for result in results) else 1)
    for result in results:
        assert result["attacker_bytes"] > 10_000 and result["bystander_failures"] == 0, result
        # Latency and memory are for the benchmark to judge: they depend on the load and the build.
        assert all(failure.startswith(("ack p99", "memory growth"))
                   for failure in result.get("failures", [])), result
