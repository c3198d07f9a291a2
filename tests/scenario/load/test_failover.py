"""Runs a short `quipu-harness failover` against a three-node cluster.

One node is killed or stopped under load, and every device's sends must be acknowledged again.
"""

import json
import subprocess

import pytest

from support.server import Cluster
from support.testenv import BUILD, SLOW, WAIT_S
from support.waiting import until


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as instance:
        # Keep each node's port across restarts, because quipu-harness has fixed addresses.
        for node in instance.nodes.values():
            node.args[node.args.index("127.0.0.1:0")] = node.address
        yield instance


@pytest.mark.parametrize("how, metric", [("kill", "resume"), ("stop", "ack_during_stop")])
def test_sends_resume_after_a_node_goes_down(cluster, work_dir, how, metric):
    nodes = cluster.nodes.values()
    bench = subprocess.Popen(
        [BUILD / "quipu-harness", "failover", "--json", "--quiet", "--only", how,
         "--rounds", "1", "--connections", "24", "--rate", str(200 // SLOW),
         # quipu-harness appends the node ID, so this creates a file that requests the restart.
         "--restart", f"cd {work_dir} && touch",
         "--gateway", ",".join(n.address for n in nodes),
         "--admin", ",".join(f"{n.data}/admin.sock" for n in nodes),
         "--token-key", cluster.dir / "token.key", "--data", cluster.dir],
        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    until(lambda: (work_dir / "1").exists() or bench.poll() is not None,
          "the request to restart node 1", 3 * WAIT_S)
    cluster.nodes[1].kill()
    cluster.nodes[1].start()
    out, err = bench.communicate(timeout=3 * WAIT_S)
    result = json.loads(out)
    assert bench.returncode == 0 and result["ok"], (result, err)
    assert result[f"{how}s"] == 1
    assert 0 < result[f"{metric}_p50_us"] <= result[f"{metric}_max_us"]
    assert result["acks"] > 0 and result["server_fdatasyncs"] > 0
