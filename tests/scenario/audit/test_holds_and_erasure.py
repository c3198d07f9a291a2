"""Tests legal holds, the certificates of erasures, and the records that outlive a trim
(docs/operations/retention.md, docs/decisions/0110-holds-and-erasure.md)."""

import json
import os
import subprocess
import threading
import time

import pytest

from support.api.device import device_in_shard, hex_id, new_accounts
from support.api.group import CREATE, Group, publish_devices
from support.api.traffic import send
from support.audit.forgery import read_bundle, sign_cut, write_bundle
from support.audit.msglog import b64, load_key, root
from support.audit.verify import (DELETED, FAILED, NOT_ERASED, SETTINGS, VERIFIED, Auditor,
                                  next_second)
from support.node_state import files_containing, on_disk, segments
from support.presets import FAST_RETENTION, running
from support.programs import json_lines, run_program
from support.server import AdminError, Cluster, metric
from support.testenv import BUILD, WAIT_S
from support.waiting import until

FAST = [*SETTINGS, *FAST_RETENTION, "shards.count=2"]
HOLD, ERASE_DEFERRED = 11, 12


@pytest.fixture
def node(work_dir):
    with running(work_dir / "data", FAST) as started:
        yield started


@pytest.fixture
def auditor(node, work_dir):
    return Auditor(node, work_dir)


def ctl(node, *args):
    return run_program("quipuctl", "--data", node.data, *args).stdout


def send_secret(node, sender, to, **fields):
    """Random bytes are incompressible, so they appear verbatim in a segment."""
    body = os.urandom(3000)
    send(node, sender, [(to, body)], **fields)
    until(lambda: on_disk(node, body), "the message to reach its segment")
    return body


def await_deletion(node, *bodies):
    until(lambda: not any(on_disk(node, body) for body in bodies), "the deletion")


def erasures(auditor, *args):
    result = auditor.verify(*auditor.server(), *args, status=(VERIFIED, DELETED, NOT_ERASED))
    return {e["account"]: e["state"] for e in result["erasures"]}


def await_state(auditor, device, state):
    until(lambda: erasures(auditor).get(hex_id(device)) == state, f"the state {state}",
          interval=0.3)


def certify(auditor, device, *args, status=VERIFIED):
    return auditor.run("certify", hex_id(device), *(args or auditor.server()), status=status)


# ---- Holds

def test_overlapping_holds_keep_what_was_sent_and_received_across_a_split(node):
    held, other, third = (device_in_shard(node, shard) for shard in (0, 1, 1))
    for name in ("case-1", "case-2"):
        ctl(node, "account", "hold", hex_id(held), "on", "--name", name, "--reason", "Büro")
    received = send_secret(node, other, held.account)
    group = Group()
    group.apply(node, held, publish_devices(node, [held]), CREATE, [other])
    kept = [received, send_secret(node, held, other.account),
            send_secret(node, held, group.id, gepoch=1),
            send_secret(node, other, group.id, gepoch=1)]
    ctl(node, "shard", "split", "--count", "3", "--wait")
    ctl(node, "slots", "move", "0-16383", "2", "--all", "--wait")
    kept.append(send_secret(node, held, other.account))
    holds = json.loads(ctl(node, "--json", "account", "holds"))["holds"]
    assert [(h["name"], h["reason"]) for h in holds] == [("case-1", "Büro"), ("case-2", "Büro")]

    ctl(node, "account", "hold", hex_id(held), "off", "--name", "case-1")
    unrelated = send_secret(node, third, other.account)
    node.admin("retention-ttl", seconds=1)
    await_deletion(node, unrelated)
    assert all(on_disk(node, body) for body in kept)
    # The held records leave the inboxes as usual.
    until(lambda: (a := node.admin("account", account=hex_id(other)))["oldest"] > a["end"],
          "an empty inbox")
    ctl(node, "account", "hold", hex_id(held), "off", "--name", "case-2")
    await_deletion(node, *kept)


