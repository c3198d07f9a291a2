"""Runs benchmarks against temporary clusters on this machine (docs/internals/benchmarks.md).

usage: make bench ARGS='[BENCHMARK...] [-- OPTION...]'

`BENCHMARK -- --help` lists the options. Each must be one that all selected benchmarks accept.

Environment:
  QUIPU_BENCH_DIR   prefix of the cluster directories and the results (default build/bench)
  QUIPU_BENCH_PORT  base port (default 8280: gateways from 8281, peers from 9281)
  KEEP=1            keep the directory of the last cluster
"""

import sys

from bench import (accounts, audit, baseline, blocked, connections, corpus, costs, loops,
                   messenger, shards, single, stages, tier, tracing)
from bench.common import workspace
from bench.compare import run as compare
from bench.single import command

# Each function takes the list of options, and raises SystemExit if the benchmark fails.
BENCHMARKS = {
    "messenger": (messenger.main, "delivery latency and capacity under realistic traffic"),
    "publish": (command("publish"), "throughput and latency of acknowledged sends"),
    "stages": (stages.main, "the time that a send spends in each stage, at several rates"),
    "chat": (command("chat"), "many online users who write to each other"),
    "delivery": (command("delivery"), "latency from a send to its delivery"),
    "sync": (single.sync, "reading a backlog, with a warm and a cold page cache"),
    "groups": (command("groups"), "fan-out in a large group"),
    "idle": (command("idle"), "memory per idle connection"),
    "restart": (single.restart, "restart of a node with 1 GiB of segments after SIGKILL"),
    "failover": (single.failover, "recovery from SIGKILL and from SIGTERM"),
    "saturation": (single.saturation, "ten minutes of full load must move no leadership"),
    "catchup": (single.catchup, "a node that missed 1 GiB; CATCHUP_RATE sets snapshot.rate"),
    "soak": (single.soak, "a plot of disk and memory use with a one-minute TTL"),
    "keys": (single.keys, "registration, and sessions between new accounts"),
    "push": (single.push, "push notifications from a single node"),
    "media": (single.media, "a single node's uploads and downloads, compared with nginx"),
    "abuse": (command("abuse", limits=True), "hostile clients against the default limits"),
    "e2ee": (command("e2ee", nodes=1), "a device's CPU time per encrypted message"),
    "group-open": (single.group_open, "a new device opens a full group with a long history"),
    "group-send": (single.group_send, "a device's CPU time per message to a full group"),
    "client": (single.client, "libquipu against its targets"),
    "blocked": (blocked.main, "the delay that blocked destinations cause for another one"),
    "web": (single.web, "the web app in Chromium against its targets"),
    "corpus": (corpus.main, "verified delivery of realistic messages, optionally under faults"),
    "audit": (audit.main, "replay, kcat and the cost of signing"),
    "tier": (tier.main, "tiered storage on MinIO: throughput and replay"),
    "tier-soak": (tier.soak, "local disk use with tiered storage"),
    "tracing": (tracing.main, "the cost of tracing"),
    "loops": (loops.main, "one event loop compared with several"),
    "accounts": (accounts.main, "throughput with 5 million accounts and with 1,000"),
    "connections": (connections.main, "100,000 connections on workers that restart"),
    "shards": (shards.main, "the cost of 1,024 idle shards"),
    "costs": (costs.main, "the unit costs from which the capacity guide is derived"),
    "compare": (compare.main, "Quipu compared with Redis, NATS, etcd and mosquitto"),
    "baseline": (baseline.main, "this build compared with another commit"),
}
DEFAULT = ["publish", "chat", "delivery", "sync", "groups", "idle", "restart"]


def main(arguments):
    end = arguments.index("--") if "--" in arguments else len(arguments)
    names, options = arguments[:end] or DEFAULT, arguments[end + 1:]
    if {"-h", "--help"} & set(names):
        print(f"{__doc__}\nBenchmarks (the default is {' '.join(DEFAULT)}):")
        for name, (_, summary) in BENCHMARKS.items():
            print(f"  {name:13}{summary}")
        return 0
    for name in names:
        if name not in BENCHMARKS:
            return f"bench: unknown benchmark '{name}'; see --help"
    status = 0
    with workspace.claimed():
        for name in names:
            try:
                BENCHMARKS[name][0](options)
            except SystemExit as failure:
                if isinstance(failure.code, str):
                    print(failure.code, file=sys.stderr)
                status = 1 if failure.code else status
    return status


try:
    sys.exit(main(sys.argv[1:]))
except KeyboardInterrupt:
    sys.exit(130)
