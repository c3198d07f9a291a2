"""Checks that the operations on each account are linearizable with respect to the Account model.

The search is Wing and Gong's algorithm in Lowe's just-in-time form. It walks through the history
in time order and keeps every possible model state, each with the calls that have taken effect
but not yet returned. When a call returns, states that cannot produce its response are discarded.
If no state remains, the history is not linearizable.

A call with an unknown outcome may take effect at any time after its invocation, or never.
These rules prune the search:

- If two calls commute, only one order is explored.
- A pending call is linearized as late as possible.
- An unknown call that would not change the state is skipped.
- Identical unknown calls take effect in invocation order.
- If two states are equal and one used a subset of the other's unknown calls, only it is kept.

Accounts are independent, so each is checked separately.
"""

import collections

FOREVER = float("inf")
BUDGET = 200_000        # maximum number of states explored per account


class Call:
    __slots__ = ("number", "begin", "end", "op", "argument", "value", "kind")

    def __init__(self, number, begin, op, argument):
        self.number = number
        self.begin = begin
        self.end = FOREVER      # until a response arrives
        self.op = op
        self.argument = argument
        self.value = None
        self.kind = None        # shared by identical calls with an unknown outcome

    @property
    def unknown(self):
        return self.end == FOREVER

    def __str__(self):
        arguments = "".join(f" {a}" for a in self.argument)
        if self.unknown:
            return f"[{self.begin:.4f} ...] {self.op}{arguments}: outcome unknown"
        return f"[{self.begin:.4f} {self.end:.4f}] {self.op}{arguments}: {self.value}"


class Account:
    """The sequential model of an account. A state is the tuple (created, erased, next device
    number, end of the inbox, ((device, cursor), ...)). The operations and their responses:

        account-add                     ok, exists
        erase                           ok, exists, not-found
        device-add                      the device number, not-found, too-many-devices
        device-remove DEVICE            ok, not-found
        send                            ok, unknown-recipient; appends to the inbox
        cursor DEVICE N                 ok, ahead, not-found, device-removed; never decreases
        read DEVICE                     [end, cursor, devices], device-removed; a REST query
        look                            [end, devices], not-found; an admin query
    """

    INITIAL = (False, False, 1, 0, ())
    DEVICES_MAX = 6
    READ_ONLY_OPS = {"read", "look"}

    @classmethod
    def step(cls, state, op, argument):
        """Returns the state after an operation, and the valid responses."""
        created, erased, number, end, devices = state
        live = created and not erased
        if op == "account-add":
            return (state, ("exists",)) if created else (
                (True, False, number, end, devices), ("ok",))
        if op == "erase":
            if not created:
                return state, ("not-found",)
            # Repeating an erase may also return ok.
            return (created, True, number, end, ()), ("ok",) if live else ("exists", "ok")
        if op == "device-add":
            if not live:
                return state, ("not-found",)
            if len(devices) == cls.DEVICES_MAX:
                return state, ("too-many-devices",)
            # The first device receives the waiting messages. Later ones start at the end.
            new = (number, end if devices else 0)
            return (created, erased, number + 1, end, devices + (new,)), (number,)
        if op == "send":
            if not live:
                return state, ("unknown-recipient",)
            return (created, erased, number, end + 1, devices), ("ok",)
        if op == "look":
            if not live:
                return state, ("not-found",)
            return state, ([end, [d for d, _ in devices]],)
        device = argument[0]
        cursor = dict(devices).get(device)
        if op == "device-remove":
            if cursor is None:
                return state, ("not-found",)
            left = tuple(d for d in devices if d[0] != device)
            return (created, erased, number, end, left), ("ok",)
        if op == "read":
            if cursor is None:
                return state, ("device-removed",)
            return state, ([end, cursor, [d for d, _ in devices]],)
        if op == "cursor":
            to = argument[1]
            if not created:
                return state, ("not-found",)
            if to > end:
                # A gateway that has seen the removal rejects it before the shard does.
                removed = cursor is None and device < number
                return state, ("ahead", "device-removed") if removed else ("ahead",)
            if cursor is None:
                return state, ("not-found" if device >= number else "device-removed",)
            moved = tuple((d, max(c, to) if d == device else c) for d, c in devices)
            return (created, erased, number, end, moved), ("ok",)
        raise ValueError(f"unknown operation {op}")


