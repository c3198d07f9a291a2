"""Tests that `quipu-audit verify` detects and locates forgeries, and that it accepts everything
that an honest cluster does (docs/auditors-guide.md).

support.audit.forgery recomputes all checksums of the forgeries. Most are presented three
ways: as a backup, as an export bundle, and by a lying gateway.
"""

import contextlib
import copy
import json
import os
import re
import shutil
import subprocess

import pytest

from support.api.device import new_accounts
from support.audit import msglog
from support.audit.audit_api import Witness, send_messages, wait_signed
from support.audit.forgery import BackupLog, LyingGateway, write_bundle
from support.audit.msglog import Key, Note, load_key
from support.audit.verify import (DELETED, FAILED, RESTORED, SETTINGS, UNCHECKED, USAGE, VERIFIED,
                                  Auditor, restore)
from support.presets import running
from support.programs import run_program
from support.server import Cluster, Node
from support.testenv import BUILD, WAIT_S
from support.waiting import until

FORMS = ["backup", "bundle", "gateway"]
BATCH = 40      # messages between two audits of the shared cluster


def send(node, sender, recipient, n, size=2000, **fields):
    """Returns the acknowledgements."""
    return send_messages(node, sender, recipient.account, n, size, **fields)


def finding(result):
    f, = result["findings"]
    return f["shard"], f["check"], f.get("offset")


# ---- Forgeries

