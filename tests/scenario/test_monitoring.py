"""JSON logs and the metrics endpoint. tests/deploy/test_monitoring.py adds a real Prometheus."""

import json
import os
import subprocess

import pytest

from lib.server import QUIPUD, Process


def test_every_log_line_is_json(tmp_path):
    process = Process(["--data", tmp_path, "--listen", "127.0.0.1:0",
                       "--set", "node.log_format=json", "--set", "node.loglevel=debug"])
    try:
        process.wait_line('"event":"ready"')
        assert process.terminate() == 0
    finally:
        process.kill()
    events = {line["event"]: line for line in map(json.loads, process.log.splitlines())}
    assert events["stopped"].keys() == {"ts", "level", "event", "node"}
    assert events["listening"]["gateway"].startswith("127.0.0.1:")


@pytest.mark.parametrize("args, env, reason", [
    (["--data", b"/dev/null/\xff", "--set", "node.log_format=json"], {}, "/dev/null/\ufffd"),
    (["--set", "node.id=x", "--set", "node.log_format=json"], {}, '"x" is not a number'),
    (["--config", "/dev/null/missing"], {"QUIPU_NODE_LOG_FORMAT": "json"}, "/dev/null/missing"),
])
def test_startup_errors_are_json(args, env, reason):
    result = subprocess.run([QUIPUD, *args], env={**os.environ, **env}, capture_output=True)
    last = [json.loads(line) for line in result.stderr.decode().splitlines()][-1]
    assert (result.returncode, last["level"], last["event"]) == (1, "error", "exiting")
    assert reason in last["reason"]
