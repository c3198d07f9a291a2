"""Tests that `quipu-audit` verifies a cluster as a whole: against one signed cut, with the
references between shards, for a period, and on each replica (docs/decisions/0109-signed-cuts.md).

QUIPU_FORGERIES sets the number of random forgeries (`make forgeries` uses 10,000), and QUIPU_SEED
their seed.
"""

import collections
import datetime
import json
import os
import random
import re
import struct
import subprocess
import time

import pytest

from support.api.device import device_in_shard, new_accounts
from support.api.traffic import send
from support.audit import history as stages
from support.audit import msglog
from support.audit.forgery import FRAME_HEADER, PAGE, LyingGateway, sign_cut, write_bundle, xxh3
from support.audit.forgery_fuzzer import Fuzzer, cut_time
from support.audit.history import ACCEPTED, History, copies
from support.audit.verify import (DELETED, FAILED, SETTINGS, UNCHECKED, VERIFIED, Auditor,
                                  next_second)
from support.node_state import on_disk, segments
from support.presets import FAST_RETENTION, running
from support.programs import json_lines
from support.server import Cluster, Node, metric
from support.testenv import BUILD
from support.waiting import until

FORGERIES = int(os.environ.get("QUIPU_FORGERIES") or 300)
SEED = int(os.environ.get("QUIPU_SEED") or random.randrange(1 << 32))


def findings(result):
    return [(f["shard"], f["check"], f.get("offset")) for f in result["findings"]]


def now():
    return datetime.datetime.now(datetime.timezone.utc).isoformat(timespec="milliseconds")


@pytest.fixture(scope="module")
def history(tmp_path_factory):
    directory = tmp_path_factory.mktemp("history")
    node = Node(directory / "data", stages.SETTINGS).start()
    try:
        return History(node, directory)
    finally:
        node.finish()


class Forger:
    """Edits the bundle of a stage. It has the keys of the only node."""

    def __init__(self, history, directory, stage):
        self.history, self.path = history, directory / "bundle"
        self.logs, self.cut = history.stages[stage].logs(), history.stages[stage].cut()
        self.log_key = msglog.load_key(history.node.data / "log.key")

    def verify(self, *args, status):
        write_bundle(self.path, self.logs, self.cut)
        return self.history.verify("--bundle", self.path, *args, status=status)

    def sign_cut(self):
        self.cut = sign_cut(self.logs, int(time.time()), self.log_key)

    def change(self, shard, offset, **fields):
        """Changes a record, and signs the result as the whole cluster would."""
        log = self.logs[shard]
        log.records[offset] = log.records[offset].changed(**fields)
        log.rehash()
        note = log.checkpoint = log.checkpoint.for_tree(log.leaves)
        node_key = msglog.load_key(self.history.node.data / "cosign.key")
        name = f"quipu/{note.origin.split('/')[1]}/node/1"
        note.signatures = [node_key.cosign(name, note.text, int(time.time())),
                           self.log_key.sign(note.origin, note.text)]
        self.sign_cut()


# ---- The cut

@pytest.mark.parametrize("form", ["bundle", "backup"])
def test_honest_sources_verify_in_order_with_one_state_file(history, tmp_path, form):
    for name, stage in history.stages.items():
        result = history.verify(f"--{form}", getattr(stage, form), "--state", tmp_path / "state",
                                *["--accept-epoch"] * (name == "restored"), status=ACCEPTED)
        assert result["summary"].endswith(f"complete up to {result['complete_until']}.")
        if form == "bundle":
            assert result["complete_until"] == cut_time(stage.cut())
        if name != "compacted":
            assert result["verdict"] == "verified"
            assert not [note for note in result["notes"] if note.startswith("Copies")]


@pytest.mark.parametrize("shard", [0, 1])
def test_shard_from_an_earlier_audit_is_refused(history, tmp_path, shard):
    forger = Forger(history, tmp_path, "later")
    forger.verify(status=VERIFIED)
    forger.logs[shard] = old = history.stages["early"].logs()[shard]
    result = forger.verify(status=FAILED)
    assert findings(result) == [(shard, "cut", old.end)] and not result["complete_until"]
    for command in ["replay"], ["export", tmp_path / "copy"]:
        assert "older than the signed cut" in history.run(
            *command, "--bundle", forger.path, status=FAILED).stderr


