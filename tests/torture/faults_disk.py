"""Disk faults, clock faults and leadership transfers."""

import os
import time

from support.server import AdminError
from torture.faults import Fault, sample_nodes
from torture.node import NoResponse


class DiskFull(Fault):
    """Fills the disk with unrelated files. This takes two steps, because the node must detect
    the disk pressure before its reserve is used up."""

    kind = "disk full"
    duration_s = (3.0, 6.0)
    FIRST_FREE, SECOND_FREE = 40 << 20, 6 << 20     # bytes left free after each step

    def begin(self):
        for node in self.nodes:
            self._fill(node, self.FIRST_FREE, "first")
        self.run.wait_until(self._is_readonly, 10)
        for node in self.nodes:
            self._fill(node, self.SECOND_FREE, "second")

    def _is_readonly(self):
        for node in self.nodes:
            try:
                if node.admin("status")["disk"]["level"] != "readonly":
                    return False
            except (NoResponse, AdminError):
                return True     # a concurrent fault has stopped the node
        return True

    def _path(self, node, name):
        return node.disk.path / f"filler-{name}"

    def _fill(self, node, left, name):
        size = node.disk.free() - left
        if size > 0:
            fd = os.open(self._path(node, name), os.O_CREAT | os.O_WRONLY)
            try:
                os.posix_fallocate(fd, 0, size)
            finally:
                os.close(fd)

    def end(self):
        for node in self.nodes:
            for name in ("first", "second"):
                self._path(node, name).unlink(missing_ok=True)
            # Sync the deletion, or a later power cut could bring the files back.
            fd = os.open(node.disk.path, os.O_RDONLY | os.O_DIRECTORY)
            try:
                os.fsync(fd)
            finally:
                os.close(fd)


class DiskFullMajority(DiskFull):
    kind = "disk full majority"
    weight = 0.5

    def choose_nodes(self):
        return sample_nodes(self.rng, self.run.nodes, len(self.run.nodes) // 2 + 1)


class SlowDisk(Fault):
    kind = "slow disk"
    duration_s = (2.0, 6.0)

    def choose_nodes(self):
        self.ms = self.rng.choice((30, 100, 300, 1000))
        return super().choose_nodes()

    @property
    def detail(self):
        return f"each sync is delayed by {self.ms} ms"

    def begin(self):
        self.node.control["sync_delay_ms"] = self.ms

    def end(self):
        self.node.control["sync_delay_ms"] = 0


class Eio(Fault):
    """Makes one system call fail with EIO. The node must exit promptly with STATUS."""

    duration_s = (0.2, 2.0)
    field = None
    STATUS = 3
    CALL_TIMEOUT_S = 20.0   # for the node to reach the failing call
    EXIT_TIMEOUT_S = 5.0    # the guarantee is one second; the rest allows for a busy machine

    def choose_nodes(self):
        self.after = self.rng.randint(1, 40)
        return super().choose_nodes()

    @property
    def detail(self):
        return f"call {self.after} from now"

    def begin(self):
        node = self.node
        self.code = self.kept_running = None
        self.run.expected_dead.add(node.n)
        before = node.control["failed"]
        node.control[self.field] = self.after
        self.failed = self.run.wait_until(
            lambda: node.control["failed"] > before or not node.up, self.CALL_TIMEOUT_S)
        if self.failed:
            began = time.monotonic()
            self.kept_running = not self.run.wait_until(lambda: not node.up, self.EXIT_TIMEOUT_S)
            self.took = time.monotonic() - began
        node.control[self.field] = 0
        if self.failed and not self.kept_running:
            self.code = node.reap()
        self.run.expected_dead.discard(node.n)

    def verify(self):
        if not self.failed:
            return None     # the node never reached the failing call
        if self.kept_running:
            return f"node {self.node.n} kept running after EIO"
        if self.code != self.STATUS:
            return f"node {self.node.n} exited with status {self.code} after EIO"
        return None


class EioWrite(Eio):
    kind = "EIO on write"
    field = "fail_write"


class EioSync(Eio):
    kind = "EIO on sync"
    field = "fail_sync"


class ClockStep(Fault):
    kind = "clock step"
    duration_s = (1.0, 6.0)

    def choose_nodes(self):
        self.ms = self.rng.choice((-1, 1)) * self.rng.choice(
            (700, 5000, 60000, 600000, 3500000))
        return sample_nodes(self.rng, self.run.nodes, self.rng.choice((1, 1, 2)))

    @property
    def detail(self):
        return f"{self.ms / 1000:+.1f} s"

    def begin(self):
        for node in self.nodes:
            node.control["clock_ms"] = self.ms

    def end(self):
        for node in self.nodes:
            node.control["clock_ms"] = 0


class ClockLeap(ClockStep):
    """One wall clock is wrong by days or years, for longer than a media collection period.
    If an object is deleted early, the final media check fails too."""

    kind = "clock leap"
    duration_s = (4.0, 7.0)
    DAY_MS = 86400 * 1000

    def choose_nodes(self):
        days = self.rng.choice((-1, 1)) * self.rng.choice((3, 40, 400, 7300))
        self.ms = days * self.DAY_MS
        self.error_ms = 0
        return sample_nodes(self.rng, self.run.nodes, 1)

    @property
    def detail(self):
        return f"{self.ms // self.DAY_MS:+} days"

    def end(self):
        try:
            self.error_ms = self.node.admin("clock")["expiry_ms"] - time.time() * 1000
        except (NoResponse, AdminError):
            pass    # a concurrent fault has stopped the node
        super().end()

    def verify(self):
        if self.error_ms > self.DAY_MS:
            return f"node {self.node.n} expires data {self.error_ms / 1000:.0f} s early"
        return None


class Transfers(Fault):
    kind = "leader transfers"
    duration_s = (0.5, 2.0)

    def choose_nodes(self):
        return []

    def begin(self):
        self.moved = 0
        for shard in range(self.run.shards):
            target = self.rng.choice(self.run.nodes)
            for node in self.run.nodes:
                try:
                    node.admin("transfer", shard=shard, to=target.n)
                    self.moved += 1
                    break
                except (NoResponse, AdminError):
                    continue    # this node is not the leader, or is already the target

    def end(self):
        pass


ALL = [DiskFull, DiskFullMajority, SlowDisk, EioWrite, EioSync, ClockStep, ClockLeap,
       Transfers]
