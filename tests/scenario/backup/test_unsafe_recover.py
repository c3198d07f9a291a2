"""Tests `quipuctl unsafe-recover` after the permanent loss of a majority. The surviving nodes must
keep their data and serve again, reject the lost nodes if they return, and accept new nodes."""

import ctypes
import json
import shutil
import subprocess

import pytest

from support.api.device import new_accounts
from support.api.traffic import assert_inbox, send_all
from support.ctl.shards import SHARDS, ctl_checked, recover, wait_voters
from support.server import Cluster
from support.testenv import BUILD, WAIT_S
from support.waiting import run, until


def dump(path):
    return subprocess.run([BUILD / "quipu-dump", path], capture_output=True, text=True,
                          timeout=WAIT_S).stdout


def leads_all(node):
    return all(s["role"] == "leader" for s in node.admin("shards")["shards"])


def node_table(node):
    return {n["id"]: n for n in json.loads(ctl_checked("-d", node.data, "--json", "node",
                                                       "list"))["nodes"]}


@pytest.fixture
def cluster():
    with Cluster(shards=SHARDS, settings=["gateway.send_timeout=3s"]) as started:
        yield started


def test_one_survivor_of_three_recovers_and_the_cluster_grows_again(cluster):
    one, two, survivor = cluster.nodes.values()
    (a,), (b,) = new_accounts(survivor, 2)
    sent = [b"%d" % i for i in range(30)]
    run(send_all(survivor, a, b, sent))
    until(lambda: survivor.admin("node-list")["at_risk"] == 0, "no shard to be at risk")
    # Wait until the survivor has every entry, so that the recovery loses nothing.
    survivor.process.wait_line("event=node_table_changed")
    for s in range(SHARDS):
        until(lambda s=s: survivor.admin("shards", shard=s)["shards"][0]["last"] ==
              max(n.admin("shards", shard=s)["shards"][0]["last"]
                  for n in cluster.running()), "the survivor to catch up")

    assert "stop the server first" in recover(survivor, dead="1,2", fails=True)
    two.kill()
    two.data.rename(cluster.dir / "lost-2")
    one.kill()
    shutil.rmtree(one.data)
    survivor.kill()

    # Rejected commands and the dry run change nothing.
    assert "which is listed in --dead" in recover(survivor, dead="1,3", fails=True)
    assert "neither listed in --dead nor given" in recover(survivor, dead="2", fails=True)
    assert "unknown node 9" in recover(survivor, dead="1,2,9", fails=True)
    assert "must be exactly" in recover(survivor, dead="1,2", confirm="yes", fails=True)
    assert "a cluster other" in ctl_checked("-d", survivor.data, "unsafe-recover", "--dead", "1,2",
                                            "--config", other_cluster(cluster.dir), fails=True)
    plan = recover(survivor, dead="1,2", confirm="")
    assert "4 of 4 shards have no quorum" in plan
    assert "previous replicas: 1 (dead) 2 (dead) 3" in plan and "Nothing was changed" in plan
    assert not (survivor.data / "recovery.meta").exists()

    assert "Recovery is complete" in recover(survivor, dead="1,2")
    assert "phase=done" in dump(survivor.data / "recovery.meta")
    # A second run finds that every shard has a quorum.
    assert "nothing to recover" in recover(survivor, dead="1,2", fails=True)

    survivor.start()
    survivor.process.wait_line("event=unsafe_recovered .*dead=1,2 shards=4")
    assert leads_all(survivor)
    run(assert_inbox(survivor, b, sent))
    more = [b"more %d" % i for i in range(10)]
    run(send_all(survivor, a, b, more))
    run(assert_inbox(survivor, b, sent + more))
    until(lambda: [node_table(survivor)[i]["state"] for i in (1, 2)] == ["gone", "gone"],
          "the lost nodes to be marked as gone")
    assert survivor.admin("status")["recovered"]["dead"] == "1,2"
    doctor = subprocess.run([BUILD / "quipuctl", "-d", survivor.data, "--json", "doctor"],
                            capture_output=True, text=True, timeout=2 * WAIT_S)
    assert "unsafe-recovered" in doctor.stdout
    # doctor must not advise restarting the lost nodes.
    assert "node-down" not in doctor.stdout and "no-quorum" not in doctor.stdout

    # A lost node returns with its old disk and is rejected.
    (cluster.dir / "lost-2").rename(two.data)
    terms = [s["term"] for s in survivor.admin("shards")["shards"]]
    two.start(wait=False)
    survivor.process.wait_line("event=peer_rejected .*node 2 is not one of the peers")
    run(assert_inbox(survivor, b, sent + more))
    assert leads_all(survivor) and terms == [s["term"] for s in survivor.admin("shards")["shards"]]
    assert not any(s["role"] == "leader" for s in two.admin("shards")["shards"])
    two.kill()
    del cluster.nodes[1], cluster.nodes[2]

    # Every start logs the recovery until an operator acknowledges it.
    survivor.stop()
    survivor.start()
    survivor.process.wait_line("event=unsafe_recovered")
    ctl_checked("-d", survivor.data, "unsafe-recover", "acknowledge")
    assert survivor.admin("status")["recovered"]["acknowledged"]
    survivor.stop()
    assert "phase=acknowledged" in dump(survivor.data / "recovery.meta")
    survivor.start()
    assert "event=unsafe_recovered" not in survivor.process.log

    # New nodes can join.
    for i in (4, 5):
        ctl_checked("-d", survivor.data, "node", "add", i, "--addr", cluster.peer_address(i))
        cluster.joining_node(i).start(wait=False)
    wait_voters(survivor, [3, 4, 5])
    cluster.wait_ready()
    run(send_all(cluster.nodes[5], a, b, [b"three again"]))
    survivor.kill()
    del cluster.nodes[3]
    cluster.wait_ready()
    run(assert_inbox(cluster.nodes[4], b, sent + more + [b"three again"]))


