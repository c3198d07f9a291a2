"""Tests key transparency, audits and Kafka consumers while shards are added and slots move
(docs/decisions/0049-proofs-across-slot-moves.md)."""

import hashlib
import json
import signal
import subprocess
from contextlib import closing, suppress

import pytest

from support.api import kafka
from support.api.device import new_accounts
from support.api.keyring import Keyring, b64, bundles, claim, publish_keys, rest
from support.api.traffic import send
from support.audit import audit_api as api
from support.audit.forgery import read_bundle, write_bundle
from support.audit.replay import INTERRUPTED, UNAVAILABLE, Auditor, Follower, bodies
from support.client.users import Users, security_alerts
from support.mocks.proxy import Proxy
from support.programs import run_program
from support.server import AdminError, Cluster
from support.testenv import WAIT_S
from support.waiting import until

INITIAL_SHARDS = 2
SETTINGS = ["audit.checkpoint_interval=50ms"]


@pytest.fixture
def cluster():
    with Cluster(shards=INITIAL_SHARDS, settings=SETTINGS, kafka=True) as started:
        yield started


def ctl(node, *args):
    return run_program("quipuctl", "--data", node.data, *args)


def shard_of(node, account):
    return node.admin("account", account=f"{account:016x}")["shard"]


def add_shard(node, shard=INITIAL_SHARDS):
    def added():
        with suppress(AdminError):      # A new cluster has no node table yet.
            node.admin("shard-add", shard=shard)
            return True
    until(added, f"shard {shard} to be added")


def move(node, account, target):
    """Moves all slots of the account's shard, and waits for the end of the move."""
    source = shard_of(node, account)
    if source != target:
        ctl(node, "slots", "move", "0-16383", target, "--from", source, "--wait")
    until(lambda: shard_of(node, account) == target, "the new slot table")


# ---- Keys

def test_clients_verify_moved_accounts_and_reject_forged_lists(cluster, work_dir):
    node = cluster.any()
    with closing(Proxy(node.address)) as proxy:
        users = Users(node, work_dir / "users", ("alice", "bob", "carol"),
                      [f"ws://{proxy.address}"])
        bob = int(users.account("bob"), 16)
        users.run("alice", "send", "bob", "before")
        *_, log = users.json("bob", "monitor")
        add_shard(node)
        move(node, bob, 2)
        move(node, int(users.account("alice"), 16), 2)
        assert not security_alerts(users.run("bob", "--sync", "follow"))
        assert not security_alerts(users.run("bob", "send", "alice", "gossip"))
        assert not security_alerts(users.run("alice", "--sync", "follow"))
        assert users.json("bob", "monitor")[-1]["key"] == log["key"]

        honest, forged = proxy.forge, {"lists": [b64(Keyring(bob, [1]).list())]}
        proxy.forge = lambda path, response: response | (forged if f"{bob:x}" in path else {})
        assert "does not match the key log" in users.run("carol", "send", "bob", "x", want=1).stderr
        proxy.forge = honest
        assert not security_alerts(users.run("carol", "send", "bob", "first contact"))


def test_key_log_has_each_list_and_prekeys_are_claimed_once(cluster, work_dir):
    node = cluster.any()
    [alice], [bob] = new_accounts(node, 2)
    keys, home, claimed = publish_keys(node, [bob]), shard_of(node, bob.account), []
    bob_id = f"{bob.account:016x}"

    def audit():
        return run_program("quipu-audit", "keys", "--state", work_dir / "state",
                           f"ws://{node.address}").stdout

    def search():
        status, response = rest(node, alice, "GET",
                                f"/v1/transparency/search?label=account:{bob_id}")
        assert status == 200
        return int(response["head"].split("\n")[1]), response["lists"]

    add_shard(node)
    for target in (2, 1 - home, home, 2):
        [first] = bundles(claim(node, alice, bob, Idempotency_Key=f"claim-{keys.epoch}")[1])
        move(node, bob.account, target)
        [retry] = bundles(claim(node, alice, bob, Idempotency_Key=f"claim-{keys.epoch}")[1])
        assert retry.onetime == first.onetime
        claimed.append(first.onetime)
        known = {bob_id: b64(hashlib.sha256(keys.last).digest())}
        assert rest(node, bob, "PUT", "/v1/devices/list", {"list": b64(keys.list())})[0] == 200
        assert search() == (keys.epoch, [b64(keys.last)])
        [changed] = rest(node, alice, "POST", "/v1/keys/check", {"contacts": known})[1]["changed"]
        assert changed["epoch"] == keys.epoch
        assert f"{keys.epoch} entries of 1 labels" in audit()
    assert claimed == [1, 2, 3, 4]
    ctl(node, "account", "erase", bob_id, "--permanent")
    until(lambda: "6 entries of 1 labels" in audit(), "the erasure to be logged without a lookup")
    assert search() == (6, [])


# ---- The message log

