"""Tests what a restore does with the log of a backup: that the shards fit together, that damage is
detected, and that later restrictions are repeated (docs/decisions/0087 and 0088)."""

import hashlib
import os
import shutil
import threading
import time

import pytest

from support.api.device import Closed, device_in_shard, device_of, hex_id, new_accounts
from support.api.group import CREATE, Group, publish_devices
from support.api.traffic import read_all, send
from support.ctl.backup import (admin_relay, catalog, config, files, following, restore, verify,
                                wait_backed_up)
from support.host.shim import Shim
from support.programs import CTL, ctl_json, quipuctl, run as run_program
from support.server import AdminError
from support.waiting import retry_if_file_vanishes, run, until

TWO = "shards.count=2"


def inbox(node, device):
    return [record.get("body") for record in run(read_all(node.address, device))]


def is_locked_out(node, device):
    try:
        inbox(node, device)
    except Closed:
        return True
    return False


def back_up_through(relay, dest):
    run_program([CTL, "--socket", relay, "backup", "--to", dest])


# ---- Restrictions


def test_older_backup_does_not_bring_back_removed_devices_or_erased_accounts(start, work_dir):
    node, older, live = start(TWO), work_dir / "older", work_dir / "live"
    (stolen, owner), (erased, _), (held, _) = new_accounts(node, 3, devices=2)
    secret = os.urandom(64)
    (sender,), = new_accounts(node, 1)      # a second device would get a copy, which stays
    send(node, sender, [(erased.account, secret)])
    node.admin("account-hold", account=hex_id(held), on=True)
    ctl_json(node, "backup", "--to", older)
    with following([node], live):
        linked = device_of(node, hex_id(owner),
                           node.admin("device-add", account=hex_id(owner))["device"])
        (newcomer,), = new_accounts(node, 1)
        node.admin("account-hold", account=hex_id(held), on=False)
        for device in (stolen, linked):
            node.admin("device-remove", account=hex_id(device), device=device.number)
        for device in (erased, held, newcomer):
            node.admin("account-erase", account=hex_id(device))
        wait_backed_up([node])
    node.finish()
    # They need none of the later backup's snapshots.
    shutil.rmtree(live / "0000")

    def restore_as(name, location, *args):
        path = config(work_dir / "n.ini", [f"node.data={work_dir / name}",
                                           f"backup.location={location}"])
        return quipuctl("restore", "--from", older, "--config", path, "--epoch", 5, *args)

    refused = restore_as("absent", work_dir / "unmounted")
    assert refused.returncode == 1 and "--restrictions" in refused.stderr
    assert not (work_dir / "absent").exists()
    assert restore_as("without", live, "--restrictions", "none").returncode == 0
    assert not is_locked_out(start(TWO, name="without"), stolen)

    for name in ("restored", "twin"):
        assert "were repeated: 6" in restore_as(name, live).stdout
    segments = [{path: data for path, data in files(work_dir / name).items()
                 if path.suffix == ".seg"} for name in ("restored", "twin")]
    assert segments[0] == segments[1] and secret in b"".join(segments[0].values())
    restored = start(TWO, "retain.period=1s", name="restored")
    assert all(is_locked_out(restored, d) for d in (stolen, linked, erased, held, newcomer))
    assert not is_locked_out(restored, owner)
    # Their tokens are still valid, so their numbers must not be reused.
    assert restored.admin("device-add", account=hex_id(owner))["device"] > linked.number
    with pytest.raises(AdminError, match="exists"):
        restored.admin("account-add", id=hex_id(newcomer))
    until(retry_if_file_vanishes(
        lambda: all(secret not in p.read_bytes() for p in restored.data.rglob("*.seg"))),
        "the deletion of the erased content")
    # The backups of the restored cluster know of the removals too.
    ctl_json(restored, "backup", "--to", work_dir / "next")
    assert restore(older, "--restrictions", work_dir / "next", "--data",
                   work_dir / "again")["restrictions_repeated"] == 6


