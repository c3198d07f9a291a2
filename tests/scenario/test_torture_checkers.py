"""The judges of files and of wake-ups (tests/torture) see what they are there for: sound
histories that are broken in one place each."""

import sys

import pytest

from lib.checked import ROOT

sys.path.insert(0, str(ROOT / "tests" / "torture"))

from check_media import Files  # noqa: E402
from history import Event  # noqa: E402
from check_push import Wakes  # noqa: E402

STORE = {"one": (9000, "d1"), "three": (0, "d3")}


def judged(judge, events, *close):
    for t, (kind, *fields) in enumerate(events):
        judge.take(Event(kind, float(t), *fields))
    return set(judge.close(*close).found)


# ---- files -------------------------------------------------------------------------------

FILES = [
    ("offer", "a", "d1", 9000), ("made", "a", "one", "d1", 9000), ("told", "a", "one", 0),
    ("told", "a", "one", 5000), ("told", "a", "one", 4096), ("told", "a", "one", 9000),
    ("final", "a", "one"), ("got", "a", "one", "g", 5, 50, "good"),
    ("offer", "a", "d2", 10), ("made", "a", "two", "d2", 10), ("told", "a", "two", 10),
    ("final", "a", "two"), ("dropping", "a", "two"), ("dropped", "a", "two"),
    ("offer", "a", "d3", 0), ("offer", "a", "d4", 7), ("made", "a", "four", "d4", 7),
    ("got", "a", "one", "g", 0, 9000, "good")]


def test_sound_files():
    # "three" is whole, and its owner never had the answer.
    assert judged(Files(), FILES, STORE) == set()


@pytest.mark.parametrize("more, name", [
    (("got", "a", "one", "g", 5, 50, "changed"), "changed"),
    (("got", "a", "one", "g", 5, 50, "404"), "lost"),
    (("told", "a", "one", 4096), "forgot"),
    (("spoilt", "a", "four", 404, "not-found"), "spoilt")])
def test_files_that_are_not_as_they_were(more, name):
    assert judged(Files(), [*FILES, more], STORE) == {name}


def test_an_offset_that_was_taken_back():
    events = [e for e in FILES if e != ("told", "a", "one", 4096)]
    events.insert(4, ("told", "a", "one", 900))
    assert judged(Files(), events, STORE) == {"forgot"}


def test_a_file_that_nobody_could_read_in_the_end():
    assert judged(Files(), FILES[:-1], STORE) == {"lost"}


@pytest.mark.parametrize("store, name", [
    ({"three": (0, "d3")}, "lost"),
    ({**STORE, "two": (10, "d2")}, "undead"),
    ({**STORE, "four": (7, "d4")}, "undead"),
    ({**STORE, "five": (5, "d5")}, "orphan"),
    ({**STORE, "five": (1, "d3")}, "orphan"),
    ({**STORE, "five": (9000, "d1")}, "orphan")])
def test_what_lies_in_the_folder(store, name):
    assert judged(Files(), FILES, store) == {name}


# ---- wake-ups ------------------------------------------------------------------------------

WAKES = [
    ("slept", "a/1"), ("slept", "a/2"), ("wrote", "a", "m1"), ("taken", "a", "m1"),
    ("unrung", "a/1", "i1", 1, 503), ("rang", "a/1", "i1", 1, 201),
    ("came", "a/1", 1, ["m1"]), ("rang", "a/2", "j1", 1, "breaks off"),
    ("rang", "a/2", "j1", 1, 201),      # the same alert again
    ("wrote", "a", "m2"), ("taken", "a", "m2"), ("rang", "a/2", "j2", 2, 201),
    ("came", "a/1", 2, ["m2"])]         # by itself


def test_sound_sleep():
    judge = Wakes()
    assert judged(judge, WAKES) == set()
    figures = judge.figures()
    assert (figures["rings"], figures["repeats"], figures["unheard"]) == (4, 1, 1)
    assert figures["delay_s"]["max"] == 4


@pytest.mark.parametrize("without", [("rang", "a/2", "j2", 2, 201),
                                     ("came", "a/1", 2, ["m2"])])
def test_a_device_that_sleeps_on(without):
    assert judged(Wakes(), [e for e in WAKES if e != without]) == {"asleep"}


def test_an_alert_for_nothing_new():
    later = [("came", "a/2", 2, ["m1", "m2"])] * 30
    assert judged(Wakes(), [*WAKES, *later, ("rang", "a/2", "j3", 0, 201)]) == {"anew"}
    # Or as many alerts as there are messages, and one more.
    assert judged(Wakes(), [*WAKES, ("rang", "a/2", "j3", 2, 201)]) == {"anew"}


def test_an_id_of_two_devices():
    assert judged(Wakes(), [*WAKES, ("rang", "a/1", "j2", 2, 201)]) == {"mixed"}


def test_a_badge_that_forgets_messages():
    later = [("unrung", "a/2", "j2", 2, 503)] * 30
    assert judged(Wakes(), [*WAKES, *later, ("rang", "a/2", "j2", 1, 201)]) == {"badge"}
