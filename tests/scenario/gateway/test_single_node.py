"""Tests messaging on a single node over WebSocket (CBOR and JSON) and REST, and the node's health
endpoints, tokens and shutdown. The clients are those of tests/support/api/device.py."""

import asyncio
import json
import os
import time

import pytest

from support.api import http_client, wire
from support.api.device import Closed, Device, RequestError, Stream, device_of, new_accounts
from support.server import Node
from support.testenv import WAIT_S
from support.waiting import run, until_async

PROTOCOLS = [wire.CBOR, wire.JSON]


def call(node, method, path, token=None, body=None, **headers):
    """Sends a REST request. Returns (status, decoded JSON or raw body)."""
    response = http_client.call(node.address, method, path, body, token, **headers)
    is_json = "json" in response.headers.get("Content-Type", "")
    return response.status, response.json if is_json else response.content


# ---- WebSocket ---------------------------------------------------------------------------

@pytest.mark.parametrize("recipient_protocol", PROTOCOLS)
@pytest.mark.parametrize("sender_protocol", PROTOCOLS)
def test_message_is_delivered_unchanged(node, sender_protocol, recipient_protocol):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        welcome = await a.connect(node.address, sender_protocol)
        assert welcome["reason"] == "new" and not welcome["resumed"]
        assert welcome["n"] == 0 and welcome["heartbeat"] == 60
        await b.connect(node.address, recipient_protocol)
        body = bytes(range(256)) * 3
        key = {"device": b.number, "kind": 2, "bytes": b"for you alone"}
        sent = a.compose(b.account, body, ttl=3600, keys=[key], list=1)
        ack = await a.submit(sent)
        assert ack["seq"] == 1 and not ack.get("dup")
        await b.wait_inbox(1)
        got = b.inbox[1]
        assert got["body"] == body and got["mid"] == sent["mid"]
        assert got["from"] == a.account and got["dev"] == a.number
        assert got["seq"] == 1 and got["class"] == 1 and got["ttl"] == 3600
        assert got["key"] == key and got["list"] == 1
        assert got["lamport"] == ack["lamport"]
        assert got["time"] == ack["time"]
        await b.until(lambda: b.caught_up is not None)
        await a.close()
        await b.close()
    run(scenario())


def test_lamport_timestamps_order_a_conversation(node):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        await a.connect(node.address)
        await b.connect(node.address, wire.JSON)
        for i in range(20):
            one, other = (a, b) if i % 2 == 0 else (b, a)
            ack = await one.send(other.account, f"{i}".encode())
            await other.until(lambda o=other, i=i: f"{i}".encode() in o.bodies())
            assert other.clock >= ack["lamport"]
        records = [*a.inbox.values(), *b.inbox.values()]
        records.sort(key=lambda r: (r["lamport"], r["from"], r["dev"]))
        assert [r["body"] for r in records] == [f"{i}".encode()
                                                for i in range(20)]
        await a.close()
        await b.close()
    run(scenario())


def test_pipelined_sends_are_delivered_in_order(node):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        await a.connect(node.address)
        await b.connect(node.address)
        bodies = [os.urandom(i % 700) or b"x" for i in range(960)]
        for i in range(0, len(bodies), 32):
            await asyncio.gather(*[a.send(b.account, body)
                                   for body in bodies[i:i + 32]])
        await b.wait_inbox(len(bodies))
        assert b.bodies() == bodies
        assert b.duplicates == 0
        await a.close()
        await b.close()
    run(scenario())


@pytest.mark.parametrize("size", [0, 1, 125, 126, 65535 - 4096, 61440])
def test_bodies_of_boundary_sizes_are_delivered(node, size):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        body = os.urandom(size)
        for protocol in PROTOCOLS:
            await a.connect(node.address, protocol)
            await a.send(b.account, body)
            await a.close()
        for protocol in PROTOCOLS:
            b.cursor, b.epoch = 0, b.epoch or 1
            b.inbox.clear()
            b.stream = None
            await b.connect(node.address, protocol, recv=False)
            await b.until(lambda: len(b.inbox) == 2)
            assert [r.get("body", b"") for r in b.inbox.values()] == [body] * 2
            await b.close()
    run(scenario())


