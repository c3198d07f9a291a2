"""A cluster of an older build is upgraded node by node to this one, under load (`make
upgrade FROM=COMMIT` builds that one): nothing is lost or doubled, and replicas are equal
whichever program applied the log.  Until the feature level is raised a node can go back;
then the older program refuses the data and changes nothing.

QUIPU_OLDER is the folder of the older sources, built."""

import asyncio
import os
import re
from pathlib import Path

import pytest

from lib.checked import WAIT_S
from lib.device import people
from lib.server import QUIPUD, AdminError, Cluster, Process, until
from test_cluster import Sender, assert_complete, inbox_of
from test_feature import NEWEST, contents, level

OLDER = os.environ.get("QUIPU_OLDER")
SENDERS = 6

pytestmark = pytest.mark.skipif(not OLDER, reason="make upgrade")


def known_to(sources, args):
    """The same without settings that those sources do not have."""
    table = (sources / "base/conf.tbl").read_text()
    names = {".".join(m) for m in re.findall(r"^X\((\w+), (\w+)", table, re.M)}
    kept = []
    for arg in map(str, args):
        name = arg.split("=")[0]
        if kept and kept[-1] == "--set" and not re.match(r"peers\.\d", name) \
                and name not in names:
            kept.pop()
        else:
            kept.append(arg)
    return kept


def all_equal(cluster):
    """Whoever leads compares all replicas at one index."""
    cluster.wait_ready()
    for node in cluster.running():
        until(lambda n=node: all(p["up"] for p in n.admin("nodes")["nodes"]), "links")
    node = cluster.any()
    for shard in range(node.admin("status")["shards"]):
        def equal(s=shard):
            try:
                v = node.admin("verify", shard=s)
            except AdminError:      # busy, or without a leader just now
                return False
            diverged = v["diverged"] if "diverged" in v else v["split"]  # the old build's name
            assert not v["differ"] and not diverged, (s, v)
            return len(v["same"]) == len(cluster.nodes)
        until(equal, f"equal replicas of shard {shard}")


def test_an_older_cluster_is_upgraded():
    sources = Path(OLDER).resolve()
    older = sources / "build/release/quipud"
    cluster = Cluster(shards=8, settings=["feature.auto_raise=no"])
    nodes = list(cluster.nodes.values())
    args = [node.args for node in nodes]

    def change(i, program):
        if nodes[i].up:
            nodes[i].stop()
        nodes[i].program = program
        nodes[i].args = known_to(sources, args[i]) if program == older else args[i]

    def upgrade():
        for i, program in [(0, QUIPUD), (1, QUIPUD), (1, older), (1, QUIPUD), (2, QUIPUD)]:
            change(i, program)
            nodes[i].start(wait=False)
            all_equal(cluster)

    async def talk():
        *froms, to = [d for (d,) in people(cluster.any(), SENDERS + 1)]
        senders = [Sender(cluster, d, to) for d in froms]
        for s in senders:
            s.start()
        for s in senders:
            await s.more(50)
        await asyncio.to_thread(upgrade)
        for s in senders:
            await s.more(50)
        if level(nodes[0]) < NEWEST:
            await asyncio.to_thread(nodes[0].admin, "feature-raise", level=NEWEST)
        for s in senders:
            await s.more(50)
        for s in senders:
            await s.finish()
        total = sum(len(s.acked) for s in senders)
        assert_complete(senders, await inbox_of(cluster, to, total))
        return total

    for i in range(len(nodes)):
        change(i, older)
    with cluster:
        before = level(nodes[0])
        total = asyncio.run(asyncio.wait_for(talk(), 12 * WAIT_S))
        for node in nodes:
            until(lambda n=node: level(n) == NEWEST, "the newest level")
        all_equal(cluster)
        print(f"\nupgrade: {total} messages, feature level {before} to {NEWEST}")
        if before == NEWEST:
            return
        nodes[2].stop()
        data = contents(nodes[2])
        process = Process(known_to(sources, args[2]), program=older)
        assert process.end() == 1
        assert f"feature level {NEWEST}; this program knows {before}" in process.log
        assert contents(nodes[2]) == data
        nodes[2].start()
        all_equal(cluster)
