"""Tests the cluster feature level (docs/operations/maintenance.md, "Feature level").

A new feature stays disabled until every node supports it, and an older version refuses to open
newer data. quipud-next plays the newer version.
"""

import json
import subprocess

from support.node_state import contents, level
from support.server import QUIPUD_NEXT, Cluster, Process
from support.testenv import BUILD, WAIT_S
from support.waiting import until


def ctl(node, *args):
    return subprocess.run(
        [BUILD / "quipuctl", "--socket", node.data / "admin.sock", *args],
        capture_output=True, text=True, timeout=WAIT_S)


def test_level_rises_only_when_all_nodes_support_it():
    cluster = Cluster()
    cluster.nodes[1].program = cluster.nodes[2].program = QUIPUD_NEXT
    node = cluster.nodes[3]
    # Start the old node first: a new cluster waits only two seconds for missing nodes.
    cluster.nodes = {i: cluster.nodes[i] for i in (3, 1, 2)}
    with cluster:
        for n in cluster.running():
            until(lambda n=n: all(p["up"] for p in n.admin("nodes")["nodes"]), "links")
        assert [level(n) for n in cluster.running()] == [1, 1, 1]
        status = ctl(cluster.any(), "feature", "status")
        assert "level 1 is active; all nodes support level 1" in status.stdout
        assert ctl(cluster.any(), "feature", "raise", "2").returncode == 1
        node.stop()
        node.program = QUIPUD_NEXT
        node.start()
        for n in cluster.running():
            until(lambda n=n: level(n) == 2, "the level")
        status = json.loads(ctl(cluster.any(), "--json", "feature", "status").stdout)
        assert status["supported"] == 2 and not any(n["blocking"] for n in status["nodes"])


def test_older_version_refuses_newer_data_and_leaves_it_unchanged(fresh_node):
    node = fresh_node
    node.stop()
    node.program = QUIPUD_NEXT
    node.start()
    until(lambda: level(node) == 2, "the level")
    node.stop()
    before = contents(node)
    process = Process([*node.args, "--set", "feature.max=1"], program=QUIPUD_NEXT)
    assert process.end() == 1
    assert "feature level 2, but this program supports only 1" in process.log
    assert contents(node) == before
    node.start()
