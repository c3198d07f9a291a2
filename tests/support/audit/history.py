"""Builds the history of a cluster in stages, and keeps a bundle and a backup of each stage."""

import os
import shutil
from typing import NamedTuple

from support.api.device import new_accounts
from support.api.group import CREATE, Group, publish_devices
from support.api.traffic import send
from support.audit.forgery import read_bundle
from support.audit.msglog import HAS_SOURCE, MOVED
from support.audit.verify import DELETED, UNCHECKED, VERIFIED, Auditor, restore
from support.programs import ctl, json_lines
from support.server import AdminError
from support.waiting import until

INITIAL_SHARDS = 2
SETTINGS = [f"shards.count={INITIAL_SHARDS}", "store.segment_size=64KiB", "retain.enabled=no",
            "audit.checkpoint_interval=20ms", "audit.read_rate=0"]
ACCEPTED = VERIFIED, DELETED


class Stage(NamedTuple):
    bundle: os.PathLike
    backup: os.PathLike

    def logs(self):
        return read_bundle(self.bundle)[0]

    def cut(self):
        return read_bundle(self.bundle)[1]


class History(Auditor):
    """`stages` has, in this order:

    early, later    two audits of the initial shards
    split           after the slots of shard 1 have moved to an added shard
    lost            with records that the restore then loses
    restored        after a restore from `split`
    compacted       after retention has deleted records and payloads

    Bob and Erin are in shard 1 until the split. Alice, Carol and the group are in shard 0.
    """

    def __init__(self, node, directory):
        super().__init__(node, directory)
        self.stages = {}
        self.alice, self.bob, self.carol, self.erin = map(self._account_in, (0, 1, 0, 1))
        # These fill a segment that can be trimmed.
        for _ in range(2):
            send(node, self.bob, [(self.bob.account, os.urandom(33000))], ttl=1)
        keys = publish_devices(node, [self.alice])
        self.group = until(lambda: self._try_group(keys), "a group in shard 0")
        for name in "early", "later":
            self._talk()
            self._keep(name)
        until(self._try_add_shard, "the added shard")
        ctl(node, "slots", "move", "0-16383", INITIAL_SHARDS, "--from", 1, "--wait")
        self._talk()
        self._keep("split")
        self._talk()
        self._keep("lost")
        restore(self, self.stages["split"].backup)
        self.enroll(node)
        (dave, _), = new_accounts(node, 1, devices=2)
        send(node, dave, [(self.bob.account, b"restored")])
        self._keep("restored")
        node.stop()
        node.set("retain.enabled=yes", "retain.period=1s", "retain.roll_age=1s",
                 "checkpoint.age=1s")
        node.start()
        node.admin("account-erase", account=f"{self.bob.account:016x}")
        until(self._try_compacted, "a trim, and the compaction of moved records")

    def _shard_of(self, key):
        return self.node.admin("account", account=f"{key:016x}")["shard"]

    def _account_in(self, shard):
        def create():
            (device, _), = new_accounts(self.node, 1, devices=2)    # so that a send has a copy
            return self._shard_of(device.account) == shard and device
        return until(create, f"an account in shard {shard}")

    def _try_group(self, keys):
        group = Group()
        group.apply(self.node, self.alice, keys, CREATE, [self.bob])
        ack, = send(self.node, self.alice, [(group.id, b"hello")], gepoch=1)
        return ack["shard"] == 0 and group

    def _try_add_shard(self):
        try:
            return self.node.admin("shard-add", shard=INITIAL_SHARDS) or True
        except AdminError:      # A new cluster has no node table yet.
            return False

    def _talk(self):
        send(self.node, self.alice, [(to.account, os.urandom(200)) for to in (self.bob, self.erin)])
        send(self.node, self.bob, [(self.carol.account, os.urandom(200))])
        ack, = send(self.node, self.alice, [(self.group.id, os.urandom(200))], gepoch=1)
        until(lambda: sum(r.get("source_offset") == ack["offset"] and r["source_shard"] == 0
                          for r in self.replay(*self.server())) == 2, "the fan-out")

    def _keep(self, name):
        self.run("export", *self.server(), self.directory / f"{name}.bundle", status=ACCEPTED)
        self.stages[name] = Stage(self.directory / f"{name}.bundle", self.back_up(name))
        return self.stages[name]

    def _try_compacted(self):
        records = self.replay(*self.server(), "--moved", "--kind=message")
        if {r.get("redacted") for r in records if r["to"] == f"{self.bob.account:016x}"} != {True}:
            return False
        shutil.rmtree(self.directory / "compacted", ignore_errors=True)
        stage = self._keep("compacted")
        # A backup cannot be checked if it falls between a deletion and the next checkpoint.
        return all(self.verify(*source, status=(*ACCEPTED, UNCHECKED))["verdict"] == "deleted"
                   for source in (["--bundle", stage.bundle], ["--backup", stage.backup]))

    def replay(self, *args):
        return json_lines(self.run("replay", "--format=jsonl", *args, status=ACCEPTED).stdout)


def copies(log, moved=False):
    """Returns the offsets of the copies of fan-out and senders, or of those of slot moves."""
    return [log.start + i for i, r in enumerate(log.records)
            if (r.flags & MOVED if moved else r.flags & (HAS_SOURCE | MOVED) == HAS_SOURCE)]
