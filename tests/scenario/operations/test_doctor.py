"""Tests `quipuctl doctor`.

It runs against a real cluster whose nodes fail one by one, and against fake admin sockets
whose responses trigger each check in turn.
"""

import copy
import json
import re
import socketserver
import subprocess
import threading
import time

import pytest

from support.ctl.ca import Pki, ca
from support.ctl.doctor import ERROR, GOOD, WARN, doctor, ids
from support.programs import CTL
from support.server import Cluster
from support.testenv import ROOT, WAIT_S
from support.waiting import until

IDS = re.findall(r'^X\(\w+, "([\w-]+)"',
                 (ROOT / "tools/quipuctl/monitoring/doctor.tbl").read_text(), re.M)


def data_args(cluster):
    return [a for node in cluster.nodes.values() for a in ("-d", node.data)]


# ---- a real cluster ------------------------------------------------------------------

def test_findings_as_a_real_cluster_degrades():
    cluster = Cluster()
    pki = Pki(cluster)
    for node in cluster.nodes.values():
        node.args += ["--set", f"tls.ca={pki.dir}/bundle.crt"]
    with cluster:
        for node in cluster.nodes.values():
            until(lambda n=node: all(p["up"] for p in n.admin("nodes")["nodes"]),
                  "peer connections")
        # A busy test machine can have slow fsyncs, so that finding is tolerated.
        status, found = doctor(*data_args(cluster))
        assert ids(found) <= {"fsync-slow"}, found

        key = cluster.dir / "node-1.key"
        key.chmod(0o644)
        ca(pki.dir, "issue", "node", 1, "--force", "--days", 3)
        pki.copy(1)
        key.chmod(0o644)
        cluster.nodes[1].admin("reload")
        status, found = doctor("-d", cluster.nodes[1].data)
        assert status == ERROR
        details = {f["id"]: f["detail"] for f in found}
        assert "peer certificate expires in" in details["cert-expiry"]
        assert "node-1.key" in details["config"] and "0644" in details["config"]

        cluster.nodes[3].kill()
        until(lambda: not cluster.nodes[1].admin("nodes")["nodes"][2]["up"], "node 3 down")
        status, found = doctor(*data_args(cluster))
        assert status == ERROR
        assert {"unreachable", "node-down"} <= ids(found) and "no-quorum" not in ids(found)
        assert [f["location"] for f in found if f["id"] == "node-down"] == ["node 3"]
        # Querying a single node also reveals that its peer is down.
        assert "node-down" in ids(doctor("-d", cluster.nodes[2].data)[1])

        cluster.nodes[2].kill()
        until(lambda: not any(s["leader"] for s in
                              cluster.nodes[1].admin("leaders")["leaders"]), "no leader")
        status, found = doctor(*data_args(cluster))
        assert status == ERROR
        assert {"unreachable", "node-down", "no-quorum", "no-leader"} <= ids(found)
        cluster.nodes[1].kill()
        status, found = doctor(*data_args(cluster))
        assert status == ERROR and ids(found) == {"unreachable"} and len(found) == 3
        text = subprocess.run([CTL, *data_args(cluster), "doctor"], text=True,
                              capture_output=True, timeout=WAIT_S).stdout
        assert "meaning: " in text and "action: " in text and "3 findings, 3 nodes" in text


# ---- fake admin sockets --------------------------------------------------------------