def test_resume_delivers_exactly_the_missed_messages(node):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        await a.connect(node.address)
        await b.connect(node.address)
        for i in range(10):
            await a.send(b.account, b"%d" % i)
        await b.wait_inbox(10)
        await b.abort()
        for i in range(10, 300):
            await a.send(b.account, b"%d" % i)
        welcome = await b.connect(node.address)
        assert welcome["resumed"] and welcome["n"] == 300
        await b.until(lambda: b.caught_up == 300)
        assert b.bodies() == [b"%d" % i for i in range(300)]
        assert b.duplicates == 0
        await a.close()
        await b.close()
    run(scenario())


def test_device_without_a_cursor_starts_at_its_last_acknowledgment(node):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        await a.connect(node.address)
        await b.connect(node.address)
        for i in range(5):
            await a.send(b.account, b"%d" % i)
        await b.wait_inbox(5)
        await b.close()  # the server stores the cursor when the session ends
        again = Device(b.account, b.number, b.token)
        end = time.monotonic() + WAIT_S
        while True:
            welcome = await again.connect(node.address)
            if welcome["cursor"] == 5 or time.monotonic() > end:
                break
            await again.close()
            again.cursor = None
            again.inbox.clear()
        assert welcome["cursor"] == 5 and not welcome["resumed"]
        await a.send(b.account, b"5")
        await again.wait_inbox(6)
        assert sorted(again.inbox) == [6]
        await a.close()
        await again.close()
    run(scenario())


def test_a_repeated_send_is_acked_again_and_delivered_once(node):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        await a.connect(node.address)
        await b.connect(node.address)
        sent = a.compose(b.account, b"once")
        first = await a.submit(sent)
        again = await a.submit(sent)
        assert again["dup"] is True and not first.get("dup")
        for field in ("seq", "lamport", "stamp", "shard", "offset", "time"):
            assert again[field] == first[field]
        await a.send(b.account, b"marker")
        await b.wait_inbox(2)
        assert b.bodies() == [b"once", b"marker"]
        with pytest.raises(RequestError) as e:
            await a.submit({**sent, "mid": os.urandom(16)})
        assert e.value.name == "seq-conflict"
        await a.close()
        await b.close()
    run(scenario())


def test_send_is_rejected_until_its_predecessor_arrives(node):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        await a.connect(node.address)
        first = a.compose(b.account, b"1")
        second = a.compose(b.account, b"2")
        with pytest.raises(RequestError) as e:
            await a.submit(second)
        assert e.value.name == "gap"
        await a.submit(first)
        await a.submit(second)
        await b.connect(node.address)
        await b.wait_inbox(2)
        assert b.bodies() == [b"1", b"2"]
        await a.close()
        await b.close()
    run(scenario())


def test_void_send_uses_a_sequence_number_but_is_not_delivered(node):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        await a.connect(node.address)
        void = a.compose(b.account, None, cls=0)
        del void["body"]
        await a.submit(void)
        late = {**void, "class": 1, "body": b"late"}
        assert (await a.submit(late))["dup"] is True
        await a.send(b.account, b"next")
        await b.connect(node.address)
        await b.wait_inbox(1)
        assert b.bodies() == [b"next"]
        await a.close()
        await b.close()
    run(scenario())


def test_other_devices_of_the_sender_get_a_copy(node):
    async def scenario():
        (a1, a2), (b,) = new_accounts(node, 1, devices=2)[0], new_accounts(node, 1)[0]
        await a1.connect(node.address)
        await a2.connect(node.address)
        own = [{"device": a2.number, "kind": 2, "bytes": b"own"}]
        ack = await a1.send(b.account, b"to b", own=own, ownlist=2)
        await a2.wait_inbox(1)
        copy = a2.inbox[1]
        assert copy["flags"] & 1 and copy["body"] == b"to b"
        assert copy["lamport"] == ack["lamport"] and copy["n"] == ack["n"]
        assert copy["from"] == a1.account and copy["key"] == own[0]
        await a1.close()
        await a2.close()
    run(scenario())


