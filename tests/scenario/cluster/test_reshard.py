"""Tests quipuctl shard split and slots move on a single node (docs/operations/resharding.md).
tests/scale/test_split.py covers clusters and crashes."""

import asyncio
import os
import re
import resource
import select
import socket
import subprocess
from contextlib import ExitStack

import pytest

from support.api.device import new_accounts
from support.api.traffic import read_inbox, send_all
from support.ctl.backup import admin_relay, restore
from support.ctl.shards import shares
from support.node_state import actions
from support.programs import CTL, ctl_json, quipuctl, run
from support.server import AdminError, Node
from support.testenv import BUILD, WAIT_S
from support.waiting import until


@pytest.fixture
def small(work_dir):
    node = Node(work_dir / "data", ["shards.count=2"]).start()
    yield node
    node.finish()


def test_split_keeps_inboxes_and_policies_also_in_a_backup(small, work_dir):
    sender, *recipients = [d for (d,) in new_accounts(small, 9)]
    for recipient in recipients:
        asyncio.run(send_all(small, sender, recipient, [b"one", b"two"]))

    def inboxes(node):
        return [asyncio.run(read_inbox(None, recipient, 2, node)) for recipient in recipients]

    before = inboxes(small)
    small.admin("retention-minimum", seconds=77)
    ctl_json(small, "backup", "--to", work_dir / "backup")
    ctl_json(small, "shard", "split", "1", "--wait")
    assert shares(small) == [8192, 4096, 4096]
    ctl_json(small, "shard", "split", "--count", "4", "--wait")
    assert shares(small) == [4096] * 4
    assert not ctl_json(small, "shard", "split", "--count", "4")["moves"]
    assert [s["minimum_s"] for s in small.admin("retention")["shards"]] == [77] * 4
    assert inboxes(small) == before
    account = f"{sender.account:016x}"
    assert ctl_json(small, "slots", "find", account)["shard"] == \
        small.admin("account", account=account)["shard"]

    assert ctl_json(small, "backup", "--to", work_dir / "backup")["shards"] == 4
    assert {"shard-add", "slots-move"} <= {a["action"] for a in actions(small)}
    restore(work_dir / "backup", "--data", work_dir / "restored")
    restored = Node(work_dir / "restored", [f"node.keys={small.data}"]).start()
    try:
        assert shares(restored) == [4096] * 4
        assert inboxes(restored) == before
    finally:
        restored.finish()


def test_dry_runs_and_impossible_moves_change_nothing(small):
    before = small.admin("slots", owners=True)
    assert ctl_json(small, "shard", "split", "--count", "3", "--dry-run")["added"] == 1
    assert ctl_json(small, "slots", "move", "10-19", "1", "--dry-run")["moves"] == [
        {"source": 0, "target": 1, "slots": 5, "first": 10, "last": 18}]
    for line, reason in [("shard split 2", "shard 2 does not exist"),
                         ("shard split --count 1", "cannot be removed"),
                         ("slots move 5 2", "shard 2 does not exist"),
                         ("slots move 9-5 1", "invalid value"),
                         ("slots move 5-9 1", "confirm with --all"),
                         ("slots cancel 1", "not in the queue")]:
        result = quipuctl("--data", small.data, *line.split())
        assert result.returncode and reason in result.stderr
    with pytest.raises(AdminError, match="no slot is selected"):
        small.admin("slots-move", source=0, target=1, first=1, last=1, token=1)
    with pytest.raises(AdminError, match="bad-request"):
        small.admin("shard-add", shard=3)
    assert small.admin("slots", owners=True) == before