def healthy(n):
    """Returns the responses of a healthy node n, keyed by admin command."""
    now = time.time()
    return {
        "status": {"id": n, "version": "1.0", "uptime_s": 1000, "roles": "log,gateway,media,push",
                   "shards": 6, "led": 2, "calls": 0, "sends_open": 0, "ready": True,
                   "disk": {"level": "ok", "free_bytes": 1 << 40, "size_bytes": 2 << 40},
                   "journal": {"files_used": 2, "queued_bytes": 0}},
        "nodes": {"nodes": [{"id": i, "self": i == n, "up": True, "disk": "ok"}
                            for i in (1, 2, 3)]},
        "node-list": {"factor": 3,
                      "nodes": [{"id": i, "rack": f"r{i}", "replicas": 6} for i in (1, 2, 3)],
                      "racks": [{"name": f"r{i}", "nodes": [i], "stops": []} for i in (1, 2, 3)]},
        "shards": {"shards": [
            {"shard": s, "role": "leader" if s % 3 + 1 == n else "follower",
             "leader": s % 3 + 1, "last": 9000, "faulty": False, "reason": "",
             "voters": [{"id": i, "match": 9000} for i in (1, 2, 3)]}
            for s in range(6)]},
        "stats": {"stats": {"connections": 10, "dirty_bytes": 0, "journal_fsync_seconds":
                            {"count": 1000, "p50_us": 900, "p99_us": 5000}}},
        "config": {"config": {
            "raft.election_timeout": "1000ms", "raft.heartbeat_interval": "100ms",
            "node.cluster": "c", "placement.replicas": 0, "placement.automatic": True,
            "shards.count": 6, "journal.file_size": 64 << 20, "journal.max": 4 << 30,
            "journal.queue": 1 << 20, "store.dirty_max": 8 << 20,
            "gateway.max_connections": 1000, "gateway.insecure": False,
            "disk.reserve": 1 << 29, "tls.ca": "x", "tls.key": "", "gateway.tls_key": "",
            "media.orphan_scan_interval": "21600s"}},
        "certs": {"now": int(now), "peer_expires": int(now) + 90 * 86400,
                  "gateway_expires": 0},
        "push-status": {"providers": ["apns"], "open_circuits": [], "settings": "0123abcd",
                        "lag_ms": 0, "shards": [{"shard": s, "abandoned": 1} for s in range(6)]},
        "audit-status": {"checkpoint_ms": 1000,
                         "key_log": {"size": 9, "witnessed": 7, "lag_ms": 900, "age_ms": 3700000},
                         "shards": [{"shard": s, "lag_ms": 900} for s in range(6)]},
        "media": {"level": "ok", "free_bytes": 1 << 40, "size_bytes": 2 << 40, "directory_id": 77,
                  "readonly": False, "gc": {"ended_s": int(now) - 60}},
    }


class FakeNodes:
    """Three fake admin sockets.

    Node n returns responses[n][command], and its clock is off by skew_ms[n]. The response
    "disconnect" closes the connection instead.
    """

    def __init__(self, work_dir):
        self.skew_ms = {1: 0, 2: 0, 3: 0}
        self.responses = {n: healthy(n) for n in (1, 2, 3)}
        self.node_args, self.servers = [], []
        for n in self.responses:
            path = work_dir / f"{n}.sock"
            self.node_args += ["-s", path]
            server = socketserver.ThreadingUnixStreamServer(str(path), self._handler(n))
            server.daemon_threads = True
            threading.Thread(target=server.serve_forever, args=(0.05,),
                             daemon=True).start()
            self.servers.append(server)

    def _handler(fake, n):
        class Handler(socketserver.StreamRequestHandler):
            def handle(self):
                for line in self.rfile:
                    command = json.loads(line)["command"]
                    response = fake.responses[n].get(command)
                    if command == "status" and isinstance(response, dict):
                        response = {"now_ms": int(time.time() * 1000) +
                                    fake.skew_ms[n], **response}
                    if response == "disconnect":
                        return
                    reply = ({"ok": True, **response} if response is not None else
                             {"ok": False, "error": "bad-request", "detail": "unknown"})
                    self.wfile.write(json.dumps(reply).encode() + b"\n")
        return Handler

    def close(self):
        for server in self.servers:
            server.shutdown()
            server.server_close()


@pytest.fixture
def fake(work_dir):
    nodes = FakeNodes(work_dir)
    yield nodes
    nodes.close()


def on_node_2(path, value):
    """Returns a function that sets the value at `path` in node 2's responses."""
    def change(responses):
        o = responses[2]
        *parents, last = path
        for name in parents:
            o = o[name]
        o[last] = value
    return change


def on_all_nodes(path, value):
    def change(responses):
        for n in responses:
            on_node_2(path, value)({2: responses[n]})
    return change


def no_leader(responses):
    for n in responses:
        responses[n]["shards"]["shards"][4].update(leader=0, role="follower")


def uneven(responses):
    for n, led in (1, 6), (2, 0), (3, 0):
        responses[n]["status"]["led"] = led


def other_log_key(responses):
    responses[1]["certs"]["keys"] = {"log.key": "01"}
    responses[3]["certs"]["keys"] = {"log.key": "02", "number.key": "03"}


def old_worker(responses):
    responses[1]["workers"] = {"workers": [{"name": "edge/7", "version": "0.0.1"}]}


def two_nodes(responses):
    for n in responses:
        del responses[n]["nodes"]["nodes"][2]
        responses[n]["node-list"]["factor"] = 2