def test_device_added_during_a_connection_gets_the_next_copy(node):
    """The gateway has cached that the account has one device."""
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        await a.connect(node.address)
        assert "n" not in await a.send(b.account, b"before")
        added = node.admin("device-add", account=f"{a.account:016x}")["device"]
        own = [{"device": added, "kind": 2, "bytes": b"own"}]
        assert (await a.send(b.account, b"after", own=own, ownlist=2))["n"] == 1
        await a.close()
    run(scenario())


def test_session_learns_of_added_and_removed_devices_without_own_keys(node):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)

        async def makes_copy(expected):
            return ("n" in await a.send(b.account, b"text")) == expected
        await a.connect(node.address)
        added = node.admin("device-add", account=f"{a.account:016x}")["device"]
        await until_async(lambda: makes_copy(True), "an own copy")
        node.admin("device-remove", account=f"{a.account:016x}", device=added)
        await until_async(lambda: makes_copy(False), "a send without an own copy")
        await a.close()
    run(scenario())


def test_deferred_receipts_do_not_count_as_send_latency(node):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        await a.connect(node.address)
        before = node.admin("stats")["stats"]["ack_seconds"]["count"]
        await a.send(b.account, b"receipt", cls=2)
        await a.send(b.account, b"text")
        assert node.admin("stats")["stats"]["ack_seconds"]["count"] == before + 1
        await a.close()
    run(scenario())


def test_late_hello_of_an_earlier_session_does_not_close_the_current_one(node):
    async def scenario():
        (a,), = new_accounts(node, 1)
        other = Device(a.account, a.number, a.token)
        await a.connect(node.address, time_ms=2)
        with pytest.raises(Closed) as refusal:
            await other.connect(node.address, time_ms=1)
        assert refusal.value.code == 4409
        await a.request("ping")
        await other.connect(node.address, time_ms=2)
        await a.until(lambda: a.closed)
        assert a.closed.code == 4409
        await other.close()
    run(scenario())


def test_new_connection_of_a_device_closes_the_old_one(node):
    async def scenario():
        (a,), = new_accounts(node, 1)
        await a.connect(node.address)
        other = Device(a.account, a.number, a.token)
        await other.connect(node.address)
        await a.until(lambda: a.closed)
        assert a.closed.code == 4409
        await other.request("ping")
        await other.close()
    run(scenario())


def test_removed_device_is_disconnected_and_rejected(node):
    async def scenario():
        (a, _), = new_accounts(node, 1, devices=2)
        await a.connect(node.address)
        node.admin("device-remove", account=f"{a.account:016x}",
                   device=a.number)
        # The gateway caches a device's validity. It notices the removal during a send, at the
        # latest when the cache entry expires.
        async def is_disconnected():
            try:
                await a.send(a.account, b"x", cls=1)
                await a.send(a.account ^ 1, b"x")
            except (RequestError, Closed):
                pass
            return a.closed
        assert (await until_async(is_disconnected, "the disconnect")).code == 4403
        again = Device(a.account, a.number, a.token)
        with pytest.raises(Closed) as e:
            await again.connect(node.address)
        assert e.value.code == 4403
        assert e.value.error["problem"]["type"] == "/problems/device-removed"
        assert call(node, "GET", "/v1/account", a.token)[0] == 403
        await a.abort()
    run(scenario())


def test_sync_pages_forward_and_backward(node):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        await a.connect(node.address)
        for i in range(25):
            await a.send(b.account, b"%d" % i)
        await b.connect(node.address, wire.JSON)
        got, cursor = [], 0
        while True:
            page = await b.request("sync", cursor=cursor, limit=10)
            got += [item["body"] for item in page["items"]]
            if page["complete"]:
                break
            cursor = page["next"] - 1
        assert got == [b"%d" % i for i in range(25)]
        page = await b.request("sync", before=26, limit=10)
        assert [i["n"] for i in page["items"]] == list(range(25, 15, -1))
        page = await b.request("sync", before=page["next"], limit=500)
        assert [i["n"] for i in page["items"]] == list(range(15, 0, -1))
        assert page["complete"]
        await a.close()
        await b.close()
    run(scenario())


