"""Runs the benchmarks of the client library with small sizes. They verify every delivery, but
their speed is not checked here."""

import json

import pytest

from support.corpus import CORPUS_ARGS
from support.programs import run
from support.server import Node
from support.testenv import BUILD, WAIT_S


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("bench") / "data", ["registration.provider=log"]).start()
    yield node
    node.finish()


def bench(node, command, *args):
    return json.loads(run([BUILD / "quipu-harness", "--json", "--quiet", command,
                           "--gateway", node.address, "--admin", node.data / "admin.sock",
                           "--data", node.data, *args], timeout=4 * WAIT_S).stdout)


def test_client_benchmark_measures_every_target(node):
    result = bench(node, "client", "--messages", 3000, "--stored", 6000, "--seconds", 1,
                   *CORPUS_ARGS)
    targets = {name: value for name, value in result.items() if isinstance(value, dict)}
    assert targets.keys() == {
        "open_small_ms", "open_small_mib", "open_large_ms", "open_large_mib", "sent_per_s",
        "received_per_s", "sender_disk_bytes", "recipient_disk_bytes", "search_ms",
        "link_usable_s", "link_complete_s"}
    assert result["targets_missed"] == sum(not target["met"] for target in targets.values())
    assert result["small_history"] == 1000 and result["large_history"] == 6000
    assert 100 < result["wire_bytes_to_send"] < 1000
    assert 100 < result["wire_bytes_to_receive"] < 1000
    # The default write quota admits 14 MiB in 20 s, which must hold 100,000 messages.
    assert result["link_wire_bytes_per_message"] < 140
    assert not list(node.data.glob("bench-client.*"))


def test_keys_benchmark_starts_sessions(node):
    assert bench(node, "keys", "--connections", 7)["sessions"] == 21


def test_e2ee_benchmark_measures_both_directions(node):
    result = bench(node, "e2ee", "--seconds", 1)
    assert result["first_send_cpu_us"] > 0 and result["same_chain_receive_cpu_us"] > 0


def test_group_benchmarks_send_and_verify_a_history(node):
    assert bench(node, "group-send", "--connections", 4)["send_cpu_us"] > 0
    opened = bench(node, "group-open", "--changes", 200, "--token-key", node.data / "token.key")
    assert opened["changes"] >= 200
