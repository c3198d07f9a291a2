"""Checks the history of the push workload: offline devices must be notified of new messages.

Violations:

    missed     a message was acked, but a recipient device neither fetched it nor was notified
    redundant  a device received a new alert with no new message since the previous alert
    shared_id  two devices received the same alert ID
    badge      the badge count was lower than the number of unfetched messages

A notification does not identify a message, so it covers every message sent before it arrives.
An alert is a notification with a new ID. One that repeats an ID is a retry of the same alert.
"""

import bisect
import collections

from torture.summary import distribution

VIOLATION_NAMES = ("missed", "redundant", "shared_id", "badge")
# Allowed delay between a node creating a notification and its arrival, since the node may be
# paused or the request may hang. finish() extends it by twice the slowest ack's latency.
MAX_TRANSIT_S = 20.0


class Device:
    def __init__(self):
        self.notifications = []     # "notified" events
        self.fetched = {}      # mid -> time when the device fetched it


class PushChecker:
    def __init__(self):
        self.violations = collections.defaultdict(list)
        self.sent = collections.defaultdict(dict)       # account -> mid -> time
        self.acked = {}                                 # mid -> time
        self.devices = collections.defaultdict(Device)
        self.delays = []
        self.dropped = 0

    def report(self, name, text):
        self.violations[name].append(text)

    def observe(self, e):
        getattr(self, f"_on_{e.kind}", lambda e: None)(e)

    def _on_registered(self, e):
        self.devices[e.dev]     # creates the entry, so that the device is always checked

    def _on_sent(self, e):
        self.sent[e.account][e.mid] = e.t

    def _on_acked(self, e):
        self.acked[e.mid] = e.t

    def _on_fetched(self, e):
        for mid in e.mids:
            self.devices[e.dev].fetched.setdefault(mid, e.t)

    def _on_notified(self, e):
        self.devices[e.dev].notifications.append(e)

    def _on_dropped(self, e):
        self.dropped += 1

    # ---- Final checks

    def finish(self):
        slowest = max((t - sent[mid] for sent in self.sent.values()
                       for mid, t in self.acked.items() if mid in sent), default=0.0)
        owners = {}
        for name, d in self.devices.items():
            for e in d.notifications:
                if owners.setdefault(e.id, name) != name:
                    self.report("shared_id", f"{e.id} was sent to {owners[e.id]} and to {name}")
            sent = self.sent[name.split("/")[0]]
            self._check_alerts(name, d, sent, MAX_TRANSIT_S + 2 * slowest)
            self._check_notified(name, d, sent)
        return self

    def _check_alerts(self, name, d, sent, max_delay):
        """Each new alert ID needs a message that the previous alert may not have covered.
        Each badge must count every message that was certainly unfetched at the time."""
        ids, last = set(), 0.0
        for e in d.notifications:
            if e.id not in ids:
                known = [mid for mid, t in sent.items() if t < e.t]
                if len(ids) >= len(known) or not any(
                        self.acked.get(mid, e.t) > last - max_delay for mid in known):
                    self.report("redundant", f"{name} received alert {len(ids) + 1} ({e.id}) at "
                                f"{e.t:.1f}, but none of its {len(known)} messages is new "
                                f"since the previous alert at {last:.1f}")
                ids.add(e.id)
                last = e.t
            unfetched = sum(1 for mid in sent if d.fetched.get(mid, e.t) >= e.t and
                            self.acked.get(mid, e.t) < e.t - max_delay)
            if e.badge < unfetched:
                self.report("badge", f"{name} received badge {e.badge} at {e.t:.1f} "
                            f"with {unfetched} unfetched messages")

    def _check_notified(self, name, d, sent):
        times = [e.t for e in d.notifications]
        for mid, t in sent.items():
            i = bisect.bisect_left(times, t)
            notified, fetched = times[i] if i < len(times) else None, d.fetched.get(mid)
            if mid not in self.acked or (fetched and (not notified or fetched < notified)):
                continue
            if notified:
                self.delays.append(max(0.0, notified - self.acked[mid]))
            else:
                self.report("missed", f"{name}: {mid} acked at {self.acked[mid]:.1f}, last "
                            f"notified at {times[-1] if times else 0:.1f}")

    def stats(self):
        total = sum(len(d.notifications) for d in self.devices.values())
        repeats = total - sum(len({e.id for e in d.notifications}) for d in self.devices.values())
        unconfirmed = sum(e.status != 201 for d in self.devices.values() for e in d.notifications)
        return {"devices": len(self.devices), "messages": len(self.acked), "notifications": total,
                "repeats": repeats, "unconfirmed": unconfirmed, "dropped": self.dropped,
                "delay_s": distribution(self.delays),
                **{name: len(self.violations[name]) for name in VIOLATION_NAMES}}
