"""Faults of what is on a disk, done while its node is stopped: a write that was torn, a
promise that a disk forgot, bits that flipped, files that are gone.

Where something promised is taken from one node (`damage`), the others have everything
before it happens and nothing else befalls the cluster until that node has it again.
"""

import os
import struct
import time

from faults import Fault
from testbed import address
from lib import certs
from node import AdminError, Silent

PAGE = 4096
JOURNAL_HEADER = 20480


def has_verb(run, verb):
    """Whether this build knows an admin verb."""
    for node in run.nodes:
        try:
            node.ask(verb)
            return True
        except AdminError as e:
            return "unknown command" not in str(e)
        except Silent:
            continue
    return False


def counts(run, name):
    """Whether this build has a metric of that name."""
    for node in run.nodes:
        try:
            return name in node.ask("stats")["stats"]
        except (AdminError, Silent):
            continue
    return False


def last_group(data):
    """(path, begin, end) of the journal's newest group; docs/reference/disk-format.md."""
    best = None
    for path in sorted((data / "journal").glob("*.jnl")):
        raw = path.read_bytes()
        use = raw[16:24]
        for at in range(JOURNAL_HEADER, len(raw) - 40, PAGE):
            if raw[at:at + 4] != b"QJG1" or raw[at + 8:at + 16] != use:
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
    """(begin, end) of the values in the leaf pages that LMDB's newer root leads to."""
    metas = [at for at in (0, PAGE) if raw[at + 16:at + 20] == b"\xde\xc0\xef\xbe"]
    if not metas:
        return []
    newest = max(metas, key=lambda at: struct.unpack_from("<Q", raw, at + 144)[0])
    pages, found = [struct.unpack_from("<Q", raw, newest + 128)[0]], []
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
                found.append((node + 8 + klen, node + 8 + klen + (lo | hi << 16)))
    return found


class OnDisk(Fault):
    """Stops the node as a power cut does, then does `harm` to its files."""

    hold = (0.1, 1.0)
    alone = True

    def draw(self):
        self.what = ""
        return super().draw()

    @property
    def detail(self):
        return self.what

    def begin(self):
        node = self.node
        node.cut_power()
        node.mount_again()
        if self.damage:
            self.run.until(lambda: self.run.watch.others_have_all(node.n), 60)
        self.what = self.harm(node.data) or "nothing was there"

    def harm(self, data):
        raise NotImplementedError

    def pick(self, files):
        files = sorted(files)
        return self.dice.choice(files) if files else None

    def flip(self, path, first=0, end=None):
        size = path.stat().st_size if end is None else end
        if size <= first:
            return None
        at = self.dice.randrange(first, size)
        with open(path, "rb") as f:
            f.seek(at)
            byte = f.read(1)[0]
        bit = 1 << self.dice.randrange(8)
        overwrite(path, at, bytes([byte ^ bit]))
        return f"bit {bit:#x} of byte {at} of {path.relative_to(self.node.data)}"


