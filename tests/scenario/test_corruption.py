"""Rot on the disk: it is found, named and never cut, other shards and other nodes go
on, and the right bytes put back make everything whole."""

import asyncio
import json
import re
import subprocess
import urllib.error
import urllib.request

import pytest

from lib.checked import BUILD, WAIT_S
from lib.device import people
from lib.server import AdminError, Cluster, Node, until

COUNT = 60


def run(coroutine):
    return asyncio.run(asyncio.wait_for(coroutine, 3 * WAIT_S))


def flip(path, at):
    data = bytearray(path.read_bytes())
    data[at] ^= 0x10
    path.write_bytes(data)


def readyz(node):
    try:
        with urllib.request.urlopen(f"http://{node.address}/readyz",
                                    timeout=20) as answer:
            return answer.status
    except urllib.error.HTTPError as e:
        assert json.loads(e.read())["type"] == "/problems/no-leader"
        return e.code


async def say(node, a, b, texts):
    await a.connect(node.address)
    for text in texts:
        await a.send(b.account, text)
    await a.close()


def texts(n=COUNT, start=0):
    return [b"message %04d " % i + b"." * 300 for i in range(start, start + n)]


async def all_there(node, b, want):
    b.cursor = None
    b.inbox.clear()
    await b.connect(node.address, recv=False)
    await b.wait_inbox(len(want))
    assert b.bodies() == want
    await b.close()


@pytest.fixture
def talked(folder):
    """A running node and two people who talked."""
    node = Node(folder / "data", ["shards.count=2"]).start()
    (a,), (b,) = people(node, 2)
    run(say(node, a, b, texts()))
    node.people = (a, b)
    yield node
    node.kill()


def faulty_shards(node):
    return [s for s in node.admin("shards")["shards"] if s["faulty"]]


def expect_faulty(node, *words):
    """Starts the node and looks at what it says; returns the faulty shards."""
    node.start(wait=False)
    line = node.process.wait_line("event=shard_faulty.*").group(0)
    for word in words:
        assert word in line
    bad = faulty_shards(node)
    assert bad and all(s["reason"] for s in bad)
    assert not node.admin("status")["ready"] and readyz(node) == 503
    assert node.admin("status")["faulty"] == len(bad)
    return bad


def test_a_damaged_middle_of_the_journal(talked):
    node = talked
    a, b = node.people
    shard = node.admin("account", account=f"{b.account:016x}")["shard"]
    node.kill()
    journal = node.data / "journal" / "00000000.jnl"
    good = journal.read_bytes()
    at = good.index(b"message 0020 ")
    end = good.index(b"message %04d " % (COUNT - 1))
    flip(journal, at)
    bad = journal.read_bytes()
    shards = expect_faulty(node)
    assert shard in [s["shard"] for s in shards]
    node.stop()
    assert journal.read_bytes()[:end + 300] == bad[:end + 300]
    # Another start says the same.
    expect_faulty(node)
    node.kill()
    # The right bytes, from a copy of the disk, say; not all of that copy: the sound
    # shard has gone on since, and remembers it.
    flip(journal, at)
    assert journal.read_bytes()[:end + 300] == good[:end + 300]
    node.start()
    run(all_there(node, b, texts()))
    node.stop()


def test_a_damaged_segment(talked):
    node = talked
    a, b = node.people
    node.stop()  # all is in segments now
    found = [p for p in (node.data / "shards").rglob("seg/*")
             if b"message 0020 " in p.read_bytes()]
    assert len(found) == 1
    segment = found[0]
    good = segment.read_bytes()
    flip(segment, good.index(b"message 0020 "))
    bad = segment.read_bytes()
    expect_faulty(node, segment.name.split(".")[0], "corrupt at byte")
    node.stop()
    assert segment.read_bytes() == bad
    segment.write_bytes(good)
    node.start()
    run(all_there(node, b, texts()))
    node.stop()


