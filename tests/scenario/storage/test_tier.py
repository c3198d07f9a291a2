"""Tests tiered storage with a directory as the bucket (docs/operations/tiered-storage.md).
tests/interop/test_s3_tier.py covers S3."""

import asyncio
import json
import os
import shutil

import pytest

from support.api import kafka
from support.api.device import device_in_shard, hex_id, new_accounts
from support.api.traffic import read_all, send
from support.audit.verify import DELETED, FAILED, NOT_ERASED, UNCHECKED, VERIFIED, Auditor, restore
from support.ctl.backup import following, wait_backed_up
from support.node_state import on_disk, segments
from support.presets import TIERED, running
from support.programs import ctl, json_lines, run_program
from support.server import Cluster, metric
from support.testenv import WAIT_S
from support.waiting import retry_if_file_vanishes, until


@pytest.fixture
def bucket(work_dir):
    (work_dir / "bucket").mkdir()
    return work_dir / "bucket"


@pytest.fixture
def node(work_dir, bucket):
    with running(work_dir / "data", [*TIERED, f"tier.location={bucket}",
                                     "kafka.listen=127.0.0.1:0"]) as started:
        started.admin("retention-minimum", seconds=86400)
        yield started


def objects(bucket):
    return sorted(bucket.glob("*/" + "?" * 16))


@retry_if_file_vanishes
def in_bucket(bucket, body):
    return any(body in path.read_bytes() for path in bucket.glob("*/*") if path.is_file())


def fill(node, sender, to, count=40, size=6000):
    """Random bytes are incompressible, so they appear verbatim in a segment."""
    bodies = [os.urandom(size) for _ in range(count)]
    send(node, sender, [(to.account, body) for body in bodies])
    return bodies


def await_tiered(bucket, nodes, *bodies):
    until(lambda: all(in_bucket(bucket, body) for body in bodies), "the upload")
    until(lambda: not any(on_disk(n, body) for n in nodes for body in bodies), "the eviction")


def inbox(node, device):
    return [record["body"] for record in asyncio.run(read_all(node.address, device))]


def await_tile(node):
    node.process.wait_line("event=tier_uploaded .* kind=hashes")


def is_erased(auditor):
    result = auditor.verify(*auditor.server(), status=(VERIFIED, DELETED, NOT_ERASED))
    return [e["state"] for e in result["erasures"]] == ["complete"]


# ---- Reading

def test_every_reader_gets_remote_records_and_proofs_after_a_restart(node, bucket, work_dir):
    auditor = Auditor(node, work_dir)
    (alice,), (bob,) = new_accounts(node, 2)
    bodies = fill(node, alice, bob, 400, 600)
    await_tiered(bucket, [node], bodies[0], bodies[-1])
    await_tile(node)
    node.stop()
    node.start()
    assert node.admin("retention")["shards"][0]["remote_bytes"] > 400 * 600
    assert auditor.verify(*auditor.server())["shards"][0]["records"] > 400
    report = auditor.run("report", hex_id(bob), "--json", *auditor.server()).stdout
    assert report.count(hex_id(alice)) >= 400
    records = kafka.kcat_records(node.kafka_address, node.auditor("reader"))
    assert [r["offset"] for r in records] == list(range(len(records))) and len(records) > 400
    assert inbox(node, bob) == bodies
    assert metric(node, "tier_read_bytes") and not metric(node, "tier_errors")


def test_retry_of_a_remote_message_returns_its_first_acknowledgment(node, bucket):
    (alice,), (bob,) = new_accounts(node, 2)
    fields = alice.compose(bob.account, os.urandom(3000))

    async def submit():
        await alice.connect(node.address)
        ack = await alice.submit(fields)
        await alice.close()
        return ack

    first = asyncio.run(submit())
    await_tiered(bucket, [node], fields["body"])
    bucket.rename(bucket.with_name("away"))
    second = asyncio.run(submit())
    assert second["dup"] and second["lamport"] == first["lamport"]


def test_objects_are_stored_once_and_a_rebuilt_replica_copies_none(bucket):
    settings = [*TIERED, f"tier.location={bucket}", "store.segment_size=1MiB"]
    with Cluster(shards=1, settings=settings) as cluster:
        node, late = cluster.nodes[1], cluster.nodes[3]
        (alice,), (bob,) = new_accounts(node, 2)
        late.stop()
        bodies = fill(node, alice, bob, 240, 50000)   # more than the journal holds
        await_tiered(bucket, cluster.running(), bodies[0], bodies[-1])
        until(lambda: sum(path.stat().st_size for path in objects(bucket)) < 1.3 * 240 * 50000,
              "a single copy")
        late.start()
        late.process.wait_line("event=snapshot_installed")
        assert sum(path.stat().st_size for path in segments(late)) < 2 << 20
        cluster.stop_balancer()
        cluster.transfer(0, 3)
        assert inbox(late, bob) == bodies