def test_shard_from_before_a_restore_is_refused(history, tmp_path):
    forger = Forger(history, tmp_path, "restored")
    forger.logs[2] = history.stages["lost"].logs()[2]
    assert findings(forger.verify(status=FAILED)) == [(2, "cut", None)]


def test_old_shard_0_cannot_hide_an_added_shard(history, tmp_path):
    forger = Forger(history, tmp_path, "split")
    forger.logs = [history.stages["later"].logs()[0], forger.logs[1]]
    forger.verify(status=FAILED)
    # Shard 0 itself matches, so only the cut's count shows the omission.
    forger.cut = sign_cut([*forger.logs, history.stages["split"].logs()[2]], 1, forger.log_key)
    assert "does not contain shard 2" in forger.verify(status=UNCHECKED)["summary"]


def test_log_key_cannot_hide_an_added_shard_behind_an_earlier_signer_set(history, tmp_path):
    forger = Forger(history, tmp_path, "split")
    del forger.logs[2], forger.logs[0].signers[1:]
    forger.sign_cut()
    assert "does not contain shard 2" in forger.verify(status=UNCHECKED)["summary"]


def test_cut_must_be_present_signed_and_of_the_same_records(history, tmp_path):
    forger = Forger(history, tmp_path, "later")
    honest = forger.cut
    forger.cut = b""
    assert "no signed cut" in forger.verify(status=UNCHECKED)["summary"]
    forger.verify("--shard", 1, status=VERIFIED)
    forger.cut = sign_cut(forger.logs, 1, msglog.Key(os.urandom(32)))
    assert "not signed by the log key" in forger.verify(status=FAILED)["summary"]
    forger.change(1, 0, ttl=7)
    forger.cut = honest
    assert (1, "cut", None) in findings(forger.verify(status=FAILED))


def test_state_file_remembers_the_cut(history, tmp_path):
    forger, state = Forger(history, tmp_path, "later"), ["--state", tmp_path / "state"]
    forger.verify(*state, status=VERIFIED)
    forger.cut = history.stages["early"].cut()
    assert forger.verify(status=VERIFIED)["complete_until"] == cut_time(forger.cut)
    for _ in range(2):
        assert findings(forger.verify(*state, status=UNCHECKED)) == [(0, "older", None)]


def test_log_key_cannot_make_a_source_look_recent(history, tmp_path):
    forger = Forger(history, tmp_path, "early")
    forger.cut = sign_cut(forger.logs, int(time.time()) + 3600, forger.log_key)
    result = forger.verify(status=VERIFIED)
    assert result["complete_until"] == min(s["signed_at"] for s in result["shards"])


def test_idle_shards_sign_only_for_an_audit(work_dir):
    with running(work_dir / "data", SETTINGS) as node:
        auditor = Auditor(node, work_dir)
        first = auditor.audit()
        until(lambda: now()[:19] > max(s["signed_at"][:19] for s in first["shards"]), "a second")
        started = now()[:19]
        assert auditor.audit()["complete_until"][:19] >= started

        with LyingGateway(node.address, None, None) as gateway, subprocess.Popen(
                [BUILD / "quipu-audit", "verify", "--trust", auditor.trust, "--follow", "--json",
                 "--interval=1", *auditor.server(gateway.url)], stdout=subprocess.PIPE) as follower:
            try:
                follower.stdout.readline()
                signed = metric(node, "audit_checkpoints")
                heads = gateway.requests["/v1/audit/1/head"]
                until(lambda: gateway.requests["/v1/audit/1/head"] > heads + 1, "two more passes")
                assert metric(node, "audit_checkpoints") == signed
                node.auditor()      # appends a record
                assert json.loads(follower.stdout.readline())["verdict"] == "verified"
                assert gateway.requests["/v1/audit/signed-cut"] >= 2
            finally:
                follower.kill()