def test_hold_keeps_the_records_that_a_moved_group_has_left_behind(node, auditor):
    held, other, third = (device_in_shard(node, 0) for _ in range(3))
    group = Group()
    group.apply(node, held, publish_devices(node, [held]), CREATE, [other])
    send_secret(node, other, group.id, gepoch=1)
    ctl(node, "shard", "split", "--count", "3", "--wait")
    ctl(node, "slots", "move", "0-16383", "2", "--all", "--wait")
    node.admin("account-hold", account=hex_id(held), on=True)
    node.admin("retention-ttl", seconds=1)
    for shard in (0, 1):    # A later record is deleted only after the group's has been scanned.
        ctl(node, "slots", "move", "0-16383", shard, "--all", "--wait")
        await_deletion(node, send_secret(node, third, other.account))
    records = json_lines(auditor.run("replay", *auditor.server(), "--format=jsonl", "--group",
                                     "%016x" % group.id, status=(VERIFIED, DELETED)).stdout)
    assert [r.get("redacted") for r in records if r["kind"] == "message"] == [None]


def test_invalid_change_of_a_hold_is_explained(node):
    account, _ = node.account()
    node.admin("account-hold", account=account, on=True, name="a", reason="first")
    for fields, message in [({"account": "%016x" % 7}, "not-found"),
                            ({"name": "a", "reason": "second"}, "another reason"),
                            ({"name": "b", "on": False}, "no hold of that name"),
                            ({"name": "a b"}, "letters"), ({"name": "a" * 65}, "letters"),
                            ({"name": 1}, "letters"), ({"reason": "x" * 1025}, "at most")]:
        with pytest.raises(AdminError, match=message):
            node.admin("account-hold", **{"account": account, "on": True, **fields})


# ---- Erasure

def test_hold_on_the_account_or_a_sender_defers_an_erasure(node, auditor):
    erased, sender, other = (device_in_shard(node, shard) for shard in (1, 0, 0))
    kept, destroyed = (send_secret(node, d, erased.account) for d in (sender, other))
    sent = send_secret(node, erased, other.account)
    for device in (erased, sender):
        node.admin("account-hold", account=hex_id(device), on=True)
    assert "was not erased" in certify(auditor, erased, status=NOT_ERASED).stderr
    node.admin("account-erase", account=hex_id(erased))
    await_state(auditor, erased, "deferred")
    assert on_disk(node, kept) and on_disk(node, destroyed)

    node.admin("account-hold", account=hex_id(erased), on=False)
    await_deletion(node, destroyed)
    until(lambda: f"hold on account {hex_id(sender)}" in
          certify(auditor, erased, status=NOT_ERASED).stderr, "the second deferral", interval=0.3)
    assert erasures(auditor, "--erasure-deadline", "1s") == {hex_id(erased): "deferred"}
    assert on_disk(node, kept)

    node.admin("account-hold", account=hex_id(sender), on=False)
    await_state(auditor, erased, "complete")
    assert not on_disk(node, kept) and on_disk(node, sent)
    text = certify(auditor, erased).stdout
    assert "every replica of shard 1 (node 1)" in text and "in groups: 1." in text
    assert "also cover the log files in object storage" in text


def test_erasure_that_is_not_carried_out_becomes_a_finding_and_survives_a_restart(work_dir):
    with running(work_dir / "data", [*FAST, "retain.period=24h", "retain.roll_age=24h"]) as node:
        auditor = Auditor(node, work_dir)
        (erased,), (sender,) = new_accounts(node, 2)
        body = send_secret(node, sender, erased.account)
        node.admin("account-erase", account=hex_id(erased))
        assert "is in progress" in auditor.run("verify", *auditor.server()).stdout
        until(lambda: erasures(auditor, "--erasure-deadline", "1s")[hex_id(erased)] == "overdue",
              "the deadline")
        finding, = auditor.verify(*auditor.server(), "--erasure-deadline", "1s",
                                  status=NOT_ERASED)["findings"]
        assert finding["check"] == "erasure" and "still readable: 1" in finding["message"]
        until(lambda: metric(node, "erasure_stalled_seconds") > 0, "the metric")
        node.kill()
        node.set("retain.period=1s")
        node.start()
        await_state(auditor, erased, "complete")
        assert not on_disk(node, body)
        until(lambda: metric(node, "erasure_stalled_seconds") == 0, "the metric")


