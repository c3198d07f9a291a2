"""Controls one quipud node: its process, disk, network namespace and fault-injection shim."""

import os
import signal
import subprocess
import time

from support.host.shim import Shim
from support.server import Admin
from torture.testbed import Disk, NetNamespace

GATEWAY, PEER, KAFKA = 8443, 9081, 9092      # TCP ports


class NoResponse(Exception):
    """The node is down, paused or too slow. The command may still take effect."""


class Node:
    def __init__(self, n, run, disk_mib):
        self.n = n
        self.run = run
        self.netns = NetNamespace(n)
        self.disk = Disk(run.work_dir, f"node-{n}", disk_mib)
        self.data = self.disk.path / "data"
        self.control = Shim(run.work_dir / f"shim-{n}")
        self.log_path = run.directory / f"node-{n}.log"
        self.conf = run.work_dir / f"node-{n}.conf"
        self.settings = {}
        self.process = None
        self.paused = False
        self.started = 0.0
        self.starts = 0
        self.crashes = 0        # unexpected exits

    def configure(self, settings):
        self.settings = settings
        sections = {}
        for key, value in settings.items():
            section, name = key.split(".", 1)
            sections.setdefault(section, []).append(f"{name} = {value}")
        self.conf.write_text("".join(
            f"[{name}]\n" + "".join(f"{line}\n" for line in lines)
            for name, lines in sections.items()))

    @property
    def gateway(self):
        return f"{self.netns.address}:{GATEWAY}"

    # ---- Process control

    @property
    def up(self):
        return self.process is not None and self.process.poll() is None

    def start(self, *options):
        assert not self.process, f"node {self.n} is already running"
        env = dict(os.environ, LD_PRELOAD=str(self.run.shim),
                   QUIPU_NODE_LOOPS=str(1 + (self.run.seed + self.n + self.starts) % 5),
                   QUIPU_SHIM=str(self.control.path),
                   QUIPU_STORE=str(self.run.store.path))
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(
                [*self.netns.command_prefix, str(self.run.quipud), "--config", str(self.conf),
                 *options],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=env,
                start_new_session=True)
        self.started = time.monotonic()
        self.starts += 1

    def kill(self):
        if self.process:
            if self.process.poll() is None:
                self.process.send_signal(signal.SIGKILL)
            self.process.wait(60)
        self.process, self.paused = None, False

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)
        self.paused = True

    def is_stopped(self):
        """Returns True when pause() has taken effect in all threads."""
        flags = os.WSTOPPED | os.WEXITED | os.WNOHANG | os.WNOWAIT
        return os.waitid(os.P_PID, self.process.pid, flags) is not None

    def resume(self):
        if self.paused and self.up:
            self.process.send_signal(signal.SIGCONT)
        self.paused = False

    def stop(self, timeout_s=60):
        """Sends SIGTERM. Returns the exit status, or None if the node had to be killed."""
        self.process.send_signal(signal.SIGTERM)
        try:
            code = self.process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            self.kill()
            return None
        self.process = None
        return code

    def reap(self):
        """Returns the exit status of a process that has exited on its own."""
        code = self.process.wait(60)
        self.process, self.paused = None, False
        return code

    def remount(self):
        self.disk.unmount()
        self.disk.mount()

    # ---- Admin socket and log

    def admin(self, command, timeout=3.0, **params):
        if not self.up or self.paused:
            raise NoResponse(f"node {self.n} is not running")
        try:
            with Admin(self.data, timeout, wait_for_backlog=False) as admin:
                return admin(command, **params)
        except OSError as e:
            raise NoResponse(f"node {self.n}: {e}") from None

    def tail(self, lines=12):
        text = self.log_path.read_text(errors="replace").splitlines()
        return "\n".join(line for line in text[-400:]
                         if "level=info" not in line and "level=debug" not in line
                         )[-200 * lines:]
