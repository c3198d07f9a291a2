"""Sends every Kafka API in every version that the port advertises (docs/reference/kafka.md#apis).

The schemas of support/api/kafka.py decode each response completely. Where kafka-python knows the
version, it must also reproduce the bytes of the request and of the response.
"""

import importlib
import io
import re

import pytest

from support.api.kafka import (APIS, LATEST, TOPIC, Connection, decode_records, request_body,
                               topics)
from support.server import KAFKA, Node, make_temp_dir, remove_dir

SHARDS = 2
UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID = 3, 100
INCONSISTENT_GROUP_PROTOCOL, INVALID_GROUP_ID, UNKNOWN_MEMBER_ID = 23, 24, 25
TOPIC_AUTHORIZATION_FAILED, CLUSTER_AUTHORIZATION_FAILED, UNSUPPORTED_VERSION = 29, 31, 35
POLICY_VIOLATION, SECURITY_DISABLED, GROUP_ID_NOT_FOUND = 44, 54, 69
GROUP_SUBSCRIBED_TO_TOPIC, RESOURCE_NOT_FOUND = 86, 91
READ, DELETE, DESCRIBE, DESCRIBE_CONFIGS, OMITTED = 1 << 3, 1 << 6, 1 << 8, 1 << 10, -1 << 31

# The schemas in which kafka-python 2.0 contradicts Kafka's message definitions.
WRONG_IN_KAFKA_PYTHON = {
    ("ListOffsets", 4), ("ListOffsets", 5),     # a leader epoch of 64 bits
    ("DescribeConfigs", 1),                     # a boolean in place of the source
    ("FindCoordinator", 1),                     # no throttle time
    ("DescribeGroups", 3), ("Produce", 8),      # fields outside their array
}


def kafka_python_requests():
    modules = [importlib.import_module(f"kafka.protocol.{name}")
               for name in ("admin", "commit", "fetch", "group", "metadata", "offset", "produce")]
    return {(cls.API_KEY, cls.API_VERSION): cls for module in modules
            for name, cls in vars(module).items() if re.search(r"Request_v\d+$", name)}


class CheckedConnection(Connection):
    requests = kafka_python_requests()

    def call(self, api, version, /, **fields):
        response = super().call(api, version, **fields)
        key, flexible, *_ = APIS[api]
        cls = self.requests.get((key, version))
        if cls and response and version < flexible and (api, version) not in WRONG_IN_KAFKA_PYTHON:
            for schema, data in ((cls.SCHEMA, request_body(api, version, **fields)),
                                 (cls.RESPONSE_TYPE.SCHEMA, self.response_body)):
                assert schema.encode(schema.decode(io.BytesIO(data))) == data, (api, version)
        return response


@pytest.fixture(scope="module")
def node():
    path = make_temp_dir()
    instance = Node(path / "data", [KAFKA, f"shards.count={SHARDS}"]).start()
    try:
        yield instance
        instance.finish()
    finally:
        instance.kill()
        remove_dir(path)


@pytest.fixture
def client(node):
    """A connection of a new auditor, whose grant is the last record of shard 0."""
    with CheckedConnection(node.kafka_address, node.auditor()) as connection:
        yield connection


def errors(value):
    """Returns all error codes in a response, outermost first."""
    if isinstance(value, dict):
        own = [value["error"]] if "error" in value else []
        return own + errors(list(value.values()))
    return [e for item in value for e in errors(item)] if isinstance(value, list) else []


def join(client, group, version=5, **fields):
    return client.call("JoinGroup", version, group=group, type="consumer", **fields,
                       protocols=[{"name": "range", "metadata": b"m%d" % version}])


def commit(client, group, offset=1, version=7, **fields):
    return errors(client.call("OffsetCommit", version, group=group, **fields, topics=topics(
        {"offset": offset, "epoch": 3, "metadata": f"note {version}"})))


def fetch_offsets(client, version, group, wanted):
    response = client.call("OffsetFetch", version, group=group, topics=wanted,
                           groups=[{"group": group, "topics": wanted}])
    assert not any(errors(response))
    return response.get("groups", [response])[0]["topics"]


def test_api_versions_and_sasl(node, client):
    for version in client.versions("ApiVersions"):
        response = client.call("ApiVersions", version, software="test", release="1")
        assert [api["key"] for api in response["apis"]] == [api[0] for api in APIS.values()]
    name, secret = node.auditor()
    for version in client.versions("SaslAuthenticate"):
        with CheckedConnection(node.kafka_address) as other:
            assert other.call("SaslHandshake", 1, mechanism="PLAIN")["mechanisms"] == ["PLAIN"]
            assert not other.call("SaslAuthenticate", version, token=f"\0{name}\0{secret}")["error"]
            assert other.offset(0) > 0


