"""Passes the spans that quipud exports to the OpenTelemetry Collector's own parser."""

import json
import os
import subprocess
import time
from pathlib import Path

import pytest

from support.api import tus
from support.api.device import new_accounts
from support.api.keyring import b64, rest
from support.mocks.collector import Collector
from support.server import Node
from support.testenv import ROOT

TRACE, PARENT = "0123456789abcdef0011223344556677", "8899aabbccddeeff"


@pytest.fixture(scope="module")
def parse(conda_tool, tmp_path_factory):
    """Builds otlp_parse.go, and returns a function that runs it on a list of request bodies."""
    go = conda_tool("go-nocgo=1.26", "go")
    subprocess.run([ROOT / "tools/dev/deps", "--unstable", "golang-opentelemetry-collector-dev"],
                   check=True)
    program = tmp_path_factory.mktemp("otlp") / "otlp_parse"
    subprocess.run([go, "build", "-o", program, Path(__file__).with_name("otlp_parse.go")],
                   check=True, env=dict(
                       os.environ, GO111MODULE="off", CGO_ENABLED="0", GOFLAGS="",
                       GOCACHE=ROOT / "build/go-cache",
                       GOPATH=f"{ROOT}/build/deps/unstable/usr/share/gocode:/usr/share/gocode"))

    def run(bodies):
        output = subprocess.check_output([program], input=b"\n".join(bodies))
        return [json.loads(line) for line in output.splitlines()]
    return run


def test_the_collectors_parser_reads_every_exported_value(parse, work_dir):
    started_ns = time.time_ns()
    with Collector() as collector:
        node = Node(work_dir / "data", [f"tracing.endpoint={collector.url}",
                                        "tracing.sample_ppm=1000000", "tracing.parent_rate=10"])
        try:
            (alice,), (bob,) = new_accounts(node.start(), 2)
            assert rest(node, alice, "PUT", f"/v1/messages/{bob.account:016x}",
                        {"seq": 1, "after": 0, "seen": 0, "class": 1, "mid": b64(os.urandom(16)),
                         "body": "aGVsbG8"}, traceparent=f"00-{TRACE}-{PARENT}-01")[0] == 200
            tus.Upload(node.address, alice.token, b"content").upload_all()
            corrupt = tus.Upload(node.address, alice.token, b"content", digest=bytes(32))
            assert corrupt.create().status == 201 and corrupt.patch().status == 422
        finally:
            node.finish()
    assert {(path, headers["Content-Type"]) for path, headers, _ in collector.requests} == {
        ("/v1/traces", "application/json")}
    spans = parse([body for _, _, body in collector.requests])

    # The parser ignores fields that it does not know, so each value is compared.
    assert [(s["trace"], s["id"], s["parent"], s["name"], s["start"], s["end"], s["attributes"],
             s["resource"], s["status"] == "Error") for s in spans] == [
        (s.trace, s.id, s.parent or "", s.name, s.start, s.end, s.attributes, s.resource, s.failed)
        for s in collector.spans()]
    assert all(started_ns < s["start"] <= s["end"] < time.time_ns() for s in spans)

    message = {s["name"]: s for s in spans if s["trace"] == TRACE}
    assert {name: s["kind"] for name, s in message.items()} == {
        "PUT /v1/messages/{}": "Server", "shard.query": "Client", "shard.propose": "Client",
        "shard.command": "Server", "batch.wait": "Internal", "raft.commit": "Internal",
        "journal.fsync": "Internal", "shard.apply": "Producer"}
    root = message["PUT /v1/messages/{}"]
    assert (root["parent"], root["scope"]) == (PARENT, "quipu")
    assert root["attributes"]["http.response.status_code"] == 200
    assert {"service.name": "quipud", "service.instance.id": "node-1",
            "quipu.roles": "log,gateway,push,media"}.items() <= root["resource"].items()
    assert [(s["name"], s["attributes"]) for s in spans if s["status"] == "Error"] == [
        ("upload.store", {"error.type": "ERR_CHECKSUM"})]


def test_the_parser_rejects_a_malformed_id(parse):
    with pytest.raises(subprocess.CalledProcessError):
        parse([b'{"resourceSpans":[{"scopeSpans":[{"spans":[{"traceId":"xyz"}]}]}]}'])