class Victim(Auditor):
    """Has audited three batches of messages to one account, and made a backup after each."""

    def __init__(self, cluster, directory):
        super().__init__(cluster.any(), directory)
        self.cluster = cluster
        # Not shard 0, to which each backup would append an operator's action.
        self.shard = 1
        (self.sender,), = new_accounts(self.node, 1)
        self.recipient = until(self._try_recipient, "an account in shard 1")
        self.backups, self.sizes, self.acks = [], [], []
        for i in range(3):
            self.acks += send(self.node, self.sender, self.recipient, BATCH)
            self.sizes.append(self.audit()["shards"][self.shard]["size"])
            until(self._is_replicated, "the checkpoint to reach the node of the backup")
            self.backups.append(self.back_up(f"backup-{i}"))
        self.offset = self.acks[BATCH + BATCH // 2]["offset"]     # the record to forge
        self.node_keys = {i: load_key(node.data / "cosign.key")
                          for i, node in cluster.nodes.items()}
        self.log_key = load_key(cluster.dir / "log.key")

    def _try_recipient(self):
        (device,), = new_accounts(self.node, 1)
        return self.cluster.shard_of("%016x" % device.account) == self.shard and device

    def _is_replicated(self):
        return len({node.admin("shards", shard=self.shard)["shards"][0]["applied"]
                    for node in self.cluster.running()}) == 1

    def cosign(self, note, keys):
        """Replaces the signatures with cosignatures of {node ID: key}."""
        cluster_id = note.lines[0].split("/")[1]
        note.signatures = [key.cosign(f"quipu/{cluster_id}/node/{i}", note.text, 1_800_000_000)
                           for i, key in keys.items()]
        return note

    def sign(self, log, keys):
        """Signs the log's records with the real log key and with {node ID: key}."""
        log.rehash()
        log.checkpoint = self.cosign(log.checkpoint.for_tree(log.leaves), keys)
        log.checkpoint.signatures.append(
            self.log_key.sign(log.checkpoint.lines[0], log.checkpoint.text))

    def keys(self, *nodes):
        return {i: self.node_keys[i] for i in nodes}


@pytest.fixture(scope="module")
def victim(tmp_path_factory):
    with Cluster(shards=2, settings=[*SETTINGS, "retain.enabled=no"]) as cluster:
        cluster.wait_balanced()
        yield Victim(cluster, tmp_path_factory.mktemp("victim"))


class Forger:
    """Has a private copy of the victim's last backup and of its state file."""

    def __init__(self, victim, directory, form):
        self.victim, self.directory, self.form = victim, directory, form
        self.state = shutil.copy(victim.state, directory)
        self.log = self.load(-1)

    def load(self, backup):
        shutil.rmtree(self.directory / "backup", ignore_errors=True)
        return BackupLog(shutil.copytree(self.victim.backups[backup], self.directory / "backup"),
                         self.victim.shard)

    @contextlib.contextmanager
    def source(self, **hooks):
        """Yields the options with which quipu-audit reads the forged log."""
        victim = self.victim
        if self.form == "backup":
            self.log.save()
            yield ["--backup", self.log.directory]
        elif self.form == "bundle":
            write_bundle(self.directory / "bundle", [None, self.log])
            yield ["--bundle", self.directory / "bundle"]
        else:
            with LyingGateway(victim.node.address, victim.shard, self.log, **hooks) as gateway:
                yield [*victim.server(gateway.url), "--timeout", 1]

    def verify(self, *args, status, **hooks):
        with self.source(**hooks) as source:
            return self.victim.verify(*source, "--shard", self.victim.shard, *args, status=status)

    def expect(self, check, offset=None, *args, status=FAILED):
        """Verifies with the state file, which must not change."""
        result = self.verify("--state", self.state, *args, status=status)
        assert finding(result) == (self.victim.shard, check, offset)
        assert (self.directory / "state").read_bytes() == self.victim.state.read_bytes()
        return result["findings"][0]

    def require_witness(self):
        """Returns the key of a new witness, and a trust file that requires it."""
        witness, trust = Key(os.urandom(32)), self.directory / "trust"
        trust.write_text(self.victim.trust.read_text() +
                         f"witness {witness.witness_key('witness.example')}\nwitness-quorum 1\n")
        return witness, trust

    def append(self, kind, payload=b"", key=0):
        """Appends a system record."""
        last = self.log.records[-1]
        self.log.records.append(last.changed(kind=kind, payload=payload, key=key, n=0, seq=0,
                                             lamport=last.lamport + 1))
        self.log.rehash()


@pytest.fixture(params=FORMS)
def forger(request, victim, tmp_path):
    return Forger(victim, tmp_path, request.param)


@pytest.fixture
def liar(victim, tmp_path):
    return Forger(victim, tmp_path, "gateway")


def edit(**edits):
    def change(records, i):
        records[i] = records[i].changed(**{name: edit(getattr(records[i], name))
                                           for name, edit in edits.items()})
    return change


def swap(records, i):
    """The places in the files stay where they are."""
    a, b = records[i], records[i + 3]
    records[i] = b.changed(segment=a.segment, raft_entry=a.raft_entry)
    records[i + 3] = a.changed(segment=b.segment, raft_entry=b.raft_entry)


CHANGES = {
    "payload": ("changed", edit(payload=lambda p: bytes([p[0] ^ 1]) + p[1:])),
    "sender": ("changed", edit(sender=lambda s: s ^ 1)),
    "time": ("changed", edit(time=lambda t: t - 1)),
    "lamport": ("changed", edit(lamport=lambda t: t + 1)),
    "drop": ("dropped", lambda records, i: records.pop(i)),
    "insert": ("inserted", lambda records, i: records.insert(i, records[i].changed(payload=b"x"))),
    "swap": ("swapped", swap),
}


def test_unchanged_rewrite_passes(forger, victim):
    result = forger.verify("--state", forger.state, status=VERIFIED)
    assert result["records"] == victim.sizes[-1] and not result["findings"]


@pytest.mark.parametrize("change", CHANGES)
def test_forged_backup_passes_all_checks_that_need_no_key(victim, tmp_path, change):
    log = Forger(victim, tmp_path, "backup").log
    CHANGES[change][1](log.records, victim.offset)
    log.rehash()
    log.save()
    run_program("quipuctl", "--from", log.directory, "--data", tmp_path / "data", "restore")


@pytest.mark.parametrize("change", CHANGES)
def test_changed_record_is_located_by_the_stored_hashes(forger, victim, change):
    check, apply = CHANGES[change]
    apply(forger.log.records, victim.offset)
    forger.expect(check, victim.offset)


@pytest.mark.parametrize("change", CHANGES)
def test_change_with_recomputed_hashes_is_located_by_earlier_audits_or_a_copy(
        forger, victim, change):
    CHANGES[change][1](forger.log.records, victim.offset)
    forger.log.rehash()
    alone, = forger.verify(status=FAILED)["findings"]
    assert alone["check"] == "tree" and alone["offset"] <= victim.offset < alone["offset_end"]
    assert forger.expect("tree", victim.sizes[0])["offset_end"] == victim.sizes[1]
    exact = forger.expect("tree", victim.offset, "--compare", victim.backups[-1])
    assert exact["offset_end"] == victim.offset + 1


@pytest.mark.parametrize("form, width", [("backup", 16), ("bundle", 2)])
def test_forged_leaf_is_located_by_the_intact_hashes_above_it(victim, tmp_path, form, width):
    """`width` is the number of leaves under the lowest inner hash that the form stores."""
    forger, at = Forger(victim, tmp_path, form), victim.offset
    forger.log.inner_leaves = forger.log.leaves
    CHANGES["payload"][1](forger.log.records, at)
    forger.log.rehash()
    first = at - at % width
    assert forger.expect("tree", first)["offset_end"] == first + width
    assert forger.expect("tree", at, "--compare", victim.backups[-1])["offset_end"] == at + 1


def retention_entry(op, *numbers):
    return bytes([op]) + b"".join(map(msglog.varint, numbers))


def redaction_entry(base, end, offset):
    bitmap = (1 << offset - base).to_bytes((end - base + 7) // 8, "little")
    return retention_entry(2, base, end, 0, 1, 0) + msglog.varbytes(bitmap)


def test_payload_removed_without_a_log_entry_fails(forger, victim):
    forger.log.records[victim.offset] = forger.log.records[victim.offset].redacted()
    forger.expect("payload", victim.offset)


def test_log_entry_authorizes_only_the_payloads_that_it_names(forger, victim):
    log, at = forger.log, victim.offset
    patient = ["--erasure-deadline", "500w"]    # these erasures are never attested
    forger.append(msglog.REDACT, redaction_entry(3, at + 9, at))
    forger.append(msglog.ERASE, key=victim.sender.account)
    victim.sign(log, victim.keys(1, 2))
    log.records[at] = log.records[at].redacted()
    assert forger.verify(*patient, status=VERIFIED)["shards"][0]["redacted"] == 1
    log.records[at + 1] = log.records[at + 1].redacted()
    forger.expect("payload", at + 1)
    forger.append(msglog.ERASE, key=victim.recipient.account)
    victim.sign(log, victim.keys(1, 2))
    forger.verify(*patient, status=VERIFIED)


@pytest.mark.parametrize("form", ["backup", "gateway"])
def test_unsigned_log_entry_authorizes_nothing(victim, tmp_path, form):
    forger = Forger(victim, tmp_path, form)
    forger.append(msglog.ERASE, key=victim.recipient.account)
    forger.log.records[victim.offset] = forger.log.records[victim.offset].redacted()
    result = forger.verify("--state", forger.state, status=UNCHECKED)
    assert finding(result)[1] == {"backup": "payload", "gateway": "stale"}[form]


def remove_prefix(log, end):
    del log.records[:end - log.start]
    log.start = end


def test_prefix_removed_beyond_the_logged_trim_fails(forger, victim):
    remove_prefix(forger.log, 20)
    forger.expect("trim", 0)
    forger.append(msglog.TRIM, retention_entry(1, 0, 20, 0, 0))
    victim.sign(forger.log, victim.keys(2, 3))
    assert forger.verify(status=DELETED)["shards"][0]["unseen_records"] == 20
    remove_prefix(forger.log, 21)
    forger.expect("trim", 20)


def test_older_log_is_a_rollback_if_live_and_unchecked_if_a_copy(forger, victim):
    forger.log = forger.load(1)
    if forger.form != "gateway":
        forger.expect("older", status=UNCHECKED)
        forger.verify(status=VERIFIED)
        return
    evidence = forger.expect("rollback", victim.sizes[1])["evidence"]
    assert [Note(open(f"{evidence}/{name}.checkpoint", "rb").read()).number
            for name in ("verified", "conflicting")] == [victim.sizes[2], victim.sizes[1]]


def fork(forger, keys):
    CHANGES["payload"][1](forger.log.records, forger.victim.offset)
    forger.victim.sign(forger.log, keys)


def test_fork_signed_by_one_node_and_the_log_key_fails(forger, victim):
    fork(forger, victim.keys(1))
    assert "cosigned by 1 of 3" in forger.expect("signature")["message"]


def test_repeated_signature_of_one_node_counts_once(forger, victim):
    fork(forger, {i: victim.node_keys[1] for i in (1, 2, 3)})
    checkpoint = forger.log.checkpoint
    own_name = checkpoint.signatures[0].split()[1]
    checkpoint.signatures += [checkpoint.signatures[0],
                              victim.node_keys[1].cosign(own_name, checkpoint.text, 7)]
    forger.expect("signature")


def test_checkpoint_without_the_log_key_fails(forger, victim):
    victim.cosign(forger.log.checkpoint, victim.keys(1, 2, 3))
    assert "log key" in forger.expect("signature")["message"]


@pytest.mark.parametrize("grown", [False, True])
def test_fork_signed_by_a_majority_fails_only_against_the_state(forger, victim, grown):
    if grown:
        forger.append(msglog.OPERATOR, b"{}")
    fork(forger, victim.keys(1, 2))
    forger.verify(status=VERIFIED)
    f = forger.expect("fork", victim.sizes[0])
    assert f["offset_end"] == victim.sizes[1]
    assert open(f"{f['evidence']}/conflicting.checkpoint", "rb").read() == (
        forger.log.checkpoint.encode())


@pytest.mark.parametrize("form", ["backup", "bundle"])
def test_older_copy_of_a_fork_fails(victim, tmp_path, form):
    forger = Forger(victim, tmp_path, form)
    forger.log = forger.load(1)
    fork(forger, victim.keys(1, 2))
    forger.expect("fork", victim.sizes[0])


def signer_set(like, keys, successor):
    note = copy.deepcopy(like)
    if successor:
        note.lines[1:3] = [str(like.number + 1), msglog.b64(msglog.sha256(like.text.encode()))]
    note.lines[3:] = [f"node {i} {msglog.b64(key.public)}" for i, key in keys.items()]
    return note


def new_keys():
    return {i: Key(os.urandom(32)) for i in (1, 2, 3)}


@pytest.mark.parametrize("successor", [False, True])
def test_forged_signer_set_fails(forger, victim, successor):
    """One real node and all of the new keys endorse the set."""
    keys, log = new_keys(), forger.log
    forged = signer_set(log.signers[-1], keys, successor)
    log.signers = [*log.signers[:None if successor else -1],
                   victim.cosign(forged, keys | victim.keys(1))]
    fork(forger, keys)
    forger.expect("signers")


def test_return_to_a_retired_signer_set_fails(liar, victim):
    keys, log = new_keys(), liar.log
    log.signers.append(victim.cosign(signer_set(log.signers[-1], keys, True), victim.keys(1, 2)))
    victim.sign(log, keys)
    liar.verify("--state", liar.state, status=VERIFIED)
    log.signers.pop()
    liar.append(msglog.OPERATOR, b"{}")
    victim.sign(log, victim.keys(1, 2))
    assert finding(liar.verify("--state", liar.state, status=FAILED))[1] == "rollback"


def test_witness_must_have_cosigned_the_same_history(forger, victim, tmp_path):
    (witness, trust), log = forger.require_witness(), forger.log
    live = forger.form == "gateway"
    result = forger.verify("--trust", trust, status=UNCHECKED if live else FAILED)
    assert finding(result)[1] == ("stale" if live else "witness")
    log.witnessed = copy.deepcopy(log.checkpoint)
    log.witnessed.signatures.append(witness.cosign("witness.example", log.checkpoint.text, 7))
    assert forger.verify("--trust", trust, status=VERIFIED)["shards"][0]["witnesses"] == 1
    with forger.source() as source:
        (tmp_path / "proof").write_text(victim.run(
            "prove", *source, "--trust", trust, "--shard", victim.shard, "--offset", 3,
            "--signers", tmp_path).stdout)
    victim.run("check-proof", tmp_path / "proof", "--trust", trust, "--signers", tmp_path)
    fork(forger, victim.keys(1, 2))
    f, = forger.verify("--trust", trust, "--state", tmp_path / "new", status=FAILED)["findings"]
    assert (f["check"], f["offset"], f["offset_end"]) == ("fork", 0, log.witnessed.size)
    assert open(f"{f['evidence']}/witnessed.checkpoint", "rb").read() == log.witnessed.encode()


def test_old_witnessed_checkpoint_does_not_hide_a_change(forger, victim):
    (witness, trust), log = forger.require_witness(), forger.log
    log.witnessed = log.checkpoint.for_tree(log.leaves[:3])
    log.witnessed.signatures = [witness.cosign("witness.example", log.witnessed.text, 7)]
    CHANGES["payload"][1](log.records, victim.offset)
    forger.expect("stale", 3, "--trust", trust, status=UNCHECKED)


# ---- Events during a run, in an order that the test controls

def test_redaction_under_a_later_checkpoint_passes(liar, victim):
    log, at = liar.log, victim.offset

    def compact(route):
        if route == "records" and log.records[at].payload:
            log.records[at] = log.records[at].redacted()
            liar.append(msglog.REDACT, redaction_entry(0, at + 1, at))
        elif route == "head" and log.end > log.checkpoint.number:
            victim.sign(log, victim.keys(1, 3))

    shard, = liar.verify(status=VERIFIED, on_request=compact)["shards"]
    assert (shard["size"], shard["redacted"]) == (victim.sizes[-1] + 1, 1)


def test_trim_that_overtakes_the_reader_passes(liar, victim):
    """The trim also deletes the entry that authorized a redaction that was already read."""
    log, pages = liar.log, []
    log.records[5] = log.records[5].redacted()
    liar.append(msglog.REDACT, redaction_entry(0, 8, 5))
    victim.sign(log, victim.keys(1, 3))

    def trim(route):
        if route == "records":
            pages.append(route)
            if len(pages) == 2:
                end = log.end
                liar.append(msglog.TRIM, retention_entry(1, 0, end, 0, 0))
                remove_prefix(log, end)
                victim.sign(log, victim.keys(1, 3))

    shard, = liar.verify(status=DELETED, on_request=trim)["shards"]
    assert shard["redacted"] == 1 and shard["records"] == LyingGateway.PAGE_RECORDS + 1
    assert shard["unseen_records"] == shard["size"] - shard["records"]


def test_fork_during_a_run_saves_both_of_its_checkpoints(liar, victim, tmp_path):
    first = liar.log.checkpoint.encode()
    liar.append(msglog.OPERATOR, b"{}")
    routes = []

    def fork_after_reading(route):
        if route == "head" and "records" in routes:
            routes.clear()
            fork(liar, victim.keys(1, 2))
        routes.append(route)

    f, = liar.verify("--state", tmp_path / "new", status=FAILED,
                     on_request=fork_after_reading)["findings"]
    assert f["check"] == "fork"
    assert [open(f"{f['evidence']}/{name}.checkpoint", "rb").read()
            for name in ("verified", "conflicting")] == [first, liar.log.checkpoint.encode()]


def test_records_that_stay_unsigned_are_reported(liar, victim):
    liar.append(msglog.OPERATOR, b"{}")
    assert finding(liar.verify(status=UNCHECKED)) == (victim.shard, "stale", victim.sizes[-1])


def test_follow_reports_new_records_and_stops_at_a_forgery(liar, victim):
    due = []

    def forge(route):
        if route == "status" and due:
            due.clear()
            liar.append(msglog.OPERATOR, b"{}")
            victim.sign(liar.log, victim.keys(1, 2))
            remove_prefix(liar.log, 10)

    with liar.source(on_request=forge) as source, subprocess.Popen(
            [BUILD / "quipu-audit", "verify", "--trust", victim.trust, *map(str, source),
             "--shard", str(victim.shard), "--follow", "--interval", "1", "--json"],
            stdout=subprocess.PIPE) as follower:
        try:
            assert json.loads(follower.stdout.readline())["records"] == victim.sizes[-1]
            due.append(True)
            assert follower.wait(WAIT_S) == FAILED
            result = json.loads(follower.stdout.readline())
        finally:
            follower.kill()
    assert result["records"] == victim.sizes[-1] + 1 and finding(result)[1] == "trim"


# ---- Output

def test_report_escapes_text_from_the_log(liar, victim, tmp_path):
    markup = "<script src=//x></script>\x1b[2J"
    liar.append(msglog.OPERATOR, json.dumps(
        {"action": markup, "actor": markup, markup: markup}).encode())
    liar.append(msglog.OPERATOR, b"\xff<b>")
    liar.append(msglog.SIGNERS, b"<b>")
    victim.sign(liar.log, victim.keys(1, 2))
    liar.log.records[victim.offset] = liar.log.records[victim.offset].redacted()
    with liar.source() as source:
        text = victim.run("verify", *source, "--report", tmp_path / "report.html", status=FAILED)
    html = (tmp_path / "report.html").read_text()
    for output in (text.stdout, html):
        assert "Verification failed" in output
        assert f"Shard {victim.shard}, offset {victim.offset}: the payload is missing" in output
    assert html.count("&#60;script") == 4
    assert not any(bad in html for bad in ("<script", "<b>", "\x1b", "href"))


def test_unusable_state_file_is_not_replaced(victim, tmp_path):
    (tmp_path / "state").write_text(victim.state.read_text()[:-9])
    victim.run("verify", *victim.server(), "--state", tmp_path / "state", status=USAGE)
    assert (tmp_path / "state").read_text() == victim.state.read_text()[:-9]


# ---- Proofs

def test_proof_is_valid_with_any_source_or_with_saved_signer_sets(victim, tmp_path):
    ack, proof = victim.acks[BATCH + BATCH // 2], tmp_path / "proof"
    log = BackupLog(victim.backups[-1], victim.shard)
    record = log.records[ack["offset"]]
    proof.write_text(victim.run("prove", "--backup", victim.backups[-1], "--message-id",
                                record.mid.hex(), "--signers", tmp_path / "signers").stdout)
    assert proof.read_text().split("\n\n")[0].split("\n") == [
        "c2sp.org/tlog-proof@v1", f"extra {msglog.b64(record.entry())}", f"index {ack['offset']}",
        *map(msglog.b64, msglog.inclusion_proof(log.leaves, ack["offset"]))]
    live = victim.run("prove", *victim.server(), "--shard", victim.shard, "--offset", ack["offset"])
    # Later audits have renewed the signatures.
    assert proof.read_text().split("\n\n")[:2] == live.stdout.split("\n\n")[:2]
    for source in (["--signers", tmp_path / "signers"], victim.server()[:2],
                   ["--backup", victim.backups[-1]]):
        proven = json.loads(victim.run("check-proof", "--json", proof, *source).stdout)
        assert (proven["mid"], proven["from"], proven["lamport"]) == (
            record.mid.hex(), "%016x" % victim.sender.account, ack["lamport"])
    victim.run("prove", *victim.server(), "--message-id", "0" * 31 + "1", status=DELETED)


def test_forged_proof_is_rejected(liar, victim, tmp_path):
    def check(entry, status, *source):
        hashes = msglog.inclusion_proof(liar.log.leaves, victim.offset)
        (tmp_path / "proof").write_text("\n".join([
            "c2sp.org/tlog-proof@v1", f"extra {msglog.b64(entry)}", f"index {victim.offset}",
            *map(msglog.b64, hashes), "", liar.log.checkpoint.encode().decode()]))
        return victim.run("check-proof", tmp_path / "proof", "--signers", tmp_path / "signers",
                          *source, status=status).stderr

    original = liar.log.records[victim.offset]
    check(original.entry(), VERIFIED, *victim.server())
    check(original.changed(sender=1).entry(), FAILED)
    fork(liar, victim.keys(1))
    entry = liar.log.records[victim.offset].entry()
    assert "cosigned by 1 of 3" in check(entry, FAILED)
    victim.sign(liar.log, victim.keys(1, 2))
    assert "does not extend" in check(entry, FAILED, *victim.server())


def prove(forger, offset, *args):
    """Returns the path of the proof."""
    with forger.source() as source:
        (forger.directory / "proof").write_text(forger.victim.run(
            "prove", *source, "--shard", forger.victim.shard, "--offset", offset, *args).stdout)
    return forger.directory / "proof"


def test_proof_of_a_system_record_is_checked_with_a_bundle_of_one_shard(victim, tmp_path):
    forger = Forger(victim, tmp_path, "bundle")
    forger.append(msglog.OPERATOR, b"{}")
    vars(forger.log.records[-1]).update(sender=0, mid=bytes(16))
    victim.sign(forger.log, victim.keys(1, 2))
    proof = prove(forger, forger.log.end - 1)
    proven = json.loads(victim.run("check-proof", "--json", proof, "--bundle",
                                   tmp_path / "bundle").stdout)
    assert proven["kind"] == "operator" and not {"from", "device", "to", "mid"} & {*proven}


def test_check_proof_waits_for_a_deposed_leader_to_be_replaced(liar, victim):
    proof, latest, routes = prove(liar, 3), liar.log.checkpoint, []
    liar.log.checkpoint = BackupLog(victim.backups[0], victim.shard).checkpoint

    def replace_leader(route):
        routes.append(route)
        if routes.count("head") == 3:
            liar.log.checkpoint = latest

    with liar.source(on_request=replace_leader) as source:
        victim.run("check-proof", proof, *source, "--timeout", WAIT_S)
    liar.log.checkpoint = BackupLog(victim.backups[0], victim.shard).checkpoint
    with liar.source() as source:
        assert "rollback" in victim.run("check-proof", proof, *source, status=FAILED).stderr


def test_source_cannot_replace_the_saved_signer_sets(liar, victim, tmp_path):
    proof = prove(liar, 3, "--signers", tmp_path)

    def forge_after_the_head(route):
        if route == f"signers/{len(liar.log.signers)}":
            liar.log.signers[-1] = signer_set(liar.log.signers[-1], new_keys(), False)

    with liar.source(on_request=forge_after_the_head) as source:
        victim.run("check-proof", proof, *source, "--signers", tmp_path, status=FAILED)
    victim.run("check-proof", proof, "--signers", tmp_path)


def test_proof_by_later_signers_suggests_the_server(liar, victim, tmp_path):
    prove(liar, 3, "--signers", tmp_path)
    keys, log = new_keys(), liar.log
    log.signers.append(victim.cosign(signer_set(log.signers[-1], keys, True), victim.keys(1, 2)))
    victim.sign(log, keys)
    offline = "check-proof", prove(liar, 3), "--signers", tmp_path
    assert "use --server" in victim.run(*offline, status=FAILED).stderr
    with liar.source() as source:
        victim.run(*offline, *source)
    victim.run(*offline)


# ---- Honest clusters

def test_retention_raises_no_alarm(work_dir):
    node = Node(work_dir / "data", [*SETTINGS, "shards.count=1", "checkpoint.age=1s",
                                    "retain.period=1s", "retain.roll_age=1s"]).start()
    try:
        auditor = Auditor(node, work_dir)
        (sender,), (expiring,), (erased,), (kept,) = new_accounts(node, 4)
        seen = auditor.audit()["records"]
        send(node, sender, expiring, 70, ttl=1)     # to be trimmed
        send(node, sender, kept, 1)
        send(node, sender, expiring, 70, ttl=1)     # to be compacted
        send(node, sender, erased, 5)
        node.admin("account-erase", account="%016x" % erased.account)

        def deleted():
            """Counts all 145 payloads. The number of redacted records alone can fall again, when
            a compacted segment is trimmed."""
            shard, = auditor.verify(*auditor.server(), status=(VERIFIED, DELETED))["shards"]
            return shard["start"] > 30 and shard["start"] - seen + shard["redacted"] == 145

        until(deleted, "trimming, compaction and erasure")
        result = auditor.audit(status=DELETED)
        shard, = result["shards"]
        assert shard["unseen_records"] == shard["start"] - seen > 0
        assert shard["unseen_payloads"] >= 75
        assert any("erase" in a["action"] for a in result["operator_actions"])
        assert not any(auditor.audit()["shards"][0][f"unseen_{x}"] for x in ("records", "payloads"))
        auditor.run("export", *auditor.server(), work_dir / "bundle", status=DELETED)
        result = auditor.verify("--bundle", work_dir / "bundle", status=DELETED)
        assert result["shards"][0]["redacted"] >= 75

        def backup_passes():
            """A backup cannot be checked if it falls between a deletion and the next checkpoint."""
            result = auditor.verify("--backup", auditor.back_up("backup"),
                                    status=(DELETED, UNCHECKED))
            return result["verdict"] == "deleted" and result["shards"][0]["redacted"] >= 75

        until(backup_passes, "a backup whose deletions are all signed")
    finally:
        node.finish()


def test_restore_is_reported_until_it_is_accepted(work_dir):
    node = Node(work_dir / "data", [*SETTINGS, "shards.count=1"]).start()
    try:
        auditor = Auditor(node, work_dir)
        (sender,), (recipient,) = new_accounts(node, 2)
        send(node, sender, recipient, 10)
        kept = auditor.audit()["shards"][0]["size"]
        backup = auditor.back_up("backup")
        send(node, sender, recipient, 7)
        lost = auditor.audit()["shards"][0]["size"] - kept
        restore(auditor, backup)
        refusal = auditor.run("verify", *auditor.server(), status=UNCHECKED).stderr
        assert "auditor credential was rejected" in refusal and "restored" in refusal
        auditor.enroll(node)

        for _ in range(2):
            result = auditor.audit(status=RESTORED)
            shard, = result["shards"]
            assert finding(result) == (0, "epoch", kept)
            assert lost - 1 <= shard["lost_min"] <= shard["lost_max"] == lost
        assert "restore" in auditor.audit("--accept-epoch")["signer_changes"][-1]["change"]
        assert not auditor.audit()["findings"]
        assert "records a restore" in auditor.verify(*auditor.server())["summary"]
        old = auditor.verify("--backup", backup, "--state", auditor.state, status=UNCHECKED)
        assert finding(old)[1] == "older"
    finally:
        node.finish()


def test_witness_cosigns_a_restored_log_once_it_knows_the_new_origins(work_dir):
    with contextlib.closing(Witness("a.example")) as witness:
        node = Node(work_dir / "data", [
            *SETTINGS, "shards.count=3", f"witness.servers={witness.setting}", "witness.quorum=1",
            "witness.interval=20ms"]).start()
        try:
            auditor = Auditor(node, work_dir)
            backup = auditor.back_up("backup")      # has no witnessed checkpoint
            witness.register(node)
            node.auditor()                          # a record in shard 0 that will be lost
            wait_signed(node, "witnessed")
            auditor.audit()
            witness.statuses.clear()
            restore(auditor, backup)
            auditor.enroll(node)
            until(lambda: 404 in witness.statuses, "a submission of the new epoch")
            assert "larger tree" not in node.process.log
            unwitnessed = auditor.verify(*auditor.server(), "--shard", 0, "--timeout", 1,
                                         status=UNCHECKED)
            assert finding(unwitnessed) == (0, "stale", 0)

            witness.register(node)
            text = auditor.run("verify", *auditor.server(), "--state", auditor.state,
                               status=RESTORED).stdout
            assert text.count("--accept-epoch") == 1
            assert re.search(r"Shards 1-2: the epoch changed .*; no verified record", text)
            text = auditor.run("verify", *auditor.server(), "--state", auditor.state,
                               "--accept-epoch").stdout
            assert "The restore is accepted" in text and "conflicting" not in text
            assert [s["witnesses"] for s in auditor.audit()["shards"]] == [1, 1, 1]
            assert len([origin for origin in witness.trees if "/keys/" not in origin]) == 2 * 3
        finally:
            node.finish()


def test_truncated_trust_file_does_not_drop_the_witnesses(work_dir):
    with contextlib.closing(Witness("a.example")) as witness:
        node = Node(work_dir / "data", [*SETTINGS, "shards.count=1", "witness.quorum=1",
                                        f"witness.servers={witness.setting}"]).start()
        try:
            auditor = Auditor(node, work_dir)
            intact = auditor.trust.read_text()
            lines = intact.splitlines(True)
            for n in range(len(lines)):
                auditor.trust.write_text("".join(lines[:n]))
                auditor.run("verify", *auditor.server(), "--timeout", 1, status=USAGE)
            auditor.trust.write_text(intact.replace("witness-quorum 1\n", ""))
            assert "witness-quorum line is missing" in auditor.run(
                "verify", *auditor.server(), status=USAGE).stderr
            auditor.trust.write_text(intact.replace("witness-quorum 1", "witness-quorum 0"))
            auditor.verify(*auditor.server())
        finally:
            node.finish()


def test_shards_share_one_timeout(work_dir):
    shards = 16
    node = Node(work_dir / "data", [*SETTINGS, f"shards.count={shards}"]).start()
    try:
        auditor = Auditor(node, work_dir)
        for device, in new_accounts(node, 3 * shards):
            send(node, device, device, 1, size=10)
        wait_signed(node)

        def verify(shards_down):
            with LyingGateway(node.address, None, None) as gateway:
                gateway.shards_down = shards_down
                result = auditor.run("verify", *auditor.server(gateway.url), "--json",
                                     "--timeout", 1, status=UNCHECKED)
            # Only the first shard that fails is polled until the timeout.
            polled = [path for path, count in gateway.requests.items()
                      if path.endswith("/head") and count > 2]
            assert len(polled) <= 1, gateway.requests
            return json.loads(result.stdout)

        result = verify(shards_down=True)
        assert [f["check"] for f in result["findings"]] == ["unavailable"] * shards

        witness = Key(os.urandom(32)).witness_key("witness.example")
        auditor.trust.write_text(f"{auditor.trust.read_text()}witness {witness}\n"
                                 "witness-quorum 1\n")
        result = verify(shards_down=False)
        assert [(f["shard"], f["check"]) for f in result["findings"]] == [
            (s["shard"], "stale") for s in result["shards"] if s["size"]]
        assert len(result["findings"]) > shards / 2
    finally:
        node.finish()


@pytest.mark.parametrize("fault", ["unavailable", "stale"])
def test_verify_polls_a_shard_until_the_timeout(work_dir, fault):
    with running(work_dir / "data", [*SETTINGS, "shards.count=1"]) as node:
        auditor = Auditor(node, work_dir)
        (device,), = new_accounts(node, 1)
        send(node, device, device, 1, size=10)
        wait_signed(node)
        witness = Key(os.urandom(32)).witness_key("witness.example")
        auditor.trust.write_text(f"{auditor.trust.read_text()}witness {witness}\n"
                                 "witness-quorum 1\n")
        with LyingGateway(node.address, None, None) as gateway:
            gateway.shards_down = fault == "unavailable"
            with subprocess.Popen([BUILD / "quipu-audit", "verify", "--trust", auditor.trust,
                                   *auditor.server(gateway.url), "--timeout", "600"]) as process:
                try:
                    path = "/v1/audit/" + ("signed-cut" if gateway.shards_down else "0/head")
                    until(lambda: gateway.requests[path] > 3, "repeated requests")
                    assert process.poll() is None
                finally:
                    process.kill()


def test_shards_with_the_same_finding_are_listed_as_ranges(work_dir):
    node = Node(work_dir / "data", [*SETTINGS, "shards.count=6"]).start()
    try:
        auditor = Auditor(node, work_dir)
        wrong = msglog.b64(bytes(32))
        auditor.trust.write_text(re.sub(r"(?m)^(signers [02-5] 1) .*", rf"\1 {wrong}",
                                        auditor.trust.read_text()))
        assert "Shards 0, 2-5: signer set 1 differs" in auditor.run(
            "verify", *auditor.server(), status=FAILED).stdout
    finally:
        node.finish()


def test_key_rotation_node_replacement_and_moves_raise_no_alarm(work_dir):
    with Cluster(shards=2, settings=SETTINGS) as cluster:
        cluster.wait_balanced()
        one, two = cluster.nodes[1], cluster.nodes[2]
        auditor = Auditor(one, work_dir)
        (sender,), (recipient,) = new_accounts(one, 2)

        def audit_until(condition):
            """Audits under load until the signer changes of both shards meet the condition."""
            def changed():
                send(one, sender, recipient, 1)
                changes = auditor.audit()["signer_changes"]
                by_shard = [[c for c in changes if c["shard"] == shard] for shard in (0, 1)]
                return all(own and condition(own) for own in by_shard)
            until(changed, "a change of the signers", 2 * WAIT_S)

        two.admin("audit-rotate-key")
        audit_until(lambda changes: changes[-1]["change"] == "node 2 has a new key")

        one.admin("node-set", id=4, create=True, state="active", address=cluster.peer_address(4))
        cluster.joining_node(4).start(wait=False)
        one.admin("node-set", id=3, state="leaving")
        audit_until(lambda changes: changes[-1]["nodes"] == "1, 2, 4")

        two.kill()
        shutil.rmtree(two.data)
        two.args.append("--join")
        two.start(wait=False)
        until(lambda: any(row.get("pending_disk") for row in one.admin("node-list")["nodes"]),
              "the new disk of node 2")
        one.admin("node-set", id=2, op="replace")
        audit_until(lambda changes: changes[-1]["nodes"] == "1, 2, 4" and
                    sum("node 2" in c["change"] for c in changes) > 1)


def test_gateway_cannot_avoid_the_witnesses_by_reporting_a_short_log(liar, victim):
    _, trust = liar.require_witness()
    fork(liar, victim.keys(1, 2))
    liar.log.records.clear()
    result = liar.verify("--trust", trust, status=UNCHECKED)
    assert finding(result) == (victim.shard, "stale", 0)
    assert result["shards"][0]["unverified"] == liar.log.checkpoint.number
