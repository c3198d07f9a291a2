"""A Kafka client on a raw socket, written from https://kafka.apache.org/protocol, and kcat.

A schema is a list of NAME:TYPE fields. NAME@N exists from version N on, and NAME@N-M in versions N
to M. A type is i8, i16, i32, i64, str, bytes, or an array of a type or of fields in brackets.
Omitted request fields are zero or empty, unless NAME=VALUE gives a default.
"""

import io
import json
import re
import socket
import struct
import subprocess
from collections import namedtuple

from support.testenv import WAIT_S

TOPIC = "messages"
EARLIEST, LATEST = -2, -1
INTEGERS = {"i8": ">b", "i16": ">h", "i32": ">i", "i64": ">q"}

# name -> (API key, request, response)
APIS = {
    "Produce": (
        0, "transaction@3:str acks=1:i16 timeout:i32 "
           "topics:[name:str partitions:[index:i32 records:bytes]]",
        "topics:[name:str partitions:[index:i32 error:i16 offset:i64 time@2:i64 start@5:i64 "
        "errors@8:[index:i32 message:str] message@8:str]] throttle@1:i32"),
    "Fetch": (
        1, "replica=-1:i32 max_wait:i32 min_bytes=1:i32 max_bytes=1048576:i32 isolation:i8 "
           "session@7:i32 session_epoch=-1@7:i32 topics:[name:str partitions:[index:i32 "
           "epoch=-1@9:i32 offset:i64 start@5:i64 max_bytes=1048576:i32]] "
           "forgotten@7:[name:str partitions:[i32]] rack@11:str",
        "throttle:i32 error@7:i16 session@7:i32 topics:[name:str partitions:[index:i32 error:i16 "
        "end:i64 stable:i64 start@5:i64 aborted:[producer:i64 offset:i64] replica@11:i32 "
        "records:bytes]]"),
    "ListOffsets": (
        2, "replica=-1:i32 isolation@2:i8 "
           "topics:[name:str partitions:[index:i32 epoch=-1@4:i32 time:i64]]",
        "throttle@2:i32 "
        "topics:[name:str partitions:[index:i32 error:i16 time:i64 offset:i64 epoch@4:i32]]"),
    "Metadata": (
        3, "topics:[str] create@4:i8 cluster_operations@8:i8 topic_operations@8:i8",
        "throttle@3:i32 brokers:[id:i32 host:str port:i32 rack@1:str] cluster@2:str "
        "controller@1:i32 topics:[error:i16 name:str internal@1:i8 partitions:[error:i16 "
        "index:i32 leader:i32 epoch@7:i32 replicas:[i32] isr:[i32] offline@5:[i32]] "
        "operations@8:i32] operations@8:i32"),
    "OffsetCommit": (
        8, "group:str generation=-1:i32 member:str instance@7:str retention=-1@2-4:i64 "
           "topics:[name:str partitions:[index:i32 offset:i64 epoch=-1@6:i32 metadata:str]]",
        "throttle@3:i32 topics:[name:str partitions:[index:i32 error:i16]]"),
    "OffsetFetch": (
        9, "group:str topics:[name:str partitions:[i32]]",
        "throttle@3:i32 topics:[name:str partitions:[index:i32 offset:i64 epoch@5:i32 "
        "metadata:str error:i16]] error@2:i16"),
    "FindCoordinator": (
        10, "group:str type@1:i8",
        "throttle@1:i32 error:i16 message@1:str id:i32 host:str port:i32"),
    "JoinGroup": (
        11, "group:str session=30000:i32 rebalance=30000@1:i32 member:str instance@5:str type:str "
            "protocols:[name:str metadata:bytes]",
        "throttle@2:i32 error:i16 generation:i32 protocol:str leader:str member:str "
        "members:[member:str instance@5:str metadata:bytes]"),
    "Heartbeat": (
        12, "group:str generation:i32 member:str instance@3:str", "throttle@1:i32 error:i16"),
    "LeaveGroup": (
        13, "group:str member@0-2:str members@3:[member:str instance:str]",
        "throttle@1:i32 error:i16 members@3:[member:str instance:str error:i16]"),
    "SyncGroup": (
        14, "group:str generation:i32 member:str instance@3:str "
            "assignments:[member:str assignment:bytes]",
        "throttle@1:i32 error:i16 assignment:bytes"),
    "DescribeGroups": (
        15, "groups:[str] operations@3:i8",
        "throttle@1:i32 groups:[error:i16 group:str state:str type:str protocol:str "
        "members:[member:str instance@4:str client:str host:str metadata:bytes assignment:bytes] "
        "operations@3:i32]"),
    "ListGroups": (16, "", "throttle@1:i32 error:i16 groups:[group:str type:str]"),
    "SaslHandshake": (17, "mechanism:str", "error:i16 mechanisms:[str]"),
    "ApiVersions": (18, "", "error:i16 apis:[key:i16 min:i16 max:i16] throttle@1:i32"),
    "CreateTopics": (
        19, "topics:[name:str partitions:i32 replicas:i16 assignments:[index:i32 brokers:[i32]] "
            "configs:[name:str value:str]] timeout:i32 validate:i8",
        "throttle:i32 topics:[name:str error:i16 message:str]"),
    "DeleteTopics": (20, "topics:[str] timeout:i32", "throttle:i32 topics:[name:str error:i16]"),
    "DeleteRecords": (
        21, "topics:[name:str partitions:[index:i32 offset:i64]] timeout:i32",
        "throttle:i32 topics:[name:str partitions:[index:i32 start:i64 error:i16]]"),
    "InitProducerId": (
        22, "transaction:str timeout:i32", "throttle:i32 error:i16 producer:i64 epoch:i16"),
    "OffsetForLeaderEpoch": (
        23, "replica=-1@3:i32 topics:[name:str partitions:[index:i32 epoch=-1:i32 wanted:i32]]",
        "throttle:i32 topics:[name:str partitions:[error:i16 index:i32 epoch:i32 end:i64]]"),
    "DescribeConfigs": (
        32, "resources:[type:i8 name:str keys:[str]] synonyms@1:i8 documentation@3:i8",
        "throttle:i32 resources:[error:i16 message:str type:i8 name:str configs:[name:str "
        "value:str read_only:i8 source:i8 sensitive:i8 synonyms@1:[name:str value:str source:i8] "
        "type@3:i8 documentation@3:str]]"),
    "AlterConfigs": (
        33, "resources:[type:i8 name:str configs:[name:str value:str]] validate:i8",
        "throttle:i32 resources:[error:i16 message:str type:i8 name:str]"),
    "SaslAuthenticate": (36, "token:bytes", "error:i16 message:str token:bytes lifetime@1:i64"),
    "CreatePartitions": (
        37, "topics:[name:str count:i32 assignments:[brokers:[i32]]] timeout:i32 validate:i8",
        "throttle:i32 topics:[name:str error:i16 message:str]"),
    "DeleteGroups": (42, "groups:[str]", "throttle:i32 groups:[group:str error:i16]"),
    "IncrementalAlterConfigs": (
        44, "resources:[type:i8 name:str configs:[name:str operation:i8 value:str]] validate:i8",
        "throttle:i32 resources:[error:i16 message:str type:i8 name:str]"),
}

