"""Tests a node whose disk fills up (docs/operations/troubleshooting.md, "Full disk").

The node runs on a small tmpfs. It must report the disk pressure, reject writes, stay up, and
recover by itself when space is freed.
"""

import errno
import json
import os
import subprocess
import urllib.request

import pytest

from support.api import http_client
from support.api.device import RequestError, new_accounts
from support.api.keyring import b64
from support.host.tmpfs import Tmpfs
from support.server import Admin, Node
from support.testenv import BUILD, WAIT_S
from support.waiting import run, until

SETTINGS = ["journal.file_size=1MiB", "journal.max=8MiB", "journal.queue=2MiB",
            "shards.count=2", "checkpoint.age=1s"]
SIZE = 64 << 20


@pytest.fixture
def disk():
    with Tmpfs(SIZE) as tmpfs:
        yield tmpfs


@pytest.fixture
def node(disk):
    node = Node(disk.path / "data", SETTINGS, wrap=disk.wrap)
    node.args[1] = f"{disk.mount_point}/data"
    node.start()
    try:
        yield node
        assert node.stop()
    finally:
        node.kill()


def leave_free(disk, free):
    """Resizes a filler file so that `free` bytes are available. None removes the file."""
    filler = disk.path / "filler"
    if free is None:
        filler.unlink(missing_ok=True)
        return

    def resize():
        size = f.seek(0, os.SEEK_END) + disk.free() - free
        try:
            os.posix_fallocate(f.fileno(), 0, size)
        except OSError as e:
            if e.errno != errno.ENOSPC:
                raise
            return False    # the node wrote after the free space was measured
        f.truncate(size)
        return True

    with open(filler, "ab") as f:
        until(resize, "a filler file of the right size")


def wait_level(node, name):
    until(lambda: node.admin("status")["disk"]["level"] == name, f"level {name}")


def metric(node, name):
    with urllib.request.urlopen(f"http://{node.address}/metrics", timeout=WAIT_S) as a:
        for line in a.read().decode().splitlines():
            if line.split(" ")[0] == name:
                return float(line.split(" ")[1])
    raise AssertionError(name)


def rest(node, device, method, path, body):
    """Returns (status, Retry-After, problem)."""
    response = http_client.call(node.address, method, path, body, device.token)
    if response.status < 400:
        return response.status, None, None
    return response.status, response.headers["Retry-After"], response.json


def put(node, device, fields):
    body = {**fields, "mid": b64(fields["mid"]), "body": b64(fields["body"])}
    return rest(node, device, "PUT", "/v1/messages/%016x" % body.pop("to"), body)


async def assert_disk_full(device, fields):
    with pytest.raises(RequestError) as e:
        await device.submit(fields)
    assert e.value.name == "disk-full" and e.value.problem["status"] == 503
    assert e.value.frame["retry_ms"] >= 1000


def test_disk_pressure_rises_through_all_levels_and_recovers(disk, node):
    (a,), (b,) = new_accounts(node, 2)
    bodies = [os.urandom(5000) for _ in range(60)]

    async def scenario():
        await a.connect(node.address)
        await b.connect(node.address)
        assert node.admin("status")["disk"]["level"] == "ok"
        for body in bodies[:40]:
            await a.send(b.account, body)
        await b.wait_inbox(40)

        leave_free(disk, SIZE // 6)
        wait_level(node, "warn")
        await a.send(b.account, bodies[40])

        leave_free(disk, SIZE // 10)
        wait_level(node, "refuse")
        fields = a.compose(b.account, bodies[41])
        await assert_disk_full(a, fields)
        status, retry, problem = put(node, a, fields)
        assert status == 503 and int(retry) >= 1
        assert problem["type"] == "/problems/disk-full"
        # The admin socket rejects new accounts and devices too.
        for command, params in (("account-add", {}),
                                ("device-add", {"account": f"{a.account:016x}"})):
            response = node_admin.raw(json.dumps({"command": command, **params}).encode())
            assert not response["ok"] and response["error"] == "disk-full"
            assert response["retry_ms"] >= 1000
            assert "try again in 2 s" in response["detail"]
        # Cursor updates and device removals are still accepted.
        await b.wait_inbox(41)
        applied = node.admin("status")["journal"]["entries"]
        assert rest(node, b, "POST", "/v1/sync/ack", {"cursor": 41})[0] == 204
        assert node.admin("status")["journal"]["entries"] > applied
        node.admin("device-remove", account="%016x" % third_account, device=1)
        assert metric(node, "quipu_disk_pressure") == 2
        assert metric(node, "quipu_disk_size_bytes") == SIZE
        assert 0 < metric(node, "quipu_disk_free_bytes") < SIZE / 8
        assert metric(node, 'quipu_sends_rejected_total{reason="disk-full"}') >= 2

        # On an almost full disk, the node stops writing rather than risk a failed write.
        leave_free(disk, 64 << 10)
        wait_level(node, "readonly")
        await assert_disk_full(a, fields)
        result = subprocess.run(
            [BUILD / "quipuctl", "--socket", node.data / "admin.sock", "status"],
            capture_output=True, text=True, timeout=WAIT_S)
        assert result.returncode == 0
        assert "disk.level" in result.stdout and "readonly" in result.stdout
        assert node.process.process.poll() is None

        leave_free(disk, None)
        wait_level(node, "ok")
        await a.submit(fields)
        for body in bodies[42:]:
            await a.send(b.account, body)
        await b.wait_inbox(60)
        assert b.bodies() == bodies
        await a.close()
        await b.close()

    ((third,),) = new_accounts(node, 1)
    third_account = third.account
    with Admin(node.data) as node_admin:
        run(scenario())
    log = node.process.log
    for level in ("warn", "refuse", "readonly", "ok"):
        assert f"event=disk_pressure pressure={level} " in log
    assert "fatal" not in log


def test_disk_filled_by_messages_loses_nothing(disk, node):
    """The node keeps rejecting sends, also after a restart, until space is freed."""
    (a,), (b,) = new_accounts(node, 2)
    acked = []

    async def fill():
        await a.connect(node.address)
        leave_free(disk, SIZE // 4)
        try:
            while len(acked) < 3000:
                body = os.urandom(20000)
                fields = a.compose(b.account, body)
                await a.submit(fields)
                acked.append(body)
        except RequestError as e:
            assert e.name == "disk-full"
        assert 100 < len(acked) < 3000
        for _ in range(20):
            await assert_disk_full(a, fields)
        return fields, body

    fields, body = run(fill())
    a.reader = None
    assert disk.free() > SIZE // 32
    node.kill()
    node.start()

    async def after_restart():
        await a.connect(node.address)
        await assert_disk_full(a, fields)
        leave_free(disk, None)
        wait_level(node, "ok")
        await a.submit(fields)
        acked.append(body)
        await b.connect(node.address, window=50)
        await b.wait_inbox(len(acked))
        assert b.bodies() == acked
        await a.close()
        await b.close()
    run(after_restart())
