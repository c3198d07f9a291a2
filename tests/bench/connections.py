"""Holds many connections on gateway workers in front of three nodes, and then kills and restarts
all workers at once. Fails if a connection is lost before that, if a device does not reconnect, or
if a node starts an election."""

import sys

from bench.common.cluster import Cluster
from bench.common.options import make_parser
from bench.common.workspace import join

# A device tries the next worker after a failure, so the workers do not fill evenly.
HEADROOM = 1.25


def main(options):
    args = make_parser("connections", __doc__, connections=(100_000, "number of devices"),
                       workers=(8, "gateway processes, at most 9"),
                       seconds=(10, "time for which the connections are held")).parse_args(options)
    limit = int(HEADROOM * args.connections / args.workers)
    with Cluster(f"gateway.max_connections={limit}", workers=args.workers) as cluster:
        before = cluster.wait_for_stable_leaders()
        report = cluster.bench(
            "idle", "--connections", args.connections, "--seconds", args.seconds,
            "--gateway", join(map(cluster.address, cluster.workers)),
            "--pids", join(map(cluster.pid, [*cluster.nodes, *cluster.workers])),
            "--restart", "tools/dev/cluster restart-workers")
        report["elections"] = cluster.metrics("raft_elections_total")[0] - before
        for field in ("connections", "bytes_per_connection", "server_cpu_permille_of_a_core",
                      "reconnects", "reconnect_s", "elections"):
            print(f"{field:28} {report[field]:g}")
        if report["elections"]:
            sys.exit("bench: the connections caused elections")