Field = namedtuple("Field", "name default versions type")
Array = namedtuple("Array", "element")
Record = namedtuple("Record", "offset time key value headers")


def parse_schema(text):
    tokens = re.findall(r"\w+(?:=-?\d+)?(?:@[\d-]+)?:?|[][]", text)[::-1]

    def parse_type():
        if tokens and tokens[-1] == "[":
            tokens.pop()
            array = Array(parse_fields() if tokens[-1].endswith(":") else parse_type())
            assert tokens.pop() == "]"
            return array
        return tokens.pop()

    def parse_fields():
        fields = []
        while tokens and tokens[-1] != "]":
            name, default, since, last = re.fullmatch(
                r"(\w+)(?:=(-?\d+))?(?:@(\d+)(?:-(\d+))?)?:", tokens.pop()).groups("0")
            versions = range(int(since), (int(last) or 99) + 1)
            kind = parse_type()
            empty = [] if isinstance(kind, Array) else {"str": "", "bytes": b""}.get(kind)
            fields.append(Field(name, int(default) if empty is None else empty, versions, kind))
        return fields
    return parse_fields()


def encode(kind, value, version):
    if isinstance(kind, list):
        assert set(value) <= {field.name for field in kind}, value
        return b"".join(encode(f.type, value.get(f.name, f.default), version)
                        for f in kind if version in f.versions)
    if kind in ("str", "bytes") or isinstance(kind, Array):
        prefix = ">h" if kind == "str" else ">i"
        if value is None:
            return struct.pack(prefix, -1)
        if isinstance(kind, Array):
            return struct.pack(prefix, len(value)) + b"".join(
                encode(kind.element, item, version) for item in value)
        data = value.encode() if isinstance(value, str) else value
        return struct.pack(prefix, len(data)) + data
    return struct.pack(INTEGERS[kind], value)


def decode(kind, stream, version=0):
    if isinstance(kind, list):
        return {f.name: decode(f.type, stream, version) for f in kind if version in f.versions}
    if isinstance(kind, Array):
        return [decode(kind.element, stream, version) for _ in range(decode("i32", stream))]
    if kind in INTEGERS:
        return struct.unpack(INTEGERS[kind], stream.read(struct.calcsize(INTEGERS[kind])))[0]
    size = decode("i16" if kind == "str" else "i32", stream)
    if size < 0:
        return None
    data = stream.read(size)
    assert len(data) == size
    return data.decode() if kind == "str" else data


