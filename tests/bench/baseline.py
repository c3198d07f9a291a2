"""Compares this build with an older commit in alternating runs on clusters of three nodes.
Each build is measured by its own load generator."""

import os
import sys
from contextlib import ExitStack
from pathlib import Path

from bench import messenger
from bench.common.cluster import RESTART, Cluster
from bench.common.options import make_parser, names_from
from bench.common.results import Results, interleave, print_table
from bench.common.workspace import DIR, run
from bench.compare.systems import TLS_SETTINGS, create_certificate
from bench.single import CATCHUP_SETTINGS, time_restart


def latencies(report, name):
    return {f"{p} (ms)": report[f"{name}_{p}_us"] / 1000 for p in ("p50", "p99")}


def load(command, throughput, latency):
    def measure(cluster, args):
        report = cluster.bench(command, "-q", "--bytes", 256, "--seconds", args.seconds,
                               *(["--inflight", 64] if command == "groups" else []))
        return {throughput.replace("_", " "): report[throughput], **latencies(report, latency),
                "server CPU (µs)": report["server_cpu_us_per_message"]}
    return measure


def steady(cluster, _args):
    """The acks at 1,000 sends per second before a failover, and while the node rejoins."""
    report = cluster.bench("failover", "-q", *RESTART, "--only", "kill", "--rounds", 1)
    return latencies(report, "ack_baseline")


def catchup(cluster, args):
    report = cluster.bench("catchup", "-q", *RESTART, "--size", args.catchup_mib)
    return {"MiB per s": report["mib_per_s"], **latencies(report, "ack_during"),
            "% of disk bandwidth": 100 * report["mib_per_s"] / report["disk_write_mib_per_s"]}


def restart(cluster, args):
    seconds, size = time_restart(cluster, args.restart_mib)
    return {"until ready (s)": seconds, "segments (MiB)": size >> 20}


def realistic(offer, _args):
    if rate := messenger.highest_rate(offer):
        return {"highest rate": rate}
    sys.exit("bench: no rate meets the latency limit; is the machine idle?")


PARTS = {
    "messenger": (realistic, TLS_SETTINGS),
    "publish": (load("publish", "acks_per_s", "ack"), ""),
    "chat": (load("chat", "delivered_per_s", "delivery"), ""),
    "steady": (steady, ""),
    "catchup": (catchup, CATCHUP_SETTINGS + " shards.count=16"),
    "catchup-unthrottled": (catchup, CATCHUP_SETTINGS + " shards.count=16 snapshot.rate=0"),
    "restart": (restart, ""),
    "fanout": (load("groups", "copies_per_s", "last_member"), ""),
}


# Filling these parts' clusters takes much longer than a round, so each build keeps its cluster.
REUSING_PARTS = {"messenger", "restart"}


def subjects_for_rounds(stack, trees, part, args):
    """Yields the round, the build, and its cluster or, for `messenger`, its load generator."""
    subjects = {}
    for number, build in interleave(list(trees), args.rounds):
        if part not in REUSING_PARTS:
            stack.close()
            subjects.clear()
        os.sync()
        if build not in subjects:
            subjects[build] = stack.enter_context(
                Cluster(PARTS[part][1], tree=trees[build], position=len(subjects)))
            if part == "messenger":
                subjects[build] = stack.enter_context(
                    messenger.connected_users(subjects[build], args.accounts, args.seconds))
        yield number, build, subjects[build]


def main(options):
    parser = make_parser("baseline", __doc__, rounds=(5, "runs of each build"),
                         seconds=(10, "duration of messenger, publish, chat and fanout"),
                         accounts=(100_000, "number of accounts in the messenger part"),
                         catchup_mib=(1024, "data that the stopped node misses"),
                         restart_mib=(1200, "minimum size of the segments at the restart"))
    parser.add_argument("--commit", default="HEAD",
                        help="the older commit, or a source tree in which it is already built")
    parser.add_argument("--parts", type=names_from(PARTS), help=f"from {', '.join(PARTS)}",
                        default="steady,catchup,catchup-unthrottled,restart,fanout")
    args = parser.parse_args(options)
    old = args.commit if Path(args.commit, "Makefile").exists() else run(
        "tools/dev/suites/build-commit", args.commit, "quipud", "quipuctl", "quipu-bench",
        *(["quipu-harness"] if "messenger" in args.parts else [])).strip()

    if "messenger" in args.parts:
        create_certificate()
    trees = {"old": old, "new": None}
    for part in args.parts:
        measure, _ = PARTS[part]
        results = Results(f"{DIR}.baseline-{part}.jsonl")
        with ExitStack() as stack:
            for number, build, subject in subjects_for_rounds(stack, trees, part, args):
                figures = measure(subject, args)
                results.add(build=build, round=number, **figures)
        print_table([part, Path(old).name, "This build", "Ratio"], [
            [field, *(results.median_and_range(field, build=build) for build in trees),
             results.median(field, build="new") / results.median(field, build="old")]
            for field in figures])
