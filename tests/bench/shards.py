"""Measures the CPU time, memory and peer traffic of three nodes whose shards are all idle."""

import time

from bench.common.cluster import Cluster
from bench.common.options import make_parser


def main(options):
    parser = make_parser("shards", __doc__, shards=(1024, "number of shards"),
                         seconds=(60, "duration; the default includes a retention pass"))
    args = parser.parse_args(options)
    with Cluster(f"shards.count={args.shards}") as cluster:
        elections = cluster.wait_for_stable_leaders()
        [sent], before = cluster.metrics("peer_out_bytes_total"), cluster.cpu_seconds()
        time.sleep(args.seconds)
        cpu = max(end - start for start, end in zip(before, cluster.cpu_seconds()))
        after = cluster.metrics("peer_out_bytes_total", "process_resident_memory_bytes",
                                "raft_elections_total")
    nodes = len(cluster.nodes)
    for name, value in (("shards", args.shards),
                        ("busiest_node_cpu_percent", 100 * cpu / args.seconds),
                        ("node_peer_bytes_per_s", (after[0] - sent) / nodes / args.seconds),
                        ("node_resident_mib", after[1] / nodes / 2 ** 20),
                        ("elections", after[2] - elections)):
        print(f"{name:28} {round(value, 2):g}")
