"""Tests a node that is started with --join. It must wait until a peer accepts it, and must not
bootstrap a cluster of its own in the meantime."""

import re
import subprocess

import pytest

from support.server import Cluster, Node, Process, own_address
from support.testenv import BUILD, WAIT_S
from support.waiting import until

PORT = 28100


@pytest.fixture
def pair(work_dir):
    """A running single-node cluster, an unstarted joining node, and both [peers] settings."""
    peers = [f"peers.{n}={own_address()}:{PORT + n}" for n in (1, 2)]
    key = f"transparency.key={work_dir}/log.key"
    existing = Node(work_dir / "data-1", ["node.id=1", key, peers[0]]).start()
    joiner = Node(work_dir / "data-2", ["node.id=2", key, *peers], ["--join"])
    yield existing, joiner, peers
    existing.finish()
    joiner.kill()


def spawn(node):
    """Starts the process without waiting for it to listen, unlike Node.start()."""
    node.process = Process(node.args)
    return node.process


def dump(path):
    return subprocess.run([BUILD / "quipu-dump", path], capture_output=True, text=True,
                          timeout=WAIT_S).stdout


def test_joining_node_waits_until_it_is_accepted(pair):
    existing, joiner, _ = pair
    process = spawn(joiner)
    process.wait_line("event=data_dir_initialized node=2 joins=yes")
    process.wait_line("event=join_waiting")
    assert not (joiner.data / "shards").exists()
    assert process.terminate() == 0
    joiner.process = None
    # The data directory records that the node is joining, so the option is no longer needed.
    joiner.args.remove("--join")
    spawn(joiner).wait_line("event=join_waiting")


def test_joining_node_learns_the_shard_count_from_a_peer(pair):
    existing, joiner, peers = pair
    process = spawn(joiner)
    process.wait_line("event=join_waiting")
    # Adding a [peers] entry later makes node 2 a peer, but not a bootstrap node.
    existing.stop()
    existing.args += ["--set", peers[1]]
    existing.start()
    until(lambda: existing.admin("node-list")["nodes"], "the node table")
    existing.admin("node-set", id=2, create=True, address=peers[1].partition("=")[2])
    process.wait_line("event=join_accepted peer=1 shards=16")
    until(lambda: re.search("joined=1 .* bootstrap_nodes=0 shards=16",
                            dump(joiner.data / "node.meta")), "node.meta")
    existing.process.wait_line("event=peer_disk_recorded peer=2 joined=yes")
    assert "node=1" in dump(joiner.data / "peers.meta")


def test_node_cannot_become_a_bootstrap_node_later(pair):
    """Without --join, an empty node with two [peers] entries tries to bootstrap a new cluster."""
    existing, joiner, peers = pair
    existing.stop()
    existing.args += ["--set", peers[1]]
    existing.start()
    joiner.args.remove("--join")
    spawn(joiner)
    error = "has bootstrap node mask"
    until(lambda: error in existing.process.log or error in joiner.process.log, error)
    assert existing.admin("status")["ready"]
    assert not any(s["role"] == "leader" for s in joiner.admin("shards")["shards"])


def test_joined_node_without_a_node_table_reports_its_configured_peers_as_members():
    with Cluster(n=1, shards=1) as cluster:
        until(lambda: cluster.any().admin("node-list")["nodes"], "the node table")
        cluster.any().admin("node-set", id=2, create=True, address=cluster.peer_address(2))
        joiner = cluster.joining_node(2)
        joiner.set(f"admin.listen={cluster.host}:{cluster.base + 10}")
        joiner.start()
        until((joiner.data / "members").exists, "the joiner's node table")
        joiner.stop()
        cluster.nodes[1].stop()
        (joiner.data / "members").unlink()
        joiner.start(wait=False)
        assert [row["id"] for row in joiner.admin("members")["members"]] == [1, 2]
