"""Runs `quipu-audit verify` as an auditor who keeps state between runs."""

import datetime
import json
import re
import shutil
import time

from support.audit.audit_api import wait_signed
from support.ctl.backup import config
from support.programs import run_program
from support.waiting import until

VERIFIED, FAILED, USAGE, UNCHECKED, RESTORED, DELETED, NOT_ERASED = range(7)
SETTINGS = ["store.segment_size=64KiB", "audit.checkpoint_interval=20ms", "audit.read_rate=0"]


def next_second():
    """Waits for the next whole second, and returns it. A later cut is complete up to that time."""
    second = int(time.time()) + 1
    until(lambda: time.time() > second + 0.01, "the clock", interval=0.02)
    return datetime.datetime.fromtimestamp(second, datetime.timezone.utc).isoformat()


class Auditor:
    """A credential, a trust file and a state file."""

    def __init__(self, node, directory):
        self.directory = directory
        self.credential, self.trust, self.state = (
            directory / name for name in ("credential", "trust", "state"))
        self.enroll(node)
        wait_signed(node)
        self.trust.write_text(node.admin("audit-trust")["trust"])

    def enroll(self, node):
        self.node = node
        self.credential.unlink(missing_ok=True)
        run_program("quipuctl", "--data", node.data, "auditor", "grant", "acme", "--output",
                    self.credential)

    def server(self, url=None):
        return ["--server", url or f"http://{self.node.address}", "--credential", self.credential]

    def run(self, command, *args, status=VERIFIED):
        return run_program("quipu-audit", command, "--trust", self.trust, *args, status=status)

    def verify(self, *args, status=VERIFIED):
        return json.loads(self.run("verify", "--json", *args, status=status).stdout)

    def audit(self, *args, status=VERIFIED):
        """Verifies the node's cluster against the state file."""
        return self.verify(*self.server(), "--state", self.state, *args, status=status)

    def back_up(self, name):
        run_program("quipuctl", "--data", self.node.data, "--to", self.directory / name, "backup")
        return self.directory / name


def restore(auditor, backup, *settings):
    """Restores the auditor's single node with its keys, and waits for the new epoch."""
    node, old = auditor.node, auditor.directory / "old"
    node.stop()
    node.data.rename(old)
    options = ["--config", config(auditor.directory / "restore.conf",
                                  [f"node.data={node.data}", *settings])] if settings else []
    run_program("quipuctl", "--from", backup, "--data", node.data, "restore", *options)
    for key in old.glob("*.key"):
        shutil.copy(key, node.data)
    node.start()
    until(lambda: not re.search(r"^signers \d+ 1 ", node.admin("audit-trust")["trust"], re.M),
          "the signer sets of the new epoch")
