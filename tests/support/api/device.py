"""A WebSocket client built on python3-websockets, independent of Quipu's client library.

It follows docs/reference/protocol.md: one sequence counter for all sends, `after` per
destination, a cursor that advances only over received records, and retries with the same seq.
"""

import asyncio
import os

import websockets

from support.api import wire
from support.testenv import WAIT_S

FLAG_ACCEPT = 64    # of a send: the sender accepts the recipient as a contact


class Closed(Exception):
    """The WebSocket was closed. `error` is the preceding error frame, if any."""

    def __init__(self, code, reason, error=None):
        super().__init__(f"closed: {code} {reason} {error or ''}")
        self.code = code
        self.reason = reason
        self.error = error


class RequestError(Exception):
    """The server responded with an error frame. `name` is the problem type."""

    def __init__(self, frame):
        self.problem = frame["problem"]
        self.name = self.problem["type"].rsplit("/", 1)[-1]
        self.frame = frame
        super().__init__(f"request failed: {self.problem}")


class Stream:
    """Sends and receives frames on one WebSocket without interpreting them."""

    def __init__(self, socket, protocol):
        self.socket = socket
        self.protocol = protocol

    @classmethod
    async def open(cls, address, protocol=wire.CBOR, offer=None, scheme="ws",
                   **options):
        socket = await asyncio.wait_for(websockets.connect(
            f"{scheme}://{address}/v1/stream",
            subprotocols=offer or [protocol], max_size=None, ping_interval=None,
            compression=None, close_timeout=5, **options), WAIT_S)
        return cls(socket, socket.subprotocol)

    async def put(self, name, **fields):
        try:
            await self.socket.send(wire.encode(name, fields, self.protocol))
        except websockets.ConnectionClosed as e:
            raise Closed(e.code, e.reason) from None

    async def get(self, timeout=WAIT_S):
        try:
            message = await asyncio.wait_for(self.socket.recv(), timeout)
        except websockets.ConnectionClosed as e:
            raise Closed(e.code, e.reason) from None
        assert isinstance(message, str) == (self.protocol == wire.JSON)
        return wire.decode(message)

    async def expect(self, name, timeout=WAIT_S):
        """Returns the next frame and asserts that it has the given name."""
        got, frame = await self.get(timeout)
        assert got == name, (got, frame)
        return frame

    async def wait_closed(self, timeout=WAIT_S):
        """Reads until the socket closes. Returns a Closed with the last error frame."""
        error = None
        while True:
            try:
                name, frame = await self.get(timeout)
            except Closed as e:
                e.error = error
                return e
            if name == "error":
                error = frame

    async def close(self):
        await self.socket.close()


class DeviceState:
    """The state that a real client would persist, and the requests that follow from it."""

    def __init__(self, account, number, token):
        self.account = account if isinstance(account, int) else int(account, 16)
        self.number = number
        self.token = token
        self.seq = 0
        self.clock = 0
        self.cursor = None      # highest inbox number up to which there are no gaps
        self.epoch = None
        self.after = {}         # destination -> seq of the previous send

    def hello(self, window):
        """Returns the fields of the hello frame, which resumes at the cursor if there is one."""
        position = {} if self.cursor is None else {"cursor": self.cursor, "epoch": self.epoch}
        return {"id": 1, "token": self.token, "agent": "scenario", "window": window, **position}

    def compose(self, to, body, cls=1, **extra):
        """Returns the fields of a new send. Pass them to submit() for every attempt."""
        to = to if isinstance(to, int) else int(to, 16)
        self.seq += 1
        send = {"seq": self.seq, "after": self.after.get(to, 0),
                "mid": os.urandom(16), "to": to, "seen": self.clock,
                "class": cls, "body": body, **extra}
        self.after[to] = self.seq
        return send


