"""Runs a short `quipu-harness soak`. Its CSV table and SVG plot must be well-formed, and disk usage
must stay below the bound in docs/operations/retention.md ("Plan disk space")."""

import csv
import json
import subprocess
import xml.etree.ElementTree as xml

from support.server import Cluster
from support.testenv import BUILD, SLOW, WAIT_S

NODES, SHARDS, SEGMENT, JOURNAL_FILE, JOURNAL_MAX = 3, 4, 64 << 10, 1 << 20, 8 << 20
TTL, PERIOD, CHECKPOINT_AGE, SECONDS = 3, 1, 1, 25
RATE, BODY, RECORD = 60 // SLOW, 2000, 2300
MIB = 1 << 20

SETTINGS = [f"store.segment_size={SEGMENT}", f"checkpoint.age={CHECKPOINT_AGE}s",
            f"journal.file_size={JOURNAL_FILE}", f"journal.max={JOURNAL_MAX}",
            "journal.queue=2MiB", f"retain.period={PERIOD}s",
            "retain.rate=64MiB"]


def plateau():
    """Returns the upper bound on one node's segments in MiB. It adds 50 % to the retention time
    for slow machines, and five pages per file for headers and padding."""
    retention_s = (TTL + 2 * PERIOD + CHECKPOINT_AGE + 2) * 1.5
    sealed_every = max(TTL / 4, PERIOD)
    files = SHARDS * (retention_s / sealed_every + 2)
    return (RATE * RECORD * retention_s + (SHARDS + 2) * SEGMENT + files * 5 * 4096) / MIB


def test_disk_usage_levels_off_under_constant_load(work_dir):
    table, plot = work_dir / "soak.csv", work_dir / "soak.svg"
    with Cluster(NODES, SETTINGS, SHARDS) as cluster:
        nodes = cluster.nodes.values()
        process = subprocess.run(
            [BUILD / "quipu-harness", "soak", "--json", "--quiet", "-t", str(SECONDS),
             "--ttl", str(TTL), "--rate", str(RATE), "--bytes", str(BODY),
             "--connections", "8", "--csv", table, "--plot", plot,
             "--gateway", ",".join(n.address for n in nodes),
             "--admin", ",".join(f"{n.data}/admin.sock" for n in nodes),
             "--token-key", cluster.dir / "token.key", "--data", cluster.dir],
            capture_output=True, text=True, timeout=SECONDS + 4 * WAIT_S)
    result = json.loads(process.stdout)
    assert process.returncode == 0 and result["ok"], result
    for name in ("disk_percent_per_hour", "memory_percent_per_hour", "ack_p99_us"):
        assert name in result

    with table.open() as f:
        rows = list(csv.DictReader(f))
    assert len(rows) == result["samples"] >= SECONDS / 2
    for row in rows:
        assert None not in row and all(float(value) >= 0 for value in row.values())
        assert all(float(row[f"rss_{n}_mib"]) > 1 for n in range(1, NODES + 1))
    minutes = [float(row["minutes"]) for row in rows]
    assert minutes == sorted(minutes)
    assert max(float(row["segments_mib"]) for row in rows) < NODES * plateau()
    # The run is long enough to exceed the bound if nothing were deleted.
    assert plateau() < RATE * RECORD * SECONDS / MIB or SLOW > 1
    # The journal may temporarily grow to twice journal.max.
    assert all(float(row["journal_mib"]) <= NODES * 2 * JOURNAL_MAX / MIB + 1 for row in rows)

    root = xml.parse(plot).getroot()
    assert root.tag.endswith("svg")
    text = [e.text for e in root.iter() if e.tag.endswith("text")]
    for word in ("minutes", "MiB", "1/s", "ms", "segments", "state", "node 3", "p99"):
        assert word in text
    lines = [e for e in root.iter() if e.tag.endswith("polyline")]
    assert len(lines) == 3 + 1 + NODES + 2
    assert all(len(e.get("points").split()) == len(rows) for e in lines)
