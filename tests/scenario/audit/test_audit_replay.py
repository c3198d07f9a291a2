"""Tests `quipu-audit replay` and `export` against honest clusters, and their handling of damaged
files. test_audit_tamper.py tests forged histories."""

import csv
import io
import json
import os
import re
import shutil
import signal
import stat
import struct
import subprocess

import pytest

from support import certs
from support.api.device import new_accounts
from support.api.group import CREATE, Group, publish_devices
from support.api.traffic import send
from support.audit.replay import (BROKEN_PIPE, FAILED, INCOMPLETE, INTERRUPTED, RESTORED,
                                  UNAVAILABLE, USAGE, Auditor, Follower, bodies)
from support.audit.verify import next_second
from support.host.terminal import Terminal
from support.programs import json_lines, run_program
from support.server import Cluster, Node
from support.testenv import BUILD, SANITIZED, WAIT_S
from support.waiting import until

HOSTILE = '\x1b[2J\x7f\n",\\\u202e'
SETTINGS = ["audit.checkpoint_interval=100ms", "store.segment_size=64KiB"]


def positions(records):
    return [(r["shard"], r["offset"]) for r in records]


class History:
    """A cluster whose log has direct messages in several shards, and a group."""

    def __init__(self, cluster, directory):
        node = cluster.any()
        self.cluster, self.auditor = cluster, Auditor(list(cluster.nodes.values()), directory)
        self.alice, self.bob, *self.others = [d for d, in new_accounts(node, 10)]
        self.sent = [(self.others[i % 8].account, os.urandom(1 + i * 7 % 2000)) for i in range(600)]
        self.acks = send(node, self.alice, self.sent)
        send(node, self.bob, [(self.alice.account, b"reply")])
        node.admin("account-add", note=HOSTILE)     # the operator record has the arguments
        self.group = Group()
        self.group.apply(node, self.bob, publish_devices(node, [self.bob]), CREATE, [self.alice])
        send(node, self.bob, [(self.group.id, b"to the group")], gepoch=1)
        until(lambda: bodies(self.auditor.replay()).count(b"to the group") == 3, "the fan-out")


@pytest.fixture(scope="module")
def history(tmp_path_factory):
    with Cluster(shards=4, settings=SETTINGS) as cluster:
        yield History(cluster, tmp_path_factory.mktemp("auditor"))


@pytest.fixture(scope="module")
def auditor(history):
    return history.auditor


@pytest.fixture(scope="module")
def copies(auditor):
    """Returns the records of the cluster, and the options that select a backup and a bundle."""
    records = auditor.replay()
    next_second()   # a cut is dated in whole seconds
    bundle = auditor.export(auditor.directory / "bundle")
    return records, auditor.back_up(auditor.directory / "backup"), bundle


def assert_complete_and_ordered(records):
    order = [(r["lamport"], r["shard"]) for r in records]
    assert order == sorted(set(order))
    for shard in {r["shard"] for r in records}:
        offsets = [r["offset"] for r in records if r["shard"] == shard]
        assert offsets == list(range(len(offsets)))


# ---- Output

def test_replay_returns_the_acknowledged_messages_in_lamport_order(history, copies):
    records = copies[0]
    assert_complete_and_ordered(records)
    from_alice = {(r["shard"], r["offset"]): (r["to"], r["lamport"], *bodies([r])) for r in records
                  if r["kind"] == "message" and r["from"] == f"{history.alice.account:016x}"}
    assert from_alice == {(ack["shard"], ack["offset"]): (f"{to:016x}", ack["lamport"], body)
                          for ack, (to, body) in zip(history.acks, history.sent)}
    assert len({shard for shard, _ in from_alice}) > 1


def test_backup_and_bundles_replay_the_same_records(auditor, copies, tmp_path):
    records, backup, bundle = copies
    assert auditor.replay(source=backup) == auditor.replay(source=bundle) == records
    assert stat.S_IMODE(bundle[1].stat().st_mode) == 0o600
    part = auditor.export(tmp_path / "part", "--shard=2", source=backup)
    assert auditor.replay("--shard=2", source=part) == [r for r in records if r["shard"] == 2]
    assert "does not contain shard 0" in auditor.run(source=part, status=UNAVAILABLE).stderr


