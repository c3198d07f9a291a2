"""The message workload: simulated devices (websocket_device.py) that send messages to each other.

usage: workload_messages.py SPEC.json

SPEC: {name, seed, rate, history, ca, gateways, devices: [{account, device, token, source}],
recipients: {account: [accounts that it sends to]}}. Commands on stdin, one per line:

    cut F       abort the fraction F of all connections
    drain       send no new messages, but keep retrying pending ones
    reconnect   reconnect every device
    read        after "drain": scan the inbox of every device through every gateway
    end         exit

Twice a second, the process prints its counters as a line of JSON.
"""

import asyncio
import json
import random
import sys

from torture.history import History
from torture.websocket_device import WebSocketDevice, client_context


class MessageWorkload:
    def __init__(self, spec):
        self.spec = spec
        self.rng = random.Random(spec["seed"])
        self.history = History(spec["history"])
        self.ssl = client_context(spec["ca"])
        self.gateways = list(spec["gateways"])
        self.devices = [WebSocketDevice(d, self) for d in spec["devices"]]
        self.recipients = {a: [int(b, 16) for b in others]
                           for a, others in spec["recipients"].items()}
        self.acked = self.delivered = self.pages = 0
        self.problems = {}      # problem type -> number of error responses
        self.sending = True
        self.stopped = False
        self.read = None        # number of finished inbox scans, once all were attempted

    async def send_messages(self):
        """Sends messages with Poisson arrivals. A device that cannot send skips its turn."""
        rate = self.spec["rate"]
        loop = asyncio.get_running_loop()
        due = loop.time()
        while not self.stopped:
            due = max(due, loop.time() - 1.0) + self.rng.expovariate(rate)
            await asyncio.sleep(max(0, due - loop.time()))
            if not self.sending:
                continue
            device = self.rng.choice(self.devices)
            if device.can_send():
                account = device.name.split("/")[0]
                cls = 2 if self.rng.random() < 0.15 else 1      # message class
                size = int(self.rng.expovariate(1 / 120)) % 4000
                await device.send_message(self.rng.choice(self.recipients[account]), cls, size)

    async def tick(self):
        while not self.stopped:
            for device in self.devices:
                await device.tick()
            await asyncio.sleep(0.2)

    async def read_all(self):
        """Scans the inbox of every device through every gateway."""
        done = 0
        for gateway in self.gateways:
            for device in self.devices:
                device.pinned_gateway = gateway
                device.abort_connection()
            for device in self.devices:
                for _ in range(10):
                    try:
                        await device.wait_until_connected()
                        await device.read_all(gateway)
                        done += 1
                        break
                    except (ConnectionError, asyncio.TimeoutError):
                        await asyncio.sleep(0.5)
        self.read = done

    def print_status(self):
        self.history.flush()
        stuck = {d.name: d.stuck_reason for d in self.devices if d.stuck_reason}
        behind = sum(1 for d in self.devices
                     if d.end is None or (d.cursor or 0) < d.end)
        print(json.dumps({
            "acked": self.acked, "delivered": self.delivered,
            "pending": sum(len(d.pending) for d in self.devices),
            "connected": sum(d.connected for d in self.devices), "devices": len(self.devices),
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
                for device in self.devices:
                    if self.rng.random() < float(line[1]):
                        device.abort_connection()
            elif line[0] == "drain":
                self.sending = False
            elif line[0] == "reconnect":
                # The new welcome frame reports the current end of the inbox.
                for device in self.devices:
                    device.abort_connection()
            elif line[0] == "read":
                self.reading = asyncio.ensure_future(self.read_all())

    async def run(self):
        device_tasks = [asyncio.ensure_future(d.run()) for d in self.devices]
        others = [asyncio.ensure_future(f()) for f in (self.send_messages, self.tick,
                                                       self.report)]
        await self.read_commands()
        for task in device_tasks + others:
            task.cancel()
        results = await asyncio.gather(*device_tasks, *others, return_exceptions=True)
        self.print_status()
        self.history.close()
        for result in results:
            if isinstance(result, Exception) and not isinstance(result, asyncio.CancelledError):
                raise result


if __name__ == "__main__":
    with open(sys.argv[1]) as f:
        asyncio.run(MessageWorkload(json.load(f)).run())
