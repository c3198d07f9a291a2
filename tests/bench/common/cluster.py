"""The cluster of a benchmark. tools/dev/cluster manages its processes, so that quipu-bench can
restart a node through a command."""

import contextlib
import json
import os
import re
import select
import shutil
import signal
import ssl
import subprocess
import sys
import urllib.request
from pathlib import Path

from bench.common.results import parse_report
from bench.common.workspace import BASE_PORT, DIR, PROGRAMS, TIMEOUT_S, cpu_seconds, join, log, run
from support import testenv
from support.audit.readers import Readers
from support.waiting import until

NODES = int(os.environ.get("QUIPU_CLUSTER_SIZE", 3))
BALANCE_S = 3.5     # the leaders of a new cluster move after three seconds
HTTP = urllib.request.build_opener(
    urllib.request.ProxyHandler({}),
    urllib.request.HTTPSHandler(context=ssl._create_unverified_context()))
GATEWAY, PEER, KAFKA = 0, 1000, 2000    # offsets of the ports
RESTART = ["--restart", "tools/dev/cluster restart"]
MANY_REGISTRATIONS = "registration.country_hourly_limit=0"
LIMITS = [*testenv.SEND_LIMITS, "quota.request_percent"]


class Cluster:
    """A temporary cluster, without quotas unless `limits` is set. Use it as a context manager.

    If `tree` is the source tree of another commit, that commit's scripts and programs are used.
    Clusters that run at the same time need different values of `position`.
    """

    def __init__(self, settings="", nodes=NODES, workers=0, tree=None, position=0, limits=False):
        if not limits:
            settings += "".join(f" {name}=0" for name in LIMITS if f"{name}=" not in settings)
        self.dir = Path(f"{DIR}.cluster-{position}")
        self.port = BASE_PORT + 20 * position
        self.scheme = "https" if "gateway.tls_cert" in settings else "http"
        self.nodes, self.workers = range(1, nodes + 1), range(11, 11 + workers)
        self.tree = tree
        self.programs = Path(tree, "build/release").resolve() if tree else PROGRAMS
        self.env = dict(os.environ, B=str(self.programs),
                        QUIPU_CLUSTER_DIR=str(self.dir), QUIPU_BASE_PORT=str(self.port),
                        QUIPU_CLUSTER_SET=settings, QUIPU_CLUSTER_SIZE=str(nodes),
                        QUIPU_CLUSTER_WORKERS=str(workers))

    def __enter__(self):
        self.kill_all()     # after an interrupted run
        shutil.rmtree(self.dir, ignore_errors=True)
        try:
            self.control("start")
            until(self.leaders_are_balanced, "balanced leaders", TIMEOUT_S, interval=0.2)
        except BaseException as error:
            self.__exit__(error)
            raise
        return self

    def __exit__(self, error, *_):
        self.kill_all()
        if error or os.environ.get("KEEP"):
            log(f"data and logs are left in {self.dir}")
        else:
            shutil.rmtree(self.dir)

    def control(self, *arguments):
        """Runs a command of tools/dev/cluster."""
        run("tools/dev/cluster", *arguments, cwd=self.tree, env=self.env, stderr=subprocess.PIPE)

    def kill_all(self):
        """Kills all processes at the same moment, and waits until they have exited."""
        with contextlib.ExitStack() as stack:
            for path in self.dir.glob("*/pid"):
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                    pid = int(path.read_text())
                    # The file may be stale.
                    if bytes(path.parent) in Path(f"/proc/{pid}/cmdline").read_bytes():
                        process = os.pidfd_open(pid)
                        stack.callback(os.close, process)
                        stack.callback(select.select, [process], [], [], TIMEOUT_S)
                        os.kill(pid, signal.SIGKILL)

    def restart_cold(self):
        """Restarts the servers and then, as root, drops the page cache."""
        self.control("stop")
        self.control("start")
        os.sync()
        try:
            Path("/proc/sys/vm/drop_caches").write_text("3")
        except OSError as e:
            log(f"the page cache stays warm: {e}")

    def edit_config(self, old, new):
        """Replaces a line in the configuration of each node, with effect from its next start."""
        for path in self.dir.glob("*/quipud.conf"):
            lines = path.read_text().split("\n")
            lines[lines.index(old)] = new
            path.write_text("\n".join(lines))

    def ctl(self, *arguments):
        return run(self.programs / "quipuctl", "--data", self.dir / "1/data", *arguments,
                   stderr=subprocess.PIPE)

    def command(self, name, *options):
        """Returns the command line for a command of quipu-bench, or else of quipu-harness."""
        program = self.programs / "quipu-bench"
        if subprocess.run([program, "help", name], capture_output=True).returncode:
            program = self.programs / "quipu-harness"
        return [program, name, "--gateway", join(map(self.address, self.nodes)),
                "--admin", join(self.dir / f"{n}/data/admin.sock" for n in self.nodes),
                "--token-key", self.dir / "token.key", "--data", self.dir / "1/data", *options]

    def bench(self, *arguments):
        """Runs such a command, and returns its report."""
        return parse_report(run(*self.command(*arguments), cwd=self.tree, env=self.env))

    def show(self, *arguments):
        """Runs such a command, and lets it print its report."""
        run(*self.command(*arguments), cwd=self.tree, env=self.env, stdout=None)

    def readers(self):
        return Readers(self.dir, [self.address(n) for n in self.nodes],
                       join(self.address(n, KAFKA) for n in self.nodes), self.programs)

    def cpu_seconds(self):
        """Returns the CPU time of each node."""
        return [cpu_seconds(self.pid(n)) for n in self.nodes]

    def pid(self, number):
        return int((self.dir / f"{number}/pid").read_text())

    def address(self, number, port=GATEWAY):
        return f"127.0.0.1:{self.port + port + number}"

    def metrics(self, *names):
        """Returns the sum of each metric over the nodes, and over its labels if none is named."""
        text = "".join(HTTP.open(f"{self.scheme}://{self.address(n)}/metrics",
                                 timeout=TIMEOUT_S).read().decode() for n in self.nodes)

        def total(name):
            if f"{name} " not in text:
                sys.exit(f"bench: the nodes have no metric {name}")
            sample = rf"^(?:quipu_)?{re.escape(name)}(?:{{.*}})? (\S+)"
            return sum(map(float, re.findall(sample, text, re.M)))
        return [total(name) for name in names]

    def leaders_are_balanced(self):
        return all(shard["leader"] == self.nodes[shard["shard"] % len(self.nodes)]
                   for shard in json.loads(self.ctl("--json", "shard", "list"))["shards"])

    def wait_for_stable_leaders(self):
        """Waits until the leader balancer has finished. Returns the number of elections so far."""
        counts = [None]

        def unchanged():
            counts.extend(self.metrics("raft_elections_total"))
            return counts[-1] == counts[-2]
        until(unchanged, "the end of the elections", TIMEOUT_S, BALANCE_S)
        return counts[-1]

    def file_bytes(self, pattern):
        """Returns the size of the matching files in the data directory of node 1."""
        return sum(path.stat().st_size for path in (self.dir / "1/data").rglob(pattern))
