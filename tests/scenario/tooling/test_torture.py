"""Tests the message checker (tests/torture/checker.py) on hand-written histories."""

import zlib

import pytest

from torture import checker
from torture.history import Event

A, B = "000000000000000a", "000000000000000b"
BODY_CRC = zlib.crc32(b"x")


class HistoryBuilder:
    """A valid history in which device A/1 sent three messages to B/1. Tests add faults to it."""

    def __init__(self):
        self.events = []
        self.clock = 0
        self.welcome(f"{B}/1", cursor=0, n=0, resumed=False, reason="new")
        for seq in (1, 2, 3):
            self.send_and_deliver(seq)

    def put(self, kind, *fields):
        self.clock += 1
        self.events.append(Event(kind, self.clock, *fields))

    def welcome(self, dev, cursor, n, resumed=True, reason=None, truncated=None):
        self.put("welcome", dev, "gateway", resumed, reason, cursor, n, truncated, 1)

    def send(self, seq, dev=f"{A}/1", to=B):
        self.put("send", dev, seq, seq - 1, f"m{seq}", to, 0, 1, BODY_CRC)

    def ack(self, seq, dev=f"{A}/1", lamport=None, offset=None, n=None):
        self.put("ack", dev, seq, f"m{seq}", lamport or 100 + seq, lamport or 100 + seq,
                 1, seq if offset is None else offset, n, False)

    def deliver(self, n, seq, dev=f"{B}/1", crc=BODY_CRC, lamport=None, flags=0):
        self.put("deliver", dev, n, A, 1, seq, f"m{seq}", lamport or 100 + seq,
                 lamport or 100 + seq, flags, 1, crc)

    def page(self, n):
        self.put("page", f"{B}/1", "gateway", n, A, 1, n, f"m{n}", 100 + n, 100 + n, 0, 1,
                 BODY_CRC)

    def send_and_deliver(self, seq):
        self.send(seq)
        self.ack(seq)
        self.deliver(seq, seq)
        self.put("recv", f"{B}/1", seq)

    def without(self, kind, **fields):
        self.events = [e for e in self.events if e.kind != kind or any(
            getattr(e, k) != v for k, v in fields.items())]
        return self

    def violations(self):
        return {k for k, n in checker.check_history(self.events).counts.items() if n}


def test_valid_history_has_no_violations():
    assert HistoryBuilder().violations() == set()


def test_detects_acked_message_that_is_never_delivered():
    history = HistoryBuilder().without("deliver", n=3).without("recv", cursor=3)
    assert history.violations() == {"lost"}


def test_detects_delivered_message_missing_from_final_scan():
    history = HistoryBuilder()
    for n in (1, 2):
        history.page(n)
    history.put("scanned", f"{B}/1", "gateway", 1, 2)
    counts = checker.check_history(history.events, expect_scans=True).counts
    assert {k for k, n in counts.items() if n} == {"lost"}
    history.page(1), history.page(2), history.page(3)
    history.put("scanned", f"{B}/1", "gateway", 1, 3)
    assert not +checker.check_history(history.events, expect_scans=True).counts
    # Without any final scan, all three messages count as lost.
    assert checker.check_history(HistoryBuilder().events, expect_scans=True).counts["lost"] == 3


def test_detects_inbox_that_shrinks():
    history = HistoryBuilder()
    history.welcome(f"{B}/1", None, 2)
    assert history.violations() == {"lost"}


def test_detects_device_ahead_of_server():
    history = HistoryBuilder()
    history.welcome(f"{B}/1", None, 3, resumed=False, reason="ahead")
    assert history.violations() == {"stuck"}


def test_detects_lost_sender_copy():
    history = HistoryBuilder()
    history.send(4)
    history.ack(4, n=1)
    history.deliver(4, 4)
    assert history.violations() == {"lost"}
    history.deliver(1, 4, dev=f"{A}/2", flags=1)
    assert history.violations() == set()


def test_detects_duplicated_message():
    history = HistoryBuilder()
    history.deliver(4, 3)
    assert "duplicated" in history.violations()


def test_detects_reordered_messages():
    history = HistoryBuilder()
    for seq in (4, 5):
        history.send(seq)
        history.ack(seq)
    history.deliver(4, 5)
    history.deliver(5, 4)
    assert history.violations() == {"reordered"}


def test_detects_gap_unless_truncation_is_reported():
    history = HistoryBuilder()
    history.send(5)
    history.ack(5)
    history.deliver(5, 5)
    assert history.violations() == {"gap"}
    # The gap is allowed once the server reports the truncation.
    history.welcome(f"{B}/1", None, 5, truncated=5)
    assert history.violations() == set()


def test_detects_gap_in_inbox_scan():
    history = HistoryBuilder()
    for n in (1, 3):
        history.page(n)
    history.put("scanned", f"{B}/1", "gateway", 1, 3)
    assert history.violations() == {"gap"}


@pytest.mark.parametrize("change", [
    {"crc": 1}, {"lamport": 200}, {"seq": 2}])
def test_detects_changed_record(change):
    history = HistoryBuilder()
    history.deliver(**({"n": 3, "seq": 3} | change))
    assert "changed" in history.violations()


def test_detects_log_offset_assigned_twice():
    history = HistoryBuilder()
    history.send(4)
    history.ack(4, offset=3)
    history.deliver(4, 4)
    assert history.violations() == {"changed"}


def test_detects_message_that_was_never_sent():
    history = HistoryBuilder().without("send", seq=3).without("ack", seq=3)
    assert "unexpected" in history.violations()


def test_detects_delivery_of_rejected_message():
    history = HistoryBuilder()
    history.send(4)
    history.put("rejected", f"{A}/1", 4, "m4", "unknown-recipient")
    assert history.violations() == set()
    history.deliver(4, 4)
    assert history.violations() == {"unexpected"}


def test_detects_rejection_of_valid_message():
    history = HistoryBuilder()
    history.send(4)
    history.put("rejected", f"{A}/1", 4, "m4", "settled")
    assert history.violations() == {"rejected"}


def test_detects_lamport_timestamp_that_does_not_advance():
    history = HistoryBuilder()
    history.send(4)
    history.ack(4, lamport=103)   # the ack of the third message already had 103
    history.deliver(4, 4, lamport=103)
    assert history.violations() == {"causality"}


@pytest.mark.parametrize("kept", [[2, 1], [4]])
def test_detects_server_cursor_that_decreases_or_is_ahead(kept):
    history = HistoryBuilder()
    for cursor in kept:
        history.welcome(f"{B}/1", cursor, 3)
    assert history.violations() == {"cursor"}
