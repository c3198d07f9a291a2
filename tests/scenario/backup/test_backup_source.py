"""Tests that a corrupt or unrelated source never replaces a good backup
(docs/operations/backup.md)."""

import asyncio
import hashlib
import json
import os
import shutil

import pytest

from support.api.device import new_accounts
from support.audit.forgery import TREE, write_catalog
from support.ctl.backup import admin_relay, backup, files, restore, verify
from support.programs import quipuctl
from support.server import Admin, Cluster, Node
from support.waiting import until

SETTINGS = ["store.segment_size=64KiB", "audit.checkpoint_interval=20ms", "journal.file_size=1MiB"]


@pytest.fixture
def start(work_dir):
    """Starts single nodes, which all have the same cluster name."""
    nodes = []

    def start_node(name, *settings):
        nodes.append(Node(work_dir / name, ["shards.count=1", *SETTINGS, *settings]))
        return nodes[-1].start()

    yield start_node
    for node in nodes:
        node.finish()


def send(node, count):
    (a,), (b,) = new_accounts(node, 2)

    async def run():
        await a.connect(node.address)
        for _ in range(count):
            await a.send(b.account, os.urandom(10_000))
        await a.close()
    asyncio.run(run())


def back_up(node, dest, *args, status=0):
    result = quipuctl("backup", "--data", node.data, "--to", dest, *args)
    assert result.returncode == status, result.stderr
    return result.stderr


def assert_refused(node, dest):
    before = files(dest)
    assert "use a new destination" in back_up(node, dest, status=1)
    assert files(dest) == before


def flip(path, offset):
    with open(path, "r+b") as f:
        os.pwrite(f.fileno(), bytes([os.pread(f.fileno(), 1, offset)[0] ^ 1]), offset)


def corrupt_sealed_segment(node):
    until(lambda: len(list(node.data.glob("shards/*/seg/*.seg"))) > 2, "sealed segments")
    segment = sorted(node.data.glob("shards/*/seg/*.seg"))[1]
    until(lambda: segment.read_bytes()[-4096:].startswith(b"QUIPUSF1"), "the segment's footer")
    flip(segment, 30_000)


def test_corrupt_segment_is_read_from_another_replica(work_dir):
    with Cluster(shards=1, settings=SETTINGS) as cluster:
        send(cluster.any(), 20)
        corrupt_sealed_segment(cluster.running()[0])
        backup(cluster, work_dir / "to")
    restore(work_dir / "to", "--data", work_dir / "restored")


def test_previous_backup_is_kept_if_no_replica_is_intact(start, work_dir):
    node, dest, key = start("node"), work_dir / "to", ("--encryption-key", work_dir / "key")
    quipuctl("backup", "keygen", work_dir / "key")
    back_up(node, dest, *key)
    before = files(dest)
    send(node, 20)
    corrupt_sealed_segment(node)
    assert "quipuctl scrub 0" in back_up(node, dest, *key, status=1)
    assert files(dest).items() >= before.items()
    restore(dest, "--data", work_dir / "restored", *key)


def test_failed_export_is_reported_instead_of_timing_out(start, work_dir):
    node = start("node")
    (next(node.data.glob("shards/*")) / "rows.snap").mkdir()
    assert "rows.snap" in back_up(node, work_dir / "to", status=1)


@pytest.mark.parametrize("file", [0, 1], ids=["rows", "segment"])
def test_corrupt_file_with_a_matching_hash_is_detected_and_not_reused(start, work_dir, file):
    node, dest = start("node"), work_dir / "to"
    send(node, 20)
    back_up(node, dest)
    catalog = json.loads((dest / "backup.json").read_text())
    entry = catalog["shard"][0]["files"][1 + file]
    flip(dest / entry["path"], entry["bytes"] // 2)
    entry["sha256"] = hashlib.sha256((dest / entry["path"]).read_bytes()).hexdigest()
    write_catalog(dest, catalog)
    result = quipuctl("backup", "verify", dest)
    assert result.returncode == 1 and entry["path"] in result.stderr
    back_up(node, dest)
    restore(dest, "--data", work_dir / "restored")


def test_new_cluster_with_the_same_name_is_refused(start, work_dir):
    old, new, dest = start("old"), start("new"), work_dir / "to"
    send(old, 3)
    back_up(old, dest)
    assert_refused(new, dest)
    send(new, 20)       # Its log is now the longer one.
    assert_refused(new, dest)
    assert_refused(start("wider", "shards.count=2"), dest)
    back_up(new, work_dir / "other")
    assert "does not continue" in quipuctl("backup", "download", work_dir / "other", dest).stderr
    verify(dest)


def test_restored_cluster_continues_its_backup_but_not_a_later_one(start, work_dir):
    old, first, later = start("old"), work_dir / "first", work_dir / "later"
    send(old, 20)
    back_up(old, first)
    back_up(old, shutil.copytree(first, later))
    restore(first, "--data", work_dir / "restored")
    restored = start("restored", f"node.keys={old.data}")
    send(restored, 3)
    assert_refused(restored, later)
    assert "no hashes" not in back_up(restored, first)
    assert_refused(old, first)


def test_history_is_compared_after_records_and_leaf_hashes_have_expired(start, work_dir):
    node = start("node", "retain.period=1s", "retain.roll_age=1s", "checkpoint.age=1s",
                 "audit.hash_retention=1s")
    for source, name in ((node, "own"), (start("other"), "unrelated")):
        send(source, 12)
        back_up(source, work_dir / name)
        catalog = json.loads((work_dir / name / "backup.json").read_text())
        assert 16 < catalog["shard"][0]["records"] < 32
    send(node, 20)
    node.admin("retention-ttl", seconds=1)

    def leaves_are_pruned():
        back_up(node, work_dir / "probe")
        rows = next(work_dir.glob("probe/0000/rows-*")).read_bytes()
        pruned_row = rows.partition(bytes([TREE]) + b"pruned")[2]   # absent at first
        return int.from_bytes(pruned_row[:8], "little") >= 32

    until(leaves_are_pruned, "the leaf hashes to expire")
    assert_refused(node, work_dir / "unrelated")
    assert "no hashes" not in back_up(node, work_dir / "own")
    restore(work_dir / "own", "--data", work_dir / "restored")


def test_snapshot_with_another_history_than_the_log_is_refused(start, work_dir):
    node, dest = start("node"), work_dir / "to"
    back_up(node, dest)
    before = files(dest)
    node.finish()
    shutil.copytree(node.data, work_dir / "fork")
    fork = start("fork")
    new_accounts(node.start(), 1)
    new_accounts(fork, 20)

    def handle(request, forward):
        if request["command"] == "backup-end":
            new_accounts(node, 60)      # The restore point follows the snapshot.
        if request["command"] in ("backup-shard", "backup-read"):
            return replica.raw(json.dumps(request).encode())
        return forward()

    with Admin(fork.data) as replica, admin_relay(work_dir / "relay", node, handle):
        replica.raw(b'{"command": "backup"}')
        result = quipuctl("backup", "--socket", work_dir / "relay", "--to", dest)
    assert result.returncode == 1 and "has another history" in result.stderr, result.stderr
    assert files(dest).items() >= before.items()
    verify(dest)