def test_each_overdue_erasure_is_one_finding(work_dir):
    with running(work_dir / "data", [*SETTINGS, "shards.count=1", "retain.period=24h"]) as node:
        auditor, accounts = Auditor(node, work_dir), [node.account()[0] for _ in range(3)]
        for account in accounts:
            node.admin("account-erase", account=account)
        deadline = "--erasure-deadline", "1s"
        until(lambda: set(erasures(auditor, *deadline).values()) == {"overdue"}, "the deadline")
        assert len(auditor.verify(*auditor.server(), *deadline, status=NOT_ERASED)["findings"]) == 3
        text = auditor.run("verify", *auditor.server(), *deadline, status=NOT_ERASED).stdout
        assert [text.count(account) for account in accounts] == [1, 1, 1]


def test_erasure_is_certified_only_after_every_replica_has_attested(work_dir):
    with Cluster(shards=1, settings=[*SETTINGS, *FAST_RETENTION]) as cluster:
        node, absent = cluster.nodes[1], cluster.nodes[3]
        auditor = Auditor(node, work_dir)
        (erased,), (sender,) = new_accounts(node, 2)
        body = send_secret(node, sender, erased.account)
        until(lambda: on_disk(absent, body), "the replication")
        absent.stop()
        node.admin("account-erase", account=hex_id(erased))
        until(lambda: "shard 0 lacks the attestation of node 3 (payloads still readable: 0)" in
              certify(auditor, erased, status=NOT_ERASED).stderr, "the others", interval=0.3)
        absent.start()
        await_state(auditor, erased, "complete")
        assert not any(on_disk(n, body) for n in cluster.nodes.values())
        assert "(node 1, node 2, node 3)" in certify(auditor, erased).stdout
        replay = auditor.run("replay", *auditor.server(), "--kind=attestation",
                             status=(VERIFIED, DELETED)).stdout
        assert all(f"node {i} has attested" in replay for i in cluster.nodes)

        # Attestations while a node is down must not break the chain of a strict trust file.
        strict = auditor.trust.read_text().replace("\nquorum 2\n", "\nquorum 3\n")
        assert "\nquorum 3\n" in strict
        auditor.trust.write_text(strict)
        until(lambda: not certify(auditor, erased, status=(VERIFIED, FAILED)).returncode,
              "a checkpoint that all nodes have cosigned", interval=0.3)


def test_attestation_does_not_count_after_a_repair_has_returned_the_payloads(work_dir):
    cluster = Cluster(shards=1, settings=[*SETTINGS, *FAST_RETENTION, "store.segment_size=1MiB"])
    slow, node, repaired = (cluster.nodes[i] for i in (1, 2, 3))
    slow.set("retain.rate=1MiB")    # A repair asks the node with the lowest ID first.
    with cluster:
        cluster.stop_balancer()
        cluster.transfer(0, 2)
        node.admin("retention-minimum", seconds=86400)      # A trim would not be slow.
        auditor = Auditor(node, work_dir)
        (erased,), (sender,) = new_accounts(node, 2)
        send(node, sender, [(erased.account, os.urandom(50000)) for _ in range(300)])
        body = send_secret(node, sender, erased.account)
        node.admin("account-erase", account=hex_id(erased))

        def lacks_only(node_id):
            result = certify(auditor, erased, status=(VERIFIED, NOT_ERASED))
            return not result.returncode or f"attestation of node {node_id} (" in result.stderr

        until(lambda: lacks_only(1), "two attestations", interval=0.3)
        repaired.stop()
        repaired.set("retain.rate=1MiB")
        repaired.start().admin("repair", shard=0)
        repaired.process.wait_line("event=shard_repaired .* peer=1 ")
        repaired.stop()
        assert on_disk(repaired, body)
        until(lambda: lacks_only(3), "the attestation of the sender", 3 * WAIT_S, 0.3)
        assert erasures(auditor) == {hex_id(erased): "in-progress"}

        quarantined = repaired.data / "quarantine/000002-0000-2-state.mdb"  # by a second repair
        quarantined.write_bytes(body)
        repaired.set("retain.rate=64MiB")
        repaired.start()
        await_state(auditor, erased, "complete")
        assert [path for n in cluster.nodes.values() for path in files_containing(n, body)] == []


