"""Tests the Kafka port with kcat and with raw requests (docs/reference/kafka.md)."""

import asyncio
import contextlib
import itertools
import select
import socket
import ssl
import struct
import subprocess

import pytest

from support import certs
from support.api import kafka
from support.api.device import new_accounts
from support.api.kafka import EARLIEST, TOPIC, Connection, decode_records, grant, topics
from support.server import KAFKA, QUIPUD, Cluster, Node, make_temp_dir, metric, remove_dir
from support.testenv import WAIT_S
from support.waiting import until

SHARDS = 4
MAX_TIMESTAMP = -3
OFFSET_OUT_OF_RANGE, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER = 1, 3, 6
UNSUPPORTED_SASL_MECHANISM, ILLEGAL_SASL_STATE, UNSUPPORTED_VERSION = 33, 34, 35
SASL_AUTHENTICATION_FAILED, FETCH_SESSION_ID_NOT_FOUND = 58, 70
FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH = 74, 75
INVALID_REQUEST = 42


class Writer:
    """Sends messages from one device to one new account in each shard."""

    def __init__(self, node, shards):
        [[self.device]] = new_accounts(node, 1)
        self.recipients = {}
        while len(self.recipients) < shards:
            account, _ = node.account()
            self.recipients[node.admin("account", account=account)["shard"]] = account
        self.sent = []      # (shard, the fields of the send, its acknowledgement)

    def send(self, node, shard, bodies):
        async def run():
            await self.device.connect(node.address)
            for body in bodies:
                fields = self.device.compose(self.recipients[shard], body)
                self.sent.append((shard, fields, await self.device.submit(fields)))
            await self.device.close()
        asyncio.run(run())

    def check(self, records):
        """Asserts that the records from kcat contain exactly the acknowledged messages."""
        sender = f"{self.device.account:016x}"
        got = [(r["partition"], r["offset"], r["key"], r["payload"].encode(), r["ts"], r["headers"])
               for r in records if r["headers"].get("sender") == sender]
        n = {shard: itertools.count(1) for shard in self.recipients}
        expected = [(shard, ack["offset"], self.recipients[shard], send["body"], ack["time"],
                     {"kind": "message", "lamport": str(ack["stamp"]), "n": str(next(n[shard])),
                      "sender": sender, "device": str(self.device.number),
                      "seq": str(send["seq"]), "class": "1", "mid": send["mid"].hex()})
                    for shard, send, ack in self.sent]
        assert sorted(got, key=lambda r: r[0]) == sorted(expected, key=lambda r: r[0])


@pytest.fixture(scope="module")
def node():
    """A node with 20 messages of 1000 bytes in each shard."""
    path = make_temp_dir()
    instance = Node(path / "data", [KAFKA, f"shards.count={SHARDS}", "audit.read_rate=0",
                                    "kafka.auditor_connections=8"]).start()
    try:
        instance.credential = grant(instance, "reader")
        instance.writer = Writer(instance, SHARDS)
        for shard in range(SHARDS):
            instance.writer.send(instance, shard, [b"%1000d" % i for i in range(20)])
        yield instance
    finally:
        instance.finish()
        remove_dir(path)


@pytest.fixture
def client(node):
    with Connection(node.kafka_address, node.credential) as connection:
        yield connection


def fetched(response):
    """Returns the records of each partition in a Fetch response."""
    partitions = response["topics"][0]["partitions"]
    assert not any(p["error"] for p in partitions), partitions
    return [decode_records(p["records"]) for p in partitions]


def first_message(client, shard):
    [records] = fetched(client.call("Fetch", 11, topics=topics({"index": shard})))
    return next(r.offset for r in records if r.headers["kind"] == "message")


def start_long_poll(node, client, shard, **fields):
    """Sends a Fetch at the end of the shard, and waits until the server has received it."""
    partitions = topics({"index": shard, "offset": client.offset(shard)})
    requests = metric(node, "kafka_requests")
    client.send("Fetch", 11, topics=partitions, **{"max_wait": 30000, **fields})
    until(lambda: metric(node, "kafka_requests") > requests, "the Fetch request")


