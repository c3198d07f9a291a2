"""Tests key transparency against the JavaScript verifier (e2ee/key_log.js)."""
import json
import subprocess
from contextlib import closing

from javascript import HERE
from support.api.device import hex_id, new_accounts
from support.api.keyring import publish_keys
from support.api.phones import signed_rest
from support.audit.audit_api import Witness, wait_signed
from support.client.users import Users
from support.server import Node


def test_javascript_verifies_searches_and_rejects_forgeries(e2ee_dir, work_dir):
    with closing(Witness("witness.example")) as witness:
        node = Node(work_dir / "data", ["shards.count=2", f"witness.servers={witness.setting}",
                                        "witness.interval=20ms"]).start()
        try:
            wait_signed(node)
            witness.register(node)
            terminal = Users(node, work_dir / "users", names=["alice"])
            devices = [device for device, in new_accounts(node, 40)]
            keys = publish_keys(node, [devices[2]])
            assert signed_rest(node, devices[2], keys, "DELETE", "/v1/accounts/me")[0] == 204
            users = [{"account": hex_id(device), "device": device.number, "token": device.token}
                     for device in devices]
            result = subprocess.run(
                ["node", HERE / "node/key_log.mjs", e2ee_dir, f"http://{node.address}",
                 json.dumps(users),
                 *terminal.args("alice", "send", users[0]["account"], "hello")],
                capture_output=True, text=True, timeout=300)
            assert result.returncode == 0, result.stderr
        finally:
            node.finish()
