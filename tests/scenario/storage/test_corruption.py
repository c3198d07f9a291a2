"""Tests detection and repair of on-disk corruption, by modifying the files of real nodes.

Corrupt data must be reported and never truncated, and other shards and nodes must keep working.
A single node recovers when the original bytes are restored; a cluster repairs from its peers.
"""

import json
import re
import subprocess

import pytest

from support.api.device import new_accounts
from support.server import AdminError, Cluster, Node
from support.testenv import BUILD, WAIT_S
from support.waiting import run, until

COUNT = 60


def flip(path, offset):
    data = bytearray(path.read_bytes())
    data[offset] ^= 0x10
    path.write_bytes(data)


async def send_all(node, a, b, texts):
    await a.connect(node.address)
    for text in texts:
        await a.send(b.account, text)
    await a.close()


def texts(n=COUNT, start=0):
    return [b"message %04d " % i + b"." * 300 for i in range(start, start + n)]


async def assert_inbox(node, b, want):
    b.cursor = None
    b.inbox.clear()
    await b.connect(node.address, recv=False)
    await b.wait_inbox(len(want))
    assert b.bodies() == want
    await b.close()


@pytest.fixture
def populated_node(work_dir):
    """A running node on which one account has sent COUNT messages to another."""
    node = Node(work_dir / "data", ["shards.count=2"]).start()
    (a,), (b,) = new_accounts(node, 2)
    run(send_all(node, a, b, texts()))
    node.accounts = (a, b)
    yield node
    node.kill()


def faulty_shards(node):
    return [s for s in node.admin("shards")["shards"] if s["faulty"]]


def expect_faulty(node, *words):
    """Starts the node, checks that it reports faulty shards, and returns them."""
    node.start(wait=False)
    line = node.process.wait_line("event=shard_faulty.*").group(0)
    for word in words:
        assert word in line
    bad = faulty_shards(node)
    assert bad and all(s["reason"] for s in bad)
    assert node.admin("status")["faulty"] == len(bad)
    return bad


def test_corruption_inside_the_journal_is_reported_and_not_truncated(populated_node):
    node = populated_node
    a, b = node.accounts
    shard = node.admin("account", account=f"{b.account:016x}")["shard"]
    node.kill()
    journal = node.data / "journal" / "00000000.jnl"
    good = journal.read_bytes()
    offset = good.index(b"message 0020 ")
    end = good.index(b"message %04d " % (COUNT - 1))
    flip(journal, offset)
    bad = journal.read_bytes()
    shards = expect_faulty(node)
    assert shard in [s["shard"] for s in shards]
    node.stop()
    assert journal.read_bytes()[:end + 300] == bad[:end + 300]
    # A second start reports the same fault.
    expect_faulty(node)
    node.kill()
    # Restore only the corrupt byte. Restoring the whole file would discard what the healthy
    # shard has written since.
    flip(journal, offset)
    assert journal.read_bytes()[:end + 300] == good[:end + 300]
    node.start()
    run(assert_inbox(node, b, texts()))
    node.stop()


def test_corrupt_segment_makes_the_shard_faulty(populated_node):
    node = populated_node
    a, b = node.accounts
    node.stop()  # a clean stop checkpoints everything into segments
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
    run(assert_inbox(node, b, texts()))
    node.stop()


def test_missing_segment_makes_the_shard_faulty(populated_node):
    node = populated_node
    a, b = node.accounts
    node.stop()
    segment = next(p for p in (node.data / "shards").rglob("seg/*")
                   if b"message 0020 " in p.read_bytes())
    aside = node.data / "aside"
    segment.rename(aside)
    expect_faulty(node, segment.name.split(".")[0])
    node.stop()
    aside.rename(segment)
    node.start()
    run(assert_inbox(node, b, texts()))
    node.stop()


