"""Tests the audit routes, senders' proofs and `quipuctl audit` (docs/reference/audit-api.md)."""

import json
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import pytest

from support.api.device import new_accounts
from support.audit import audit_api as api, msglog
from support.audit.audit_api import fetch, request
from support.client.users import GroupUsers
from support.programs import quipuctl
from support.server import Node
from support.testenv import WAIT_S
from support.waiting import until

READ_RATE = 2 << 20
FAR_AWAY = {"X-Forwarded-For": "198.51.100.7"}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("audit") / "data", [
        "shards.count=2", "audit.checkpoint_interval=50ms", f"audit.read_rate={READ_RATE}",
        "gateway.forwarded=yes", "gateway.connect_burst=0"]).start()
    yield node
    node.finish()


class Log:
    """One shard with more than a tile of records, whose first tile spans several pages."""

    def __init__(self, node):
        (self.sender,), (self.recipient,) = new_accounts(node, 2)
        self.acks = api.send_messages(node, self.sender, self.recipient.account, 300, size=2000)
        self.shard = self.acks[0]["shard"]
        self.path = f"/v1/audit/{self.shard}"
        self.auditor = node.auditor()
        api.wait_signed(node)
        self.checkpoint = api.latest_checkpoint(node, self.shard)
        self.size, self.entries = self.checkpoint.size, []
        while len(self.entries) < self.size:
            first, entries, proof = api.parse_page(fetch(
                node, f"{self.path}/records?from={len(self.entries)}&size={self.size}",
                self.auditor))
            assert msglog.root_from_range(list(map(msglog.leaf_hash, entries)), first, self.size,
                                          proof) == self.checkpoint.root
            self.entries += entries
        self.leaves = list(map(msglog.leaf_hash, self.entries))


@pytest.fixture(scope="module")
def log(node):
    return Log(node)


def ctl(node, *args):
    result = quipuctl("--data", node.data, *args)
    assert result.returncode == 0, result.stderr
    return result.stdout


def test_pages_hold_the_acknowledged_messages_under_the_signed_root(node, log):
    assert msglog.root(log.leaves) == log.checkpoint.root
    for ack in log.acks:
        record = msglog.Metadata(msglog.Reader(log.entries[ack["offset"]]))
        assert (record.sender, record.key, record.seq, record.lamport) == (
            log.sender.account, log.recipient.account, ack["seq"], ack["stamp"])
    keys = node.admin("audit-keys")["shards"][log.shard]
    assert keys["origin"] == log.checkpoint.origin
    for key in keys["log_key"], *keys["node_keys"]:
        assert log.checkpoint.is_signed_by(key) and key in ctl(node, "audit", "keys")


def test_tiles_and_entry_bundles_follow_the_c2sp_layout(node, log):
    rest_of_log = log.size - 256
    for name, start, end in ("000", 0, 256), ("000.p/7", 0, 7), (f"001.p/{rest_of_log}", 256, None):
        response = request(node, f"{log.path}/tile/0/{name}")
        assert response.content == b"".join(log.leaves[start:end])
        assert response.headers["Cache-Control"] == "public, max-age=60"
        response = request(node, f"{log.path}/tile/entries/{name}", log.auditor)
        assert response.content == b"".join(len(e).to_bytes(2, "big") + e
                                         for e in log.entries[start:end])
        assert response.headers["Cache-Control"] == "no-store"
    assert fetch(node, f"{log.path}/tile/1/000.p/1") == msglog.root(log.leaves[:256])


def test_tile_paths_have_one_spelling(node, log):
    def detail(name):
        response = request(node, f"{log.path}/tile/{name}")
        assert response.status == 404, name
        return json.loads(response.content)["detail"]

    for name in ("0/0", "0/0000", "00/000", "0/x000/000", "0/x001", "0/001/234", "0/000.p/0",
                 "0/000.p/256", "0/000.p/07", "0/000.p/", "0/000/", "0/00a", "64/000", "6/999",
                 "0/" + "x999/" * 7 + "999"):
        assert detail(name) == "the path does not name a tile", name
    for name in "0/001", "0/x001/234", "0/x001/x234/067.p/8", "1/000.p/2":
        assert detail(name).startswith("no signed checkpoint covers"), name


def test_proofs_and_hashes_verify(node, log):
    for n in 1, 100, 256, log.size - 1:
        proof = fetch(node, f"{log.path}/consistency?from={n}&size={log.size}")
        assert msglog.is_consistent(n, msglog.root(log.leaves[:n]), log.size, log.checkpoint.root,
                                    msglog.split_hashes(proof))
        proof = fetch(node, f"{log.path}/inclusion?offset={n}&size={log.size}")
        assert msglog.root_from_inclusion(log.leaves[n], n, log.size,
                                          msglog.split_hashes(proof)) == log.checkpoint.root
    assert fetch(node, f"{log.path}/hashes?level=3&from=2&count=2", log.auditor) == (
        msglog.root(log.leaves[16:24]) + msglog.root(log.leaves[24:32]))
    assert request(node, f"{log.path}/consistency?from=9&size=8").status == 400
    assert request(node, "/v1/audit/2/checkpoint").status == 404
    time_ms = log.acks[200]["time"]
    assert json.loads(fetch(node, f"{log.path}/offset?time={time_ms}", log.auditor)) == {
        "offset": min(ack["offset"] for ack in log.acks if ack["time"] == time_ms)}


def test_cut_raises_the_clock_of_the_idle_shard(node, log):
    api.send_messages(node, log.sender, log.recipient.account, 3)
    before = json.loads(fetch(node, "/v1/audit/status", log.auditor))["shards"]
    cut = json.loads(fetch(node, "/v1/audit/cut", log.auditor, method="POST"))
    after = json.loads(fetch(node, "/v1/audit/status", log.auditor))["shards"]
    assert before[1 - log.shard]["lamport"] < before[log.shard]["lamport"] == cut["lamport"]
    assert [s["lamport"] for s in after] == [cut["lamport"]] * 2
    assert [s["end"] for s in cut["shards"]] == [s["end"] for s in before]


