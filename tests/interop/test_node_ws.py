"""Tests the WebSocket API with the npm ws client (node/talk.js)."""
import json
import os
import subprocess

from javascript import HERE


def test_messages_are_acked_and_delivered(server, two_users, node_dir):
    alice, bob = two_users
    env = dict(os.environ, NODE_PATH=str(node_dir / "node_modules"))
    out = subprocess.run(
        ["node", HERE / "node/talk.js", server.ws, alice["token"], bob["token"],
         bob["account"], "20"],
        env=env, capture_output=True, text=True, timeout=60)
    assert out.returncode == 0, out.stderr
    result = json.loads(out.stdout)
    assert sorted(result["acks"]) == list(range(1, 21))
    assert result["got"] == [f"from ws {i}" for i in range(1, 21)]
    assert result["pongs"] == 1
    assert result["codes"] == [1000, 1000]
