"""Tests the signed message log against Go's sumdb packages and against litewitness.

litewitness and witnessctl are in the Debian package torchwood, which Debian 12 lacks. Unpack it
with `dpkg -x` and add its usr/bin to the PATH.
"""
import asyncio
import os
import shutil
import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from javascript import HERE
from support.api.device import new_accounts
from support.audit import audit_api as api
from support.audit.msglog import Key
from support.server import Cluster, Node
from support.testenv import WAIT_S
from support.waiting import until

GOPATH = Path("/usr/share/gocode")
SETTINGS = ["audit.checkpoint_interval=50ms", "sends.burst=0", "sends.non_contact_burst=0",
            "quota.write_rate=0"]
TRIM_SOON = ["store.segment_size=64KiB", "checkpoint.age=1s", "retain.period=1s",
             "retain.roll_age=1s"]


def run(*args, **options):
    return subprocess.run(args, capture_output=True, text=True, timeout=4 * WAIT_S, **options)


def output_of(*args, **options):
    result = run(*args, **options)
    assert result.returncode == 0, result.stderr
    return result.stdout


@pytest.fixture
def go_verifier(tmp_path):
    if not shutil.which("go") or not (GOPATH / "src/golang.org/x/mod").exists():
        pytest.skip("the check by Go's sumdb needs golang-go and golang-golang-x-mod-dev")
    output_of("go", "build", "-o", tmp_path / "verifier", HERE / "transparency/main.go",
              env=os.environ | {"GO111MODULE": "off", "GOPATH": str(GOPATH), "CGO_ENABLED": "0"})
    return tmp_path / "verifier"


async def acknowledge(node, device, count):
    await device.connect(node.address)
    await device.wait_inbox(count)
    await device.close()


def test_go_verifies_checkpoints_tiles_and_proofs_before_and_after_trimming(go_verifier):
    with Cluster(shards=1, settings=SETTINGS + TRIM_SOON) as cluster:
        node = cluster.any()
        (sender,), (recipient,), (offline,) = new_accounts(node, 3)
        credential = ":".join(node.auditor())
        api.send_messages(node, sender, recipient.account, 37, size=1000)
        api.wait_signed(node)
        old, key = api.latest_checkpoint(node), node.admin("audit-keys")["shards"][0]["log_key"]

        def verify(first, checkpoint=old.encode().decode()):
            return run(go_verifier, f"http://{node.address}/v1/audit/0/", key, credential,
                       str(first), checkpoint)

        def count_verified(first):
            api.wait_signed(node)
            result = verify(first)
            assert result.returncode == 0, result.stderr
            return [int(word) for word in result.stdout.split()[::2]]

        api.send_messages(node, sender, recipient.account, 363, size=1000)
        api.send_messages(node, sender, offline.account, 200)
        leaves, entries = count_verified(0)
        assert leaves == entries >= 600
        forged = old.encode().decode().replace(f"\n{old.size}\n",
                                               f"\n{old.size + 1}\n")
        assert "invalid signature" in verify(0, forged).stderr

        asyncio.run(acknowledge(node, recipient, 400))
        until(lambda: api.wait_signed(node)[0]["start"] > 256, "retention to trim a tile")
        assert api.request(node, "/v1/audit/0/tile/entries/000",
                           credential.split(":")).status == 410
        leaves, entries = count_verified(512)
        assert leaves > 600 and entries == leaves - 512


class Litewitness:
    NAME = "witness.example"

    def __init__(self, directory, stack):
        self.database, agent = directory / "witness.db", directory / "agent"
        key, key_file = Key(os.urandom(32)), directory / "key"
        key_file.touch(0o600)
        key_file.write_bytes(key.private.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH,
            serialization.NoEncryption()))
        self.start(stack, "ssh-agent", "-D", "-a", agent)
        environment = os.environ | {"SSH_AUTH_SOCK": str(agent)}
        until(lambda: run("ssh-add", key_file, env=environment).returncode == 0, "ssh-agent")
        fingerprint = output_of("ssh-add", "-l", env=environment).split()[1]
        with socket.create_server(("127.0.0.1", 0)) as unused:
            self.address = f"127.0.0.1:{unused.getsockname()[1]}"
        self.arguments = ("litewitness", "-db", self.database, "-name", self.NAME, "-ssh-agent",
                          agent, "-key", fingerprint, "-listen", self.address)
        self.key = key.witness_key(self.NAME)

    def start(self, stack, *args):
        process = stack.enter_context(subprocess.Popen(args, stdin=subprocess.DEVNULL))
        stack.callback(process.kill)

    def register(self, origin, key):
        output_of("witnessctl", "add-log", "-db", self.database, "-origin", origin)
        output_of("witnessctl", "add-key", "-db", self.database, "-origin", origin, "-key", key)


@pytest.mark.skipif(not all(map(shutil.which, ("litewitness", "witnessctl", "ssh-agent"))),
                    reason="the check by a real witness needs litewitness (torchwood) and "
                           "ssh-agent on the PATH")
def test_litewitness_cosigns_checkpoints_and_rejects_a_fork(tmp_path):
    with ExitStack() as stack:
        witness = Litewitness(tmp_path, stack)

        def start(name):
            node = Node(tmp_path / name, [
                *SETTINGS, "shards.count=1", "witness.interval=20ms",
                f"witness.servers={witness.key} http://{witness.address}"]).start()
            stack.callback(node.kill)
            return node

        def witnessed_size(node):
            api.wait_signed(node, "witnessed")
            checkpoint = api.witnessed_checkpoint(node)
            assert checkpoint.is_signed_by(witness.key)
            return checkpoint.size

        node = start("original")
        api.wait_signed(node)
        shard, = node.admin("audit-keys")["shards"]
        witness.register(shard["origin"], shard["log_key"])
        witness.start(stack, *witness.arguments)
        witnessed_size(node)
        (sender, other_device), (recipient,) = (new_accounts(node, 1, devices=2) +
                                                new_accounts(node, 1))
        api.send_messages(node, sender, recipient.account, 11)
        common_size = witnessed_size(node)
        node.stop()
        shutil.copytree(tmp_path / "original", tmp_path / "fork")

        node = start("original")
        api.send_messages(node, sender, recipient.account, 5)
        assert witnessed_size(node) > common_size
        node.stop()

        # The copy has the same keys and origin, but appends other records.
        node = start("fork")
        api.send_messages(node, other_device, recipient.account, 20)
        node.process.wait_line("event=witness_rejected .*the checkpoint is inconsistent")
        assert api.witnessed_checkpoint(node).size == common_size
