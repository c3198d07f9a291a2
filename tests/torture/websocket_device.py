"""A device with a WebSocket session. It sends messages, follows its inbox, reconnects to a random
gateway after any failure, and retries each send with the same seq until it gets a response.

It is written from docs/reference/protocol.md and shares no code with the product. It records
each event in the history before acting on it.
"""

import asyncio
import os
import ssl
import time

import websockets

from support.api import wire
from support.api.device import DeviceState
from torture.history import crc

MAX_PENDING = 12        # sends without a response
MAX_SEQ_SPAN = 31       # between pending sends (docs/reference/protocol.md)
IDLE_TIMEOUT_S = 5.0    # reconnect if no frame arrives for this long
CONNECT_TIMEOUT_S = 5.0
SEND_TIMEOUT_S = 15.0   # reconnect if a send has no response for this long
RETRYABLE = {"unavailable", "busy", "disk-full", "draining", "no-leader", "mailbox-full",
             "too-many-open", "gap"}
OWN_COPY = 1 << 0       # record flag


def client_context(ca):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(ca)
    return context


class Send:
    __slots__ = ("fields", "sent_at", "retry_at")

    def __init__(self, fields):
        self.fields = fields
        self.sent_at = None     # last transmission on the current connection
        self.retry_at = 0.0     # earliest retry that the server allows


