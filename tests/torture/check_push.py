"""Judges the sleep of devices: who was written to, who was woken, who came.

    asleep    a message that wakes was acknowledged to its writer; its device did not fetch
              it, and was not woken after it had been written
    anew      a device got another alert although there was nothing new since the last one
    mixed     one alert's id came to two devices
    badge     a device was told of fewer messages than it had not fetched

A wake-up names no message: what was written before it arrived is covered by it.  The same
id again is the same alert: a repeat.
"""

import bisect
import collections

from summary import spread

LISTS = ("asleep", "anew", "mixed", "badge")
# From when a node decides that it wakes until the device rings: it may be stopped in
# between, a request may hang.  On a machine that has no time it takes longer, as all does.
ON_ITS_WAY_S = 20.0


class Device:
    def __init__(self):
        self.rings = []         # events
        self.came = {}          # mid -> when the device had it


class Wakes:
    def __init__(self):
        self.found = collections.defaultdict(list)
        self.wrote = collections.defaultdict(dict)      # account -> mid -> when
        self.taken = {}                                 # mid -> when
        self.devices = collections.defaultdict(Device)
        self.delays = []
        self.refused = 0

    def bad(self, name, text):
        self.found[name].append(text)

    def take(self, e):
        getattr(self, f"_{e.kind}", lambda e: None)(e)

    def _slept(self, e):
        self.devices[e.dev]     # it is there, whatever comes of it

    def _wrote(self, e):
        self.wrote[e.account][e.mid] = e.t

    def _taken(self, e):
        self.taken[e.mid] = e.t

    def _came(self, e):
        for mid in e.mids:
            self.devices[e.dev].came.setdefault(mid, e.t)

    def _rang(self, e):
        self.devices[e.dev].rings.append(e)

    def _unrung(self, e):
        self.refused += 1

    # ---- the end

    def close(self):
        slowest = max((t - wrote[mid] for wrote in self.wrote.values()
                       for mid, t in self.taken.items() if mid in wrote), default=0.0)
        owners = {}
        for name, d in self.devices.items():
            for e in d.rings:
                if owners.setdefault(e.id, name) != name:
                    self.bad("mixed", f"{e.id} came to {owners[e.id]} and to {name}")
            wrote = self.wrote[name.split("/")[0]]
            self._alerts(name, d, wrote, ON_ITS_WAY_S + 2 * slowest)
            self._sleep(name, d, wrote)
        return self

    def _alerts(self, name, d, wrote, late):
        """A new id is for a message that the last new one could not know, and a badge for
        all that waited when it was made."""
        ids, last = set(), 0.0
        for e in d.rings:
            if e.id not in ids:
                known = [mid for mid, t in wrote.items() if t < e.t]
                if len(ids) >= len(known) or not any(
                        self.taken.get(mid, e.t) > last - late for mid in known):
                    self.bad("anew", f"{name} was woken by {e.id}, its {len(ids) + 1}th "
                             f"alert, at {e.t:.1f}: {len(known)} messages, and none new "
                             f"since the last alert at {last:.1f}")
                ids.add(e.id)
                last = e.t
            sure = sum(1 for mid in wrote if d.came.get(mid, e.t) >= e.t and
                       self.taken.get(mid, e.t) < e.t - late)
            if e.badge < sure:
                self.bad("badge", f"{name} was told of {e.badge} messages at {e.t:.1f}, "
                         f"and had not fetched {sure}")

    def _sleep(self, name, d, wrote):
        times = [e.t for e in d.rings]
        for mid, t in wrote.items():
            i = bisect.bisect_left(times, t)
            woken, came = times[i] if i < len(times) else None, d.came.get(mid)
            if mid not in self.taken or (came and (not woken or came < woken)):
                continue
            if woken:
                self.delays.append(max(0.0, woken - self.taken[mid]))
            else:
                self.bad("asleep", f"{name}: {mid}, taken at {self.taken[mid]:.1f}, last "
                         f"woken at {times[-1] if times else 0:.1f}")

    def figures(self):
        rings = sum(len(d.rings) for d in self.devices.values())
        repeats = rings - sum(len({e.id for e in d.rings}) for d in self.devices.values())
        unheard = sum(e.answer != 201 for d in self.devices.values() for e in d.rings)
        return {"devices": len(self.devices), "messages": len(self.taken), "rings": rings,
                "repeats": repeats, "unheard": unheard, "refused": self.refused,
                "delay_s": spread(self.delays),
                **{name: len(self.found[name]) for name in LISTS}}