@contextlib.contextmanager
def before_max_wait(node, credential, shard=0):
    """Checks that no Fetch in the block waits out its 30 s: an earlier Fetch with a shorter
    max_wait, which nothing else can end, must still be waiting afterwards."""
    with Connection(node.kafka_address, credential) as earlier:
        start_long_poll(node, earlier, shard, max_wait=25000, min_bytes=100000)
        yield
        assert not select.select([earlier.socket], [], [], 0)[0], "the earlier Fetch has ended"


# ---- Reading

def test_kcat_reads_exactly_the_acknowledged_messages(node, client):
    node.writer.send(node, 1, [b"x" * 60000] * 40)      # several pages and responses
    records = kafka.kcat_records(node.kafka_address, node.credential)
    node.writer.check(records)
    for shard in range(SHARDS):
        offsets = [r["offset"] for r in records if r["partition"] == shard]
        assert offsets == list(range(client.offset(shard)))
    grants = [r for r in records if r["headers"]["kind"] == "operator" and "reader" in r["payload"]]
    assert [(r["key"], sorted(r["headers"])) for r in grants] == [(None, ["kind", "lamport"])]


def test_list_offsets_finds_the_first_record_at_a_time(client):
    [records] = fetched(client.call("Fetch", 11, topics=topics({"index": 3})))
    assert client.offset(3, EARLIEST) == 0
    for wanted in {r.time for r in records}:
        found = client.partition("ListOffsets", 5, 3, time=wanted)
        assert (found["offset"], found["time"]) == (
            min(r.offset for r in records if r.time >= wanted), wanted)
    assert client.offset(3, records[-1].time + 1) == -1
    newest = client.partition("ListOffsets", 7, 3, time=MAX_TIMESTAMP)
    assert (newest["offset"], newest["time"]) == (records[-1].offset, max(r.time for r in records))
    assert client.partition("ListOffsets", 7, 3, time=-4)["error"] == UNSUPPORTED_VERSION


def test_fetch_reports_errors_per_partition_without_waiting(node, client):
    end = client.offset(0)
    epoch = client.partition("ListOffsets", 5, 0, time=-1)["epoch"]
    with before_max_wait(node, node.credential):
        response = client.call("Fetch", 11, max_wait=30000, topics=topics(
            {"offset": end, "epoch": epoch}, {"index": 1, "offset": client.offset(1) + 1},
            {"index": 2, "offset": -1}, {"index": SHARDS}, {"index": -1}, {"epoch": epoch - 1},
            {"epoch": epoch + 1}) + topics({}, name="other"))
    assert [p["error"] for t in response["topics"] for p in t["partitions"]] == [
        0, OFFSET_OUT_OF_RANGE, OFFSET_OUT_OF_RANGE, UNKNOWN_TOPIC_OR_PARTITION,
        UNKNOWN_TOPIC_OR_PARTITION, FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH,
        UNKNOWN_TOPIC_OR_PARTITION]
    assert client.call("Fetch", 11, session=5)["error"] == FETCH_SESSION_ID_NOT_FOUND


def test_fetch_obeys_size_limits_and_starves_no_partition(client):
    starts = [{"index": shard, "offset": first_message(client, shard)} for shard in range(SHARDS)]
    response = client.call("Fetch", 11, topics=topics(*({**p, "max_bytes": 4000} for p in starts)))
    assert all(1000 < len(p["records"]) <= 4000 for p in response["topics"][0]["partitions"])
    response = client.call("Fetch", 11, max_bytes=10000, topics=topics(*starts))
    assert 5000 < sum(len(p["records"]) for p in response["topics"][0]["partitions"]) <= 10000
    served = set()
    for _ in range(100):
        counts = [len(records) for records in
                  fetched(client.call("Fetch", 11, max_bytes=1, topics=topics(*starts)))]
        assert sum(counts) == 1
        served.add(counts.index(1))
    assert len(served) == SHARDS


def test_long_poll_waits_for_min_bytes_or_max_wait(node, client):
    with before_max_wait(node, node.credential):
        start_long_poll(node, client, 2, min_bytes=2500)
        node.writer.send(node, 2, [b"%1000d" % i for i in range(3)])
        assert [len(records) for records in fetched(client.receive())] == [3]
    start_long_poll(node, client, 2, max_wait=200)
    assert fetched(client.receive()) == [[]]