def corrupt_single_node(responses):
    """Node 2 is the only member of the cluster and has a corrupt shard."""
    for n in responses:
        responses[n]["nodes"]["nodes"] = [{"id": 2, "self": n == 2, "up": True, "disk": "ok"}]
    responses[2]["scrub"] = {"shards": [{"shard": 5, "corrupt": True}]}


def no_orphan_scan(responses):
    """Node 2 has been up for two days without completing an orphan scan."""
    responses[2]["status"]["uptime_s"] = 2 * 86400
    responses[2]["media"]["gc"]["ended_s"] = 0


def old_server(responses):
    del responses[2]["certs"]
    responses[2]["status"]["version"] = "0.9"


def isolate_node_2(responses):
    for node, response in responses.items():
        for peer in response["nodes"]["nodes"]:
            peer["up"] = (node == 2) == (peer["id"] == 2)
    responses[2]["status"]["clock"] = {"source": "no-majority", "suspended": True}


def node_3_down(responses):
    on_all_nodes(["nodes", "nodes", 2, "up"], False)(responses)
    responses[3]["nodes"]["nodes"] = []


def add_node_4(responses):
    for response in responses.values():
        response["nodes"]["nodes"].append({"id": 4, "up": False})
        response["node-list"]["nodes"].append({"id": 4, "disk": "", "replicas": 0})


def restore_differently(responses):
    for n in responses:
        responses[n]["status"]["restore_id"] = "0b" if n == 3 else "0a"