class BudgetExceeded(Exception):
    """The search explored more states than its budget allows."""


class Search:
    """Searches for a linearization of one account's calls."""

    def __init__(self, model, calls, budget=BUDGET):
        self.model = model
        self.budget = budget
        # A read without a response does not constrain the history.
        self.calls = [c for c in calls if not c.unknown or c.op not in model.READ_ONLY_OPS]
        self.pending = {}
        # (state, calls that took effect but have not returned) -> the minimal sets of
        # unknown calls with which that state is reachable.
        self.states = {(model.INITIAL, frozenset()): [frozenset()]}
        for call in calls:
            call.kind = (call.op, tuple(call.argument)) if call.unknown else None

    @staticmethod
    def _put(into, key, used):
        """Adds `used` to the sets of `key`. Returns False if a subset is already there."""
        sets = into.setdefault(key, [])
        if any(s <= used for s in sets):
            return False
        sets[:] = [s for s in sets if not used <= s]
        sets.append(used)
        return True

    def _choices(self, done, used):
        """Yields the calls that may take effect next."""
        first = {}
        for number, call in self.pending.items():
            if number in done or number in used:
                continue
            if call.kind is None:
                yield call
            elif call.kind not in first:
                first[call.kind] = call
        yield from first.values()

    def _is_redundant_order(self, last, call, new, ended):
        """Returns whether `call` commutes with the previous call, and the search explores
        them in the opposite order."""
        if last is None:
            return False
        before, other = last

        def rank(c):
            return (c is not ended, c.unknown, c.number)

        if rank(call) > rank(other):
            return False
        state, responses = self.model.step(before, call.op, call.argument)
        if not call.unknown and call.value not in responses:
            return False
        state, responses = self.model.step(state, other.op, other.argument)
        return state == new and (other.unknown or other.value in responses)

    def _linearize(self, ended):
        """Returns the states in which `ended` has taken effect with its observed response."""
        seen, after, stack = {}, {}, []
        for (state, done), sets in self.states.items():
            for used in sets:
                stack.append((state, done, used, None))
        while stack:
            # `last` is (the state before the previous call, the previous call).
            state, done, used, last = stack.pop()
            if ended.number in done:
                self._put(after, (state, done - {ended.number}), used)
                continue
            for call in self._choices(done, used):
                self.budget -= 1
                if self.budget < 0:
                    raise BudgetExceeded
                new, responses = self.model.step(state, call.op, call.argument)
                if call.unknown:
                    node = (new, done, used | {call.number})
                    useless = new == state
                else:
                    node = (new, done | {call.number}, used)
                    useless = call.value not in responses
                if useless or self._is_redundant_order(last, call, new, ended):
                    continue
                last_of = (state, call)
                if self._put(seen, (*node[:2], last_of), node[2]):
                    stack.append((*node, last_of))
        return after

    def run(self):
        """Returns the first call whose response is impossible, or None if linearizable."""
        # A call that begins at the instant when another ends is concurrent with it.
        events = sorted([(c.begin, 0, c.number, c) for c in self.calls]
                        + [(c.end, 1, c.number, c) for c in self.calls
                           if not c.unknown])
        for _, is_end, _, call in events:
            if not is_end:
                self.pending[call.number] = call
                continue
            after = self._linearize(call)
            if not after:
                return call
            del self.pending[call.number]
            self.states = after
        return None


