"""Measures the CPU time, memory and peer traffic of three nodes whose shards are all idle."""
import time

from harness import Cluster, make_parser


def cpu_seconds(cluster):
    # This is the clock ID that clock_getcpuclockid(3) returns on Linux.
    return [time.clock_gettime(~cluster.pid(n) << 3 | 2) for n in cluster.nodes]


def main():
    args = make_parser("shards", __doc__, shards=(1024, "number of shards"),
                       seconds=(60, "duration; the default includes a retention pass")).parse_args()
    with Cluster(f"shards.count={args.shards}") as cluster:
        elections = cluster.wait_for_stable_leaders()
        [sent], before = cluster.metrics("peer_out_bytes_total"), cpu_seconds(cluster)
        time.sleep(args.seconds)
        cpu = max(end - start for start, end in zip(before, cpu_seconds(cluster)))
        after = cluster.metrics("peer_out_bytes_total", "process_resident_memory_bytes",
                                "raft_elections_total")
    nodes = len(cluster.nodes)
    for name, value in (("shards", args.shards),
                        ("busiest_node_cpu_percent", 100 * cpu / args.seconds),
                        ("node_peer_bytes_per_s", (after[0] - sent) / nodes / args.seconds),
                        ("node_resident_mib", after[1] / nodes / 2 ** 20),
                        ("elections", after[2] - elections)):
        print(f"{name:28} {round(value, 2):g}")


main()
