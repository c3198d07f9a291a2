"""Faults that corrupt a stopped node's files (torn writes, lost writes, bit flips and deleted
files), and certificate rotation.

A fault that destroys durable data (`loses_data`) waits until the other nodes are caught up. No
other fault is injected until the node has been repaired.
"""

import os
import shutil
import struct
import time

from support import certs
from support.server import AdminError
from torture import testbed
from torture.faults import Fault, cut_power
from torture.node import NoResponse
from torture.testbed import address

PAGE = 4096
JOURNAL_HEADER = 20480


def has_command(run, command):
    """Returns whether this build supports an admin command."""
    for node in run.nodes:
        try:
            node.admin(command)
            return True
        except AdminError as e:
            return "unknown command" not in str(e)
        except NoResponse:
            continue
    return False


def has_metric(run, name):
    """Returns whether this build exports a metric."""
    for node in run.nodes:
        try:
            return name in node.admin("stats")["stats"]
        except (AdminError, NoResponse):
            continue
    return False


def last_batch(data):
    """Returns (path, begin, end) of the journal's newest commit batch.
    The format is in docs/reference/disk-format.md."""
    best = None
    for path in sorted((data / "journal").glob("*.jnl")):
        raw = path.read_bytes()
        use_id = raw[16:24]
        for at in range(JOURNAL_HEADER, len(raw) - 40, PAGE):
            if raw[at:at + 4] != b"QJG1" or raw[at + 8:at + 16] != use_id:
                continue
            number, length = struct.unpack_from("<QI", raw, at + 16)
            if at + length <= len(raw) and (not best or number > best[0]):
                best = (number, path, at, at + length)
    return best[1:] if best else None


def overwrite(path, at, data):
    with open(path, "r+b") as f:
        f.seek(at)
        f.write(data)
        f.flush()
        os.fsync(f.fileno())


