"""Cuts the power during uploads. Acknowledged bytes and finished objects must survive, and an
interrupted upload must be resumable. The test re-executes this file in a new mount namespace,
with an ext4 file system that drops unsynced writes (tests/torture/testbed.py). It needs root."""

import os
import random
import subprocess
import sys
from pathlib import Path

import pytest

from support.api.tus import Upload
from support.server import Node
from support.testenv import BUILD, WAIT_S
from support.waiting import until
from torture import testbed

CUTS = 5


def run_power_cuts(work_dir):
    disk = testbed.Disk(work_dir, "disk", 600)
    node = Node(disk.path / "data", ["journal.file_size=4MiB", "journal.max=32MiB",
                                     "shards.count=2"]).start()
    account, (device,) = node.account()
    token = node.token(account, device)
    finished = []
    for _ in range(CUTS):
        data = os.urandom(random.randrange(1 << 20))
        finished.append(Upload(node.address, token, data).upload_all())
        u = Upload(node.address, token, os.urandom(6 << 20))
        assert u.create().status == 201
        acked = u.patch(0, random.randrange(1 << 20)).offset
        s = u.partial_patch(acked, 3 << 20)
        staged = disk.path / "data/media/staging" / u.url.rsplit("/", 1)[-1]
        until(lambda: staged.read_bytes().startswith(u.data[:acked + (1 << 20)]),
              "unsynced bytes in the file")
        node.kill()
        disk.cut()
        s.close()
        disk.unmount()
        disk.mount()
        node.start()
        for upload in [u, *finished]:
            upload.address = node.address
        offset = u.offset()
        print(f"acknowledged {acked}, recovered {offset}", flush=True)
        assert acked <= offset <= acked + (3 << 20)
        assert u.patch(offset).status == 204    # the server verifies the digest
        for upload in finished:
            assert upload.get().content == upload.data
        finished.append(u)
    node.stop()
    disk.unmount()


def test_uploads_survive_power_cuts(tmp_path):
    missing = testbed.missing(BUILD / "quipud")
    if missing:
        pytest.skip(f"needs {missing}")
    result = subprocess.run(["unshare", "--mount", "--pid", "--fork", "--kill-child",
                             "--mount-proc", sys.executable, __file__, tmp_path],
                            capture_output=True, text=True, timeout=6 * WAIT_S)
    if "unshare failed" in result.stderr:
        pytest.skip("namespaces are not available")
    assert result.returncode == 0, result.stdout + result.stderr


if __name__ == "__main__":
    run_power_cuts(Path(sys.argv[1]))