# ---- References

def test_log_key_cannot_withhold_the_original_of_a_copy(history, tmp_path):
    forger = Forger(history, tmp_path, "later")
    forger.logs[0] = old = history.stages["early"].logs()[0]
    forger.sign_cut()
    log = forger.logs[1]
    first = next(i for i in copies(log) if log.records[i].source[1] >= old.end)
    result = forger.verify(status=FAILED)
    assert findings(result) == [(1, "reference", first)] and "withholds" in result["summary"]


def test_copy_after_the_cut_may_be_newer_than_the_shard_of_its_original(history, tmp_path):
    forger = Forger(history, tmp_path, "early")
    forger.logs[1] = history.stages["later"].logs()[1]
    assert "Copies whose originals were not verified: 2." in forger.verify(status=VERIFIED)["notes"]


@pytest.mark.parametrize("fields", [{"sender": 7}, {"mid": bytes(16)}, {"seq": 99}, {"device": 9},
                                    {"source": [0, 0, 1]}, {"source": [2 ** 32 - 1, 0, 1]}],
                         ids=lambda fields: next(iter(fields)))
def test_signed_copy_must_match_its_original(history, tmp_path, fields):
    forger = Forger(history, tmp_path, "later")
    offset = copies(forger.logs[1])[-1]
    forger.change(1, offset)
    forger.verify(status=VERIFIED)
    forger.change(1, offset, **fields)
    assert findings(forger.verify(status=FAILED)) == [(1, "reference", offset)]


@pytest.mark.parametrize("fields", [{"payload": b"other"}, {"key": 7}, {"n": 99}], ids=str)
def test_moved_record_must_equal_its_original(history, tmp_path, fields):
    forger = Forger(history, tmp_path, "split")
    offset = copies(forger.logs[2], moved=True)[-1]
    forger.change(2, offset, **fields)
    assert findings(forger.verify(status=FAILED)) == [(2, "reference", offset)]


def test_restore_excuses_only_the_copies_that_precede_it(history, tmp_path):
    forger = Forger(history, tmp_path, "restored")
    forger.change(0, copies(forger.logs[0])[0], source=[1, 999, 1])
    notes = forger.verify(status=VERIFIED)["notes"]
    assert "Copies whose originals a restore has lost: 1." in notes
    shard, offset = next((i, offset) for i, log in enumerate(forger.logs) for offset in copies(log)
                         if log.records[offset].payload == b"restored")
    forger.change(shard, offset, source=[1, 999, 1])
    assert findings(forger.verify(status=FAILED)) == [(shard, "reference", offset)]


def test_moved_record_needs_a_reason_for_its_missing_payload(history, tmp_path):
    forger = Forger(history, tmp_path, "split")
    log = forger.logs[2]
    offset = copies(log, moved=True)[-1]
    log.records[offset] = log.records[offset].redacted()
    assert findings(forger.verify(status=FAILED)) == [(2, "payload", offset)]


def test_record_that_moves_without_its_payload_verifies(work_dir):
    with running(work_dir / "data", [*SETTINGS, *FAST_RETENTION, "shards.count=2"]) as node:
        auditor = Auditor(node, work_dir)
        (sender,), (recipient,) = new_accounts(node, 2)
        ack, = send(node, sender, [(recipient.account, b"keeps the segment")])
        send(node, sender, [(recipient.account, os.urandom(3000)) for _ in range(10)], ttl=1)

        def redacted(*args):
            run = auditor.run("replay", *auditor.server(), "--format=jsonl", *args, status=ACCEPTED)
            return [r for r in json_lines(run.stdout)
                    if r.get("redacted") and r["to"] == f"{recipient.account:016x}"]

        until(redacted, "the compaction")
        assert re.search(r"deleted \d+ payloads", auditor.run(
            "replay", *auditor.server(), "--kind=redact", status=ACCEPTED).stdout)
        node.stop()
        node.set("retain.enabled=no")
        node.start()
        subprocess.run([BUILD / "quipuctl", "--data", node.data, "slots", "move", "0-16383",
                        str(1 - ack["shard"]), "--from", str(ack["shard"]), "--wait"], check=True)
        assert redacted("--moved")
        auditor.verify(*auditor.server(), status=ACCEPTED)


