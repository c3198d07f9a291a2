"""Subscribes devices to push notifications, and observes the push consumer."""

import json
import subprocess

from support.api.keyring import rest
from support.testenv import BUILD, WAIT_S


def push_ctl(node, *args):
    result = subprocess.run([BUILD / "quipuctl", "-d", node.data, "--json", "push",
                             *map(str, args)], capture_output=True, timeout=WAIT_S)
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def subscribe(node, device, subscription):
    status, problem = rest(node, device, "PUT", "/v1/push", subscription)
    assert status == 204, problem


def push_is_idle(node):
    """Returns whether the push consumer has finished every shard's log."""
    return all(s["offset"] == s["end"] and not s["retrying"]
               for s in push_ctl(node, "status")["shards"])
