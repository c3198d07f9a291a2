"""Tests quipuctl backup, verify, download and restore against real S3-compatible services."""
import asyncio
import json
import os
import signal
import subprocess
import threading
from types import SimpleNamespace

import pytest

from support.api.device import new_accounts
from support.api.traffic import read_all
from support.ctl.backup import admin_relay, following, wait_backed_up
from support.host.bucket import Bucket
from support.programs import quipuctl
from support.server import Node
from support.testenv import BUILD, WAIT_S
from support.waiting import until


def succeed(*args):
    result = quipuctl("--json", *args)
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def fail(reason, *args):
    result = quipuctl(*args)
    assert result.returncode == 1 and reason in result.stderr, result.stderr


class Source:
    """A node with one shard, whose first segment needs a multipart upload and two reads."""

    def __init__(self, directory):
        self.node = Node(directory / "data", ["shards.count=1", "store.segment_size=11MiB",
                                              "quota.write_rate=0", "sends.burst=0",
                                              "sends.non_contact_burst=0"]).start()
        (self.sender,), (self.recipient,) = new_accounts(self.node, 2)
        self.bodies = []
        self.send(200)

    def send(self, n):
        async def run():
            await self.sender.connect(self.node.address)
            for _ in range(n):
                self.bodies.append(os.urandom(60_000))
                await self.sender.send(self.recipient.account, self.bodies[-1])
            await self.sender.close()
        asyncio.run(run())

    def backup(self, url, *args):
        return ["backup", "--data", self.node.data, "--to", url, *args]


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    s = Source(tmp_path_factory.mktemp("source"))
    yield s
    s.node.finish()


@pytest.fixture
def service(backup_service):
    return backup_service


@pytest.fixture
def bucket(service, tmp_path):
    b = Bucket(service, tmp_path)
    b.url = b.setting.removeprefix("media.store=").replace("timeout_s=1", f"timeout_s={WAIT_S}")
    b.names = lambda: {name.removeprefix("q/") for name in service.names(b.bucket)}
    return b


@pytest.mark.parametrize("encrypted", [False, True], ids=["plain", "encrypted"])
def test_backup_is_incremental_and_can_be_restored_and_audited(source, bucket, tmp_path, encrypted):
    key = ["--encryption-key", tmp_path / "backup.key"] if encrypted else []
    succeed("backup", "keygen", tmp_path / "backup.key")
    first = succeed(*source.backup(bucket.url, *key))
    assert first["copied"] == first["bytes"] > 11 << 20
    source.send(1)
    second = succeed(*source.backup(bucket.url, *key))
    assert second["reused"] > 10 << 20 and second["copied"] > 0
    assert succeed("backup", "verify", bucket.url, *key)["started_ms"] == second["started_ms"]
    if encrypted:
        fail("--encryption-key", "backup", "verify", bucket.url)

    succeed("backup", "download", bucket.url, tmp_path / "copy", *key)
    catalog = json.loads((tmp_path / "copy/backup.json").read_text())
    assert bucket.names() == {"backup.json", "lock",
                              *(f"log/{p.name}" for p in (tmp_path / "copy/log").iterdir()),
                              *(f["path"] for f in catalog["shard"][0]["files"])}
    (tmp_path / "trust").write_text(quipuctl("--data", source.node.data, "audit", "trust").stdout)
    for location, status in ((tmp_path / "copy", 0), (bucket.url, 2)):
        audit = subprocess.run([BUILD / "quipu-audit", "verify", "--backup", location, "--trust",
                                tmp_path / "trust"], capture_output=True, text=True)
        assert audit.returncode == status, audit.stdout + audit.stderr
    assert "quipuctl backup download" in audit.stdout + audit.stderr

    succeed("restore", "--from", bucket.url, "--data", tmp_path / "data", *key)
    restored = Node(tmp_path / "data", [f"tokens.key={source.node.data}/token.key"]).start()
    try:
        inbox = asyncio.run(read_all(restored.address, source.recipient))
        assert [record["body"] for record in inbox] == source.bodies
    finally:
        restored.finish()


