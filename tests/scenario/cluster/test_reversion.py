"""Tests what an operator sees and can export after a disk went back in time, and no reachable node
had evidence of it. tests/unit/consensus/test_reversion.c covers the detection."""

import shutil

import pytest

from support.api.device import new_accounts
from support.api.traffic import send
from support.ctl.doctor import ERROR, doctor, ids
from support.programs import json_lines, run_program
from support.server import Cluster, Node
from support.waiting import until


def records_of(node):
    return node.admin("shards")["shards"][0]["records"]


def dump(path):
    """Tolerates a file that is missing or being written."""
    result = run_program("quipu-dump", "--json", "--payload", path, status=(0, 1, 3))
    return json_lines(result.stdout)


def saved_starts_of_node_3(node):
    return max((item["start"] for item in dump(node.data / "progress.meta")
                if item.get("node") == 3), default=0)


def exported(node):
    return str(dump(node.data / "conflicts"))


@pytest.mark.parametrize("commit_saved", [True, False])
def test_lost_records_are_reported_and_can_be_exported(work_dir, commit_saved):
    with Cluster(shards=1) as cluster:
        witness, lagging, old = cluster.nodes.values()
        cluster.wait_balanced()
        [alice], [bob], [carol] = new_accounts(witness, 3)
        lagging.stop()
        old.stop()
        shutil.copytree(old.data, work_dir / "copy")
        old.start()
        before = records_of(witness)
        until(lambda: saved_starts_of_node_3(witness) == 2, "node 1 to save its evidence")
        send(witness, alice, [(bob.account, b"only node 1 keeps this")])
        if commit_saved:
            until(lambda: records_of(witness) > before, "node 1 to learn of the commit")
            old.kill()
            witness.stop()
        else:
            witness.kill()
            old.kill()
        shutil.rmtree(old.data)
        shutil.move(work_dir / "copy", old.data)
        lagging.start(wait=False)
        old.start()
        send(old, carol, [(bob.account, b"written meanwhile")])

        witness.start(wait=False)
        until(lambda: b"only node 1 keeps this".hex() in exported(witness), "the kept files")
        status, findings = doctor("-d", witness.data)
        assert status == ERROR and "history-conflict" in ids(findings)
        run_program("quipu-dump", "--quiet", witness.data / "conflicts")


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