# ---- Faults of the bucket

def test_local_data_stays_while_the_bucket_is_down(work_dir, bucket):
    bucket.rmdir()  # as if its file system were not mounted
    with running(work_dir / "data", [*TIERED, f"tier.location={bucket}"]) as node:
        (alice,), (bob,) = new_accounts(node, 2)
        bodies = fill(node, alice, bob)
        until(lambda: metric(node, "tier_failing_seconds") > 0, "the metric")
        assert "event=tier_failed" in node.process.log
        assert all(on_disk(node, body) for body in bodies)
        assert not bucket.exists()
        bucket.mkdir()
        await_tiered(bucket, [node], *bodies)
        until(lambda: metric(node, "tier_failing_seconds") == 0, "the metric")


def test_wrong_bytes_reach_no_reader_and_delay_no_other_account(node, bucket, work_dir):
    (alice,), (bob,), (carol,) = new_accounts(node, 3)
    bodies = fill(node, alice, bob)
    await_tiered(bucket, [node], *bodies)
    node.stop()
    intact = {path: path.read_bytes() for path in objects(bucket)}
    for path, content in intact.items():
        path.write_bytes(content.replace(bodies[0], bytes(len(bodies[0]))))
    node.start()

    async def scenario():
        await bob.connect(node.address)
        await asyncio.to_thread(node.process.wait_line, "event=tier_failed .* does not match")
        await carol.connect(node.address)
        await bob.send(carol.account, b"live")
        await carol.wait_inbox(1)
        assert not bob.inbox
        for path, content in intact.items():
            path.write_bytes(content)
        await bob.wait_inbox(len(bodies))
        await bob.close()
        await carol.close()

    asyncio.run(scenario())
    assert bob.bodies() == bodies and "event=replica_faulty" not in node.process.log


def test_device_with_a_remote_backlog_sends_while_the_bucket_is_down(node, bucket):
    (alice,), (bob,), (carol,) = new_accounts(node, 3)
    send(node, alice, [(bob.account, b"soon gone")], ttl=1)
    until(lambda: node.admin("account", account=hex_id(bob))["oldest"] == 2, "the expiry")
    bodies = fill(node, alice, bob)
    await_tiered(bucket, [node], *bodies)
    node.stop()
    away = bucket.rename(bucket.with_name("away"))
    node.start()

    async def scenario():
        assert "truncated" not in await bob.connect(node.address)
        await bob.send(carol.account, b"live")
        away.rename(bucket)
        await bob.until(lambda: bob.closed)     # once the server has found the gap
        assert (await bob.connect(node.address))["truncated"] == 2
        bob.cursor = 1
        await bob.wait_inbox(len(bodies))
        await bob.close()

    asyncio.run(scenario())
    assert bob.bodies() == bodies and inbox(node, carol) == [b"live"]


def test_missing_object_is_reported(node, bucket):
    (alice,), (bob,) = new_accounts(node, 2)
    await_tiered(bucket, [node], *fill(node, alice, bob, 1))
    node.stop()
    lost = objects(bucket)[0]
    lost.unlink()
    node.start().process.wait_line(f"event=tier_object_missing object=.*{lost.name}")
    until(lambda: metric(node, "tier_missing_objects") == 1, "the metric")


@pytest.mark.parametrize("cause", ["is missing", "differs from"])
def test_auditor_learns_which_object_is_unreadable(node, bucket, work_dir, cause):
    auditor = Auditor(node, work_dir)
    (alice,), (bob,) = new_accounts(node, 2)
    body = os.urandom(6000)
    ack, = send(node, alice, [(bob.account, body)])
    await_tiered(bucket, [node], body)
    node.stop()
    path, = [path for path in objects(bucket) if body in path.read_bytes()]
    path.write_bytes(path.read_bytes().replace(body, bytes(len(body))))
    if cause == "is missing":
        path.unlink()
    node.start()
    f, = auditor.audit("--timeout=4", status=UNCHECKED)["findings"]
    assert (f["node"], f["check"]) == (1, "bucket")
    assert f["offset"] <= ack["offset"] < f["offset_end"]
    assert f"{path.parent.name}/{path.name} {cause}" in f["message"]


