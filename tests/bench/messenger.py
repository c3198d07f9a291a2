"""Measures delivery latency against the offered load under realistic traffic, finds the highest
rate whose p99 is under 50 ms, and counts the servers' work per message."""

import json
import math
import os
import re
import shutil
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

from bench.common.cluster import Cluster
from bench.common.options import make_parser
from bench.common.results import Results, print_table
from bench.common.workspace import DIR, PROGRAMS, TIMEOUT_S, background, cpu_seconds, join, log, run
from bench.compare.systems import CA, SYSTEMS, TLS_SETTINGS, create_certificate, install_peers
from support.corpus import CORPUS_ARGS
from support.waiting import until

P99_LIMIT_MS = 50
FIRST_RATE, LOWEST_RATE = 250, 30
BISECTIONS = 3      # narrow a factor of two to 9 %
FANOUT_LAG = 'consumer_lag_records{consumer="fanout"}'
LATENCIES = {"ack_p50": "Ack p50 (ms)", "delivery_p50": "Delivery p50 (ms)",
             "delivery_p99": "Delivery p99 (ms)", "direct_delivery_p99": "Direct delivery p99 (ms)"}
# Each count is the sum of these metrics over the nodes.
METRICS = {
    "Raft entries applied": ["applied_entries_total"],
    "Journal syncs": ["journal_batches_total"],
    "Rows read": ['cache_hits_total{cache="row"}', 'cache_misses_total{cache="row"}'],
    "Rows read from the state store": ['cache_misses_total{cache="row"}'],
    "Rows written by checkpoints": ["checkpoint_rows_total"],
    "Misses in the auto-accept cache": ['cache_misses_total{cache="auto_accept"}'],
    "Messages to peers": ["peer_out_messages_total"],
    "Bytes to peers": ["peer_out_bytes_total"],
    "Bytes to the journal": ["journal_bytes_total"],
}


def total_in_proc(pids, files, field):
    total = 0
    for pid in pids:
        for path in Path(f"/proc/{pid}").glob(files):
            with suppress(FileNotFoundError, ProcessLookupError):   # the thread has exited
                total += int(re.search(rf"^{field}:\s+(\d+)", path.read_text(), re.M)[1])
    return total


def read_process_counters(pids):
    return {"Bytes to disk": total_in_proc(pids, "io", "write_bytes"),
            "Thread wake-ups": total_in_proc(pids, "task/*/status", "voluntary_ctxt_switches"),
            "Server CPU (µs)": 1e6 * sum(map(cpu_seconds, pids))}


def system_calls_per_message(pids, offer, rate):
    """Runs a step of its own, because counting slows the servers down."""
    if shutil.which("perf"):
        # perf starts its command when the counters run, and prints them when that exits.
        with background("perf", "stat", "-x,", "-e", "raw_syscalls:sys_enter",
                        "-p", join(pids), "--", "sh", "-c", "echo; cat",
                        stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                        stderr=subprocess.PIPE) as perf:
            if perf.stdout.readline():
                messages = offer(rate)["messages"]
                if calls := re.search(r"^(\d+),.*sys_enter", perf.communicate()[1], re.M):
                    return int(calls[1]) / messages
    return "not counted: needs perf and root"