def test_a_segment_that_is_gone(talked):
    node = talked
    a, b = node.people
    node.stop()
    segment = next(p for p in (node.data / "shards").rglob("seg/*")
                   if b"message 0020 " in p.read_bytes())
    aside = node.data / "aside"
    segment.rename(aside)
    expect_faulty(node, segment.name.split(".")[0])
    node.stop()
    aside.rename(segment)
    node.start()
    run(all_there(node, b, texts()))
    node.stop()


def test_a_tail_torn_by_a_crash_is_cut(talked):
    node = talked
    a, b = node.people
    journal = node.data / "journal" / "00000000.jnl"

    def last_group():
        """Where it begins, once it is the empty one that follows all work."""
        data = journal.read_bytes()
        at = data.rindex(b"QJG1")
        empty = int.from_bytes(data[at + 28:at + 30], "little") == 0
        return at if empty else None

    def died_behind_it():
        until(last_group, "the empty group")
        node.kill()
        at = last_group()   # something may have come in between
        if not at:
            node.start()
        return at

    at = until(died_behind_it, "a death behind it")
    data = bytearray(journal.read_bytes())
    data[at + 8:at + 40] = bytes(32)  # half of it was written
    journal.write_bytes(data)
    node.start()
    run(all_there(node, b, texts()))
    run(say(node, a, b, texts(10, COUNT)))
    node.kill()
    node.start()
    run(all_there(node, b, texts(COUNT + 10)))
    node.stop()


def test_one_damaged_replica_stops_nobody():
    with Cluster(3, shards=2,
                 settings=["gateway.send_timeout_ms=3s"]) as cluster:
        (a,), (b,) = people(cluster.nodes[1], 2)
        run(say(cluster.nodes[1], a, b, texts()))
        broken = cluster.nodes[3]
        journal = broken.data / "journal" / "00000000.jnl"
        until(lambda: b"message 0059 " in journal.read_bytes(), "it has them all")
        broken.kill()
        flip(journal, journal.read_bytes().index(b"message 0020 "))
        broken.start(wait=False)
        broken.process.wait_line("event=shard_faulty.*kind=journal")
        run(say(cluster.nodes[2], a, b, texts(COUNT, COUNT)))
        for node in (cluster.nodes[1], cluster.nodes[2]):
            assert not faulty_shards(node)
            until(lambda n=node: n.admin("status")["ready"], "ready")
            run(all_there(node, b, texts(2 * COUNT)))
        # Its gateway serves the shard all the same, from the other two, until it has
        # another replica of its own.
        run(all_there(broken, b, texts(2 * COUNT)))
        run(say(broken, a, b, texts(5, 2 * COUNT)))
        run(all_there(cluster.nodes[1], b, texts(2 * COUNT + 5)))


def rot(journal, what):
    """What may hold a promise is gone: a record, or a group with its rows."""
    data = journal.read_bytes()
    at = data.index(b"message 0020 ")
    if what == "record":
        flip(journal, at)
    else:
        # Header and first page of that record's group.
        begin = data.rindex(b"QJG1", 0, at)
        raw = bytearray(data)
        raw[begin:begin + 40] = bytes(40)
        journal.write_bytes(raw)


def votes_everywhere(cluster):
    """By their leaders, every shard has all nodes for its voters."""
    led = {}
    for node in cluster.nodes.values():
        for s in node.admin("shards")["shards"]:
            if s["role"] == "leader":
                led[s["shard"]] = {v["id"] for v in s["voters"]}
    return len(led) == 2 and all(v == set(cluster.nodes) for v in led.values())


