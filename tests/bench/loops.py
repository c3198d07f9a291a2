"""Compares the throughput of a single node with one event loop and with several. Further options
are passed to `quipu-harness flood`."""

import statistics

from bench.common.cluster import Cluster
from bench.common.options import make_parser
from bench.common.results import Results, interleave, print_report
from bench.common.workspace import DIR


def main(options):
    parser = make_parser("loops", __doc__, loops=(2, "number of loops to compare with one"),
                         rounds=(5, "runs with each number"))
    args, options = parser.parse_known_args(options)
    results = Results(f"{DIR}.loops.jsonl")
    for encoding, flags in ("CBOR", []), ("JSON", ["--json-frames"]):
        for _, loops in interleave([1, args.loops], args.rounds):
            with Cluster(f"node.loops={loops}", nodes=1) as cluster:
                report = cluster.bench("flood", "-q", *flags, *options)
            results.add(encoding=encoding, loops=loops, rate=report["acks_per_s"])
        one, many = (dict(field="rate", encoding=encoding, loops=n) for n in (1, args.loops))
        pairs = zip(results.values(**one), results.values(**many))
        print_report(f"loops: {encoding} frames",
                     one_loop_acks_per_s=results.median_and_range(**one),
                     more_loops_acks_per_s=results.median_and_range(**many),
                     speedup=round(statistics.median(b / a for a, b in pairs), 2))
