"""Kills clients at random points and fills their disks. No message may be lost, duplicated,
reordered or undecryptable. Only a device that is linked meanwhile may need a resend.

QUIPU_KILLS sets the number of kills (`make client-crash` uses 500), and QUIPU_SEED the seed of
the choices. The timing of a run cannot be reproduced.
"""

import contextlib
import itertools
import json
import os
import random
import select
import shutil
import signal
import subprocess
import threading
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.client.users import GroupUsers, Users, is_acknowledged, link, start_linking
from support.host.tmpfs import Tmpfs
from support.programs import json_lines
from support.testenv import SLOW, WAIT_S
from support.waiting import until

KILLS = int(os.environ.get("QUIPU_KILLS", 100))
KILLS_PER_ROUND = 100
SEED = int(os.environ.get("QUIPU_SEED") or random.randrange(1 << 32))
BATCH = 20

# The chats of each device. The tablet is Alice's, and the laptop will be Bob's.
CHATS = {"alice": ["bob", "friends"], "tablet": ["bob", "friends"],
         "bob": ["alice", "friends"], "carol": ["friends"]}


def is_undecryptable(event):
    """Returns whether the event is a placeholder, or the warning that accompanies one."""
    return (event.get("kind") == "undecryptable" or
            event["event"] == "security" and event["problem"]["name"] == "unreadable")


def history(users, name, ignore=lambda event: False):
    """Returns the texts on a device, oldest first, and checks that all are intact."""
    events = [e for e in users.json(name, "--sync", "-n", 10000000, "history")
              if e.get("kind") != "group_change" and not ignore(e)]
    assert [e for e in events if e["event"] != "message" or e["kind"] != "text" or
            e["delivery"] in ("pending", "rejected")] == [], name
    return [e["text"] for e in events]


def by_stream(texts):
    """Groups texts of the form "DEVICE CHAT ..." by their device and chat."""
    streams = defaultdict(list)
    for text in texts:
        streams[tuple(text.split()[:2])].append(text)
    return streams


# ---- SIGKILL -----------------------------------------------------------------------------

class Fuse:
    """Chooses when to kill a command. The range follows the command's run time, so that kills
    are spread from its start to its exit however loaded the machine is."""

    def __init__(self, rng, range_s=0.2 * SLOW):
        self.rng, self.range_s = rng, range_s

    def draw(self):
        return self.rng.uniform(0, self.range_s)

    def record(self, killed, elapsed_s):
        self.range_s = self.range_s * 1.2 if killed else (self.range_s + elapsed_s) / 2


def is_linked(program):
    return any(e["event"] == "linked" for e in program.events)