def test_metadata(node, client):
    for version in client.versions("Metadata"):
        response = client.call("Metadata", version, topics=[
            {"name": TOPIC}, {"name": "other"}, {"name": TOPIC}])
        [broker] = response["brokers"]
        assert f"{broker['host']}:{broker['port']}" == node.kafka_address
        assert [(t["name"], t["error"], [p["isr"] for p in t["partitions"]])
                for t in response["topics"]] == [
            ("other", UNKNOWN_TOPIC_OR_PARTITION, []), (TOPIC, 0, [[1]] * SHARDS)]
        assert len(client.call("Metadata", version, topics=[])["topics"]) == (version == 0)
    [topic] = client.call("Metadata", 12, topics=None)["topics"]
    unknown, known = client.call("Metadata", 12, topics=[
        {"name": None, "id": topic["id"]}, {"name": None, "id": b"x" * 16}])["topics"]
    assert known == topic and any(topic["id"])
    assert (unknown["error"], unknown["name"], unknown["id"]) == (UNKNOWN_TOPIC_ID, None, b"x" * 16)


def test_bytes_after_a_request_are_ignored(client):
    """librdkafka 2.14 asks for all topics with a null array of four bytes in place of one."""
    client.send_body(APIS["Metadata"][0], 13, bytes(5) + b"\1\0\0")
    assert TOPIC.encode() in client.read_frame()


def test_authorized_operations_are_reported_on_request(client):
    for asked, expected in [
            (0, [OMITTED] * 3),
            (1, [DESCRIBE | DESCRIBE_CONFIGS, READ | DESCRIBE | DESCRIBE_CONFIGS,
                 READ | DESCRIBE | DELETE])]:
        cluster = client.call("Metadata", 9, topics=None, cluster_operations=asked,
                              topic_operations=asked)
        [group] = client.call("DescribeGroups", 5, groups=["g"], operations=asked)["groups"]
        assert [r["operations"] for r in (cluster, *cluster["topics"], group)] == expected


def test_fetch(client):
    end = client.offset(0)
    topic_id = client.call("Metadata", 12, topics=None)["topics"][0]["id"]
    for version in client.versions("Fetch"):
        known, unknown = client.call(
            "Fetch", version, rack="r",
            topics=topics({"offset": end - 1}, id=topic_id) + topics({}, name="other"))["topics"]
        [partition] = known["partitions"]
        assert (known.get("name", TOPIC), known.get("id", topic_id)) == (TOPIC, topic_id)
        assert [r.offset for r in decode_records(partition["records"])] == [end - 1]
        assert (partition["end"], partition.get("start", 0), partition.get("replica", -1)) == (
            end, 0, -1)
        assert errors(unknown) == [UNKNOWN_TOPIC_ID if version >= 13 else
                                   UNKNOWN_TOPIC_OR_PARTITION]
        # kafka-python cannot decode this field.
        assert Connection.call(client, "Fetch", version, forgotten=topics(1))["topics"] == []


def test_offset_lookups(client):
    end = client.offset(0)
    for version in client.versions("ListOffsets"):
        response = client.call("ListOffsets", version, topics=(
            topics({"index": SHARDS}) + topics(name="other") + topics({"time": LATEST})))
        [found] = response["topics"][2]["partitions"]
        assert errors(response) == [UNKNOWN_TOPIC_OR_PARTITION, 0]
        assert (found.get("offsets") or [found["offset"]]) == [end]
    for version in client.versions("OffsetForLeaderEpoch"):
        assert client.partition("OffsetForLeaderEpoch", version, 0, wanted=0)["end"] == end


def test_describe_configs(client):
    for version in client.versions("DescribeConfigs"):
        one, every, unknown, broker = client.call("DescribeConfigs", version, resources=[
            {"type": 2, "name": TOPIC, "keys": ["cleanup.policy"]},
            {"type": 2, "name": TOPIC, "keys": None}, {"type": 2, "name": "other"},
            {"type": 4, "name": "1"}])["resources"]
        assert [(c["value"], c["read_only"]) for c in one["configs"]] == [("delete", 1)]
        assert (len(every["configs"]), broker["configs"]) == (3, [])
        assert errors([every, unknown, broker]) == [0, UNKNOWN_TOPIC_OR_PARTITION, 0]