def test_older_backup_gets_the_latest_holds_revocations_and_minimum_retention(start, work_dir):
    node, older, later = start(TWO), work_dir / "older", work_dir / "later"
    held, released, briefly = (hex_id(device_in_shard(node, 1)) for _ in range(3))

    def hold(account, *changes):
        for on in changes:
            node.admin("account-hold", account=account, on=on)

    def is_held(node, account):
        return account in [hold["account"] for hold in node.admin("account-holds")["holds"]]

    def restrictions(node):
        return ([is_held(node, a) for a in (held, released, briefly, new)],
                [cert["name"] for cert in node.admin("cert-revoked")["revoked"]],
                [shard["minimum_s"] for shard in node.admin("retention")["shards"]])

    until(lambda: node.admin("node-list")["nodes"], "the node table")
    hold(released, True)
    node.admin("cert-revoke", name="admin-returned.quipu.quipu")
    ctl_json(node, "backup", "--to", older)
    new = hex_id(device_in_shard(node, 0))
    hold(briefly, True)
    hold(held, True, False)
    ctl_json(node, "slots", "move", "0-16383", "0", "--all", "--wait")     # to another list
    hold(held, True)
    hold(briefly, False)
    hold(released, False)
    hold(new, True)
    node.admin("cert-reinstate", name="admin-RETURNED.quipu.quipu")
    node.admin("cert-revoke", name="admin-stolen.quipu.quipu")
    node.admin("retention-minimum", seconds=86400)
    ctl_json(node, "backup", "--to", later)
    # The second restore shows that an older list does not undo a newer state.
    for name, source, other in ("forward", older, later), ("backward", later, older):
        restore(source, "--restrictions", other, "--data", work_dir / name)
        restored = start(TWO, name=name)
        until(lambda: restored.admin("node-list")["nodes"], "the node table")
        assert restrictions(restored) == ([True, False, False, True], ["admin-stolen.quipu.quipu"],
                                          [86400, 86400])


@pytest.mark.parametrize("minutes", [60, -60])
def test_wrong_clock_of_the_backup_host_does_not_postdate_the_point(start, work_dir, minutes):
    """Neither devices nor operators would repeat what they did before that time."""
    node, dest, shim = start(), work_dir / "backup", Shim(work_dir / "shim")
    shim.set_clock(minutes=minutes)
    run_program([*shim.wrap, CTL, "--data", node.data, "backup", "--to", dest])
    restored = restore(dest, "--data", work_dir / "restored")
    assert restored["complete_ms"] == restored["restrictions_ms"]
    assert abs(restored["complete_ms"] / 1000 - time.time() - min(minutes, 0) * 60) < 600


@pytest.mark.parametrize("name", ["lock", "log", "0000"])
def test_backup_does_not_write_through_a_link_in_its_destination(start, work_dir, name):
    node, dest, outside = start(), work_dir / "backup", work_dir / "outside"
    run_program([CTL, "--data", node.data, "backup", "--to", dest])
    (dest / name).rename(work_dir / "moved")
    outside.mkdir()
    (dest / name).symlink_to(outside / "new" if name == "lock" else outside)
    run_program([CTL, "--data", node.data, "backup", "--to", dest], want=1)
    assert not list(outside.iterdir())


# ---- Consistency between shards


def test_group_message_is_not_lost_if_fan_out_overtakes_the_restore_point(start, work_dir):
    """The member's shard is always read before the copy arrives, and the group's shard is read
    after the copy was confirmed, except for the first time."""
    node = start(TWO)
    (author,), = new_accounts(node, 1)
    keys = publish_devices(node, [author])
    members = [device_in_shard(node, 0), device_in_shard(node, 1)]
    while True:
        group = Group()
        group.apply(node, author, keys, CREATE, members)
        if shard_of_group(node, author, group) == 1:
            break
    readings, state = [], {"armed": False}

    def handle(request, forward):
        state["armed"] |= request == {"command": "backup-end", "shard": 1}
        if request["command"] != "backup-positions" or not state["armed"]:
            return forward()
        if not readings:
            node.admin("consumer-pause", consumer="fanout")
            send(node, author, [(group.id, b"in flight")], gepoch=1)
        readings.append(forward())
        if len(readings) == 2:
            node.admin("consumer-resume", consumer="fanout")
            until(lambda: not fanout_lag(node), "fan-out")
        return readings[-1]

    with admin_relay(work_dir / "relay", node, handle):
        back_up_through(work_dir / "relay", work_dir / "backup")
    assert len(readings) == 3
    restore(work_dir / "backup", "--data", work_dir / "restored")
    restored = start(TWO, name="restored")
    restored.admin("consumer-resume", consumer="fanout")
    until(lambda: not fanout_lag(restored), "fan-out")
    assert all(b"in flight" in inbox(restored, member) for member in members)