def row_values(raw):
    """Returns (begin, end) of each value in the leaf pages under LMDB's newest root."""
    metas = [at for at in (0, PAGE) if raw[at + 16:at + 20] == b"\xde\xc0\xef\xbe"]
    if not metas:
        return []
    newest = max(metas, key=lambda at: struct.unpack_from("<Q", raw, at + 144)[0])
    pages, ranges = [struct.unpack_from("<Q", raw, newest + 128)[0]], []
    while pages:
        page = pages.pop() * PAGE
        if page + PAGE > len(raw):
            continue
        kind, lower = struct.unpack_from("<HH", raw, page + 10)
        for i in range((lower - 16) // 2):
            node = page + struct.unpack_from("<H", raw, page + 16 + 2 * i)[0]
            lo, hi, flags, klen = struct.unpack_from("<HHHH", raw, node)
            if kind & 1:
                pages.append(lo | hi << 16 | flags << 32)
            elif kind & 2 and not flags:
                ranges.append((node + 8 + klen, node + 8 + klen + (lo | hi << 16)))
    return ranges


class FileCorruption(Fault):
    """Cuts a node's power, then calls corrupt() on its data directory."""

    duration_s = (0.1, 1.0)
    exclusive = True

    def choose_nodes(self):
        self.description = ""
        return super().choose_nodes()

    @property
    def detail(self):
        return self.description

    def begin(self):
        node = self.node
        cut_power([node])
        node.remount()
        if self.loses_data:
            self.run.wait_until(lambda: self.run.monitor.others_caught_up(node.n), 60)
        self.description = self.corrupt(node.data) or "nothing to corrupt"

    def corrupt(self, data):
        raise NotImplementedError

    def pick(self, files):
        files = sorted(files)
        return self.rng.choice(files) if files else None

    def flip_bit(self, path, first=0, end=None):
        size = path.stat().st_size if end is None else end
        if size <= first:
            return None
        at = self.rng.randrange(first, size)
        with open(path, "rb") as f:
            f.seek(at)
            byte = f.read(1)[0]
        bit = 1 << self.rng.randrange(8)
        overwrite(path, at, bytes([byte ^ bit]))
        return f"bit {bit:#x} of byte {at} of {path.relative_to(self.node.data)}"


class TornTail(FileCorruption):
    """Appends a partial write to the journal. No acknowledged data is affected."""

    kind = "torn journal tail"

    def corrupt(self, data):
        batch = last_batch(data)
        if not batch:
            return None
        path, _, end = batch
        at = -(-end // PAGE) * PAGE
        size = min(self.rng.randrange(512, 5 * PAGE, 512), path.stat().st_size - at)
        if size <= 0:
            return None
        junk = self.rng.randbytes(size)
        if self.rng.random() < 0.5:
            junk = (b"QJG1" + junk)[:size]
        overwrite(path, at, junk)
        return f"{size} bytes of {path.name} from {at}"


class LostTail(FileCorruption):
    """Zeroes the end of the last commit batch, which was already durable."""

    kind = "lost journal tail"
    loses_data = True

    def corrupt(self, data):
        batch = last_batch(data)
        if not batch:
            return None
        path, begin, end = batch
        begin = max(begin, end - self.rng.choice((16, 512, 4096)))
        overwrite(path, begin, bytes(end - begin))
        return f"{end - begin} bytes of {path.name} from {begin}"


class MetaCorruption(FileCorruption):
    """Corrupts or deletes one of the two copies of node.meta."""

    kind = "node.meta corruption"

    def corrupt(self, data):
        path = data / self.rng.choice(("node.meta", "node.meta.2"))
        if self.rng.random() < 0.5:
            path.unlink()
            return f"deleted {path.name}"
        return self.flip_bit(path)


class IndexCorruption(FileCorruption):
    """Corrupts or deletes an index file, which the node must rebuild from its segment."""

    kind = "index corruption"

    def corrupt(self, data):
        path = self.pick(data.glob("shards/*/seg/*.idx"))
        if not path:
            return None
        if self.rng.random() < 0.3:
            path.unlink()
            return f"deleted {path.relative_to(data)}"
        return self.flip_bit(path)


class RepairableCorruption(FileCorruption):
    """Corruption that must be repaired from peers within REPAIR_S of the node's restart."""

    loses_data = True
    REPAIR_S = 60.0
    command = None          # admin command that detects corruption in files that are not read

    @classmethod
    def skip_reason(cls, run):
        if not has_metric(run, "repairs"):
            return "this build does not repair corruption"
        if cls.command and not has_command(run, cls.command):
            return f"this build has no {cls.command} command"
        return None

    def begin(self):
        self.path = self.corrupted_bytes = None
        super().begin()

    def corrupt(self, data):
        path = self.pick(self.files(data))
        if not path:
            return None
        self.path, description = path, self.corrupt_file(path)
        self.corrupted_bytes = path.read_bytes() if path.exists() else None
        return description

    def files(self, data):
        raise NotImplementedError

    def corrupt_file(self, path):
        return self.flip_bit(path)

    def _is_repaired(self):
        """Returns whether the file was replaced, or its replica has a newer generation."""
        try:
            if self.path.read_bytes() != self.corrupted_bytes:
                return True
        except OSError:
            if self.corrupted_bytes is not None:
                return True
        parts = self.path.relative_to(self.node.data).parts
        if parts[0] != "shards":
            return False
        shard, generation = parts[1].rsplit("-", 1)
        return any(int(d.name.rsplit("-", 1)[1]) > int(generation)
                   for d in (self.node.data / "shards").glob(f"{shard}-*")
                   if d.name.rsplit("-", 1)[1].isdigit())

    def shard(self):
        return int(self.path.relative_to(self.node.data).parts[1].split("-")[0])

    def verify(self):
        if not self.path:
            return None
        began, last_request = self.node.started, 0.0
        # Being caught up is not enough: the node may not have detected the corruption yet.
        while not self.run.wait_until(
                lambda: self._is_repaired() and self.run.monitor.caught_up_at(began), 3.0):
            now = time.monotonic()
            if now - began > self.REPAIR_S:
                return (f"node {self.node.n} was not repaired within {self.REPAIR_S:.0f} s "
                        f"({self.description}): "
                        f"{self.run.monitor.describe_lag() or 'not detected'}")
            if self.command and now - last_request > 10.0:
                last_request = now
                try:
                    self.node.admin(self.command, shard=self.shard())
                except (AdminError, NoResponse):
                    pass    # not ready yet
        self.repair_s = max(0.0, (self.run.monitor.caught_up_at(began) or time.monotonic()) - began)
        return None


class SegmentCorruption(RepairableCorruption):
    kind = "segment corruption"
    command = "scrub"

    def files(self, data):
        return data.glob("shards/*/seg/*.seg")


class StateCorruption(RepairableCorruption):
    kind = "state corruption"
    command = "scrub"

    def files(self, data):
        return data.glob("shards/*/state.mdb")

    def corrupt_file(self, path):
        # Flip a bit inside a row. A flip in unused space is harmless and goes undetected.
        ranges = row_values(path.read_bytes())
        self.scrub_requested = False
        return self.flip_bit(path, *self.rng.choice(ranges)) if ranges else self.flip_bit(path)

    def _is_repaired(self):
        """Every checkpoint changes the file, so only a clean scrub shows that the row is gone."""
        shard = int(self.path.parent.name.split("-")[0])
        try:
            if not self.scrub_requested:
                self.node.admin("scrub", shard=shard)
                self.scrub_requested = True
            status, = self.node.admin("scrub", shard=shard, status=True)["shards"]
        except (AdminError, NoResponse, ValueError):    # not ready, or already being repaired
            return not self.path.exists()
        return not self.path.exists() or (
            status["ended_s"] and not (status["pending"] or status["running"] or status["corrupt"]))


class LostFile(RepairableCorruption):
    kind = "lost directory entry"

    def files(self, data):
        return [*data.glob("shards/*/seg/*.seg"),
                *data.glob("shards/*/state.mdb")]

    def corrupt_file(self, path):
        path.unlink()
        return f"deleted {path.relative_to(self.node.data)}"


class JournalCorruption(RepairableCorruption):
    """The node may lose durable Raft state, so its replicas must be replaced by new voters."""

    kind = "journal corruption"

    def _is_repaired(self):
        return self.run.monitor.voters_are(self.run.nodes)

    def files(self, data):
        batch = last_batch(data)
        return [batch[0]] if batch else []

    def corrupt_file(self, path):
        return self.flip_bit(path, JOURNAL_HEADER, last_batch(self.node.data)[1])


class OldDisk(Fault):
    """Copies a node's data directory, lets the node run on, and then returns it to the copy."""

    kind = "old disk"
    duration_s = (0.1, 1.0)
    loses_data = exclusive = True

    def begin(self):
        node, run, copy = self.node, self.run, self.run.work_dir / "old-disk"
        node.kill()
        testbed.run("cp", "-a", str(node.data), str(copy))
        node.start()
        now = time.monotonic()
        run.wait_until(lambda: run.monitor.caught_up_at(now), 180)
        node.kill()
        shutil.rmtree(node.data)
        testbed.run("mv", str(copy), str(node.data))
        testbed.run("sync", "--file-system", str(node.data))

    def is_replaced(self):
        try:
            status = self.node.admin("status")
        except (AdminError, NoResponse):
            return False
        return ("reverted" in status and not status["faulty"] and
                status["present"] == status["shards"] and
                self.run.monitor.voters_are(self.run.nodes))

    def verify(self):
        if not self.run.wait_until(self.is_replaced, 180):
            return f"the replicas on the old disk of node {self.node.n} were not replaced"
        return None


class NewCertificate(Fault):
    """Issues new peer and gateway certificates, which the node loads without a restart."""

    kind = "certificate change"
    duration_s = (0.2, 1.0)

    @classmethod
    def skip_reason(cls, run):
        return None if has_command(run, "reload") else "this build has no reload command"

    def begin(self):
        n, cert_dir = self.node.n, self.run.work_dir
        certs.leaf(cert_dir, f"node-{n}", f"node-{n}.torture.quipu")
        certs.leaf(cert_dir, f"gateway-{n}", f"gateway-{n}", addresses=[address(n)])
        self.error = None
        try:
            self.node.admin("reload")
        except AdminError as e:
            self.error = str(e)
        except NoResponse:
            pass    # a concurrent fault stopped the node; it loads them when it restarts

    def verify(self):
        return self.error and f"node {self.node.n}: reload: {self.error}"


ALL = [TornTail, LostTail, MetaCorruption, IndexCorruption, SegmentCorruption, StateCorruption,
       JournalCorruption, LostFile, OldDisk, NewCertificate]
