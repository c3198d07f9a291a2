"""Consumer groups of third-party Kafka clients read a three-node cluster through rebalances, leader
kills, a full restart, a pause and a seek, while messages are being sent. The clients' admin calls
succeed, or fail with the error that a Kafka broker would return."""

import asyncio
import contextlib
import itertools
import json
import os
import shutil
import subprocess
import sys
import threading
from collections import defaultdict
from pathlib import Path

import pytest

from javascript import HERE
from support.api.device import new_accounts
from support.api.kafka import Connection
from support.conda import conda_program
from support.server import Cluster
from support.waiting import until, until_async

GOPATH = Path("/usr/share/gocode")
CONDA_PACKAGES = {"kafka-python": "kafka-python>=2.3", "librdkafka": "python-confluent-kafka>=2.14"}
SHARDS = 6
SETTLE_S = 90   # clients back off for a long time while all nodes are down
UNLIMITED = ["sends.burst=0", "sends.non_contact_burst=0", "quota.write_rate=0"]


class Writer:
    """Sends messages to one account in each shard, and retries them through any node."""

    def __init__(self, cluster):
        self.cluster = cluster
        [[self.device]] = new_accounts(cluster.any(), 1)
        self.recipients = {}
        while len(self.recipients) < SHARDS:
            account, _ = cluster.any().account()
            self.recipients[cluster.shard_of(account)] = account
        self.acked = defaultdict(set)   # shard -> offsets
        self.rounds = 0

    async def _submit(self, fields):
        attempts = itertools.count()

        async def try_next_node():
            attempt = next(attempts)
            with contextlib.suppress(Exception):
                if attempt or not self.device.reader:
                    await self.device.close()
                    await self.device.connect(self.cluster.nodes[attempt % 3 + 1].address)
                return await self.device.submit(fields)
        return await until_async(try_next_node, "a node to accept the message", SETTLE_S)

    async def _run(self, stop):
        while not stop.is_set():
            for shard, account in self.recipients.items():
                ack = await self._submit(self.device.compose(account, os.urandom(200)))
                self.acked[shard].add(ack["offset"])
            self.rounds += 1
        await self.device.close()

    def _wait_rounds(self, n):
        target = self.rounds + n
        until(lambda: self.rounds >= target, "acknowledged messages", SETTLE_S)

    @contextlib.contextmanager
    def sending(self):
        """Sends messages before, during and after the block."""
        stop = threading.Event()
        thread = threading.Thread(target=lambda: asyncio.run(self._run(stop)), daemon=True)
        thread.start()
        try:
            self._wait_rounds(5)
            yield
            self._wait_rounds(5)
        finally:
            stop.set()
        thread.join(SETTLE_S)


class Group:
    """The processes of a group's members, and everything that they have reported."""

    def __init__(self, command, directory):
        self.command, self.directory = command, directory
        self.assigned = {}              # process -> partitions
        self.seen = defaultdict(set)    # partition -> offsets
        self.committed = dict.fromkeys(range(SHARDS), 0)
        self.floor = dict(self.committed)   # the commits when the group last settled
        self.repeated = []              # records that were delivered again despite those commits

    def _read(self, process):
        for event in map(json.loads, process.stdout):
            if "assigned" in event and process in self.assigned:
                self.assigned[process] = event["assigned"]
            elif "committed" in event:
                partition, offset = event["committed"]
                self.committed[partition] = offset
            elif "record" in event:
                partition, offset = event["record"]
                self.seen[partition].add(offset)
                if offset < self.floor[partition]:
                    self.repeated.append(event["record"])

    def add_member(self):
        process = subprocess.Popen(self.command, cwd=self.directory, stdout=subprocess.PIPE)
        self.assigned[process] = []
        threading.Thread(target=self._read, args=[process], daemon=True).start()

    def remove_member(self, end):
        process = next(iter(self.assigned))
        end(process)
        process.wait(SETTLE_S)
        del self.assigned[process]

    def is_balanced(self):
        assert all(process.poll() is None for process in self.assigned), "a consumer has exited"
        shares = list(self.assigned.values())
        return all(shares) and sorted(sum(shares, [])) == list(range(SHARDS))

    def wait_balanced(self):
        until(self.is_balanced, "every member to have its share", SETTLE_S)

    def settle(self, cluster, writer):
        """Waits until the group has committed all messages, and checks what it has read."""
        until(lambda: self.is_balanced() and all(
            self.committed[shard] > max(offsets) for shard, offsets in writer.acked.items()),
            "the group to commit all messages", SETTLE_S)
        committed = dict(self.committed)
        assert not self.repeated, "a committed offset was lost"
        for shard, offset in committed.items():
            assert set(range(offset)) <= self.seen[shard], f"skipped a record in shard {shard}"
        [stored] = cluster.any().admin("consumers", consumer="reader/interop")["consumers"]
        assert [s["offset"] >= committed[s["shard"]] for s in stored["shards"]] == [True] * SHARDS
        self.floor = committed


