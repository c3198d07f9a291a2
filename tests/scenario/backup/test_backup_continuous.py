"""Tests quipuctl backup --follow (docs/operations/backup.md). test_backup_log.py tests what a
restore does with the log."""

import hashlib
import os
import shutil
import signal

import pytest

from support.api.device import device_in_shard, hex_id, new_accounts
from support.api.traffic import Sender, read_all, send
from support.api.wire import b64, unb64
from support.ctl.backup import (admin_relay, catalog, files, following, restore, verify,
                                wait_backed_up)
from support.ctl.doctor import doctor
from support.host.shim import Shim
from support.programs import ctl_json, quipuctl
from support.server import Cluster
from support.testenv import SANITIZED, WAIT_S
from support.waiting import in_thread, retry_if_file_vanishes, run, until

UNLIMITED = ["quota.write_rate=0", "sends.burst=0", "sends.non_contact_burst=0"]


def restored_bodies(start, dest, recipient, *settings):
    restore(dest, "--data", dest.parent / "restored")
    node = start(*settings, name="restored")
    return [record["body"] for record in run(read_all(node.address, recipient))]


def test_backup_follows_a_cluster_under_load_through_failures(start, work_dir):
    dest = work_dir / "backup"

    async def scenario(cluster):
        nodes = cluster.running()
        sender.start(4)
        await sender.wait_acks(20)
        with following(nodes, dest):
            first = catalog(dest)
            await sender.wait_acks(20)
            nodes[0].kill()     # from which the backup reads
            await sender.wait_acks(20)
            await in_thread(wait_backed_up, nodes)
        await sender.wait_acks(20)      # while no backup runs
        with following(nodes, dest):
            await sender.wait_acks(20)
            acknowledged = sender.bodies()
            await in_thread(wait_backed_up, nodes)
        await sender.finish()
        assert catalog(dest) == first, "only the log was written"
        return acknowledged

    with Cluster(shards=4) as cluster:
        (source,), (recipient,) = new_accounts(cluster.any(), 2)
        sender = Sender(cluster, source, recipient)
        acknowledged = run(scenario(cluster), 10 * WAIT_S)
        shutil.copy(cluster.dir / "token.key", work_dir / "keys")
    bodies = restored_bodies(start, dest, recipient, "shards.count=4")
    assert len(bodies) >= len(acknowledged) and bodies == sender.bodies()[:len(bodies)]


def test_other_shards_advance_while_one_has_no_quorum(start, work_dir):
    dest = work_dir / "backup"
    settings = ["placement.automatic=no", "placement.replicas=1"]
    with Cluster(n=1, shards=3, settings=settings) as cluster:
        one = cluster.nodes[1]
        stolen, recipient, sender = (device_in_shard(one, shard) for shard in (0, 1, 2))
        until(lambda: one.admin("node-list")["nodes"], "the node table")
        ctl_json(one, "node", "add", 2, "--addr", cluster.peer_address(2))
        two = cluster.joining_node(2).start()
        until(lambda: quipuctl("--data", one.data, "shard", "move", 2, 1, 2, "--wait").returncode
              == 0, "the move of shard 2")

        def send_and_wait(body):
            send(one, stolen, [(recipient.account, body)])
            until(lambda: any(body in p.read_bytes() for p in dest.glob("log/*.log")),
                  "the message to reach the backup", 3 * WAIT_S)

        with following([one, two], dest):
            two.kill()
            send_and_wait(b"during the outage")
        complete_ms = verify(dest)["complete_ms"]
        with following([one], dest, wait=False):
            send_and_wait(b"after a restart of the backup")
            one.admin("device-remove", account=hex_id(stolen), device=stolen.number)
            until(lambda: any(b"removal of" in p.read_bytes() for p in dest.glob("log/*.log")),
                  "the removal to reach the backup", 3 * WAIT_S)
            shutil.copytree(dest, work_dir / "partial", ignore=shutil.ignore_patterns("*.part"))
            assert verify(work_dir / "partial")["complete_ms"] == complete_ms
            two.start()
        with following([one, two], dest):
            assert verify(dest)["complete_ms"] > complete_ms
        shutil.copy(cluster.dir / "token.key", work_dir / "keys")
    # Shard 0 has stayed behind, so the restore has to repeat its removal.
    assert restore(work_dir / "partial", "--data", work_dir / "data")["restrictions_repeated"] == 1
    restored = start("shards.count=3", name="data")
    assert [record["body"] for record in run(read_all(restored.address, recipient))] == [
        b"during the outage", b"after a restart of the backup"]
    assert restored.admin("account", account=hex_id(sender))["shard"] == 2


