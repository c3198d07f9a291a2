"""Messages of the corpus between people who registered, with one to three devices each, and
in groups, all encrypted, while a leader is killed.  Then the servers' files, logs and memory
and all that went over the wire are searched for what was said; and the same search has to
find messages that were sent as they are."""

import json
import os
import subprocess

import pytest

from lib.checked import CHECKED, WAIT_S
from lib.corpus import CORPUS
from lib.server import Cluster, until
from test_corpus import BENCH, Run, said, wait_acks

__all__ = ["said"]  # a fixture

# Of the beginning of the corpus, where few write much; made up ones have more people.
MESSAGES = ["--every", "5", "-m",
            "300" if CHECKED else "2000" if CORPUS.exists() else "400"]
PLAIN = ["--every", "5", "-m", "200"]


@pytest.fixture(scope="module")
def three(tmp_path_factory):
    key = tmp_path_factory.mktemp("registration") / "number.key"
    with Cluster(settings=["registration.provider=log", f"registration.key={key}",
                           "registration.country_hourly_limit=0"]) as made:
        for node in made.nodes.values():
            node.args[node.args.index("127.0.0.1:0")] = node.address
        yield made


def command(what, *options):
    return [BENCH, what, "--json", "--quiet", *options, *([CORPUS] if CORPUS.exists() else [])]


class Tap:
    """Reads along on loopback, between the nodes too."""

    def __init__(self, cluster, *options):
        begun = cluster.folder / "tapped"
        begun.unlink(missing_ok=True)
        places = [node.address for node in cluster.nodes.values()]
        places += [cluster.peer_address(i) for i in cluster.nodes]
        self.process = subprocess.Popen(
            command("tap", "--gateway", ",".join(places), "--ready-file", begun, *options),
            stdout=subprocess.PIPE, text=True)
        until(lambda: begun.exists() or self.process.poll() is not None, "the tap")

    def result(self):
        self.process.terminate()
        return json.loads(self.process.communicate(timeout=WAIT_S)[0])


@pytest.fixture
def tap(three):
    taps = []

    def start(*options):
        taps.append(Tap(three, *options))
        return taps[-1]
    yield start
    for each in taps:
        each.process.kill()


def memory(nodes):
    """A sanitizer's shadow is terabytes of memory."""
    pids = [str(node.process.process.pid) for node in nodes]
    return [] if CHECKED else ["--pids", ",".join(pids)]


def search(*options):
    return json.loads(subprocess.run(command("search", *options), capture_output=True,
                                     text=True, timeout=4 * WAIT_S).stdout)


def keep_log(cluster, process, name):
    (cluster.folder / f"{name}.log").write_text(process.log)


def look_everywhere(cluster, *options):
    for i, node in cluster.nodes.items():
        keep_log(cluster, node.process, f"node-{i}")
    return search("--paths", cluster.folder, *memory(cluster.nodes.values()), *options)


@pytest.mark.skipif(os.geteuid() != 0, reason="reads memory and packets of others: root")
def test_only_those_it_is_for_can_read_it(three, tap, said):
    ear = tap(*MESSAGES)
    run = Run(three, "--encrypted", "--groups", "3" if CHECKED else "12", *MESSAGES)
    try:
        # Two hundred devices make their keys first.
        until(lambda: run.begun.exists() or run.process.poll() is not None,
              "all devices", 4 * WAIT_S)
        run.sending()
        wait_acks(three, run, 100)
        node = three.nodes[three.leader_of(0)]
        before = node.process
        if not CHECKED:
            assert search(*memory([node]), *MESSAGES)["ok"]
        node.kill()
        keep_log(three, before, "killed")
        node.start()
        result = run.result()
    finally:
        run.end()
    for trouble in ("undecryptable", "lost", "duplicated", "reordered", "corrupted"):
        assert result[trouble] == 0, result
    assert result["decrypted"] == result["envelopes"] > result["messages"]
    assert result["devices"] > result["accounts"] and result["groups"] > 0
    assert result["servers_killed"] == 1
    heard = ear.result()
    assert heard["ok"] and heard["bytes_on_the_wire"] > 1000000, heard
    found = look_everywhere(three, *MESSAGES)
    assert found["ok"] and found["bytes_unpacked"] > 0, found


@pytest.mark.skipif(os.geteuid() != 0, reason="reads memory and packets of others: root")
def test_the_search_finds_what_is_there(three, tap, said):
    ear = tap(*PLAIN)
    run = Run(three, *PLAIN)
    try:
        assert run.result()["ok"]
    finally:
        run.end()
    found = ear.result() | look_everywhere(three, *PLAIN)
    for place in ("on_the_wire", "in_files", "unpacked", *([] if CHECKED else ["in_memory"])):
        assert found[f"found_{place}"] > 0, (place, found)