def test_fetch_rejects_repeated_partitions_also_across_topics(node, client):
    with Connection(node.kafka_address, node.credential) as other:
        start_long_poll(node, other, 0)     # another fetch of the partition is no repetition
        response = client.call("Fetch", 11, max_wait=30000, min_bytes=1 << 20,
                               topics=topics({}, {"index": 1}, {}) + topics(*[{"index": 1}] * 1021))
    errors = [p["error"] for t in response["topics"] for p in t["partitions"]]
    assert errors == [0, 0] + [INVALID_REQUEST] * 1022


def test_long_poll_collects_records_from_the_partitions_that_change(node, client):
    ends = [{"index": shard, "offset": client.offset(shard)} for shard in range(SHARDS)]
    client.send("Fetch", 11, max_wait=30000, min_bytes=25000, topics=topics(*ends))
    for shard in 3, 1, 3:
        node.writer.send(node, shard, [b"x" * 10000])
    assert [sum(r.headers["kind"] == "message" for r in records)
            for records in fetched(client.receive())] == [0, 1, 0, 2]


def test_pipelined_requests_are_answered_in_order(client):
    client.send("Fetch", 11, max_wait=50, topics=topics({"offset": client.offset(0)}))
    for _ in range(200):
        client.send("Metadata", 8, topics=None)
    assert all(client.receive() for _ in range(201))


def test_disconnecting_ends_a_long_poll(node):
    with Connection(node.kafka_address, node.credential) as client:
        start_long_poll(node, client, 0)
    until(lambda: metric(node, "kafka_connections") == 0, "the connection to close", 10)


def test_erased_and_trimmed_records_and_shutdown(work_dir):
    node = Node(work_dir / "data", [KAFKA, "shards.count=1", "retain.period=1s",
                                    "retain.roll_age=1s", "checkpoint.age=1s"]).start()
    try:
        writer = Writer(node, 1)
        writer.send(node, 0, [b"to be erased"])
        Writer(node, 1).send(node, 0, [b"kept"])
        with Connection(node.kafka_address, grant(node, "reader")) as client:
            offset = first_message(client, 0)
            node.admin("account-erase", account=writer.recipients[0])

            def redacted():
                partition = client.partition("Fetch", 11, 0, offset=offset)
                record = decode_records(partition["records"])[0]
                return record.value is None and record
            assert len(until(redacted, "compaction").headers["redacted"]) == 64
            node.admin("retention-ttl", seconds=1)
            start = until(lambda: client.offset(0, EARLIEST), "a trim")
            assert client.partition("Fetch", 11, 0, offset=start - 1)["error"] == \
                OFFSET_OUT_OF_RANGE
            start_long_poll(node, client, 0, min_bytes=1 << 20)
            assert "event=drained left=0" in node.stop()
    finally:
        node.finish()


# ---- Writes

def test_producers_are_refused(node, client):
    end = client.offset(0)
    result = subprocess.run(
        kafka.kcat_command(node.kafka_address, node.credential, "-P", "-t", TOPIC, "-p", 0),
        input="forged\n", capture_output=True, text=True, timeout=WAIT_S)
    assert result.returncode and "Topic authorization failed" in result.stderr
    assert client.offset(0) == end
    assert client.call("Produce", 8, acks=0, topics=topics({})) is None


# ---- Access control

def test_only_api_versions_and_sasl_precede_authentication(node):
    for api in set(kafka.APIS) - {"ApiVersions", "SaslHandshake", "SaslAuthenticate"}:
        with Connection(node.kafka_address) as client:
            assert client.call(api, client.versions(api)[-1]) is None, api
    with Connection(node.kafka_address) as client:
        client.send_body(18, 99, b"")
        assert struct.unpack_from(">ih", client.read_frame()) == (1, UNSUPPORTED_VERSION)
        assert [bool(client.call("ApiVersions", 0)) for _ in range(8)] == [True] * 7 + [False]