def test_log_advances_while_a_snapshot_is_copied(start, work_dir):
    node, dest = start(*UNLIMITED), work_dir / "backup"
    (sender,), (recipient,) = new_accounts(node, 2)
    with following([node], dest, "--snapshot-interval", "1s", "--rate", "1"):
        send(node, sender, [(recipient.account, os.urandom(60_000)) for _ in range(200)])

        @retry_if_file_vanishes
        def large_file_is_incomplete():
            """The name has the final size. A snapshot from the middle of the sends ends sooner."""
            return any(2 << 20 < p.stat().st_size < int(p.name.split(".")[4]) - (4 << 20)
                       for p in dest.glob("0000/seg/*.part"))

        until(large_file_is_incomplete, "a snapshot with the new records", 3 * WAIT_S)
        before = catalog(dest)
        send(node, sender, [(recipient.account, b"meanwhile")])
        wait_backed_up([node])
    assert catalog(dest) == before
    # The interrupted replacement has not reset the size, which decides when the next one is due.
    sizes = [p.stat().st_size for p in sorted(dest.glob(f"log/{before['log']['id']}-*.log"))
             if int(p.stem.split("-")[1]) >= before["log"]["first"]]
    assert verify(dest)["log_bytes"] == sum(sizes)
    assert restored_bodies(start, dest, recipient)[200:] == [b"meanwhile"]


def test_erased_content_and_old_files_leave_the_backup(start, work_dir):
    node, dest = start("retain.period=1s"), work_dir / "backup"
    (sender,), (erased,), (kept,) = new_accounts(node, 3)
    secret, other = os.urandom(64), os.urandom(64)

    @retry_if_file_vanishes
    def stored():
        return b"".join(files(dest).values())

    ctl_json(node, "backup", "--to", work_dir / "older")
    with following([node], dest, "--snapshot-interval", "2s"):
        send(node, sender, [(erased.account, secret), (kept.account, other)])
        until(lambda: secret in stored(), "the message to reach the backup")
        node.admin("account-erase", account=f"{erased.account:016x}")
        until(lambda: secret not in stored(), "the message to leave the backup", 3 * WAIT_S)
        until(lambda: len(list(dest.glob("0000/rows-*"))) == 1 and
              len(list(dest.glob("log/*"))) <= 3, "the deletion of obsolete files")
    assert restored_bodies(start, dest, kept) == [other]
    # The log file that recorded the erasure has been deleted, but a later one repeats it.
    assert restore(work_dir / "older", "--restrictions", dest, "--data",
                   work_dir / "from-older")["restrictions_repeated"] == 1


@pytest.mark.parametrize("journal, continues", [("64MiB", True), ("8MiB", False)],
                         ids=["kept", "recycled"])
def test_backup_catches_up_after_a_pause(start, work_dir, journal, continues):
    node = start(*UNLIMITED, "journal.file_size=1MiB", f"journal.max={journal}",
                 "journal.queue=2MiB", "checkpoint.applied_size=256KiB",
                 "checkpoint.journal_growth=1MiB")
    (sender,), (recipient,) = new_accounts(node, 2)
    dest, bodies = work_dir / "backup", [os.urandom(60_000) for _ in range(320)]
    with following([node], dest) as process:
        log = catalog(dest)["log"]["id"]
        process.process.send_signal(signal.SIGSTOP)
        send(node, sender, [(recipient.account, body) for body in bodies])
        process.process.send_signal(signal.SIGCONT)
        wait_backed_up([node])
        assert (catalog(dest)["log"]["id"] == log) == continues
        assert process.terminate() == 0
    assert restored_bodies(start, dest, recipient) == bodies


def test_cluster_that_lost_its_disks_does_not_replace_the_backup(start, work_dir):
    node, dest = start(), work_dir / "backup"
    with following([node], dest) as process:
        (sender,), (recipient,) = new_accounts(node, 2)
        send(node, sender, [(recipient.account, b"only in the log")])
        wait_backed_up([node])
        process.process.send_signal(signal.SIGSTOP)
        node.kill()
        shutil.rmtree(node.data)
        new_accounts(node.start(), 30)      # Its Raft log is now the longer one.
        process.process.send_signal(signal.SIGCONT)
        assert process.end(3 * WAIT_S) == 1 and "restore it from this backup" in process.log
    assert restored_bodies(start, dest, recipient) == [b"only in the log"]


