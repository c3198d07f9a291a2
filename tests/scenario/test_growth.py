"""The years of a cluster, as docs/operations/maintenance.md has them: the block of commands there is
what runs here, while people write as fast as they may and others read.  Every text is
compared byte for byte; nothing is lost, doubled or out of order, and every send that was
refused is taken when it is repeated."""

import asyncio
import collections
import itertools
import json
import re
import subprocess

from lib.checked import BUILD, ROOT, WAIT_S
from lib.corpus import CORPUS, texts
from lib.device import Closed, Device, Refused, people
from lib.server import Cluster, until
from lib.waiting import soon
from test_cluster import TROUBLE, Sender

SHARDS = 6
SENDERS = 6
READERS = 3
WINDOW = 32         # sends of a device that may be open at one time (docs/reference/protocol.md)
BACKOFF_S = 0.05
# More than this much unread on average and senders wait: a mailbox has an end, and
# what is measured is the story, not how far behind this process reads.
UNREAD = 4000
PATIENCE_S = 2 * WAIT_S     # of one send, over all its tries
# No repetition makes these right.
FINAL = {"bad-request", "unknown-recipient", "seq-conflict", "settled", "clock",
         "too-large", "forbidden"}


def kind(why):
    if isinstance(why, Refused):
        return why.name
    if isinstance(why, Closed):
        return f"closed {why.code}"
    return type(why).__name__


class Writer(Sender):
    """As many sends open as the protocol allows, to all the readers."""

    def __init__(self, cluster, device, readers, corpus, held):
        super().__init__(cluster, device, None)
        self.readers = readers
        self.corpus = corpus
        self.held = held            # true while readers are too far behind
        self.acks = collections.defaultdict(list)   # reader -> [(lamport, mid, text)]

    async def deliver(self, sends):
        """All of them, in order; each refusal is counted, and has to pass."""
        loop = asyncio.get_running_loop()
        begun, seen = loop.time(), len(self.whys)
        while sends:
            if not self.device.reader or self.device.closed:
                await self.device.vanish()
                await asyncio.wait_for(self.connected(), PATIENCE_S)
            answers = await asyncio.gather(*[self.device.repeat(s) for s in sends],
                                           return_exceptions=True)
            left = []
            for send, answer in zip(sends, answers):
                if isinstance(answer, dict):
                    self.dups += bool(answer.get("dup"))
                    self.acked.append((answer["lamport"], send["body"]))
                    self.acks[send["to"]].append(
                        (answer["lamport"], send["mid"], send["body"]))
                elif isinstance(answer, TROUBLE):
                    assert kind(answer) not in FINAL, answer
                    left.append(send)
                    self.whys.append(answer)
                else:
                    raise answer
            sends = left
            if left:
                self.retries += len(left)
                whys = collections.Counter(map(kind, self.whys[seen:]))
                assert loop.time() - begun < PATIENCE_S, (len(left), whys)
                await asyncio.sleep(BACKOFF_S)

    async def go(self, batch=WINDOW):
        turns = itertools.cycle(self.readers)
        while not self.stopped:
            await soon(lambda: self.stopped or not self.held(), "readers that keep up",
                       PATIENCE_S)
            await self.deliver([self.device.compose(to.account, next(self.corpus))
                                for to in itertools.islice(turns, batch)])
        await self.device.close()


class Reader(Device):
    """Is there, reads and acknowledges; comes back where a node has gone."""

    wrong = None
    backs = 0
    stopped = False

    async def _on(self, name, frame):
        if name == "deliver":
            # One that came before is dropped (docs/reference/protocol.md), and is the same one.
            had = self.inbox.get(frame["n"])
            if had and any(had.get(f) != frame.get(f)
                           for f in ("from", "mid", "lamport", "body")):
                self.wrong = self.wrong or (had, frame)
            if not had and frame["n"] != self.cursor + 1:
                self.wrong = self.wrong or (self.cursor, frame)
        await super()._on(name, frame)

    async def stay(self, cluster):
        sender = Sender(cluster, self, None)    # knows how to come back
        while not self.stopped:
            await sender.connected()
            before = self.cursor
            assert self.welcome["resumed"] or not self.backs, self.welcome
            self.backs += 1
            async with self.changed:
                await self.changed.wait_for(lambda: self.closed or self.stopped)
            assert self.cursor >= before
            if not self.stopped:
                await self.vanish()
                await asyncio.sleep(BACKOFF_S)

    async def all(self, n):
        """Until n are here, over however many connections."""
        await soon(lambda: (self.cursor or 0) >= n or self.task.done(), f"{n} read",
                   PATIENCE_S)
        if (self.cursor or 0) < n:
            await self.task
        self.stopped = True
        async with self.changed:
            self.changed.notify_all()
        await self.task
        await self.close()


def assert_the_same(writers, reader):
    """What was acknowledged is what was read, once, in each writer's order."""
    assert not reader.wrong, reader.wrong
    assert sorted(reader.inbox) == list(range(1, len(reader.inbox) + 1))
    read = collections.defaultdict(list)
    for n in sorted(reader.inbox):
        r = reader.inbox[n]
        read[r["from"]].append((r["lamport"], r["mid"], r["body"]))
    for w in writers:
        mine = read.pop(w.device.account, [])
        # The first difference is worth more than two long lists.
        for i, (got, want) in enumerate(zip(mine, w.acks[reader.account])):
            assert got == want, i
        assert len(mine) == len(w.acks[reader.account])
        lamports = [lamport for lamport, *_ in mine]
        assert lamports == sorted(set(lamports))
    assert not read