def test_failed_authentication_closes_the_connection(node):
    name, secret = node.credential
    for mechanism, token, error in [
            ("PLAIN", f"\0{name}\0wrong", SASL_AUTHENTICATION_FAILED),
            ("PLAIN", f"\0other\0{secret}", SASL_AUTHENTICATION_FAILED),
            ("PLAIN", f"other\0{name}\0{secret}", SASL_AUTHENTICATION_FAILED),
            ("PLAIN", f"{name}\0{secret}", SASL_AUTHENTICATION_FAILED),
            ("PLAIN", "", SASL_AUTHENTICATION_FAILED),
            (None, f"\0{name}\0{secret}", ILLEGAL_SASL_STATE),
            ("GSSAPI", None, UNSUPPORTED_SASL_MECHANISM)]:
        with Connection(node.kafka_address) as client:
            response = mechanism and client.call("SaslHandshake", 1, mechanism=mechanism)
            if not response or not response["error"]:
                response = client.call("SaslAuthenticate", 0, token=token)
            assert response["error"] == error, token
            assert client.read_frame() is None
    assert secret not in node.process.log


def test_handshake_version_0_exchanges_bare_tokens(node):
    name, secret = node.credential
    for password, response in ((secret, b""), ("wrong", None)):
        with Connection(node.kafka_address) as client:
            assert client.call("SaslHandshake", 0, mechanism="PLAIN")["error"] == 0
            client.socket.sendall(kafka.frame(f"{name}\0{name}\0{password}".encode()))
            assert client.read_frame() == response
            assert response is None or client.offset(0, EARLIEST) == 0


def test_revocation_and_expiry_end_open_connections(node):
    revoked = grant(node, "revoked")
    with before_max_wait(node, node.credential), \
            Connection(node.kafka_address, revoked) as idle, \
            Connection(node.kafka_address, revoked) as polling, \
            Connection(node.kafka_address, grant(node, "expiring", seconds=2)) as expiring:
        start_long_poll(node, polling, 3)
        start_long_poll(node, expiring, 3)
        node.admin("auditor-revoke", name="revoked")
        assert polling.receive() is None
        assert expiring.receive() is None
        assert idle.read_frame() is None
    with Connection(node.kafka_address) as client:
        assert client.authenticate(*revoked)["error"] == SASL_AUTHENTICATION_FAILED


def test_connection_limits(node):
    until(lambda: metric(node, "kafka_connections") == 0, "earlier connections to close")
    greedy = grant(node, "greedy")
    with contextlib.ExitStack() as stack:
        def connect(*credential):
            return stack.enter_context(Connection(node.kafka_address, *credential))

        for _ in range(8):
            connect(greedy)
        assert connect().authenticate(*greedy) is None
        other = connect(node.credential)
        for _ in range(64):
            assert connect().call("ApiVersions", 0)
        assert connect().read_frame() is None
        assert other.offset(0, EARLIEST) == 0
    until(lambda: metric(node, "kafka_connections") == 0, "the connections to close")


def test_malformed_requests_close_only_their_connection(node, client):
    body = kafka.request_body("Fetch", 11, topics=topics({}))
    huge = b"\x7f\xff\xff\xff"
    cases = [(1, 11, body[:n]) for n in range(0, len(body), 3)]
    cases += [(1, 18, body), (1, -1, body), (999, 0, b""), (3, 1, huge),
              (3, 1, b"\xff\xff\xff\xfe"), (3, 1, b"\0\0\0\1\xff\xff"), (2, 1, b"\0\0\0\0" + huge),
              (1, 11, kafka.request_body("Fetch", 11, topics=topics(*[{}] * 4097))),
              (1, 12, kafka.request_body("Fetch", 12, topics=topics(*[{}] * 2049) * 2)),
              (3, 9, kafka.request_body("Metadata", 9, topics=[{}] * 257)),
              (3, 9, kafka.request_body("Metadata", 9, topics=[{"name": "x" * 32768}])),
              (3, 9, kafka.request_body("Metadata", 9, topics=[{"name": None}]))]
    flexible = kafka.request_body("Fetch", 12, topics=topics({}))
    cases += [(1, 12, flexible[:n]) for n in range(0, len(flexible), 3)]
    for case in cases:
        with Connection(node.kafka_address, node.credential) as victim:
            victim.send_body(*case)
            assert victim.read_frame() is None, case
    for credential, data in [(None, b"GET / HTTP/1.1\r\n\r\n"), (None, struct.pack(">i", 4097)),
                             (None, kafka.frame(b"")), (node.credential, b"\xff" * 4),
                             (node.credential, struct.pack(">i", (1 << 20) + 1))]:
        with Connection(node.kafka_address, credential) as victim:
            victim.socket.settimeout(5)     # shorter than the deadline for authentication
            victim.socket.sendall(data)
            assert victim.read_frame() is None, data
    assert client.offset(0, EARLIEST) == 0