def test_torn_journal_tail_is_truncated(populated_node):
    node = populated_node
    a, b = node.accounts
    journal = node.data / "journal" / "00000000.jnl"

    def last_batch():
        """Returns the offset of the last commit batch if it is the empty one written on idle."""
        data = journal.read_bytes()
        offset = data.rindex(b"QJG1")
        empty = int.from_bytes(data[offset + 28:offset + 30], "little") == 0
        return offset if empty else None

    def kill_after_empty_batch():
        until(last_batch, "the empty commit batch")
        node.kill()
        offset = last_batch()   # another batch may have been written before the kill
        if not offset:
            node.start()
        return offset

    offset = until(kill_after_empty_batch, "a kill right after the empty commit batch")
    data = bytearray(journal.read_bytes())
    data[offset + 8:offset + 40] = bytes(32)  # simulate a torn write
    journal.write_bytes(data)
    node.start()
    run(assert_inbox(node, b, texts()))
    run(send_all(node, a, b, texts(10, COUNT)))
    node.kill()
    node.start()
    run(assert_inbox(node, b, texts(COUNT + 10)))
    node.stop()


def test_cluster_keeps_serving_with_one_corrupt_replica():
    with Cluster(3, shards=2,
                 settings=["gateway.send_timeout=3s"]) as cluster:
        (a,), (b,) = new_accounts(cluster.nodes[1], 2)
        run(send_all(cluster.nodes[1], a, b, texts()))
        broken = cluster.nodes[3]
        journal = broken.data / "journal" / "00000000.jnl"
        until(lambda: b"message 0059 " in journal.read_bytes(), "replication to node 3")
        broken.kill()
        flip(journal, journal.read_bytes().index(b"message 0020 "))
        broken.start(wait=False)
        broken.process.wait_line("event=shard_faulty.*kind=journal")
        run(send_all(cluster.nodes[2], a, b, texts(COUNT, COUNT)))
        for node in (cluster.nodes[1], cluster.nodes[2]):
            assert not faulty_shards(node)
            until(lambda n=node: n.admin("status")["ready"], "ready")
            run(assert_inbox(node, b, texts(2 * COUNT)))
        # The broken node's gateway still serves the shard, through the other two replicas.
        run(assert_inbox(broken, b, texts(2 * COUNT)))
        run(send_all(broken, a, b, texts(5, 2 * COUNT)))
        run(assert_inbox(cluster.nodes[1], b, texts(2 * COUNT + 5)))


def corrupt_journal(journal, target):
    """Destroys durable Raft state: one record, or the header of its commit batch."""
    data = journal.read_bytes()
    offset = data.index(b"message 0020 ")
    if target == "record":
        flip(journal, offset)
    else:
        # Zero the header of the commit batch that contains the record.
        begin = data.rindex(b"QJG1", 0, offset)
        raw = bytearray(data)
        raw[begin:begin + 40] = bytes(40)
        journal.write_bytes(raw)


def all_nodes_vote(cluster):
    """Returns whether each shard's leader lists all nodes as voters."""
    led = {}
    for node in cluster.nodes.values():
        for s in node.admin("shards")["shards"]:
            if s["role"] == "leader":
                led[s["shard"]] = {v["id"] for v in s["voters"]}
    return len(led) == 2 and all(v == set(cluster.nodes) for v in led.values())


@pytest.mark.parametrize("target", ["record", "batch"])
def test_replica_that_lost_raft_state_is_replaced(target):
    """Without spare nodes, the replica is removed and re-added with a new replica ID."""
    with Cluster(3, shards=2) as cluster:
        (a,), (b,) = new_accounts(cluster.nodes[1], 2)
        run(send_all(cluster.nodes[1], a, b, texts()))
        broken = cluster.nodes[3]
        journal = broken.data / "journal" / "00000000.jnl"
        until(lambda: b"message 0059 " in journal.read_bytes(), "replication to node 3")
        broken.kill()  # none of the entries has been checkpointed
        corrupt_journal(journal, target)
        run(send_all(cluster.nodes[2], a, b, texts(COUNT, COUNT)))
        broken.start(wait=False)
        broken.process.wait_line("event=replica_state_lost")
        retired = broken.process.wait_line("event=replica_retired shard=([0-9]+)").group(1)
        broken.process.wait_line(f"event=replica_created shard={retired} ")
        until(lambda: broken.admin("status")["ready"] and not faulty_shards(broken),
              "ready", 60)
        until(lambda: all_nodes_vote(cluster), "a voter", 60)
        # The corrupt bytes remain in the journal, but no replica depends on them any more.
        broken.kill()
        broken.start()
        assert not faulty_shards(broken)
        until(lambda: all_nodes_vote(cluster), "a voter", 60)
        cluster.nodes[1].kill()
        run(send_all(broken, a, b, texts(5, 2 * COUNT)))
        run(assert_inbox(broken, b, texts(2 * COUNT + 5)))