@pytest.mark.parametrize("what", ["record", "group"])
def test_a_replica_whose_journal_forgot_is_replaced(what):
    """Founders alone: the others remove it, it comes back under another life and votes."""
    with Cluster(3, shards=2) as cluster:
        (a,), (b,) = people(cluster.nodes[1], 2)
        run(say(cluster.nodes[1], a, b, texts()))
        broken = cluster.nodes[3]
        journal = broken.data / "journal" / "00000000.jnl"
        until(lambda: b"message 0059 " in journal.read_bytes(), "it has them all")
        broken.kill()  # nothing of it is below a mark
        rot(journal, what)
        run(say(cluster.nodes[2], a, b, texts(COUNT, COUNT)))
        broken.start(wait=False)
        broken.process.wait_line("event=replica_state_lost")
        gone = broken.process.wait_line("event=replica_retired shard=([0-9]+)").group(1)
        broken.process.wait_line(f"event=replica_created shard={gone} ")
        until(lambda: broken.admin("status")["ready"] and not faulty_shards(broken),
              "ready", 60)
        until(lambda: votes_everywhere(cluster), "a voter", 60)
        # It forgot once: the damage is still in its journal, and concerns nobody.
        broken.kill()
        broken.start()
        assert not faulty_shards(broken)
        until(lambda: votes_everywhere(cluster), "a voter", 60)
        cluster.nodes[1].kill()
        run(say(broken, a, b, texts(5, 2 * COUNT)))
        run(all_there(broken, b, texts(2 * COUNT + 5)))


def zero_middle(path):
    data = bytearray(path.read_bytes())
    at = len(data) // 2
    data[at:at + 4096] = bytes(len(data[at:at + 4096]))
    path.write_bytes(data)


@pytest.mark.parametrize("what", ["segment", "segment gone", "state"])
def test_a_damaged_folder_is_repaired_from_peers(what):
    with Cluster(3, shards=2) as cluster:
        (a,), (b,) = people(cluster.nodes[1], 2)
        run(say(cluster.nodes[1], a, b, texts()))
        broken = cluster.nodes[3]
        broken.stop()  # all is in segments and rows now
        shards = broken.data / "shards"
        segment = next(p for p in shards.rglob("seg/*.seg")
                       if b"message 0020 " in p.read_bytes())
        if what == "segment":
            flip(segment, segment.read_bytes().index(b"message 0020 "))
        elif what == "segment gone":
            segment.unlink()
        else:
            zero_middle(segment.parent.parent / "state.mdb")
        # Others go on meanwhile.
        run(say(cluster.nodes[2], a, b, texts(COUNT, COUNT)))
        broken.start(wait=False)
        broken.process.wait_line("event=shard_faulty.*kind=state")
        broken.process.wait_line("event=shard_repaired")
        until(lambda: broken.admin("status")["ready"], "ready")
        assert not faulty_shards(broken)
        # What was damaged is kept.
        assert [p.name for p in (broken.data / "quarantine").iterdir()
                if p.name.startswith("000001-")]
        # The repaired one is as good as any: with one of the others gone its ack is
        # one of the two that count, and the records are its own.
        cluster.nodes[1].kill()
        run(say(broken, a, b, texts(5, 2 * COUNT)))
        run(all_there(broken, b, texts(2 * COUNT + 5)))


def compared(node, shard):
    """What a comparison finds; None where there is no leader just now."""
    try:
        return node.admin("verify", shard=shard)
    except AdminError as e:
        assert e.error in ("busy", "no-leader", "unavailable")
        return None


def all_same(node, shard):
    found = compared(node, shard)
    assert not found or not (found["differ"] or found["diverged"])
    return found and found["index"] and found["same"] == [1, 2, 3]


def told(node, *command):
    """(exit status, answer) of quipuctl --json."""
    done = subprocess.run([BUILD / "quipuctl", "-d", node.data, "--json", *command],
                          capture_output=True, text=True, timeout=WAIT_S)
    return done.returncode, json.loads(done.stdout)