class Device(DeviceState):
    """A device whose connections and retries the test controls."""

    def __init__(self, account, number, token):
        super().__init__(account, number, token)
        self.inbox = {}         # inbox number -> record
        self.duplicates = 0     # records that were delivered more than once
        self.events = []        # (name, frame) of signal, presence and notice frames
        self.stream = None
        self.reader = None

    async def connect(self, address, protocol=wire.CBOR, window=256,
                      recv=True, time_ms=None, **options):
        self.stream = await Stream.open(address, protocol, **options)
        hello = self.hello(window)
        if time_ms is not None:
            hello["time"] = time_ms
        await self.stream.put("hello", **hello)
        name, welcome = await self.stream.get()
        if name in ("error", "goodbye"):
            raise await self._handshake_error(welcome)
        assert name == "welcome", (name, welcome)
        self.welcome = welcome
        self.epoch = welcome["epoch"]
        if not welcome["resumed"]:
            self.cursor = welcome.get("cursor", 0)
        self.pending = {}       # request ID -> future for the response
        self.changed = asyncio.Condition()
        self.caught_up = None
        self.goodbye = None
        self.closed = None
        self.auto_recv = recv
        self.next_id = 2
        self.reader = asyncio.ensure_future(self._read())
        return welcome

    async def _handshake_error(self, error):
        closed = await self.stream.wait_closed()
        closed.error = error
        return closed

    def _complete(self, frame, value):
        future = self.pending.pop(frame.get("id"), None)
        if future and not future.done():
            if isinstance(value, Exception):
                future.set_exception(value)
            else:
                future.set_result(value)

    async def _handle_frame(self, name, frame):
        if name == "deliver":
            if frame["n"] in self.inbox:
                self.duplicates += 1
            self.inbox[frame["n"]] = frame
            self.clock = max(self.clock, frame.get("lamport", 0),
                             frame.get("stamp", 0))
            while self.cursor + 1 in self.inbox:
                self.cursor += 1
            if self.auto_recv:
                await self.stream.put("recv", cursor=self.cursor)
        elif name == "ack":
            self.clock = max(self.clock, frame["lamport"], frame["stamp"])
            self._complete(frame, frame)
        elif name == "error":
            self._complete(frame, RequestError(frame))
        elif name in ("page", "pong", "ok"):
            self._complete(frame, frame)
        elif name == "caught_up":
            self.caught_up = frame["n"]
        elif name == "goodbye":
            self.goodbye = frame
        elif name in ("signal", "presence", "notice"):
            self.events.append((name, frame))

    async def _read(self):
        try:
            while True:
                name, frame = await self.stream.get(timeout=None)
                await self._handle_frame(name, frame)
                async with self.changed:
                    self.changed.notify_all()
        except Closed as e:
            for future in self.pending.values():
                if not future.done():
                    future.set_exception(e)
            self.pending.clear()
            async with self.changed:
                self.closed = e
                self.changed.notify_all()

    async def until(self, condition, timeout=WAIT_S):
        async with self.changed:
            await asyncio.wait_for(self.changed.wait_for(
                lambda: condition() or self.closed), timeout)
        if not condition():
            raise self.closed

    async def request(self, name, timeout=WAIT_S, **fields):
        """Sends a frame with a new request ID and waits for the response."""
        number = self.next_id
        self.next_id += 1
        future = asyncio.get_running_loop().create_future()
        self.pending[number] = future
        try:
            await self.stream.put(name, id=number, **fields)
            return await asyncio.wait_for(future, timeout)
        finally:
            self.pending.pop(number, None)
            if future.done() and not future.cancelled():
                future.exception()  # mark it as retrieved, even if put() failed first

    async def send(self, to, body, **extra):
        return await self.request("send", **self.compose(to, body, **extra))

    async def submit(self, fields):
        return await self.request("send", **fields)

    async def wait_inbox(self, n, timeout=WAIT_S):
        """Waits until all records up to inbox number n have arrived."""
        await self.until(lambda: self.cursor >= n, timeout)

    async def close(self):
        if self.reader:
            await self.stream.close()
            await asyncio.wait_for(self.reader, WAIT_S)
            self.reader = None

    async def abort(self):
        """Drops the connection without a close frame, as a crashed client would."""
        if self.reader:
            self.stream.socket.transport.abort()
            await asyncio.wait_for(self.reader, WAIT_S)
            self.reader = None

    def bodies(self):
        return [self.inbox[n].get("body") for n in sorted(self.inbox)]


def device_of(node, account, number, **fields):
    return Device(account, number, node.token(account, number, **fields))


def new_accounts(node, n, devices=1):
    """Creates n accounts and returns one list of Device objects per account."""
    accounts = []
    for _ in range(n):
        account, numbers = node.account(devices)
        accounts.append([device_of(node, account, d, ttl=86400) for d in numbers])
    return accounts


def hex_id(device):
    return f"{device.account:016x}"


def device_in_shard(node, shard):
    while True:
        (device,), = new_accounts(node, 1)
        if node.admin("account", account=hex_id(device))["shard"] == shard:
            return device