def test_no_file_of_any_node_has_a_payload_once_the_erasure_is_certified(work_dir):
    with Cluster(shards=2, settings=[*SETTINGS, *FAST_RETENTION, "shards.count=2"]) as cluster:
        node, restarted = cluster.nodes[1], cluster.nodes[3]
        auditor = Auditor(node, work_dir)
        erased, other, sender = (device_in_shard(node, shard) for shard in (0, 0, 1))
        bodies = []
        for _ in range(4):      # Fills more than one journal file.
            send(node, sender, [(other.account, os.urandom(20000)) for _ in range(20)])
            bodies += [send_secret(node, d, erased.account) for d in (sender, other)]
        for n in cluster.nodes.values():
            until(lambda: any(p.suffix == ".jnl" for p in files_containing(n, bodies[-1])),
                  "the replication")
        node.admin("account-erase", account=hex_id(erased))
        await_deletion(restarted, *bodies)
        restarted.kill()
        restarted.start()
        await_state(auditor, erased, "complete")
        assert "its journal no longer" in certify(auditor, erased).stdout
        # A part suffices, because a payload's start may have been overwritten.
        assert [path for n in cluster.nodes.values() for body in bodies
                for part in (body[:32], body[-32:]) for path in files_containing(n, part)] == []


def test_copies_beside_the_replica_do_not_outlive_an_attestation(node, auditor):
    erased, sender = device_in_shard(node, 0), device_in_shard(node, 1)
    body = send_secret(node, sender, erased.account)
    node.stop()
    segment, = [path for path in segments(node) if body in path.read_bytes()]
    other_shard = "quarantine/000002-0001-1-" + segment.name
    for name in [f"quarantine/000001-0000-1-{segment.name}", other_shard, "conflicts.tmp",
                 f"shards/0000-2/seg/{segment.name}",                   # an abandoned transfer
                 f"shards/0000-1/seg/{segment.name[:16]}.7.seg"]:       # a compaction's output
        (node.data / name).parent.mkdir(parents=True, exist_ok=True)
        (node.data / name).write_bytes(b"other" if name == other_shard else body)
    node.start().admin("account-erase", account=hex_id(erased))
    await_state(auditor, erased, "complete")
    assert files_containing(node, body) == [] and (node.data / other_shard).exists()
    assert "event=stray_file_deleted" in node.process.log
    assert "event=quarantine_deleted" in node.process.log


def test_evidence_outlives_a_restart_and_the_repetition_of_an_attestation(node, auditor):
    def attestations():
        return auditor.run("replay", *auditor.server(), "--format=jsonl", "--shard=0",
                           "--kind=attestation", status=(0, DELETED)).stdout.count("\n")

    erased = device_in_shard(node, 0)
    node.admin("account-erase", account=hex_id(erased))
    await_state(auditor, erased, "complete")
    before = attestations()
    node.stop()
    evidence = [node.data / "quarantine/000001-0000-1-state.mdb",
                node.data / f"shards/0000-1/seg/{1 << 30:016x}.0.seg"]  # beyond a reverted state
    for path in evidence:
        path.parent.mkdir(exist_ok=True)
        path.write_text("evidence")
    ctl(node.start(), "shard", "split", "--count", "3")     # changes the signer set
    until(lambda: attestations() > before, "another attestation", interval=0.3)
    assert all(path.exists() for path in evidence)


