"""Tests consumer groups and `quipuctl consumers` on one node (docs/operations/consumers.md).
tests/unit/gateway/test_kafka_group.c covers timeouts and failures."""

import asyncio
import json
import os
import subprocess

import pytest

from support.api import kafka
from support.api.device import new_accounts
from support.api.group import CREATE, Group, publish_devices
from support.api.kafka import TOPIC, Connection, decode_records, topics
from support.server import KAFKA, Node, make_temp_dir, remove_dir
from support.testenv import BUILD, WAIT_S
from support.waiting import until

UNKNOWN_MEMBER_ID, NON_EMPTY_GROUP, GROUP_ID_NOT_FOUND = 25, 68, 69


@pytest.fixture(scope="module")
def node():
    path = make_temp_dir()
    instance = Node(path / "data", [KAFKA, "shards.count=2"]).start()
    try:
        yield instance
        instance.finish()
    finally:
        instance.kill()
        remove_dir(path)


def ctl(node, *args):
    return subprocess.run([BUILD / "quipuctl", "--data", node.data, "consumers", *args],
                          capture_output=True, text=True, timeout=WAIT_S)


def consumer(node, name):
    [found] = node.admin("consumers", consumer=name)["consumers"]
    return found


def send(node, sender, to, bodies, **fields):
    async def run():
        await sender.connect(node.address)
        acks = [await sender.send(to, body, **fields) for body in bodies]
        await sender.close()
        return acks
    return asyncio.run(run())


def commit(client, group, shard, offset, version=7, **fields):
    response = client.call("OffsetCommit", version, group=group, **fields, topics=topics(
        {"index": shard, "offset": offset, "epoch": 3, "metadata": "note"}))
    return response["topics"][0]["partitions"][0]["error"]


def test_kcat_resumes_from_its_offsets_and_from_a_seek(node):
    [alice], [bob] = new_accounts(node, 2)
    credential = node.auditor("acme")
    shard = node.admin("account", account=f"{bob.account:016x}")["shard"]

    def consume():
        result = subprocess.run(
            kafka.kcat_command(node.kafka_address, credential, "-e", "-q", "-J", "-X",
                               "auto.offset.reset=earliest", "-X", "fetch.wait.max.ms=20",
                               "-G", "etl", TOPIC), capture_output=True, timeout=WAIT_S, check=True)
        records = map(kafka.kcat_record, result.stdout.splitlines())
        return [r["payload"] for r in records if r["headers"]["kind"] == "message"]

    send(node, alice, bob.account, [b"a"])
    assert consume() == ["a"]
    acks = send(node, alice, bob.account, [b"b", b"c"])
    listed = {c["consumer"]: c for c in json.loads(ctl(node, "--json").stdout)["consumers"]}
    assert {"acme/etl", "fanout", "push", "origin"} == set(listed)
    assert listed["acme/etl"]["lag"] >= 2
    assert consume() == ["b", "c"]
    seek = ctl(node, "seek", "acme/etl", str(acks[1]["offset"]), "--shard", str(shard))
    assert seek.returncode == 0, seek.stderr
    assert f"{shard} {acks[1]['offset']} " in " ".join(ctl(node, "show", "acme/etl").stdout.split())
    assert consume() == ["c"]

    def offsets_after_seek(position):
        response = json.loads(ctl(node, "seek", "acme/etl", position, "--json").stdout)
        assert [s["offset"] for s in consumer(node, "acme/etl")["shards"]] == [
            s["offset"] for s in response["shards"]]
        return response["shards"][shard]["offset"]

    assert offsets_after_seek("latest") > acks[1]["offset"]
    assert offsets_after_seek("2020-01-01T01:00:00+01:00") == 0
    assert offsets_after_seek("2999-01-01") > acks[1]["offset"]
    assert offsets_after_seek("earliest") == 0
    assert node.admin("stats")["stats"]['consumer_lag_records{consumer="kafka"}'] >= 3
    until(lambda: ctl(node, "delete", "acme/etl").returncode == 0, "the deletion")
    assert "acme/etl" not in ctl(node).stdout