def copy_disk(node, work_dir):
    """Returns a function that restarts the node from its present data directory."""
    with node.paused():
        shutil.copytree(node.data, work_dir / "old-disk", ignore=shutil.ignore_patterns("*.sock"))

    def revert():
        node.kill()
        shutil.rmtree(node.data)
        (work_dir / "old-disk").rename(node.data)
        node.start()
    return revert


@pytest.mark.parametrize("damaged", [False, True], ids=["intact", "damaged"])
def test_reverted_disk_does_not_replace_the_only_copy_of_lost_records(start, work_dir, damaged):
    node, dest = start(), work_dir / "backup"
    (sender,), (recipient,) = new_accounts(node, 2)
    revert = copy_disk(node, work_dir)
    with following([node], dest):
        send(node, sender, [(recipient.account, b"only in the log")])
        wait_backed_up([node])
        wait_backed_up([node])
    revert()
    new_accounts(node, 30)      # Its Raft log is now the longer one.
    newest = max(dest.glob("log/*.log"))
    if damaged:
        newest.write_bytes(b"damaged")
    for _ in range(2):      # A supervisor restarts the backup.
        with following([node], dest, wait=False) as process:
            assert process.end(3 * WAIT_S) == 1 and "does not continue the log" in process.log
    assert not node.admin("stats")["stats"]["backup_complete_seconds"]
    if damaged:
        newest.unlink()
    assert restored_bodies(start, dest, recipient) == [b"only in the log"]


def test_backup_starts_anew_if_a_reverted_disk_has_lost_no_records(start, work_dir):
    """Neither the indexes nor the Merkle roots show that the Raft logs have diverged."""
    node, dest = start(), work_dir / "backup"
    (sender,), (recipient,) = new_accounts(node, 2)

    async def acknowledge():
        applied = node.admin("shards")["shards"][0]["applied"]
        await recipient.connect(node.address)
        await recipient.wait_inbox(1)
        await recipient.stream.put("recv", cursor=recipient.cursor)
        await in_thread(until, lambda: node.admin("shards")["shards"][0]["applied"] > applied,
                        "the acknowledgment")
        await recipient.close()

    send(node, sender, [(recipient.account, b"acknowledged")])
    with following([node], dest):
        log = catalog(dest)["log"]["id"]
        revert = copy_disk(node, work_dir)
        run(acknowledge())      # a Raft entry without a record
        wait_backed_up([node])
    revert()
    for i in range(20):
        send(node, sender, [(recipient.account, b"%d" % i)])
    with following([node], dest):
        assert catalog(dest)["log"]["id"] != log
    assert restored_bodies(start, dest, recipient)[1:] == [b"%d" % i for i in range(20)]


def test_backup_replaces_files_that_have_disappeared(start, work_dir):
    node, dest = start(), work_dir / "backup"
    (sender,), (recipient,) = new_accounts(node, 2)
    send(node, sender, [(recipient.account, b"kept")])

    def assert_heals():
        wait_backed_up([node])
        verify(dest)

    with following([node], dest) as process:
        for lose in (lambda: dest.rename(work_dir / "unmounted") and dest.mkdir(exist_ok=True),
                     lambda: next(dest.glob("0000/rows-*")).unlink()):
            process.process.send_signal(signal.SIGSTOP)
            lose()
            process.process.send_signal(signal.SIGCONT)
            assert_heals()
    min(dest.glob("log/*.log")).unlink()
    with following([node], dest, wait=False):
        assert_heals()
    assert restored_bodies(start, dest, recipient) == [b"kept"]


def test_stale_listing_neither_overwrites_files_nor_stops_the_reports(start, work_dir):
    node, dest, shim = start(), work_dir / "backup", Shim(work_dir / "shim")
    shim["unlisted_from"] = 2
    with following([node], dest, wrap=shim.wrap) as first:
        until(lambda: len(list(dest.glob("log/*.log"))) >= 2, "an unlisted file")
    before = {path: path.read_bytes() for path in dest.glob("log/*.log")}
    with following([node], dest, wrap=shim.wrap) as second:
        pass
    assert all(path.read_bytes() == contents for path, contents in before.items())
    assert "missing" not in first.log + second.log
    verify(dest)


