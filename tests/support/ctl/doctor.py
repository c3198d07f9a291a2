"""Runs `quipuctl doctor`, and parses its findings."""

import json
import subprocess

from support.programs import CTL
from support.testenv import WAIT_S

GOOD, WARN, ERROR = 0, 4, 5


def doctor(*node_args):
    """Runs doctor and returns (exit status, findings)."""
    result = subprocess.run([CTL, *node_args, "--json", "doctor"], capture_output=True,
                            text=True, timeout=2 * WAIT_S)
    assert result.returncode in (GOOD, WARN, ERROR), result.stderr
    response = json.loads(result.stdout)
    assert response["worst"] == {GOOD: "ok", WARN: "warning", ERROR: "error"}[
        result.returncode]
    return result.returncode, response["findings"]


def ids(findings):
    return {f["id"] for f in findings}