class Chaos:
    def __init__(self, users, link_fuse):
        self.users, self.link_fuse = users, link_fuse
        self.kills = Counter()
        self.lock = threading.Lock()
        self.failed = False
        self.batches = defaultdict(list)    # stream -> [(lines, whether the command succeeded)]
        self.printed = defaultdict(set)     # device -> texts that `follow` has printed

    def running(self):
        with self.lock:
            return not self.failed and self.kills.total() < KILLS_PER_ROUND

    def count_kill(self, command):
        with self.lock:
            self.kills[command] += 1

    def run(self, fuse, command, name, *args, stdin=""):
        """Runs quipu until the fuse burns down. Returns (whether it finished, its events)."""
        begin = time.monotonic()
        process = subprocess.Popen(self.users.args(name, "--json", *args), text=True,
                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                   stderr=subprocess.PIPE)
        try:
            out, err = process.communicate(stdin, timeout=min(fuse.draw(), WAIT_S))
        except subprocess.TimeoutExpired:
            process.kill()
            out, err = process.communicate()
        killed = process.returncode == -signal.SIGKILL
        assert killed or process.returncode == 0, (name, args, out[-500:], err)
        fuse.record(killed, time.monotonic() - begin)
        if killed:
            self.count_kill(command)
        return not killed, json_lines(out[:out.rfind("\n") + 1])

    def keep_sending(self, name, rng):
        """Repeats a killed command until it succeeds, but abandons one batch in four."""
        fuse = Fuse(rng)
        for number in itertools.takewhile(lambda _: self.running(), itertools.count()):
            chat = rng.choice(CHATS[name])
            lines = [f"{name} {chat} {number}.{i}" for i in range(BATCH)]
            abandon = rng.random() < 0.25
            while True:
                done, _ = self.run(fuse, "send", name, "--id", f"{name}-{number}", "send", chat,
                                   stdin="\n".join(lines))
                if done or abandon or not self.running():
                    break
            self.batches[name, chat].append((lines, done))

    def collect(self, name, events):
        if name != "laptop":    # a resend must not conceal a lost key
            assert [e for e in events if is_undecryptable(e) or e.get("resent")] == [], name
        self.printed[name] |= {e["text"] for e in events if e["event"] == "message"}

    def keep_following(self, name, rng):
        fuse = Fuse(rng)
        while self.running():
            self.collect(name, self.run(fuse, "follow", name, "--sync", "--auto-ack", "follow")[1])

    def try_link(self, rng, fuse):
        """Links Bob's laptop, and kills one of the two commands at a random point or, without a
        fuse, as the history transfer starts. Returns whether the laptop is linked."""
        old, new = start_linking(self.users, "bob", "laptop")
        begin = time.monotonic()
        victim, other = rng.sample([old, new], 2)
        if fuse:
            with contextlib.suppress(subprocess.TimeoutExpired):
                victim.process.wait(fuse.draw())
            fuse.record(victim.process.poll() is None, time.monotonic() - begin)
        else:
            old.wait_event(event="linked")
            new.wait_event(event="linked")
        if victim.process.poll() is None:
            self.count_kill("link")
        victim.kill()
        if other is new and is_linked(old):
            new.wait_event(event="linked")
        other.kill()    # it would wait in vain
        return is_linked(old) and is_linked(new)

    def keep_linking(self, name, rng):
        """Starts over after an interrupted attempt, as often as the server's rate limit allows."""
        for fuse in self.link_fuse, self.link_fuse, None:
            if self.try_link(rng, fuse):
                return self.keep_following(name, rng)
            for device in self.users.json("bob", "devices"):
                if not device["primary"]:
                    self.users.run("bob", "devices", "remove", device["id"])
            shutil.rmtree(self.users.home / name)

    def unleash(self, seed):
        actors = [(self.keep_linking, "laptop")]
        actors += itertools.product([self.keep_sending, self.keep_following], CHATS)

        def act(i):
            try:
                actors[i][0](actors[i][1], random.Random(seed + i))
            except BaseException:
                self.failed = True
                raise
        with ThreadPoolExecutor(len(actors)) as pool:
            list(pool.map(act, range(len(actors))))

    def check_stream(self, stream, texts):
        """A batch is complete if its command succeeded. Otherwise a prefix of it was queued."""
        present = set(texts)
        expected = []
        for lines, done in self.batches[stream]:
            expected += lines if done else itertools.takewhile(present.__contains__, lines)
        assert texts == expected, stream


def test_killed_clients_lose_and_duplicate_nothing(node, work_dir, capsys):
    print(f"QUIPU_SEED={SEED}")
    rng = random.Random(SEED)
    kills, link_fuse = Counter(), Fuse(rng, SLOW)
    while kills.total() < KILLS:
        kills += run_round(node, work_dir / str(kills.total()), rng, link_fuse)
    if "QUIPU_KILLS" in os.environ:
        with capsys.disabled():
            print(f"\n{kills.total()} kills: {dict(kills)}")


def run_round(node, home, rng, link_fuse):
    """Uses new accounts, because an account can link only a few devices. Returns the kills."""
    users = GroupUsers(node, home, names=("alice", "bob", "carol"))
    users.run("alice", "group", "create", "friends", "bob", "carol")
    link(users, node, "alice", "tablet")
    for name in CHATS:
        users.run(name, "--sync", "follow")
    chaos = Chaos(users, link_fuse)
    chaos.unleash(rng.getrandbits(32))

    devices, stored = [*CHATS, "laptop"], {}

    def converged():
        for name in devices * 2:    # the first pass drains the outboxes
            chaos.collect(name, users.json(name, "--sync", "--auto-ack", "follow"))
        stored.update((name, by_stream(history(users, name))) for name in CHATS)
        stored["laptop"] = by_stream(history(users, "laptop", ignore=is_undecryptable))
        return stored["laptop"] == stored["bob"]
    # If a message was encrypted before its sender knew the laptop, the laptop shows a placeholder
    # and requests it, after up to 10 seconds. The checks below describe any remaining difference.
    deadline = time.monotonic() + WAIT_S
    until(lambda: converged() or time.monotonic() > deadline, "the laptop", 2 * WAIT_S)
    for stream in chaos.batches:
        sender, chat = stream
        texts = stored[sender][stream]
        chaos.check_stream(stream, texts)
        for name in stored:
            expected = [] if name == "carol" and chat != "friends" else texts
            assert stored[name].get(stream, []) == expected, (name, stream)
            if name not in (sender, "laptop"):    # transferred history is not printed
                assert set(expected) <= chaos.printed[name], (name, stream)
    assert by_stream(history(users, "laptop")) == stored["laptop"]    # no placeholder remains
    return chaos.kills