def history_until(calls, end):
    """Returns a copy of the history as it was known at time `end`."""
    known = []
    for c in calls:
        if c.begin > end:
            continue
        copy = Call(c.number, c.begin, c.op, c.argument)
        if c.end <= end:
            copy.end, copy.value = c.end, c.value
        known.append(copy)
    return known


def _still_fails(model, calls, budget):
    try:
        return Search(model, calls, budget).run() is not None
    except BudgetExceeded:
        return False


def minimal_conflict(model, calls, budget=20_000):
    """Returns a minimal set of calls whose responses contradict each other. Each call in turn
    is given an unknown outcome, which only permits more orders, and stays so if the history
    is still not linearizable."""
    calls = history_until(calls, FOREVER)
    for call in sorted((c for c in calls if not c.unknown), key=lambda c: c.end):
        end, value = call.end, call.value
        call.end = FOREVER
        without = [c for c in calls if c is not call]
        # A read with an unknown outcome has no effect, so it can be removed.
        attempt = without if call.op in model.READ_ONLY_OPS else calls
        if _still_fails(model, attempt, budget):
            calls = attempt
        else:
            call.end, call.value = end, value
    return [c for c in calls if not c.unknown]


class Verdict:
    """The result of checking the calls of one account, whose ID is `key`."""

    LINEARIZABLE, NOT_LINEARIZABLE, UNDECIDED = "linearizable", "not linearizable", "undecided"

    def __init__(self, key, calls, budget=BUDGET, model=Account):
        self.key = key
        self.calls = calls
        self.failed_call = None
        search = Search(model, calls, budget)
        try:
            self.failed_call = search.run()
            self.result = self.NOT_LINEARIZABLE if self.failed_call else self.LINEARIZABLE
        except BudgetExceeded:
            self.result = self.UNDECIDED
        self.explored = budget - search.budget
        self.conflict = (minimal_conflict(model, history_until(calls, self.failed_call.end))
                         if self.failed_call else [])

    def text(self, max_lines=30):
        if self.result != self.NOT_LINEARIZABLE:
            return f"account {self.key}: {len(self.calls)} calls, {self.result}"
        lines = sorted(self.conflict, key=lambda c: c.begin)
        hidden = max(0, len(lines) - max_lines)
        return "\n    ".join([
            f"account {self.key}: no linearization explains the response of call "
            f"{self.failed_call.number} of {len(self.calls)}; these calls conflict"
            + (f" (with {hidden} earlier ones)" if hidden else "") + ":",
            *(f"{c.number} {c}" for c in lines[hidden:])])


class LinearizabilityChecker:
    """Groups the calls of a history by account, and checks each account."""

    def __init__(self):
        self.unanswered = {}
        self.calls_by_account = collections.defaultdict(list)

    def observe(self, e):
        if e.kind == "asked":
            call = Call(e.call, e.t, e.op, e.argument)
            self.unanswered[e.call] = call
            self.calls_by_account[e.key].append(call)
        elif e.kind == "answered":
            call = self.unanswered.pop(e.call)
            if e.outcome == "ok":
                call.end, call.value = e.t, e.value
            elif e.outcome == "fail":
                # The call certainly had no effect.
                call.kind = "void"

    def check(self, budget=BUDGET):
        for key, calls in self.calls_by_account.items():
            yield Verdict(key, [c for c in calls if c.kind != "void"], budget)


def summary(verdicts):
    """Returns the linearizability section of the run's report."""
    bad = [v for v in verdicts if v.result == Verdict.NOT_LINEARIZABLE]
    # List the smallest counterexample first.
    bad.sort(key=lambda v: (len(v.conflict), len(v.calls)))
    return {"accounts": len(verdicts), "operations": sum(len(v.calls) for v in verdicts),
            "unknown": sum(c.unknown for v in verdicts for c in v.calls),
            "undecided": sum(v.result == Verdict.UNDECIDED for v in verdicts),
            "explored": sum(v.explored for v in verdicts),
            "bad": [v.text() for v in bad]}
