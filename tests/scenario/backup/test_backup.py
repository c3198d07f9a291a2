"""Tests backup, verification and restore with quipuctl (docs/operations/backup.md).

The tests share one backup, taken from a three-node cluster while clients were writing.
"""

import asyncio
import json
import os
import re
import shutil
import time
from base64 import urlsafe_b64decode
from contextlib import suppress
from datetime import datetime

import pytest

from support.api.device import device_of, new_accounts
from support.api.traffic import Sender, read_all
from support.audit.forgery import write_catalog
from support.ctl.backup import backup, catalog, config, files, restore, settings_of, verify
from support.programs import ctl_json, quipuctl
from support.server import Admin, AdminError, Cluster, Node, Process
from support.testenv import WAIT_S
from support.waiting import until

SENDERS = 4


@pytest.fixture(scope="module")
def backed_up(tmp_path_factory):
    """Backs up a cluster under write load.

    Yields (cluster, backup directory, quipuctl's result, bodies acknowledged per sender before
    the backup, final inbox records, recipient device).
    """
    dest = tmp_path_factory.mktemp("backup") / "to"

    async def run(cluster):
        *sources, recipient = [d for (d,) in new_accounts(cluster.any(), SENDERS + 1)]
        senders = [Sender(cluster, d, recipient) for d in sources]
        for s in senders:
            s.start(4)
        for s in senders:
            await s.wait_acks(40)
        before = {s.device.account: s.bodies()[:] for s in senders}
        summary = await asyncio.to_thread(backup, cluster, dest)
        for s in senders:
            await s.wait_acks(10)
        for s in senders:
            await s.finish()
        return summary, before, await read_all(cluster.any().address, recipient), recipient

    with Cluster(shards=8, settings=["store.segment_size=64KiB"]) as cluster:
        summary, before, original, recipient = asyncio.run(
            asyncio.wait_for(run(cluster), 8 * WAIT_S))
        yield cluster, dest, summary, before, original, recipient


def test_backup_under_load_passes_verification(backed_up):
    cluster, dest, summary, *_ = backed_up
    times = [node.admin("stats")["stats"]["backup_last_seconds"] for node in cluster.running()]
    assert time.time() - 600 < max(times) <= time.time()
    assert summary["shards"] == 8 and summary["bytes"] > 0 and summary["reused"] == 0
    info = verify(dest)
    assert info["started_ms"] == summary["started_ms"] and info["cluster"] == "quipu"
    assert not list(dest.rglob("*.part"))


def test_second_backup_is_incremental(backed_up, tmp_path):
    cluster, first, *_ = backed_up
    dest = tmp_path / "to"
    shutil.copytree(first, dest)
    backup(cluster, dest)
    incremental = backup(cluster, dest)     # nothing was written in between
    assert incremental["reused"] > 0
    verify(dest)
    listed = {f["path"] for s in catalog(dest)["shard"] for f in s["files"]}
    log = catalog(dest)["log"]
    listed |= {f"log/{log['id']}-{n:012}.log" for n in range(log["first"], log["last"] + 1)}
    assert {str(p) for p in files(dest)} == listed | {"backup.json", "lock"}


def test_interrupted_backup_resumes(backed_up, tmp_path):
    cluster, *_ = backed_up
    dest = tmp_path / "to"
    initial = backup(cluster, dest)
    (dest / "backup.json").unlink()
    victim = max(dest.glob("*/seg/*.seg"), key=lambda p: p.stat().st_size)
    victim.rename(f"{victim}.part")
    again = backup(cluster, dest)
    assert 0 < again["reused"] < initial["bytes"]
    verify(dest)
    assert not list(dest.rglob("*.part"))


def test_corruption_is_detected_and_repaired_by_the_next_backup(backed_up, tmp_path):
    cluster, *_ = backed_up
    dest = tmp_path / "to"
    backup(cluster, dest)
    victim = max(dest.glob("*/seg/*.seg"), key=lambda p: p.stat().st_size)
    with open(victim, "r+b") as f:
        f.seek(100)
        byte = f.read(1)
        f.seek(100)
        f.write(bytes([byte[0] ^ 1]))
    result = quipuctl("backup", "verify", dest)
    assert result.returncode == 1 and victim.name in result.stderr
    backup(cluster, dest)
    verify(dest)
    victim = max(dest.glob("*/seg/*.seg"), key=lambda p: p.stat().st_size)
    victim.unlink()
    assert quipuctl("backup", "verify", dest).returncode == 1