def test_flow_control_window_limits_unacknowledged_records(node):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        await a.connect(node.address)
        for i in range(30):
            await a.send(b.account, b"%d" % i)
        await b.connect(node.address, window=10, recv=False)
        await b.until(lambda: len(b.inbox) >= 10)
        await b.request("ping")
        await b.request("ping")
        assert len(b.inbox) == 10
        b.auto_recv = True
        await b.stream.put("recv", cursor=b.cursor)
        await b.wait_inbox(30)
        await a.close()
        await b.close()
    run(scenario())


# ---- REST --------------------------------------------------------------------------------

def test_send_sync_and_ack_over_rest(node):
    (a,), (b,) = new_accounts(node, 2)
    to = f"{b.account:016x}"
    send = {"seq": 1, "after": 0, "mid": wire.b64(os.urandom(16)), "seen": 0,
            "class": 1, "body": wire.b64(b"by post")}
    status, ack = call(node, "PUT", f"/v1/messages/{to}", a.token, send)
    assert status == 200 and ack["t"] == 6 and ack["seq"] == 1
    status, again = call(node, "PUT", f"/v1/messages/{to}", a.token, send)
    assert status == 200 and again["dup"] is True
    assert again["offset"] == ack["offset"]
    assert call(node, "PUT", f"/api/messages/{to}", a.token, send) == (200, again)
    status, page = call(node, "GET", "/v1/sync?cursor=0&limit=10", b.token)
    assert status == 200 and page["complete"] is True and page["next"] == 2
    assert [wire.unb64(i["body"]) for i in page["items"]] == [b"by post"]
    assert page["items"][0]["from"] == f"{a.account:016x}"
    assert call(node, "POST", "/v1/sync/ack", b.token, {"cursor": 1})[0] == 204
    status, account = call(node, "GET", "/v1/account", b.token)
    assert status == 200 and account["cursor"] == 1 and account["n"] == 1
    assert account["account"] == to and account["devices"] == [1]
    status, problem = call(node, "POST", "/v1/sync/ack", b.token, {"cursor": 2})
    assert status == 409 and problem["type"] == "/problems/ahead"


def test_a_retry_may_change_transport(node):
    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        await a.connect(node.address)
        sent = a.compose(b.account, b"either way")
        ack = await a.submit(sent)
        body = {**sent, "mid": wire.b64(sent["mid"]),
                "body": wire.b64(sent["body"])}
        to = f"{body.pop('to'):016x}"
        status, again = await asyncio.get_running_loop().run_in_executor(
            None, lambda: call(node, "PUT", f"/v1/messages/{to}", a.token, body))
        assert status == 200 and again["dup"] and again["offset"] == ack["offset"]
        await a.close()
    run(scenario())


def start_long_poll(node, device, wait_s):
    return asyncio.ensure_future(asyncio.to_thread(
        call, node, "GET", f"/v1/sync?cursor=0&wait={wait_s}", device.token))


def test_long_poll_returns_when_a_message_arrives(node):
    async def scenario():
        (a,), (b,), (c,) = new_accounts(node, 3)
        await a.connect(node.address)
        shorter, poll = start_long_poll(node, c, 20), start_long_poll(node, b, 25)
        _, page = await start_long_poll(node, a, 1)
        assert page["items"] == [] and not poll.done()
        await a.send(b.account, b"at last")
        status, page = await poll
        assert status == 200 and len(page["items"]) == 1
        assert not shorter.done()
        await a.send(c.account, b"ends the other poll")
        await shorter
        await a.close()
    run(scenario())


def test_long_poll_times_out_with_an_empty_page(node):
    (b,), = new_accounts(node, 1)
    status, page = call(node, "GET", "/v1/sync?cursor=0&wait=1", b.token)
    assert status == 200 and page["items"] == [] and page["complete"]


# ---- Operations --------------------------------------------------------------------------