def test_returning_lost_nodes_do_not_disturb_the_survivor():
    """The lost nodes have the lower IDs, so they open the connections."""
    with Cluster(shards=SHARDS) as cluster:
        one, two, survivor = cluster.nodes.values()
        (a,), (b,) = new_accounts(survivor, 2)
        run(send_all(survivor, a, b, [b"before"]))
        for node in cluster.nodes.values():
            node.stop()
        recover(survivor, dead="1,2")
        survivor.start()
        run(send_all(survivor, a, b, [b"after"]))
        terms = [s["term"] for s in survivor.admin("shards")["shards"]]
        # Together, the two lost nodes are a majority of their old configuration.
        for node in (one, two):
            node.start(wait=False)
        until(lambda: any(s["role"] == "leader" for node in (one, two)
                          for s in node.admin("shards")["shards"]), "an election among them")
        survivor.process.wait_line("event=peer_rejected .*node [12] is not one of the peers")
        assert survivor.admin("feature")["epoch"] > two.admin("feature")["epoch"]
        until(lambda: leads_all(survivor), "the survivor to lead every shard")
        assert terms == [s["term"] for s in survivor.admin("shards")["shards"]]
        run(assert_inbox(survivor, b, [b"before", b"after"]))


def test_cluster_epoch_fences_a_survivor_whose_disk_predates_the_recovery():
    """The node table keeps the lost nodes out, but this node is still a member."""
    with Cluster(4, shards=SHARDS) as cluster:
        one, two = cluster.nodes[1], cluster.nodes[2]
        for node in cluster.nodes.values():
            node.stop()
        shutil.copytree(two.data, cluster.dir / "copy")
        recover(one, two, dead="3,4")
        shutil.rmtree(two.data)
        (cluster.dir / "copy").rename(two.data)
        for node in (one, two):
            node.start(wait=False)
        one.process.wait_line("event=peer_epoch_mismatch peer=2")
        two.process.wait_line("event=peer_epoch_mismatch peer=1")


def other_cluster(work_dir):
    path = work_dir / "other.conf"
    path.write_text("[node]\ncluster = other\n")
    return path


def test_recovery_is_rejected_if_a_quorum_survives(cluster):
    one, two, three = cluster.nodes.values()
    for node in cluster.nodes.values():
        node.stop()
    assert "nothing to recover" in recover(one, two, dead="3", fails=True)
    assert "is given twice" in recover(one, one, dead="2,3", fails=True)
    assert not (one.data / "recovery.meta").exists()