@pytest.mark.parametrize("copy", [None, 1, 2], ids=["live", "backup", "bundle"])
def test_filters_select_records(history, auditor, copies, copy):
    source = copy and copies[copy]
    records = auditor.replay(source=source)
    bob, group = f"{history.bob.account:016x}", f"{history.group.id:016x}"
    since, until_time = records[200]["time"], records[500]["time"]
    shard = records[300]["shard"]
    for options, selects in [
        (["--account", bob], lambda r: bob in (r.get("from"), r.get("to"))),
        (["--group", group, "--kind", "message"],
         lambda r: r["kind"] == "message" and r["to"] == group),
        (["--kind", "operator,directory"], lambda r: r["kind"] in ("operator", "directory")),
        (["--since", since, "--until", until_time], lambda r: since <= r["time"] < until_time),
        (["--shard", shard, "--from", 17, "--to", 40],
         lambda r: r["shard"] == shard and 17 <= r["offset"] < 40),
    ]:
        expected = list(filter(selects, records))
        assert 0 < len(expected) < len(records)
        assert auditor.replay(*options, source=source) == expected
    assert auditor.replay("--until=1970-01-01", source=source) == []


def test_csv_and_table_show_the_same_records(auditor, copies):
    records, _, bundle = copies
    rows = list(csv.DictReader(io.StringIO(
        auditor.run("--format=csv", "--payload", source=bundle).stdout)))
    assert rows == [{field: str(r.get(field, "")) for field in rows[0]} for r in records]
    header, *lines = auditor.run(source=bundle).stdout.splitlines()
    assert header.split() == ["SHARD", "OFFSET", "TIME", "KIND", "DETAIL"]
    assert [line.split()[:4] for line in lines] == [
        [str(r["shard"]), str(r["offset"]), r["time"], r["kind"]] for r in records]
    grant = next(r for r in records if "grant" in r.get("operator", {}).get("action", ""))
    assert f"{grant['operator']['action']} by {grant['operator']['actor']}" in grant["detail"]
    assert not grant.keys() & {"from", "to", "mid"}


@pytest.mark.parametrize("output", ["table", "jsonl", "csv"])
def test_text_from_the_log_is_escaped(auditor, copies, output):
    line, = [line for line in auditor.run("--format", output, source=copies[2]).stdout.split("\n")
             if "[2J" in line]
    assert line.isascii() and line.isprintable()
    if output == "jsonl":
        assert json.loads(line)["operator"]["arguments"]["note"] == HOSTILE


def test_progress_bar_appears_on_a_terminal(auditor, copies):
    command = " ".join(map(str, [BUILD / "quipu-audit", *auditor.command(source=copies[2])]))
    terminal = Terminal(["/bin/sh", "-c", command + " >/dev/null"])
    terminal.expect(f"100 %  {len(copies[0])} of {len(copies[0])} records")
    terminal.end()


@pytest.mark.parametrize("options, message", [
    ("--from 3", "require --shard"), ("--shard 4", "less than 4"), ("--follow", "require --server"),
    ("--backup x", "exactly one of"), ("--since 2030-02-30", "expected a time"),
    ("--kind message,", "expected message"), ("--group 0000000000000001", "ID of an account"),
    ("--state /etc/passwd", "not a state file"),
])
def test_invalid_options_are_explained(auditor, copies, options, message):
    assert message in auditor.run(*options.split(), source=copies[2], status=USAGE).stderr


# ---- Damaged files

def victim_of(history, records):
    """Returns a message that is in the middle of its shard, and its body."""
    body = history.sent[300][1]
    return next(r for r in records if bodies([r]) == [body]), body


@pytest.mark.parametrize("copy", [1, 2], ids=["backup", "bundle"])
def test_flipped_bit_is_located_and_ends_the_output(history, auditor, copies, tmp_path, copy):
    victim, body = victim_of(history, copies[0])
    option, original = copies[copy]
    (shutil.copytree if original.is_dir() else shutil.copy)(original, tmp_path / "copy")
    path, = [p for p in tmp_path.rglob("*") if p.is_file() and body[20:40] in p.read_bytes()]
    data = bytearray(path.read_bytes())
    data[data.index(body[20:40])] ^= 1
    path.write_bytes(data)

    source = [option, tmp_path / "copy"]
    result = auditor.run("--format=jsonl", "--shard", victim["shard"], source=source, status=FAILED)
    assert (f"shard {victim['shard']}, offset {victim['offset']}: verification failed (changed)"
            in result.stderr)
    assert [r["offset"] for r in json_lines(result.stdout)] == list(range(victim["offset"]))
    (tmp_path / "out").mkdir()
    auditor.export(tmp_path / "out" / "bundle", source=source, status=FAILED)
    assert not list((tmp_path / "out").iterdir())


