"""Runs three nodes with 1,024 idle shards. Use pytest -s to see the measurements."""

import os
import signal
import time
from pathlib import Path

from lib.server import Cluster, until

SHARDS = 1024
SAMPLE_S = 10


def stat(node, name):
    return node.admin("stats")["stats"][name]


def cpu_s(node):
    fields = Path(f"/proc/{node.process.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def led(nodes):
    return sum(node.admin("status")["led"] for node in nodes)


def terms(node):
    return sum(shard["term"] for shard in node.admin("shards")["shards"])


def wait_quiescent(nodes):
    until(lambda: all(stat(node, "shards_quiescent") == SHARDS for node in nodes), "quiescence")


def wait_settled(nodes):
    until(lambda: all(led([node]) >= SHARDS // 3 for node in nodes), "balanced leaders", 120)
    wait_quiescent(nodes)


def test_idle_shards_are_cheap_and_fail_over_with_few_elections():
    with Cluster(shards=SHARDS, settings=["checkpoint.age_s=2s"]) as cluster:
        *survivors, victim = nodes = cluster.running()
        wait_settled(nodes)
        # Terms start at 1. A shard needs one election, and at most one transfer.
        elections = terms(victim) - SHARDS
        print(f"\nstart: {elections} elections")
        assert elections <= 2 * SHARDS

        def is_cheap():
            before = [cpu_s(node) for node in nodes]
            time.sleep(SAMPLE_S)  # style: sleep, the interval over which CPU time is measured
            shares = [(cpu_s(node) - s) / SAMPLE_S for node, s in zip(nodes, before)]
            print("idle:", ", ".join(f"{share:.1%}" for share in shares), "of a core")
            return max(shares) < 0.02
        # The first samples may include the checkpoints of the new shards.
        until(is_cheap, "less than 2 % of a core per node")

        for fault in signal.SIGSTOP, signal.SIGKILL:
            os.kill(victim.process.process.pid, signal.SIGCONT)
            until(lambda: led(nodes) == SHARDS, "one leader per shard")
            wait_settled(nodes)
            orphans, before, started = led([victim]), terms(survivors[0]), time.monotonic()
            os.kill(victim.process.process.pid, fault)
            until(lambda: led(survivors) == SHARDS, "the failover")
            elapsed = time.monotonic() - started
            wait_quiescent(survivors)
            elections = terms(survivors[0]) - before
            print(f"{fault.name}: {orphans} leaders replaced in {elapsed:.2f} s "
                  f"with {elections} elections")
            assert elections <= 1.5 * orphans
        victim.kill()
