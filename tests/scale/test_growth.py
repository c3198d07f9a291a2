"""Runs the worked example of docs/operations/maintenance.md against a cluster under load.

The example's commands grow, restart and shrink the cluster while clients write at full speed
and others read. No message may be lost, changed, duplicated or reordered, and every rejected
send must succeed when it is retried.
"""

import asyncio
import collections
import itertools
import json
import re
import subprocess

from support.api.device import Closed, Device, RequestError, new_accounts
from support.api.traffic import RETRYABLE, Sender
from support.corpus import texts
from support.server import Cluster
from support.testenv import BUILD, ROOT, WAIT_S
from support.waiting import until, until_async

SHARDS = 6
SENDERS = 6
READERS = 3
WINDOW = 32         # maximum sends in flight per device (docs/reference/protocol.md)
BACKOFF_S = 0.05
# Writers pause while more messages than this are unread. Inboxes are bounded, and the test
# should not fail merely because this process reads slowly.
MAX_UNREAD = 4000
SEND_TIMEOUT_S = 2 * WAIT_S     # for one send, including all retries
# Problems that a retry cannot fix.
PERMANENT_ERRORS = {"bad-request", "unknown-recipient", "seq-conflict", "settled", "clock",
                    "too-large", "forbidden"}


def error_name(error):
    if isinstance(error, RequestError):
        return error.name
    if isinstance(error, Closed):
        return f"closed {error.code}"
    return type(error).__name__


class Writer(Sender):
    """Sends to all readers in turn, with as many sends in flight as the protocol allows."""

    def __init__(self, cluster, device, readers, corpus, throttled):
        super().__init__(cluster, device, None)
        self.readers = readers
        self.corpus = corpus
        self.throttled = throttled            # returns true while the readers are too far behind
        self.acks = collections.defaultdict(list)   # reader -> [(lamport, mid, text)]

    async def deliver(self, sends):
        """Retries the sends in order until all are acknowledged. Every error must be transient."""
        loop = asyncio.get_running_loop()
        started, seen = loop.time(), len(self.retry_errors)
        while sends:
            if not self.device.reader or self.device.closed:
                await self.device.abort()
                await asyncio.wait_for(self.connected(), SEND_TIMEOUT_S)
            responses = await asyncio.gather(*[self.device.submit(s) for s in sends],
                                             return_exceptions=True)
            left = []
            for send, response in zip(sends, responses):
                if isinstance(response, dict):
                    self.dups += bool(response.get("dup"))
                    self.acked.append((response["lamport"], send["body"]))
                    self.acks[send["to"]].append(
                        (response["lamport"], send["mid"], send["body"]))
                elif isinstance(response, RETRYABLE):
                    assert error_name(response) not in PERMANENT_ERRORS, response
                    left.append(send)
                    self.retry_errors.append(response)
                else:
                    raise response
            sends = left
            if left:
                self.retries += len(left)
                errors = collections.Counter(map(error_name, self.retry_errors[seen:]))
                assert loop.time() - started < SEND_TIMEOUT_S, (len(left), errors)
                await asyncio.sleep(BACKOFF_S)

    async def send_loop(self, batch=WINDOW):
        recipients = itertools.cycle(self.readers)
        while not self.stopped:
            await until_async(lambda: self.stopped or not self.throttled(),
                              "the readers to catch up", SEND_TIMEOUT_S)
            await self.deliver([self.device.compose(to.account, next(self.corpus))
                                for to in itertools.islice(recipients, batch)])
        await self.device.close()


class Reader(Device):
    """Reads and acknowledges continuously, and reconnects when its node goes down."""

    violation = None
    connections = 0
    stopped = False

    async def _handle_frame(self, name, frame):
        if name == "deliver":
            # A redelivered record must equal the first copy (docs/reference/protocol.md).
            previous = self.inbox.get(frame["n"])
            if previous and any(previous.get(f) != frame.get(f)
                                for f in ("from", "mid", "lamport", "body")):
                self.violation = self.violation or (previous, frame)
            if not previous and frame["n"] != self.cursor + 1:
                self.violation = self.violation or (self.cursor, frame)
        await super()._handle_frame(name, frame)

    async def read_loop(self, cluster):
        sender = Sender(cluster, self, None)    # used only for reconnecting
        while not self.stopped:
            await sender.connected()
            before = self.cursor
            assert self.welcome["resumed"] or not self.connections, self.welcome
            self.connections += 1
            async with self.changed:
                await self.changed.wait_for(lambda: self.closed or self.stopped)
            assert self.cursor >= before
            if not self.stopped:
                await self.abort()
                await asyncio.sleep(BACKOFF_S)

    async def finish(self, n):
        """Waits until n records have arrived, across any number of connections, then stops."""
        await until_async(lambda: (self.cursor or 0) >= n or self.task.done(), f"{n} records",
                          SEND_TIMEOUT_S)
        if (self.cursor or 0) < n:
            await self.task
        self.stopped = True
        async with self.changed:
            self.changed.notify_all()
        await self.task
        await self.close()


def assert_all_read(writers, reader):
    """Asserts that every acknowledged message was read exactly once, in its writer's order."""
    assert not reader.violation, reader.violation
    assert sorted(reader.inbox) == list(range(1, len(reader.inbox) + 1))
    read = collections.defaultdict(list)
    for n in sorted(reader.inbox):
        r = reader.inbox[n]
        read[r["from"]].append((r["lamport"], r["mid"], r["body"]))
    for w in writers:
        received = read.pop(w.device.account, [])
        # Compare item by item, so that a failure shows the first difference.
        for i, (got, want) in enumerate(zip(received, w.acks[reader.account])):
            assert got == want, i
        assert len(received) == len(w.acks[reader.account])
        lamports = [lamport for lamport, *_ in received]
        assert lamports == sorted(set(lamports))
    assert not read