def coordinator(cluster, credential):
    def ask():
        with Connection(cluster.any().kafka_address, credential) as client:
            return max(client.call("FindCoordinator", 2, group="interop")["id"], 0)
    return until(ask, "a coordinator")


def python_with(client):
    """Returns the interpreter for a name such as librdkafka (Debian's) or librdkafka@conda."""
    name, _, source = client.partition("@")
    return conda_program(CONDA_PACKAGES[name], "python") if source else sys.executable


def build_sarama_consumer(directory):
    if not shutil.which("go") or not (GOPATH / "src/github.com/Shopify/sarama").exists():
        pytest.skip("needs golang-go and golang-github-shopify-sarama-dev")
    subprocess.run(["go", "build", "-o", directory / "consumer", HERE / "sarama/main.go"],
                   env=os.environ | {"GO111MODULE": "off", "GOPATH": str(GOPATH)}, check=True)
    return directory / "consumer"


@pytest.fixture(params=["librdkafka", "librdkafka-cooperative", "librdkafka@conda", "kafka-python",
                        "kafka-python@conda", "kafkajs", "@platformatic/kafka",
                        "platformatic-kafka-1", "sarama"])
def consumer_program(request, tmp_path):
    """The command and the working directory of a consumer."""
    client = request.param
    if client == "sarama":
        return [build_sarama_consumer(tmp_path)], HERE
    if client == "kafkajs":
        return ["node", "kafka-consumer.mjs"], request.getfixturevalue("node_dir")
    if "platformatic" in client:
        return ["node", "platformatic-consumer.mjs", client], request.getfixturevalue("node_dir")
    return [python_with(client), "kafka_consumer.py", client.partition("@")[0]], HERE


@pytest.mark.parametrize("client", ["librdkafka", "librdkafka@conda", "kafka-python",
                                    "kafka-python@conda"])
def test_admin_calls(client):
    python = python_with(client)
    with Cluster(shards=SHARDS, kafka=True) as cluster:
        cluster.wait_balanced()
        subprocess.run([python, HERE / "kafka_admin.py", client.partition("@")[0],
                        cluster.kafka_brokers, *cluster.any().auditor("reader")],
                       check=True, timeout=SETTLE_S)


def test_group_skips_no_record_and_loses_no_offset(consumer_program):
    command, directory = consumer_program
    with (Cluster(settings=UNLIMITED, shards=SHARDS, kafka=True) as cluster,
          contextlib.ExitStack() as cleanup):
        cluster.wait_balanced()
        credential = cluster.any().auditor("reader")
        writer = Writer(cluster)
        group = Group([*command, cluster.kafka_brokers, *credential], directory)
        cleanup.callback(lambda: [process.kill() for process in group.assigned])

        @contextlib.contextmanager
        def step(description):
            print("step:", description, file=sys.stderr)
            with writer.sending():
                yield
            group.settle(cluster, writer)

        with step("three members join, one after another"):
            for _ in range(3):
                group.add_member()
                group.wait_balanced()
        with step("one member leaves, and one is killed and replaced"):
            group.remove_member(subprocess.Popen.terminate)
            group.remove_member(subprocess.Popen.kill)
            group.add_member()
        for kills_coordinator in True, False:
            number = coordinator(cluster, credential)
            victim = cluster.nodes[number if kills_coordinator else number % 3 + 1]
            with step(f"a leader is killed (coordinator: {kills_coordinator})"):
                victim.kill()
            with step("it restarts"):
                victim.start(wait=False)
                cluster.wait_balanced()
        with step("all nodes are killed and restart"):
            for node in cluster.nodes.values():
                node.kill()
            for node in cluster.nodes.values():
                node.start(wait=False)
            cluster.wait_balanced()

        with step("an operator pauses and resumes the group"):
            cluster.any().admin("consumer-pause", consumer="reader/interop")
            until(lambda: not any(group.assigned.values()), "empty assignments", SETTLE_S)
            cluster.any().admin("consumer-resume", consumer="reader/interop")

        group.floor = dict.fromkeys(range(SHARDS), 0)
        group.seen.clear()
        cluster.any().admin("consumer-seek", consumer="reader/interop", to="earliest")
        until(lambda: all(offsets <= group.seen[shard] for shard, offsets in writer.acked.items()),
              "the active group to read everything again", SETTLE_S)
