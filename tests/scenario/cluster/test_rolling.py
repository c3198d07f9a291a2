"""Restarts every node of a cluster in turn under load. No message may be lost or duplicated, and
a send may be retried only if it was in flight when its server began to drain. Ack latencies are
printed but not checked, because they depend on the machine's load.

Set QUIPU_ROLLING_ROUNDS=N to restart every node N times."""

import asyncio
import os
import time

from support.api.device import Closed, RequestError, new_accounts
from support.api.traffic import Sender, assert_complete, read_inbox
from support.server import Cluster
from support.testenv import WAIT_S
from support.waiting import until

ROUNDS = int(os.environ.get("QUIPU_ROLLING_ROUNDS", 1))
SENDERS = 8


class TimedSender(Sender):
    """A Sender that records the time from each send's first attempt to its ack."""

    def __init__(self, *args):
        super().__init__(*args)
        self.latencies = []      # (start time, seconds)
        self.retry_delays = []    # retry_ms of each goodbye frame

    async def connected(self):
        if self.device.stream and self.device.goodbye:
            self.retry_delays.append(self.device.goodbye["retry_ms"])
            await asyncio.sleep(self.retry_delays[-1] / 1000)     # as the server requested
        await super().connected()

    async def deliver(self, sends):
        started = time.monotonic()
        if self.device.reader and self.device.goodbye:
            await self.device.abort()      # no acks are pending, so reconnect now
        await super().deliver(sends)
        self.latencies.append((started, time.monotonic() - started))


def percentile(values, p):
    return sorted(values)[min(len(values) - 1, int(len(values) * p))]


def is_drain_error(error):
    """Returns whether the error means that the server was draining."""
    return (isinstance(error, RequestError) and error.name == "draining"
            or isinstance(error, Closed) and error.code == 1012)


def wait_healthy(cluster):
    cluster.wait_ready()
    for node in cluster.running():
        until(lambda n=node: all(p["up"] for p in n.admin("nodes")["nodes"]), "peers to connect")
    until(lambda: all(n.admin("status")["led"] for n in cluster.running()),
          "leaders on all nodes")


def test_rolling_restart(capsys):
    stops = []      # (start, end) of each shutdown

    def restart_all(cluster):
        for node in list(cluster.nodes.values()) * ROUNDS:
            started = time.monotonic()
            node.stop()
            stops.append((started, time.monotonic()))
            node.start(wait=False)
            wait_healthy(cluster)

    async def run(cluster):
        *devices, to = [d for (d,) in new_accounts(cluster.any(), SENDERS + 1)]
        senders = [TimedSender(cluster, d, to) for d in devices]
        for s in senders:
            s.start(1)
        for s in senders:
            await s.wait_acks(20)
        await asyncio.to_thread(restart_all, cluster)
        for s in senders:
            await s.wait_acks(20)
        for s in senders:
            await s.finish()
        total = sum(len(s.acked) for s in senders)
        assert_complete(senders, await read_inbox(cluster, to, total))
        return senders

    with Cluster(shards=16) as cluster:
        wait_healthy(cluster)
        senders = asyncio.run(asyncio.wait_for(run(cluster), (4 + 4 * ROUNDS) * WAIT_S))
    latencies = [t for s in senders for t in s.latencies]
    during_stops = [d for t, d in latencies if any(a <= t + d and t <= b for a, b in stops)]
    durations = [d for _, d in latencies]
    with capsys.disabled():
        print(f"\nrolling: {len(stops)} stops of "
              f"{percentile([b - a for a, b in stops], .5):.2f} s (median), "
              f"{len(durations)} acks, p99 {percentile(durations, .99) * 1000:.0f} ms, "
              f"max {max(durations) * 1000:.0f} ms; during stops {len(during_stops)}, "
              f"p99 {percentile(during_stops, .99) * 1000:.0f} ms, "
              f"max {max(during_stops) * 1000:.0f} ms; "
              f"{sum(s.retries for s in senders)} retries, "
              f"{sum(s.dups for s in senders)} repeated acks, "
              f"goodbyes {sorted(w for s in senders for w in s.retry_delays)}")
    unexpected = [error for s in senders for error in s.retry_errors if not is_drain_error(error)]
    assert not unexpected, unexpected