def test_copy_of_a_node_deletes_nothing_of_the_original(node, bucket, work_dir):
    (alice,), (bob,) = new_accounts(node, 2)
    bodies = fill(node, alice, bob, 1)
    await_tiered(bucket, [node], *bodies)
    node.stop()
    shutil.copytree(node.data, work_dir / "copy")
    bodies += fill(node.start(), alice, bob, 1)
    await_tiered(bucket, [node], *bodies)
    with running(work_dir / "copy", [*TIERED, f"tier.location={bucket}"]) as copy:
        copy.admin("retention-minimum", seconds=0)
        copy.admin("retention-ttl", seconds=1)
        copy.process.wait_line("event=segment_trimmed")
        copy.process.wait_line("event=tier_failed .* another cluster")
        errors = metric(copy, "tier_errors")
        until(lambda: metric(copy, "tier_errors") > errors, "another sweep")
    assert inbox(node, bob) == bodies


def test_lost_and_undeletable_objects_stop_no_other_work(node, bucket):
    (alice,), (bob,), (erased,) = new_accounts(node, 3)
    lost, = fill(node, alice, bob, 1)
    await_tiered(bucket, [node], lost)
    secrets = fill(node, alice, erased, 20)
    await_tiered(bucket, [node], *secrets)
    paths = {body: path for path in objects(bucket) for body in (lost, secrets[0])
             if body in path.read_bytes()}
    paths[lost].unlink()
    paths[secrets[0]].with_suffix(".part").mkdir()  # it is deleted with the object, which fails
    node.admin("account-erase", account=hex_id(erased))
    until(lambda: not any(in_bucket(bucket, body) for body in secrets), "the deletion")
    await_tiered(bucket, [node], *fill(node, alice, bob, 1))
    until(lambda: metric(node, "tier_failing_seconds") and metric(node, "erasure_stalled_seconds"),
          "the metrics")


def test_object_that_is_lost_before_its_compaction_blocks_no_later_upload(node, bucket):
    (alice,), (bob,), (erased,) = new_accounts(node, 3)
    secret, = fill(node, alice, erased, 1)
    await_tiered(bucket, [node], secret)
    await_tiered(bucket, [node], *fill(node, alice, bob, 1))
    shutil.rmtree(node.data / "tier", ignore_errors=True)
    (node.data / "tier").touch()    # a compaction needs this scratch directory
    node.admin("account-erase", account=hex_id(erased))
    node.process.wait_line("event=tier_failed activity=write")
    for path in objects(bucket):
        if secret in path.read_bytes():
            path.unlink()
    (node.data / "tier").unlink()
    await_tiered(bucket, [node], *fill(node, alice, bob, 1))


def lose_object(node, bucket, body):
    node.stop()     # empties the caches
    lost, = (path for path in objects(bucket) if body in path.read_bytes())
    lost.unlink()
    node.start()
    return int(node.process.wait_line(rf"tier_object_missing .*{lost.name} .*end=(\d+)")[1])


def test_lost_segment_expires_and_is_trimmed_by_its_age(node, bucket):
    (alice,), (bob,), (held,) = new_accounts(node, 3)
    lost, = fill(node, alice, bob, 1)
    await_tiered(bucket, [node], lost)
    end = lose_object(node, bucket, lost)

    def trimmed():
        return node.admin("retention")["shards"][0]["oldest"]

    def oldest():
        return node.admin("account", account=hex_id(bob))["oldest"]

    until(lambda: metric(node, "tier_errors") > 1, "two scans")
    assert oldest() == 1
    ctl(node, "account", "hold", hex_id(held), "on", "--name", "case")
    node.admin("retention-minimum", seconds=0)
    node.admin("retention-ttl", seconds=1)
    until(lambda: oldest() == 2, "the expiry")
    await_tiered(bucket, [node], *fill(node, alice, held, 1))
    assert trimmed() < end
    ctl(node, "account", "hold", hex_id(held), "off", "--name", "case")
    until(lambda: trimmed() >= end, "the trim")
    until(lambda: not metric(node, "tier_missing_objects"), "the metric")