# ---- the story --------------------------------------------------------------------

def commands():
    """[(on node or None, command, what to wait for)] of docs/operations/maintenance.md."""
    text = (ROOT / "docs/operations/maintenance.md").read_text()
    block = text.split("## Worked example\n", 1)[1].split("```")[1]
    for line in block.splitlines():
        if not line or line.startswith("#"):
            continue
        match = re.fullmatch(r"(?:node-(\d+))?\$ (.*?)(?: +# until (.*))?", line)
        assert match, f"no command: {line}"
        on, command, awaited = match.groups()
        yield on and int(on), command, awaited


class Operator:
    """Types the commands, each where it is to be typed."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.gone = set()       # killed for good

    def ctl(self, on, *args):
        node = self.cluster.nodes[on] if on else \
            next(n for n in self.cluster.running() if n.admin("status")["ready"])
        p = subprocess.run([BUILD / "quipuctl", "--socket", node.data / "admin.sock",
                            *map(str, args)],
                           capture_output=True, text=True, timeout=4 * WAIT_S)
        assert p.returncode == 0, (args, p.stdout + p.stderr)
        return p.stdout

    def nodes(self):
        return {n["id"]: n for n in json.loads(self.ctl(None, "--json", "node", "list"))
                ["nodes"]}

    def settled(self, ids):
        """Those nodes are the cluster: all are up, hold about as much as each other,
        and every shard has its three voters and no one else."""
        def so():
            nodes = self.nodes()
            if sorted(nodes) != ids or not all(n["up"] for n in nodes.values()):
                return False
            held = [n["replicas"] for n in nodes.values()]
            return sum(held) == min(3, len(ids)) * SHARDS and max(held) - min(held) <= 2
        until(so, f"a cluster of {ids}", 4 * WAIT_S)

    def quipuctl(self, on, args, awaited):
        args = [self.cluster.peer_address(int(m.group(1)))
                if (m := re.fullmatch(r"10\.0\.0\.(\d+):9081", a)) else a for a in args]
        self.ctl(on, *args)
        if awaited and args == ["node", "list"]:
            self.settled(list(map(int, awaited.split())))
        elif awaited:
            name, value = awaited.split()
            until(lambda: self.cluster.nodes[on].admin(args[0])[name] == int(value),
                  f"node {on}: {awaited}")

    def quipud(self, on, args):
        assert args[:2] == ["--config", "quipud.conf"]
        if args[2:] == ["--join"]:
            self.cluster.joiner(on).start(wait=False)
            until(lambda: self.nodes()[on]["up"], f"node {on} to be there")
        else:
            assert not args[2:]
            self.cluster.nodes[on].start()

    def type(self, on, command, awaited):
        program, *args = command.split()
        if program == "quipuctl":
            self.quipuctl(on, args, awaited)
        elif program == "quipud":
            self.quipud(on, args)
        elif command == "kill -TERM quipud":
            self.cluster.nodes[on].stop()
        elif command == "kill -KILL quipud":
            self.cluster.nodes[on].kill()
        else:
            raise AssertionError(f"what is {command}?")


def story(cluster, said):
    operator = Operator(cluster)
    for on, command, awaited in commands():
        operator.type(on, command, awaited)
        if command.startswith("quipuctl node list"):
            said(awaited)


def test_years_of_a_cluster(capsys):
    async def run(cluster):
        made = [d for (d,) in people(cluster.any(), SENDERS + READERS)]
        readers = [Reader(d.account, d.number, d.token) for d in made[SENDERS:]]
        corpus = itertools.cycle(texts())

        def held():
            acked = sum(len(w.acked) for w in writers)
            return acked - sum(r.cursor or 0 for r in readers) > UNREAD
        writers = [Writer(cluster, d, readers, corpus, held) for d in made[:SENDERS]]

        def kinds():
            return dict(collections.Counter(kind(y) for w in writers for y in w.whys))

        def said(what):
            with capsys.disabled():
                print(f"\n  {what}: {sum(len(w.acked) for w in writers)} acked, "
                      f"{sum(len(r.inbox) for r in readers)} read, again for {kinds()}",
                      end="")
        if not CORPUS.exists():
            said(f"{CORPUS} is absent, made up texts")
        for r in readers:
            r.task = asyncio.ensure_future(r.stay(cluster))
        for w in writers:
            w.start(WINDOW)
        for w in writers:
            await w.more(20)
        await asyncio.to_thread(story, cluster, said)
        for w in writers:
            await w.more(20)
        for w in writers:
            await w.finish()
        for r in readers:
            await r.all(sum(len(w.acks[r.account]) for w in writers))
        said("the end")
        for r in readers:
            assert_the_same(writers, r)

    with Cluster(1, shards=SHARDS) as cluster:
        asyncio.run(asyncio.wait_for(run(cluster), 40 * WAIT_S))
