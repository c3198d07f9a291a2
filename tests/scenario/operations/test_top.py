"""Tests `quipuctl top` on a three-node cluster: rates under load, nodes that are down or hung,
and the output on a terminal and in a pipe."""

import asyncio
import json
import os
import pty
import signal
import subprocess
import threading

from support.api.device import new_accounts
from support.api.traffic import Sender
from support.testenv import BUILD, WAIT_S
from support.waiting import until

QUIPUCTL = BUILD / "quipuctl"


def command(nodes, *args):
    return [QUIPUCTL, *[a for n in nodes for a in ("-d", n.data)], *args, "top"]


def top_once(nodes, status=0):
    result = subprocess.run(command(nodes, "--once", "--json"), capture_output=True,
                            text=True, timeout=WAIT_S)
    assert result.returncode == status, result.stderr
    return json.loads(result.stdout)["nodes"]


def under_load(cluster, observe):
    """Returns the result of observe(), which runs in a thread while two devices keep sending."""
    async def run():
        *devices, to = [d for (d,) in new_accounts(cluster.any(), 3)]
        senders = [Sender(cluster, d, to) for d in devices]
        for s in senders:
            s.start()
            await s.wait_acks(20)
        try:
            return await asyncio.to_thread(observe)
        finally:
            for s in senders:
                await s.finish()
    return asyncio.run(asyncio.wait_for(run(), 4 * WAIT_S))


def test_top_shows_rates_and_latencies_under_load(cluster):
    nodes = list(cluster.nodes.values())
    rows = under_load(cluster, lambda: top_once(nodes))
    assert [r["id"] for r in rows] == [1, 2, 3]
    assert {r["state"] for r in rows} == {"ready"}
    assert sum(r["acks_s"] for r in rows) > 0
    assert sum(r["sends_s"] for r in rows) >= sum(r["acks_s"] for r in rows) * 0.5
    assert sum(r["led"] for r in rows) == 8
    assert all(r["fsync_p99_ms"] > 0 for r in rows)
    assert any(r["ack_p99_ms"] for r in rows)
    assert all(0 <= r["disk_percent"] <= 100 and r["faulty"] == 0 for r in rows)
    # Without load, the rates are zero and the percentiles are null.
    idle = top_once(nodes)
    assert {r["acks_s"] for r in idle} == {0.0}
    assert {r["ack_p99_ms"] for r in idle} == {None}


def test_killed_node_is_shown_as_down(cluster):
    nodes = list(cluster.nodes.values())
    nodes[1].kill()
    try:
        rows = top_once(nodes)
        assert [r["state"] == "down" for r in rows] == [False, True, False]
        assert rows[1]["acks_s"] is None
        result = subprocess.run(command(nodes, "--once"), capture_output=True, text=True,
                                timeout=WAIT_S)
        header, *lines = result.stdout.splitlines()
        assert header.split()[:3] == ["node", "state", "acks/s"]
        assert [line.split()[1] for line in lines[:3]].count("down") == 1
        assert top_once([nodes[1]], status=3)[0]["state"] == "down"
    finally:
        nodes[1].start(wait=False)
        cluster.wait_ready()


def test_hung_node_is_shown_as_down(cluster):
    """The socket of a stopped process accepts connections but never responds."""
    nodes = list(cluster.nodes.values())
    pid = nodes[2].process.process.pid
    os.kill(pid, signal.SIGSTOP)
    try:
        assert top_once(nodes)[2]["state"] == "down"
        result = subprocess.run([QUIPUCTL, "-d", nodes[2].data, "--json", "doctor"],
                                capture_output=True, text=True, timeout=WAIT_S)
        assert result.returncode == 5
        found, = json.loads(result.stdout)["findings"]
        assert found["id"] == "unreachable" and "no response within 5 s" in found["detail"]
    finally:
        os.kill(pid, signal.SIGCONT)
        cluster.wait_ready()


def test_top_redraws_on_a_terminal_and_appends_in_a_pipe(cluster):
    nodes = list(cluster.nodes.values())
    parent_fd, child_fd = pty.openpty()
    output = bytearray()
    process = subprocess.Popen(command(nodes), stdout=child_fd, stdin=child_fd)
    os.close(child_fd)

    def read():
        try:
            while part := os.read(parent_fd, 65536):
                output.extend(part)
        except OSError:     # EIO: the process has closed the terminal
            pass
    reader = threading.Thread(target=read)
    reader.start()
    try:
        until(lambda: output.count(b"\x1b[H") >= 2, "two screen updates")
    finally:
        process.send_signal(signal.SIGINT)
        process.wait(WAIT_S)
        reader.join(WAIT_S)
        os.close(parent_fd)
    assert output.startswith(b"\x1b[2J\x1b[H") and output.count(b"acks/s in total") >= 2

    process = subprocess.Popen(command(nodes), stdout=subprocess.PIPE, text=True)
    try:
        lines = [process.stdout.readline() for _ in range(10)]
    finally:
        process.kill()
        process.wait(WAIT_S)
        process.stdout.close()
    assert not any("\x1b" in line for line in lines)
    assert [line.split()[0] for line in lines[:4]] == ["node", "1", "2", "3"]
    assert lines[5].split()[0] == "node"