def test_health_and_metrics(node):
    assert call(node, "GET", "/livez") == (200, b"live\n")
    assert call(node, "GET", "/readyz") == (200, b"ready\n")
    status, text = call(node, "GET", "/metrics")
    assert status == 200 and b"quipu_sends_total" in text
    assert b"# EOF" not in text
    status, text = call(node, "GET", "/metrics",
                        Accept="application/openmetrics-text; version=1.0.0")
    assert status == 200 and text.endswith(b"# EOF\n")
    assert b"# TYPE quipu_sends counter" in text
    for field in "X-Forwarded-For", "Forwarded":    # a request that a proxy forwarded
        assert call(node, "GET", "/metrics", **{field: "for=10.1.1.1"})[0] == 403


def test_jwks_key_verifies_an_access_token(node):
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

    (a,), = new_accounts(node, 1)
    status, jwks = call(node, "GET", "/.well-known/jwks.json")
    assert status == 200 and len(jwks["keys"]) == 1
    key = jwks["keys"][0]
    assert key["kty"] == "OKP" and key["crv"] == "Ed25519" and "d" not in key
    signed, signature = a.token.rsplit(".", 1)
    header, payload = [json.loads(wire.unb64(p)) for p in signed.split(".")]
    assert header == {"alg": "EdDSA", "kid": key["kid"], "typ": "quipu-at+jwt"}
    assert payload["sub"] == f"{a.account:016x}" and payload["did"] == a.number
    assert payload["iss"] == payload["aud"] == "quipu" and payload["dep"] == 1
    Ed25519PublicKey.from_public_bytes(wire.unb64(key["x"])).verify(
        wire.unb64(signature), signed.encode())


def test_messages_survive_kill_and_graceful_stop(fresh_node):
    node = fresh_node

    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        bodies = []
        for end in (node.kill, node.stop, node.kill):
            await a.connect(node.address)
            for _ in range(50):
                body = os.urandom(100)
                await a.send(b.account, body)
                bodies.append(body)
            await a.abort()
            end()
            node.start()
        await b.connect(node.address)
        await b.wait_inbox(len(bodies))
        assert b.bodies() == bodies
        await b.close()
    run(scenario())


def test_drain_sends_goodbye_and_exits(work_dir):
    node = Node(work_dir / "data").start()

    async def scenario():
        (a,), = new_accounts(node, 1)
        await a.connect(node.address)
        node.admin("drain")
        await a.until(lambda: a.closed)
        assert a.goodbye["code"] == 1012 and a.goodbye["retry_ms"] < 10000
        assert a.closed.code == 1012
        await a.close()
    try:
        run(scenario())
        assert node.process.end() == 0
        assert "event=stopped" in node.process.log
    finally:
        node.kill()


def test_second_sigterm_stops_at_once_without_losing_acked_messages(fresh_node):
    node = fresh_node

    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        await a.connect(node.address)
        acked = []

        async def flood():
            try:
                while True:
                    body = os.urandom(30000)
                    await a.send(b.account, body)
                    acked.append(body)
            except (Closed, RequestError):
                pass
        task = asyncio.ensure_future(flood())
        await until_async(lambda: len(acked) >= 20, "some acks")
        process = node.process
        process.process.terminate()
        process.wait_line("event=stopping")
        process.process.terminate()
        assert process.end() in (0, 4), process.log
        await task
        node.kill()
        node.start()
        await b.connect(node.address)
        await b.wait_inbox(len(acked))
        assert b.bodies()[:len(acked)] == acked
        await b.close()
    run(scenario())


def test_stream_without_hello_times_out(work_dir):
    node = Node(work_dir / "data", ["gateway.hello_timeout=200ms"]).start()

    async def scenario():
        stream = await Stream.open(node.address)
        closed = await stream.wait_closed()
        assert closed.code == 4408
    try:
        run(scenario())
    finally:
        node.kill()


def test_token_of_another_device_epoch_is_rejected(node):
    async def scenario():
        (a,), = new_accounts(node, 1)
        other = device_of(node, f"{a.account:016x}", a.number, epoch=7)
        with pytest.raises(Closed) as e:
            await other.connect(node.address)
        assert e.value.code == 4401
    run(scenario())
