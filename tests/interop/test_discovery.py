"""Tests contact discovery with @cloudflare/voprf-ts, an independent implementation of RFC 9497."""
import os
import subprocess

from javascript import HERE
from support.api.phones import Phone, code_reader


def test_only_registered_number_is_found(server, two_users, node_dir, e2ee_dir):
    alice, _ = two_users
    bob = Phone("+46 70 123 45 67", code_reader(server)).register(server.address)
    env = dict(os.environ, NODE_PATH=str(node_dir / "node_modules"))

    def find(number):
        result = subprocess.run(["node", HERE / "node/find.js", e2ee_dir, server.http,
                                 alice["token"], number],
                                env=env, capture_output=True, text=True, timeout=60)
        assert result.returncode == 0, result.stderr
        return result.stdout.strip()

    assert find("+46701234567") == bob.account
    assert find("+46701234568") == ""
