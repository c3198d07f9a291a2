"""Tests tiered storage against real S3-compatible services."""
import asyncio
import os

import pytest

from support.api.device import hex_id, new_accounts
from support.api.traffic import read_all, send
from support.audit.verify import DELETED, NOT_ERASED, VERIFIED, Auditor
from support.host.bucket import Bucket
from support.host.minio import Minio
from support.node_state import on_disk
from support.presets import TIERED, running
from support.server import metric
from support.waiting import until


def test_segments_move_to_the_bucket_and_survive_a_wrong_key(backup_service, tmp_path):
    bucket = Bucket(backup_service, tmp_path)
    bucket.write_key("wrong")
    settings = [*TIERED, bucket.setting.replace("media.store", "tier.location"),
                "store.segment_size=11MiB", "retain.roll_age=24h", "quota.write_rate=0",
                "sends.burst=0", "sends.non_contact_burst=0"]
    with running(tmp_path / "data", settings) as node:
        auditor = Auditor(node, tmp_path)
        (sender,), (recipient,), (erased,) = new_accounts(node, 3)
        bodies = [os.urandom(60_000) for _ in range(200)]   # needs a multipart upload
        send(node, sender, [(erased.account, b"secret"), *((recipient.account, b) for b in bodies)])
        until(lambda: metric(node, "tier_failing_seconds") > 0, "the failure")
        assert on_disk(node, bodies[0])
        bucket.write_key(backup_service.secret)
        until(lambda: not on_disk(node, bodies[0]), "the eviction")
        first = min(backup_service.names(bucket.bucket))

        node.admin("account-erase", account=hex_id(erased))
        until(lambda: [e["state"] for e in auditor.verify(
            *auditor.server(), status=(VERIFIED, DELETED, NOT_ERASED))["erasures"]] == ["complete"],
              "the erasure", interval=0.5)
        node.process.wait_line("event=tier_uploaded .* base=0 .* generation=1")
        names = [name for name in backup_service.names(bucket.bucket) if "markers/" not in name]
        assert names and first not in names
        assert [r["body"] for r in asyncio.run(read_all(node.address, recipient))] == bodies


@pytest.mark.parametrize("backup_service", [Minio], indirect=True, ids=["minio"])
def test_bucket_with_versioning_is_refused(backup_service, tmp_path):
    bucket = Bucket(backup_service, tmp_path)
    backup_service.enable_versioning(bucket.bucket)
    with running(tmp_path / "data",
                 [*TIERED, bucket.setting.replace("media.store", "tier.location")]) as node:
        (sender,), (recipient,) = new_accounts(node, 2)
        send(node, sender, [(recipient.account, b"hello")])
        node.process.wait_line("event=tier_failed .* versioning")
        assert not backup_service.names(bucket.bucket)
