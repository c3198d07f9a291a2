"""Tests encrypted backups of a three-node cluster through its admin ports
(docs/operations/backup.md). tests/interop/test_s3_backup.py covers S3."""

import asyncio
import json
import os
import shutil
import signal
import subprocess
from contextlib import contextmanager

import pytest

from support import certs
from support.api.device import new_accounts
from support.api.traffic import read_all
from support.ctl.backup import files
from support.ctl.remote import Laptop
from support.node_state import actions
from support.server import Cluster, Node
from support.testenv import BUILD, WAIT_S
from support.waiting import until

KEY = ("--encryption-key", "backup.key")
MARKER = b"a body that must not appear in the backup"


class Operator(Laptop):
    """A laptop with the contexts "admin" and "viewer", each of which knows only some nodes."""

    def __init__(self, directory, cluster):
        super().__init__(directory)
        self.cluster = cluster
        (self.sender,), (self.recipient,) = new_accounts(cluster.any(), 2)
        self.shard = cluster.shard_of(f"{self.recipient.account:016x}")
        self.bodies = []
        self.run("backup", "keygen", "backup.key")
        for role in ("viewer", "admin"):
            certs.leaf(cluster.dir, role, f"{role}-ann.quipu.quipu")
            self.run("context", "add", role, admin_address(cluster, 1), admin_address(cluster, 3),
                     "--ca", cluster.dir / "ca.crt", "--cert", cluster.dir / f"{role}.crt",
                     "--key", cluster.dir / f"{role}.key")

    def send(self, n):
        async def run():
            await self.sender.connect(self.cluster.any().address)
            for _ in range(n):
                self.bodies.append(MARKER + os.urandom(60_000))
                await self.sender.send(self.recipient.account, self.bodies[-1])
            await self.sender.close()
        asyncio.run(run())

    def assert_restores_all_messages(self, backup, data):
        self.run("restore", "--from", backup, "--data", data, *KEY)
        node = Node(data, [f"tokens.key={self.cluster.dir}/token.key"]).start()
        try:
            inbox = asyncio.run(read_all(node.address, self.recipient))
            assert [record["body"] for record in inbox] == self.bodies
        finally:
            node.kill()

    @contextmanager
    def paused_backup(self, dest):
        """Yields a backup process that has been stopped in the middle of the recipient's shard."""
        shard = dest / f"{self.shard:04}"
        before = set(shard.glob("seg/*.seg"))
        process = subprocess.Popen(
            [BUILD / "quipuctl", "--json", "backup", "--to", dest, "--rate", "1", *KEY],
            cwd=self.dir, env=self.env, stdout=subprocess.PIPE, text=True)
        try:
            until(lambda: len(set(shard.glob("seg/*.seg")) - before) >= 2, "new segments")
            process.send_signal(signal.SIGSTOP)
            yield process
        finally:
            process.kill()
            process.communicate()


def admin_address(cluster, i):
    return f"{cluster.host}:{cluster.base + 8 + i}"


@pytest.fixture(scope="module")
def operator(tmp_path_factory):
    """The operator's directory "first" holds an encrypted backup."""
    cluster = Cluster(shards=2, settings=["store.segment_size=256KiB",
                                          "audit.checkpoint_interval=20ms",
                                          "placement.automatic=no"])
    for i, node in cluster.nodes.items():
        node.args += ["--set", f"admin.listen={admin_address(cluster, i)}"]
    with cluster:
        operator = Operator(tmp_path_factory.mktemp("laptop"), cluster)
        operator.send(18)
        operator.run("backup", "--to", "first", *KEY)
        yield operator


@pytest.fixture
def dest(operator, tmp_path):
    return shutil.copytree(operator.dir / "first", tmp_path / "backup")


def test_only_an_administrator_can_back_up_and_is_recorded(operator, tmp_path):
    assert "admin-ann" in json.dumps([a for a in actions(operator.cluster.any())
                                      if a["action"] == "backup"])
    result = operator.run("--context", "viewer", "backup", "--to", tmp_path / "to", status=1)
    assert "forbidden" in result.stderr and not (tmp_path / "to").exists()


def test_only_the_downloaded_copy_has_plaintext(operator, dest, tmp_path):
    stored = files(dest)
    assert all(data.startswith(b"QUIPUBE1") or path.name == "lock" for path, data in stored.items())
    operator.run("backup", "download", dest, tmp_path / "copy", *KEY)
    assert files(tmp_path / "copy").keys() == stored.keys()
    for text in (MARKER, b"cluster_id", b"QUIPURS1", b"QUIPUSM1", b"QUIPUSG1"):
        assert text in b"".join(files(tmp_path / "copy").values())
        assert text not in b"".join(stored.values())

    (tmp_path / "trust").write_text(operator.run("audit", "trust").stdout)
    for backup, status, output in ((tmp_path / "copy", 0, ""), (dest, 2, "backup download")):
        result = subprocess.run([BUILD / "quipu-audit", "verify", "--backup", backup, "--trust",
                                 tmp_path / "trust"], capture_output=True, text=True)
        assert result.returncode == status and output in result.stderr, result


