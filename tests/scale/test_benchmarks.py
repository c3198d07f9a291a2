"""Checks the load generator, and runs the scale benchmarks at small sizes. Their speed is not
checked here."""

import itertools
import json
import os
import re
import subprocess
import sys

import pytest

from bench.messenger import highest_rate
from support import certs
from support.host.shim import Shim
from support.server import Node
from support.testenv import BUILD, WAIT_S


def start_load(node, *args, program="quipu-bench"):
    return subprocess.Popen(
        [BUILD / program, *map(str, args), "--json", "--gateway", node.address,
         "--admin", node.data / "admin.sock", "--token-key", node.data / "token.key",
         "--data", node.data], stdin=subprocess.PIPE, stdout=subprocess.PIPE)


def finish_load(process):
    report = json.loads(process.communicate(timeout=2 * WAIT_S)[0])
    assert report["ok"], report
    return report


def benchmark(work_dir, name, *options):
    env = dict(os.environ, QUIPU_BENCH_DIR=str(work_dir / "bench"))
    return subprocess.check_output([sys.executable, "-m", "bench", name, "--", *map(str, options)],
                                   env=env, text=True, timeout=6 * WAIT_S)


def test_open_loop_counts_the_wait_of_delayed_messages(work_dir):
    disk = Shim(work_dir / "shim")
    node = Node(work_dir / "data", wrap=disk.wrap)
    # The warm-up is empty, and one send at a time cannot keep up with the schedule on any disk.
    disk["sync_delay_ms"] = 5
    node.start()
    try:
        report = finish_load(start_load(node, "publish", "--inflight", 1, "--rate", 500,
                                        "--seconds", 1, "--warmup", 0))
    finally:
        node.finish()
    assert report["acks"] >= 500 - 1 and report["seconds"] > 2
    # The last message was due after one second, so the rest of the run is its latency.
    assert report["ack_max_us"] >= 0.9e6 * (report["seconds"] - 1)


def test_load_generator_chats_over_tls(work_dir):
    certs.ca(work_dir)
    certs.leaf(work_dir, "gateway", "localhost", addresses=["127.0.0.1"])
    node = Node(work_dir / "data", [f"gateway.tls_cert={work_dir}/gateway.crt",
                                    f"gateway.tls_key={work_dir}/gateway.key"]).start()
    try:
        report = finish_load(start_load(node, "chat", "--connections", 20, "--seconds", 1,
                                        "--bytes", 40000, "--ca", work_dir / "ca.crt"))
        assert report["delivered_per_s"] > 0 and report["reconnects"] == 0
    finally:
        node.finish()


def test_messenger_counts_the_wait_for_the_send_window(work_dir):
    disk = Shim(work_dir / "shim")
    node = Node(work_dir / "data", wrap=disk.wrap).start()
    harness = start_load(node, "messenger", "--accounts", 100, "--seconds", 1,
                         program="quipu-harness")
    try:
        assert json.loads(harness.stdout.readline())["online"] == 10
        # Ten windows of 32 sends admit at most 1,600 messages per second. All 6,400 messages are
        # due within two seconds, so the last one waits for at least two more.
        disk["sync_delay_ms"] = 200
        report = json.loads(harness.communicate(b"3200\n", timeout=10 * WAIT_S)[0])
    finally:
        disk["sync_delay_ms"] = 0
        harness.kill()
        harness.wait()
        node.finish()
    assert report["ok"] and report["messages"] == pytest.approx(6400, rel=0.05)
    assert report["receipts"] == 2 * report["deliveries"] > 0
    assert report["direct_delivery_max_us"] > 1.5e6 and report["group_delivery_max_us"] > 1.5e6


@pytest.mark.parametrize("capacity, lowest", [(10, 0), (100, 91), (250, 250), (5000, 4580)])
def test_search_finds_the_highest_rate(capacity, lowest):
    steps = itertools.count()
    found = highest_rate(lambda rate: {     # every fifth step meets a pause of the machine
        "delivery_p99_us": 49_999 if next(steps) % 5 and rate <= capacity else 50_000})
    assert lowest <= found <= capacity


def test_devices_reconnect_after_a_restart_of_the_workers(work_dir):
    output = benchmark(work_dir, "connections", "--connections", 600, "--workers", 2,
                       "--seconds", 1)
    assert re.search(r"^reconnects +600$", output, re.M)


def test_accounts_benchmark_measures_each_case(work_dir):
    output = benchmark(work_dir, "accounts", "--accounts", 20000, "--nodes", 1, "--rounds", 1,
                       "--seconds", 1)
    assert len(re.findall(r"^\| (1|20),000", output, re.M)) == 3


def test_plot_omits_a_rate_that_most_rounds_did_not_reach(work_dir):
    row = dict(title="A", version="1", durability="none", cpus=2, workload="publish", p50_ms=1,
               p99_ms=2, server_cpu_us=1, client_cpu_us=1)
    results = work_dir / "results.jsonl"
    results.write_text("".join(
        json.dumps(dict(row, offered=offered, per_s=offered or maximum)) + "\n"
        for maximum in (1500, 2500, 9000) for offered in (0, 1000, 2000, 4000)
        if offered < maximum))
    output = benchmark(work_dir, "compare", "--redraw", "--results", results)
    assert "2,500 (1,500 to 9,000)" in output
    assert results.with_suffix(".svg").read_text().count("<circle") == 4    # p50 and p99


@pytest.mark.parametrize("arguments, expected", [
    ("blocked --destinations 1 --messages 5 --rounds 1", r"^[1-9]\d* messages were waiting"),
    ("corpus --kill --messages 800 --rate 100", r"^reconnects +[1-9]"),
    ("corpus --blackout --messages 800 --rate 100", r"^reconnects +[1-9]"),
    ("messenger --accounts 200 --seconds 1 --count-rate 100",
     r"(?s)^\| 250 \| .*^\| Raft entries applied \| [1-9].*^Highest rate .*: \d"),
    ("tracing --rounds 2 --seconds 1", r"^throughput_ratio +\d"),
])
def test_driver_reports_its_result(work_dir, arguments, expected):
    assert re.search(expected, benchmark(work_dir, *arguments.split()), re.M)