def test_old_trust_file_replays_and_verifies_each_message_once(cluster, work_dir):
    node = cluster.any()
    ctl(node, "retention", "minimum", "1d")
    auditor = Auditor(list(cluster.nodes.values()), work_dir)
    [alice], [bob] = new_accounts(node, 2)
    home, sent, acks = shard_of(node, bob.account), [], []

    def audit(command, *args, status=0):
        return run_program("quipu-audit", command, "--trust", auditor.trust, *args,
                           status=status).stdout

    def send_next():
        sent.append(b"message %d" % len(sent))
        acks.extend(send(node, alice, [(bob.account, sent[-1])]))

    send_next()
    resumed = auditor.replay("--state", work_dir / "replay")
    audit("verify", *auditor.server, "--state", work_dir / "verify")
    with Follower(auditor) as follower:
        follower.wait_for(sent[-1])
        for target in (2, home, 3):
            if target != home:
                add_shard(node, target)
            move(node, bob.account, target)
            send_next()
        follower.wait_for(sent[-1])
        follower.process.send_signal(signal.SIGINT)
        follower.end(INTERRUPTED)
    assert [ack["shard"] for ack in acks] == [home, 2, home, 3]
    assert bodies(follower.records) == sent
    assert bodies(resumed + auditor.replay("--state", work_dir / "replay")) == sent
    assert bodies(auditor.replay(f"--account={bob.account:016x}")) == sent
    assert [(r["first_shard"], r["first_offset"]) for r in auditor.replay("--moved", "--shard=3")
            ] == [(ack["shard"], ack["offset"]) for ack in acks[:3]]

    for ack in acks:
        proof = work_dir / "proof"
        proof.write_bytes(api.fetch(
            node, f"/v1/messages/proof?shard={ack['shard']}&offset={ack['offset']}", alice.token))
        audit("check-proof", proof, auditor.server[0], "--signers", work_dir / "signers")
        audit("check-proof", proof, "--signers", work_dir / "signers")
    for source in (auditor.export(work_dir / "bundle"), auditor.back_up(work_dir / "backup")):
        assert len(json.loads(audit("verify", "--json", *source))["shards"]) == 4
        assert bodies(auditor.replay(source=source)) == sent

    # A bundle whose author has dropped the last shard.
    logs, cut = read_bundle(work_dir / "bundle")
    write_bundle(work_dir / "bundle", logs[:3], cut)
    assert "does not contain shard 3" in audit("verify", "--bundle", work_dir / "bundle",
                                               status=UNAVAILABLE)
    auditor.run(source=["--bundle", work_dir / "bundle"], status=UNAVAILABLE)

    ctl(node, "account", "erase", f"{bob.account:016x}", "--permanent")
    node.admin("audit-rotate-key")
    until(lambda: auditor.replay("--moved", "--kind=erase"), "the erasure to reach a former shard")
    assert len(auditor.replay("--kind=erase")) == 1
    result = json.loads(audit("verify", "--json", *auditor.server, "--state", work_dir / "verify"))
    assert len(result["shards"]) == 4


def test_added_shard_is_verified_once_the_witness_knows_it(work_dir):
    with closing(api.Witness("w.example")) as witness, Cluster(shards=1, settings=[
            *SETTINGS, f"witness.servers={witness.setting}", "witness.quorum=1",
            "witness.interval=20ms"]) as cluster:
        node = cluster.any()
        auditor = Auditor([node], work_dir)
        witness.register(node)
        [alice], [bob] = new_accounts(node, 2)
        add_shard(node, 1)
        move(node, bob.account, 1)
        send(node, alice, [(bob.account, b"witnessed")])
        api.wait_signed(node)
        auditor.run("--timeout=1", status=UNAVAILABLE)
        witness.register(node)
        assert bodies(auditor.replay()) == [b"witnessed"]


# ---- Kafka

def group_command(cluster, credential, group, *args):
    return kafka.kcat_command(cluster.kafka_brokers, credential, "-q", "-u", "-J", "-X",
                              "fetch.wait.max.ms=20", "-X", "heartbeat.interval.ms=100", *args,
                              "-G", group, kafka.TOPIC)


def messages(output):
    records = map(kafka.kcat_record, output.split(b"\n")[:-1])
    return [r["payload"] for r in sorted(records, key=lambda r: int(r["headers"]["lamport"]))
            if r["headers"]["kind"] == "message"]


def test_groups_keep_their_offsets_and_read_added_partitions_from_the_start(cluster, work_dir):
    cluster.wait_balanced()     # a new coordinator would repeat records that are not committed
    node = cluster.any()
    credential, output = node.auditor("acme"), work_dir / "output"
    [alice], [bob] = new_accounts(node, 2)
    home = shard_of(node, bob.account)

    def consume(reset):
        command = group_command(cluster, credential, "nightly", "-e", "-X",
                                f"auto.offset.reset={reset}")
        return messages(subprocess.check_output(command, timeout=WAIT_S))

    send(node, alice, [(bob.account, b"a")])
    assert consume("earliest") == ["a"]
    command = group_command(cluster, credential, "live", "-X", "auto.offset.reset=earliest")
    with output.open("wb") as out, subprocess.Popen(command, stdout=out) as live:
        try:
            until(lambda: messages(output.read_bytes()), "the first message")
            send(node, alice, [(bob.account, b"b")])
            add_shard(node)
            for target, body in (2, b"c"), (home, b"d"):
                move(node, bob.account, target)
                send(node, alice, [(bob.account, body)])
            until(lambda: {"c", "d"} <= set(messages(output.read_bytes())), "the rebalance")
        finally:
            live.kill()
    assert messages(output.read_bytes()) == ["a", "b", "c", "d"]
    assert consume("latest") == ["b", "c", "d"]