def test_replicas_are_compared_and_one_is_made_anew():
    with Cluster(3, shards=2) as cluster:
        (a,), (b,) = people(cluster.nodes[1], 2)
        run(say(cluster.nodes[1], a, b, texts()))
        for node in cluster.nodes.values():
            for shard in (0, 1):
                until(lambda n=node, s=shard: all_same(n, s), "three that are equal")
        status, answer = told(cluster.nodes[2], "verify", "all")
        assert (status, answer["ok"]) == (0, True)
        assert [(s["shard"], s["same"], s["differ"], s["unreachable"], s["diverged"])
                for s in answer["shards"]] == [(i, [1, 2, 3], [], [], False)
                                               for i in (0, 1)]
        assert all(s["index"] for s in answer["shards"])
        cluster.nodes[3].kill()
        until(lambda: (compared(cluster.nodes[1], 1) or {}).get("unreachable") == [3],
              "a comparison without the third")
        status, answer = told(cluster.nodes[1], "verify", "1")
        assert (status, answer["shards"][0]["unreachable"]) == (4, [3])
        cluster.nodes[3].start()
        for node in cluster.nodes.values():
            with pytest.raises(AdminError, match="rejected"):
                node.admin("repair", shard=1, force=True)
            with pytest.raises(AdminError, match="bad-request"):
                node.admin("repair", shard=2)
        follower = cluster.nodes[3]

        def begun():
            try:
                return follower.admin("repair", shard=1)["ok"]
            except AdminError as e:
                assert e.error == "busy"    # it leads: handed over first
                return False
        until(begun, "a repair")
        follower.process.wait_line("event=shard_repaired")
        until(lambda: follower.admin("status")["ready"], "ready")
        until(lambda: all_same(follower, 1), "three that are equal")
        run(all_there(follower, b, texts()))


def is_durable(node, shard):
    s = node.admin("shards", shard=shard)["shards"][0]
    return s["durable"] and s["durable"] == s["applied"] == s["last"]


def padding(data):
    """Where a frame of a segment has some: docs/reference/disk-format.md."""
    for frame in re.finditer(b"QFR1", data):
        end = frame.start() + 152 + int.from_bytes(data[frame.start() + 20:][:4], "little")
        if end % 8:
            return end
    raise AssertionError("every frame ends at a multiple of 8")


@pytest.mark.parametrize("what", ["segment", "padding", "state"])
def test_damage_that_nobody_reads_is_found_by_the_scrubber(what):
    with Cluster(3, shards=2, settings=["checkpoint.age_s=1"]) as cluster:
        (a,), (b,) = people(cluster.nodes[1], 2)
        run(say(cluster.nodes[1], a, b, texts()))
        broken = cluster.nodes[3]
        shard = broken.admin("account", account=f"{b.account:016x}")["shard"]

        until(lambda: is_durable(broken, shard), "a checkpoint of everything")
        assert broken.admin("scrub", shard=shard)["shards"][0]["pending"]
        until(lambda: not broken.admin("scrub", shard=shard, status=True)
              ["shards"][0]["pending"], "the end of a pass")
        found = broken.admin("scrub", shard=shard, status=True)["shards"][0]
        assert found["ended_s"] and found["bytes"] and not found["corrupt"]
        status, answer = told(broken, "scrub", str(shard), "--wait")
        assert status == 0 and [s["corrupt"] for s in answer["shards"]] == [False]
        folder = broken.data / "shards" / f"{shard:04d}-1"
        if what == "state":
            path = folder / "state.mdb"
            key = b.account.to_bytes(8, "big")
            spots, at = [], path.read_bytes().find(key)
            while at >= 0:
                spots.append(at + 7)
                at = path.read_bytes().find(key, at + 1)
        else:
            path = next((folder / "seg").iterdir())
            data = path.read_bytes()
            spots = [padding(data) if what == "padding" else data.index(b"message 0020 ")]
        assert spots
        with open(path, "r+b") as f:
            for at in spots:
                f.seek(at)
                byte = f.read(1)[0]
                f.seek(at)
                f.write(bytes([byte ^ 0x10]))
        status, answer = told(broken, "scrub", "all", "--wait")
        broken.process.wait_line(f"event=scrub_corruption shard={shard}")
        assert status == 5 and answer["ok"]
        assert [s["shard"] for s in answer["shards"] if s["corrupt"]] == [shard]
        assert all(s["ended_s"] and not s["pending"] for s in answer["shards"])
        status, answer = told(broken, "doctor")
        assert [f["location"] for f in answer["findings"] if f["id"] == "scrub-corruption"] == [
            "node 3"]
        broken.process.wait_line("event=shard_repaired")
        until(lambda: broken.admin("status")["ready"], "ready")
        until(lambda: all_same(broken, shard), "three that are equal")
        run(all_there(broken, b, texts()))


