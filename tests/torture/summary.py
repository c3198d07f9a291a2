"""Computes a run's latency and availability statistics from the history and the fault log."""

import collections


def percentile(values, p):
    values = sorted(values)
    return values[min(len(values) - 1, int(p / 100 * len(values)))] if values else 0.0


def distribution(values):
    return {"n": len(values), "p50": round(percentile(values, 50), 3),
            "p99": round(percentile(values, 99), 3),
            "max": round(max(values, default=0.0), 3)}


class OutageTracker:
    """Finds outages: periods in which a shard acknowledged nothing while a send was pending."""

    MIN_LENGTH_S = 0.5

    def __init__(self):
        self.sent_at = {}     # message ID -> time of the first send
        self.acks = collections.defaultdict(list)   # shard -> [(ack time, send time)]
        self.ack_latencies = []

    def observe(self, e):
        if e.kind == "send":
            self.sent_at[e.mid] = e.t
        elif e.kind == "ack" and e.mid in self.sent_at:
            self.acks[e.shard].append((e.t, self.sent_at[e.mid]))
            self.ack_latencies.append(e.t - self.sent_at[e.mid])

    def outages(self):
        """Returns the outages as [(begin, end)]."""
        outages = []
        for acks in self.acks.values():
            acks.sort()
            # Start time of the oldest send that was still pending at each ack.
            oldest, low = [0.0] * len(acks), float("inf")
            for i in range(len(acks) - 1, -1, -1):
                low = min(low, acks[i][1])
                oldest[i] = low
            for i in range(1, len(acks)):
                begin = max(acks[i - 1][0], oldest[i])
                if acks[i][0] - begin >= self.MIN_LENGTH_S:
                    outages.append((begin, acks[i][0]))
        return outages


def outages_by_kind(outages, faults, node_count):
    """Returns the distribution of outage lengths for each kind of fault, ignoring overlapping
    faults. If a fault affects a majority, an outage is expected and counts from its end."""
    episode_size = collections.Counter(f["episode"] for f in faults)
    lengths = collections.defaultdict(list)
    for f in faults:
        if episode_size[f["episode"]] > 1:
            continue
        fault_end = f.get("end", f["begin"])
        last = f.get("ready", fault_end)
        since = fault_end if 2 * len(f["nodes"]) > node_count else 0.0
        for begin, end in outages:
            if f["begin"] - 0.3 <= begin <= last and end > since:
                lengths[f["kind"]].append(end - max(begin, since))
    return {kind: distribution(values) for kind, values in sorted(lengths.items())}


def catch_up_times(faults):
    """Returns, for each kind of fault, the time from its end until all nodes caught up."""
    times = collections.defaultdict(list)
    for f in faults:
        if "caught_up" in f:
            times[f["kind"]].append(max(0.0, f["caught_up"] - f["end"]))
    return {kind: distribution(values) for kind, values in sorted(times.items())}
