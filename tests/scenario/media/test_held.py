"""Tests the attachments of an account that is under a legal hold
(docs/operations/retention.md)."""

import json
import os

import pytest

from support.api.tus import Upload, new_account
from support.audit.verify import Auditor, restore
from support.node_state import actions, stored_files
from support.presets import running
from support.programs import run_program
from support.server import AdminError, metric
from support.waiting import until


@pytest.fixture
def node(tmp_path):
    with running(tmp_path / "data", ["media.gc_interval=1s", "media.orphan_scan_interval=1s",
                                     f"media.origin={tmp_path}/origin"]) as started:
        yield started


def ctl(node, *args, **options):
    return run_program("quipuctl", "--data", node.data, *args, **options)


def name_of(u):
    return u.url.rsplit("/", 1)[-1]


def held_account(node):
    account, token = new_account(node)
    node.admin("account-hold", account=account, on=True)
    return account, token


def held_names(node, account):
    return [o["object"] for o in
            json.loads(ctl(node, "--json", "media", "held", account).stdout)["objects"]]


def delete(u):
    assert u.call("DELETE").status == 204
    until(lambda: u.call("HEAD").status == 404, "the deletion")
    return u


def test_deleted_object_is_gone_for_clients_and_kept_until_the_release(node, tmp_path):
    def at_origin():
        return list((tmp_path / "origin/objects").glob("*/*"))

    account, token = held_account(node)
    u = Upload(node.address, token, os.urandom(2_500_000)).upload_all()
    until(at_origin, "the copy at the origin")
    delete(u)
    assert u.get().status == u.call("DELETE").status == 404
    until(lambda: not at_origin(), "the deletion at the origin")
    copy, = stored_files(node)[1]
    assert copy != name_of(u)

    node.kill()
    node.start()
    ctl(node, "slots", "move", "0-16383", "0", "--all", "--wait")
    ctl(node, "slots", "move", "0-16383", "1", "--all", "--wait")
    passes = node.admin("media")["gc"]["passes"]
    until(lambda: node.admin("media")["gc"]["passes"] > passes + 2, "two orphan scans")
    assert metric(node, "media_held_bytes") == len(u.data)
    assert "legal holds: 1 objects, 2.4 MiB" in ctl(node, "media", "status").stdout
    assert name_of(u) in ctl(node, "media", "held", account).stdout
    ctl(node, "media", "export", account, name_of(u), tmp_path / "export")
    assert (tmp_path / "export").read_bytes() == u.data
    action, = (json.dumps(a) for a in actions(node) if a["action"] == "media-export")
    assert name_of(u) in action and account in action

    node.admin("account-hold", account=account, on=False)
    until(lambda: stored_files(node) == (set(), set()), "the deletion of the copy")
    until(lambda: metric(node, "media_held_bytes") == 0, "the metric")
    assert held_names(node, account) == []


def test_hold_keeps_expired_objects_and_those_of_an_erased_account(node):
    account, token = held_account(node)
    reader = new_account(node)[1]
    erased = Upload(node.address, token, b"erased").upload_all()
    Upload(node.address, token, b"unfinished").create(b"un")
    node.stop()
    node.set("media.object_ttl=1s")
    node.start()
    erased.address = node.address
    expired = Upload(node.address, token, b"expired").upload_all()
    until(lambda: expired.get(reader).status == 404, "the expiry")
    assert erased.get(reader).status == 200
    node.admin("account-erase", account=account)
    until(lambda: erased.get(reader).status == 404, "the erasure")
    assert held_names(node, account) == sorted(map(name_of, (erased, expired)))
    until(lambda: [len(names) for names in stored_files(node)] == [0, 2], "only the two copies")


def test_restored_cluster_keeps_the_later_files_of_a_held_account(tmp_path):
    with running(tmp_path / "data", ["media.gc_interval=1s", "media.orphan_scan_interval=1s",
                                     f"media.path={tmp_path}/media"]) as node:
        def stored():
            return {f.name for f in (tmp_path / "media/objects").glob("*/*")}

        auditor = Auditor(node, tmp_path)
        (account, token), (_, other_token) = held_account(node), new_account(node)
        earlier = Upload(node.address, token, os.urandom(1000)).upload_all()
        backup = auditor.back_up("backup")
        delete(earlier)
        until(lambda: name_of(earlier) not in stored(), "the held copy")
        Upload(node.address, token, os.urandom(1000)).upload_all()
        kept = stored()
        unrelated = Upload(node.address, other_token, os.urandom(1000)).upload_all()
        restore(auditor, backup)
        until(lambda: name_of(unrelated) not in stored(), "the deletion of the orphan")
        passes = node.admin("media")["gc"]["passes"]
        until(lambda: node.admin("media")["gc"]["passes"] > passes + 2, "two orphan scans")
        assert stored() == kept and len(kept) == 2
        for name in kept:
            node.process.wait_line(f"event=media_orphan_held name={name} account={account}")
        node.admin("account-hold", account=account, on=False)
        until(lambda: not stored(), "the deletion after the release")


def test_verify_and_export_detect_a_corrupt_copy(node, tmp_path):
    account, token = held_account(node)
    u = delete(Upload(node.address, token, bytes(1000)).upload_all())
    assert "1 objects" in ctl(node, "media", "verify", "--checksums").stdout
    path, = (node.data / "media/objects").glob("*/*")
    with open(path, "r+b") as f:
        f.write(b"bad")
    assert "1 corrupt" in ctl(node, "media", "verify", "--checksums", status=5).stdout
    result = ctl(node, "media", "export", account, name_of(u), tmp_path / "export", status=1)
    assert "does not match its digest" in result.stderr and not (tmp_path / "export").exists()


def test_only_a_recorded_export_of_a_held_copy_can_be_read(node):
    account, token = held_account(node)
    delete(Upload(node.address, token, b"deleted").upload_all())
    live = Upload(node.address, token, b"live").upload_all()
    with pytest.raises(AdminError, match="has selected no data"):
        node.admin("media-export-read", offset=0)
    for name, message in [(name_of(live), "no hold keeps"), ("0" * 32, "no hold keeps"),
                          ("xyz", "32 hex digits")]:
        with pytest.raises(AdminError, match=message):
            node.admin("media-export", account=account, object=name)
