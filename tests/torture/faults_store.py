"""Faults of the media store's file system, which all nodes share. Messaging must continue."""

import errno
import os

from support.waiting import until
from torture.faults import Fault


class StoreFull(Fault):
    kind = "media store full"
    duration_s = (3.0, 6.0)

    def choose_nodes(self):
        return []

    @property
    def path(self):
        return self.run.store.path / "filler"

    def begin(self):
        fd = os.open(self.path, os.O_CREAT | os.O_WRONLY)
        try:
            # Uploads consume space concurrently, so allocate in steps and measure again.
            while (excess := self.run.store.free() - (1 << 20)) > 0:
                os.posix_fallocate(fd, os.fstat(fd).st_size, max(excess // 2, 1 << 16))
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
        finally:
            os.close(fd)

    def end(self):
        self.path.unlink(missing_ok=True)


class StoreEio(Fault):
    """Makes occasional media writes and syncs fail on one node. This may interrupt an upload
    but must have no other effect."""

    kind = "media store EIO"
    duration_s = (3.0, 6.0)

    def begin(self):
        for _ in range(8):
            self.node.control["fail_store"] = self.rng.randint(1, 12)
            self.run.sleep(0.3)

    def end(self):
        self.node.control["fail_store"] = 0


class StorePowerCut(Fault):
    """Cuts the power of the media store only. The nodes keep running without it, and are
    restarted when it is mounted again (docs/internals/media.md, Failure handling)."""

    kind = "media store power cut"
    weight = 0.5
    duration_s = (2.0, 5.0)
    exclusive = True

    def choose_nodes(self):
        return list(self.run.nodes)

    def begin(self):
        # A stopped thread has no fsync in progress (see Disk.cut()).
        for node in self.nodes:
            node.pause()
        until(lambda: all(node.is_stopped() for node in self.nodes), "the nodes to stop")
        self.run.store.cut()
        for node in self.nodes:
            node.resume()

    def end(self):
        self.codes = {node.n: node.stop() for node in self.nodes}
        self.run.store.unmount()
        self.run.store.mount()
        super().end()

    def verify(self):
        failures = {n: code for n, code in self.codes.items() if code != 0}
        return f"exit status on SIGTERM, by node: {failures}" if failures else None


ALL = [StoreFull, StoreEio, StorePowerCut]