# ---- the worked example -----------------------------------------------------------

def commands():
    """Yields (node ID or None, command, condition to wait for) for each line of the example."""
    text = (ROOT / "docs/operations/maintenance.md").read_text()
    block = text.split("## Worked example\n", 1)[1].split("```")[1]
    for line in block.splitlines():
        if not line or line.startswith("#"):
            continue
        match = re.fullmatch(r"(?:node-(\d+))?\$ (.*?)(?: +# repeat until (.*))?", line)
        assert match, f"not a command: {line}"
        node_id, command, awaited = match.groups()
        yield node_id and int(node_id), command, awaited


class Operator:
    """Executes the example's commands, each on the node that its prompt names."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.gone = set()       # permanently killed nodes

    def ctl(self, node_id, *args):
        node = self.cluster.nodes[node_id] if node_id else \
            next(n for n in self.cluster.running() if n.admin("status")["ready"])
        p = subprocess.run([BUILD / "quipuctl", "--socket", node.data / "admin.sock",
                            *map(str, args)],
                           capture_output=True, text=True, timeout=4 * WAIT_S)
        assert p.returncode == 0, (args, p.stdout + p.stderr)
        return p.stdout

    def nodes(self):
        return {n["id"]: n for n in json.loads(self.ctl(None, "--json", "node", "list"))
                ["nodes"]}

    def wait_settled(self, ids):
        """Waits until exactly these nodes are members, all are up, and the replicas are
        complete and balanced."""
        def is_settled():
            nodes = self.nodes()
            if sorted(nodes) != ids or not all(n["up"] for n in nodes.values()):
                return False
            counts = [n["replicas"] for n in nodes.values()]
            return sum(counts) == min(3, len(ids)) * SHARDS and max(counts) - min(counts) <= 2
        until(is_settled, f"a cluster of {ids}", 4 * WAIT_S, interval=0.2)

    def quipuctl(self, node_id, args, awaited):
        args = [self.cluster.peer_address(int(m.group(1)))
                if (m := re.fullmatch(r"10\.0\.0\.(\d+):9081", a)) else a for a in args]
        self.ctl(node_id, *args)
        if awaited and args == ["node", "list"]:
            self.wait_settled(list(map(int, re.findall(r"\d+", awaited))))
        elif awaited:
            assert (args, awaited) == (["status"], "the node leads no shards")
            until(lambda: self.cluster.nodes[node_id].admin("status")["led"] == 0,
                  f"node {node_id}: {awaited}")

    def quipud(self, node_id, args):
        assert args[:2] == ["--config", "quipud.conf"]
        if args[2:] == ["--join"]:
            self.cluster.joining_node(node_id).start(wait=False)
            until(lambda: self.nodes()[node_id]["up"], f"node {node_id} to join")
        else:
            assert not args[2:]
            self.cluster.nodes[node_id].start()

    def type(self, node_id, command, awaited):
        program, *args = command.split()
        if program == "quipuctl":
            self.quipuctl(node_id, args, awaited)
        elif program == "quipud":
            self.quipud(node_id, args)
        elif command == "kill -TERM quipud":
            self.cluster.nodes[node_id].stop()
        elif command == "kill -KILL quipud":
            self.cluster.nodes[node_id].kill()
        else:
            raise AssertionError(f"unknown command: {command}")


def run_example(cluster, report):
    operator = Operator(cluster)
    for node_id, command, awaited in commands():
        operator.type(node_id, command, awaited)
        if command.startswith("quipuctl node list"):
            report(awaited)


def test_maintenance_example_under_load_loses_nothing(capsys):
    async def run(cluster):
        devices = [d for (d,) in new_accounts(cluster.any(), SENDERS + READERS)]
        readers = [Reader(d.account, d.number, d.token) for d in devices[SENDERS:]]
        corpus = itertools.cycle(texts())

        def throttled():
            acked = sum(len(w.acked) for w in writers)
            return acked - sum(r.cursor or 0 for r in readers) > MAX_UNREAD
        writers = [Writer(cluster, d, readers, corpus, throttled) for d in devices[:SENDERS]]

        def retry_counts():
            return dict(collections.Counter(error_name(y) for w in writers for y in w.retry_errors))

        def report(label):
            with capsys.disabled():
                print(f"\n  {label}: {sum(len(w.acked) for w in writers)} acked, "
                      f"{sum(len(r.inbox) for r in readers)} read, retries: {retry_counts()}",
                      end="")
        for r in readers:
            r.task = asyncio.ensure_future(r.read_loop(cluster))
        for w in writers:
            w.start(WINDOW)
        for w in writers:
            await w.wait_acks(20)
        await asyncio.to_thread(run_example, cluster, report)
        for w in writers:
            await w.wait_acks(20)
        for w in writers:
            await w.finish()
        for r in readers:
            await r.finish(sum(len(w.acks[r.account]) for w in writers))
        report("finished")
        for r in readers:
            assert_all_read(writers, r)

    with Cluster(1, shards=SHARDS) as cluster:
        asyncio.run(asyncio.wait_for(run(cluster), 40 * WAIT_S))
