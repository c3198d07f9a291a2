"""Measures the unit costs from which docs/operations/capacity.md is derived."""

import json
import sys
from contextlib import closing
from pathlib import Path

from bench.common.cluster import MANY_REGISTRATIONS, Cluster
from bench.common.options import make_parser
from bench.common.results import print_table
from bench.common.workspace import run
from bench.compare.systems import CA, TLS_SETTINGS, create_certificate
from bench.messenger import connected_users, highest_rate
from support.server import Admin
from support.testenv import BUILD

INPUTS = Path("docs/operations/capacity.json")
COUNTERS = [f"{name}_total" for name in
            ("journal_bytes", "peer_out_bytes", "ws_in_bytes", "ws_out_bytes")]
ACCOUNTS = 101      # each gets 100 correspondents
CONNECTIONS = 4000
STEPS = 6           # of ten seconds, so that each shard writes a checkpoint


def message_costs(cluster, offer, rate):
    """Offers realistic traffic. The costs of a message include its receipts and group copies."""
    def read_totals():
        with closing(Admin(cluster.dir / "1/data")) as admin:
            shards = admin("shards")["shards"]
        return [sum(shard["records"] for shard in shards), cluster.file_bytes("*.seg*"),
                *cluster.metrics(*COUNTERS), sum(cluster.cpu_seconds())]

    before = read_totals()
    messages = sum(offer(rate)["messages"] for _ in range(STEPS))
    records, segments, journal, peer, received, sent, cpu_s = (
        (end - start) / messages for start, end in zip(before, read_totals()))
    return dict(message_cpu_us=1e6 * cpu_s, records=records, segment_bytes=segments,
                journal_bytes=journal / len(cluster.nodes), peer_bytes=peer,
                client_bytes=received + sent)


def traffic_costs(accounts, seconds):
    with Cluster(TLS_SETTINGS) as cluster, connected_users(cluster, accounts, seconds) as offer:
        rate = highest_rate(offer) or sys.exit("bench: no rate meets the latency limit")
        return message_costs(cluster, offer, rate)


def account_costs():
    """Counts the pages in use. The file also has free pages for the next checkpoints, whose number
    store.dirty_max limits regardless of the number of accounts."""
    with Cluster(f"shards.count=1 {MANY_REGISTRATIONS}", nodes=1) as cluster:
        cluster.bench("keys", "-q", "--connections", ACCOUNTS)
        cluster.control("stop")
        total = json.loads(run(BUILD / "quipu-dump", "--json", "--quiet",
                               *cluster.dir.rglob("state.mdb")))
        return dict(account_bytes=total["used_bytes"] / ACCOUNTS)


def connection_costs():
    with Cluster(TLS_SETTINGS, nodes=1) as cluster:
        report = cluster.bench("idle", "-q", "--connections", CONNECTIONS, "--seconds", 1,
                               "--ca", CA)
        return dict(connection_bytes=report["bytes_per_connection"])


def main(options):
    parser = make_parser("costs", __doc__, seconds=(10, "duration of each rate of the traffic"),
                         accounts=(100_000, "number of accounts in the traffic"))
    parser.add_argument("--update", action="store_true",
                        help=f"write the results to {INPUTS}; then run `make docs`")
    args = parser.parse_args(options)
    create_certificate()
    costs = traffic_costs(args.accounts, args.seconds) | account_costs() | connection_costs()
    inputs = json.loads(INPUTS.read_text())
    saved = inputs["measured"]
    print_table(["Unit cost", "In the guide", "Now"],
                [[saved[name]["title"], saved[name]["value"], costs[name]] for name in costs])
    if args.update:
        for name, value in costs.items():
            saved[name]["value"] = round(value, 1 if value < 100 else None)
        INPUTS.write_text(json.dumps(inputs, indent=2, ensure_ascii=False) + "\n")