def test_tls_with_a_reloaded_certificate_and_the_rate_limit(work_dir):
    def issue(ca):
        certs.ca(work_dir, ca)
        certs.leaf(work_dir, "kafka", "localhost", issuer=ca, addresses=["127.0.0.1"])
        return ssl.create_default_context(cafile=work_dir / f"{ca}.crt")

    old = issue("old")
    node = Node(work_dir / "data", [KAFKA, "shards.count=1", "audit.read_rate=1MiB",
                                    f"kafka.tls_cert={work_dir}/kafka.crt",
                                    f"kafka.tls_key={work_dir}/kafka.key"]).start()
    try:
        credential = grant(node, "reader")
        writer = Writer(node, 1)
        writer.send(node, 0, [b"x" * 50000] * 30)
        with Connection(node.kafka_address, credential, tls=old) as client:
            issue("new")
            node.admin("reload")
            with pytest.raises(ssl.SSLCertVerificationError):
                Connection(node.kafka_address, tls=old)
            writer.check(kafka.kcat_records(node.kafka_address, credential, "-X",
                                            f"ssl.ca.location={work_dir}/new.crt",
                                            protocol="SASL_SSL"))
            assert client.call("Fetch", 11, topics=topics({}))["throttle"] > 0
            assert client.call("Fetch", 7, topics=topics({}))["throttle"] > 0
    finally:
        node.finish()


def test_anonymous_tls_clients_are_limited_without_locking_out_an_auditor(work_dir):
    certs.ca(work_dir)
    certs.leaf(work_dir, "kafka", "localhost", addresses=["127.0.0.1"])
    tls = ssl.create_default_context(cafile=work_dir / "ca.crt")
    node = Node(work_dir / "data", [KAFKA, "shards.count=1", f"kafka.tls_cert={work_dir}/kafka.crt",
                                    f"kafka.tls_key={work_dir}/kafka.key"]).start()
    try:
        credential = grant(node, "reader")
        host, port = node.kafka_address.split(":")
        for _ in range(200):    # one at a time, so that only the rate limit applies
            with socket.create_connection((host, int(port)), WAIT_S, ("127.0.0.2", 0)) as flood:
                flood.shutdown(socket.SHUT_WR)
                while flood.recv(4096):
                    pass
        assert metric(node, "connections_rejected") > 0
        for _ in range(20):
            with Connection(node.kafka_address, credential, tls=tls) as client:
                assert client.offset(0, EARLIEST) == 0
        with Connection(node.kafka_address, tls=tls) as client:
            with contextlib.suppress(OSError):      # a small request in 1000 TLS records
                for byte in struct.pack(">ihhih", 1000, 18, 0, 1, 990) + b"x" * 990:
                    client.socket.sendall(bytes([byte]))
                assert client.read_frame() is None
    finally:
        node.finish()


def test_fetches_at_the_rate_limit_delay_neither_other_auditors_nor_groups(work_dir):
    """The burst of the node's limit is 6.4 MiB, which 100 concurrent pages would exceed."""
    node = Node(work_dir / "data", [KAFKA, "shards.count=1", "audit.read_rate=1MiB"]).start()
    try:
        Writer(node, 1).send(node, 0, [b"x" * 50000] * 6)
        greedy, other = grant(node, "greedy"), grant(node, "other")
        with contextlib.ExitStack() as stack:
            victim, member, *readers = (
                stack.enter_context(Connection(node.kafka_address, credential))
                for credential in [other] + [greedy] * 101)
            with node.paused():
                for reader in readers:
                    reader.send("Fetch", 11, topics=topics({}))
            until(lambda: metric(node, "kafka_out_bytes") > 1 << 20, "the first pages")
            for version in 7, 11:
                response = victim.call("Fetch", version, max_bytes=1, topics=topics({}))
                assert fetched(response)[0] and response["throttle"] == 0
            joined = member.call("JoinGroup", 5, group="g", type="consumer",
                                 protocols=[{"name": "range"}])
            identity = {"group": "g", "generation": joined["generation"],
                        "member": joined["member"]}
            assert member.call("SyncGroup", 3, **identity)["error"] == 0
            committed = member.call("OffsetCommit", 7, **identity, topics=topics({"offset": 1}))
            assert committed["topics"][0]["partitions"][0]["error"] == 0
            assert member.offset(0, EARLIEST) == 0
            # Serving all readers takes 30 seconds.
            assert metric(node, "kafka_out_bytes") < 15 << 20
    finally:
        node.finish()