@pytest.mark.parametrize("name", ["conflicts/discarded-0.entries",
                                  f"shards/0000-1/seg/{1 << 30:016x}.0.seg"])
def test_node_attests_nothing_until_its_conflicts_are_deleted(node, auditor, name):
    erased, sender = device_in_shard(node, 0), device_in_shard(node, 1)
    body = send_secret(node, sender, erased.account)
    kept = node.data / name
    kept.parent.mkdir(exist_ok=True)
    kept.write_bytes(body)
    node.admin("account-erase", account=hex_id(erased))
    until(lambda: "event=attestation_withheld shard=0" in node.process.log or
          erasures(auditor)[hex_id(erased)] == "complete", "the purge", interval=0.3)
    until(lambda: metric(node, "erasure_stalled_seconds") > 0 or
          erasures(auditor)[hex_id(erased)] == "complete", "the metric", interval=0.3)
    assert "attestation of node 1" in certify(auditor, erased, status=NOT_ERASED).stderr
    assert name.removesuffix("discarded-0.entries") in node.process.log.split("_withheld")[1]
    kept.unlink()
    await_state(auditor, erased, "complete")


def test_segment_of_a_reverted_log_stays_after_the_log_has_grown_past_it(work_dir):
    with running(work_dir / "data", [*SETTINGS, "shards.count=1"]) as node:
        (alice,), (bob,) = new_accounts(node, 2)
        ack, _ = send(node, alice, [(bob.account, b"first"), (bob.account, b"second")])
        node.stop()
        evidence = node.data / f"shards/0000-1/seg/{ack['offset']:016x}.0.seg"
        evidence.write_text("evidence")
        node.start()
        assert evidence.exists()


def test_neither_an_idle_cluster_nor_an_old_shard_hides_an_overdue_erasure(work_dir):
    deadline = ["--erasure-deadline", "4s"]
    with running(work_dir / "data", [*SETTINGS, "shards.count=2", "retain.period=24h"]) as node:
        auditor = Auditor(node, work_dir)
        erased, sender = device_in_shard(node, 0), device_in_shard(node, 0)
        send(node, sender, [(erased.account, b"secret")])
        auditor.run("export", *auditor.server(), work_dir / "old")
        node.admin("account-erase", account=hex_id(erased))
        with subprocess.Popen([BUILD / "quipu-audit", "verify", "--trust", auditor.trust, "--json",
                               "--follow", "--interval=1", *auditor.server(), *deadline],
                              stdout=subprocess.PIPE, text=True) as follower:
            timer = threading.Timer(WAIT_S, follower.kill)
            timer.start()
            overdue = any('"state":"overdue"' in line for line in follower.stdout)
            timer.cancel()
            follower.kill()
        assert overdue
        send(node, sender, [(sender.account, b"for a later checkpoint")])
        auditor.run("export", *auditor.server(), work_dir / "new")
    (old, old_cut), (new, _) = read_bundle(work_dir / "old"), read_bundle(work_dir / "new")
    write_bundle(work_dir / "spliced", [new[0], old[1]], old_cut)
    auditor.verify("--bundle", work_dir / "spliced", *deadline, status=NOT_ERASED)


def test_stream_of_erasures_does_not_postpone_an_attestation(node, auditor):
    def erase_another():
        (account,), (sender,) = new_accounts(node, 2)
        send(node, sender, [(account.account, b"x")])
        node.admin("account-erase", account=hex_id(account))
        return hex_id(account)

    first = erase_another()
    until(lambda: erase_another() and erasures(auditor).get(first) == "complete",
          "the first attestation")