def test_group_is_private_and_can_be_deleted_only_without_members(node):
    def delete(client):
        return client.call("DeleteGroups", 2, groups=["g"])["groups"][0]["error"]

    with Connection(node.kafka_address, node.auditor("owner")) as client:
        member = client.call("JoinGroup", 5, group="g", type="consumer",
                             protocols=[{"name": "range"}])["member"]
        me = {"generation": 1, "member": member}
        assert client.call("SyncGroup", 3, group="g", **me)["error"] == 0
        assert commit(client, "g", 0, 1, **me) == 0
        with Connection(node.kafka_address, node.auditor()) as other:
            assert other.call("ListGroups", 5)["groups"] == []
            assert other.call("DescribeGroups", 5, groups=["g"])["groups"][0]["state"] == "Dead"
            assert other.call("OffsetFetch", 7, group="g", topics=None)["topics"] == []
            assert commit(other, "g", 0, 0, **me) == UNKNOWN_MEMBER_ID
            assert delete(other) == GROUP_ID_NOT_FOUND
            assert other.call("OffsetDelete", 0, group="g", topics=topics(0, 1))["error"] == \
                GROUP_ID_NOT_FOUND
        assert delete(client) == NON_EMPTY_GROUP
        until(lambda: consumer(node, "owner/g")["members"] == 1, "the member count")
        assert "stop its members first" in ctl(node, "delete", "owner/g").stderr
        assert client.call("LeaveGroup", 2, group="g", member=member)["error"] == 0
        assert (delete(client), delete(client)) == (0, GROUP_ID_NOT_FOUND)


def test_paused_fanout_delivers_after_it_is_resumed(node):
    [alice], [bob] = new_accounts(node, 2)
    group = Group()
    group.apply(node, alice, publish_devices(node, [alice]), CREATE, [bob])

    def inbox_end():
        return node.admin("account", account=f"{bob.account:016x}")["end"]

    until(lambda: consumer(node, "fanout")["lag"] == 0, "the creation of the group")
    before = inbox_end()
    assert ctl(node, "pause", "fanout").returncode == 0
    send(node, alice, group.id, [b"1", b"2", b"3"], gepoch=1)
    assert consumer(node, "fanout")["lag"] >= 3 and inbox_end() == before
    assert ["fanout", "built-in", "paused"] in [
        line.split()[:3] for line in ctl(node).stdout.splitlines()]
    assert ctl(node, "resume", "fanout").returncode == 0
    until(lambda: inbox_end() == before + 3, "the delivery")


@pytest.mark.parametrize("args, reason", [
    ("seek fanout latest", "would lose group messages"),
    ("seek origin earliest", "has no offsets"),
    ("seek push earliest", "can only skip forward"),
    ("seek push latest", "pause it first"),
    ("seek push 999999 --shard 0", "must be from 0 to"),
    ("seek push 5", "needs --shard"),
    ("seek push 2026-02-30", "invalid position"),
    ("seek a/missing latest", "no consumer group"),
    ("pause a/missing", "no consumer group"),
    ("pause missing", "AUDITOR/GROUP"),
    ("delete push", "built in")])
def test_impossible_change_is_refused_with_its_reason(node, args, reason):
    result = ctl(node, *args.split())
    assert result.returncode != 0 and reason in result.stderr


def test_committed_offset_holds_retention_back_but_not_erasure(work_dir):
    node = Node(work_dir / "data", [
        KAFKA, "shards.count=1", "store.segment_size=64KiB", "checkpoint.age=1s",
        "retain.period=1s", "retain.rate=64MiB", "retain.roll_age=1s"]).start()
    try:
        [alice], [bob], [carol] = new_accounts(node, 3)
        bodies = [os.urandom(3000) for _ in range(50)]
        acks = send(node, alice, bob.account, bodies)
        [erased] = send(node, alice, carol.account, [b"erase this"])
        held = acks[30]["offset"]

        def oldest():
            return node.admin("retention")["shards"][0]["oldest"]

        with Connection(node.kafka_address, node.auditor()) as client:
            def values():
                fetched = client.partition("Fetch", 11, 0, offset=held)
                return {r.offset: r.value for r in decode_records(fetched["records"])}

            assert commit(client, "slow", 0, held) == 0
            node.admin("retention-ttl", seconds=1)
            until(oldest, "a trim of the records before the offset")
            # The erasure makes retention scan and compact the segments again.
            node.admin("account-erase", account=f"{carol.account:016x}")
            until(lambda: values()[erased["offset"]] is None, "the erasure")
            assert [values()[ack["offset"]] for ack in acks[30:]] == bodies[30:]
            node.admin("retention-consumer-hold", seconds=1)
            until(lambda: oldest() > erased["offset"], "a trim of the records beyond the bound")
    finally:
        node.finish()
