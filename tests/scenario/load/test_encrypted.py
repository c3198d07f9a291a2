"""Checks that end-to-end encrypted messages never appear as plaintext on the servers.

quipu-harness sends the corpus between registered accounts with one to three devices, and in
groups, while a leader is killed. It then searches the servers' files, logs and memory and the
captured traffic for the plaintext. A control test shows that unencrypted messages are found.
"""

import json
import os
import signal
import subprocess

import pytest

from support.corpus import CORPUS, CORPUS_ARGS
from support.corpus_run import BENCH, BenchRun, wait_acks
from support.server import Cluster
from support.testenv import SANITIZED, WAIT_S
from support.waiting import until

# The start of the real corpus has few senders. Synthetic messages have more, so use fewer.
MESSAGES = ["--every", "5", "-m",
            "300" if SANITIZED else "2000" if CORPUS else "400"]
PLAIN = ["--every", "5", "-m", "200"]
SEARCH_TIMEOUT_S = 4 * WAIT_S


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    key = tmp_path_factory.mktemp("registration") / "number.key"
    with Cluster(settings=["registration.provider=log", f"registration.key={key}",
                           "registration.country_hourly_limit=0"]) as instance:
        for node in instance.nodes.values():
            node.args[node.args.index("127.0.0.1:0")] = node.address
        yield instance


def command(subcommand, *options):
    return [BENCH, subcommand, "--json", "--quiet", *options,
            *CORPUS_ARGS]


class Tap:
    """Captures loopback traffic, both from clients and between nodes."""

    def __init__(self, cluster, *options):
        ready_file = cluster.dir / "tapped"
        ready_file.unlink(missing_ok=True)
        addresses = [node.address for node in cluster.nodes.values()]
        addresses += [cluster.peer_address(i) for i in cluster.nodes]
        self.process = subprocess.Popen(
            command("tap", "--gateway", ",".join(addresses), "--ready-file", ready_file, *options),
            stdout=subprocess.PIPE, text=True)
        until(lambda: ready_file.exists() or self.process.poll() is not None, "the tap")

    def result(self):
        self.process.terminate()
        return json.loads(self.process.communicate(timeout=WAIT_S)[0])


@pytest.fixture
def tap(cluster):
    taps = []

    def start(*options):
        taps.append(Tap(cluster, *options))
        return taps[-1]
    yield start
    for each in taps:
        each.process.kill()


def memory_options(nodes):
    """Returns the options for a memory search; none with a sanitizer, whose shadow is huge."""
    pids = [str(node.process.process.pid) for node in nodes]
    return [] if SANITIZED else ["--pids", ",".join(pids)]


def search(*options):
    return json.loads(subprocess.run(command("search", *options), capture_output=True,
                                     text=True, timeout=SEARCH_TIMEOUT_S).stdout)


def save_log(cluster, process, name):
    (cluster.dir / f"{name}.log").write_text(process.log)


def search_nodes(cluster, *options):
    for i, node in cluster.nodes.items():
        save_log(cluster, node.process, f"node-{i}")
    return search("--paths", cluster.dir, *memory_options(cluster.nodes.values()), *options)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to read memory and packets")
def test_plaintext_never_reaches_the_servers(cluster, tap):
    capture = tap(*MESSAGES)
    # The pause for the memory search must not count as a stall.
    run = BenchRun(cluster, "--encrypted", "--groups", "3" if SANITIZED else "12", *MESSAGES,
                   stall_s=SEARCH_TIMEOUT_S + WAIT_S)
    try:
        run.wait_sending()
        wait_acks(cluster, run, 100)
        # Pause the benchmark, which could otherwise finish during the memory search.
        run.process.send_signal(signal.SIGSTOP)
        node = cluster.nodes[cluster.leader_of(0)]
        before = node.process
        if not SANITIZED:
            assert search(*memory_options([node]), *MESSAGES)["ok"]
        node.kill()
        run.process.send_signal(signal.SIGCONT)
        save_log(cluster, before, "killed")
        node.start()
        result = run.result()
    finally:
        run.end()
    for counter in ("undecryptable", "lost", "duplicated", "reordered", "corrupted"):
        assert result[counter] == 0, result
    assert result["decrypted"] == result["envelopes"] > result["messages"]
    assert result["devices"] > result["accounts"] and result["groups"] > 0
    assert result["servers_killed"] == 1
    captured = capture.result()
    assert captured["ok"] and captured["bytes_on_the_wire"] > 1000000, captured
    stored = len(cluster.nodes) * result["messages"]
    until(lambda: search("--paths", cluster.dir, *MESSAGES)["records_in_segments"] >= stored,
          "the write-behind buffers to reach the segments", SEARCH_TIMEOUT_S)
    found = search_nodes(cluster, *MESSAGES)
    assert found["ok"], found


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to read memory and packets")
def test_search_finds_unencrypted_messages(cluster, tap):
    capture = tap(*PLAIN)
    run = BenchRun(cluster, *PLAIN)
    try:
        assert run.result()["ok"]
    finally:
        run.end()
    until(lambda: search("--paths", cluster.dir, *PLAIN)["found_unpacked"],
          "the write-behind buffers to reach the segments")
    found = capture.result() | search_nodes(cluster, *PLAIN)
    for location in ("on_the_wire", "in_files", "unpacked", *([] if SANITIZED else ["in_memory"])):
        assert found[f"found_{location}"] > 0, (location, found)
