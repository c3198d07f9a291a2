"""Controls one quipud node: its process, disk, network namespace and fault-injection shim."""

import json
import mmap
import os
import signal
import socket
import struct
import subprocess
import time
from pathlib import Path

from support.unix_socket import connect_unix
from torture.testbed import Disk, NetNamespace

GATEWAY, PEER, KAFKA = 8443, 9081, 9092      # TCP ports


class AdminError(Exception):
    """The node returned an error for an admin command."""

    def __init__(self, response):
        self.error = response["error"]
        super().__init__(f"{response['error']}: {response['detail']}")


class NoResponse(Exception):
    """The node is down, paused or too slow. The command may still take effect."""


class Control:
    """Accesses `struct control` of shim.c through a file that the node also maps."""

    FIELDS = {"no_sync": ("I", 0), "sync_delay_ms": ("I", 4), "fail_sync": ("I", 8),
              "fail_write": ("I", 12), "clock_ms": ("q", 16), "syncs": ("Q", 24),
              "failed": ("Q", 32), "fail_store": ("I", 40)}

    def __init__(self, path):
        self.path = Path(path)
        self.path.write_bytes(bytes(4096))
        with open(self.path, "r+b") as f:
            self.map = mmap.mmap(f.fileno(), 4096)

    def __setitem__(self, name, value):
        fmt, offset = self.FIELDS[name]
        struct.pack_into(fmt, self.map, offset, value)

    def __getitem__(self, name):
        fmt, offset = self.FIELDS[name]
        return struct.unpack_from(fmt, self.map, offset)[0]


class Node:
    def __init__(self, n, run, settings, disk_mib):
        self.n = n
        self.run = run
        self.netns = NetNamespace(n)
        self.disk = Disk(run.work_dir, f"node-{n}", disk_mib)
        self.data = self.disk.path / "data"
        self.control = Control(run.work_dir / f"shim-{n}")
        self.log_path = run.directory / f"node-{n}.log"
        self.conf = run.work_dir / f"node-{n}.conf"
        self.process = None
        self.paused = False
        self.started = 0.0
        self.starts = 0
        self.crashes = 0        # unexpected exits
        self._configure(settings)

    def _configure(self, settings):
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

    def cut_power(self):
        self.disk.cut()
        self.kill()

    def remount(self):
        self.disk.unmount()
        self.disk.mount()

    # ---- Admin socket and log

    def admin(self, command, timeout=3.0, **params):
        if not self.up or self.paused:
            raise NoResponse(f"node {self.n} is not running")
        try:
            with socket.socket(socket.AF_UNIX) as s:
                s.settimeout(timeout)
                connect_unix(s, self.data / "admin.sock")
                s.sendall(json.dumps({"command": command, **params}).encode() + b"\n")
                received = b""
                while not received.endswith(b"\n"):
                    chunk = s.recv(1 << 20)
                    if not chunk:
                        raise NoResponse(f"node {self.n} closed the connection")
                    received += chunk
        except OSError as e:
            raise NoResponse(f"node {self.n}: {e}") from None
        response = json.loads(received)
        if not response["ok"]:
            raise AdminError(response)
        return response

    def tail(self, lines=12):
        text = self.log_path.read_text(errors="replace").splitlines()
        return "\n".join(line for line in text[-400:]
                         if "level=info" not in line and "level=debug" not in line
                         )[-200 * lines:]
