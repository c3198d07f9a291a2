"""Measures the cost of tracing.

The speed of a shared machine drifts by far more than tracing costs, so consecutive runs cannot be
compared. Each round therefore starts two clusters, one without tracing and one that exports to a
collector stub. Both run `quipu-bench chat`, but SIGSTOP and SIGCONT let only one of them run at a
time, for a tenth of a second. Any slower drift affects both equally.

Every round has new clusters, so the standard error across rounds includes the differences between
two clusters with the same settings. --ppm 0 measures only those.
"""

import contextlib
import os
import random
import signal
import statistics
import subprocess
import sys
import time

from bench.common.cluster import Cluster
from bench.common.options import make_parser
from bench.common.workspace import TIMEOUT_S, background
from support.mocks.post_server import PostServer
from support.waiting import until

SLICE_S = 0.1       # far below the election and peer timeouts
COUNTERS = ["acks", "trace_spans_exported", "trace_spans_dropped"]


def send_signal(pids, number):
    for pid in pids:
        os.kill(pid, number)


class Side:
    """One cluster and its load generator."""

    def __init__(self, position, settings):
        self.cluster = Cluster(settings, position=position)
        self.seconds = 0

    def start_load(self, stack):
        """Returns when messages flow, with the load generator stopped."""
        cluster = self.cluster
        self.servers = [cluster.pid(n) for n in cluster.nodes]
        self.load = stack.enter_context(background(
            *cluster.command("chat", "--quiet", "--seconds", 3600), stdout=subprocess.DEVNULL))
        until(lambda: self.counters()["acks"] >= 5000, "quipu-bench chat to send", TIMEOUT_S)
        self.load.send_signal(signal.SIGSTOP)

    def counters(self):
        totals = self.cluster.metrics(*(f"{name}_total" for name in COUNTERS))
        return dict(zip(COUNTERS, totals), cpu_s=sum(self.cluster.cpu_seconds()))

    def settled_counters(self):
        send_signal(self.servers, signal.SIGCONT)
        readings = [None]

        def drained():
            readings.append(self.cluster.metrics("sends_total", "acks_total", "deliveries_total"))
            return readings[-1] == readings[-2]
        until(drained, "the messages in flight", TIMEOUT_S)
        counters = self.counters()
        send_signal(self.servers, signal.SIGSTOP)
        return counters

    def run_slice(self):
        started = time.monotonic()
        send_signal([*self.servers, self.load.pid], signal.SIGCONT)
        time.sleep(SLICE_S)
        send_signal([self.load.pid, *self.servers], signal.SIGSTOP)
        self.seconds += time.monotonic() - started


def run_round(number, settings, seconds):
    """Returns the increase of the counters without and with tracing."""
    sides = [Side(number % 2, ""), Side(1 - number % 2, settings)]
    order = sides[::-1] if number % 2 else sides[:]
    with contextlib.ExitStack() as stack:
        for side in order:
            stack.enter_context(side.cluster)
        for side in order:
            side.start_load(stack)
        before = [side.settled_counters() for side in sides]
        for _ in range(round(seconds / SLICE_S)):
            random.shuffle(order)   # a fixed order could resonate with periodic work
            for side in order:
                side.run_slice()
        after = [side.settled_counters() for side in sides]
    return [{"seconds": side.seconds, **{name: end[name] - start[name] for name in start}}
            for side, start, end in zip(sides, before, after)]


def report(name, unit, rounds, value):
    ratios = [value(on) / value(off) for off, on in rounds]
    error = statistics.stdev(ratios) / len(ratios) ** 0.5
    for index, label in enumerate(("untraced", "traced")):
        print(f"{f'{label}_{unit}':28} {statistics.mean(value(r[index]) for r in rounds):.1f}")
    print(f"{name + '_ratio':28} {statistics.mean(ratios):.4f} (standard error {error:.4f})")


def main(options):
    parser = make_parser("tracing", __doc__)
    parser.add_argument("--ppm", type=int, default=10000, help="tracing.sample_ppm")
    parser.add_argument("--rounds", type=int, default=10, help="at least 2")
    parser.add_argument("--seconds", type=float, default=5, help="per cluster and round")
    args = parser.parse_args(options)
    if args.rounds < 2 or args.seconds < SLICE_S:
        parser.error(f"needs at least 2 rounds of {SLICE_S} seconds")
    settings = f"tracing.endpoint={PostServer().url} tracing.sample_ppm={args.ppm}"
    rounds = [run_round(number, settings, args.seconds) for number in range(args.rounds)]

    traced = {name: sum(on[name] for _, on in rounds) for name in rounds[0][1]}
    if args.ppm and not traced["trace_spans_exported"]:
        sys.exit("bench: the collector received no spans")
    print(f"{'bench':28} tracing: {args.ppm} ppm, {args.rounds} paired rounds")
    report("throughput", "acks_per_s", rounds, lambda c: c["acks"] / c["seconds"])
    report("server_cpu", "cpu_us_per_message", rounds, lambda c: 1e6 * c["cpu_s"] / c["acks"])
    print(f"{'spans_per_message':28} {traced['trace_spans_exported'] / traced['acks']:.4f}")
    print(f"{'spans_dropped':28} {traced['trace_spans_dropped']:.0f}\n")
