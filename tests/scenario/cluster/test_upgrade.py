"""Upgrades a cluster from an older build node by node, under load. No message may be lost or
duplicated, and the replicas must stay identical. A node can be downgraded until the feature level
is raised. After that, the older program must reject the data without modifying it.

Run it with `make upgrade FROM=COMMIT`, which builds the older source tree and passes its path in
QUIPU_OLDER."""

import asyncio
import os
import re
from pathlib import Path

import pytest

from support.api.device import new_accounts
from support.api.traffic import Sender, assert_complete, read_inbox
from support.node_state import NEWEST, contents, level
from support.server import QUIPUD, AdminError, Cluster, Process
from support.testenv import WAIT_S
from support.waiting import until

OLDER = os.environ.get("QUIPU_OLDER")
SENDERS = 6
FORMER_NAMES = {"sends.non_contact_burst": "sends.stranger"}

pytestmark = pytest.mark.skipif(not OLDER, reason="run with `make upgrade`")


def supported_args(sources, args):
    """Adapts `args` to the source tree `sources`: renames settings, and drops unknown ones."""
    table = (sources / "base/server/conf.tbl").read_text()
    names = {".".join(m) for m in re.findall(r"^X\((\w+), (\w+)", table, re.M)}
    kept = []
    for arg in map(str, args):
        name, _, value = arg.partition("=")
        if kept[-1:] != ["--set"] or name in names or re.match(r"peers\.\d", name):
            kept.append(arg)
        elif FORMER_NAMES.get(name) in names:
            kept.append(f"{FORMER_NAMES[name]}={value}")
        else:
            kept.pop()
    return kept


def assert_replicas_equal(cluster):
    """Runs a consistency check on every shard until all replicas have the same digest."""
    cluster.wait_ready()
    for node in cluster.running():
        until(lambda n=node: all(p["up"] for p in n.admin("nodes")["nodes"]), "peers to connect")
    node = cluster.any()
    for shard in range(node.admin("status")["shards"]):
        def equal(s=shard):
            try:
                v = node.admin("verify", shard=s)
            except AdminError:      # busy, or currently without a leader
                return False
            diverged = v["diverged"] if "diverged" in v else v["split"]  # the old build's name
            assert not v["differ"] and not diverged, (s, v)
            return len(v["same"]) == len(cluster.nodes)
        until(equal, f"equal replicas of shard {shard}")


def test_rolling_upgrade_from_an_older_build(monkeypatch):
    sources = Path(OLDER).resolve()
    older = sources / "build/release/quipud"
    monkeypatch.delenv("QUIPU_NODE_LOOPS", raising=False)
    # conftest.py disables limits through the environment, but the older build needs other names.
    settings = ["feature.auto_raise=no"]
    for variable in [v for v in os.environ if v.startswith(("QUIPU_SENDS_", "QUIPU_QUOTA_"))]:
        _, section, key = variable.lower().split("_", 2)
        settings.append(f"{section}.{key}={os.environ[variable]}")
        monkeypatch.delenv(variable)
    cluster = Cluster(shards=8, settings=settings)
    nodes = list(cluster.nodes.values())
    args = [node.args for node in nodes]

    def switch_program(i, program):
        if nodes[i].up:
            nodes[i].stop()
        nodes[i].program = program
        nodes[i].args = supported_args(sources, args[i]) if program == older else args[i]

    def upgrade():
        for i, program in [(0, QUIPUD), (1, QUIPUD), (1, older), (1, QUIPUD), (2, QUIPUD)]:
            switch_program(i, program)
            nodes[i].start(wait=False)
            assert_replicas_equal(cluster)

    async def scenario():
        *devices, to = [d for (d,) in new_accounts(cluster.any(), SENDERS + 1)]
        senders = [Sender(cluster, d, to) for d in devices]
        for s in senders:
            s.start()
        for s in senders:
            await s.wait_acks(50)
        await asyncio.to_thread(upgrade)
        for s in senders:
            await s.wait_acks(50)
        if level(nodes[0]) < NEWEST:
            await asyncio.to_thread(nodes[0].admin, "feature-raise", level=NEWEST)
        for s in senders:
            await s.wait_acks(50)
        for s in senders:
            await s.finish()
        total = sum(len(s.acked) for s in senders)
        assert_complete(senders, await read_inbox(cluster, to, total))
        return total

    for i in range(len(nodes)):
        switch_program(i, older)
    with cluster:
        before = level(nodes[0])
        total = asyncio.run(asyncio.wait_for(scenario(), 12 * WAIT_S))
        for node in nodes:
            until(lambda n=node: level(n) == NEWEST, "the newest level")
        assert_replicas_equal(cluster)
        print(f"\nupgrade: {total} messages, feature level {before} to {NEWEST}")
        if before == NEWEST:
            return
        nodes[2].stop()
        data = contents(nodes[2])
        process = Process(supported_args(sources, args[2]), program=older)
        assert process.end() == 1
        # The wording between the two levels depends on the older build.
        assert re.search(rf"feature level {NEWEST}\D+ this program \D+{before}\b", process.log)
        assert contents(nodes[2]) == data
        nodes[2].start()
        assert_replicas_equal(cluster)
