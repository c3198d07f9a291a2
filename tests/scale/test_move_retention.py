"""Moves slots back and forth while retention trims and compacts the logs of all shards."""

import asyncio
import os
import random

from support.api.device import new_accounts
from support.api.traffic import read_inbox
from support.ctl.backup import restore, verify
from support.node_state import on_disk
from support.presets import FAST_RETENTION
from support.programs import ctl_json
from support.server import Node
from support.waiting import until

ROUNDS = 8
SIZE = 3000
# Retention scans only ten segments per second, so they must not be too small.
SETTINGS = [*FAST_RETENTION, "store.segment_size=1MiB"]


def hex_id(device):
    return f"{device.account:016x}"


async def send_across_moves(node, sender, online, recipients):
    """Returns the bodies that were sent to each recipient."""
    sent = {recipient: [] for recipient in recipients}
    rng = random.Random(1)
    for device in (sender, *online):
        await device.connect(node.address)
    for _ in range(ROUNDS):
        slots = rng.choice(["0-16383", "0-9999", "6000-16383"])
        moving = asyncio.create_task(asyncio.to_thread(
            ctl_json, node, "slots", "move", slots, str(rng.randrange(3)), "--all", "--wait"))
        acks = []
        for recipient in 6 * recipients:
            sent[recipient].append(os.urandom(SIZE))
            message = sender.compose(recipient.account, sent[recipient][-1])
            acks.append((message, await sender.submit(message)))
        await moving
        for message, first in acks:
            retry = await sender.submit(message)
            assert all(retry[name] == first[name] for name in ("shard", "offset", "lamport", "n"))
    for device in online:
        await device.wait_inbox(len(sent[device]))
        assert device.bodies() == sent[device]
        await device.close()
    await sender.close()
    return sent


def test_holds_erasure_and_expiry_apply_after_repeated_moves(work_dir):
    node = Node(work_dir / "data", SETTINGS).start()
    try:
        ctl_json(node, "shard", "split", "--count", "3", "--wait")
        (sender, _), = new_accounts(node, 1, devices=2)
        recipients = online, held, offline, erased = [d for (d,) in new_accounts(node, 4)]
        node.admin("account-hold", account=hex_id(held), on=True)
        sent = asyncio.run(send_across_moves(node, sender, [online, held], recipients))

        def is_deleted(device):
            return not any(on_disk(node, body) for body in sent[device])

        def assert_inbox_is_complete():
            inbox = asyncio.run(read_inbox(None, offline, len(sent[offline]), node))
            assert [record["body"] for record in inbox] == sent[offline]

        for device in (erased, sender):  # the sender's inbox has a copy of every body
            node.admin("account-erase", account=hex_id(device))
        node.kill()
        node.start()
        until(lambda: is_deleted(erased), "the erasure in all former shards")
        assert_inbox_is_complete()
        ctl_json(node, "scrub", "all", "--wait")

        ctl_json(node, "backup", "--to", work_dir / "backup")
        verify(work_dir / "backup")
        restore(work_dir / "backup", "--data", work_dir / "restored")
        node.finish()
        for index in (work_dir / "restored").glob("shards/*/seg/*.idx"):
            index.unlink()
        node = Node(work_dir / "restored", [*SETTINGS, f"node.keys={node.data}"]).start()
        assert_inbox_is_complete()
        ctl_json(node, "slots", "move", "0-16383", "1", "--all", "--wait")
        assert_inbox_is_complete()

        # These were acknowledged, so the compactions would have deleted them but for the hold.
        assert all(on_disk(node, body) for body in sent[held])
        node.admin("account-hold", account=hex_id(held), on=False)
        node.admin("retention-ttl", seconds=1)
        until(lambda: all(map(is_deleted, recipients)), "the expiry of originals and copies")
    finally:
        node.finish()