def zero_middle(path):
    data = bytearray(path.read_bytes())
    offset = len(data) // 2
    data[offset:offset + 4096] = bytes(len(data[offset:offset + 4096]))
    path.write_bytes(data)


@pytest.mark.parametrize("target", ["segment", "segment gone", "state"])
def test_corrupt_replica_is_repaired_from_peers(target):
    with Cluster(3, shards=2) as cluster:
        (a,), (b,) = new_accounts(cluster.nodes[1], 2)
        run(send_all(cluster.nodes[1], a, b, texts()))
        broken = cluster.nodes[3]
        broken.stop()  # a clean stop checkpoints everything into segments and rows
        shards = broken.data / "shards"
        segment = next(p for p in shards.rglob("seg/*.seg")
                       if b"message 0020 " in p.read_bytes())
        if target == "segment":
            flip(segment, segment.read_bytes().index(b"message 0020 "))
        elif target == "segment gone":
            segment.unlink()
        else:
            zero_middle(segment.parent.parent / "state.mdb")
        # The other nodes keep accepting writes.
        run(send_all(cluster.nodes[2], a, b, texts(COUNT, COUNT)))
        broken.start(wait=False)
        broken.process.wait_line("event=shard_faulty.*kind=state")
        broken.process.wait_line("event=shard_repaired")
        until(lambda: broken.admin("status")["ready"], "ready")
        assert not faulty_shards(broken)
        # The corrupt directory is kept in quarantine.
        assert [p.name for p in (broken.data / "quarantine").iterdir()
                if p.name.startswith("000001-")]
        # With another node down, the repaired replica is needed for the quorum.
        cluster.nodes[1].kill()
        run(send_all(broken, a, b, texts(5, 2 * COUNT)))
        run(assert_inbox(broken, b, texts(2 * COUNT + 5)))


def check_consistency(node, shard):
    """Runs a consistency check. Returns None if the shard has no leader at the moment."""
    try:
        return node.admin("verify", shard=shard)
    except AdminError as e:
        assert e.error in ("busy", "no-leader", "unavailable")
        return None


def all_same(node, shard):
    found = check_consistency(node, shard)
    assert not found or not (found["differ"] or found["diverged"])
    return found and found["index"] and found["same"] == [1, 2, 3]


def ctl_json(node, *command):
    """Runs quipuctl --json and returns (exit status, parsed output)."""
    result = subprocess.run([BUILD / "quipuctl", "-d", node.data, "--json", *command],
                            capture_output=True, text=True, timeout=WAIT_S)
    return result.returncode, json.loads(result.stdout)