def test_consumer_offset_is_committed_unless_it_is_beyond_the_log(node, log):
    def commit(offset):
        return request(node, f"{log.path}/consumers/{'g' * 100}", log.auditor, "PUT",
                       {"offset": offset}).status
    assert [commit(offset) for offset in (17, 10 ** 6, -1, "17")] == [204, 409, 400, 400]
    assert "g" * 100 in ctl(node, "--json", "consumers")


def test_auditor_at_the_rate_limit_is_delayed_and_not_rejected(node, log):
    auditor, total = node.auditor(), 0
    while total < 2.5 * READ_RATE:
        total += len(fetch(node, f"{log.path}/records?from=0", auditor))


def test_concurrent_requests_at_the_rate_limit_are_all_served(node, log):
    headers, pages = {"Authorization": api.authorization(node.auditor())}, 16
    with ExitStack() as stack:
        connections = [stack.enter_context(closing(HTTPConnection(node.address, timeout=WAIT_S)))
                       for _ in range(pages)]
        with node.paused():
            for connection in connections:
                connection.request("GET", f"{log.path}/records?from=0", headers=headers)
        total = sum(len(connection.getresponse().read()) for connection in connections)
    assert total > pages * (200 << 10)


def test_failed_request_is_charged(work_dir):
    node = Node(work_dir / "data", ["shards.count=1", "audit.read_rate=10"]).start()
    try:
        auditor = node.auditor()
        assert request(node, "/v1/audit/1/records", auditor).status == 404
        until(lambda: request(node, "/v1/audit/1/records", auditor).status == 429, "the limit")
    finally:
        node.finish()


def test_anonymous_limits_do_not_apply_to_auditors(node, log):
    for path, attempts in ("/v1/audit/trust", 20), (f"{log.path}/checkpoint", 100000):
        assert any(request(node, path, headers=FAR_AWAY).status == 429 for _ in range(attempts))
        for _ in range(20):
            fetch(node, path, log.auditor, headers=FAR_AWAY)


def test_only_the_sender_gets_a_proof(node, log):
    def get(device, offset):
        response = request(node, f"/v1/messages/proof?shard={log.shard}&offset={offset}",
                           device.token)
        return response.status, json.loads(response.content) | {"instance": None}

    ack, = api.send_messages(node, log.sender, log.recipient.account, 1)
    record, offset, _ = api.verify_proof(fetch(
        node, f"/v1/messages/proof?shard={log.shard}&offset={ack['offset']}", log.sender.token))
    assert (offset, record.seq, record.key) == (ack["offset"], ack["seq"], log.recipient.account)
    # These fields would show whether the recipient has blocked or accepted the sender.
    assert (record.n, record.msg_flags, record.headers) == (0, 0, b"")
    foreign = get(log.recipient, offset)
    assert foreign[0] == 404
    assert foreign == get(log.recipient, offset + 1) == get(log.recipient, offset + 1000)


def test_terminal_client_proves_direct_and_group_messages(node, work_dir):
    users = GroupUsers(node, work_dir / "users", names=("alice", "bob"))
    users.run("alice", "group", "create", "club", "bob")
    for chat in "bob", "club":
        first, second = users.json("alice", "send", chat, stdin="first\nsecond\n")
        for sent, options in (first, ["--message", first["mid"]]), (second, []):
            record, _, _ = api.verify_proof(
                users.run("alice", "prove", *options, chat).stdout.encode())
            assert record.mid.hex() == sent["mid"]


def test_trust_file_pins_the_rotated_key(node, log):
    trust = ctl(node, "audit", "trust")
    assert trust.encode() == fetch(node, "/v1/audit/trust", log.auditor)
    assert "\nquorum 1\n" in trust and "\nlog-key " in trust and "\nsigners 1 1 " in trust
    old_key, = node.admin("audit-keys")["shards"][0]["node_keys"]
    ctl(node, "audit", "rotate-key")
    until(lambda: all(f"\nsigners {shard} 2 " in ctl(node, "audit", "trust") for shard in (0, 1)),
          "new signer sets")
    shards = api.wait_signed(node)
    new_key, = node.admin("audit-keys")["shards"][0]["node_keys"]
    checkpoint = api.latest_checkpoint(node)
    assert checkpoint.is_signed_by(new_key) and not checkpoint.is_signed_by(old_key)
    row = ctl(node, "audit", "status").splitlines()[1].split()
    end = str(shards[0]["end"])
    assert row[:4] + row[5:] == ["0", "0", end, end, "1", "-", "2"]


def test_unsigned_records_are_not_public_and_a_backup_waits_for_their_checkpoint(work_dir):
    node = Node(work_dir / "data", ["shards.count=1", "audit.checkpoint_interval=2s"]).start()
    try:
        (sender,), (recipient,) = new_accounts(node, 2)

        def unsigned_size():
            size = api.send_messages(node, sender, recipient.account, 1)[0]["offset"] + 1
            statuses = [request(node, f"/v1/audit/0/{path}").status for path in (
                f"tile/0/000.p/{size}", f"inclusion?size={size}", f"consistency?size={size}")]
            if node.admin("audit-status")["shards"][0].get("signed", 0) >= size:
                return None
            assert statuses == [404] * 3
            return size

        size = until(unsigned_size, "a record without a checkpoint")
        ctl(node, "--to", work_dir / "backup", "backup")
        assert api.latest_checkpoint(node).size >= size
    finally:
        node.finish()
