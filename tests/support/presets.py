"""Nodes and clusters with the settings that several test files need."""

import contextlib
import os

from support.api.keyring import b64
from support.server import Cluster, Node

SMALL = ["shards.count=2", "journal.file_size=4MiB", "store.segment_size=1MiB",
         "audit.checkpoint_interval=50ms"]
FAST_PUSH = ["push.grace=100ms", "push.min_interval=1s"]
FAST_RETENTION = ["shards.count=1", "store.segment_size=64KiB", "checkpoint.age=1s",
            "journal.file_size=1MiB", "journal.max=8MiB", "journal.queue=2MiB",
            "journal.purge_delay=1s",
            "retain.period=1s", "retain.rate=64MiB",
            "retain.roll_age=1s"]
TIERED = [*FAST_RETENTION, "tier.age=1s", "audit.checkpoint_interval=20ms", "audit.read_rate=0"]


@contextlib.contextmanager
def running(data, settings=(), wrap=()):
    node = Node(data, [*SMALL, *settings], wrap=wrap)
    try:
        yield node.start()
    finally:
        node.finish()


def log_nodes(n=3, settings=()):
    cluster = Cluster(n, ["node.roles=log", *FAST_PUSH, *settings])
    for name in ("push-address.key", "number.key"):
        (cluster.dir / name).touch(0o600)
        (cluster.dir / name).write_text(b64(os.urandom(32)))
    return cluster