# ---- Periods

def test_period_with_deleted_records_has_its_own_status(work_dir):
    with running(work_dir / "data", [*SETTINGS, *FAST_RETENTION, "shards.count=2"]) as node:
        auditor = Auditor(node, work_dir)
        sender, recipient = device_in_shard(node, 1), device_in_shard(node, 1)
        began = now()
        last = send(node, sender, [(recipient.account, b"deleted")] * 10, ttl=1)[-1]
        ended = datetime.datetime.fromtimestamp((last["time"] + 1) / 1000, datetime.timezone.utc)
        ended = ended.isoformat(timespec="milliseconds")
        until(lambda: node.admin("retention")["shards"][1]["oldest"] > last["offset"], "the trim")
        node.stop()
        node.set("retain.enabled=no")
        node.start()
        # The first retained record is a trim. Only its contents show that nothing was deleted
        # between the last message and that record.
        first, *_ = json_lines(auditor.run("replay", *auditor.server(), "--format=jsonl",
                                           "--shard=1", status=DELETED).stdout)
        assert first["kind"] == "trim"
        send(node, sender, [(recipient.account, b"kept")])
        later = now()
        next_second()
        auditor.run("export", *auditor.server(), work_dir / "bundle", status=DELETED)
        question = ["--account", f"{sender.account:016x}", "--kind=message", "--format=jsonl"]
        missing = f"offsets 0 to {first['offset'] - 1} are missing from the source, with times"
        for source in (auditor.server(), ["--bundle", work_dir / "bundle"],
                       ["--backup", auditor.back_up("backup")]):
            for period in ["--since", began, "--until", ended], ["--until", ended]:
                run = auditor.run("replay", *source, *question, *period, status=DELETED)
                assert not run.stdout and missing in run.stderr
            assert missing in auditor.run("verify", *source, "--since", began,
                                          status=DELETED).stdout
            assert missing in auditor.run("export", *source, "--since", began, work_dir / "part",
                                          status=DELETED).stderr
            for since in first["time"], later:
                auditor.run("replay", *source, *question, "--since", since)
                auditor.run("verify", *source, "--since", since)
                auditor.run("export", *source, "--since", since, work_dir / "part")
            auditor.run("replay", *source, "--shard=1", "--from", first["offset"])
            auditor.run("replay", *source, "--shard=1", "--from", first["offset"] - 1,
                        status=DELETED)
        assert (1, "deleted", None) in findings(auditor.audit(status=DELETED))
        auditor.audit()
        auditor.audit("--since", began, status=DELETED)


def test_period_beyond_the_end_of_a_source_has_status_5(work_dir):
    with running(work_dir / "data", [*SETTINGS, "shards.count=2"]) as node:
        auditor, began = Auditor(node, work_dir), now()
        account = f"{device_in_shard(node, 1).account:016x}"
        ended, future = next_second(), "2200-01-01"
        auditor.run("export", *auditor.server(), work_dir / "bundle")
        files = ["--bundle", work_dir / "bundle"], ["--backup", auditor.back_up("backup")]
        later, saved = now(), work_dir / "saved"
        report, export = ["report", account, "--save", saved], ["export", work_dir / "copy"]
        for command in report, ["replay"], ["verify"], export:
            has_until = command in (report, ["replay"])
            for option, value in [("--since", later)] + [("--until", future)] * has_until:
                runs = [auditor.run(*command, *source, option, value, status=DELETED)
                        for source in files]
                if command == report:
                    runs.append(auditor.run("check-report", saved, status=DELETED))
                else:
                    auditor.run(*command, *auditor.server(), option, value)
                bound = "start" if option == "--since" else "end"
                assert all(f"before the {bound} of the period" in r.stdout + r.stderr for r in runs)
            for source in files:
                end = auditor.verify(*source)["complete_until"]
                run = auditor.run(*command, *source, "--since", began)
                assert re.search(f"(up to|Records from) {end}", run.stdout + run.stderr)
        auditor.run("replay", *files[0], "--until", ended)
        auditor.run("replay", *auditor.server(), "--since", future)


