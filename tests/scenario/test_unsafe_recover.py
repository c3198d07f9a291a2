"""A majority is lost for good: the node that is left goes on alone with all it had, the
dead are not heard when they come back, and the cluster grows again."""

import asyncio
import ctypes
import json
import shutil
import subprocess

import pytest

from lib.checked import BUILD, WAIT_S
from lib.device import people
from lib.server import Cluster, until

SHARDS = 4


def run(coroutine):
    return asyncio.run(asyncio.wait_for(coroutine, 2 * WAIT_S))


def ctl(*args, fails=False):
    p = subprocess.run([BUILD / "quipuctl", *map(str, args)], capture_output=True, text=True,
                       stdin=subprocess.DEVNULL, timeout=4 * WAIT_S)
    assert (p.returncode != 0) == fails, (args, p.stdout + p.stderr)
    return p.stderr if fails else p.stdout


def recover(*nodes, dead, confirm=None, fails=False):
    args = [a for node in nodes for a in ("--data", node.data)]
    if confirm is None:
        confirm = f"cluster quipu loses nodes {dead}"
    if confirm:
        args += ["--confirm", confirm]
    return ctl(*args, "unsafe-recover", "--dead", dead, fails=fails)


def dump(path):
    return subprocess.run([BUILD / "quipu-dump", path], capture_output=True, text=True,
                          timeout=WAIT_S).stdout


async def talk(node, a, b, bodies):
    await a.connect(node.address)
    for body in bodies:
        await a.send(b.account, body)
    await a.close()


async def look(node, b, bodies):
    b.cursor = None
    await b.connect(node.address)
    await b.wait_inbox(len(bodies))
    assert b.bodies() == bodies
    await b.close()


def leads_all(node):
    return all(s["role"] == "leader" for s in node.admin("shards")["shards"])


def rows(node):
    return {n["id"]: n for n in json.loads(ctl("-d", node.data, "--json", "node",
                                               "list"))["nodes"]}


def whole(node, ids):
    """Each shard has all of them for voters."""
    def so():
        known = json.loads(ctl("-d", node.data, "--json", "shard", "list"))["shards"]
        return len(known) == SHARDS and all(
            sorted(m["id"] for m in s["members"] if m["voter"]) == ids for s in known)
    until(so, f"voters {ids} everywhere", 4 * WAIT_S)


@pytest.fixture
def three():
    with Cluster(shards=SHARDS, settings=["gateway.send_timeout_ms=3s"]) as made:
        yield made


