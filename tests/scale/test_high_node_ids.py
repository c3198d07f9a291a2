"""Replaces the nodes of a real cluster with nodes whose IDs exceed those of bootstrap nodes."""

import subprocess

from support.server import Cluster
from support.testenv import BUILD
from support.waiting import until

SHARDS = 2


def ctl(node, *args):
    p = subprocess.run([BUILD / "quipuctl", "--data", node.data, *map(str, args)],
                       capture_output=True, text=True, timeout=120)
    assert p.returncode == 0, p.stdout + p.stderr
    return p.stdout


def rows(node):
    return {row["id"]: row for row in node.admin("node-list")["nodes"]}


def test_nodes_with_high_ids_vote_sign_restart_and_recover():
    with Cluster(shards=SHARDS, settings=["placement.automatic=false"]) as cluster:
        first = cluster.nodes[1]
        account = first.account()[0]
        until(lambda: len(rows(first)) == 3, "the node table")
        # Truncated to a byte or used as a shift count, 257 would be mistaken for node 1.
        for i in 257, 1023:
            ctl(first, "node", "add", i, "--addr", cluster.peer_address(i))
            cluster.joining_node(i).start()
            until(lambda i=i: rows(first)[i]["disk"], f"the disk ID of node {i}")
        ctl(first, "node", "replace", 2, "--with", 1023, "--wait")
        assert rows(first)[2]["successor"] == 1023
        for shard in range(SHARDS):
            ctl(first, "shard", "move", shard, 3, 257, "--wait")
        until(lambda: all(s["cosigners"] == [1, 257, 1023]
                          for s in first.admin("audit-status")["shards"]), "the new signers")
        assert cluster.nodes[3].admin("verify", shard=0)["same"] == [1, 257, 1023]

        for node in cluster.running():
            node.kill()
        for i in 257, 1023:
            cluster.nodes[i].start(wait=False)
        cluster.wait_ready()
        survivor = cluster.nodes[1023]
        assert survivor.admin("account", account=account)

        for node in cluster.running():
            node.kill()
        ctl(survivor, "unsafe-recover", "--dead", "1,2,3,257",
            "--confirm", "cluster quipu loses nodes 1,2,3,257")
        survivor.start()
        until(lambda: rows(survivor)[257]["state"] == "gone", "node 257 to be marked as lost")
        assert survivor.admin("account", account=account)
