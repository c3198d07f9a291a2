"""Tests what an operator sees and can export after a disk went back in time, and no reachable node
had evidence of it. tests/unit/consensus/test_reversion.c covers the detection."""

import shutil

from support.api.device import new_accounts
from support.api.traffic import send
from support.ctl.doctor import ERROR, doctor, ids
from support.programs import json_lines, run_program
from support.server import Cluster, Node
from support.waiting import until


def records_of(node):
    return node.admin("shards")["shards"][0]["records"]


def test_lost_records_are_reported_and_can_be_exported(work_dir):
    with Cluster(shards=1) as cluster:
        witness, lagging, old = cluster.nodes.values()
        cluster.wait_balanced()
        [alice], [bob], [carol] = new_accounts(witness, 3)
        lagging.stop()
        old.stop()
        shutil.copytree(old.data, work_dir / "copy")
        old.start()
        before = records_of(witness)
        send(witness, alice, [(bob.account, b"only node 1 keeps this")])
        until(lambda: records_of(witness) > before, "node 1 to learn of the commit")
        old.kill()
        witness.stop()
        shutil.rmtree(old.data)
        shutil.move(work_dir / "copy", old.data)
        lagging.start(wait=False)
        old.start()
        send(old, carol, [(bob.account, b"written meanwhile")])

        witness.start(wait=False)
        until(lambda: list(witness.data.glob("conflicts/*.seg")), "the kept files")
        status, findings = doctor("-d", witness.data)
        assert status == ERROR and "history-conflict" in ids(findings)
        records = json_lines(run_program("quipu-dump", "--json", "--payload",
                                         witness.data / "conflicts").stdout)
        assert b"only node 1 keeps this".hex() in str(records)


def test_running_copy_of_a_node_is_refused_and_named(work_dir):
    with Cluster(shards=1) as cluster:
        observer, _, original = cluster.nodes.values()
        until(lambda: all(n["up"] for n in original.admin("nodes")["nodes"]), "the connections")
        with original.paused():
            shutil.copytree(original.data, work_dir / "copy",
                            ignore=shutil.ignore_patterns("*.sock"))
        copy = Node(work_dir / "copy", args=original.args[4:])
        copy.set(f"peers.3={cluster.peer_address(4)}")
        copy.start(wait=False)
        try:
            until(lambda: "duplicate-node" in ids(doctor("-d", observer.data)[1]), "the finding")
            assert not copy.admin("status")["ready"]
            original.account()
            assert "disk_reverted" not in original.process.log
        finally:
            copy.kill()
