"""Faults of the file system that all nodes share for what people send: the log goes on."""

import os

from faults import Fault


class StoreFull(Fault):
    kind = "files' disk full"
    hold = (3.0, 6.0)

    def draw(self):
        return []

    @property
    def path(self):
        return self.run.store.path / "filler"

    def begin(self):
        fd = os.open(self.path, os.O_CREAT | os.O_WRONLY)
        try:
            os.posix_fallocate(fd, 0, max(1, self.run.store.free() - (1 << 20)))
        finally:
            os.close(fd)

    def end(self):
        self.path.unlink(missing_ok=True)


class StoreEio(Fault):
    """Now and then a write or a sync fails on one node: an upload is broken off, no more."""

    kind = "EIO on files"
    hold = (3.0, 6.0)

    def begin(self):
        for _ in range(8):
            self.node.control["fail_store"] = self.dice.randint(1, 12)
            self.run.hold(0.3)

    def end(self):
        self.node.control["fail_store"] = 0


class StoreLost(Fault):
    """Its machine loses power: nodes go on without files, and have to be told when it is
    there again (docs/internals/media.md, What dies when)."""

    kind = "files' power cut"
    weight = 0.5
    hold = (2.0, 5.0)
    alone = True

    def draw(self):
        return list(self.run.nodes)

    def begin(self):
        self.run.store.cut()

    def end(self):
        self.codes = {node.n: node.stop() for node in self.nodes}
        self.run.store.unmount()
        self.run.store.mount()
        super().end()

    def verdict(self):
        wrong = {n: code for n, code in self.codes.items() if code != 0}
        return f"SIGTERM ended with {wrong}" if wrong else None


ALL = [StoreFull, StoreEio, StoreLost]
