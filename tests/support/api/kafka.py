"""A Kafka client on a raw socket, written from https://kafka.apache.org/protocol, and kcat.

A schema is a list of NAME:TYPE fields. NAME@N exists from version N on, and NAME@N-M in versions N
to M. A type is i8, i16, i32, i64, uuid, str, bytes, or an array of a type or of fields in brackets.
Omitted request fields are zero or empty, unless NAME=VALUE gives a default. In flexible versions,
every struct of a request carries a tagged field, which the server must skip.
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
NO_UUID = bytes(16)
NEVER = 1000
UNKNOWN_TAG = b"\x01\xe8\x07\x02hi"    # one tagged field: tag 1000, with two bytes

FETCHED_OFFSETS = ("[name:str partitions:[index:i32 offset:i64 epoch@5:i32 metadata:str "
                   "error:i16]]")
ACL = "type:i8 name:str pattern@1:i8 principal:str host:str operation:i8 permission:i8"

# name -> (API key, first flexible version, request, response)
APIS = {
    "Produce": (
        0, 9, "transaction@3:str acks=1:i16 timeout:i32 "
              "topics:[name:str partitions:[index:i32 records:bytes]]",
        "topics:[name:str partitions:[index:i32 error:i16 offset:i64 time@2:i64 start@5:i64 "
        "errors@8:[index:i32 message:str] message@8:str]] throttle@1:i32"),
    "Fetch": (
        1, 12, "replica=-1@0-14:i32 max_wait:i32 min_bytes=1:i32 max_bytes=1048576@3:i32 "
               "isolation@4:i8 session@7:i32 session_epoch=-1@7:i32 topics:[name@0-12:str "
               "id@13:uuid partitions:[index:i32 epoch=-1@9:i32 offset:i64 last_epoch=-1@12:i32 "
               "start@5:i64 max_bytes=1048576:i32]] "
               "forgotten@7:[name@0-12:str id@13:uuid partitions:[i32]] rack@11:str",
        "throttle@1:i32 error@7:i16 session@7:i32 topics:[name@0-12:str id@13:uuid "
        "partitions:[index:i32 error:i16 end:i64 stable@4:i64 start@5:i64 "
        "aborted@4:[producer:i64 offset:i64] replica@11:i32 records:bytes]]"),
    "ListOffsets": (
        2, 6, "replica=-1:i32 isolation@2:i8 "
              "topics:[name:str partitions:[index:i32 epoch=-1@4:i32 time:i64 count=1@0-0:i32]]",
        "throttle@2:i32 topics:[name:str partitions:[index:i32 error:i16 offsets@0-0:[i64] "
        "time@1:i64 offset@1:i64 epoch@4:i32]]"),
    "Metadata": (
        3, 9, "topics:[id@10:uuid name:str] create@4:i8 cluster_operations@8-10:i8 "
              "topic_operations@8:i8",
        "throttle@3:i32 brokers:[id:i32 host:str port:i32 rack@1:str] cluster@2:str "
        "controller@1:i32 topics:[error:i16 name:str id@10:uuid internal@1:i8 "
        "partitions:[error:i16 index:i32 leader:i32 epoch@7:i32 replicas:[i32] isr:[i32] "
        "offline@5:[i32]] operations@8:i32] operations@8-10:i32 error@13:i16"),
    "OffsetCommit": (
        8, 8, "group:str generation=-1@1:i32 member@1:str instance@7:str retention=-1@2-4:i64 "
              "topics:[name:str partitions:[index:i32 offset:i64 epoch=-1@6:i32 time@1-1:i64 "
              "metadata:str]]",
        "throttle@3:i32 topics:[name:str partitions:[index:i32 error:i16]]"),
    "OffsetFetch": (
        9, 6, "group@0-7:str topics@0-7:[name:str partitions:[i32]] groups@8:[group:str "
              "member@9:str epoch=-1@9:i32 topics:[name:str partitions:[i32]]] stable@7:i8",
        f"throttle@3:i32 topics@0-7:{FETCHED_OFFSETS} error@2-7:i16 "
        f"groups@8:[group:str topics:{FETCHED_OFFSETS} error:i16]"),
    "FindCoordinator": (
        10, 3, "group@0-3:str type@1:i8 groups@4:[str]",
        "throttle@1:i32 error@0-3:i16 message@1-3:str id@0-3:i32 host@0-3:str port@0-3:i32 "
        "groups@4:[group:str id:i32 host:str port:i32 error:i16 message:str]"),
    "JoinGroup": (
        11, 6, "group:str session=30000:i32 rebalance=30000@1:i32 member:str instance@5:str "
               "type:str protocols:[name:str metadata:bytes] reason@8:str",
        "throttle@2:i32 error:i16 generation:i32 type@7:str protocol:str leader:str skip@9:i8 "
        "member:str members:[member:str instance@5:str metadata:bytes]"),
    "Heartbeat": (
        12, 4, "group:str generation:i32 member:str instance@3:str", "throttle@1:i32 error:i16"),
    "LeaveGroup": (
        13, 4, "group:str member@0-2:str members@3:[member:str instance:str reason@5:str]",
        "throttle@1:i32 error:i16 members@3:[member:str instance:str error:i16]"),
    "SyncGroup": (
        14, 4, "group:str generation:i32 member:str instance@3:str type@5:str protocol@5:str "
               "assignments:[member:str assignment:bytes]",
        "throttle@1:i32 error:i16 type@5:str protocol@5:str assignment:bytes"),
    "DescribeGroups": (
        15, 5, "groups:[str] operations@3:i8",
        "throttle@1:i32 groups:[error:i16 group:str state:str type:str protocol:str "
        "members:[member:str instance@4:str client:str host:str metadata:bytes assignment:bytes] "
        "operations@3:i32]"),
    "ListGroups": (
        16, 3, "states@4:[str] kinds@5:[str]",
        "throttle@1:i32 error:i16 groups:[group:str type:str state@4:str kind@5:str]"),
    "SaslHandshake": (17, NEVER, "mechanism:str", "error:i16 mechanisms:[str]"),
    "ApiVersions": (
        18, 3, "software@3:str release@3:str",
        "error:i16 apis:[key:i16 min:i16 max:i16] throttle@1:i32"),
    "CreateTopics": (
        19, 5, "topics:[name:str partitions:i32 replicas:i16 assignments:[index:i32 brokers:[i32]] "
               "configs:[name:str value:str]] timeout:i32 validate@1:i8",
        "throttle@2:i32 topics:[name:str id@7:uuid error:i16 message@1:str partitions@5:i32 "
        "replicas@5:i16 configs@5:[name:str value:str read_only:i8 source:i8 sensitive:i8]]"),
    "DeleteTopics": (
        20, 4, "topics@6:[name:str id:uuid] names@0-5:[str] timeout:i32",
        "throttle@1:i32 topics:[name:str id@6:uuid error:i16 message@5:str]"),
    "DeleteRecords": (
        21, 2, "topics:[name:str partitions:[index:i32 offset:i64]] timeout:i32",
        "throttle:i32 topics:[name:str partitions:[index:i32 start:i64 error:i16]]"),
    "InitProducerId": (
        22, 2, "transaction:str timeout:i32 producer@3:i64 epoch@3:i16",
        "throttle:i32 error:i16 producer:i64 epoch:i16"),
    "OffsetForLeaderEpoch": (
        23, 4, "replica=-1@3:i32 "
               "topics:[name:str partitions:[index:i32 epoch=-1@2:i32 wanted:i32]]",
        "throttle@2:i32 topics:[name:str partitions:[error:i16 index:i32 epoch@1:i32 end:i64]]"),
    "DescribeAcls": (29, 2, ACL, "throttle:i32 error:i16 message:str resources:[type:i8]"),
    "CreateAcls": (30, 2, f"acls:[{ACL}]", "throttle:i32 acls:[error:i16 message:str]"),
    "DeleteAcls": (
        31, 2, f"acls:[{ACL}]", "throttle:i32 acls:[error:i16 message:str matches:[error:i16]]"),
    "DescribeConfigs": (
        32, 4, "resources:[type:i8 name:str keys:[str]] synonyms@1:i8 documentation@3:i8",
        "throttle:i32 resources:[error:i16 message:str type:i8 name:str configs:[name:str "
        "value:str read_only:i8 source:i8 sensitive:i8 synonyms@1:[name:str value:str source:i8] "
        "type@3:i8 documentation@3:str]]"),
    "AlterConfigs": (
        33, 2, "resources:[type:i8 name:str configs:[name:str value:str]] validate:i8",
        "throttle:i32 resources:[error:i16 message:str type:i8 name:str]"),
    "DescribeLogDirs": (
        35, 2, "topics:[name:str partitions:[i32]]",
        "throttle:i32 error@3:i16 dirs:[error:i16 path:str topics:[name:str "
        "partitions:[index:i32 size:i64 lag:i64 future:i8]] total@4:i64 usable@4:i64]"),
    "SaslAuthenticate": (36, 2, "token:bytes", "error:i16 message:str token:bytes lifetime@1:i64"),
    "CreatePartitions": (
        37, 2, "topics:[name:str count:i32 assignments:[brokers:[i32]]] timeout:i32 validate:i8",
        "throttle:i32 topics:[name:str error:i16 message:str]"),
    "DeleteGroups": (42, 2, "groups:[str]", "throttle:i32 groups:[group:str error:i16]"),
    "ElectLeaders": (
        43, 2, "type@1:i8 topics:[name:str partitions:[i32]] timeout:i32",
        "throttle:i32 error@1:i16 topics:[name:str partitions:[index:i32 error:i16 message:str]]"),
    "IncrementalAlterConfigs": (
        44, 1, "resources:[type:i8 name:str configs:[name:str operation:i8 value:str]] validate:i8",
        "throttle:i32 resources:[error:i16 message:str type:i8 name:str]"),
    "OffsetDelete": (
        47, NEVER, "group:str topics:[name:str partitions:[i32]]",
        "error:i16 throttle:i32 topics:[name:str partitions:[index:i32 error:i16]]"),
    "DescribeUserScramCredentials": (
        50, 0, "users:[name:str]",
        "throttle:i32 error:i16 message:str users:[name:str error:i16 message:str keys:[i8]]"),
    "AlterUserScramCredentials": (
        51, 0, "deletions:[name:str mechanism:i8] "
               "upsertions:[name:str mechanism:i8 iterations:i32 salt:bytes password:bytes]",
        "throttle:i32 users:[name:str error:i16 message:str]"),
    "ConsumerGroupHeartbeat": (
        68, 0, "group:str member:str epoch:i32 instance:str rack:str rebalance:i32 names:[str] "
               "regex@1:str assignor:str topics:[id:uuid partitions:[i32]]",
        "throttle:i32 error:i16 message:str member:str epoch:i32 interval:i32 assigned:i8"),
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
                r"(\w+)(?:=(-?\d+))?(?:@(\d+)(?:-(\d+))?)?:", tokens.pop()).groups()
            versions = range(int(since or 0), int(last or NEVER) + 1)
            kind = parse_type()
            empty = {"str": "", "bytes": b"", "uuid": NO_UUID}
            value = [] if isinstance(kind, Array) else empty.get(kind, int(default or 0))
            fields.append(Field(name, value, versions, kind))
        return fields
    return parse_fields()


def encode_varint(n):
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + encode_varint(n >> 7)


def decode_varint(stream):
    byte = stream.read(1)[0]
    return byte if byte < 128 else byte & 127 | decode_varint(stream) << 7


def encode(kind, value, version=0, flexible=False):
    if isinstance(kind, list):
        assert set(value) <= {field.name for field in kind}, value
        return b"".join(encode(f.type, value.get(f.name, f.default), version, flexible)
                        for f in kind if version in f.versions) + UNKNOWN_TAG * flexible
    if kind == "uuid":
        return value
    if kind in ("str", "bytes") or isinstance(kind, Array):
        value = value.encode() if isinstance(value, str) else value
        size = -1 if value is None else len(value)
        prefix = (encode_varint(size + 1) if flexible else
                  encode("i16" if kind == "str" else "i32", size))
        if isinstance(kind, Array):
            value = b"".join(encode(kind.element, item, version, flexible) for item in value or [])
        return prefix + (value or b"")
    return struct.pack(INTEGERS[kind], value)


def decode(kind, stream, version=0, flexible=False):
    if isinstance(kind, list):
        value = {f.name: decode(f.type, stream, version, flexible)
                 for f in kind if version in f.versions}
        assert not flexible or decode_varint(stream) == 0
        return value
    if kind == "uuid":
        return stream.read(16)
    if not isinstance(kind, Array) and kind in INTEGERS:
        return struct.unpack(INTEGERS[kind], stream.read(struct.calcsize(INTEGERS[kind])))[0]
    size = (decode_varint(stream) - 1 if flexible else
            decode("i16" if kind == "str" else "i32", stream))
    if size < 0:
        return None
    if isinstance(kind, Array):
        return [decode(kind.element, stream, version, flexible) for _ in range(size)]
    data = stream.read(size)
    assert len(data) == size
    return data.decode() if kind == "str" else data


def decode_records(data):
    """Returns the records of consecutive batches. kcat checks their CRCs."""
    def varint():
        value = decode_varint(stream)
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
    """Returns what follows the client ID: the tagged fields of the header, and the request."""
    flexible = version >= APIS[api][1]
    return UNKNOWN_TAG * flexible + encode(parse_schema(APIS[api][2]), fields, version, flexible)


def topics(*partitions, name=TOPIC, **fields):
    """Returns the `topics` field of a request."""
    return [{"name": name, "partitions": list(partitions), **fields}]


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
        self.sent, self.pending, self.response_body = 0, [], None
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
            frame(struct.pack(">hhi", key, version, self.sent) + encode("str", "test") + body))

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
        flexible = version >= APIS[api][1]
        if flexible and api != "ApiVersions":
            assert decode_varint(stream) == 0
        self.response_body = data[stream.tell():]
        response = decode(parse_schema(APIS[api][3]), stream, version, flexible)
        assert not stream.read(), f"{api} {version} has trailing bytes"
        return response

    def call(self, api, version, /, **fields):
        self.send(api, version, **fields)
        return self.receive()

    def versions(self, api):
        """Returns the versions of an API that the server advertises."""
        [found] = (a for a in self.call("ApiVersions", 0)["apis"] if a["key"] == APIS[api][0])
        return range(found["min"], found["max"] + 1)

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