HOUR = 3600_000
CASES = [
    ("unreachable", ERROR, on_node_2(["shards"], "disconnect"), "closed the connection"),
    ("partition", ERROR, isolate_node_2, "connected to no other node"),
    ("node-not-started", WARN, add_node_4, "never connected"),
    ("partition", WARN, on_node_2(["nodes", "nodes", 0, "up"], False), "node 1, although"),
    ("node-down", ERROR, node_3_down, "no node has"),
    ("duplicate-node", ERROR, on_node_2(["nodes", "nodes", 2, "duplicate"], "10.0.0.9:7400"),
     "10.0.0.9"),
    ("restore-differs", ERROR, restore_differently, "that of node 1 is 0a"),
    ("degraded", ERROR, on_all_nodes(["nodes", "nodes", 2, "health"], "disk-read"), "disk-read"),
    ("degraded", ERROR, on_node_2(["status", "stuck_loops"], 1), "a gateway loop"),
    ("lossy-link", WARN, on_node_2(["nodes", "nodes", 2, "link"], "lossy"), "to node 3"),
    ("fsync-slow", ERROR, on_node_2(["nodes", "nodes", 1, "delay_ms"], {"disk-write": 60000}),
     "60000 ms or more"),
    ("disk-rejected", ERROR, on_node_2(["status", "disk_rejected"], {"by": 2, "reason": "empty"}),
     "empty"),
    ("disk-rejected", ERROR, on_node_2(["status", "disk_rejected"], {"by": 0, "peers": [3]}),
     "node 2 rejects its disk ID"),
    ("disk-reverted", WARN, on_node_2(["status", "reverted"], {"by": 1, "age_s": 9, "kept": 0}),
     "by node 1"),
    ("disk-reverted", ERROR, on_node_2(["status", "reverted"], {"by": 1, "age_s": 9, "kept": 4}),
     "4 replicas"),
    ("history-disputed", ERROR, on_node_2(["status", "conflict_undecided"], True), "another"),
    ("history-conflict", ERROR, on_node_2(["status", "conflicts"], True), "/conflicts"),
    ("unsafe-recovered", WARN, on_node_2(["status", "recovered"], {
        "epoch": 65543, "dead": "2,3", "shards": 6, "acknowledged": False}),
     "6 shards were recovered without nodes 2,3"),
    ("checkpoint-lag", WARN, on_all_nodes(["audit-status", "shards", 4, "lag_ms"], 45000),
     "shard 4 has had unsigned records for 45 s"),
    ("key-log-unwitnessed", ERROR, on_all_nodes(["audit-status", "key_log", "lag_ms"], 45000),
     "for 45 s; entries affected: 2"),
    ("key-log-unwitnessed", WARN, on_all_nodes(["audit-status", "key_log", "age_ms"], 10800000),
     "3 hours ago"),
    ("no-leader", ERROR, no_leader, "1 shard: 4"),
    ("faulty", ERROR, lambda s: s[2]["shards"]["shards"][3].update(
        faulty=True, reason="bad crc"), "shard 3: bad crc"),
    ("diverged", ERROR, lambda s: s[2]["shards"]["shards"][3].update(
        faulty=True, diverged=True, reason="digests differ"), "shard 3: digests differ"),
    ("scrub-corruption", WARN, on_node_2(["scrub"], {"shards": [
        {"shard": 4, "corrupt": False}, {"shard": 5, "corrupt": True}]}), "shard 5: the last"),
    ("scrub-corruption", ERROR, corrupt_single_node, "shard 5: the last"),
    ("scrub-corruption", WARN, on_node_2(["scrub"], {"node": {
        "corrupt": True, "reason": "journal file 00000002 at 0: bad", "repairing": True}}),
     "at 0: bad; do not stop"),
    ("keys-in-data", WARN, on_node_2(["config", "config", "node.data"], "/data"), "token.key"),
    ("disk", WARN, on_node_2(["status", "disk", "level"], "warn"), "level warn"),
    ("disk", ERROR, on_node_2(["status", "disk", "level"], "readonly"), "level readonly"),
    ("fsync-slow", WARN, on_node_2(["stats", "stats", "journal_fsync_seconds", "p99_us"],
                                   300_000), "300 ms"),
    ("fsync-slow", ERROR, on_node_2(["stats", "stats", "journal_fsync_seconds", "p99_us"],
                                    1_300_000), "1300 ms"),
    ("clock-skew", WARN, 5000, " s from this machine's"),
    ("clock-skew", ERROR, -960 * HOUR, "-40.0 days"),
    ("clock-skew", ERROR, on_node_2(["status", "clock"], {"source": "majority", "skew_ms": HOUR}),
     "+60.0 min from the cluster time"),
    ("clock-skew", WARN, on_node_2(["status", "clock"], {"source": "no-majority"}), "no majority"),
    ("expiry-suspended", WARN, on_node_2(["status", "clock"], {
        "suspended": True, "reason": "stepped", "skew_ms": HOUR}), "stepped (skew +60.0 min)"),
    ("cert-expiry", WARN, lambda s: s[2]["certs"].update(
        gateway_expires=int(time.time()) + 20 * 86400), "gateway certificate expires in"),
    ("cert-expiry", ERROR, lambda s: s[2]["certs"].update(peer_expires=5), "has expired"),
    ("version-skew", WARN, old_server, "version 0.9"),
    ("journal-pinned", WARN, on_node_2(["status", "journal", "files_used"], 60),
     "3840 of at most 4096 MiB"),
    ("replica-lag", WARN, lambda s: s[2]["shards"]["shards"][1]["voters"][2].update(
        match=10), "8990 entries behind node 2"),
    ("uneven-leaders", WARN, uneven, "6 of 6"),
    ("media-origin", WARN, on_node_2(["media", "origin"], {"stuck": 3}), "3 objects"),
    ("media-origin", WARN, on_node_2(["media", "origin"], {
        "to_upload": 7, "lag_ms": 700_000, "reason": "no route"}),
     "7 objects are queued, 700 s behind: no"),
    ("media-origin", WARN, on_node_2(["media", "origin"], {"backing_off": True}), "0 objects"),
    ("limits", WARN, on_node_2(["stats", "stats", "connections"], 900), "900 of at most 1000"),
    ("limits", WARN, on_node_2(["status", "sends_open"], 30000), "30000"),
    ("push", WARN, on_node_2(["push-status", "open_circuits"], ["apns"]), "apns failed repeatedly"),
    ("push", WARN, on_node_2(["push-status", "lag_ms"], 90_000), "90 s overdue"),
    ("push", WARN, lambda s: s[1]["push-status"]["shards"][3].update(abandoned=500),
     "505 devices were abandoned"),
    ("wrong-key", ERROR, on_node_2(["status", "wrong_key"], {"file": "log.key", "key_id": "01"}),
     "log.key, with the ID 01"),
    ("keys-differ", ERROR, other_log_key, "log.key differs from that of node 1"),
    ("version-skew", WARN, old_worker, "the worker runs version 0.0.1"),
    ("push-differs", ERROR, on_node_2(["push-status", "settings"], "0123abce"), "those of node 1"),
    ("media", ERROR, on_node_2(["media", "readonly"], True), "not writable"),
    ("media", WARN, on_node_2(["media", "level"], "warn"), "level warn"),
    ("media", ERROR, on_node_2(["media", "level"], "refuse"), "level refuse"),
    ("media", WARN, no_orphan_scan, "no orphan scan has completed for 48 h"),
    ("media-directory", ERROR, on_node_2(["media", "directory_id"], 78), "from that of node 1"),
    ("config", WARN, on_node_2(["config", "config", "gateway.insecure"], True), "insecure"),
    ("config", WARN, on_node_2(["config", "config", "disk.reserve"], 0), "disk.reserve"),
    ("config", WARN, on_node_2(["config", "config", "tls.ca"], ""), "not encrypted"),
    ("config", ERROR, on_node_2(["config", "config", "placement.replicas"], 5), "replicas differs"),
    ("even-voters", WARN, two_nodes, "each shard has 2 voters"),
    ("rack", WARN, lambda s: s[1]["node-list"]["racks"][1].update(stops=[4]),
     "rack r2 (node 2) would stop 1 shard: 4"),
    ("rack", WARN, lambda s: s[1]["node-list"]["nodes"][2].update(rack=""), "node.rack is not set"),
    ("tier", WARN, on_node_2(["stats", "stats", "tier_failing_seconds"], 600), "failing for 600 s"),
    ("tier", ERROR, on_node_2(["stats", "stats", "tier_missing_objects"], 2), "2 objects"),
    ("backup-old", WARN, on_node_2(["config", "config", "backup.location"], "/backup"),
     "no continuous backup has reported"),
    ("config", ERROR, on_node_2(["config", "config", "raft.election_timeout"], "1500ms"),
     "election_timeout"),
]


