"""A background thread that polls every node's admin socket. It tracks which nodes are ready,
which lead shards, and which have lagging or faulty replicas."""

import threading
import time

from support.server import AdminError
from torture.node import NoResponse


class ClusterMonitor(threading.Thread):
    INTERVAL_S = 0.4

    def __init__(self, nodes):
        super().__init__(daemon=True)
        self.nodes = nodes
        self.is_replicated_everywhere = "placement.replicas" not in nodes[0].settings
        self.lock = threading.Lock()
        self.shards = {node.n: None for node in nodes}  # each node's latest shard report
        self.ready = {node.n: False for node in nodes}
        self.caught_up = {}     # node -> whether it is ready and has applied everything
        self.committed = {}     # shard -> highest commit index seen in earlier polls
        self.caught_up_since = None
        self.stopped = False
        self.began = 0.0        # start time of the latest poll

    def run(self):
        while not self.stopped:
            began = time.monotonic()
            self._poll(began)
            time.sleep(max(0.05, self.INTERVAL_S - (time.monotonic() - began)))

    def _poll(self, began):
        reports, ready = {}, {}
        for node in self.nodes:
            try:
                ready[node.n] = node.admin("status", timeout=1.5)["ready"]
                reports[node.n] = {s["shard"]: s for s in
                                   node.admin("shards", timeout=1.5)["shards"]}
            except (NoResponse, AdminError, ValueError, KeyError):
                reports[node.n], ready[node.n] = None, False
        with self.lock:
            self.caught_up = {n: ready[n] and self._is_caught_up(report)
                              for n, report in reports.items()}
            all_caught_up = all(self.caught_up.values())
            self.caught_up_since = (self.caught_up_since or began) if all_caught_up else None
            self.shards, self.ready = reports, ready
            committed = dict(self.committed)
            for report in reports.values():
                for n, s in (report or {}).items():
                    committed[n] = max(committed.get(n, 0), s["commit"])
            self.committed = committed
            self.began = began

    def _is_caught_up(self, report):
        """Returns whether no replica is faulty and all have applied what was committed at
        the previous poll."""
        return report is not None and len(report) >= len(self.committed) and all(
            not s["faulty"] and s["applied"] >= self.committed.get(n, 0)
            for n, s in report.items() if self.is_replicated_everywhere or s["role"] != "absent")

    def caught_up_at(self, after):
        """Returns the time since which all nodes have been caught up, but at least `after`.
        Returns 0 if they are not, or if no poll has started since `after`."""
        with self.lock:
            if self.began < after or not self.caught_up_since:
                return 0.0
            return max(self.caught_up_since, after)

    def all_ready_since(self, after):
        """Returns whether every node was ready in a poll that started after `after`."""
        with self.lock:
            return self.began >= after and all(self.ready.values())

    def faulty(self):
        with self.lock:
            return {n: [s["shard"] for s in report.values() if s["faulty"]]
                    for n, report in self.shards.items() if report and
                    any(s["faulty"] for s in report.values())}

    def describe_lag(self):
        """Describes the nodes and replicas that are not caught up."""
        with self.lock:
            lines = []
            for n, report in self.shards.items():
                if report is None:
                    lines.append(f"node {n} does not respond")
                    continue
                if not self.ready[n]:
                    lines.append(f"node {n} is not ready")
                for shard, s in report.items():
                    if s["faulty"]:
                        lines.append(f"node {n} shard {shard} faulty: {s['reason']}")
                    elif s["applied"] < self.committed.get(shard, 0):
                        lines.append(f"node {n} shard {shard} applied {s['applied']} "
                                     f"of {self.committed[shard]}")
            return "; ".join(lines[:8])

    def others_caught_up(self, n):
        """Returns whether all nodes other than n are ready and caught up."""
        with self.lock:
            return all(self.caught_up.get(m) for m in self.shards if m != n)

    def voters_are(self, nodes):
        """Returns whether every shard's leader lists exactly `nodes` as its voters."""
        want, seen = {node.n for node in nodes}, {}
        with self.lock:
            for report in self.shards.values():
                for shard, s in (report or {}).items():
                    known = seen.setdefault(shard, False)
                    if s["role"] == "leader":
                        seen[shard] = known or {v["id"] for v in s["voters"]} == want
        return bool(seen) and all(seen.values())

    def busiest_leader(self):
        """Returns the node that leads the most shards."""
        with self.lock:
            led = {node.n: 0 for node in self.nodes}
            for n, report in self.shards.items():
                for s in (report or {}).values():
                    led[n] += s["role"] == "leader"
        return max(self.nodes, key=lambda node: led[node.n])

    def find_divergence(self):
        """Describes the first difference between replicas, or returns None if all match."""
        with self.lock:
            report = {n: s for n, s in self.shards.items() if s}
        if len(report) < len(self.nodes):
            return "a node does not respond"
        first, *others = report.items()
        for n, shards in others:
            if len(shards) != len(first[1]):
                return f"node {first[0]} and node {n} differ in the number of shards"
            for number, s in shards.items():
                f = first[1][number]
                differing = [key for key in ("applied", "records", "root", "digest")
                             if s[key] != f[key]]
                if differing:
                    return (f"shard {number}: node {first[0]} and node {n} differ in "
                            f"{', '.join(differing)}")
        return None
