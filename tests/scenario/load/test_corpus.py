"""Sends the SMS corpus through a three-node cluster with quipu-harness.

quipu-harness verifies that every message arrives exactly once, unchanged and in order. The
tests run it without faults, while leaders are killed, and while all nodes are killed.
"""

import json
import random
import subprocess

import pytest

from support.audit.readers import Readers
from support.corpus_run import BENCH, BenchRun, wait_acks
from support.server import Cluster
from support.testenv import SANITIZED, SLOW, WAIT_S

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


def assert_all_read_back(result, n):
    assert result["messages"] == n
    assert result["read_back"] == n
    return result


def check_readers(cluster, *acks):
    """Compares the results of quipu-audit replay and kcat with the files of acknowledgements."""
    node, nodes = cluster.any(), cluster.nodes.values()
    (cluster.dir / "auditor.credential").write_text("%s:%s" % node.auditor())
    (cluster.dir / "cluster.trust").write_text(node.admin("audit-trust")["trust"])
    Readers(cluster.dir, [n.address for n in nodes], cluster.kafka_brokers).check(acks)


def test_corpus_is_delivered(cluster, bench):
    result = assert_all_read_back(bench("-m", str(MESSAGES)).result(), MESSAGES)
    assert result["reconnects"] == 0
    assert result["replicas"] == 3
    assert result["server_fdatasyncs"] > 0


def test_corpus_is_delivered_while_leaders_are_killed(cluster, bench):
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
    check_readers(cluster, *cluster.dir.glob("*.acks"))


def test_corpus_is_delivered_when_all_nodes_are_killed(cluster, bench):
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