def fanout_lag(node):
    return node.admin("consumers", consumer="fanout")["consumers"][0]["lag"]


def shard_of_group(node, author, group):
    """Finds the shard whose fan-out is held up by a message to the group."""
    until(lambda: not fanout_lag(node), "fan-out")
    node.admin("consumer-pause", consumer="fanout")
    send(node, author, [(group.id, b"probe")], gepoch=1)
    shards = node.admin("consumers", consumer="fanout")["consumers"][0]["shards"]
    node.admin("consumer-resume", consumer="fanout")
    until(lambda: not fanout_lag(node), "fan-out")
    return next(s["shard"] for s in shards if s["lag"])


def test_restore_point_is_chosen_again_if_slots_move_while_it_is_read(start, work_dir):
    node = start(TWO)
    device, readings, state = device_in_shard(node, 1), [], {"armed": False}

    def handle(request, forward):
        state["armed"] |= request == {"command": "backup-end", "shard": 1}
        if request["command"] == "backup-positions" and state["armed"]:
            readings.append(request)
            if len(readings) == 3:      # Shard 0 would lack the slots that shard 1 has deleted.
                ctl_json(node, "slots", "move", "0-16383", "0", "--all", "--wait")
        return forward()

    with admin_relay(work_dir / "relay", node, handle):
        back_up_through(work_dir / "relay", work_dir / "backup")
    restore(work_dir / "backup", "--data", work_dir / "restored")
    assert start(TWO, name="restored").admin("account", account=hex_id(device))["shard"] == 0


def test_partial_point_omits_a_slot_move_that_shard_0_lacks(start, work_dir):
    node, dest, outage = start("shards.count=4"), work_dir / "backup", threading.Event()
    moved, other = device_in_shard(node, 1), device_in_shard(node, 3)

    def handle(request, forward):
        response = forward()
        if request["command"] == "backup-positions" and outage.is_set():
            response["shards"][0] = None
        return response

    with admin_relay(work_dir / "relay", node, handle), \
            following([], dest, "--socket", work_dir / "relay", wait=False):
        wait_backed_up([node])
        outage.set()
        ctl_json(node, "slots", "move", "0-16383", "2", "--from", "1", "--wait")
        assert node.admin("account", account=hex_id(moved))["shard"] == 2
        send(node, moved, [(moved.account, b"lost"), (other.account, b"saved in a partial point")])
        until(lambda: any(b"saved in a" in p.read_bytes() for p in dest.glob("log/*.log")),
              "a partial point")
    restore(dest, "--data", work_dir / "restored")
    restored = start("shards.count=4", name="restored")
    assert restored.admin("account", account=hex_id(moved))["shard"] == 1
    assert inbox(restored, moved) == [] and inbox(restored, other) == [b"saved in a partial point"]


def test_restored_cluster_finishes_the_move_to_a_shard_that_has_no_snapshot(start, work_dir):
    node, dest = start(), work_dir / "backup"
    (sender,), (stolen,), *recipients = new_accounts(node, 18)
    messages = [(device.account, b"first") for device, in recipients]
    with following([node], dest):
        send(node, sender, messages)
        node.admin("consumer-pause", consumer="fanout")     # keeps the move from finishing
        ctl_json(node, "shard", "split", 0)
        until(lambda: node.admin("slots")["moves"][0]["rows"], "the copy")
        send(node, sender, [(account, b"second") for account, _ in messages])
        wait_backed_up([node])
    assert catalog(dest)["shards"] == 1 and verify(dest)["shards"] == 2
    node.admin("device-remove", account=hex_id(stolen), device=stolen.number)
    ctl_json(node, "backup", "--to", work_dir / "later")
    assert restore(dest, "--restrictions", work_dir / "later", "--data",
                   work_dir / "restored")["shards"] == 2
    restored = start(name="restored")
    restored.admin("consumer-resume", consumer="fanout")
    assert ctl_json(restored, "slots", "status", "--wait")["moves"][0]["phase"] == "done"
    assert {restored.admin("account", account=hex_id(d))["shard"] for d, in recipients} == {0, 1}
    assert all(inbox(restored, device) == [b"first", b"second"] for device, in recipients)
    assert is_locked_out(restored, stolen)