def test_empty_mount_point_does_not_pass_for_a_bucket_without_the_payload(node, bucket, work_dir):
    auditor = Auditor(node, work_dir)
    (alice,), (erased,) = new_accounts(node, 2)
    secret, = fill(node, alice, erased, 1)
    await_tiered(bucket, [node], secret)
    away = bucket.rename(bucket.with_name("away"))
    bucket.mkdir()
    node.admin("retention-minimum", seconds=0)
    node.admin("retention-ttl", seconds=1)
    until(lambda: not node.admin("retention")["shards"][0]["remote_bytes"], "the trim")
    node.admin("retention-minimum", seconds=86400)
    node.admin("account-erase", account=hex_id(erased))
    until(lambda: metric(node, "erasure_stalled_seconds") > 6, "the metric")
    assert not is_erased(auditor) and not objects(bucket) and in_bucket(away, secret)
    away.rename(bucket)
    until(lambda: is_erased(auditor), "the attestation", 2 * WAIT_S, 0.3)
    assert not in_bucket(bucket, secret)


def test_objects_that_are_lost_together_with_the_marker_are_reported(node, bucket):
    (alice,), (bob,) = new_accounts(node, 2)
    await_tiered(bucket, [node], *fill(node, alice, bob, 1))
    node.stop()
    bucket.rename(bucket.with_name("away"))
    bucket.mkdir()
    node.start().process.wait_line("event=tier_object_missing")
    until(lambda: metric(node, "tier_missing_objects"), "the metric of the alert")


def test_damaged_object_is_reported_while_the_marker_is_missing(node, bucket):
    (alice,), (bob,) = new_accounts(node, 2)
    await_tiered(bucket, [node], *fill(node, alice, bob, 1))
    node.stop()
    shutil.rmtree(bucket / "markers")
    for path in objects(bucket):
        path.write_bytes(bytes(path.stat().st_size))
    node.start().process.wait_line("event=tier_object_missing")


def test_leader_with_local_files_replaces_a_lost_object(bucket):
    settings = [*TIERED, f"tier.location={bucket}", "placement.automatic=no"]
    with Cluster(shards=1, settings=settings) as cluster:
        cluster.transfer(0, 1)
        node, late = cluster.nodes[1], cluster.nodes[3]
        (alice,), (bob,) = new_accounts(node, 2)
        bodies = fill(node, alice, bob, 1)
        await_tiered(bucket, cluster.running(), *bodies)
        away = bucket.rename(bucket.with_name("away"))
        bodies += fill(node, alice, bob, 1)
        until(lambda: on_disk(late, bodies[1]), "the segment")
        late.stop()
        away.rename(bucket)
        await_tiered(bucket, cluster.running(), bodies[1])
        for path in objects(bucket):
            if bodies[1] in path.read_bytes():
                path.unlink()
        late.start()
        cluster.transfer(0, 3)
        await_tiered(bucket, cluster.running(), bodies[1])
        assert inbox(node, bob) == bodies


def test_kafka_fetch_serves_recent_records_while_the_bucket_is_down(work_dir, bucket):
    with running(work_dir / "data", [*TIERED, "shards.count=2", f"tier.location={bucket}",
                                     "kafka.listen=127.0.0.1:0"]) as node:
        old, recent = device_in_shard(node, 0), device_in_shard(node, 1)
        await_tiered(bucket, [node], *fill(node, recent, old, 1))
        node.stop()
        bucket.rename(bucket.with_name("away"))
        node.set("tier.age=1h")
        ack, = send(node.start(), old, [(recent.account, b"recent")])
        client = kafka.Connection(node.kafka_address, node.auditor())
        response = client.call("Fetch", 11, topics=kafka.topics(
            {"index": 0, "offset": 0}, {"index": 1, "offset": ack["offset"]}))
        cold, live = response["topics"][0]["partitions"]
        assert not cold["error"] and not cold["records"] and b"recent" in live["records"]


def test_missing_index_is_rebuilt_and_a_corrupt_segment_is_not_uploaded(work_dir, bucket):
    with running(work_dir / "data", TIERED) as node:
        (alice,), (bob,) = new_accounts(node, 2)
        bodies = fill(node, alice, bob)
        node.stop()
        for path in node.data.glob("shards/*/seg/*.idx"):
            path.unlink()
        damaged, = (path for path in segments(node) if bodies[20] in path.read_bytes())
        damaged.write_bytes(damaged.read_bytes().replace(bodies[20], bytes(6000)))
        node.set(f"tier.location={bucket}")
        node.start()
        await_tiered(bucket, [node], bodies[0])
        node.process.wait_line("event=(retention_scan|tier)_failed .*corrupt")
        assert not in_bucket(bucket, bytes(6000))


# ---- Deletion

