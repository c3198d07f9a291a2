"""Runs three nodes with 1,024 idle shards. `make bench ARGS=shards` measures their CPU time."""

import os
import signal
import time

from support.server import Cluster
from support.waiting import until

SHARDS = 1024


def stat(node, name):
    return node.admin("stats")["stats"][name]


def led(nodes):
    return sum(node.admin("status")["led"] for node in nodes)


def terms(node):
    return sum(shard["term"] for shard in node.admin("shards")["shards"])


def wait_quiescent(nodes):
    until(lambda: all(stat(node, "shards_quiescent") == SHARDS for node in nodes), "quiescence")


def wait_settled(nodes):
    until(lambda: all(led([node]) >= SHARDS // 3 for node in nodes), "balanced leaders", 120)
    wait_quiescent(nodes)


def test_idle_shards_quiesce_and_fail_over_with_few_elections():
    with Cluster(shards=SHARDS, settings=["checkpoint.age=2s"]) as cluster:
        *survivors, victim = nodes = cluster.running()
        wait_settled(nodes)
        # Terms start at 1. A shard needs one election, and at most one transfer.
        elections = terms(victim) - SHARDS
        print(f"\nstart: {elections} elections")
        assert elections <= 2 * SHARDS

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