def test_damage_of_what_is_no_shards_is_cured():
    """The journal's, and of files that are kept twice: a start would have to believe
    them, and a replica whose journal is damaged may have forgotten a vote."""
    with Cluster(3, shards=2) as cluster:
        (a,), (b,) = people(cluster.nodes[1], 2)
        run(say(cluster.nodes[1], a, b, texts()))
        broken = cluster.nodes[3]
        shard = broken.admin("account", account=f"{b.account:016x}")["shard"]
        until(lambda: broken.admin("shards", shard=shard)["shards"][0]["applied"] ==
              cluster.nodes[1].admin("shards", shard=shard)["shards"][0]["applied"],
              "all records")
        status, answer = told(broken, "scrub", "node", "--wait")
        assert status == 0 and not answer["node"]["corrupt"] and answer["node"]["bytes"]

        journal = next(p for p in (broken.data / "journal").iterdir()
                       if b"message 0020 " in p.read_bytes())
        metas = [broken.data / "node.meta", broken.data / "known.2"]
        spots = [(journal, journal.read_bytes().index(b"message 0020 ")),
                 *((p, 40) for p in metas)]
        whole = [p.read_bytes() for p in metas]
        for path, at in spots:
            with open(path, "r+b") as f:
                f.seek(at)
                byte = f.read(1)[0]
                f.seek(at)
                f.write(bytes([byte ^ 0x10]))
        status, answer = told(broken, "scrub", "node", "--wait")
        assert status == 5 and journal.name[:8] in answer["node"]["reason"]
        broken.process.wait_line("event=scrub_mirror_repaired file=node.meta ")
        broken.process.wait_line("event=scrub_mirror_repaired file=known ")
        broken.process.wait_line(f"event=scrub_journal_corrupt reason=.*{journal.name[:8]}")
        broken.process.wait_line("event=journal_repaired")
        assert [p.read_bytes() for p in metas] == whole
        status, answer = told(broken, "doctor")
        assert [f["location"] for f in answer["findings"] if f["id"] == "scrub-corruption"] == [
            "node 3"]
        for name in ["node.meta", "node.meta.2", "known", "known.2"]:
            (broken.data / name).unlink()
        status, answer = told(broken, "scrub", "node", "--wait")
        assert status == 5 and "missing" in answer["node"]["reason"]
        assert metas[0].read_bytes() == whole[0]
        broken.kill()
        broken.start()
        assert "journal_corrupt" not in broken.process.log and not faulty_shards(broken)
        status, answer = told(broken, "scrub", "node", "--wait")
        assert status == 0
        run(all_there(broken, b, texts()))


def test_damage_is_remembered():
    """Known of a file that no start reads, and nobody was there to repair it."""
    with Cluster(3, shards=2, settings=["checkpoint.age_s=1"]) as cluster:
        (a,), (b,) = people(cluster.nodes[1], 2)
        run(say(cluster.nodes[1], a, b, texts()))
        broken = cluster.nodes[3]
        shard = broken.admin("account", account=f"{b.account:016x}")["shard"]
        until(lambda: is_durable(broken, shard), "a checkpoint of everything")
        segment = next((broken.data / "shards" / f"{shard:04d}-1" / "seg").iterdir())
        cluster.nodes[1].kill()
        cluster.nodes[2].kill()
        with open(segment, "r+b") as f:
            f.seek(segment.read_bytes().index(b"message 0020 "))
            f.write(b"MESSAGE")
        broken.admin("scrub", shard=shard)
        broken.process.wait_line(f"event=shard_faulty shard={shard}")
        until((broken.data / "replicas.meta.2").exists, "a note of it")
        broken.kill()
        broken.start(wait=False)
        broken.process.wait_line(f"event=shard_faulty shard={shard} .*before the last restart")
        cluster.nodes[1].start(wait=False)
        cluster.nodes[2].start(wait=False)
        broken.process.wait_line("event=shard_repaired")
        until(lambda: broken.admin("status")["ready"], "ready")
        # Its new folder is believed.
        broken.kill()
        broken.start()
        assert not faulty_shards(broken)
        run(all_there(broken, b, texts()))