@contextmanager
def load_generator(command, settle=lambda: None):
    """Yields a function that offers a rate in messages per second, and returns the report."""
    def read_report():
        report = json.loads(generator.stdout.readline() or
                            '{"failures": ["the load generator exited"]}')
        if not report.get("ok"):
            sys.exit("bench: " + "; ".join(report["failures"]))
        return report

    def offer(rate):
        os.sync()
        print(rate, file=generator.stdin, flush=True)
        report = read_report()
        settle()
        log(f"{rate:,} messages per second: p99 {report['delivery_p99_us'] / 1000:.1f} ms")
        return report

    with background(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as generator:
        log(f"the set-up took {read_report()['seconds']:.0f} s")
        offer(FIRST_RATE)   # not measured: background work from the set-up overlaps it
        yield offer


def connected_users(cluster, accounts, seconds):
    return load_generator(
        cluster.command("messenger", "--json", "--ca", CA, "--accounts", accounts,
                        "--seconds", seconds, *CORPUS_ARGS),
        lambda: until(lambda: cluster.metrics(FANOUT_LAG) == [0], "the copies for offline members",
                      TIMEOUT_S, interval=0.5))


@contextmanager
def start_quipu(args):
    """Yields the servers' processes, a function that reads their metrics, and the function of
    load_generator()."""
    with (Cluster(f"{TLS_SETTINGS} {args.settings}") as cluster,
          connected_users(cluster, args.accounts, args.seconds) as offer):
        yield ([cluster.pid(n) for n in cluster.nodes],
               lambda: {title: sum(cluster.metrics(*names)) for title, names in METRICS.items()},
               offer)


@contextmanager
def start_peer(args):
    """Like start_quipu()."""
    install_peers()
    model = Path(f"{DIR}.messenger-model.json")
    model.write_text(run(PROGRAMS / "quipu-harness", "model", "--accounts", args.accounts,
                         *CORPUS_ARGS))
    options = "--model", model, "--ca", CA, "--seconds", args.seconds
    with (SYSTEMS[args.system].running(tls=True) as (pids, command),
          load_generator(command(*options)) as offer):
        yield pids, dict, offer


def highest_rate(offer):
    """Returns the highest rate found with a p99 under the limit, or 0. The majority of three steps
    decides on a rate, so that one pause of the machine does not end the search."""
    good, bad = 0, math.inf

    def is_met(rate):
        return offer(rate)["delivery_p99_us"] < 1000 * P99_LIMIT_MS

    def attempt(rate):
        nonlocal good, bad
        verdicts = [is_met(rate), is_met(rate)]
        if all(verdicts) or (any(verdicts) and is_met(rate)):
            good = rate
        else:
            bad = rate

    attempt(FIRST_RATE)
    while bad == math.inf:
        attempt(2 * good)
    while not good and bad // 2 >= LOWEST_RATE:
        attempt(bad // 2)
    for _ in range(BISECTIONS if good else 0):
        attempt(round(math.sqrt(good * bad)))
    return good


def work_per_message(pids, read_metrics, offer, rate):
    # read_metrics() costs the servers CPU time, so it runs outside the measured interval.
    before = read_metrics() | read_process_counters(pids)
    report = offer(rate)
    after = read_process_counters(pids) | read_metrics()
    counts = {"Deliveries": report["deliveries"], "Receipts": report["receipts"],
              **{title: after[title] - before[title] for title in before}}
    return {**{title: value / report["messages"] for title, value in counts.items()},
            "System calls": system_calls_per_message(pids, offer, rate)}


def main(options):
    parser = make_parser("messenger", __doc__,
                         accounts=(100_000, "number of accounts; 10 %% are online"),
                         seconds=(10, "duration of each rate"),
                         rounds=(1, "searches for the highest rate, on the same cluster"),
                         count_rate=(500, "the rate at which the work per message is counted"))
    parser.add_argument("--settings", default="",
                        help="further settings of Quipu's servers, as 'a.b=1 c.d=2'")
    parser.add_argument("--system", default="quipu", help="the system that receives the traffic",
                        choices=["quipu", "nats-fsync", "nats", "mosquitto"])
    args = parser.parse_args(options)

    create_certificate()
    results = Results(f"{DIR}.messenger.jsonl")
    with (start_quipu if args.system == "quipu" else start_peer)(args) as (pids, metrics, offer):
        def offer_and_record(rate):
            cpu_s = sum(map(cpu_seconds, pids))
            report = offer(rate)
            results.add(**report, **{
                "server CPU": 1e6 * (sum(map(cpu_seconds, pids)) - cpu_s) / report["messages"],
                "client CPU": report["client_cpu_us"] / report["messages"]})
            return report

        work = work_per_message(pids, metrics, offer, args.count_rate)
        results.add(**work)
        for _ in range(args.rounds):
            results.add(highest_rate=highest_rate(offer_and_record))

    latencies = [name for name in LATENCIES if results.distinct(f"{name}_us")]
    print_table(["Messages per second", *(LATENCIES[name] for name in latencies),
                 "Server CPU (µs)", "Client CPU (µs)"],
                [[f"{rate:,}",
                  *(results.median(f"{name}_us", offered_per_s=rate) / 1000 for name in latencies),
                  *(results.median(f"{side} CPU", offered_per_s=rate)
                    for side in ("server", "client"))]
                 for rate in sorted(results.distinct("offered_per_s"))])
    print_table([f"At {args.count_rate:,} per second", "Per message"], work.items())
    print(f"\nHighest rate with p99 under {P99_LIMIT_MS} ms: "
          f"{results.median_and_range('highest_rate')} messages per second")