def test_cancelled_move_fails_the_waiting_command_and_can_be_repeated(small):
    ctl_json(small, "consumers", "pause", "fanout")      # keeps the move from finishing
    move = ["slots", "move", "0-999", "1", "--all", "--wait"]
    with subprocess.Popen([BUILD / "quipuctl", "--data", small.data, *move], text=True,
                          stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) as waiting:
        try:
            assert " of 500 slots" in waiting.stderr.readline()
            ctl_json(small, "slots", "cancel", "1")
            assert waiting.wait(WAIT_S) == 1 and "move 1 was cancelled" in waiting.stderr.read()
        finally:
            waiting.kill()
    assert shares(small) == [8192, 8192]
    ctl_json(small, "consumers", "resume", "fanout")
    ctl_json(small, *move)
    assert [m["phase"] for m in ctl_json(small, "slots", "status")["moves"]] == ["cancelled",
                                                                                 "done"]
    assert "already serves" in quipuctl("--data", small.data, "slots", "cancel", "2").stderr


def test_backup_is_complete_although_slots_move_between_its_snapshots(small, work_dir):
    accounts = [small.account()[0] for _ in range(24)]
    assert {small.admin("account", account=a)["shard"] for a in accounts} == {0, 1}

    def move_before_the_second_snapshot(request, forward):
        if request == {"command": "backup-index", "shard": 1}:
            ctl_json(small, "slots", "move", "0-16383", "0", "--all", "--wait")
        return forward()

    with admin_relay(work_dir / "relay", small, move_before_the_second_snapshot):
        run([CTL, "--socket", work_dir / "relay", "backup", "--to", work_dir / "backup"])
    restore(work_dir / "backup", "--data", work_dir / "restored")
    restored = Node(work_dir / "restored", [f"node.keys={small.data}"]).start()
    try:
        assert {restored.admin("account", account=a)["shard"] for a in accounts} == {0}
    finally:
        restored.finish()


def test_shard_is_not_added_without_descriptors(fresh_node):
    shards = fresh_node.admin("slots")["shards"]
    resource.prlimit(fresh_node.process.process.pid, resource.RLIMIT_NOFILE, (256, 256))
    with pytest.raises(AdminError, match="open files"):
        fresh_node.admin("shard-add", shard=shards)
    assert fresh_node.admin("slots")["shards"] == shards


def test_split_beyond_the_descriptor_limit_adds_no_shard(small):
    resource.prlimit(small.process.process.pid, resource.RLIMIT_NOFILE, (512, 512))
    result = quipuctl("--data", small.data, "shard", "split", "--count", 64)
    assert result.returncode == 1 and "open files" in result.stderr
    assert small.admin("slots")["shards"] == 2


def test_added_shards_lower_the_connection_limit(small):
    resource.prlimit(small.process.process.pid, resource.RLIMIT_NOFILE, (400, 400))
    ctl_json(small, "shard", "split", 1, "--wait")
    limit = int(until(lambda: re.search(r"descriptor_limit_low limit=400 .* now=(\d+)",
                                        small.process.log), "the warning").group(1))
    limit += 8  # the slots for probes
    host, port = small.address.rsplit(":", 1)
    with ExitStack() as stack:
        # The gateway would close some connections early if one address had many.
        clients = [stack.enter_context(socket.create_connection(
            (host, port), source_address=(f"127.0.1.{1 + i % 16}", 0))) for i in range(limit - 1)]
        until(lambda: small.admin("stats")["stats"]["connections"] == limit - 1, "the connections")
        # The gateway accepts the last two in one batch.
        with small.paused():
            clients += [stack.enter_context(socket.create_connection((host, port)))
                        for _ in range(2)]
        refused, _, _ = select.select(clients, [], [], WAIT_S)
        assert refused == clients[-1:]


def test_replica_keeps_few_segments_open(work_dir):
    def open_files():
        return node.admin("stats")["stats"]["process_open_fds"]

    async def fill():
        await sender.connect(node.address)
        for _ in range(40):
            await sender.send(recipient.account, os.urandom(60000))
        await sender.abort()

    node = Node(work_dir / "data", ["shards.count=1", "store.segment_size=64KiB",
                                    "checkpoint.age=1s"]).start()
    try:
        (sender,), (recipient,) = new_accounts(node, 2)
        before = open_files()
        asyncio.run(fill())
        assert len(list(node.data.glob("shards/*/seg/*.seg"))) > 16
        until(lambda: open_files() <= before + 4, "the sealed segments to be closed")
    finally:
        node.kill()