def test_certificate_covers_the_former_shards_of_an_account(node, auditor):
    erased, sender = device_in_shard(node, 0), device_in_shard(node, 1)
    body = send_secret(node, sender, erased.account)
    ctl(node, "slots", "move", "0-16383", "1", "--all", "--wait")
    node.admin("account-erase", account=hex_id(erased))
    await_state(auditor, erased, "complete")
    assert not on_disk(node, body)
    text = certify(auditor, erased).stdout
    assert "replica of shard 0" in text and "replica of shard 1" in text


def test_erasure_after_the_end_of_the_source_is_not_certified(node, auditor):
    erased, sender = device_in_shard(node, 0), device_in_shard(node, 1)
    path = auditor.directory / "bundle"

    def export():
        auditor.run("export", *auditor.server(), path, status=(VERIFIED, DELETED))
        return read_bundle(path)

    send_secret(node, sender, erased.account)
    old, old_cut = export()
    next_second()
    node.admin("account-erase", account=hex_id(erased))
    await_state(auditor, erased, "complete")
    new, _ = export()
    certify(auditor, erased, "--bundle", path)
    spliced, log_key = [new[0], old[1]], load_key(node.data / "log.key")
    for logs, cut in [(spliced, old_cut), (spliced, sign_cut(spliced, int(time.time()), log_key)),
                      (new, sign_cut(old, int(time.time()), log_key))]:
        write_bundle(path, logs, cut)
        assert "the erasure was completed after that" in certify(
            auditor, erased, "--bundle", path, status=NOT_ERASED).stderr


# ---- Permanent records

def trim_a_history(node, auditor):
    """Trims the records of a hold and an erasure, and returns the erased device."""
    (erased,), (sender,), (recipient,) = new_accounts(node, 3)
    send(node, sender, [(recipient.account, b"x")] * 40)
    node.admin("account-hold", account=hex_id(erased), on=True, reason="case 1")
    node.admin("account-hold", account=hex_id(erased), on=False)
    node.admin("account-erase", account=hex_id(erased))
    await_state(auditor, erased, "complete")
    node.admin("retention-ttl", seconds=1)
    ack, = send(node, sender, [(recipient.account, b"last")])
    until(lambda: node.admin("retention")["shards"][0]["oldest"] > ack["offset"], "the trim")
    return erased


def test_permanent_records_outlive_trims_and_the_pruning_of_hashes(work_dir):
    with running(work_dir / "data", [*FAST, "shards.count=1", "audit.hash_retention=1s"]) as node:
        auditor = Auditor(node, work_dir)
        erased = trim_a_history(node, auditor)
        auditor.run("export", *auditor.server(), work_dir / "bundle", status=DELETED)
        backup = auditor.back_up("backup")
        auditor.run("export", "--backup", backup, work_dir / "second", status=DELETED)
        for source in (auditor.server(), ["--bundle", work_dir / "second"], ["--backup", backup]):
            records = json_lines(auditor.run("replay", *source, "--format=jsonl", "--kind",
                                             "operator,hold").stdout)
            auditor.run("replay", *source, "--kind=hold,message", status=DELETED)
            assert records[0]["operator"]["action"] == "auditor-grant"
            assert f"placed the hold default on {hex_id(erased)}: case 1" in [
                r["detail"] for r in records]
        for source in (auditor.server(), ["--bundle", work_dir / "bundle"]):
            assert "except for the permanent records" in auditor.run("verify", *source,
                                                                     status=DELETED).stdout
            assert "was closed at" in certify(auditor, erased, *source).stdout