@pytest.mark.parametrize("damage", ["broken-link", "unlisted-gap", "lost-end"])
def test_damaged_log_is_replaced_instead_of_resumed(start, work_dir, damage):
    node, dest, shim = start(), work_dir / "backup", Shim(work_dir / "shim")

    def wait_replaced():
        until(lambda: catalog(dest)["log"]["id"] != log, "a new log")

    with following([node], dest) as process:
        log = catalog(dest)["log"]["id"]
        until(lambda: len(list(dest.glob("log/*.log"))) >= 3, "three log files")
        process.process.send_signal(signal.SIGSTOP)
        _, second, *later = sorted(dest.glob("log/*.log"))
        if damage == "lost-end":
            for path in second, *later:
                path.unlink()
            node.kill()     # The backup resumes without having noticed the loss.
            process.process.send_signal(signal.SIGCONT)
            process.wait_line("retrying")
            node.start()
            wait_replaced()
    if damage == "broken-link":
        contents = bytearray(second.read_bytes()[:-32])
        contents[20] ^= 1       # in the field `previous`
        second.write_bytes(contents + hashlib.sha256(contents).digest())
    elif damage == "unlisted-gap":
        second.unlink()
        shim["unlisted_from"] = 2
    with following([node], dest, wait=False, wrap=shim.wrap):
        wait_replaced()
    verify(dest)


def test_restart_reads_only_the_end_of_the_log(start, work_dir):
    """Reading a day's log could take longer than the nodes keep their entries."""
    node, dest = start(), work_dir / "backup"
    with following([node], dest):
        log = catalog(dest)["log"]["id"]
        until(lambda: len(list(dest.glob("log/*.log"))) >= 10, "ten log files", 3 * WAIT_S)
    min(dest.glob("log/*.log")).write_bytes(b"damaged")
    with following([node], dest):
        assert catalog(dest)["log"]["id"] == log
    assert "is corrupt" in quipuctl("backup", "verify", dest).stderr


@pytest.mark.skipif(SANITIZED, reason="sanitizers reject a preloaded library")
def test_overdue_backup_starts_a_new_log_instead_of_giving_up(start, work_dir):
    """Its successor would resume the old log too, and fail in the same way."""
    node, dest, shim = start(), work_dir / "backup", Shim(work_dir / "shim")
    ctl_json(node, "backup", "--to", dest)
    log = catalog(dest)["log"]["id"]
    node.account()

    def handle(_, forward):
        response = forward()
        if "entries" in response and not shim["manual_ms"]:
            shim.advance(11 * 60_000)
            # A changed last entry shows that the node's Raft log has diverged.
            entries = unb64(response["entries"])
            response["entries"] = b64(entries[:-1] + bytes([entries[-1] ^ 1]))
        return response

    with admin_relay(work_dir / "relay", node, handle), \
            following([], dest, "--socket", work_dir / "relay", wait=False,
                      wrap=shim.wrap) as process:
        process.wait_line("lacks entries that the backup has; retrying")
        until(lambda: catalog(dest)["log"]["id"] != log, "a new log")
    verify(dest)


def test_backup_that_cannot_heal_withdraws_its_report(start, work_dir):
    node, dest = start(), work_dir / "backup"
    with following([node], dest):
        (dest / "unrelated").touch()
        (dest / "backup.json").unlink()
        until(lambda: not node.admin("stats")["stats"]["backup_complete_seconds"], "the report")


def test_backup_continues_after_the_cluster_was_restored_from_it(start, work_dir):
    node, dest = start(), work_dir / "backup"
    with following([node], dest):
        node.account()
        wait_backed_up([node])
        node.kill()
        shutil.rmtree(node.data)
        epoch = restore(dest, "--data", node.data)["epoch"]
        wait_backed_up([node.start()])
    assert verify(dest)["epoch"] == epoch


def test_doctor_and_metrics_report_the_age(start, work_dir):
    def findings(node):
        return [f["detail"] for f in doctor("--data", node.data)[1] if "backup" in f["detail"]]

    node = start(f"backup.location={work_dir}/backup")
    assert node.admin("stats")["stats"]["backup_expected"] == 1
    for age, snapshot_age, expected in ((5, 80000, None), (90, 80000, " s behind"),
                                        (5, 180000, "50 hours old")):
        node.admin("backup-progress", age_s=age, snapshot_age_s=snapshot_age)
        assert [expected in f for f in findings(node)] == [True] * bool(expected)
    unconfigured = start(name="unconfigured")
    assert not findings(unconfigured)
    unconfigured.admin("backup-progress", age_s=5, snapshot_age_s=5)
    assert "backup.location is not set" in findings(unconfigured)[0]
