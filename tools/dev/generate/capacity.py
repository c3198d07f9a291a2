"""Derives the tables of docs/operations/capacity.md from capacity.json, for gen-docs.

inputs() and estimates() return the headers and the rows of a table.
"""
import json
from math import ceil
from pathlib import Path
from types import SimpleNamespace

ROOT = Path(__file__).resolve().parents[3]
INPUTS = json.loads((ROOT / "docs/operations/capacity.json").read_text())
SIZES = {"50,000 users": 5e4, "1 million": 1e6, "100 million": 1e8, "2 billion": 2e9}
REPLICAS = 3
GATEWAYS_MIN = 2
DAY_S = 86400
UPPER_HASH_BYTES = 2.5  # per record: the levels of the Merkle tree above the leaves


def _count(value):
    """Keeps two significant digits, since the inputs justify no more."""
    return f"{float(f'{value:.2g}'):,.12g}"


def _scaled(value, unit):
    power = max(p for p in range(7) if p == 0 or value >= 1000 ** p)
    return f"{_count(value / 1000 ** power)} {' kMGTPE'[power].strip()}{unit}"


def _values(kind):
    return SimpleNamespace(**{name: entry["value"] for name, entry in INPUTS[kind].items()})


def tiered(users):
    cost, use = _values("measured"), _values("assumed")
    messages = users * use.messages * use.catch_up     # per day
    days = 365 * use.archive_years
    daily = messages * (cost.segment_bytes + cost.records * cost.hash_bytes)
    state = users * cost.account_bytes
    local = (use.tier_days * daily + days * messages * cost.records * UPPER_HASH_BYTES + state)

    def disk_rows(label, size):
        nodes = ceil(REPLICAS * size / use.utilization / (use.node_disk_tb * 1e12))
        return {f"Disk space {label}, on all replicas": _scaled(REPLICAS * size, "B"),
                f"Nodes for the disk space {label}": _count(max(REPLICAS, nodes))}

    return {**disk_rows("without tiering", days * daily + state),
            **disk_rows("with tiering", local),
            "Bucket, before its own redundancy": _scaled((days - use.tier_days) * daily, "B"),
            "Uploads, and the downloads that verify them":
                _scaled(2 * 8 * daily / DAY_S * use.peak, "bit/s")}


def _estimate(users):
    cost, use = _values("measured"), _values("assumed")

    def peak(per_day):
        return per_day / DAY_S * use.peak

    def cores(us_per_s):
        return ceil(us_per_s / 1e6 / use.utilization)

    messages = users * use.messages * use.catch_up     # per day, in units of the benchmark's
    rate = peak(messages)
    segments = REPLICAS * messages * use.record_days * cost.segment_bytes
    hashes = REPLICAS * messages * cost.records * use.hash_days * cost.hash_bytes
    state = REPLICAS * users * cost.account_bytes
    disk = segments + hashes + state
    cpu_nodes = ceil(cores(rate * cost.message_cpu_us) / use.node_cores)
    disk_nodes = ceil(disk / use.utilization / (use.node_disk_tb * 1e12))
    nodes = max(REPLICAS, cpu_nodes, disk_nodes)
    written = REPLICAS * (cost.journal_bytes + cost.segment_bytes + cost.records * cost.hash_bytes)
    connections = users * use.online
    photo_bytes = users * use.photos * use.photo_bytes
    return {
        "Messages per second": _count(peak(users * use.messages)),
        "Cores for messages": _count(cores(rate * cost.message_cpu_us)),
        "Nodes for the CPU time": _count(cpu_nodes),
        "Segments, on all replicas": _scaled(segments, "B"),
        "Merkle hashes, on all replicas": _scaled(hashes, "B"),
        "Account state, on all replicas": _scaled(state, "B"),
        "Nodes for the disk space": _count(disk_nodes),
        "**Log nodes**": f"**{_count(nodes)}**",
        "Disk space used per node": _scaled(disk / nodes, "B"),
        "Disk writes per node, without state and compaction":
            _scaled(rate * written / nodes, "B/s"),
        "Traffic between nodes, in total": _scaled(8 * rate * cost.peer_bytes, "bit/s"),
        "Message traffic of clients": _scaled(8 * rate * cost.client_bytes, "bit/s"),
        "Connections": _count(connections),
        "**Gateways**": f"**{max(GATEWAYS_MIN, ceil(connections / use.gateway_connections))}**",
        "Memory for connections, in total": _scaled(connections * cost.connection_bytes, "B"),
        "Cores for push notifications":
            _count(cores(peak(users * use.messages * use.pushes) * cost.push_cpu_us)),
        "Photo uploads": _scaled(8 * peak(photo_bytes), "bit/s"),
        "Cores for photo uploads": _count(cores(peak(photo_bytes) / 2 ** 20 * cost.upload_cpu_us)),
        "Object storage, before its own redundancy": _scaled(photo_bytes * use.photo_days, "B"),
    }


def inputs(kind, note_header):
    return (["Quantity", "Value", note_header],
            [[e["title"], f"{e['value']:,}", e["note"]] for e in INPUTS[kind].values()])


def estimates(estimate=_estimate):
    columns = [estimate(users) for users in SIZES.values()]
    return (["Extrapolated, at the peak", *SIZES],
            [[name, *(column[name] for column in columns)] for name in columns[0]])