class TornTail(OnDisk):
    """What a write leaves that the power cut in the middle: nobody was told of it."""

    kind = "torn journal tail"

    def harm(self, data):
        found = last_group(data)
        if not found:
            return None
        path, _, end = found
        at = -(-end // PAGE) * PAGE
        size = min(self.dice.randrange(512, 5 * PAGE, 512), path.stat().st_size - at)
        if size <= 0:
            return None
        junk = self.dice.randbytes(size)
        if self.dice.random() < 0.5:
            junk = (b"QJG1" + junk)[:size]
        overwrite(path, at, junk)
        return f"{size} bytes of {path.name} from {at}"


class LostTail(OnDisk):
    """The last group, which was promised: zeros now."""

    kind = "lost journal tail"
    damage = True

    def harm(self, data):
        found = last_group(data)
        if not found:
            return None
        path, begin, end = found
        begin = max(begin, end - self.dice.choice((16, 512, 4096)))
        overwrite(path, begin, bytes(end - begin))
        return f"{end - begin} bytes of {path.name} from {begin}"


class MetaRot(OnDisk):
    """One of the two copies of node.meta: rotten or gone."""

    kind = "node.meta rot"

    def harm(self, data):
        path = data / self.dice.choice(("node.meta", "node.meta.2"))
        if self.dice.random() < 0.5:
            path.unlink()
            return f"{path.name} is gone"
        return self.flip(path)


class IndexRot(OnDisk):
    """An index is made again from its segment."""

    kind = "index rot"

    def harm(self, data):
        path = self.pick(data.glob("shards/*/seg/*.idx"))
        if not path:
            return None
        if self.dice.random() < 0.3:
            path.unlink()
            return f"{path.relative_to(data)} is gone"
        return self.flip(path)


class Repaired(OnDisk):
    """Damage that peers have to cure, within REPAIR_S from the start of the node on."""

    damage = True
    REPAIR_S = 60.0
    verb = None             # which looks for damage that nobody reads

    @classmethod
    def lacks(cls, run):
        if not counts(run, "repairs"):
            return "not yet cured by the product: it finds and names it, and stays without"
        if cls.verb and not has_verb(run, cls.verb):
            return f"not yet found by the product: no verb {cls.verb}"
        return None

    def begin(self):
        self.path = self.rotten = None
        super().begin()

    def harm(self, data):
        path = self.pick(self.files(data))
        if not path:
            return None
        self.path, what = path, self.spoil(path)
        self.rotten = path.read_bytes() if path.exists() else None
        return what

    def files(self, data):
        raise NotImplementedError

    def spoil(self, path):
        return self.flip(path)

    def _cured(self):
        """The file is another one now, or its folder is not in force any more."""
        try:
            if self.path.read_bytes() != self.rotten:
                return True
        except OSError:
            if self.rotten is not None:
                return True
        parts = self.path.relative_to(self.node.data).parts
        if parts[0] != "shards":
            return False
        shard, incarnation = parts[1].rsplit("-", 1)
        return any(int(d.name.rsplit("-", 1)[1]) > int(incarnation)
                   for d in (self.node.data / "shards").glob(f"{shard}-*")
                   if d.name.rsplit("-", 1)[1].isdigit())

    def verdict(self):
        if not self.path:
            return None
        began, asked = self.node.started, 0.0
        # Whole, and not because nobody has looked yet.
        while not self.run.until(
                lambda: self._cured() and self.run.watch.whole(began), 3.0):
            now = time.monotonic()
            if now - began > self.REPAIR_S:
                return (f"node {self.node.n} is not repaired {self.REPAIR_S:.0f} s "
                        f"after {self.what}: {self.run.watch.lagging() or 'not noticed'}")
            if self.verb and now - asked > 10.0:
                asked = now
                try:
                    self.node.ask(self.verb)
                except (AdminError, Silent):
                    pass    # not ready yet
        self.repaired = max(0.0, (self.run.watch.whole(began) or time.monotonic()) - began)
        return None


class SegmentRot(Repaired):
    kind = "segment rot"
    verb = "scrub"

    def files(self, data):
        return data.glob("shards/*/seg/*.seg")


class StateRot(Repaired):
    kind = "state rot"
    verb = "scrub"

    def files(self, data):
        return data.glob("shards/*/state.mdb")

    def spoil(self, path):
        # What no row lies in is no damage, and nobody finds it.
        spots = row_values(path.read_bytes())
        return self.flip(path, *self.dice.choice(spots)) if spots else self.flip(path)


class LostFile(Repaired):
    kind = "lost directory entry"

    def files(self, data):
        return [*data.glob("shards/*/seg/*.seg"),
                *data.glob("shards/*/state.mdb")]

    def spoil(self, path):
        path.unlink()
        return f"{path.relative_to(self.node.data)} is gone"


class JournalRot(Repaired):
    """Promises may be lost: the others replace those replicas, and the new ones vote."""

    kind = "journal rot"

    def _cured(self):
        return self.run.watch.voters_are(self.run.nodes)

    def files(self, data):
        found = last_group(data)
        return [found[0]] if found else []

    def spoil(self, path):
        return self.flip(path, JOURNAL_HEADER, last_group(self.node.data)[1])


class NewCertificate(Fault):
    """A node and its gateway get new certificates and read them without a stop."""

    kind = "certificate change"
    hold = (0.2, 1.0)

    @classmethod
    def lacks(cls, run):
        return None if has_verb(run, "reload") else "no verb reload"

    def begin(self):
        n, where = self.node.n, self.run.ground
        certs.leaf(where, f"node-{n}", f"node-{n}.torture.quipu")
        certs.leaf(where, f"gateway-{n}", f"gateway-{n}", addresses=[address(n)])
        self.refused = None
        try:
            self.node.ask("reload")
        except AdminError as e:
            self.refused = str(e)
        except Silent:
            pass    # its pair has it down: the next start reads them

    def verdict(self):
        return self.refused and f"node {self.node.n}: reload: {self.refused}"


ALL = [TornTail, LostTail, MetaRot, IndexRot, SegmentRot, StateRot, JournalRot,
       LostFile, NewCertificate]