def test_describe_log_dirs(node, client):
    def sizes(version, wanted):
        [directory] = client.call("DescribeLogDirs", version, topics=wanted)["dirs"]
        return {p["index"]: p["size"] for t in directory["topics"] for p in t["partitions"]}

    for version in client.versions("DescribeLogDirs"):
        before = sizes(version, None)
        assert list(before) == list(range(SHARDS))
        node.auditor()
        after = sizes(version, topics(0, 0, SHARDS, -1) + topics(1, name="other"))
        assert list(after) == [0] and after[0] > before[0]


def test_membership(client):
    for version in client.versions("FindCoordinator"):
        response = client.call("FindCoordinator", version, group="g", groups=["g", ""])
        assert response.get("groups", [response])[0]["id"] == 1
        assert errors(response) == ([0, INVALID_GROUP_ID] if version >= 4 else [0])
    member = ""
    for version in client.versions("JoinGroup"):
        assert join(client, "g", version, member="stranger")["error"] == UNKNOWN_MEMBER_ID
        joined = join(client, "g", version, member=member)
        member = joined["member"]
        assert (joined["generation"], joined["leader"], joined["protocol"]) == (
            version + 1, member, "range")
        assert joined["members"][0]["metadata"] == b"m%d" % version
    me = {"group": "g", "generation": joined["generation"], "member": member}
    assert client.call("SyncGroup", 5, **me, type="consumer", protocol="other")["error"] == \
        INCONSISTENT_GROUP_PROTOCOL
    for version in client.versions("SyncGroup"):
        synced = client.call("SyncGroup", version, **me, type="consumer", protocol="range",
                             assignments=[{"member": member, "assignment": b"all"}])
        assert (synced["assignment"], synced.get("protocol", "range")) == (b"all", "range")
    for version in client.versions("Heartbeat"):
        assert client.call("Heartbeat", version, **me)["error"] == 0
    for version in client.versions("DescribeGroups"):
        [group] = client.call("DescribeGroups", version, groups=["g"])["groups"]
        [described] = group["members"]
        assert (group["state"], described["client"], described["assignment"]) == (
            "Stable", "test", b"all")
    for version in client.versions("LeaveGroup"):
        def leave():
            return max(errors(client.call("LeaveGroup", version, group="g", member=member,
                                          members=[{"member": member, "reason": "done"}])))
        assert (leave(), leave()) == (0, UNKNOWN_MEMBER_ID)
        member = join(client, "g")["member"]


def test_list_groups(client):
    assert commit(client, "idle") == [0] and join(client, "busy")["error"] == 0
    for version in client.versions("ListGroups"):
        groups = client.call("ListGroups", version)["groups"]
        assert sorted((g["group"], g["type"]) for g in groups) == [
            ("busy", "consumer"), ("idle", "consumer")]
    filtered = client.call("ListGroups", 5, states=["STABLE", "empty"], kinds=["Classic"])
    assert filtered["groups"] == [
        {"group": "idle", "type": "consumer", "state": "Empty", "kind": "classic"}]
    assert client.call("ListGroups", 5, kinds=["consumer"])["groups"] == []


def test_commit_and_fetch_offsets(client):
    for committed in client.versions("OffsetCommit"):
        assert commit(client, "g", committed % 2, committed) == [0]
        for version in client.versions("OffsetFetch"):
            [topic] = fetch_offsets(client, version, "g", topics(0, 1))
            first, second = topic["partitions"]
            assert (first["offset"], first["metadata"], second["offset"]) == (
                committed % 2, f"note {committed}", -1)
            assert version < 5 or first["epoch"] == (3 if committed >= 6 else -1)
            assert version < 2 or fetch_offsets(client, version, "g", None) == topics(first)
    assert commit(client, "h", 0) == [0]
    groups = client.call("OffsetFetch", 8, groups=[
        {"group": name, "topics": None} for name in ("g", "", "absent", "h")])["groups"]
    assert [(g["group"], g["error"], [p["offset"] for t in g["topics"] for p in t["partitions"]])
            for g in groups] == [
        ("g", 0, [1]), ("", INVALID_GROUP_ID, []), ("absent", 0, []), ("h", 0, [0])]


