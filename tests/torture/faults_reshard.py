"""Resharding under load: slot moves and shard splits, with an operator whose quipuctl is killed."""

import subprocess
import time

from support.server import AdminError
from torture.faults import Fault, cut_power
from torture.node import NoResponse

SLOTS = 16384


class SlotMove(Fault):
    """Moves a range of slots from all shards to one shard. When the fault ends, quipuctl is killed,
    and repeating its command must complete the work."""

    kind = "slot move"
    duration_s = (1.0, 5.0)
    FINISH_S = 180.0

    def choose_nodes(self):
        self.via = self.rng.choice(self.run.nodes)
        self.command = self.choose_command()
        return []

    def choose_command(self):
        size = self.rng.choice([SLOTS // 16, SLOTS // 4, SLOTS // 2])
        first = self.rng.randrange(SLOTS - size)
        self.slots = range(first, first + size)
        self.target = self.rng.randrange(self.run.shards)
        return ["slots", "move", f"{first}-{self.slots[-1]}", str(self.target), "--all"]

    def is_complete(self, owners):
        return all(owners[slot] == self.target for slot in self.slots)

    @property
    def detail(self):
        return " ".join(self.command)

    def _start(self):
        with open(self.run.directory / "reshard.log", "a") as log:
            self.process = subprocess.Popen(
                [self.run.ctl, "--data", self.via.data, *self.command, "--wait"],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def _kill(self):
        self.process.kill()
        self.process.wait(60)

    def _layout(self, **fields):
        try:
            return self.via.admin("slots", timeout=2, **fields)
        except (AdminError, NoResponse):
            return {}

    def begin(self):
        self.run.latest_reshard = self
        self._start()

    def end(self):
        self._kill()
        super().end()

    def _finished(self):
        status = self.process.poll()
        if status:
            self._start()
        self.owners = status == 0 and self._layout(owners=True).get("owners")
        return self.owners

    def verify(self):
        # The moves of a concurrent fault can take the slots away again. Its killed quipuctl may
        # have one request in flight that is not yet in the queue, which requires a second attempt.
        concurrent = self.run.latest_reshard is not self
        for _ in range(2 if concurrent else 1):
            if concurrent:
                self.run.wait_until(lambda: self._layout().get("unfinished") == 0, self.FINISH_S)
            self._start()
            if not self.run.wait_until(self._finished, self.FINISH_S):
                self._kill()
                return f"{self.detail}: unfinished after {self.FINISH_S:.0f} s; see reshard.log"
            if self.is_complete(self.owners):
                return None
        return f"{self.detail}: wrong slot table"


class PowerCutDuringMove(SlotMove):
    """Cuts the power of a node as soon as a move is under way. The moves are short, so a
    concurrent fault rarely hits one."""

    kind = "power cut during slot move"

    def choose_nodes(self):
        super().choose_nodes()
        self.delay_s = self.rng.uniform(0, 0.1)
        return [self.rng.choice(self.run.nodes)]

    def begin(self):
        super().begin()
        deadline = time.monotonic() + 10
        while (time.monotonic() < deadline and self.process.poll() is None and
               not self._layout().get("unfinished")):
            time.sleep(0.005)
        time.sleep(self.delay_s)
        cut_power([self.node])
        self.node.remount()


class ShardSplit(SlotMove):
    """Adds a shard, until their number has doubled, and gives all shards an even share."""

    kind = "shard split"

    def choose_command(self):
        self.count = min(self.run.shards + 1, 2 * self.run.args.shards)
        return ["shard", "split", "--count", str(self.count)]

    def begin(self):
        self.run.shards = self.count
        super().begin()

    def is_complete(self, owners):
        return all(owners.count(s) - SLOTS // self.count in (0, 1) for s in range(self.count))


ALL = [SlotMove, PowerCutDuringMove, ShardSplit]
