"""Reads and writes account bundles (docs/reference/audit-files.md)."""

import struct

from support.audit.msglog import Reader, Record, varbytes, varint


class Page:
    """One record with its proof."""

    def __init__(self, data):
        r = Reader(data)
        self.offset, self.size, _, n_proof, _ = r.unpack("<QQIII")
        self.record, self.proof = Record(r), r.take(32 * n_proof)

    def encode(self):
        record = self.record.encode()
        return (struct.pack("<QQIII", self.offset, self.size, 1, len(self.proof) // 32,
                            len(record)) + record + self.proof)


class Shard:
    def __init__(self, r):
        self.start, self.notes = r.varint(), [r.varbytes() for _ in range(4)]
        self.pages, pages = [], Reader(r.varbytes())
        while pages.left:
            self.pages.append(Page(pages.varbytes()))

    def encode(self):
        pages = b"".join(varbytes(p.encode()) for p in sorted(self.pages, key=lambda p: p.offset))
        return varint(self.start) + b"".join(map(varbytes, [*self.notes, pages]))


class AccountBundle:
    def __init__(self, path):
        r = Reader(path.read_bytes())
        self.prefix = r.take(24)
        self.account, self.since, self.until, self.all = r.unpack("<QQQB")
        self.cut = r.varbytes()
        self.shards = [Shard(r) for _ in range(r.varint())]
        assert not r.left

    def pages(self):
        return [page for shard in self.shards for page in shard.pages]

    def remove(self, page):
        next(shard for shard in self.shards if page in shard.pages).pages.remove(page)

    def write(self, path):
        path.write_bytes(self.prefix +
                         struct.pack("<QQQB", self.account, self.since, self.until, self.all) +
                         varbytes(self.cut) + varint(len(self.shards)) +
                         b"".join(shard.encode() for shard in self.shards))
        return path
