"""Compares the publish throughput of two clusters with the same cache budget, one with 1,000
accounts and one with millions. The large cluster is measured twice: with messages to 1,000 of its
accounts, and to all of them at random, which is the worst case for the caches."""

import os
from array import array

from bench.common.cluster import Cluster
from bench.common.options import make_parser
from bench.common.results import Results, interleave, print_table
from bench.common.workspace import DIR, log

FEW = 1000
ROW_CACHE = ['cache_hits_total{cache="row"}', 'cache_misses_total{cache="row"}']


def measure(cluster, recipients, seconds):
    os.sync()
    before = cluster.metrics(*ROW_CACHE)
    report = cluster.bench("publish", "--bytes", 256, "--seconds", seconds,
                           "--recipients", cluster.dir / recipients)
    hits, misses = (end - start for start, end in zip(before, cluster.metrics(*ROW_CACHE)))
    return dict(report, hit_percent=100 * hits / (hits + misses))


def main(options):
    parser = make_parser("accounts", __doc__, accounts=(5_000_000, "size of the large cluster"),
                         nodes=(3, "nodes in each cluster"), rounds=(5, "runs of each case"),
                         seconds=(10, "duration of each run"))
    parser.add_argument("--settings", default="cache.rows=64MiB cache.log=64MiB",
                        help="the cache budget, and any other settings")
    args = parser.parse_args(options)
    if args.accounts <= FEW:
        parser.error(f"--accounts must exceed {FEW}")

    results = Results(f"{DIR}.accounts.jsonl")
    with (Cluster(args.settings, args.nodes) as small,
          Cluster(args.settings, args.nodes, position=1) as large):
        small.bench("populate", "-q", "--accounts", FEW, small.dir / "all")
        report = large.bench("populate", "--accounts", args.accounts, large.dir / "all")
        log(f"created {report['accounts_per_s']:,.0f} accounts per second")
        ids = array("Q", (large.dir / "all").read_bytes())
        (large.dir / "few").write_bytes(ids[::len(ids) // FEW][:FEW])
        cases = {f"{FEW:,}": (small, "all"),
                 f"{args.accounts:,}, of which {FEW:,} receive": (large, "few"),
                 f"{args.accounts:,}, of which all receive": (large, "all")}
        for number, case in interleave(list(cases), args.rounds):
            results.add(case=case, round=number, **measure(*cases[case], args.seconds))

    reference = results.median("acks_per_s", case=f"{FEW:,}")
    print_table(["Accounts", "Acks per second (range)", "Ratio", "p99 (µs)", "Server CPU (µs)",
                 "Row cache hits (%)"],
                [[case, results.median_and_range("acks_per_s", case=case),
                  results.median("acks_per_s", case=case) / reference,
                  *(results.median(field, case=case)
                    for field in ("ack_p99_us", "server_cpu_us_per_message", "hit_percent"))]
                 for case in cases])