def test_unrelated_files_are_left_alone(backed_up, tmp_path):
    """A mistyped --to changes nothing, and unrelated files in a backup directory are kept."""
    cluster, *_ = backed_up
    data = ["--data", cluster.any().data]
    for name in ("home/papers/letter.txt", "home/0001/x.seg", "home/notes.seg"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("mine")
    home = files(tmp_path / "home")
    for dest in (tmp_path / "home", cluster.any().data):
        result = quipuctl(*data, "--to", dest, "backup")
        assert result.returncode == 1 and "unrelated file" in result.stderr
    assert files(tmp_path / "home") == home
    dest = tmp_path / "to"
    backup(cluster, dest)
    (dest / "0000" / "gone.snap").write_text("from an earlier backup")
    unrelated = [dest / "README", dest / "0000" / "note.txt", dest / "papers" / "x.seg"]
    for path in unrelated:
        path.parent.mkdir(exist_ok=True)
        path.write_text("mine")
    backup(cluster, dest)
    assert all(path.read_text() == "mine" for path in unrelated)
    assert not (dest / "0000" / "gone.snap").exists()


def test_invalid_backup_json_is_rejected(backed_up, tmp_path):
    _, dest, *_ = backed_up
    copy = tmp_path / "copy"
    shutil.copytree(dest, copy)
    text = (dest / "backup.json").read_text()

    def assert_rejected(change, reason):
        info = json.loads(text)
        change(info)
        write_catalog(copy, info)
        for result in (quipuctl("backup", "verify", copy),
                       quipuctl("--from", copy, "--data", tmp_path / "data", "restore")):
            assert result.returncode == 1 and reason in result.stderr, result.stderr
            shutil.rmtree(tmp_path / "data", ignore_errors=True)

    def with_path(path):
        return lambda b: b["shard"][0]["files"][1].update(path=path)

    for path in ("../outside", "/etc/passwd", "0000/../../x", "", 7):
        assert_rejected(with_path(path), "ascending order")
    assert_rejected(lambda b: b["shard"].pop(), "number of shard entries")
    assert_rejected(lambda b: b["shard"].append(b["shard"].pop(0) | {"shard": 1}), "exactly once")
    assert_rejected(lambda b: b["shard"][0]["files"].pop(0), "first file must be its manifest")
    assert_rejected(lambda b: b["shard"][0]["files"].reverse(), "first file must be its manifest")
    # Every listed file exists, but a file that the manifest needs is not listed.
    assert_rejected(lambda b: max((s["files"] for s in b["shard"]), key=len).pop(), "does not list")
    assert_rejected(lambda b: b["shard"][0].update(files=b["shard"][1]["files"]), "another shard")
    (copy / "backup.json").write_text(text[:len(text) // 2])
    assert quipuctl("backup", "verify", copy).returncode == 1


def test_changed_field_of_the_catalog_is_detected(backed_up, tmp_path):
    copy = shutil.copytree(backed_up[1], tmp_path / "copy")
    info = json.loads((copy / "backup.json").read_text())
    for change in ({"cluster_id": "00" * 16}, {"epoch": 3}, {"level": 3}, {"started_ms": 1},
                   {"checksum": None}, {"shard": [s | {"index": 1} for s in info["shard"]]}):
        (copy / "backup.json").write_text(json.dumps(info | change))
        for result in (quipuctl("backup", "verify", copy),
                       quipuctl("restore", "--from", copy, "--data", tmp_path / "data")):
            assert result.returncode == 1 and "backup.json is corrupt" in result.stderr, change


def test_backup_rejects_invalid_destinations(backed_up, tmp_path):
    cluster, dest, *_ = backed_up
    assert quipuctl("backup").returncode == 2
    assert quipuctl("backup", "verify", tmp_path).returncode == 1
    other = tmp_path / "other"
    other.mkdir()
    info = json.loads((dest / "backup.json").read_text())
    info["cluster_id"] = "00" * 16
    write_catalog(other, info)
    data = ["--data", cluster.any().data]
    result = quipuctl(*data, "--to", other, "backup")
    assert result.returncode == 1 and "another cluster" in result.stderr
    info["format"] = 99
    write_catalog(other, info)
    result = quipuctl(*data, "--to", other, "backup")
    assert result.returncode == 1 and "format 99" in result.stderr


def test_summary_states_the_start_time_although_shards_are_empty(node, tmp_path):
    started = int(time.time())
    for result in (quipuctl("--data", node.data, "backup", "--to", tmp_path / "to"),
                   quipuctl("backup", "verify", tmp_path / "to")):
        stated = re.search(r"complete up to (\S+)Z$", result.stdout).group(1)
        assert started <= datetime.fromisoformat(stated + "+00:00").timestamp() <= time.time()
    assert min(s["clock"] for s in catalog(tmp_path / "to")["shard"]) == 0


def pin_snapshot(admin):
    """Returns a backup-read request for the whole row stream of shard 0."""
    index = admin("backup-index", shard=0)["index"]
    manifest = urlsafe_b64decode(until(
        lambda: admin("backup-shard", shard=0, index=index).get("manifest"), "a snapshot") + "==")
    return {"shard": 0, "snapshot": manifest[-8:][::-1].hex(), "file": 0, "offset": 0,
            "length": int.from_bytes(manifest[144:152], "little")}


def test_pinned_snapshot_does_not_block_a_lagging_follower():
    async def send(count):
        await sender.connect(leader.address)
        for _ in range(count):
            await sender.send(recipient.account, os.urandom(60000))
        await sender.abort()

    def applied(node):
        return node.admin("shards")["shards"][0]["applied"]

    with Cluster(shards=1, settings=["journal.file_size=1MiB", "journal.max=8MiB",
                                     "journal.queue=2MiB", "checkpoint.age=1s"]) as cluster:
        cluster.wait_balanced()
        leader, follower = cluster.nodes[1], cluster.nodes[3]
        (sender,), (recipient,) = new_accounts(leader, 2)
        asyncio.run(send(1))
        pin_snapshot(leader.admin)
        follower.kill()
        asyncio.run(send(450))      # more than the journal holds
        index = applied(leader)
        follower.start()
        until(lambda: leader.admin("backup-shard", shard=0, index=1) and applied(follower) >= index,
              "the follower to catch up while the pin is renewed")


def test_node_serves_only_the_files_of_a_pinned_snapshot(node):
    with Admin(node.data) as admin:
        request = pin_snapshot(admin)

        def assert_refused(reason, **changes):
            with pytest.raises(AdminError, match=reason):
                admin("backup-read", **request | changes)

        assert_refused('send the command "backup"')     # which is recorded for auditors
        for command in ("backup-entries", "backup-restrictions"):
            with pytest.raises(AdminError, match='send the command "backup"'):
                admin(command, shard=0, first=1, last=1, end=1)
        admin("backup")
        rows = urlsafe_b64decode(admin("backup-read", **request)["data"] + "==")
        assert rows.startswith(b"QUIPURS1") and len(rows) == request["length"]
        assert_refused("not pinned", snapshot="0123456789abcdef")
        assert_refused("not pinned", shard=1)
        for field, value in (("snapshot", "../../token.key"), ("file", "../../token.key"),
                             ("file", -1), ("file", 1000), ("offset", 2**62), ("length", 0),
                             ("length", len(rows) + 1), ("shard", 1000)):
            assert_refused(f'bad-request: "{field}"', **{field: value})
        assert_refused('bad-request: "length"', offset=1)

        # A client that sends many requests at once cannot make the node buffer their data.
        line = json.dumps({"command": "backup-read", **request}).encode() + b"\n"
        admin.sock.sendall(line * 20)
        errors = [json.loads(admin.file.readline()).get("error") for _ in range(20)]
        assert errors == [None] * 4 + ["busy"] * 16
        with Admin(node.data) as departing:
            departing("backup")
            departing.sock.sendall(line * 4)
        admin("backup-end", shard=0)
        assert_refused("not pinned")


def test_node_limits_the_rate_of_reads(tmp_path):
    node = Node(tmp_path / "data", ["snapshot.rate=1"]).start()
    try:
        node.admin("backup")
        request = pin_snapshot(node.admin)
        node.admin("backup-read", **request)
        with pytest.raises(AdminError, match="busy"):
            node.admin("backup-read", **request)
    finally:
        node.finish()


# ---- restore ----------------------------------------------------------------------

def assert_consistent_prefix(inbox, original, before):
    """The restored inbox is a prefix of the original one, and contains every message that was
    acknowledged before the backup began."""
    key = [(r["n"], r["from"], r["lamport"], r["body"]) for r in inbox]
    assert key == [(r["n"], r["from"], r["lamport"], r["body"]) for r in original][:len(key)]
    for account, bodies in before.items():
        received = [r["body"] for r in inbox if r["from"] == account]
        assert received[:len(bodies)] == bodies


async def assert_clients_resume(nodes, backed_up, original, epoch):
    """Devices of the old cluster learn the new epoch, resynchronize and receive new messages."""
    _, _, _, before, _, recipient = backed_up
    read = await read_all(nodes[0].address, recipient)
    assert_consistent_prefix(read, original, before)
    account, (number,) = nodes[-1].account()
    new = device_of(nodes[-1], account, number)
    await new.connect(nodes[-1].address)
    await new.send(recipient.account, b"after the restore")
    await new.close()
    # Simulate a device whose cursor is beyond the end of the restored inbox.
    recipient.cursor, recipient.epoch = len(original), 1
    welcome = await recipient.connect(nodes[-1].address)
    assert not welcome["resumed"] and welcome["reason"] == "epoch"
    assert welcome["epoch"] == epoch
    await recipient.wait_inbox(len(read) + 1)
    assert recipient.inbox[len(read) + 1]["body"] == b"after the restore"
    await recipient.close()
    welcome = await recipient.connect(nodes[0].address)
    assert welcome["resumed"]
    await recipient.close()


def test_restore_into_one_node(backed_up, tmp_path):
    cluster, dest, *_, original, _ = backed_up
    began = int(time.time())    # no earlier restore has a higher epoch
    summary = restore(dest, "--data", tmp_path / "data")
    assert summary["shards"] == 8 and began <= summary["epoch"] <= time.time()
    again = quipuctl("--from", dest, "--data", tmp_path / "data", "restore")
    assert again.returncode == 1 and "not empty" in again.stderr
    node = Node(tmp_path / "data", [f"tokens.key={cluster.dir}/token.key"]).start()
    try:
        assert node.admin("feature")["epoch"] == summary["epoch"]
        asyncio.run(asyncio.wait_for(
            assert_clients_resume([node], backed_up, original, summary["epoch"]), 4 * WAIT_S))
        node.stop()
        node.start()
        assert node.admin("feature")["epoch"] == summary["epoch"]
        # Restoring a backup of the restored node raises the epoch again.
        second_backup = tmp_path / "second"
        result = quipuctl("--json", "--data", node.data, "--to", second_backup, "backup")
        assert result.returncode == 0, result.stderr
        later = restore(second_backup, "--data", tmp_path / "data2")
        assert later["epoch"] > summary["epoch"]
    finally:
        node.kill()


def test_restore_into_three_nodes(backed_up, tmp_path):
    old, dest, *_, original, _ = backed_up
    cluster = Cluster(shards=8, settings=["store.segment_size=64KiB"])
    shutil.copy(old.dir / "token.key", cluster.dir / "token.key")
    paths = [config(tmp_path / f"{i}.ini", settings_of(node)) for i, node in cluster.nodes.items()]
    refused = quipuctl("restore", "--from", dest, "--config", paths[0])
    assert refused.returncode == 1 and "the same --epoch" in refused.stderr
    epoch = int(refused.stderr.split()[-1])
    for path in paths:
        assert restore(dest, "--config", path, "--epoch", epoch)["epoch"] == epoch
    with cluster:
        asyncio.run(asyncio.wait_for(
            assert_clients_resume(cluster.running(), backed_up, original, epoch), 4 * WAIT_S))
        for shard in range(8):
            until(lambda s=shard: len({
                (n.admin("shards", shard=s)["shards"][0]["applied"],
                 n.admin("shards", shard=s)["shards"][0]["root"])
                for n in cluster.running()}) == 1, "equal replicas")
        # The restored cluster survives a node failure like any other.
        cluster.nodes[1].kill()
        cluster.nodes[1].start(wait=False)
        cluster.wait_ready()


def add_node(cluster, i):
    """Adds a row for node i. A new cluster is ready shortly before it has a node table."""
    until(lambda: cluster.any().admin("node-list")["nodes"], "the node table")
    ctl_json(cluster.any(), "node", "add", i, "--addr", cluster.peer_address(i))


def test_nodes_whose_peers_differ_are_restored_into_one_cluster(tmp_path):
    """Nodes 3 and 4 have joined and node 2 has left, so no [peers] lists exactly the members."""
    dest = tmp_path / "to"
    with Cluster(n=2, shards=1) as cluster:
        for i in 3, 4:
            add_node(cluster, i)
            cluster.joining_node(i).start()
        ctl_json(cluster.any(), "node", "decommission", 2, "--wait")
        cluster.nodes.pop(2).kill()
        if any(n["id"] == 2 for n in cluster.any().admin("node-list")["nodes"]):
            ctl_json(cluster.any(), "node", "forget", 2)
        account, _ = cluster.any().account()
        cluster.any().admin("cert-revoke", name="admin-stolen.quipu.quipu")
        backup(cluster, dest)
        for node in cluster.nodes.values():
            node.kill()
            shutil.rmtree(node.data)
            restore(dest, "--config", config(tmp_path / "n.ini", settings_of(node)), "--epoch", 7)
        one, three, four = cluster.nodes.values()

        def addresses(node):
            return {row["id"]: row["address"] for row in node.admin("node-list")["nodes"]}

        one.start(wait=False)
        assert len(one.admin("cert-revoked")["revoked"]) == 1, "before there is a quorum"
        three.start()
        until(lambda: addresses(three)[3], "node 3 to record its address")
        # The saved node tables must still lead to the node that has not started.
        for node in one, three:
            node.finish()
        for node in one, three, four:
            node.start(wait=False)
        cluster.wait_ready()
        until(lambda: all(addresses(node) == {i: cluster.peer_address(i) for i in (1, 3, 4)}
                          for node in cluster.running()), "the same members on all nodes")
        assert four.admin("device-add", account=account)["device"] == 2


def test_restore_keeps_the_number_of_replicas_of_a_cluster_that_has_grown(tmp_path):
    def voters():
        return [len(s["voters"]) for node in cluster.running()
                for s in node.admin("shards")["shards"] if s["role"] == "leader"]

    def wait_registered(count):
        until(lambda: all(sum(bool(row["disk"]) for row in node.admin("node-list")["nodes"])
                          == count for node in cluster.running()), "the nodes to register")

    with Cluster(shards=2) as cluster:
        add_node(cluster, 4)
        cluster.joining_node(4).start()
        wait_registered(4)
        for epoch in 7, 8:      # The backup of a restored cluster has the number too.
            backup(cluster, tmp_path / str(epoch))
            for node in cluster.nodes.values():
                node.kill()
                shutil.rmtree(node.data)
                restore(tmp_path / str(epoch), "--epoch", epoch,
                        "--config", config(tmp_path / "n.ini", settings_of(node)))
            *others, last = cluster.nodes.values()
            for node in others:
                node.start(wait=False)
            cluster.wait_ready()
            wait_registered(3)
            assert not others[0].admin("node-list")["managed"], "the last rack is still unknown"
            last.start()
            assert last.admin("node-list")["factor"] == 3
            until(lambda: voters() == [3, 3], "three voters per shard", 3 * WAIT_S)


def test_node_that_was_restored_differently_is_refused_until_it_is_restored_again(tmp_path):
    older, later = tmp_path / "older", tmp_path / "later"

    def restore_node(node, restrictions):
        node.kill()
        shutil.rmtree(node.data)
        return restore(older, "--config", config(tmp_path / "n.ini", settings_of(node)),
                       "--epoch", 7, "--restrictions", restrictions)["restore_id"]

    with Cluster(shards=1) as cluster:
        one, two, three = cluster.nodes.values()
        account, _ = one.account()
        backup(cluster, older)
        one.admin("account-erase", account=account)
        backup(cluster, later)
        assert restore_node(one, later) == restore_node(two, later) != restore_node(three, "none")
        for node in one, two, three:
            node.start(wait=False)
        three.process.wait_line("were restored from different")
        assert "restore-differs" in quipuctl("--data", one.data, "--data", three.data,
                                             "doctor").stdout
        restore_node(three, later)
        three.start(wait=False)
        cluster.wait_ready()


def test_backup_of_a_cluster_that_is_still_registering_its_nodes_lists_them_all():
    class StartingCluster(Cluster):
        def wait_ready(self):
            pass

    def is_registered():
        for node in cluster.running():
            assert [row["id"] for row in node.admin("members")["members"]] == [1, 2, 3]
            with suppress(AdminError):      # No shard has a leader yet.
                assert [row["id"] for row in node.admin("backup-positions")["nodes"]] == [1, 2, 3]
        return len(cluster.any().admin("node-list")["nodes"]) == 3

    cluster = StartingCluster(shards=1)
    for i, node in cluster.nodes.items():
        node.set(f"admin.listen={cluster.host}:{cluster.base + 8 + i}")
    with cluster:
        until(is_registered, "the registration")


def test_restore_id_covers_the_members_which_omit_a_node_that_never_started(tmp_path):
    def restore_id(name, *args):
        return restore(tmp_path / "to", "--config", path, "--data", tmp_path / name, "--epoch", 7,
                       *args)["restore_id"]

    with Cluster(n=2, shards=1) as cluster:
        add_node(cluster, 3)
        until(lambda: all(len(node.admin("node-list")["nodes"]) == 3
                          for node in cluster.running()), "the new row")
        backup(cluster, tmp_path / "to")
        path = config(tmp_path / "n.ini", settings_of(cluster.nodes[1]))
        assert restore_id("a") == restore_id("b", "--nodes", "1,2") != restore_id("c", "--nodes", 1)


def test_other_nodes_than_those_of_the_backup_must_be_named(backed_up, tmp_path):
    old, dest, *_ = backed_up
    path = config(tmp_path / "n.ini", [f"node.data={tmp_path}/data", "node.id=7",
                                       f"peers.7={old.peer_address(7)}", f"tls.ca={old.dir}/ca.crt",
                                       f"tls.cert={old.dir}/node-1.crt",
                                       f"tls.key={old.dir}/node-1.key"])
    assert "--nodes" in quipuctl("restore", "--from", dest, "--config", path).stderr
    assert restore(dest, "--config", path, "--nodes", "7")["node"] == 7


def test_restore_of_a_corrupt_backup_leaves_no_usable_node(backed_up, tmp_path):
    _, dest, *_ = backed_up
    copy = tmp_path / "copy"
    shutil.copytree(dest, copy)
    victim = max(copy.glob("*/seg/*.seg"), key=lambda p: p.stat().st_size)
    data = victim.read_bytes()
    victim.write_bytes(data[:-1] + bytes([data[-1] ^ 0xff]))
    result = quipuctl("--from", copy, "--data", tmp_path / "data", "restore")
    assert result.returncode == 1 and victim.name in result.stderr
    process = Process(["--data", tmp_path / "data", "--listen", "127.0.0.1:0"])
    assert process.end() == 1 and "node.meta is missing" in process.log


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_root_cannot_write_to_the_data_directory_of_another_user(backed_up, tmp_path):
    _, dest, *_ = backed_up
    os.chown(tmp_path, 54321, 54321)
    for command in (["restore", "--from", dest], ["unsafe-recover", "--dead", 2]):
        result = quipuctl(*command, "--data", tmp_path)
        assert result.returncode == 1 and "sudo -u '#54321'" in result.stderr, result.stderr
    assert os.listdir(tmp_path) == []


def test_restore_rejects_a_mismatched_configuration(backed_up, tmp_path):
    _, dest, *_ = backed_up
    assert quipuctl("restore").returncode == 2
    for text, reason in (("[node]\ncluster = other\n", "node.cluster is other"),
                         ("[shards]\ncount = 9\n", "created with 8 shards")):
        path = tmp_path / "n.ini"
        path.write_text(text + f"[node]\ndata = {tmp_path}/data\n")
        result = quipuctl("--from", dest, "--config", path, "restore")
        assert result.returncode == 1 and reason in result.stderr, result.stderr
    result = quipuctl("--from", dest, "--data", tmp_path / "data", "--epoch", 70000, "restore")
    assert result.returncode == 0


def test_data_option_overrides_the_configuration(backed_up, tmp_path):
    _, dest, *_ = backed_up
    path = config(tmp_path / "n.ini", [f"node.data={tmp_path}/configured"])
    restore(dest, "--config", path, "--data", tmp_path / "given")
    assert (tmp_path / "given/node.meta").exists() and not (tmp_path / "configured").exists()