def test_erasure_waits_for_a_hold_and_removes_the_payload_from_the_bucket(node, bucket, work_dir):
    auditor = Auditor(node, work_dir)
    (alice,), (bob,), (erased,) = new_accounts(node, 3)
    kept, secret = os.urandom(3000), os.urandom(3000)
    send(node, alice, [(bob.account, kept), (erased.account, secret)])
    await_tiered(bucket, [node], kept, secret)
    ctl(node, "account", "hold", hex_id(alice), "on", "--name", "case")
    node.admin("account-erase", account=hex_id(erased))
    until(lambda: "deferred" in auditor.run("verify", *auditor.server()).stdout, "the deferral")
    assert in_bucket(bucket, secret)
    ctl(node, "account", "hold", hex_id(alice), "off", "--name", "case")
    until(lambda: is_erased(auditor), "the attestation", interval=0.3)
    assert not in_bucket(bucket, secret)
    assert not any(secret in path.read_bytes() for path in node.data.glob("tier/seg/*"))
    assert inbox(node, bob) == [kept]


def test_replica_with_another_bucket_neither_evicts_nor_attests_nor_uploads(bucket, work_dir):
    cluster = Cluster(shards=1, settings=[*TIERED, "placement.automatic=no"])
    (work_dir / "other").mkdir()
    for i, node in cluster.nodes.items():
        node.set(f"tier.location={bucket if i < 3 else work_dir / 'other'}")
    with cluster:
        cluster.transfer(0, 1)
        node, stray = cluster.nodes[1], cluster.nodes[3]
        auditor = Auditor(node, work_dir)
        (alice,), (bob,), (erased,) = new_accounts(node, 3)
        fill(node, alice, bob, 1)
        secret, = fill(node, alice, erased, 1)
        await_tiered(bucket, [node, cluster.nodes[2]], secret)
        assert on_disk(stray, secret)
        node.admin("account-erase", account=hex_id(erased))
        until(lambda: not in_bucket(bucket, secret) and not on_disk(stray, secret), "the erasure")
        until(lambda: metric(stray, "erasure_stalled_seconds") > 2, "the metric")
        until(lambda: metric(stray, "tier_failing_seconds"), "the metric")
        assert not is_erased(auditor)
        cluster.transfer(0, 3)
        fill(node, alice, bob, 1)
        errors = metric(stray, "tier_errors")
        until(lambda: metric(stray, "tier_errors") > errors + 1, "further attempts", 4 * WAIT_S)
        assert not objects(work_dir / "other")


def test_retention_deletes_segments_from_the_bucket_and_keeps_their_hashes(node, bucket, work_dir):
    auditor = Auditor(node, work_dir)
    auditor.audit()
    (alice,), (bob,) = new_accounts(node, 2)
    bodies = fill(node, alice, bob, 300, 300)
    await_tiered(bucket, [node], bodies[0], bodies[-1])
    await_tile(node)
    node.admin("retention-minimum", seconds=0)
    node.admin("retention-ttl", seconds=1)
    until(lambda: not in_bucket(bucket, bodies[0]) and not in_bucket(bucket, bodies[-1]),
          "the deletion")
    auditor.audit(status=DELETED)   # proves consistency with a checkpoint from before the trim


def test_mailbox_regains_the_space_of_expired_records_while_later_ones_are_remote(node, bucket):
    (alice,), (bob,) = new_accounts(node, 2)
    node.process.wait_line("event=tier_uploaded")
    last = os.urandom(1000)
    send(node, alice, [(bob.account, b"soon gone")] * 129 + [(bob.account, last)], ttl=5)
    await_tiered(bucket, [node], last)
    await_tiered(bucket, [node], *fill(node, alice, bob, 1))

    def floor():
        dump = run_program("quipu-dump", "--json", "--payload", *node.data.glob("shards/*/*.mdb"),
                           status=(0, 1, 3)).stdout     # a checkpoint may be in progress
        return [bytes.fromhex(row["value"])[8] for row in json_lines(dump)
                if row.get("table") == "account" and row["key"] == hex_id(bob)]

    until(lambda: floor() == [128], "the floor of the inbox", interval=0.2)


def test_slot_move_carries_remote_records(work_dir, bucket):
    with running(work_dir / "data", [*TIERED, "shards.count=2", f"tier.location={bucket}"]) as node:
        alice, bob = device_in_shard(node, 1), device_in_shard(node, 0)
        bodies = fill(node, alice, bob)
        await_tiered(bucket, [node], *bodies)
        ctl(node, "slots", "move", "0-16383", "1", "--all", "--wait")
        assert inbox(node, bob) == bodies