def test_healthy_cluster_has_no_findings(fake):
    assert doctor(*fake.node_args) == (GOOD, [])
    text = subprocess.run([CTL, *fake.node_args, "doctor"], text=True,
                          capture_output=True, timeout=WAIT_S).stdout
    racks = "".join(f"the loss of rack r{i} (node {i}) would leave every shard a majority of its "
                    "voters\n" for i in (1, 2, 3))
    assert text == f"{racks}\n0 findings, 3 nodes queried, {len(IDS)} checks\n"


def test_missing_optional_fields_cause_no_findings(fake):
    responses = fake.responses
    del responses[2]["push-status"]
    del responses[3]["media"]["directory_id"], responses[3]["media"]["readonly"]
    del responses[1]["media"]
    assert doctor(*fake.node_args) == (GOOD, [])


def test_node_with_only_the_log_role_causes_no_findings(fake):
    node = fake.responses[1]
    node["status"]["roles"] = "log"
    node["push-status"]["settings"] = "no providers"
    node["config"]["config"]["gateway.insecure"] = True
    assert doctor(*fake.node_args) == (GOOD, [])


@pytest.mark.parametrize("check, severity, change, detail", CASES)
def test_each_fault_triggers_exactly_its_check(fake, check, severity, change, detail):
    if isinstance(change, int):
        fake.skew_ms[2] = change
    else:
        change(fake.responses)
    status, found = doctor(*fake.node_args)
    if isinstance(change, int) and not found:
        # The doctor discards a clock measurement whose round trip was slow.
        status, found = until(lambda: (result := doctor(*fake.node_args))[1] and result,
                              "a measured skew")
    assert status == severity and ids(found) == {check}, found
    assert detail in found[0]["detail"] and found[0]["action"] and found[0]["meaning"]


def test_every_check_has_a_case():
    """cert-host needs a context, and is in test_remote_admin.py."""
    assert set(IDS) == {check for check, *_ in CASES} | {"no-quorum", "cert-host"}


def test_malformed_responses_are_tolerated(fake):
    """Malformed or missing fields cause neither a crash nor unbounded output."""
    for n, command in ((1, "nodes"), (2, "shards"), (3, "stats"), (1, "config"),
                       (2, "push-status"), (3, "media"), (1, "node-list")):
        for malformed in ({}, {command: []}, {command: "x"}, {command: [{}, 7, None]},
                          {command: [{"id": -5, "up": True, "shard": 1 << 60, "voters": 3}]}):
            saved = copy.deepcopy(fake.responses[n][command])
            fake.responses[n][command] = malformed
            doctor(*fake.node_args)
            fake.responses[n][command] = saved
    assert doctor(*fake.node_args) == (GOOD, [])
