"""Sends the SMS corpus through a three-node cluster with quipu-harness.

quipu-harness verifies that every message arrives exactly once, unchanged and in order. The
tests run it without faults, while leaders are killed, and while all nodes are killed.
"""

import json
import os
import random
import subprocess

import pytest

from lib.testenv import BUILD, ROOT, SANITIZED, SLOW, WAIT_S
from lib.corpus import CORPUS
from lib.server import Cluster, until

BENCH = BUILD / "quipu-harness"
# The full corpus takes seconds, but minutes with a sanitizer.
MESSAGES = 3000 if SANITIZED else 55835
# The rate limit stretches a run to several seconds, during which nodes are killed. Sanitizer
# builds need a longer run, because they restart slowly.
RATE = 1500 // SLOW
RATE_LIMITED_MESSAGES = RATE * (30 if SANITIZED else 10)


@pytest.fixture(scope="module")
def cluster():
    with Cluster(kafka=True) as instance:
        # Keep each node's port across restarts, because quipu-harness has fixed addresses.
        for node in instance.nodes.values():
            node.args[node.args.index("127.0.0.1:0")] = node.address
        yield instance


@pytest.fixture
def corpus_notice(capsys):
    if not CORPUS.exists():
        with capsys.disabled():
            print(f"\n{CORPUS} is absent; using synthetic messages", end=" ")


class BenchRun:
    """A `quipu-harness corpus` process."""

    def __init__(self, cluster, *options):
        nodes = cluster.nodes.values()
        self.ready_file = cluster.dir / "begun"
        self.ready_file.unlink(missing_ok=True)
        acks = cluster.dir / f"{os.urandom(4).hex()}.acks"
        self.process = subprocess.Popen(
            [BENCH, "corpus", "--json", "--quiet", "--ready-file", self.ready_file,
             "--gateway", ",".join(n.address for n in nodes),
             "--admin", ",".join(f"{n.data}/admin.sock" for n in nodes),
             "--token-key", cluster.dir / "token.key",
             "--acks", acks, "--data", cluster.dir, "--stall", str(WAIT_S), *options,
             *([CORPUS] if CORPUS.exists() else [])],
            stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def wait_sending(self):
        until(lambda: self.ready_file.exists() or self.process.poll() is not None,
              "the first message")
        assert self.process.poll() is None, self.process.communicate()

    def result(self):
        out, err = self.process.communicate(timeout=10 * WAIT_S)
        assert not err, err
        result = json.loads(out)
        assert result["ok"], result.get("failures", result)
        assert self.process.returncode == 0
        return result

    def end(self):
        if self.process.poll() is None:
            self.process.kill()
            self.process.communicate()


@pytest.fixture
def bench(cluster):
    runs = []

    def start(*options):
        runs.append(BenchRun(cluster, *options))
        return runs[-1]
    yield start
    for run in runs:
        run.end()
    for node in cluster.nodes.values():
        if not node.process:
            node.start(wait=False)
    cluster.wait_ready()


def wait_acks(cluster, run, n):
    """Waits until the gateways have sent n more acks. The run must still be in progress."""
    def acks():
        return sum(node.admin("stats")["stats"]["acks"] for node in cluster.running())
    before = acks()
    until(lambda: acks() - before >= n or run.process.poll() is not None, f"{n} acks")
    assert run.process.poll() is None, "the run finished too early"


def assert_all_read_back(result, n):
    assert result["messages"] == n
    assert result["read_back"] == n
    return result


def check_readers(cluster, *acks):
    """Compares the results of quipu-audit replay and kcat with the files of acknowledgements."""
    node, nodes = cluster.any(), cluster.nodes.values()
    (cluster.dir / "auditor.credential").write_text("%s:%s" % node.auditor())
    (cluster.dir / "cluster.trust").write_text(node.admin("audit-trust")["trust"])
    return subprocess.run(
        [ROOT / "tools/dev/readers", "check", cluster.dir, ",".join(n.address for n in nodes),
         cluster.kafka_brokers, *acks],
        env=os.environ | {"B": str(BUILD)}, capture_output=True, text=True, timeout=4 * WAIT_S)


def test_corpus_is_delivered(cluster, bench, corpus_notice):
    result = assert_all_read_back(bench("-m", str(MESSAGES)).result(), MESSAGES)
    assert result["reconnects"] == 0
    assert result["replicas"] == 3
    assert result["server_fdatasyncs"] > 0


def test_corpus_is_delivered_while_leaders_are_killed(cluster, bench, corpus_notice):
    run = bench("-m", str(RATE_LIMITED_MESSAGES), "--rate", str(RATE))
    run.wait_sending()
    for _ in range(2):
        wait_acks(cluster, run, RATE)
        shard = random.randrange(8)
        node = cluster.nodes[cluster.leader_of(shard)]
        node.kill()
        node.start()
        cluster.wait_ready()
    result = assert_all_read_back(run.result(), RATE_LIMITED_MESSAGES)
    assert result["reconnects"] > 0
    # The log also has the messages of the earlier runs on this cluster.
    readers = check_readers(cluster, *cluster.dir.glob("*.acks"))
    assert readers.returncode == 0, readers.stdout + readers.stderr


def test_corpus_is_delivered_when_all_nodes_are_killed(cluster, bench, corpus_notice):
    run = bench("-m", str(RATE_LIMITED_MESSAGES), "--rate", str(RATE))
    run.wait_sending()
    wait_acks(cluster, run, RATE)
    for node in cluster.nodes.values():
        node.process.process.kill()
    for node in cluster.nodes.values():
        node.kill()
    for node in cluster.nodes.values():
        node.start(wait=False)
    result = assert_all_read_back(run.result(), RATE_LIMITED_MESSAGES)
    assert result["reconnects"] >= 3


def test_failed_run_is_reported(cluster, bench):
    """With an unreachable server, quipu-harness reports the failure and exits with 1."""
    run = subprocess.run(
        [BENCH, "corpus", "--json", "--quiet", "-m", "10", "--gateway", "127.0.0.1:1",
         "--admin", f"{cluster.nodes[1].data}/none.sock", "--token-key",
         cluster.dir / "token.key", "--data", cluster.dir],
        capture_output=True, text=True, timeout=WAIT_S)
    assert run.returncode == 1
    result = json.loads(run.stdout)
    assert not result["ok"] and "none.sock" in result["failures"][0]
