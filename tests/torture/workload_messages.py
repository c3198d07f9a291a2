"""The message workload: simulated phones (phone.py) that send messages to each other.

usage: workload_messages.py SPEC.json

SPEC: {name, seed, rate, history, ca, gateways, phones: [{account, device, token, source}],
recipients: {account: [accounts that it sends to]}}. Commands on stdin, one per line:

    cut F       abort the fraction F of all connections
    drain       send no new messages, but keep retrying pending ones
    reconnect   reconnect every phone
    read        after "drain": scan the inbox of every phone through every gateway
    end         exit

Twice a second, the process prints its counters as a line of JSON.
"""

import asyncio
import json
import random
import sys

from history import History
from phone import Phone, client_context


class MessageWorkload:
    def __init__(self, spec):
        self.spec = spec
        self.rng = random.Random(spec["seed"])
        self.history = History(spec["history"])
        self.ssl = client_context(spec["ca"])
        self.gateways = list(spec["gateways"])
        self.phones = [Phone(p, self) for p in spec["phones"]]
        self.recipients = {a: [int(b, 16) for b in others]
                           for a, others in spec["recipients"].items()}
        self.acked = self.delivered = self.pages = 0
        self.problems = {}
        self.sending = True
        self.stopped = False
        self.read = None

    async def send_message(self):
        """Sends messages with Poisson arrivals. A phone that cannot send skips its turn."""
        rate = self.spec["rate"]
        loop = asyncio.get_running_loop()
        due = loop.time()
        while not self.stopped:
            due = max(due, loop.time() - 1.0) + self.rng.expovariate(rate)
            await asyncio.sleep(max(0, due - loop.time()))
            if not self.sending:
                continue
            phone = self.rng.choice(self.phones)
            if phone.can_send():
                account = phone.name.split("/")[0]
                cls = 2 if self.rng.random() < 0.15 else 1
                size = int(self.rng.expovariate(1 / 120)) % 4000
                await phone.send_message(self.rng.choice(self.recipients[account]), cls, size)

    async def tick(self):
        while not self.stopped:
            for phone in self.phones:
                await phone.tick()
            await asyncio.sleep(0.2)

    async def read_all(self):
        """Scans the inbox of every phone through every gateway."""
        done = 0
        for gateway in self.gateways:
            for phone in self.phones:
                phone.pinned_gateway = gateway
                phone.cut()
            for phone in self.phones:
                for _ in range(10):
                    try:
                        await phone.wait_until_connected()
                        await phone.read_all(gateway)
                        done += 1
                        break
                    except (ConnectionError, asyncio.TimeoutError):
                        await asyncio.sleep(0.5)
        self.read = done

    def print_status(self):
        self.history.flush()
        stuck = {p.name: p.stuck_reason for p in self.phones if p.stuck_reason}
        behind = sum(1 for p in self.phones
                     if p.end is None or (p.cursor or 0) < p.end)
        print(json.dumps({
            "acked": self.acked, "delivered": self.delivered,
            "pending": sum(len(p.pending) for p in self.phones),
            "connected": sum(p.connected for p in self.phones), "phones": len(self.phones),
            "behind": behind, "stuck": stuck, "problems": self.problems,
            "pages": self.pages, "read": self.read}), flush=True)

    async def report(self):
        while not self.stopped:
            self.print_status()
            await asyncio.sleep(0.5)

    async def read_commands(self):
        loop = asyncio.get_running_loop()
        reader = asyncio.StreamReader()
        await loop.connect_read_pipe(
            lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
        while not self.stopped:
            line = (await reader.readline()).decode().split()
            if not line or line[0] == "end":
                self.stopped = True
            elif line[0] == "cut":
                for phone in self.phones:
                    if self.rng.random() < float(line[1]):
                        phone.cut()
            elif line[0] == "drain":
                self.sending = False
            elif line[0] == "reconnect":
                # The new welcome frame reports the current end of the inbox.
                for phone in self.phones:
                    phone.cut()
            elif line[0] == "read":
                self.reading = asyncio.ensure_future(self.read_all())

    async def run(self):
        runs = [asyncio.ensure_future(p.run()) for p in self.phones]
        others = [asyncio.ensure_future(f()) for f in (self.send_message, self.tick,
                                                       self.report)]
        await self.read_commands()
        for task in runs + others:
            task.cancel()
        results = await asyncio.gather(*runs, *others, return_exceptions=True)
        self.print_status()
        self.history.close()
        for result in results:
            if isinstance(result, Exception) and not isinstance(result, asyncio.CancelledError):
                raise result


if __name__ == "__main__":
    with open(sys.argv[1]) as f:
        asyncio.run(MessageWorkload(json.load(f)).run())