def test_trim_of_only_permanent_records_leaves_the_source_complete(work_dir):
    with running(work_dir / "data", [*SETTINGS, *FAST_RETENTION]) as node:
        auditor = Auditor(node, work_dir)
        until(lambda: node.admin("retention")["shards"][0]["oldest"], "the trim")
        node.stop()
        node.set("retain.enabled=no")
        node.start()
        auditor.run("export", *auditor.server(), work_dir / "bundle")
        for source in (auditor.server(), ["--bundle", work_dir / "bundle"],
                       ["--backup", auditor.back_up("backup")]):
            shard, = auditor.verify(*source)["shards"]
            assert shard["start"] and not shard["unseen_records"]
            assert "auditor-grant" in auditor.run("replay", *source).stdout
            assert not auditor.run("replay", *source, "--kind=message", "--format=jsonl").stdout


# ---- Replicas

def damage_segment(node, payload):
    """Changes a payload in a sealed segment. Returns the file and the position of the change."""
    path, = [path for path in segments(node) if payload in path.read_bytes()]
    at = path.read_bytes().index(payload)
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), bytes([payload[0] ^ 1]), at)
    return path, at


def forge_segment(node, payload):
    """The same, but recomputes the checksums of the frame."""
    path, at = damage_segment(node, payload)
    data, frame = bytearray(path.read_bytes()), PAGE
    while (end := frame + struct.unpack_from("<I", data, frame + 8)[0]) <= at:
        frame = end
    stored, = struct.unpack_from("<I", data, frame + 20)
    struct.pack_into("<Q", data, frame + 24, xxh3(data[frame + FRAME_HEADER:][:stored]))
    struct.pack_into("<I", data, frame + 4, xxh3(data[frame + 8:frame + FRAME_HEADER]) & 0xffffffff)
    path.write_bytes(data)


def test_replicas_are_verified_and_the_node_that_differs_is_named(work_dir):
    with Cluster(shards=1, settings=[*SETTINGS, "retain.enabled=no"]) as cluster:
        cluster.wait_balanced()
        cluster.stop_balancer()
        leader = cluster.leader_of(0)
        culprit, other = (i for i in cluster.nodes if i != leader)
        auditor = Auditor(cluster.nodes[other], work_dir)
        (device,), = new_accounts(auditor.node, 1)
        payloads = [os.urandom(4000) for _ in range(40)]
        ack = send(auditor.node, device, [(device.account, p) for p in payloads])[3]
        assert not auditor.audit("--replicas")["findings"]

        cluster.nodes[culprit].stop()
        f, = auditor.audit("--replicas", "--timeout=1", status=UNCHECKED)["findings"]
        assert (f["node"], f["check"]) == (culprit, "unavailable")
        forge_segment(cluster.nodes[culprit], payloads[3][:64])
        cluster.nodes[culprit].start()
        auditor.audit()
        result = auditor.audit("--replicas", status=FAILED)
        assert findings(result) == [(0, "changed", ack["offset"])]
        assert f"Shard 0 on node {culprit}, offset {ack['offset']}:" in result["summary"]


def test_altered_record_of_a_leader_suggests_checking_the_replicas(work_dir):
    with running(work_dir / "data", [*SETTINGS, "shards.count=1", "retain.enabled=no"]) as node:
        auditor = Auditor(node, work_dir)
        payload, _ = send_many(node)
        node.stop()
        forge_segment(node, payload[:64])
        node.start()
        for options in [], ["--replicas"]:
            text = auditor.run("verify", *auditor.server(), *options, status=FAILED).stdout
            assert ("with --replicas" in text) == (not options)


def assert_names_damage(result, node, offset):
    f, = result["findings"]
    assert (f["node"], f["shard"], f["check"]) == (node, 0, "damaged")
    assert f["offset"] <= offset < f["offset_end"] and "is corrupt" in f["message"]


