"""The power goes in the middle of uploads: what was told is there, what
was final is whole, and what was under way goes on without a wrong byte.  A real ext4 that
drops what was not synced (tests/torture/testbed.py), in a name space of its own; needs
root."""

import os
import random
import subprocess
import sys
from pathlib import Path

import pytest

from lib.checked import BUILD, ROOT, WAIT_S
from lib.server import Node
from lib.tus import Upload
from lib.waiting import until

sys.path.append(str(ROOT / "tests" / "torture"))
import testbed  # noqa: E402

CUTS = 5


def story(folder):
    disk = testbed.Disk(folder, "disk", 600)
    node = Node(disk.path / "data", ["journal.file_size=4MiB", "journal.max=32MiB",
                                     "shards.count=2"]).start()
    account, (device,) = node.account()
    token = node.token(account, device)
    final = []
    for _ in range(CUTS):
        final.append(Upload(node.address, token, os.urandom(random.randrange(1 << 20))).whole())
        u = Upload(node.address, token, os.urandom(6 << 20))
        assert u.create().status == 201
        told = u.patch(0, random.randrange(1 << 20)).offset
        s = u.cut(told, 3 << 20)
        staged = disk.path / "data/media/staging" / u.url.rsplit("/", 1)[-1]
        until(lambda: staged.stat().st_size > told + (1 << 20), "bytes that nobody synced")
        disk.cut()
        node.kill()
        s.close()
        disk.unmount()
        disk.mount()
        node.start()
        for upload in [u, *final]:
            upload.address = node.address
        at = u.offset()
        print(f"told {told}, there {at}", flush=True)
        assert told <= at <= told + (3 << 20)
        assert u.patch(at).status == 204    # with the right digest
        for upload in final:
            assert upload.get().content == upload.data
        final.append(u)
    node.stop()
    disk.unmount()


def test_power_cuts(tmp_path):
    lacks = testbed.missing(BUILD / "quipud")
    if lacks:
        pytest.skip(f"needs {lacks}")
    done = subprocess.run(["unshare", "--mount", "--pid", "--fork", "--kill-child",
                           "--mount-proc", sys.executable, __file__, tmp_path],
                          capture_output=True, text=True, timeout=6 * WAIT_S)
    if "unshare failed" in done.stderr:
        pytest.skip("no name spaces here")
    assert done.returncode == 0, done.stdout + done.stderr


if __name__ == "__main__":
    story(Path(sys.argv[1]))