def test_one_of_three_goes_on(three):
    one, two, left = three.nodes.values()
    (a,), (b,) = people(left, 2)
    said = [b"%d" % i for i in range(30)]
    run(talk(left, a, b, said))
    until(lambda: left.admin("node-list")["at_risk"] == 0, "nothing is missing")
    # What follows is of one place: all that was said is in the log of the survivor.
    left.process.wait_line("event=node_table_changed")
    for s in range(SHARDS):
        until(lambda s=s: left.admin("shards", shard=s)["shards"][0]["last"] ==
              max(n.admin("shards", shard=s)["shards"][0]["last"]
                  for n in three.running()), "the same log")

    assert "stop the server first" in recover(left, dead="1,2", fails=True)
    two.kill()
    two.data.rename(three.folder / "lost-2")
    one.kill()
    shutil.rmtree(one.data)
    left.kill()

    # Refusals change nothing.
    assert "which is listed in --dead" in recover(left, dead="1,3", fails=True)
    assert "neither listed in --dead nor given" in recover(left, dead="2", fails=True)
    assert "unknown node 9" in recover(left, dead="1,2,9", fails=True)
    assert "must be exactly" in recover(left, dead="1,2", confirm="yes", fails=True)
    assert "a cluster other" in ctl("-d", left.data, "unsafe-recover", "--dead", "1,2",
                                    "--config", other_cluster(three.folder), fails=True)
    plan = recover(left, dead="1,2", confirm="")
    assert "4 of 4 shards have no quorum" in plan
    assert "previous replicas: 1 (dead) 2 (dead) 3" in plan and "Nothing was changed" in plan
    assert not (left.data / "recovered").exists()

    assert "Recovery is complete" in recover(left, dead="1,2")
    assert "phase=done" in dump(left.data / "recovered")
    # Once more: they have their majority now.
    assert "nothing to recover" in recover(left, dead="1,2", fails=True)

    left.start()
    left.process.wait_line("event=unsafe_recovered .*dead=6 shards=4")
    assert leads_all(left)
    run(look(left, b, said))
    more = [b"more %d" % i for i in range(10)]
    run(talk(left, a, b, more))
    run(look(left, b, said + more))
    until(lambda: [rows(left)[i]["state"] for i in (1, 2)] == ["gone", "gone"], "given up")
    assert left.admin("status")["recovered"]["dead"] == "1,2"
    found = subprocess.run([BUILD / "quipuctl", "-d", left.data, "--json", "doctor"],
                           capture_output=True, text=True, timeout=2 * WAIT_S)
    assert "unsafe-recovered" in found.stdout
    # Nobody is to bring back the dead.
    assert "node-down" not in found.stdout and "no-quorum" not in found.stdout

    # One of the dead comes back with its old disk.
    (three.folder / "lost-2").rename(two.data)
    terms = [s["term"] for s in left.admin("shards")["shards"]]
    two.start(wait=False)
    left.process.wait_line("event=peer_rejected .*node 2 is not one of the peers")
    run(look(left, b, said + more))
    assert leads_all(left) and terms == [s["term"] for s in left.admin("shards")["shards"]]
    assert not any(s["role"] == "leader" for s in two.admin("shards")["shards"])
    two.kill()
    del three.nodes[1], three.nodes[2]

    # A restart says it again, until somebody has taken note.
    left.stop()
    left.start()
    left.process.wait_line("event=unsafe_recovered")
    ctl("-d", left.data, "unsafe-recover", "acknowledge")
    assert left.admin("status")["recovered"]["acknowledged"]
    left.stop()
    assert "phase=acknowledged" in dump(left.data / "recovered")
    left.start()
    assert "event=unsafe_recovered" not in left.process.log

    # It grows again.
    for i in (4, 5):
        ctl("-d", left.data, "node", "add", i, "--addr", three.peer_address(i))
        three.joiner(i).start(wait=False)
    whole(left, [3, 4, 5])
    three.wait_ready()
    run(talk(three.nodes[5], a, b, [b"three again"]))
    left.kill()
    del three.nodes[3]
    three.wait_ready()
    run(look(three.nodes[4], b, said + more + [b"three again"]))


def test_the_dead_are_of_another_history():
    """Where no table of nodes says that they are gone, the epoch keeps them out."""
    with Cluster(shards=SHARDS, settings=["feature.max=1"]) as three:
        one, two, three_ = three.nodes.values()
        (a,), (b,) = people(one, 2)
        run(talk(one, a, b, [b"before"]))
        for node in three.nodes.values():
            node.stop()
        recover(one, dead="2,3")
        one.start()
        run(talk(one, a, b, [b"after"]))
        terms = [s["term"] for s in one.admin("shards")["shards"]]
        # Both: by their own logs they are a majority.
        for node in (two, three_):
            node.start(wait=False)
        for peer in (2, 3):
            one.process.wait_line(f"event=peer_epoch_mismatch peer={peer}")
        two.process.wait_line("event=peer_epoch_mismatch peer=1")
        until(lambda: leads_all(one), "nobody deposes it")
        assert terms == [s["term"] for s in one.admin("shards")["shards"]]
        run(look(one, b, [b"before", b"after"]))


def other_cluster(folder):
    path = folder / "other.conf"
    path.write_text("[node]\ncluster = other\n")
    return path


