"""Tests that acknowledged, expired and erased records are deleted from the segment files
(docs/operations/retention.md). The node has one shard, small segments and short intervals."""

import asyncio
import os
import subprocess

import pytest

from support.api.device import Closed, RequestError, new_accounts
from support.node_state import on_disk, segments
from support.presets import FAST_RETENTION
from support.server import AdminError, Node
from support.testenv import BUILD, WAIT_S
from support.waiting import until

SIZE = 3000


@pytest.fixture
def node(work_dir):
    started = Node(work_dir / "data", FAST_RETENTION).start()
    try:
        yield started
        assert started.stop()
    finally:
        started.kill()


def run(coroutine):
    return asyncio.run(asyncio.wait_for(coroutine, 6 * WAIT_S))


def shard(node):
    return node.admin("retention")["shards"][0]


def test_acknowledged_records_are_deleted_but_retries_are_still_deduplicated(node):
    (a,), (b,) = new_accounts(node, 2)

    async def scenario():
        await a.connect(node.address)
        await b.connect(node.address)
        for _ in range(99):
            await a.send(b.account, os.urandom(SIZE))
        # This send is recent enough to stay in the deduplication window.
        first = a.compose(b.account, os.urandom(SIZE))
        ack = await a.submit(first)
        for _ in range(51):
            await a.send(b.account, os.urandom(SIZE))
        await b.wait_inbox(151)
        until(lambda: shard(node)["oldest"] > ack["offset"], "the trim")
        until(lambda: len(segments(node)) <= 3, "the trimmed segments to be deleted")
        retry_ack = await a.submit(first)
        assert (retry_ack["lamport"], retry_ack["offset"]) == (ack["lamport"], ack["offset"])
        assert retry_ack.get("dup")
        await a.close()
        await b.close()

    run(scenario())
    assert node.admin("retention")["enabled"]
    # The counter is updated only after the last file is deleted.
    until(lambda: shard(node)["freed"] > 150 * SIZE / 2, "the freed bytes to be counted")
    result = subprocess.run(
        [BUILD / "quipuctl", "--socket", node.data / "admin.sock", "retention",
         "status"], capture_output=True, text=True, timeout=WAIT_S)
    assert result.returncode == 0 and "live_%" in result.stdout


def test_device_is_notified_of_messages_that_expired_while_it_was_offline(node):
    (a,), (b,) = new_accounts(node, 2)
    node.admin("retention-ttl", seconds=2)

    async def scenario():
        await a.connect(node.address)
        await b.connect(node.address)
        await a.send(b.account, b"seen")
        await b.wait_inbox(1)
        await b.close()
        for _ in range(60):
            await a.send(b.account, os.urandom(SIZE))
        until(lambda: shard(node)["oldest"] > 40, "the expired records to be trimmed")
        welcome = await b.connect(node.address)
        assert welcome["resumed"] and welcome["truncated"] > 2
        await a.close()
        await b.close()

    run(scenario())


def test_erasing_an_account_removes_its_messages_from_disk(node):
    (a,), (b,) = new_accounts(node, 2)
    # Random bytes are incompressible, so they appear verbatim in the segment.
    body = os.urandom(SIZE)
    account = "%016x" % b.account

    async def scenario():
        await a.connect(node.address)
        await a.send(b.account, body)
        until(lambda: on_disk(node, body), "the message to reach its segment")
        node.admin("account-erase", account=account)
        with pytest.raises(AdminError) as e:
            node.admin("account-erase", account=account)
        assert e.value.error == "exists"
        until(lambda: not on_disk(node, body), "the message to leave the disk")
        with pytest.raises(RequestError) as e:
            await a.send(b.account, b"too late")
        assert e.value.name == "unknown-recipient"
        await a.close()

    run(scenario())
    with pytest.raises(Closed) as e:
        run(b.connect(node.address))
    assert (e.value.code, e.value.reason) == (4403, "device-removed")


def test_minimum_retention_keeps_records_on_disk_but_not_in_inboxes(node):
    (a,), (offline,), (erased,) = new_accounts(node, 3)
    node.admin("retention-minimum", seconds=3600)
    node.admin("retention-ttl", seconds=1)
    kept, destroyed = os.urandom(SIZE), os.urandom(SIZE)

    def inbox_start():
        return node.admin("account", account="%016x" % offline.account)["oldest"]

    async def scenario():
        await a.connect(node.address)
        await offline.connect(node.address)
        await offline.close()
        await a.send(erased.account, destroyed)
        await a.send(offline.account, kept)
        for _ in range(60):
            await a.send(offline.account, os.urandom(SIZE))
        await a.close()
        node.admin("account-erase", account="%016x" % erased.account)
        until(lambda: inbox_start() == 62, "the expired records to leave the inbox")
        assert (await offline.connect(node.address))["truncated"] == 62
        await offline.close()

    run(scenario())
    until(lambda: not on_disk(node, destroyed), "the erased message to leave the disk")
    assert on_disk(node, kept) and shard(node)["oldest"] == 0
    node.admin("retention-minimum", seconds=1)
    until(lambda: not on_disk(node, kept), "the trim at the end of the minimum retention")
