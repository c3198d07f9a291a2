"""A small tmpfs for disk-full tests, mounted in private user and mount namespaces.

It needs no root privileges and disappears when the process that holds the namespaces exits.
"""

import os
import subprocess
from pathlib import Path

import pytest

from support.server import Process, make_temp_dir, remove_dir
from support.testenv import WAIT_S


class Tmpfs:
    def __init__(self, size):
        self.size = size

    def __enter__(self):
        self.dir = make_temp_dir()
        self.mount_point = str(self.dir)
        script = (f"mount -t tmpfs -o size={self.size} none {self.mount_point} && "
                  "echo mounted && read end")
        try:
            self.holder = subprocess.Popen(
                ["unshare", "--user", "--map-root-user", "--mount", "sh", "-c",
                 script], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL)
        except FileNotFoundError:
            pytest.skip("unshare is not installed")
        if self.holder.stdout.readline() != b"mounted\n":
            self.__exit__()
            pytest.skip("cannot mount a tmpfs in a user namespace")
        pid = self.holder.pid
        self.wrap = ["nsenter", "--target", str(pid), "--user", "--mount",
                     "--preserve-credentials"]
        # The mount as seen from outside the namespace.
        self.path = Path(f"/proc/{pid}/root{self.mount_point}")
        return self

    def __exit__(self, *exc):
        self.holder.stdin.close()
        self.holder.stdout.close()
        self.holder.wait(WAIT_S)
        remove_dir(self.dir)

    def process(self, args):
        return Process(args, self.wrap)

    def read_only(self):
        subprocess.run([*self.wrap, "mount", "-o", "remount,ro", self.mount_point],
                       check=True, timeout=WAIT_S)

    def free(self):
        s = os.statvfs(self.path)
        return s.f_bavail * s.f_frsize