def test_bundle_that_omits_a_record_fails(auditor, copies, tmp_path):
    data = bytearray(copies[2][1].read_bytes())
    records_at, = struct.unpack_from("<Q", data, 28 + 32)
    count, = struct.unpack_from("<I", data, records_at)
    struct.pack_into("<I", data, records_at, count - 1)
    (tmp_path / "bundle").write_bytes(data)
    errors = auditor.run(source=["--bundle", tmp_path / "bundle"], status=FAILED).stderr
    assert f"shard 0, offset {count - 1}: verification failed (dropped)" in errors


def test_verify_detects_damage_in_every_part_of_a_bundle(auditor, copies, tmp_path):
    path = auditor.export(tmp_path / "bundle", "--shard=0", source=copies[2])[1]
    intact = path.read_bytes()
    verify = ["quipu-audit", "verify", "--trust", auditor.trust, "--shard=0", "--bundle", path]
    run_program(*verify)
    records_at, notes_at, hashes_at = struct.unpack_from("<3Q", intact, 28 + 32)
    entries = range(28, 28 + 2 * 56, 8)     # of shard 0, and of the omitted shard 1
    sections = [at for first, end in [(records_at, notes_at), (notes_at, hashes_at),
                                      (hashes_at, len(intact))]
                for at in range(end - 1, first, -((end - first) // 8))]
    for at in 8, *entries, *sections:
        path.write_bytes(intact[:at] + bytes([intact[at] ^ 1]) + intact[at + 1:])
        run_program(*verify, status=FAILED)


@pytest.mark.parametrize("name", ["replay", "export", "verify", "keys"])
def test_damaged_state_file_is_rejected_and_kept(auditor, copies, tmp_path, name):
    path = tmp_path / "state"
    source = ([f"ws://{auditor.nodes[0].address}"] if name == "keys" else
              ["--trust", auditor.trust, *copies[2]])
    output = [tmp_path / "bundle"] if name == "export" else []
    command = ["quipu-audit", name, "--state", path, *source, *output]
    if name == "export":
        auditor.run("--state", path, source=copies[2])
    run_program(*command)
    intact = path.read_bytes()
    lines = intact.splitlines(True)
    digits = [m.start() for m in re.finditer(rb"\d", intact)]
    for damaged in [*(b"".join(lines[:n]) for n in (0, 3, -2, -1)), intact[:-1],
                    *(intact[:at] + bytes([intact[at] ^ 1]) + intact[at + 1:]
                      for at in digits[::len(digits) // 8])]:
        path.write_bytes(damaged)
        assert f"state file {path}: the checksum" in run_program(*command, status=USAGE).stderr
        assert path.read_bytes() == damaged
    path.write_bytes(intact)
    run_program(*command)


def test_unusable_local_file_is_a_usage_error(auditor, tmp_path):
    url, missing = f"{auditor.nodes[0].address}", tmp_path / "missing"
    live = ["--trust", auditor.trust, f"--server=https://{url}", "--credential", auditor.credential]
    for command in (["replay", *live], ["verify", *live], ["export", *live, tmp_path / "bundle"],
                    ["prove", *live, "--shard=0", "--offset=0"], ["keys", f"wss://{url}"],
                    ["check-proof", *live, auditor.credential]):
        for ca in missing, auditor.trust:
            assert str(ca) in run_program("quipu-audit", *command, "--ca", ca, status=USAGE).stderr
    for option in "--backup", "--bundle":
        assert str(missing) in auditor.run(source=[option, missing], status=USAGE).stderr


# ---- Resuming and following. These tests add to the shared log.

def test_state_resumes_after_the_last_record_in_any_source(history, auditor, copies, tmp_path):
    state = ["--state", tmp_path / "state"]
    assert auditor.replay(*state, source=copies[2]) == copies[0]
    send(history.cluster.any(), history.bob, [(d.account, b"later") for d in history.others])
    newer = auditor.export(tmp_path / "newer", *state)
    assert bodies(auditor.replay(*state, source=newer)) == [b"later"] * 8
    assert auditor.replay(*state) == []
    saved = (tmp_path / "state").read_text()
    assert "(rollback)" in auditor.run(*state, source=copies[1], status=FAILED).stderr
    assert (tmp_path / "state").read_text() == saved


def test_failed_write_skips_no_record(auditor, tmp_path):
    state = ["--state", tmp_path / "state"]
    command = auditor.command("--format=jsonl", "--payload", *state)
    reader, writer = os.pipe()
    os.close(reader)
    result = subprocess.run([BUILD / "quipu-audit", *command], stdout=writer,
                            stderr=subprocess.PIPE, timeout=2 * WAIT_S)
    os.close(writer)
    assert (result.returncode, result.stderr) == (BROKEN_PIPE, b"")
    assert auditor.replay(*state) == auditor.replay()


def test_consumer_commits_its_position(history, auditor):
    records = auditor.replay("--consumer", "archive", "--shard=0", "--to=3")
    consumer, = [c for c in history.cluster.any().admin("consumers")["consumers"]
                 if "archive" in c["consumer"]]
    assert [(s["shard"], s["offset"]) for s in consumer["shards"] if "offset" in s] == [
        (0, len(records))]


def test_follow_survives_leader_kills_and_key_changes_and_resumes_exactly(
        history, auditor, tmp_path):
    cluster, state = history.cluster, ["--state", tmp_path / "state"]

    def send_to_all(body):
        send(cluster.any(), history.bob, [(d.account, body) for d in history.others])

    with Follower(auditor, *state) as follower:
        follower.wait_for(b"reply")
        cluster.nodes[2].admin("audit-rotate-key")
        until(lambda: len({r["shard"] for r in follower.records[:] if r["kind"] == "signers"}) == 4,
              "the new signer sets")
        cluster.nodes[1].kill()     # the gateway that the follower uses
        send_to_all(b"two nodes")
        follower.wait_for(b"two nodes")
        cluster.nodes[1].start()
        follower.process.send_signal(signal.SIGINT)
        follower.end(INTERRUPTED)
    send_to_all(b"three nodes")
    records = follower.records + auditor.replay(*state)
    assert records == auditor.replay()
    assert_complete_and_ordered(records)
    assert "signer set 2" in next(r["detail"] for r in records if r["kind"] == "signers")


def test_unavailability_is_not_reported_as_tampering(auditor, tmp_path):
    (tmp_path / "wrong").write_text("unknown:secret\n")
    wrong = [auditor.server[0], "--credential", tmp_path / "wrong"]
    assert "401" in auditor.run(source=wrong, status=UNAVAILABLE).stderr
    down = ["--server=http://127.0.0.1:1", "--credential", auditor.credential]
    assert "127.0.0.1:1" in auditor.run("--timeout=1", source=down, status=UNAVAILABLE).stderr
    assert auditor.replay("--kind=operator", source=[down[0], *auditor.server])


# ---- Single nodes

@pytest.fixture
def single(work_dir):
    """Returns a function that starts a node, and returns it with its auditor."""
    nodes = []

    def start(*settings):
        nodes.append(Node(work_dir / "data", [*SETTINGS, *settings]).start())
        return nodes[0], Auditor(nodes, work_dir)

    yield start
    nodes[0].finish()


def test_deleted_records_are_reported_and_consistency_survives(single, work_dir):
    node, auditor = single("shards.count=1", "checkpoint.age=1s", "retain.period=1s",
                           "retain.roll_age=1s")
    (sender,), (recipient,) = new_accounts(node, 2)
    state = ["--state", work_dir / "state"]
    read = len(auditor.replay(*state))
    send(node, sender, [(recipient.account, os.urandom(3000)) for _ in range(70)], ttl=1)
    until(lambda: node.admin("retention")["shards"][0]["oldest"] > read + 30, "the trim")

    bundle = auditor.export(work_dir / "bundle", status=INCOMPLETE)
    shutil.copy(work_dir / "state", work_dir / "copy")
    for source, path in (None, work_dir / "state"), (bundle, work_dir / "copy"):
        result = auditor.run("--format=jsonl", "--state", path, source=source, status=INCOMPLETE)
        records = json_lines(result.stdout)
        # Retention goes on during the replay, so there can be several gaps.
        gaps = re.findall(r"offsets (\d+) to (\d+) are missing from the source", result.stderr)
        deleted = [i for first, last in gaps for i in range(int(first), int(last) + 1)]
        offsets = sorted(deleted + [r["offset"] for r in records])
        assert len(deleted) > 30 and offsets == list(range(read, offsets[-1] + 1))
    assert any(r["kind"] == "trim" and "deleted offsets" in r["detail"] for r in records)
    assert "offsets 0 to" in auditor.run(source=bundle, status=INCOMPLETE).stderr


def test_https_server_is_verified_with_the_given_ca(single, work_dir, monkeypatch):
    certs.ca(work_dir)
    certs.leaf(work_dir, "web", "localhost", addresses=["127.0.0.1"])
    node, auditor = single("shards.count=2", f"gateway.tls_cert={work_dir}/web.crt",
                           f"gateway.tls_key={work_dir}/web.key")
    source = [f"--server=https://{node.address}", "--credential", auditor.credential]
    assert "certificate" in auditor.run(source=source, status=UNAVAILABLE).stderr
    assert auditor.replay("--ca", work_dir / "ca.crt", source=source)

    # The given CA replaces those of the system.
    subprocess.run(["openssl", "rehash", work_dir], check=True)
    monkeypatch.setenv("SSL_CERT_DIR", str(work_dir))
    certs.leaf(work_dir, "other", "other.example")
    assert "certificate" in run_program("quipu-audit", "keys", "--ca", work_dir / "other.crt",
                                        f"wss://{node.address}", status=UNAVAILABLE).stderr


def test_unsigned_records_are_not_printed(single, work_dir):
    node, auditor = single("shards.count=1")
    (sender,), (recipient,) = new_accounts(node, 2)
    signed = auditor.replay()
    node.stop()
    node.args += ["--set", "audit.checkpoint_interval=0"]
    node.start()
    ack, = send(node, sender, [(recipient.account, b"unsigned")])
    result = auditor.run("--format=jsonl", source=auditor.back_up(work_dir / "backup"),
                         status=UNAVAILABLE)
    assert positions(json_lines(result.stdout)) == positions(signed)
    assert f"skipping offsets {ack['offset']} to" in result.stderr
    assert "waiting for a signed checkpoint" in auditor.run("--timeout=1",
                                                            status=UNAVAILABLE).stderr


def test_restore_stops_a_replay_until_it_is_accepted(single, work_dir):
    node, auditor = single("shards.count=1")
    (sender,), (recipient,) = new_accounts(node, 2)
    state = ["--state", work_dir / "state"]
    send(node, sender, [(recipient.account, b"kept")])
    auditor.back_up(work_dir / "backup")
    send(node, sender, [(recipient.account, b"lost")])
    with Follower(auditor, *state) as follower:
        follower.wait_for(b"lost")
        node.stop()
        node.data.rename(work_dir / "old")
        run_program("quipuctl", "--from", work_dir / "backup", "--data", node.data, "restore")
        for key in (work_dir / "old").glob("*.key"):
            shutil.copy(key, node.data)
        node.start()
        assert "restored from a backup" in follower.end(RESTORED)
    auditor.enroll()
    assert "--accept-epoch" in auditor.run(*state, status=RESTORED).stderr
    assert bodies(auditor.replay(*state, "--accept-epoch")) == [b"kept"]
    assert auditor.replay(*state) == []


@pytest.mark.skipif(SANITIZED, reason="sanitizers multiply the memory use")
def test_memory_is_bounded_with_large_records_in_64_shards(single):
    node, auditor = single("shards.count=64", "store.segment_size=64MiB", "audit.read_rate=0")
    sender, *recipients = [d for d, in new_accounts(node, 129)]
    body = os.urandom(60000)
    send(node, sender, [(d.account, body) for d in recipients] * 10 +
         [(recipients[0].account, b"last")])
    with Follower(auditor, "--account", f"{recipients[0].account:016x}") as follower:
        follower.wait_for(b"last")
        with open(f"/proc/{follower.process.pid}/status") as status:
            peak_kib, = [int(line.split()[1]) for line in status if line.startswith("VmHWM")]
    assert peak_kib < 64 << 10