def test_delete_groups_and_offsets(client):
    for version in client.versions("DeleteGroups"):
        assert commit(client, "g") == [0]
        assert errors(client.call("DeleteGroups", version, groups=["g", "", "g"])) == [
            0, INVALID_GROUP_ID, GROUP_ID_NOT_FOUND]

    def delete(group, *partitions):
        return errors(client.call("OffsetDelete", 0, group=group, topics=topics(*partitions)))

    assert client.versions("OffsetDelete") == range(1)
    assert commit(client, "g") == [0] and join(client, "busy")["error"] == 0
    assert delete("busy", 0, 1) == [0, GROUP_SUBSCRIBED_TO_TOPIC, GROUP_SUBSCRIBED_TO_TOPIC]
    assert delete("g", 0, 0) == [0, POLICY_VIOLATION, POLICY_VIOLATION]
    assert fetch_offsets(client, 7, "g", None)
    assert delete("g", 0, 1, SHARDS) == [0, 0, 0, UNKNOWN_TOPIC_OR_PARTITION]
    assert fetch_offsets(client, 7, "g", None) == []


CONFIGS = [{"name": "retention.ms", "value": "1"}]
RESOURCES = [{"type": 2, "name": TOPIC, "configs": CONFIGS}, {"type": 4, "name": "1"}]
ASSIGNMENTS = [{"brokers": [1]}]
ACLS = [{"name": TOPIC, "principal": "User:a", "host": "*"}]
TOPIC_REFUSED, CLUSTER_REFUSED = {TOPIC_AUTHORIZATION_FAILED}, {CLUSTER_AUTHORIZATION_FAILED}
REFUSED = {
    "Produce": (TOPIC_REFUSED, {"topics": topics({"records": b"data"})}),
    "InitProducerId": (CLUSTER_REFUSED, {"transaction": None}),
    "CreateTopics": (TOPIC_REFUSED, {
        "topics": [{"name": "new", "configs": CONFIGS, "assignments": ASSIGNMENTS}]}),
    "DeleteTopics": (TOPIC_REFUSED, {"names": [TOPIC], "topics": [{"name": TOPIC}]}),
    "DeleteRecords": (TOPIC_REFUSED, {"topics": topics({"offset": 1})}),
    "CreatePartitions": (TOPIC_REFUSED, {"topics": [{"name": TOPIC, "assignments": ASSIGNMENTS}]}),
    "AlterConfigs": (TOPIC_REFUSED | CLUSTER_REFUSED, {"resources": RESOURCES}),
    "IncrementalAlterConfigs": (TOPIC_REFUSED | CLUSTER_REFUSED, {"resources": RESOURCES}),
    "ElectLeaders": (CLUSTER_REFUSED, {"topics": topics(0)}),
    "DescribeAcls": ({SECURITY_DISABLED}, ACLS[0]),
    "CreateAcls": (CLUSTER_REFUSED, {"acls": ACLS}),
    "DeleteAcls": (CLUSTER_REFUSED, {"acls": ACLS}),
    "DescribeUserScramCredentials": ({0, RESOURCE_NOT_FOUND}, {"users": [{"name": "a"}]}),
    "AlterUserScramCredentials": (CLUSTER_REFUSED, {
        "deletions": [{"name": "a"}], "upsertions": [{"name": "b", "salt": b"salt"}]}),
    "ConsumerGroupHeartbeat": ({UNSUPPORTED_VERSION}, {"group": "g", "names": [TOPIC]}),
}


@pytest.mark.parametrize("api", REFUSED)
def test_refused_api_changes_nothing(client, api):
    expected, fields = REFUSED[api]
    end = client.offset(0)
    for version in client.versions(api):
        assert set(errors(client.call(api, version, **fields))) == expected, version
    assert client.offset(0) == end


def test_unsupported_requests_are_logged_once_for_each_api(work_dir):
    node = Node(work_dir / "data", [KAFKA, "shards.count=1"]).start()
    try:
        credential = node.auditor()
        for key, version, login in [(3, 98, None), (3, 99, credential), (999, 0, credential)] * 2:
            with Connection(node.kafka_address, login) as client:
                client.send_body(key, version, b"")
                assert client.read_frame() is None
        with CheckedConnection(node.kafka_address, credential) as client:
            for version in range(client.versions("Fetch")[0]):
                assert client.partition("Fetch", version, 0)["error"] == UNSUPPORTED_VERSION
            client.call("ConsumerGroupHeartbeat", 1)
        assert re.findall(r"level=warn event=kafka_request_unsupported client=127\.\S+ (.*)",
                          node.stop()) == [
            'client_id="test" api=Metadata api_key=3 version=98 supported=0-13',
            'client_id="test" api=Metadata api_key=3 version=99 supported=0-13',
            'client_id="test" api=unknown api_key=999 version=0 supported=none',
            'client_id="test" api=Fetch api_key=1 version=0 supported=4-17',
            'client_id="test" api=ConsumerGroupHeartbeat api_key=68 version=1 supported=none']
    finally:
        node.finish()