def test_continuous_backup_resumes_and_yields_to_another_writer(source, bucket, tmp_path):
    key = ["--encryption-key", tmp_path / "backup.key"]
    succeed("backup", "keygen", tmp_path / "backup.key")
    with following([source.node], bucket.url, *key) as first:
        snapshots = {name for name in bucket.names() if not name.startswith("log/")}
        source.send(300)    # more than one log file holds
        with following([source.node], bucket.url, *key):
            assert first.end() == 1 and "another backup has started" in first.log
            source.send(1)
            wait_backed_up([source.node])
    assert {name for name in bucket.names() if not name.startswith("log/")} == snapshots
    succeed("restore", "--from", bucket.url, "--data", tmp_path / "data", *key)
    restored = Node(tmp_path / "data", [f"tokens.key={source.node.data}/token.key"]).start()
    try:
        inbox = asyncio.run(read_all(restored.address, source.recipient))
        assert [record["body"] for record in inbox] == source.bodies
    finally:
        restored.finish()


def test_continuous_backup_replaces_deleted_objects(source, service, bucket):
    with following([source.node], bucket.url):
        for prefix in "0000/rows-", "log/":
            victim = min(name for name in bucket.names() if name.startswith(prefix))
            service.delete(bucket.bucket, "q/" + victim)
            wait_backed_up([source.node])
            succeed("backup", "verify", bucket.url)


def test_corrupt_object_is_detected_and_replaced(source, service, bucket):
    succeed(*source.backup(bucket.url))
    victim = next(name for name in bucket.names() if name.endswith(".idx"))
    for content in (b"", b"garbage"):
        service.put(bucket.bucket, "q/" + victim, content)
        fail(f"{victim} is truncated", "backup", "verify", bucket.url)
    succeed(*source.backup(bucket.url, "--checksums"))
    succeed("backup", "verify", bucket.url)


def test_continuous_backup_does_not_take_the_lock_back_when_it_retries(source, bucket, tmp_path):
    def handle(request, forward):
        if request["command"] == "backup-positions" and not running.is_set():
            paused.set()
            running.wait()
        return forward()

    running, paused = threading.Event(), threading.Event()
    running.set()
    with admin_relay(tmp_path / "admin.sock", source.node, handle), \
            following([SimpleNamespace(data=tmp_path)], bucket.url, wait=False) as first:
        wait_backed_up([source.node])
        running.clear()
        try:
            until(paused.is_set, "the next round")
            with following([source.node], bucket.url):
                pass
        finally:
            running.set()
        # The first process finds that its next log file exists, and starts again.
        assert first.end() == 1
        assert "retrying" in first.log and "another backup has started" in first.log
    succeed("backup", "verify", bucket.url)


@pytest.mark.parametrize("killed", [True, False], ids=["killed", "overtaken"])
def test_unfinished_run_does_not_damage_the_backup(source, bucket, killed):
    previous = succeed(*source.backup(bucket.url))
    source.send(40)
    before = bucket.names()
    slow = subprocess.Popen([BUILD / "quipuctl", *source.backup(bucket.url, "--rate", "1")],
                            stderr=subprocess.PIPE, text=True)
    try:
        until(lambda: bucket.names() - before, "a new object")
        slow.send_signal(signal.SIGKILL if killed else signal.SIGSTOP)
        assert succeed("backup", "verify", bucket.url)["started_ms"] == previous["started_ms"]
        latest = succeed(*source.backup(bucket.url))
        slow.send_signal(signal.SIGCONT)
        message = slow.communicate(timeout=WAIT_S)[1]
        assert killed or slow.returncode == 1 and "another backup has started" in message
    finally:
        slow.kill()
    assert succeed("backup", "verify", bucket.url)["started_ms"] == latest["started_ms"]


def test_wrong_destination_or_credentials_change_nothing(source, service, bucket):
    fail("backup.json is missing", "backup", "verify", bucket.url)
    fail("NoSuchBucket", *source.backup(bucket.url.replace(bucket.bucket, "absent")))
    service.put(bucket.bucket, "q/media.id", b"0" * 32)
    fail("unrelated file media.id", *source.backup(bucket.url))
    bucket.write_key("wrong")
    fail("403", *source.backup(bucket.url))
    assert bucket.names() == {"media.id"}