# ---- Backups

def test_backup_is_complete_without_the_bucket(node, bucket, work_dir):
    auditor = Auditor(node, work_dir)
    (alice,), (bob,) = new_accounts(node, 2)
    bodies = fill(node, alice, bob, 300, 600)
    await_tiered(bucket, [node], bodies[0], bodies[-1])
    await_tile(node)
    backup = auditor.back_up("backup")
    again = json.loads(ctl(node, "--json", "backup", "--to", backup).stdout)
    assert again["reused"] > 300 * 600
    assert auditor.verify("--backup", backup)["shards"][0]["records"] > 300
    run_program("quipuctl", "backup", "verify", backup)

    forged = shutil.copytree(backup, work_dir / "forged")
    for path in forged.glob("*/seg/*.obj"):
        path.write_bytes(path.read_bytes().replace(bodies[5], bytes(600)))
    auditor.verify("--backup", forged, status=(FAILED, UNCHECKED))
    assert ".obj" in run_program("quipuctl", "backup", "verify", forged, status=1).stderr
    result = run_program("quipuctl", "--from", backup, "--data", work_dir / "untiered", "restore",
                         status=1)
    assert "set tier.location" in result.stderr

    old_directory, = bucket.glob("0000-*")
    shutil.rmtree(old_directory)
    restore(auditor, backup, f"tier.location={bucket}")
    assert inbox(node, bob) == bodies and not old_directory.exists()
    await_tiered(bucket, [node], *fill(node, bob, alice, 1))


def test_restore_needs_the_location_after_all_objects_were_deleted(node, bucket, work_dir):
    (alice,), (bob,) = new_accounts(node, 2)
    await_tiered(bucket, [node], *fill(node, alice, bob, 1))
    node.stop()
    node.set("tier.age=1d")
    node.start().admin("retention-minimum", seconds=0)
    node.admin("retention-ttl", seconds=1)
    until(lambda: not objects(bucket), "the deletion")
    backup = Auditor(node, work_dir).back_up("backup")
    assert not list(backup.glob("*/seg/*.obj"))
    result = run_program("quipuctl", "--from", backup, "--data", work_dir / "untiered", "restore",
                         status=1)
    assert "set tier.location" in result.stderr


def test_trial_restore_into_the_same_bucket_leaves_the_original_objects(node, bucket, work_dir):
    (alice,), (bob,) = new_accounts(node, 2)
    bodies = fill(node, alice, bob)
    await_tiered(bucket, [node], *bodies)
    backup = Auditor(node, work_dir).back_up("backup")
    original = {path: path.read_bytes() for path in objects(bucket)}
    (work_dir / "trial.conf").write_text(f"[tier]\nlocation = {bucket}\n")
    run_program("quipuctl", "--from", backup, "--data", work_dir / "trial", "restore",
                "--config", work_dir / "trial.conf")
    copy, = (p for p in objects(bucket) if p not in original and bodies[0] in p.read_bytes())
    with running(work_dir / "trial", [*TIERED, f"tier.location={bucket}"]) as trial:
        trial.admin("retention-minimum", seconds=0)
        trial.admin("retention-ttl", seconds=1)
        until(lambda: not copy.exists(), "the deletion")
    assert all(path.read_bytes() == content for path, content in original.items())


def test_restore_repeats_the_uploads_and_erasures_of_a_continuous_backup(node, bucket, work_dir):
    auditor = Auditor(node, work_dir)
    (alice,), (bob,), (erased,) = new_accounts(node, 3)
    bodies, secret = [os.urandom(3000)], os.urandom(3000)
    send(node, alice, [(bob.account, bodies[0]), (erased.account, secret)])
    await_tiered(bucket, [node], secret)
    with following([node], work_dir / "backup"):
        bodies += fill(node, alice, bob)
        node.admin("account-erase", account=hex_id(erased))
        await_tiered(bucket, [node], *bodies)
        until(lambda: not in_bucket(bucket, secret), "the erasure")
        wait_backed_up([node])
    new_bucket = work_dir / "new-bucket"
    new_bucket.mkdir()
    node.set(f"tier.location={new_bucket}")
    restore(auditor, work_dir / "backup", f"tier.location={new_bucket}")
    await_tiered(new_bucket, [node], *bodies)
    until(lambda: not in_bucket(new_bucket, secret), "the repeated erasure")
    assert inbox(node, bob) == bodies
