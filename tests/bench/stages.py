"""Shows where the latency of `publish` arises: the mean time in each stage at several rates."""

import os

from bench.common.cluster import Cluster
from bench.common.options import make_parser, positive
from bench.common.results import print_table

STAGES = ["request_queue", "forward", "batch", "replication", "journal_queue", "journal_handover",
          "journal_sync", "apply", "response_queue"]
COUNTS = {"Raft entries applied": "applied_entries_total", "Journal syncs": "journal_batches_total",
          "Messages to peers": "peer_out_messages_total", "Writes to peers": "peer_writes_total"}
METRICS = ["acks_total", *COUNTS.values(),
           *(f"stage_{stage}_seconds_{part}" for stage in STAGES for part in ("sum", "count"))]


def measure(cluster, rate, seconds):
    os.sync()
    before = cluster.metrics(*METRICS)
    report = cluster.bench("publish", "-q", "--bytes", 256, "--seconds", seconds, "--rate", rate)
    change = {name: new - old for name, old, new in zip(METRICS, before, cluster.metrics(*METRICS))}

    def mean_ms(histogram):
        count = change[f"{histogram}_count"]
        return 1000 * change[f"{histogram}_sum"] / count if count else "no samples"

    return {**{f"Ack {p} (ms)": report[f"ack_{p}_us"] / 1000 for p in ("p50", "p99")},
            **{f"`{stage}` (ms)": mean_ms(f"stage_{stage}_seconds") for stage in STAGES},
            **{f"{title} per message": change[name] / change["acks_total"]
               for title, name in COUNTS.items()},
            "Server CPU per message (µs)": report["server_cpu_us_per_message"]}


def main(options):
    parser = make_parser("stages", __doc__, seconds=(10, "duration of each rate"))
    parser.add_argument("--rates", default="1000,4000,16000", metavar="N,...",
                        type=lambda text: [positive(rate) for rate in text.split(",")],
                        help="offered messages per second")
    parser.add_argument("--settings", default="",
                        help="further settings of the servers, as 'a.b=1 c.d=2'")
    args = parser.parse_args(options)
    with Cluster(args.settings) as cluster:
        columns = [measure(cluster, rate, args.seconds) for rate in args.rates]
    print_table(["Messages per second", *(f"{rate:,}" for rate in args.rates)],
                [[title, *(column[title] for column in columns)] for title in columns[0]])