def test_consistency_check_and_manual_repair():
    with Cluster(3, shards=2) as cluster:
        (a,), (b,) = new_accounts(cluster.nodes[1], 2)
        run(send_all(cluster.nodes[1], a, b, texts()))
        for node in cluster.nodes.values():
            for shard in (0, 1):
                until(lambda n=node, s=shard: all_same(n, s), "three equal replicas")
        status, response = ctl_json(cluster.nodes[2], "shard", "verify", "all")
        assert (status, response["ok"]) == (0, True)
        assert [(s["shard"], s["same"], s["differ"], s["unreachable"], s["diverged"])
                for s in response["shards"]] == [(i, [1, 2, 3], [], [], False)
                                                 for i in (0, 1)]
        assert all(s["index"] for s in response["shards"])
        cluster.nodes[3].kill()
        until(lambda: (check_consistency(cluster.nodes[1], 1) or {}).get("unreachable") == [3],
              "a consistency check without node 3")
        status, response = ctl_json(cluster.nodes[1], "shard", "verify", "1")
        assert (status, response["shards"][0]["unreachable"]) == (4, [3])
        cluster.nodes[3].start()
        for node in cluster.nodes.values():
            with pytest.raises(AdminError, match="rejected"):
                node.admin("repair", shard=1, force=True)
            with pytest.raises(AdminError, match="bad-request"):
                node.admin("repair", shard=2)
        follower = cluster.nodes[3]

        def start_repair():
            try:
                return follower.admin("repair", shard=1)["ok"]
            except AdminError as e:
                assert e.error == "busy"    # it is the leader and transfers leadership first
                return False
        until(start_repair, "a repair")
        follower.process.wait_line("event=shard_repaired")
        until(lambda: follower.admin("status")["ready"], "ready")
        until(lambda: all_same(follower, 1), "three equal replicas")
        run(assert_inbox(follower, b, texts()))


def is_durable(node, shard):
    s = node.admin("shards", shard=shard)["shards"][0]
    return s["durable"] and s["durable"] == s["applied"] == s["last"]


def padding(data):
    """Returns the offset of a padding byte in a segment (docs/reference/disk-format.md)."""
    for frame in re.finditer(b"QFR1", data):
        end = frame.start() + 152 + int.from_bytes(data[frame.start() + 20:][:4], "little")
        if end % 8:
            return end
    raise AssertionError("every frame ends at a multiple of 8")


@pytest.mark.parametrize("target", ["segment", "padding", "state"])
def test_scrubber_finds_latent_corruption(target):
    with Cluster(3, shards=2, settings=["checkpoint.age=1s"]) as cluster:
        (a,), (b,) = new_accounts(cluster.nodes[1], 2)
        run(send_all(cluster.nodes[1], a, b, texts()))
        broken = cluster.nodes[3]
        shard = broken.admin("account", account=f"{b.account:016x}")["shard"]

        until(lambda: is_durable(broken, shard), "a checkpoint of everything")
        assert broken.admin("scrub", shard=shard)["shards"][0]["pending"]
        until(lambda: not broken.admin("scrub", shard=shard, status=True)
              ["shards"][0]["pending"], "the end of a pass")
        found = broken.admin("scrub", shard=shard, status=True)["shards"][0]
        assert found["ended_s"] and found["bytes"] and not found["corrupt"]
        status, response = ctl_json(broken, "scrub", str(shard), "--wait")
        assert status == 0 and [s["corrupt"] for s in response["shards"]] == [False]
        replica_dir = broken.data / "shards" / f"{shard:04d}-1"
        if target == "state":
            path = replica_dir / "state.mdb"
            key = b.account.to_bytes(8, "big")
            positions, offset = [], path.read_bytes().find(key)
            while offset >= 0:
                positions.append(offset + 7)
                offset = path.read_bytes().find(key, offset + 1)
        else:
            path = next((replica_dir / "seg").iterdir())
            data = path.read_bytes()
            positions = [padding(data) if target == "padding" else data.index(b"message 0020 ")]
        assert positions
        with open(path, "r+b") as f:
            for offset in positions:
                f.seek(offset)
                byte = f.read(1)[0]
                f.seek(offset)
                f.write(bytes([byte ^ 0x10]))
        status, response = ctl_json(broken, "scrub", "all", "--wait")
        broken.process.wait_line(f"event=scrub_corruption shard={shard}")
        assert status == 5 and response["ok"]
        assert [s["shard"] for s in response["shards"] if s["corrupt"]] == [shard]
        assert all(s["ended_s"] and not s["pending"] for s in response["shards"])
        status, response = ctl_json(broken, "doctor")
        assert [f["location"] for f in response["findings"] if f["id"] == "scrub-corruption"] == [
            "node 3"]
        broken.process.wait_line("event=shard_repaired")
        until(lambda: broken.admin("status")["ready"], "ready")
        until(lambda: all_same(broken, shard), "three equal replicas")
        run(assert_inbox(broken, b, texts()))