# ---- A full disk -------------------------------------------------------------------------

class SmallDiskUsers(Users):
    """Alice and Bob. The directory of `tenant` is on a small file system."""

    def __init__(self, node, home, disk, tenant):
        super().__init__(node, home)
        self.disk, self.tenant = disk, tenant
        shutil.move(home / tenant, disk.path / tenant)
        (home / tenant).symlink_to(disk.path / tenant)

    def args(self, name, *args):
        plain = super().args(name, *args)
        if name != self.tenant:
            return plain
        return [*self.disk.wrap, *plain[:2], f"{self.disk.mount_point}/{name}", *plain[3:]]

    def leave_free(self, free):
        """Fills the disk up to `free` bytes, or frees it if that is None."""
        filler = self.disk.path / "filler"
        filler.unlink(missing_ok=True)
        if free is not None:
            with open(filler, "wb") as f:
                os.posix_fallocate(f.fileno(), 0, self.disk.free() - free)


@pytest.fixture
def disk():
    with Tmpfs("32m") as instance:
        yield instance


def long_lines(prefix, n):
    return [f"{prefix} {i} " + "x" * 1000 for i in range(n)]


def wait_disk_full_warning(program):
    """Waits for the warning, which may be a JSON event or a line on stderr."""
    stderr, seen = program.process.stderr, b""

    def warned():
        nonlocal seen
        assert program.read(0), (program.events[-3:], seen + stderr.read())
        if select.select([stderr], [], [], 0)[0]:
            seen += os.read(stderr.fileno(), 65536)
        return "no space left" in seen.decode() + json.dumps(program.events[-20:])
    until(warned, "the warning about the full disk")


def test_send_on_a_full_disk_fails_clearly_and_can_be_repeated(node, work_dir, disk):
    users = SmallDiskUsers(node, work_dir / "users", disk, "alice")
    sent = []
    # The disk fills while opening, while queueing, and while recording outcomes.
    for free_kib in (0, 16, 40, 100, 200, 300, 450, 700):
        lines = long_lines(free_kib, 400)
        args = users.args("alice", "--json", "--timeout", 3 * SLOW, "--id", free_kib, "send", "bob")
        users.leave_free(free_kib << 10)
        result = subprocess.run(args, input="\n".join(lines), text=True, capture_output=True,
                                timeout=WAIT_S)
        assert result.returncode in (0, 1, 3), result.stderr
        assert result.returncode == 0 or "no space left" in result.stdout + result.stderr, result
        assert result.returncode != 0 or free_kib > 300
        acked = sum(is_acknowledged(e) for e in json_lines(result.stdout))
        assert history(users, "bob")[:len(sent) + acked] == sent + lines[:acked]
        users.leave_free(None)
        users.run("alice", "--id", free_kib, "send", "bob", stdin="\n".join(lines))
        sent += lines
    assert history(users, "alice") == history(users, "bob") == sent


def test_recipient_recovers_by_itself_from_a_full_disk(node, work_dir, disk):
    users = SmallDiskUsers(node, work_dir / "users", disk, "bob")
    bob = users.start("bob", "--json", "follow")
    bob.wait_event(event="state", state="online")
    users.leave_free(100 << 10)
    sent = long_lines("alice", 1000)
    users.run("alice", "send", "bob", stdin="\n".join(sent))
    wait_disk_full_warning(bob)
    users.leave_free(None)
    bob.until(lambda events: any(e.get("text") == sent[-1] for e in events[-300:]), "the last")
    bob.kill()
    printed = [e["text"] for e in bob.events if e["event"] == "message"]
    assert list(dict.fromkeys(printed)) == history(users, "bob") == sent


def test_sender_recovers_by_itself_from_a_full_disk(node, work_dir, disk):
    users = SmallDiskUsers(node, work_dir / "users", disk, "alice")
    sent = long_lines("alice", 500)
    users.gateways("alice", ["ws://127.0.0.1:1"])
    sender = users.start("alice", "--json", "send", "bob")
    sender.type("\n".join(sent))
    until(lambda: sum(c["pending"] for c in users.json("alice", "chats")) == len(sent),
          "the queued messages")
    sender.process.terminate()
    sender.end(want=3)
    users.gateways("alice", [f"ws://{node.address}"])
    users.leave_free(100 << 10)
    alice = users.start("alice", "--json", "follow")
    wait_disk_full_warning(alice)
    users.leave_free(None)
    users.run("bob", "--count", len(sent), "follow")
    alice.kill()
    assert history(users, "alice") == history(users, "bob") == sent