def test_who_has_its_majority_is_left_alone(three):
    one, two, three_ = three.nodes.values()
    for node in three.nodes.values():
        node.stop()
    assert "nothing to recover" in recover(one, two, dead="3", fails=True)
    assert "is given twice" in recover(one, one, dead="2,3", fails=True)
    assert not (one.data / "recovered").exists()


def test_a_recovery_that_was_broken_off(three):
    """The power goes when the folder says what is to be done: no server starts on it, and
    the same command goes on."""
    one = three.nodes[1]
    for node in three.nodes.values():
        node.stop()
    shutil.copytree(one.data, three.folder / "copy")
    recover(one, dead="2,3")
    done = [(one.data / name).read_bytes() for name in ("recovered", "recovered.2")]
    begun = as_begun(done[0])
    for name in ("recovered", "recovered.2"):
        (one.data / name).write_bytes(begun)
        # Nothing else had been written yet.
        (three.folder / "copy" / name).write_bytes(begun)

    def ends(node):
        args = [str(x) for x in node.args]
        p = subprocess.run([BUILD / "quipud", *args], capture_output=True, text=True,
                           timeout=WAIT_S)
        assert p.returncode == 1 and "run it again" in p.stderr, p.stderr

    ends(one)
    assert "finish it first" in recover(one, dead="2", fails=True)
    assert "Recovery is complete" in recover(one, dead="2,3")
    # From right behind the first step.
    shutil.rmtree(one.data)
    (three.folder / "copy").rename(one.data)
    ends(one)
    assert "resuming an interrupted recovery" in recover(one, dead="2,3")
    assert "phase=done" in dump(one.data / "recovered")
    three.nodes = {1: one}
    one.start()
    assert leads_all(one)


def as_begun(done):
    """The file as it was before the last step."""
    xxh3 = ctypes.CDLL("libxxhash.so.0").XXH3_64bits
    xxh3.argtypes, xxh3.restype = (ctypes.c_char_p, ctypes.c_size_t), ctypes.c_uint64
    b = bytearray(done)
    b[48] = 1
    b[-8:] = xxh3(bytes(b[:-8]), len(b) - 8).to_bytes(8, "little")
    return bytes(b)


def test_two_survivors_of_five():
    """Each shard goes on where its log is the longest; the other replica gives way, and
    comes back as a new one."""
    with Cluster(5, shards=SHARDS, settings=["gateway.send_timeout_ms=3s",
                                             "placement.replicas=5"]) as five:
        one, two = five.nodes[1], five.nodes[2]
        (a,), (b,) = people(one, 2)
        said = [b"%d" % i for i in range(10)]
        run(talk(one, a, b, said))
        two.kill()
        late = [b"late %d" % i for i in range(10)]
        run(talk(one, a, b, late))
        shard = one.admin("account", account=f"{b.account:016x}")["shard"]
        until(lambda: one.admin("shards", shard=shard)["shards"][0]["last"] ==
              max(five.nodes[i].admin("shards", shard=shard)["shards"][0]["last"]
                  for i in (1, 3, 4, 5)), "the same log")
        for i in (3, 4, 5, 1):
            five.nodes[i].kill()
        for i in (3, 4, 5):
            shutil.rmtree(five.nodes.pop(i).data)
        assert "neither listed in --dead nor given" in recover(one, dead="3,4,5", fails=True)
        plan = recover(one, two, dead="3,4,5", confirm="")
        assert f"shard {shard}: node 1 becomes the only voter" in plan
        assert "node 2 discards its replica at" in plan
        recover(one, two, dead="3,4,5")
        # What gave way is no survivor any more.
        assert "is unusable" in recover(two, dead="1,3,4,5", fails=True)
        for node in (one, two):
            node.start(wait=False)
        five.wait_ready()
        whole(one, [1, 2])
        run(look(two, b, said + late))
        run(talk(two, a, b, [b"on"]))
        run(look(one, b, said + late + [b"on"]))
