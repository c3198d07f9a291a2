"""Reads a cluster's whole message log with quipu-audit replay and with kcat."""

import base64
import collections
import hashlib
import json
import subprocess

from support.api.kafka import TOPIC, kcat_command
from support.audit.audit_api import fetch
from support.testenv import BUILD, WAIT_S


def output_of(command):
    return subprocess.check_output(command, timeout=10 * WAIT_S)


def ack_line(mid, sender, recipient, lamport, payload):
    return f"{mid} {sender} {recipient} {lamport} {hashlib.sha256(payload).hexdigest()}"


class Readers:
    def __init__(self, directory, gateways, brokers, programs=BUILD):
        """`directory` has the files auditor.credential and cluster.trust."""
        credential = directory / "auditor.credential"
        self.credential = credential.read_text().strip().split(":", 1)
        self.address = gateways[0]
        self.replay = [programs / "quipu-audit", "replay", "--quiet", "--format", "jsonl",
                       "--credential", credential, "--trust", directory / "cluster.trust",
                       *(f"--server=http://{gateway}" for gateway in gateways)]
        self.kcat = kcat_command(brokers, self.credential, "-C", "-t", TOPIC, "-o", "beginning",
                                 "-e", "-q", "-X", "fetch.wait.max.ms=20")

    def shards(self):
        return json.loads(fetch(self, "/v1/audit/status", self.credential))["shards"]

    def replayed_messages(self):
        for line in output_of([*self.replay, "--payload", "--kind", "message"]).splitlines():
            r = json.loads(line)
            yield ack_line(r["mid"], r["from"], r["to"], r["lamport"],
                           base64.b64decode(r.get("payload", "")))

    def consumed_messages(self):
        data, at = output_of([*self.kcat, "-f", r"%k %S %h\n%s"]), 0
        while at < len(data):
            start = data.index(b"\n", at) + 1
            key, size, headers = data[at:start - 1].decode().split(" ", 2)
            at = start + max(int(size), 0)
            h = dict(header.split("=", 1) for header in headers.split(","))
            if h["kind"] == "message":
                yield ack_line(h["mid"], h["sender"], key, h["lamport"], data[start:at])

    def check(self, files):
        """Asserts that each reader returns exactly the messages in the files that
        `quipu-harness corpus --acks` wrote. Returns their number."""
        acked = collections.Counter(line for f in files for line in f.read_text().splitlines())
        assert acked, "no message was acknowledged"
        for name, reader in ("replay", self.replayed_messages), ("kcat", self.consumed_messages):
            read = collections.Counter(reader())
            for problem, lines in ("missing", acked - read), ("unexpected", read - acked):
                assert not lines, f"{name}: {lines.total()} {problem}, such as {next(iter(lines))}"
        return acked.total()