def test_no_permanent_record_can_be_omitted_or_changed(work_dir):
    with running(work_dir / "data", [*FAST, "shards.count=1"]) as node:
        auditor = Auditor(node, work_dir)
        trim_a_history(node, auditor)
        auditor.run("export", *auditor.server(), work_dir / "bundle", status=DELETED)
    (log,), cut = read_bundle(work_dir / "bundle")
    honest, forged = log.permanent, work_dir / "forged"
    assert len({record.kind for record in honest.values()}) == 5
    for offset, record in honest.items():
        others = {k: v for k, v in honest.items() if k != offset}
        for log.permanent, check in [(others, "permanent"),
                                     ({**others, offset: record.redacted()}, "changed"),
                                     ({**others, offset: record.changed(time=1)}, "changed")]:
            write_bundle(forged, [log], cut)
            findings = auditor.verify("--bundle", forged, status=FAILED)["findings"]
            assert [f["check"] for f in findings] == [check]
            auditor.run("replay", "--bundle", forged, "--kind=hold",
                        status=DELETED if check == "permanent" else FAILED)


class Forger:
    """Appends records to the only shard of an exported log, and signs them with its node's keys."""

    def __init__(self, node, auditor):
        self.auditor, self.path = auditor, auditor.directory / "bundle"
        auditor.run("export", *auditor.server(), self.path)
        (self.log,), _ = read_bundle(self.path)
        self.key, self.log_key = (load_key(node.data / name) for name in ("cosign.key", "log.key"))

    def append(self, kind, **fields):
        last = self.log.records[-1]
        self.log.records.append(last.changed(**{
            "kind": kind, "lamport": last.lamport + 1, "n": 0, "seq": 0, "payload": b"", **fields}))

    def verify(self, status, cut_age_s=0):
        """Verifies the log as of a week later."""
        self.log.rehash()
        note, time_s = self.log.checkpoint, int(time.time()) + 7 * 86400
        note.lines[1:3] = [str(self.log.end), b64(root(self.log.leaves))]
        names = [line.split()[1] for line in note.signatures]
        note.signatures = [self.log_key.sign(name, note.text) if name == note.origin else
                           self.key.cosign(name, note.text, time_s) for name in names]
        write_bundle(self.path, [self.log],
                     sign_cut([self.log], time_s - cut_age_s, self.log_key))
        return self.auditor.verify("--bundle", self.path, status=status)


def test_only_a_hold_on_the_sender_justifies_a_remaining_payload(work_dir):
    with running(work_dir / "data", [*SETTINGS, "shards.count=1", "retain.period=24h"]) as node:
        auditor = Auditor(node, work_dir)
        (erased,), (other,), (held,), (unrelated,) = new_accounts(node, 4)
        for on in True, False:
            node.admin("account-hold", account=hex_id(unrelated), on=on)
        send(node, held, [(erased.account, b"kept")])
        ack, = send(node, other, [(erased.account, b"not kept")])
        node.admin("account-hold", account=hex_id(held), on=True)
        node.admin("account-erase", account=hex_id(erased))
        forger = Forger(node, auditor)
    records = forger.log.records
    forger.append(ERASE_DEFERRED, key=erased.account, sender=held.account)
    assert forger.verify(NOT_ERASED)["erasures"][0]["state"] == "overdue"
    assert forger.verify(NOT_ERASED, cut_age_s=7 * 86400)["erasures"][0]["state"] == "overdue"
    # The recent release of an unrelated hold does not extend the deadline.
    placed, released = (r for r in records if r.kind == HOLD and r.key == unrelated.account)
    for change in placed, released:
        forger.append(HOLD, key=change.key, payload=change.payload,
                      time=change.time + 7 * 86400_000 - 600_000)
    assert forger.verify(NOT_ERASED)["erasures"][0]["state"] == "overdue"
    records[ack["offset"]] = records[ack["offset"]].redacted()
    assert forger.verify(VERIFIED)["erasures"][0]["state"] == "deferred"
    # A retained permanent record has no excuse for a missing payload.
    at = next(i for i, record in enumerate(records) if record.kind == HOLD)
    records[at] = records[at].redacted()
    assert [(f["check"], f["offset"]) for f in forger.verify(FAILED)["findings"]] == [
        ("changed", at)]
