"""Sends 300 real files of many types between six users while leaders, senders and downloads
are killed. Every file must arrive exactly once and unchanged."""

import collections
import hashlib
import random
import signal
import subprocess
from pathlib import Path

import pytest

from support.client.users import Users, is_incoming
from support.testenv import SANITIZED, WAIT_S
from support.waiting import until

# The files come from these Debian packages, which are listed in tools/dev/packages.
PACKAGES = ["python-matplotlib-data", "xplanet-images", "sound-theme-freedesktop",
            "adwaita-icon-theme"]
NAMES = ["ann", "ben", "cat", "dan", "eve", "fay"]
FILES_PER_USER = 10 if SANITIZED else 50


def real_files(n, rng):
    """Returns up to n files, spread as evenly as possible over the file extensions."""
    kinds = collections.defaultdict(list)
    for package in PACKAGES:
        listed = subprocess.run(["dpkg", "-L", package], capture_output=True, text=True)
        for path in map(Path, listed.stdout.splitlines()):
            if path.is_file() and not path.is_symlink() and 0 < path.stat().st_size < 2 << 20:
                kinds[path.suffix].append(path)
    for paths in kinds.values():
        rng.shuffle(paths)
    chosen = []
    while len(chosen) < n and any(kinds.values()):
        chosen += [paths.pop() for paths in kinds.values() if paths]
    return chosen[:n]


def digests(paths):
    return sorted(hashlib.sha256(path.read_bytes()).hexdigest() for path in paths)


def test_real_files_arrive_despite_crashes(cluster, work_dir):
    rng = random.Random(7)
    files = real_files(FILES_PER_USER * len(NAMES), rng)
    if len(files) < FILES_PER_USER * len(NAMES) or len({path.suffix for path in files}) < 8:
        pytest.skip(f"too few files of {', '.join(PACKAGES)}")
    rng.shuffle(files)
    users = Users(cluster.any(), work_dir / "users", NAMES,
                  [f"ws://{node.address}" for node in cluster.running()])
    for node in cluster.nodes.values():     # keep each node's port across restarts
        node.args[node.args.index("127.0.0.1:0")] = node.address
    sent = {name: files[i::len(NAMES)] for i, name in enumerate(NAMES)}
    to = dict(zip(NAMES, NAMES[1:] + NAMES[:1]))

    def start(name):
        return users.start(name, "--json", "--original", "--id", "batch",
                           *[a for path in sent[name] for a in ("--file", path)],
                           "send", to[name])

    running = {name: start(name) for name in NAMES}
    killed = 0
    for _ in range(3):
        victim = rng.choice([n for n in NAMES if running[n].process.poll() is None] or NAMES)
        running[victim].until(lambda events: len(events) > 3)
        running[victim].kill()
        node = cluster.nodes[cluster.leader_of(rng.randrange(8))]
        node.kill()
        running[victim] = start(victim)
        killed += 1
        node.start()
        cluster.wait_ready()
    for name, program in running.items():
        until(lambda p=program: not p.read(1) or p.process.poll() is not None,
              f"{name}'s uploads", 8 * WAIT_S)
        program.end()
    assert killed == 3
    for name, other in to.items():
        numbers = [f["id"] for m in users.json(other, "--sync", "get")
                   for f in m["attachments"]
                   if m["authorName"] == name and is_incoming(m)]
        assert len(numbers) == FILES_PER_USER, (name, len(numbers))
        output_dir = work_dir / f"to-{other}"
        fetch = users.start(other, "--output", output_dir, "get", *numbers)
        until(lambda d=output_dir: d.exists() and len(list(d.iterdir())) > 3, "some files")
        fetch.process.send_signal(signal.SIGKILL)
        fetch.process.wait(WAIT_S)
        fetch.close()
        done = {path.name for path in output_dir.iterdir() if path.suffix != ".part"}
        rest = numbers[len(done):]
        if rest:
            users.run(other, "--output", output_dir, "get", *rest)
        assert digests(output_dir.iterdir()) == digests(sent[name])