def test_interrupted_recovery_blocks_startup_and_can_be_resumed(cluster):
    """Imitates a crash by resetting the phase in `recovery.meta`, once just before the last
    step of the recovery and once just after the first."""
    one = cluster.nodes[1]
    for node in cluster.nodes.values():
        node.stop()
    shutil.copytree(one.data, cluster.dir / "copy")
    recover(one, dead="2,3")
    done = [(one.data / name).read_bytes() for name in ("recovery.meta", "recovery.meta.2")]
    in_progress = as_in_progress(done[0])
    for name in ("recovery.meta", "recovery.meta.2"):
        (one.data / name).write_bytes(in_progress)
        # In the copy, no other file has been changed yet.
        (cluster.dir / "copy" / name).write_bytes(in_progress)

    def assert_start_fails(node):
        args = [str(x) for x in node.args]
        p = subprocess.run([BUILD / "quipud", *args], capture_output=True, text=True,
                           timeout=WAIT_S)
        assert p.returncode == 1 and "run it again" in p.stderr, p.stderr

    assert_start_fails(one)
    assert "finish it first" in recover(one, dead="2", fails=True)
    assert "Recovery is complete" in recover(one, dead="2,3")
    # Now the crash after the first step.
    shutil.rmtree(one.data)
    (cluster.dir / "copy").rename(one.data)
    assert_start_fails(one)
    assert "resuming an interrupted recovery" in recover(one, dead="2,3")
    assert "phase=done" in dump(one.data / "recovery.meta")
    cluster.nodes = {1: one}
    one.start()
    assert leads_all(one)


def as_in_progress(done):
    """Returns the `recovery.meta` file with its phase set to in progress and a new checksum."""
    xxh3 = ctypes.CDLL("libxxhash.so.0").XXH3_64bits
    xxh3.argtypes, xxh3.restype = (ctypes.c_char_p, ctypes.c_size_t), ctypes.c_uint64
    b = bytearray(done)
    b[48] = 1
    b[-8:] = xxh3(bytes(b[:-8]), len(b) - 8).to_bytes(8, "little")
    return bytes(b)


def test_two_survivors_of_five_keep_the_longest_log():
    """For each shard, the survivor with the longest log becomes the only voter. The other one
    discards its replica and is added again later."""
    with Cluster(5, shards=SHARDS, settings=["gateway.send_timeout=3s",
                                             "placement.replicas=5"]) as cluster:
        one, two = cluster.nodes[1], cluster.nodes[2]
        (a,), (b,) = new_accounts(one, 2)
        sent = [b"%d" % i for i in range(10)]
        run(send_all(one, a, b, sent))
        two.kill()
        late = [b"late %d" % i for i in range(10)]
        run(send_all(one, a, b, late))
        shard = one.admin("account", account=f"{b.account:016x}")["shard"]
        until(lambda: one.admin("shards", shard=shard)["shards"][0]["last"] ==
              max(cluster.nodes[i].admin("shards", shard=shard)["shards"][0]["last"]
                  for i in (1, 3, 4, 5)), "node 1 to catch up")
        for i in (3, 4, 5, 1):
            cluster.nodes[i].kill()
        for i in (3, 4, 5):
            shutil.rmtree(cluster.nodes.pop(i).data)
        assert "neither listed in --dead nor given" in recover(one, dead="3,4,5", fails=True)
        plan = recover(one, two, dead="3,4,5", confirm="")
        assert f"shard {shard}: node 1 becomes the only voter" in plan
        assert "node 2 discards its replica at" in plan
        recover(one, two, dead="3,4,5")
        # Node 2 has discarded its replicas, so it cannot be the source of another recovery.
        assert "is unusable" in recover(two, dead="1,3,4,5", fails=True)
        for node in (one, two):
            node.start(wait=False)
        cluster.wait_ready()
        wait_voters(one, [1, 2])
        run(assert_inbox(two, b, sent + late))
        run(send_all(two, a, b, [b"on"]))
        run(assert_inbox(one, b, sent + late + [b"on"]))
