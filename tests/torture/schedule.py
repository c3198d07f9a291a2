"""Chooses and injects faults from a seeded RNG, in episodes of one or two concurrent faults.
After each episode, the cluster must become ready again without intervention."""

import json
import time


class FaultLog:
    """Records each fault in faults.jsonl and in memory."""

    def __init__(self, path):
        self.file = open(path, "w", buffering=1)
        self.faults = []

    def begin(self, fault, episode):
        row = {"episode": episode, "kind": fault.kind, "detail": fault.detail,
               "nodes": [n.n for n in fault.nodes], "begin": round(time.monotonic(), 3)}
        self.faults.append(row)
        self._write("begin", row)
        return row

    def update(self, row, event, **fields):
        row.update(fields)
        self._write(event, row)

    def _write(self, event, row):
        self.file.write(json.dumps({"event": event, **row}) + "\n")


class Schedule:
    READY_TIMEOUT_S = 90.0      # for every node to be ready after an episode
    CATCH_UP_TIMEOUT_S = 180.0  # for every node to apply all committed entries

    def __init__(self, run, rng, kinds):
        self.run = run
        self.rng = rng
        self.kinds = kinds
        self.fault_log = FaultLog(run.directory / "faults.jsonl")
        self.episode = 0
        self.bag = []   # shuffled kinds of fault that have not been drawn yet

    def _next_kind(self, is_eligible):
        """Draws without replacement, so that every kind occurs in proportion to its weight."""
        for _ in range(2):
            for i, kind in enumerate(self.bag):
                if is_eligible(kind):
                    return self.bag.pop(i)
            fresh = [k for k in self.kinds for _ in range(max(1, round(k.weight)))]
            # A weight below 1 is the probability of being included in this round.
            fresh = [k for k in fresh if k.weight >= 1 or
                     self.rng.random() < k.weight] or fresh
            self.rng.shuffle(fresh)
            self.bag += fresh
        return None

    def _draw(self):
        first = self._next_kind(lambda kind: True)(self.run, self.rng)
        faults = [first]
        if not first.exclusive and not first.loses_data and self.rng.random() < 0.4:
            taken = {n.n for n in first.nodes}
            kind = self._next_kind(lambda k: not k.exclusive and not k.loses_data and
                                   k is not type(first))
            if kind:
                for _ in range(4):
                    second = kind(self.run, self.rng)
                    if not taken & {n.n for n in second.nodes}:
                        faults.append(second)
                        break
                else:
                    self.bag.insert(0, kind)
        return faults

    def run_one(self):
        run = self.run
        faults = self._draw()
        self.episode += 1
        if any(f.loses_data for f in faults):
            now = time.monotonic()
            if not run.wait_until(lambda: run.monitor.caught_up_at(now), self.CATCH_UP_TIMEOUT_S):
                run.report_violation("not caught up", run.monitor.describe_lag())
                return
        rows = []
        for i, fault in enumerate(faults):
            if i:
                run.sleep(self.rng.uniform(0.0, 1.0))
            fault.begin()
            rows.append(self.fault_log.begin(fault, self.episode))
            run.log(f"{fault.kind} {[n.n for n in fault.nodes]} {fault.detail}")
        run.sleep(self.rng.uniform(*faults[0].duration_s))
        for fault, row in zip(faults, rows):
            fault.end()
            self.fault_log.update(row, "end", end=round(time.monotonic(), 3))
        ended = time.monotonic()
        for fault in faults:
            fault.restore()
        for fault, row in zip(faults, rows):
            text = fault.verify()
            if text:
                run.report_violation(fault.kind, text)
            if fault.repair_s is not None:
                self.fault_log.update(row, "repaired", repaired=round(fault.repair_s, 3))
        if not run.wait_until(lambda: run.monitor.all_ready_since(ended), self.READY_TIMEOUT_S):
            run.report_violation("not ready", f"{[f.kind for f in faults]}: "
                                 + run.monitor.describe_lag())
        for row in rows:
            self.fault_log.update(row, "ready", ready=round(time.monotonic(), 3))
        # Do not always wait for catch-up, so that some faults hit nodes that still lag.
        if faults[0].loses_data or self.rng.random() < 0.5:
            if not run.wait_until(lambda: run.monitor.caught_up_at(ended), self.CATCH_UP_TIMEOUT_S):
                run.report_violation("not caught up", run.monitor.describe_lag())
                return
            for row in rows:
                self.fault_log.update(row, "caught_up",
                                      caught_up=round(run.monitor.caught_up_at(ended), 3))
