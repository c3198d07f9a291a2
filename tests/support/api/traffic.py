"""Sends messages through nodes that may fail, and checks the inboxes afterwards."""

import asyncio
import os
import random

import websockets

from support.api import wire
from support.api.device import Closed, RequestError, new_accounts
from support.api.keyring import b64, rest
from support.testenv import WAIT_S
from support.waiting import until_async

# Errors that a client sees when a server dies. All of them mean: retry on another node.
RETRYABLE = (Closed, RequestError, OSError, EOFError, asyncio.TimeoutError,
             websockets.WebSocketException)


class Sender:
    """Sends numbered messages in batches and retries each one until it is acknowledged."""

    def __init__(self, cluster, device, to):
        self.cluster = cluster
        self.device = device
        self.to = to
        self.acked = []
        self.dups = 0
        self.retries = 0
        self.retry_errors = []  # the error that caused each retry
        self.stopped = False

    async def connected(self):
        await until_async(self.try_connect, "a node that accepts the connection", 10 * WAIT_S)

    async def try_connect(self):
        running = self.cluster.running()
        if not running:
            return False
        try:
            await self.device.connect(random.choice(running).address,
                                      random.choice([wire.CBOR, wire.JSON]))
            return True
        except RETRYABLE:
            await self.device.abort()
            return False

    async def deliver(self, sends):
        """Retries the sends, in their original order, until all are acknowledged."""
        pending, first = list(sends), len(self.acked)
        while pending:
            if not self.device.reader or self.device.closed:
                await self.device.abort()
                await self.connected()
            responses = await asyncio.gather(
                *[self.device.submit(s) for s in pending],
                return_exceptions=True)
            left = []
            for send, response in zip(pending, responses):
                if isinstance(response, dict):
                    self.dups += bool(response.get("dup"))
                    self.acked.append((response["lamport"], send["body"]))
                elif isinstance(response, RETRYABLE):
                    left.append(send)
                    self.retry_errors.append(response)
                else:
                    raise response
            self.retries += len(left)
            pending = left
        # A send that timed out is acknowledged by its retry, possibly after later sends.
        order = [send["body"] for send in sends]
        self.acked[first:] = sorted(self.acked[first:], key=lambda ack: order.index(ack[1]))

    async def send_loop(self, batch=8):
        i = 0
        while not self.stopped:
            sends = [self.device.compose(self.to.account,
                                         b"%d:%d" % (self.device.number, i + k))
                     for k in range(batch)]
            await self.deliver(sends)
            i += batch
        await self.device.close()

    def start(self, batch=8):
        self.task = asyncio.ensure_future(self.send_loop(batch))

    async def wait_acks(self, n, timeout=2 * WAIT_S):
        """Waits until n more sends are acknowledged."""
        want = len(self.acked) + n
        await until_async(lambda: len(self.acked) >= want or self.task.done(), f"{n} acks",
                          timeout)
        if len(self.acked) < want:
            await self.task

    async def finish(self):
        self.stopped = True
        await self.task

    def bodies(self):
        return [body for _, body in self.acked]


async def read_inbox(cluster, device, n, node=None):
    """Reads the inbox up to number n from a random gateway, or from `node`.

    With `node`, the records are not acknowledged, so they can be read again.
    """
    device.cursor = None
    device.inbox.clear()
    gateway = node or random.choice(cluster.running())
    await device.connect(gateway.address, recv=node is None)
    await device.wait_inbox(n, 2 * WAIT_S)
    await device.close()
    return [device.inbox[i] for i in sorted(device.inbox)]


def assert_complete(senders, inbox):
    """Asserts exactly-once delivery, per-sender order and increasing Lamport timestamps."""
    for sender in senders:
        records = [r for r in inbox if r["from"] == sender.device.account]
        assert [r["body"] for r in records] == sender.bodies()
        lamports = [r["lamport"] for r in records]
        assert lamports == sorted(set(lamports))
        assert lamports == [lamport for lamport, _ in sender.acked]
    assert len(inbox) == sum(len(s.acked) for s in senders)


async def read_all(address, device):
    """Reads a whole inbox, none of which may have been acknowledged yet."""
    device.cursor = None
    device.inbox.clear()
    await device.connect(address)
    await device.until(lambda: device.caught_up is not None)
    await device.wait_inbox(device.caught_up)
    await device.close()
    return [device.inbox[n] for n in sorted(device.inbox)]


async def send_all(node, a, b, bodies):
    await a.connect(node.address)
    for body in bodies:
        await a.send(b.account, body)
    await a.close()


async def assert_inbox(node, b, bodies):
    b.cursor = None
    await b.connect(node.address)
    await b.wait_inbox(len(bodies))
    assert b.bodies() == bodies
    await b.close()


def send(node, sender, messages, **fields):
    """Sends each (recipient's ID, body), and returns the acks."""
    async def scenario():
        await sender.connect(node.address)
        acks = []
        for i in range(0, len(messages), 8):
            acks += await asyncio.gather(*(sender.send(to, body, **fields)
                                           for to, body in messages[i:i + 8]))
        await sender.close()
        return acks

    return asyncio.run(asyncio.wait_for(scenario(), 2 * WAIT_S))


def chat(first, second):
    """Sends a message each way between new accounts on two gateways."""
    async def run():
        (alice,), (bob,) = new_accounts(first, 2)
        await alice.connect(first.address)
        await bob.connect(second.address)
        await alice.send(bob.account, b"ping")
        await bob.wait_inbox(1)
        await bob.send(alice.account, b"pong")
        await alice.wait_inbox(1)
        assert (alice.bodies(), bob.bodies()) == ([b"pong"], [b"ping"])
        await alice.close()
        await bob.close()
    asyncio.run(run())


class RestSender:
    """Sends consecutive messages from one device to one recipient over REST."""

    def __init__(self, node, device, to):
        self.node, self.device, self.to, self.seq = node, device, to, 0

    def send(self):
        self.seq += 1
        status, ack = rest(self.node, self.device, "PUT", f"/v1/messages/{self.to.account:016x}",
                           {"seq": self.seq, "after": self.seq - 1, "seen": 0, "class": 1,
                            "mid": b64(os.urandom(16)), "body": "aGVsbG8"})
        assert status == 200, ack
        return ack
