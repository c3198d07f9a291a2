"""Measures the unit costs from which docs/operations/capacity.md is derived."""

import json
from pathlib import Path

from bench.common.cluster import MANY_REGISTRATIONS, Cluster
from bench.common.options import make_parser
from bench.common.results import print_table
from bench.compare.systems import CA, TLS_SETTINGS, create_certificate

INPUTS = Path("docs/operations/capacity.json")
COUNTERS = [f"{name}_total" for name in
            ("acks", "journal_bytes", "peer_out_bytes", "ws_in_bytes", "ws_out_bytes")]
ACCOUNTS = 101      # each gets 100 correspondents
CONNECTIONS = 4000


def record_costs(seconds):
    with Cluster() as cluster:
        before = cluster.metrics(*COUNTERS)
        report = cluster.bench("chat", "--seconds", seconds)
        records, journal, peer, received, sent = (
            end - start for start, end in zip(before, cluster.metrics(*COUNTERS)))
        cluster.control("stop")
        return dict(record_cpu_us=report["server_cpu_us_per_message"],
                    journal_bytes=journal / len(cluster.nodes) / records,
                    segment_bytes=cluster.file_bytes("*.seg*") / records,
                    peer_bytes=peer / records, client_bytes=(received + sent) / records)


def account_costs():
    """Measures the growth after the first accounts. The file also has free pages for the next
    checkpoints, whose number store.dirty_max limits regardless of the number of accounts."""
    sizes = []
    with Cluster(f"shards.count=1 {MANY_REGISTRATIONS}", nodes=1) as cluster:
        for _ in range(4):
            cluster.bench("keys", "-q", "--connections", ACCOUNTS)
            cluster.control("stop")
            sizes.append(cluster.file_bytes("state.mdb"))
            cluster.control("start")
    return dict(account_bytes=(sizes[-1] - sizes[0]) / (len(sizes) - 1) / ACCOUNTS)


def connection_costs():
    create_certificate()
    with Cluster(TLS_SETTINGS, nodes=1) as cluster:
        report = cluster.bench("idle", "-q", "--connections", CONNECTIONS, "--seconds", 1,
                               "--ca", CA)
        return dict(connection_bytes=report["bytes_per_connection"])


def main(options):
    parser = make_parser("costs", __doc__, seconds=(10, "duration of the chat workload"))
    parser.add_argument("--update", action="store_true",
                        help=f"write the results to {INPUTS}; then run `make docs`")
    args = parser.parse_args(options)
    costs = record_costs(args.seconds) | account_costs() | connection_costs()
    inputs = json.loads(INPUTS.read_text())
    saved = inputs["measured"]
    print_table(["Unit cost", "In the guide", "Now"],
                [[saved[name]["title"], saved[name]["value"], costs[name]] for name in costs])
    if args.update:
        for name, value in costs.items():
            saved[name]["value"] = round(value)
        INPUTS.write_text(json.dumps(inputs, indent=2, ensure_ascii=False) + "\n")
