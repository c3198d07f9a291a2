"""Sends the message corpus through a cluster in the background."""

import json
import os
import subprocess

from support.corpus import CORPUS_ARGS
from support.testenv import BUILD, WAIT_S
from support.waiting import until

BENCH = BUILD / "quipu-harness"
# The harness fails by itself if registering or sending makes no progress for stall_s. Its total
# time depends on its share of the CPU, so this limit only ends a harness that hangs.
HANG_S = 20 * WAIT_S


class BenchRun:
    """A `quipu-harness corpus` process."""

    def __init__(self, cluster, *options, stall_s=WAIT_S):
        nodes = cluster.nodes.values()
        self.ready_file = cluster.dir / "begun"
        self.ready_file.unlink(missing_ok=True)
        acks = cluster.dir / f"{os.urandom(4).hex()}.acks"
        self.process = subprocess.Popen(
            [BENCH, "corpus", "--json", "--quiet", "--ready-file", self.ready_file,
             "--gateway", ",".join(n.address for n in nodes),
             "--admin", ",".join(f"{n.data}/admin.sock" for n in nodes),
             "--token-key", cluster.dir / "token.key",
             "--acks", acks, "--data", cluster.dir, "--stall", str(stall_s), *options,
             *CORPUS_ARGS],
            stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def wait_sending(self):
        until(lambda: self.ready_file.exists() or self.process.poll() is not None,
              "the first message", HANG_S)
        assert self.process.poll() is None, self.process.communicate()

    def result(self):
        out, err = self.process.communicate(timeout=HANG_S)
        assert not err, err
        result = json.loads(out)
        assert result["ok"], result.get("failures", result)
        assert self.process.returncode == 0
        return result

    def end(self):
        if self.process.poll() is None:
            self.process.kill()
            self.process.communicate()


def wait_acks(cluster, run, n):
    """Waits until the gateways have sent n more acks. The run must still be in progress."""
    def acks():
        return sum(node.admin("stats")["stats"]["acks"] for node in cluster.running())
    before = acks()
    until(lambda: acks() - before >= n or run.process.poll() is not None, f"{n} acks")
    assert run.process.poll() is None, "the run finished too early"