class WebSocketDevice(DeviceState):
    def __init__(self, spec, workload):
        super().__init__(spec["account"], spec["device"], spec["token"])
        self.name = f"{spec['account']}/{self.number}"
        self.source = spec["source"]    # local IP address
        self.workload = workload
        self.rng = workload.rng
        self.received = set()   # inbox numbers above the cursor
        self.pending = {}       # seq -> Send
        self.socket = None
        self.connected = False
        self.pinned_gateway = None        # if set, connect only to this gateway
        self.gateway = None     # of the current connection
        self.stuck_reason = None      # reason why the session cannot be resumed
        self.end = None         # end of the inbox in the last welcome frame
        self.last_frame_at = 0.0
        self.page_requests = {}       # request ID -> future of a sync page
        self.next_id = 1 << 40  # above any seq, because a send uses its seq as request ID

    # ---- Sending

    def can_send(self):
        if not self.connected or len(self.pending) >= MAX_PENDING:
            return False
        return not self.pending or self.seq + 1 - min(self.pending) < MAX_SEQ_SPAN

    async def send_message(self, to, cls=1, size=0):
        mid = os.urandom(16)
        body = mid + self.rng.randbytes(size)
        fields = self.compose(to, body, cls, mid=mid)
        self.workload.history.put("send", self.name, self.seq, fields["after"], mid.hex(),
                                  f"{to:016x}", self.clock, cls, crc(body))
        self.pending[self.seq] = Send(fields)
        await self._transmit(self.pending[self.seq])

    async def _transmit(self, send):
        send.sent_at = time.monotonic()
        await self._send_frame("send", id=send.fields["seq"], **send.fields)

    async def _send_frame(self, name, **fields):
        socket = self.socket
        if socket:
            try:
                await socket.send(wire.encode(name, fields, wire.CBOR))
            except websockets.ConnectionClosed:
                pass    # the receive loop handles the closed connection

    # ---- Incoming frames

    def _pop_pending(self, frame):
        return self.pending.pop(frame["seq"], None)

    def _on_ack(self, f):
        send = self._pop_pending(f)
        if not send:
            return  # duplicate ack for a retried send
        self.workload.history.put("ack", self.name, f["seq"], send.fields["mid"].hex(),
                                  f["lamport"], f["stamp"], f["shard"], f["offset"],
                                  f.get("n"), bool(f.get("dup")))
        self.clock = max(self.clock, f["lamport"], f["stamp"])
        self.workload.acked += 1

    def _on_error(self, f):
        problem = f["problem"]["type"].rsplit("/", 1)[-1]
        future = self.page_requests.pop(f.get("id"), None)
        if future and not future.done():
            future.set_exception(ConnectionError(problem))
            return
        send = self.pending.get(f.get("seq", f.get("id")))
        if not send:
            return
        self.workload.problems[problem] = self.workload.problems.get(problem, 0) + 1
        if problem in RETRYABLE:
            wait = min(f.get("retry_ms", 200) / 1000, 2.0)
            send.sent_at, send.retry_at = None, time.monotonic() + wait
            return
        del self.pending[send.fields["seq"]]
        self.workload.history.put("rejected", self.name, send.fields["seq"],
                                  send.fields["mid"].hex(), problem)

    async def _on_deliver(self, f):
        self.workload.history.put("deliver", self.name, f["n"], f"{f['from']:016x}",
                                  f["dev"], f["seq"], f["mid"].hex(), f["lamport"],
                                  f["stamp"], f["flags"], f["class"], crc(f.get("body")))
        self.workload.delivered += 1
        self.clock = max(self.clock, f["lamport"], f["stamp"])
        if f["n"] > self.cursor:
            self.received.add(f["n"])
        moved = False
        while self.cursor + 1 in self.received:
            self.cursor += 1
            self.received.discard(self.cursor)
            moved = True
        if moved:
            self.workload.history.put("recv", self.name, self.cursor)
            await self._send_frame("recv", cursor=self.cursor)

    async def _on_frame(self, name, f):
        if name == "deliver":
            await self._on_deliver(f)
        elif name == "ack":
            self._on_ack(f)
        elif name == "error":
            self._on_error(f)
        elif name == "page":
            future = self.page_requests.pop(f["id"], None)
            if future and not future.done():
                future.set_result(f)

    # ---- Connection management

    async def _hello(self, gateway):
        self.socket = await asyncio.wait_for(websockets.connect(
            f"wss://{gateway}/v1/stream", subprotocols=[wire.CBOR], max_size=None,
            ping_interval=None, compression=None, close_timeout=1,
            ssl=self.workload.ssl, local_addr=(self.source, 0)), CONNECT_TIMEOUT_S)
        await self._send_frame("hello", **self.hello(window=128))
        name, f = wire.decode(await asyncio.wait_for(self.socket.recv(), 12.0))
        if name != "welcome":
            raise ConnectionError(f"{name}: {f.get('problem')}")
        reason = f.get("reason")
        self.workload.history.put("welcome", self.name, gateway, f["resumed"], reason,
                                  f.get("cursor"), f["n"], f.get("truncated"), f["epoch"])
        if not f["resumed"] and reason in ("rollback", "ahead"):
            self.stuck_reason = reason
        if not f["resumed"]:
            self.cursor = f.get("cursor", 0)
            self.received.clear()
        elif f.get("truncated"):
            self.cursor = max(self.cursor, f["truncated"] - 1)
        self.epoch, self.end = f["epoch"], f["n"]

    async def _serve(self, gateway):
        await self._hello(gateway)
        self.last_frame_at = time.monotonic()
        for seq in sorted(self.pending):
            await self._transmit(self.pending[seq])
        self.connected, self.gateway = True, gateway
        async for message in self.socket:
            self.last_frame_at = time.monotonic()
            await self._on_frame(*wire.decode(message))

    async def run(self):
        while not self.stuck_reason and not self.workload.stopped:
            gateway = self.pinned_gateway or self.rng.choice(self.workload.gateways)
            self.gateway = code = None
            try:
                await self._serve(gateway)
            except websockets.ConnectionClosed as e:
                code = e.code
            except (OSError, ConnectionError, asyncio.TimeoutError, EOFError,
                    websockets.WebSocketException) as e:
                code = type(e).__name__
            if self.socket and code is None:
                code = self.socket.close_code
            self.workload.history.put("closed", self.name, code)
            self._drop()
            await asyncio.sleep(self.rng.uniform(0.05, 0.5))

    def _drop(self):
        self.connected = False
        if self.socket and self.socket.transport:
            self.socket.transport.abort()
        self.socket = None
        for send in self.pending.values():
            send.sent_at = None
        for future in self.page_requests.values():
            if not future.done():
                future.set_exception(ConnectionError("closed"))
        self.page_requests.clear()

    def abort_connection(self):
        """Aborts the connection without a close frame."""
        if self.socket and self.socket.transport:
            self.socket.transport.abort()

    async def tick(self):
        """Sends pings, retries sends and enforces timeouts. Called periodically."""
        now = time.monotonic()
        if not self.connected:
            return
        if now - self.last_frame_at > IDLE_TIMEOUT_S:
            self.abort_connection()
            return
        if now - self.last_frame_at > IDLE_TIMEOUT_S / 3:
            self.next_id += 1
            await self._send_frame("ping", id=self.next_id)
        for seq in sorted(self.pending):
            send = self.pending[seq]
            if send.sent_at is None and now >= send.retry_at:
                await self._transmit(send)
            elif send.sent_at is not None and now - send.sent_at > SEND_TIMEOUT_S:
                self.abort_connection()
                return

    # ---- Final inbox scan

    async def wait_until_connected(self, timeout_s=30.0):
        """Waits until the device is connected to its pinned gateway."""
        end = time.monotonic() + timeout_s
        while not self.connected or self.gateway != self.pinned_gateway:
            if time.monotonic() > end or self.stuck_reason:
                raise ConnectionError(f"cannot connect to {self.pinned_gateway}")
            await asyncio.sleep(0.05)

    async def _request_page(self, cursor):
        self.next_id += 1
        future = asyncio.get_running_loop().create_future()
        self.page_requests[self.next_id] = future
        await self._send_frame("sync", id=self.next_id, cursor=cursor, limit=500)
        return await asyncio.wait_for(future, 20.0)

    async def read_all(self, gateway):
        """Reads the entire inbox page by page, without moving the cursor."""
        cursor, first = 0, 1
        while True:
            page = await self._request_page(cursor)
            self.workload.pages += 1
            if page.get("truncated"):
                first = max(first, page["truncated"])
            for f in page["items"]:
                self.workload.history.put(
                    "page", self.name, gateway, f["n"], f"{f['from']:016x}", f["dev"],
                    f["seq"], f["mid"].hex(), f["lamport"], f["stamp"], f["flags"],
                    f["class"], crc(f.get("body")))
            # `next` is the first unread number, and a cursor is the last number read.
            cursor = page["next"] - 1
            if page["complete"]:
                self.workload.history.put("scanned", self.name, gateway, first, cursor)
                return