# ---- Damage


def test_verification_replays_the_log_and_detects_its_damage(start, work_dir):
    node, dest, scratch = start(), work_dir / "backup", work_dir / "scratch"
    (sender,), (recipient,) = new_accounts(node, 2)
    body = os.urandom(64)
    with following([node], dest):
        send(node, sender, [(recipient.account, body)])
        wait_backed_up([node])
        node.account()
        wait_backed_up([node])
    log = sorted(dest.glob("log/*.log"))
    victim = next(path for path in log if body in path.read_bytes())
    original, latest = victim.read_bytes(), verify(dest)["complete_ms"]
    scratch.mkdir()

    def assert_rejected(reason):
        result = quipuctl("backup", "verify", dest, "--scratch", scratch)
        assert result.returncode == 1 and reason in result.stderr, result.stderr
        assert not os.listdir(scratch)

    forged = original.replace(body, bytes(64))
    victim.write_bytes(forged)
    assert_rejected(f"{victim.name} is corrupt")
    victim.unlink()
    assert_rejected(f"{victim.name} is missing")
    victim.write_bytes(forged[:-32] + hashlib.sha256(forged[:-32]).digest())
    assert_rejected("does not follow the previous one")
    for path in log[log.index(victim) + 1:]:
        path.unlink()
    assert_rejected("does not match the restore point")
    victim.unlink()     # What precedes the damage can still be restored.
    assert verify(dest)["complete_ms"] < latest


def read_varint(data, at):
    value = shift = 0
    while True:
        value, shift, at = value | (data[at] & 127) << shift, shift + 7, at + 1
        if data[at - 1] < 128:
            return value, at


def test_forged_or_deleted_restriction_is_detected(start, work_dir):
    node, older, later = start(), work_dir / "older", work_dir / "later"
    (stolen, _), = new_accounts(node, 1, devices=2)
    ctl_json(node, "backup", "--to", older)
    node.admin("device-remove", account=hex_id(stolen), device=stolen.number)
    ctl_json(node, "backup", "--to", later)
    output = quipuctl("restore", "--from", older, "--restrictions", later,
                      "--data", work_dir / "restored").stdout
    assert f"(account {hex_id(stolen)})" in output and "is not encrypted" in output

    # See struct backup_log_file in tools/backup/log.tbl.
    path, = later.glob("log/*.log")
    data = path.read_bytes()[:-32]
    fields, at = read_varint(data, 8)
    assert fields & 11 == 8, "the first file of its log has restrictions"
    if fields & 4:
        at = sum(read_varint(data, at))
    length, start_of_list = read_varint(data, at)
    genuine, rest = data[start_of_list:][:length], data[start_of_list + length:]

    def store(head, restrictions):
        size = len(restrictions)
        size = bytes([size] if size < 128 else [size & 127 | 128, size >> 7])
        contents = head + (size + restrictions if restrictions else b"") + rest
        path.write_bytes(contents + hashlib.sha256(contents).digest())

    def restore_error():
        return quipuctl("restore", "--from", older, "--restrictions", later,
                        "--data", work_dir / "refused").stderr

    store(data[:at], genuine.replace(b"removal", b"forgery"))
    assert f"removal of device {stolen.number} " in quipuctl(
        "restore", "--from", older, "--restrictions", later, "--data", work_dir / "renamed").stdout
    removal_repeat, device_remove = bytes([31, 21]), bytes([31, 6])     # services/operation.h
    store(data[:at], genuine.replace(removal_repeat, device_remove))
    assert "is not such a restriction" in quipuctl(
        "restore", "--from", older, "--restrictions", later, "--data", work_dir / "other").stderr
    store(data[:at], genuine + genuine.replace(b"removal", b"forgery"))
    assert "which no shard has applied" in quipuctl("backup", "verify", later).stderr
    assert "lists more than" in restore_error()
    store(data[:8] + bytes([fields & ~8]) + data[9:at], b"")
    assert "omits the removal" in quipuctl("backup", "verify", later).stderr
    assert "omits some" in restore_error()
