"""Tests that an interrupted `quipu-audit verify` vouches for nothing that it has not read."""

import json
import signal
import subprocess
from concurrent.futures import Future
from contextlib import closing

from support.audit.replay import INTERRUPTED
from support.audit.verify import RESTORED, SETTINGS, Auditor, restore
from support.mocks.proxy import Proxy
from support.server import Node
from support.testenv import BUILD, WAIT_S


def interrupt_at_shard_1(auditor):
    """Returns the exit status and the output."""
    started = Future()

    def interrupt(path):
        if path.startswith("/v1/audit/1/"):
            proxy.on_request = lambda path: None
            started.result(WAIT_S).send_signal(signal.SIGINT)

    with closing(Proxy(auditor.node.address)) as proxy:
        proxy.on_request = interrupt
        process = subprocess.Popen(
            [BUILD / "quipu-audit", "verify", "--json", "--trust", auditor.trust, "--state",
             auditor.state, *auditor.server(f"http://{proxy.address}")], stdout=subprocess.PIPE)
        started.set_result(process)
        try:
            output, _ = process.communicate(timeout=WAIT_S)
        finally:
            process.kill()
    return process.returncode, output


def test_interrupt_keeps_the_state_and_earlier_findings(work_dir):
    node = Node(work_dir / "data", [*SETTINGS, "shards.count=3"]).start()
    try:
        auditor = Auditor(node, work_dir)
        auditor.audit()
        state = auditor.state.read_bytes()
        backup = auditor.back_up("backup")      # appends a record to shard 0
        assert interrupt_at_shard_1(auditor) == (INTERRUPTED, b"")

        restore(auditor, backup)
        auditor.enroll(node)
        status, output = interrupt_at_shard_1(auditor)
        checks = {f["shard"]: f["check"] for f in json.loads(output)["findings"]}
        assert (status, checks[0], checks[2]) == (RESTORED, "epoch", "interrupted")
        assert auditor.state.read_bytes() == state
    finally:
        node.finish()