def send_many(node):
    """Returns a payload in a sealed segment, and its offset."""
    (device,), = new_accounts(node, 1)
    payloads = [os.urandom(4000) for _ in range(40)]
    return payloads[3], send(node, device, [(device.account, p) for p in payloads])[3]["offset"]


@pytest.mark.parametrize("role, options, status", [
    ("follower", ["--replicas"], UNCHECKED), ("leader", ["--replicas"], UNCHECKED),
    ("leader", [], VERIFIED), ("leader", ["--quiet"], VERIFIED)])
def test_damaged_replica_is_named_although_it_is_repaired(work_dir, role, options, status):
    with Cluster(shards=1, settings=[*SETTINGS, "retain.enabled=no"]) as cluster:
        cluster.wait_balanced()
        cluster.stop_balancer()
        leader = cluster.leader_of(0)
        follower, other = (i for i in cluster.nodes if i != leader)
        culprit = leader if role == "leader" else follower
        auditor = Auditor(cluster.nodes[other], work_dir)
        payload, offset = send_many(auditor.node)
        until(lambda: on_disk(cluster.nodes[culprit], payload), "the replication")
        damage_segment(cluster.nodes[culprit], payload)
        if "--replicas" in options:
            assert_names_damage(auditor.audit(*options, status=status), culprit, offset)
        else:
            text = auditor.run("verify", *auditor.server(), *options, status=status).stdout
            assert f"\nWarning: Shard 0 on node {culprit}, " in text and "is corrupt" in text
            assert "restore" not in text
        assert not auditor.run("verify", *auditor.server(), "--replicas", "--quiet").stdout


def test_damage_of_the_only_replica_is_named(work_dir):
    with running(work_dir / "data", [*SETTINGS, "shards.count=1", "retain.enabled=no"]) as node:
        auditor = Auditor(node, work_dir)
        payload, offset = send_many(node)
        until(lambda: on_disk(node, payload), "the segment")
        damage_segment(node, payload)
        for options in [], ["--replicas"]:
            result = auditor.audit("--timeout=1", *options, status=UNCHECKED)
            assert_names_damage(result, 1, offset)
        assert result["summary"].startswith("Shard 0 on node 1, ")
        replay = auditor.run("replay", *auditor.server(), "--timeout=1", status=UNCHECKED)
        assert "node 1" in replay.stderr and "is corrupt" in replay.stderr


def test_replica_that_has_stopped_for_its_damage_is_named(work_dir):
    with Cluster(shards=1, settings=[*SETTINGS, "retain.enabled=no"]) as cluster:
        auditor, culprit = Auditor(cluster.nodes[1], work_dir), cluster.nodes[3]
        payload, _ = send_many(auditor.node)
        until(lambda: on_disk(culprit, payload), "the replication")
        culprit.stop()
        lost = segments(culprit)[0]
        lost.unlink()
        for setting in "disk.warn=1", "disk.refuse=1":      # It then accepts no snapshot.
            culprit.set(setting)
        culprit.start().process.wait_line("event=shard_faulty")
        for gateway in auditor.node, culprit:
            f, = auditor.verify(*auditor.server(f"http://{gateway.address}"), "--replicas",
                                "--timeout=5", status=UNCHECKED)["findings"]
            assert (f["node"], f["check"]) == (3, "damaged") and lost.name in f["message"]


# ---- Random forgeries

@pytest.mark.parametrize("form", ["bundle", "backup"])
def test_no_forgery_that_changes_the_answer_verifies(history, tmp_path, form):
    print(f"QUIPU_SEED={SEED}")
    fuzzer, rng = Fuzzer(history, form, tmp_path), random.Random(SEED)
    statuses = collections.Counter(fuzzer.check_one(rng) for _ in range(FORGERIES // 2))
    print(f"exit statuses of the forged {form}s: {sorted(statuses.items())}")
    # Some forgeries change nothing, which shows that the others are refused for their changes.
    assert statuses[FAILED] > statuses[VERIFIED] > 0
