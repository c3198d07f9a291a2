"""The feature level: what is new waits for the oldest program of the cluster, and an
older program does not open what is newer (docs/operations/README.md, "Feature level").

`feature.max` makes a node an older program in all that it says and takes."""

import json
import re
import subprocess

import pytest

from lib.checked import BUILD, ROOT, WAIT_S
from lib.server import AdminError, Cluster, Process, until

NEWEST = int(re.search(r"define FEATURE_MAX (\d+)u",
                       (ROOT / "consensus/cluster/feature.h").read_text()).group(1))


def ctl(node, *args):
    return subprocess.run(
        [BUILD / "quipuctl", "--socket", node.data / "admin.sock", *args],
        capture_output=True, text=True, timeout=WAIT_S)


def level(node):
    return node.admin("feature")["level"]


def contents(node):
    return {p: p.read_bytes() for p in node.data.rglob("*")
            if p.is_file() and p.name != "lock"}    # that has the process's id


def test_the_oldest_program_is_waited_for():
    with Cluster() as cluster:
        assert [level(n) for n in cluster.running()] == [NEWEST] * 3
        cluster.any().admin("retention-ttl", seconds=1000)

    old = ["feature.max=1"]
    cluster = Cluster()
    node = cluster.nodes[3]
    args = node.args
    node.args = args + ["--set", *old]
    # It is there first: a new cluster waits for nobody longer than two seconds.
    cluster.nodes = {i: cluster.nodes[i] for i in (3, 1, 2)}
    with cluster:
        for n in cluster.running():
            until(lambda n=n: all(p["up"] for p in n.admin("nodes")["nodes"]), "links")
        assert [level(n) for n in cluster.running()] == [1, 1, 1]
        with pytest.raises(AdminError) as refused:
            cluster.any().admin("retention-ttl", seconds=1000)
        assert refused.value.error == "feature-level"
        shown = ctl(cluster.any(), "feature", "status")
        assert "level 1 is active; all nodes support level 1" in shown.stdout
        assert ctl(cluster.any(), "feature", "raise", "2").returncode == 1
        node.stop()
        node.args = args
        node.start()
        for n in cluster.running():
            until(lambda n=n: level(n) == NEWEST, "the level")
        cluster.any().admin("retention-ttl", seconds=1000)
        shown = json.loads(ctl(cluster.any(), "--json", "feature", "status").stdout)
        assert shown["supported"] == NEWEST and not any(n["blocking"] for n in shown["nodes"])


def test_an_older_program_changes_nothing(fresh_node):
    node = fresh_node
    assert level(node) == NEWEST
    node.stop()
    before = contents(node)
    process = Process([*node.args, "--set", "feature.max=1"])
    assert process.end() == 1
    assert f"feature level {NEWEST}, but this program supports only 1" in process.log
    assert contents(node) == before
    node.start()
