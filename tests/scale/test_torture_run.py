"""Runs a short torture test on real nodes. `make torture` runs the long one."""

import json
import subprocess

import pytest

from support.testenv import BUILD, ROOT, SANITIZED


@pytest.mark.skipif(SANITIZED, reason="sanitizers do not work with a preloaded library")
def test_short_torture_run_has_no_violations(tmp_path):
    work_dir = tmp_path / "torture"
    result = subprocess.run(
        [ROOT / "tools/dev/suites/torture", "--minutes", "0.6", "--rate", "120",
         "--accounts", "12", "--seed", "1", "--directory", work_dir],
        capture_output=True, text=True, timeout=600,
        env={"B": str(BUILD), "PATH": "/usr/sbin:/usr/bin:/sbin:/bin"})
    if result.returncode == 77:
        pytest.skip(result.stderr.strip() or result.stdout.strip())
    assert result.returncode == 0, result.stdout[-6000:] + result.stderr[-2000:]
    report = json.loads((work_dir / "report.json").read_text())
    assert report["acked"] > 200 and report["faults"] >= 2, report
    linear = report["linear"]
    assert linear["operations"] > 40 and linear["accounts"] >= 2, linear
    assert not linear["bad"] and not linear["undecided"], linear
    assert report["media"]["completed"] and report["push"]["notifications"], report
    assert report["audit"]["verified"] >= 2 and report["audit"]["replayed"] >= report["acked"]
