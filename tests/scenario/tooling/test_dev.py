"""Tests tools/dev/run and tools/dev/cluster, the scripts behind `make run` and `make cluster`."""

import os
import re
import signal
import subprocess
import sys

import pytest

from support.api.openapi import send
from support.server import own_address
from support.testenv import BUILD, ROOT, WAIT_S
from support.waiting import until

HOST = own_address()


def script(name, *args, env, **options):
    return subprocess.run([ROOT / "tools/dev" / name, *args], cwd=ROOT, env=env,
                          capture_output=True, text=True, timeout=3 * WAIT_S, **options)


class DevServer:
    """Runs tools/dev/run in its own process group, and stops it with SIGINT like Ctrl-C."""

    def __init__(self, work_dir):
        self.dir = work_dir
        self.listen = f"{HOST}:8080"
        self.env = dict(os.environ, B=str(BUILD), QUIPU_GATEWAY_LISTEN=self.listen,
                        QUIPU_NODE_DATA=str(work_dir / "data"),
                        QUIPU_PEOPLE=str(work_dir / "users"))
        del self.env["QUIPU_JOURNAL_FILE_SIZE"]     # use the default
        self.out = work_dir / "out"

    def __enter__(self):
        with open(self.out, "w") as out:
            self.process = subprocess.Popen(
                [ROOT / "tools/dev/run"], cwd=ROOT, env=self.env, stdout=out, stderr=out,
                stdin=subprocess.DEVNULL, start_new_session=True)
        until(lambda: "Press Ctrl-C" in self.text() or self.process.poll() is not None,
              "tools/dev/run to start")
        assert self.process.poll() is None, self.text()
        return self

    def text(self):
        return self.out.read_text()

    def __exit__(self, *exc):
        os.killpg(self.process.pid, signal.SIGINT)
        assert self.process.wait(WAIT_S) == 0, self.text()


def check_auditor_commands(output):
    """Runs the printed commands. Each must show the record of the demo auditor's grant."""
    commands = re.findall(r"^    (\S*quipu-audit replay .*|kcat .*)$", output.replace("\\\n", ""),
                          re.M)
    replay, kcat = commands

    def run(command):
        return subprocess.run(command, shell=True, check=True, cwd=ROOT, stdout=subprocess.PIPE,
                              text=True, timeout=WAIT_S).stdout
    assert "kind=operator" in run(kcat + " -e -q")
    until(lambda: "operator" in run(replay), "a checkpoint that covers the grant")


def test_run_serves_two_users_and_keeps_data_across_restarts(work_dir):
    chat = [sys.executable, ROOT / "tools/dev/suites/chat-check", BUILD / "quipu",
            work_dir / "users/alice", "bob", work_dir / "users/bob", "alice"]
    with DevServer(work_dir) as run:
        output = run.text()
        assert f"http://{run.listen}" in output
        assert f"quipu --home {work_dir}/users/alice chat bob" in output
        assert f"quipu --home {work_dir}/users/bob chat alice" in output
        subprocess.run(chat, check=True, timeout=2 * WAIT_S)
        assert send(run.listen, "GET", "/v1/push/key")[0] == 200
    token = (work_dir / "users/alice/profile.json").read_text()
    with DevServer(work_dir) as run:
        assert (work_dir / "users/alice/profile.json").read_text() == token
        check_auditor_commands(run.text())
        subprocess.run(chat, check=True, timeout=2 * WAIT_S)


def test_run_reports_a_port_in_use(work_dir):
    with DevServer(work_dir) as run:
        second = script("run", env=dict(run.env, QUIPU_NODE_DATA=str(work_dir / "data2"),
                                        QUIPU_PEOPLE=str(work_dir / "users2")))
        assert second.returncode == 1
        assert f"{run.listen} is in use" in second.stderr
        assert not (work_dir / "data2").exists()


def test_run_moves_stale_profiles_aside(work_dir):
    (work_dir / "users/alice").mkdir(parents=True)
    (work_dir / "users/alice/profile.json").write_text("{}")
    with DevServer(work_dir) as run:
        assert "moved the previous profiles to" in run.text()
    [kept] = work_dir.glob("users.*")
    assert (kept / "alice/profile.json").read_text() == "{}"


@pytest.fixture
def dev_cluster(work_dir):
    env = dict(os.environ, B=str(BUILD), QUIPU_CLUSTER_HOST=HOST,
               QUIPU_CLUSTER_DIR=str(work_dir / "cluster"), QUIPU_BASE_PORT="8090",
               QUIPU_CLUSTER_SET="shards.count=8 journal.file_size=4MiB")

    def cluster(*args, code=0):
        """Expects the exit status `code`, or any if it is None."""
        result = script("cluster", *args, env=env)
        assert code in (None, result.returncode), result.stdout + result.stderr
        return result.stdout + result.stderr

    yield cluster
    script("cluster", "stop", env=env)


def test_cluster_starts_loses_a_node_and_stops(dev_cluster, work_dir):
    output = dev_cluster("start")
    for n in (1, 2, 3):
        assert f"http://{HOST}:{8090 + n}" in output
    check_auditor_commands(output)
    # A node is briefly not ready while the leaders are being balanced.
    until(lambda: dev_cluster("status", code=None).count("   ready") == 3, "three ready nodes")
    keys = [work_dir / "cluster/ca/ca.key", work_dir / "cluster/token.key",
            *(work_dir / "cluster/ca").glob("node-[1-3].key")]
    assert len(keys) == 5
    for key in keys:
        assert key.stat().st_mode & 0o077 == 0, key
    assert "killed" in dev_cluster("kill", "2")
    assert "node 2   down" in dev_cluster("status", code=1)
    assert "is not running" in dev_cluster("kill", "2", code=1)
    home = work_dir / "users"
    gateways = [f"--gateway=ws://{HOST}:{8090 + n}" for n in (1, 2, 3)]
    ctl = [BUILD / "quipuctl", "--data", work_dir / "cluster/1/data"]
    for name in ("alice", "bob"):
        subprocess.run([*ctl, "invite", name, "--home", home, *gateways], check=True,
                       timeout=WAIT_S)
    subprocess.run([*ctl, "introduce", "alice", "bob", "--home", home], check=True,
                   timeout=WAIT_S)
    subprocess.run([BUILD / "quipu", "--home", home / "alice", "send", "bob", "two of three"],
                   check=True, timeout=2 * WAIT_S)
    assert "is ready" in dev_cluster("restart", "2")
    out = subprocess.run([BUILD / "quipu", "--home", home / "bob", "follow", "--sync"],
                         check=True, timeout=2 * WAIT_S, capture_output=True, text=True)
    assert out.stdout.count("two of three") == 1
    assert dev_cluster("start").count("is already running") == 3
    assert dev_cluster("stop").count("stopped") == 3
    assert "no node is running" in dev_cluster("stop")
    assert "no node '7'" in dev_cluster("kill", "7", code=1)
