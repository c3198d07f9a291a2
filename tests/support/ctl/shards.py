"""Reads the layout of the shards, and recovers them from the loss of a majority."""

import json
import subprocess

from support.programs import ctl_json
from support.testenv import BUILD, WAIT_S
from support.waiting import until

SHARDS = 4


def ctl_checked(*args, fails=False):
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
    return ctl_checked(*args, "unsafe-recover", "--dead", dead, fails=fails)


def wait_voters(node, ids, count=SHARDS):
    """Waits until the voters of every shard are exactly `ids`."""
    def has_voters():
        shards = json.loads(ctl_checked("-d", node.data, "--json", "shard", "list"))["shards"]
        return len(shards) == count and all(
            sorted(m["id"] for m in s["members"] if m["voter"]) == ids for s in shards)
    until(has_voters, f"voters {ids} in every shard", 4 * WAIT_S)


def shares(node):
    layout = ctl_json(node, "slots", "list")
    return [layout["owners"].count(shard) for shard in range(layout["shards"])]
