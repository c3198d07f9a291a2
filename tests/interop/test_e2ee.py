"""Tests the JavaScript end-to-end encryption (tests/interop/e2ee) in Node.js, both on its own and
against the C implementation."""
import json
import os
import subprocess
import time

from javascript import HERE
from support.testenv import BUILD, ROOT


def test_javascript_unit_tests_pass(e2ee_dir):
    out = subprocess.run(["npm", "test", "--silent"], cwd=e2ee_dir, text=True,
                         env=dict(os.environ, E2EE_GOLDEN=str(ROOT / "tests/golden/e2ee")),
                         capture_output=True, timeout=900)
    assert out.returncode == 0, out.stdout + out.stderr


def test_c_and_javascript_decrypt_each_other(e2ee_dir):
    """Runs E2EE_CONVERSATIONS random conversations over a faulty network (node/e2ee.mjs).
    Set E2EE_SEED to reproduce a run."""
    conversations = int(os.environ.get("E2EE_CONVERSATIONS", 1000))
    seed = int(os.environ.get("E2EE_SEED", time.time()))
    command = ["node", HERE / "node/e2ee.mjs", e2ee_dir,
               BUILD / "tests/interop/e2ee_peer", str(conversations), str(seed)]
    out = subprocess.run(command, text=True, capture_output=True, timeout=600 + conversations)
    print(" ".join(map(str, command)))
    assert out.returncode == 0, out.stderr
    counts = json.loads(out.stdout)
    print(json.dumps(counts, indent=1))
    assert counts["conversations"] == conversations
    assert counts["undecryptable"] == 0, out.stderr
    assert counts["read"] + counts["lost"] == counts["sent"]
    if conversations >= 1000:  # enough for every kind of event to occur
        assert all(counts[name] > 0 for name in counts if name != "undecryptable"), counts


def test_ml_kem_matches_independent_implementation(e2ee_dir, node_dir):
    out = subprocess.run(["node", node_dir / "kem.mjs", e2ee_dir,
                          BUILD / "tests/interop/e2ee_peer", "100"],
                         text=True, capture_output=True, timeout=600)
    assert out.returncode == 0, out.stderr
    assert out.stdout == "100 keys\n"