def test_scrubber_repairs_node_level_files():
    """The scrubber repairs the journal and the mirrored files while the node is running.

    The next start depends on them, and a corrupt journal could make a replica forget a vote.
    """
    with Cluster(3, shards=2) as cluster:
        (a,), (b,) = new_accounts(cluster.nodes[1], 2)
        run(send_all(cluster.nodes[1], a, b, texts()))
        broken = cluster.nodes[3]
        shard = broken.admin("account", account=f"{b.account:016x}")["shard"]
        until(lambda: broken.admin("shards", shard=shard)["shards"][0]["applied"] ==
              cluster.nodes[1].admin("shards", shard=shard)["shards"][0]["applied"],
              "all records")
        status, response = ctl_json(broken, "scrub", "node", "--wait")
        assert status == 0 and not response["node"]["corrupt"] and response["node"]["bytes"]

        journal = next(p for p in (broken.data / "journal").iterdir()
                       if b"message 0020 " in p.read_bytes())
        metas = [broken.data / "node.meta", broken.data / "peers.meta.2"]
        positions = [(journal, journal.read_bytes().index(b"message 0020 ")),
                     *((p, 40) for p in metas)]
        originals = [p.read_bytes() for p in metas]
        for path, offset in positions:
            with open(path, "r+b") as f:
                f.seek(offset)
                byte = f.read(1)[0]
                f.seek(offset)
                f.write(bytes([byte ^ 0x10]))
        status, response = ctl_json(broken, "scrub", "node", "--wait")
        assert status == 5 and journal.name[:8] in response["node"]["reason"]
        broken.process.wait_line("event=scrub_mirror_repaired file=node.meta ")
        broken.process.wait_line("event=scrub_mirror_repaired file=peers.meta ")
        broken.process.wait_line(f"event=scrub_journal_corrupt reason=.*{journal.name[:8]}")
        broken.process.wait_line("event=journal_repaired")
        assert [p.read_bytes() for p in metas] == originals
        status, response = ctl_json(broken, "doctor")
        assert [f["location"] for f in response["findings"] if f["id"] == "scrub-corruption"] == [
            "node 3"]
        for name in ["node.meta", "node.meta.2", "peers.meta", "peers.meta.2"]:
            (broken.data / name).unlink()
        status, response = ctl_json(broken, "scrub", "node", "--wait")
        assert status == 5 and "missing" in response["node"]["reason"]
        assert metas[0].read_bytes() == originals[0]
        broken.kill()
        broken.start()
        assert "journal_corrupt" not in broken.process.log and not faulty_shards(broken)
        status, response = ctl_json(broken, "scrub", "node", "--wait")
        assert status == 0
        run(assert_inbox(broken, b, texts()))


def test_detected_corruption_is_remembered_across_restarts():
    """The corrupt file is not read at startup, and no peer was available to repair it."""
    with Cluster(3, shards=2, settings=["checkpoint.age=1s"]) as cluster:
        (a,), (b,) = new_accounts(cluster.nodes[1], 2)
        run(send_all(cluster.nodes[1], a, b, texts()))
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
        until((broken.data / "replicas.meta.2").exists, "the fault to be persisted")
        broken.kill()
        broken.start(wait=False)
        broken.process.wait_line(f"event=shard_faulty shard={shard} .*before the last restart")
        cluster.nodes[1].start(wait=False)
        cluster.nodes[2].start(wait=False)
        broken.process.wait_line("event=shard_repaired")
        until(lambda: broken.admin("status")["ready"], "ready")
        # The repaired replica is no longer marked as faulty after a restart.
        broken.kill()
        broken.start()
        assert not faulty_shards(broken)
        run(assert_inbox(broken, b, texts()))