def decode_records(data):
    """Returns the records of consecutive batches. kcat checks their CRCs."""
    def varint():
        value = shift = 0
        while True:
            byte = stream.read(1)[0]
            value |= (byte & 127) << shift
            shift += 7
            if byte < 128:
                return value >> 1 ^ -(value & 1)

    def field():
        size = varint()
        return None if size < 0 else stream.read(size)

    stream, records = io.BytesIO(data), []
    while header := stream.read(61):
        base, size, _, magic, _, _, last, time, _, _, _, _, count = struct.unpack(
            ">qiibIhiqqqhii", header)
        end = stream.tell() - 61 + 12 + size
        assert (magic, last) == (2, count - 1)
        for _ in range(count):
            record_end = varint() + stream.tell()
            stream.read(1)
            record_time, offset, key, value = time + varint(), base + varint(), field(), field()
            headers = {field().decode(): field().decode() for _ in range(varint())}
            assert stream.tell() == record_end
            records.append(Record(offset, record_time, key, value, headers))
        assert stream.tell() == end
    return records


def frame(data):
    return struct.pack(">i", len(data)) + data


def request_body(api, version, /, **fields):
    return encode(parse_schema(APIS[api][1]), fields, version)


def topics(*partitions, name=TOPIC):
    """Returns the `topics` field of a request."""
    return [{"name": name, "partitions": list(partitions)}]


def grant(node, name, **fields):
    """Creates an auditor credential and returns it as (name, secret)."""
    return name, node.admin("auditor-grant", name=name, **fields)["secret"]


class Connection:
    """One connection, which authenticates if it has a credential. Use it as a context manager."""

    def __init__(self, address, credential=None, tls=None):
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), WAIT_S)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self.file = self.socket.makefile("rb")
        self.sent, self.pending = 0, []
        if credential:
            assert self.authenticate(*credential)["error"] == 0

    def __enter__(self):
        return self

    def __exit__(self, *exc):
        self.file.close()
        self.socket.close()

    def authenticate(self, name, secret):
        assert self.call("SaslHandshake", 1, mechanism="PLAIN")["error"] == 0
        return self.call("SaslAuthenticate", 1, token=f"\0{name}\0{secret}")

    def send_body(self, key, version, body):
        self.sent += 1
        self.socket.sendall(
            frame(struct.pack(">hhi", key, version, self.sent) + encode("str", "test", 0) + body))

    def send(self, api, version, /, **fields):
        self.send_body(APIS[api][0], version, request_body(api, version, **fields))
        self.pending.append((self.sent, api, version))

    def read_frame(self):
        """Returns the next frame, or None if the server has closed the connection."""
        try:
            prefix = self.file.read(4)
        except ConnectionResetError:
            return None
        return self.file.read(struct.unpack(">i", prefix)[0]) if prefix else None

    def receive(self):
        """Returns the next response, or None if the server has closed the connection."""
        correlation, api, version = self.pending.pop(0)
        data = self.read_frame()
        if data is None:
            return None
        stream = io.BytesIO(data)
        assert decode("i32", stream) == correlation
        response = decode(parse_schema(APIS[api][2]), stream, version)
        assert not stream.read(), f"{api} {version} has trailing bytes"
        return response

    def call(self, api, version, /, **fields):
        self.send(api, version, **fields)
        return self.receive()

    def partition(self, api, version, index, /, **fields):
        """Sends a request about one partition, and returns that partition's response."""
        response = self.call(api, version, topics=topics({"index": index, **fields}))
        return response["topics"][0]["partitions"][0]

    def offset(self, index, time=LATEST):
        return self.partition("ListOffsets", 5, index, time=time)["offset"]


def kcat_command(brokers, credential, *args, protocol="SASL_PLAINTEXT"):
    name, secret = credential
    return ["kcat", "-b", brokers, "-X", f"security.protocol={protocol}",
            "-X", "sasl.mechanism=PLAIN", "-X", f"sasl.username={name}",
            "-X", f"sasl.password={secret}", "-X", "check.crcs=true", *map(str, args)]


def kcat_record(line):
    """Converts a line of `kcat -J`, which is exact only for payloads that are text."""
    record = json.loads(line.decode("latin-1") if isinstance(line, bytes) else line, strict=False)
    record["headers"] = dict(zip(record["headers"][::2], record["headers"][1::2]))
    return record


def kcat_records(brokers, credential, *args, **options):
    """Reads the whole topic with kcat, and returns the results of kcat_record()."""
    command = kcat_command(brokers, credential, "-C", "-t", TOPIC, "-e", "-q", "-J",
                           "-X", "fetch.wait.max.ms=20", *args, **options)
    result = subprocess.run(command, capture_output=True, timeout=WAIT_S)
    assert result.returncode == 0, result.stderr
    return [kcat_record(line) for line in result.stdout.split(b"\n") if line]
