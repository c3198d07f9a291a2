"""Tests the media and push checkers of tests/torture. Each test changes one detail of a valid
history and expects the matching violation. tests/torture/history.py describes the events."""

import pytest

from torture.check_media import MediaChecker
from torture.check_push import PushChecker
from torture.history import Event

STORE = {"one": (9000, "d1"), "three": (0, "d3")}       # object name -> (size, digest)


def violations_in(checker, events, *finish_args):
    for t, (kind, *fields) in enumerate(events):
        checker.observe(Event(kind, float(t), *fields))
    return set(checker.finish(*finish_args).violations)


# ---- Media checker

UPLOADS = [
    ("create", "a", "d1", 9000), ("created", "a", "one", "d1", 9000), ("offset", "a", "one", 0),
    ("offset", "a", "one", 5000), ("offset", "a", "one", 5000), ("offset", "a", "one", 9000),
    ("completed", "a", "one"), ("download", "a", "one", "g", 5, 50, "good"),
    ("create", "a", "d2", 10), ("created", "a", "two", "d2", 10), ("offset", "a", "two", 10),
    ("completed", "a", "two"), ("delete", "a", "two"), ("deleted", "a", "two"),
    ("create", "a", "d3", 0), ("create", "a", "d4", 7), ("created", "a", "four", "d4", 7),
    ("download", "a", "one", "g", 0, 9000, "good")]


def test_valid_media_history_has_no_violations():
    # Object "three" is complete, but the response to its creation was lost.
    assert violations_in(MediaChecker(), UPLOADS, STORE) == set()


def test_lost_response_explains_an_object_that_equals_another_upload():
    second_empty_file = [
        ("create", "b", "d3", 0), ("created", "b", "five", "d3", 0), ("offset", "b", "five", 0),
        ("completed", "b", "five"), ("download", "b", "five", "g", 0, 0, "good")]
    store = {**STORE, "five": (0, "d3")}
    assert violations_in(MediaChecker(), [*UPLOADS, *second_empty_file], store) == set()


@pytest.mark.parametrize("event, name", [
    (("download", "a", "one", "g", 5, 50, "changed"), "changed"),
    (("download", "a", "one", "g", 5, 50, "404"), "lost"),
    (("offset", "a", "one", 4096), "offset_rewound"),
    (("failed", "a", "four", 404, "not-found"), "failed")])
def test_detects_bad_download_or_upload_response(event, name):
    assert violations_in(MediaChecker(), [*UPLOADS, event], STORE) == {name}


def test_detects_offset_rewound_by_a_byte():
    events = list(UPLOADS)
    events.insert(4, ("offset", "a", "one", 4999))
    assert violations_in(MediaChecker(), events, STORE) == {"offset_rewound"}


def test_detects_file_never_downloaded_in_full():
    assert violations_in(MediaChecker(), UPLOADS[:-1], STORE) == {"lost"}


@pytest.mark.parametrize("store, name", [
    ({"three": (0, "d3")}, "lost"),
    ({**STORE, "two": (10, "d2")}, "not_deleted"),
    ({**STORE, "four": (7, "d4")}, "not_deleted"),
    ({**STORE, "five": (5, "d5")}, "orphan"),
    ({**STORE, "five": (1, "d3")}, "orphan"),
    ({**STORE, "five": (0, "d3")}, "orphan"),
    ({**STORE, "five": (9000, "d1")}, "orphan")])
def test_detects_missing_or_extra_object_in_store(store, name):
    assert violations_in(MediaChecker(), UPLOADS, store) == {name}


# ---- Push checker

PUSHES = [
    ("registered", "a/1"), ("registered", "a/2"), ("sent", "a", "m1"), ("acked", "a", "m1"),
    ("dropped", "a/1", "i1", 1, 503), ("notified", "a/1", "i1", 1, 201),
    ("fetched", "a/1", 1, ["m1"]), ("notified", "a/2", "j1", 1, "disconnects"),
    ("notified", "a/2", "j1", 1, 201),      # a retry of the same alert
    ("sent", "a", "m2"), ("acked", "a", "m2"), ("notified", "a/2", "j2", 2, 201),
    ("fetched", "a/1", 2, ["m2"])]         # fetched without a notification


def test_valid_push_history_has_no_violations():
    checker = PushChecker()
    assert violations_in(checker, PUSHES) == set()
    stats = checker.stats()
    assert (stats["notifications"], stats["repeats"], stats["unconfirmed"]) == (4, 1, 1)
    assert stats["delay_s"]["max"] == 4


@pytest.mark.parametrize("without", [("notified", "a/2", "j2", 2, 201),
                                     ("fetched", "a/1", 2, ["m2"])])
def test_detects_missed_notification(without):
    assert violations_in(PushChecker(), [e for e in PUSHES if e != without]) == {"missed"}


def test_detects_redundant_alert():
    later = [("fetched", "a/2", 2, ["m1", "m2"])] * 30
    events = [*PUSHES, *later, ("notified", "a/2", "j3", 0, 201)]
    assert violations_in(PushChecker(), events) == {"redundant"}
    # Having more alerts than messages is also a violation.
    events = [*PUSHES, ("notified", "a/2", "j3", 2, 201)]
    assert violations_in(PushChecker(), events) == {"redundant"}


def test_detects_alert_id_shared_by_two_devices():
    events = [*PUSHES, ("notified", "a/1", "j2", 2, 201)]
    assert violations_in(PushChecker(), events) == {"shared_id"}


def test_detects_badge_count_that_is_too_low():
    later = [("dropped", "a/2", "j2", 2, 503)] * 30
    events = [*PUSHES, *later, ("notified", "a/2", "j2", 1, 201)]
    assert violations_in(PushChecker(), events) == {"badge"}
