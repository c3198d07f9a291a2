"""Tests the linearizability checker (tests/torture/linearizability.py) on the recorded histories
in tests/golden/linear, and compares it with a brute-force checker on random histories."""

import itertools
import random

import pytest

from support.testenv import ROOT
from torture import history, linearizability
from torture.linearizability import Account, Call, Search, Verdict

GOLDEN = sorted((ROOT / "tests" / "golden" / "linear").glob("*.history"))


def verdict_of(path):
    calls = linearizability.LinearizabilityChecker()
    for line in path.read_text().splitlines():
        calls.observe(history.Event(*history.json.loads(line)))
    (verdict,) = calls.check()
    return verdict


@pytest.mark.parametrize("path", GOLDEN, ids=lambda p: p.stem)
def test_golden_history_gets_expected_verdict(path):
    verdict = verdict_of(path)
    assert verdict.result == (Verdict.LINEARIZABLE if path.stem.startswith("good-")
                              else Verdict.NOT_LINEARIZABLE), verdict.text()


def test_violation_report_is_minimal():
    """The report contains only the calls whose responses contradict each other."""
    verdict = verdict_of(ROOT / "tests/golden/linear/bad-stale-read-after-an-ack.history")
    assert [str(c).split("] ")[1] for c in verdict.conflict] == [
        "cursor 1 3: ok", "read 1: [3, 2, [1]]"]
    assert "no linearization explains the response of call 8 of 8" in verdict.text()
    report = linearizability.summary([verdict])
    assert report["accounts"] == 1 and report["operations"] == 8 and len(report["bad"]) == 1


class RandomHistory:
    """A random linearizable history. Each call takes effect once between its begin and its
    end. A call with an unknown outcome takes effect at any later time, or never.

    The probability of an unknown outcome is `p_unknown_unretried` for the operations in
    UNRETRIED_OPS, and `p_unknown` for the others."""

    OPS = [("account-add", []), ("device-add", []), ("device-remove", [1]),
           ("device-remove", [2]), ("send", []), ("cursor", [1, 1]), ("cursor", [1, 2]),
           ("cursor", [2, 1]), ("read", [1]), ("read", [2]), ("look", []), ("erase", [])]
    WEIGHTS = [1, 3, 1, 1, 4, 3, 3, 2, 4, 3, 4, 0.3]

    UNRETRIED_OPS = {"account-add", "device-add", "device-remove", "erase"}

    def __init__(self, seed, calls, concurrency, p_unknown, p_unknown_unretried=0.0):
        rng = random.Random(seed)
        state, self.calls, open_calls, late = Account.INITIAL, [], [], []
        clock = itertools.count(1)
        create_first = rng.random() < 0.8

        def apply(call):
            nonlocal state
            state, responses = Account.step(state, call.op, call.argument)
            call.value = responses[0]

        while len(self.calls) < calls or open_calls:
            for call in [c for c in late if rng.random() < 0.2]:
                late.remove(call)
                apply(call)
            if len(self.calls) < calls and len(open_calls) < concurrency and \
                    rng.random() < 0.5:
                op, argument = ("account-add", []) if create_first and not self.calls else \
                    rng.choices(self.OPS, self.WEIGHTS)[0]
                call = Call(len(self.calls), next(clock), op, argument)
                self.calls.append(call)
                open_calls.append(call)
            elif open_calls:
                call = rng.choice(open_calls)
                probability = p_unknown_unretried if call.op in self.UNRETRIED_OPS else p_unknown
                if call.value is None and rng.random() < probability:
                    open_calls.remove(call)
                    late.append(call)
                elif call.value is None:
                    apply(call)
                else:
                    open_calls.remove(call)
                    call.end = next(clock)
        for call in self.calls:
            if call.unknown:
                call.value = None


def brute_force_check(calls):
    """Tries every order of the completed calls, with any subset of the unknown calls."""
    def search(state, left):
        completed = [c for c in left if not c.unknown]
        if not completed:
            return True
        first_end = min(c.end for c in completed)
        for call in left:
            if call.begin > first_end:
                continue
            new, responses = Account.step(state, call.op, call.argument)
            if (call.unknown or call.value in responses) and search(
                    new, [c for c in left if c is not call]):
                return True
        return False
    return search(Account.INITIAL, calls)


def test_accepts_random_valid_histories():
    for seed in range(150):
        calls = RandomHistory(seed, 120, 4, 0.03, 0.1).calls
        assert Search(Account, calls).run() is None, f"seed {seed}"


def test_decides_histories_with_many_unknown_calls():
    """Models a torture run: retried calls always get a response, and a third of the others
    do not. The search must stay within its budget."""
    for seed in range(60):
        calls = RandomHistory(seed, 220, 3, 0.0, 0.35).calls
        assert Verdict("a", calls).result == Verdict.LINEARIZABLE, f"seed {seed}"


def test_agrees_with_brute_force():
    """After random changes to responses, both checkers must agree. Both outcomes must occur."""
    outcomes = []
    for seed in range(1500):
        calls = RandomHistory(seed, 7, 3, 0.15, 0.15).calls
        rng = random.Random(seed)
        known = [c for c in calls if not c.unknown]
        for call in rng.sample(known, min(len(known), rng.choice((0, 1, 1, 2)))):
            others = [c.value for c in known if c.op == call.op]
            call.value = rng.choice(others + ["ok", 2, [1, [1]], [1, 1, [1]]])
        good = Search(Account, calls).run() is None
        assert good == brute_force_check(calls), f"seed {seed}"
        outcomes.append(good)
    assert 300 < sum(outcomes) < 1300


def test_detects_single_stale_read_in_long_history():
    caught = tried = 0
    for seed in range(60):
        calls = RandomHistory(seed, 80, 4, 0.05).calls
        reads = [c for c in calls if c.op == "look" and isinstance(c.value, list)]
        pairs = [(a, b) for a, b in itertools.combinations(reads, 2)
                 if a.end < b.begin and a.value[0] < b.value[0]]
        if not pairs:
            continue
        early, late = random.Random(seed).choice(pairs)
        late.value = early.value
        # The inbox only grows, so a longer inbox between the two reads proves the violation.
        between = [c for c in reads if early.end < c.begin and c.end < late.begin
                   and c.value[0] > early.value[0]]
        if not between:
            continue
        tried += 1
        caught += Search(Account, calls).run() is not None
    assert tried > 10 and caught == tried


def test_exceeded_budget_is_reported_as_undecided():
    calls = RandomHistory(1, 60, 6, 0.2).calls
    verdict = Verdict("a", calls, budget=5)
    assert verdict.result == Verdict.UNDECIDED
    assert linearizability.summary([verdict])["undecided"] == 1