def assert_unreadable(operator, backup, reason, key=KEY):
    for command in (("backup", "verify", backup),
                    ("backup", "download", backup, backup.parent / "download"),
                    ("restore", "--from", backup, "--data", backup.parent / "data")):
        assert reason in operator.run(*command, *key, status=1).stderr
    assert not (backup.parent / "download/backup.json").exists()
    assert not (backup.parent / "data/node.meta").exists()
    for name in ("download", "data"):
        shutil.rmtree(backup.parent / name, ignore_errors=True)


def test_wrong_or_missing_key_is_reported_and_changes_nothing(operator, dest, tmp_path):
    key = (operator.dir / "backup.key").read_bytes()
    assert "exists" in operator.run("backup", "keygen", "backup.key", status=1).stderr
    assert (operator.dir / "backup.key").read_bytes() == key
    operator.run("backup", "keygen", tmp_path / "other.key")
    operator.run("backup", "download", dest, tmp_path / "plain", *KEY)
    for backup, option, reason in (
            (dest, (), "is encrypted: give its key"),
            (dest, ("--encryption-key", tmp_path / "other.key"), "with a different key"),
            (dest, ("--encryption-key", tmp_path / "absent"), "cannot load the encryption key"),
            (tmp_path / "plain", KEY, "not encrypted")):    # or an attacker could substitute one
        before = files(backup)
        assert_unreadable(operator, backup, reason, option)
        assert reason in operator.run("backup", "--to", backup, *option, status=1).stderr
        assert files(backup) == before


def test_tampering_is_detected(operator, dest):
    one, other = sorted(dest.glob(f"{operator.shard:04}/seg/*.idx"))[1:3]
    assert one.stat().st_size == other.stat().st_size
    segment = max(dest.glob("*/seg/*.seg"), key=lambda p: p.stat().st_size)
    manifest, catalog = next(dest.glob("*/manifest-*")), dest / "backup.json"

    def flip(data):
        return data[:-40] + bytes([data[-40] ^ 1]) + data[-39:]

    for path, change, reason in (
            (segment, flip, "authentication failed"),
            (manifest, flip, "authentication failed"),
            (catalog, flip, "authentication failed"),
            (segment, lambda data: data[:48 + 65553], "is truncated"),      # after a whole chunk
            (segment, lambda data: data + b"x", "is too long"),
            (catalog, lambda data: data[:-1], "authentication failed"),
            (catalog, lambda data: data[:48], "is truncated"),
            (catalog, lambda _: manifest.read_bytes(), "authentication failed"),
            (one, lambda _: other.read_bytes(), "replaced with another")):
        original = path.read_bytes()
        path.write_bytes(change(original))
        assert_unreadable(operator, dest, reason)
        path.write_bytes(original)
    segment.unlink()
    assert_unreadable(operator, dest, f"{segment.name} is missing")


def test_killed_backup_keeps_the_previous_one_and_resumes(operator, dest, tmp_path):
    previous = operator.json("backup", "verify", dest, *KEY)
    operator.send(40)
    with operator.paused_backup(dest):
        assert "another backup" in operator.run("backup", "--to", dest, *KEY, status=1).stderr
    assert MARKER not in b"".join(files(dest).values())
    assert operator.json("backup", "verify", dest, *KEY) == previous
    assert operator.json("backup", "--to", dest, *KEY)["reused"] > previous["bytes"]
    assert not list(dest.rglob("*.part"))
    operator.assert_restores_all_messages(dest, tmp_path / "data")


def test_shards_come_from_a_node_that_has_them(operator, dest):
    operator.run("node", "add", 4, "--addr", operator.cluster.peer_address(4))
    empty = operator.cluster.joining_node(4).start(wait=False)
    try:
        empty.wait_ready()
        operator.run("backup", "--to", dest, *KEY, "--data", empty.data,
                     "--data", operator.cluster.nodes[2].data)
        assert empty.admin("stats")["stats"]["backup_last_seconds"] == 0
    finally:
        empty.kill()
    operator.run("backup", "verify", dest, *KEY)


def test_backup_continues_from_another_replica_when_its_node_dies(operator, dest, tmp_path):
    nodes = operator.cluster.nodes
    operator.send(40)

    def exports(i):
        return nodes[i].process.log.count(f"event=snapshot_created shard={operator.shard} ")

    before = exports(2) + exports(3)
    with operator.paused_backup(dest) as process:
        assert exports(2) + exports(3) == before
        nodes[1].kill()
        process.send_signal(signal.SIGCONT)
        assert process.wait(2 * WAIT_S) == 0
    assert exports(2) + exports(3) > before
    operator.assert_restores_all_messages(dest, tmp_path / "data")
    # A backup can also start while a node is down.
    assert operator.json("backup", "--to", dest, *KEY)["reused"] > 2_000_000