@pytest.mark.parametrize("settings, message", [
    (["kafka.listen=192.0.2.1:9092"], "set kafka.tls_cert and tls_key"),
    (["kafka.listen=0.0.0.0:9092", "kafka.insecure=yes"], "set kafka.advertise"),
    ([KAFKA, "kafka.tls_cert=kafka.crt"], "must be set together"),
    ([KAFKA, "kafka.advertise=example.org"], "kafka.advertise"),
])
def test_unsafe_settings_are_rejected(work_dir, settings, message):
    result = subprocess.run([QUIPUD, "--data", work_dir, *(f"--set={s}" for s in settings)],
                            capture_output=True, text=True, timeout=WAIT_S)
    assert result.returncode and message in result.stderr


# ---- Clusters

def test_consumers_follow_leader_changes():
    with Cluster(shards=3, kafka=True, settings=["placement.automatic=no"]) as cluster, \
            Connection(cluster.kafka_address(1)) as silent:
        cluster.stop_balancer()
        first, second, third = cluster.nodes.values()
        credential = grant(first, "reader")
        writer = Writer(first, 3)
        for shard in range(3):
            writer.send(first, shard, [b"before"] * 5)
        with Connection(cluster.kafka_address(2), credential) as old, \
                Connection(cluster.kafka_address(3), credential) as new:
            metadata = old.call("Metadata", 8, topics=None)
            assert ",".join(f"{b['host']}:{b['port']}" for b in metadata["brokers"]) == \
                cluster.kafka_brokers
            partition = metadata["topics"][0]["partitions"][1]
            assert (partition["leader"], partition["isr"]) == (2, [1, 2, 3])
            assert new.partition("Fetch", 11, 1)["error"] == NOT_LEADER
            end = old.offset(1)
            with before_max_wait(first, credential):
                start_long_poll(second, old, 1)
                cluster.transfer(1, to=3)
                assert old.receive()["topics"][0]["partitions"][0]["error"] == NOT_LEADER
            until(lambda: new.offset(1) == end, "the new leader")
            assert new.partition("Fetch", 11, 1, epoch=partition["epoch"])["error"] == \
                FENCED_LEADER_EPOCH
            assert new.partition("OffsetForLeaderEpoch", 3, 1, wanted=partition["epoch"]) == {
                "error": 0, "index": 1, "epoch": partition["epoch"], "end": end}

        output = cluster.dir / "records"
        with open(output, "wb") as file:
            follower = subprocess.Popen(kafka.kcat_command(
                cluster.kafka_brokers, credential, "-C", "-t", TOPIC, "-J", "-u", "-q", "-E",
                "-X", "fetch.wait.max.ms=100"), stdout=file, stderr=subprocess.DEVNULL)
        try:
            until(lambda: output.read_bytes().count(b'"before"') >= 15, "the first messages")
            third.kill()
            for shard in range(3):
                writer.send(first, shard, [b"after"] * 5)
            until(lambda: output.read_bytes().count(b'"after"') >= 15, "the later messages")
        finally:
            follower.terminate()
            follower.wait(WAIT_S)
        writer.check([kafka.kcat_record(line) for line in output.read_bytes().split(b"\n")[:-1]])
        with Connection(cluster.kafka_address(1), credential) as client:
            metadata = client.call("Metadata", 8, topics=None)
            assert [b["id"] for b in metadata["brokers"]] == [1, 2]
            assert metadata["topics"][0]["partitions"][0]["offline"] == [3]
        # The deadline for authentication is checked here, because most of it has passed by now.
        assert silent.read_frame() is None
