"""Files between people: `quipu send --file` and `quipu get`, also when client or server are
killed in the middle; byte for byte what was sent, and readable nowhere in between."""

import hashlib
import json
import os
import random
import shutil
import signal
from pathlib import Path

import pytest

from lib import certs
from lib.checked import BUILD, CHECKED, WAIT_S
from lib.server import Node, own_address, until
from test_quipu import QUIPU, People, ctl, run

CHUNK = 65536
# 1024 and 50 for a long run
MIB = int(os.environ.get("QUIPU_FILE_MIB", 4 if CHECKED else 48))
KILLS = int(os.environ.get("QUIPU_FILE_KILLS", 8))
PATIENCE = 3 * WAIT_S + MIB / 4
SIZES = [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 5 << 20]


@pytest.fixture
def two(node, folder):
    return People(node, folder / "people")


@pytest.fixture
def steady(folder):
    """A node that comes back where it was."""
    node = Node(folder / "data", args=["--listen", f"{own_address()}:19100"]).start()
    yield node
    node.kill()


def make(path, size, seed=1):
    """A file of random bytes, with words in it that must be found nowhere."""
    dice = random.Random(seed + size)
    with path.open("wb") as file:
        for at in range(0, size, 1 << 20):
            file.write(dice.randbytes(min(1 << 20, size - at)))
        if size >= 64:
            file.seek(size // 2)
            file.write(b"a very secret pl")
    return path


def files_of(two, name):
    """What `quipu get` has to offer: {number: (name, size, type)}."""
    return {f["number"]: (f["name"], f["size"], f["type"])
            for m in two.json(name, "--sync", "get") for f in m["files"]}


def digest(path):
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").digest()


def same(a, b):
    return a.stat().st_size == b.stat().st_size and digest(a) == digest(b)


def no_secret_below(*folders):
    for folder in folders:
        for path in folder.rglob("*"):
            if path.is_file():
                assert b"secret" not in path.read_bytes(), path


def test_files_of_all_sizes_arrive_as_they_were(two, node, folder):
    sent = [make(folder / f"{size}.bin", size) for size in SIZES]
    options = [a for path in sent for a in ("--file", path)]
    (settled,) = [e for e in two.json("alice", *options, "send", "bob", "all", "of", "them")
                  if e["event"] == "settled"]
    assert settled["outcome"] == "acked"
    got = files_of(two, "bob")
    assert list(got.values()) == [(p.name, p.stat().st_size, "application/octet-stream")
                                  for p in sent]
    (message,) = two.json("bob", "history", "alice")
    assert message["text"] == "all of them" and len(message["files"]) == len(SIZES)
    there = folder / "there"
    there.mkdir()
    two.run("bob", "--output", there, "get", *got)
    assert sorted(p.name for p in there.iterdir()) == sorted(p.name for p in sent)
    assert all(same(p, there / p.name) for p in sent)
    # A second time nothing is overwritten.
    done = two.run("bob", "--output", there, "get", 2)
    assert done.stdout == f"{there}/1 (2).bin\n"
    # The sender can have them back, from another device too; nobody else has the key.
    two.run("alice", "--output", there, "get", len(SIZES))
    assert same(sent[-1], there / f"{SIZES[-1]} (2).bin")
    assert b"secret" in sent[-1].read_bytes()
    no_secret_below(two.home, node.data)
    assert not list((two.home / "alice" / "sending").iterdir())


def test_a_group_gets_a_file(two, folder):
    path = make(folder / "plan.txt", 1000)
    two.run("alice", "group", "create", "trip", "bob")
    two.run("alice", "--file", path, "send", "trip")
    (message,) = [e for e in two.json("bob", "--sync", "follow") if e.get("files")]
    assert "file 1: plan.txt, 1000 bytes, text/plain" in \
        two.run("bob", "history", "trip").stdout
    two.run("bob", "--output", folder / "people", "get", message["files"][0]["object"])
    assert same(path, folder / "people" / "plan.txt")


@pytest.mark.skipif(not (BUILD / "quipu-image").exists(), reason="needs libvips")
def test_a_picture_says_nothing_of_its_place(two, folder):
    """One of a Debian package, with a place put into it."""
    image = pytest.importorskip("PIL.Image")
    path = folder / "earth.jpg"
    with image.open("/usr/share/xplanet/images/earth.jpg") as picture:
        exif = picture.getexif()
        exif[0x010e] = "Drottninggatan 1"   # ImageDescription
        exif[0x0112] = 6                    # lies on its side
        picture.save(path, exif=exif)
    two.run("alice", "--file", path, "send", "bob")
    two.run("alice", "--original", "--file", path, "send", "bob")
    (folder / "IMG_0001").write_bytes(path.read_bytes())    # its name does not say what it is
    two.run("alice", "--file", folder / "IMG_0001", "send", "bob")
    clean, original, unnamed = [m["files"][0] for m in two.json("bob", "--sync", "get")]
    assert (clean["type"], clean["width"], clean["height"]) == ("image/jpeg", 1024, 2048)
    there = folder / "there"
    there.mkdir()
    two.run("bob", "--output", there, "get", clean["number"], original["number"],
            unnamed["number"])
    for name in ("earth.jpg", "IMG_0001.jpeg"):
        assert b"Drottninggatan" not in (there / name).read_bytes()
        with image.open(there / name) as picture:
            assert picture.size == (1024, 2048) and not dict(picture.getexif())
    assert same(path, there / "earth (2).jpg")


def children(process):
    return Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()


@pytest.mark.skipif(not (BUILD / "quipu-image").exists(), reason="needs libvips")
def test_a_picture_that_cannot_be_cleaned_is_not_sent(two, folder):
    """Broken, of a kind that is not known, or its decoder crashed."""
    image = pytest.importorskip("PIL.Image")
    big, cut, drawing = folder / "big.png", folder / "cut.png", folder / "drawing.svg"
    image.frombytes("L", (7000, 7000), random.Random(1).randbytes(7000 * 7000)).save(
        big, compress_level=1)      # to be met at work
    cut.write_bytes(big.read_bytes()[:5000])
    drawing.write_text("<svg xmlns='http://www.w3.org/2000/svg'/>")
    for path, why in ((cut, "image/png, but broken"), (drawing, "not let through")):
        # Both or none.
        done = two.run("alice", "--file", __file__, "--file", path, "send", "bob", want=1)
        assert path.name in done.stderr and why in done.stderr, done.stderr
        assert "--original to send it unchanged" in done.stderr
    for how, why in ((signal.SIGSEGV, "process crashed"), (signal.SIGXCPU, "CPU time limit")):
        alice = two.start("alice", "--file", big, "send", "bob")
        (pid,) = until(lambda p=alice.process: children(p), "a decoder")
        os.kill(int(pid), how)
        said = alice.process.communicate(timeout=WAIT_S)[1].decode()
        assert alice.process.returncode == 1 and why in said and "big.png" in said, said
    assert two.json("bob", "--sync", "get") == []
    two.run("alice", "--original", "--file", drawing, "send", "bob")
    assert len(two.json("bob", "--sync", "get")) == 1
    assert os.listdir(two.home / "alice" / "sending") == []


def test_without_its_helpers_files_go_as_they_are(two, folder):
    """As where libvips and ffmpeg are not: quipu alone in a folder."""
    alone = shutil.copy(QUIPU, folder / "quipu")
    for name, lacks in (("trip.jpg", "quipu-image"), ("trip.mp4", "quipu-video")):
        path = make(folder / name, 5000)
        done = run([alone, *two.args("alice", "--file", path, "send", "bob")[1:]])
        assert f"{name} will be sent unchanged" in done.stderr
        assert f"{lacks} is not installed" in done.stderr
    assert [f[0] for f in files_of(two, "bob").values()] == ["trip.jpg", "trip.mp4"]


def test_a_chat_sends_and_fetches(two, folder, monkeypatch):
    path = make(folder / "to bob.pdf", 200000)
    here = folder / "here"
    here.mkdir()
    monkeypatch.chdir(here)
    alice = two.start("alice", "--json", "chat", "bob")
    bob = two.start("bob", "--json", "chat", "alice")
    alice.type(f"/file {path}")
    alice.until(lambda events: any(e["event"] == "message" and e.get("files") and
                                   e["state"] == "acked" for e in events))
    bob.until(lambda events: any(e["event"] == "message" and e.get("files")
                                 for e in events))
    bob.type("/get")
    until(lambda: (here / "to bob.pdf").exists(), "the file")
    assert same(path, here / "to bob.pdf")
    bob.end()
    alice.end()


def test_a_sender_killed_at_any_moment_sends_the_file_once(two, folder):
    path = make(folder / "large.bin", MIB << 20)
    dice = random.Random(4)
    command = ("--json", "--file", path, "send", "bob", "one")
    kept = 0
    for _ in range(12):
        alice = two.start("alice", *command)
        # Anywhere between the first byte that is sealed and the last that is sent.
        n = dice.randrange(6)
        alice.until(lambda events, n=n: len([e for e in events if e["event"] == "progress"])
                    >= n or any(e["event"] == "settled" for e in events))
        alice.kill()
        if any(e["event"] == "settled" for e in alice.events):
            break
        kept += bool(list((two.home / "alice" / "sending").glob("*-0")))
    else:
        two.run("alice", *command)
    assert kept > 0
    two.run("alice", "flush")
    (number,) = files_of(two, "bob")
    two.run("bob", "--output", folder / "people", "get", number)
    assert same(path, folder / "people" / path.name)


def test_a_fetch_killed_at_any_moment_goes_on(two, folder):
    path = make(folder / "large.bin", MIB << 20)
    two.run("alice", "--file", path, "send", "bob")
    (number,) = files_of(two, "bob")
    there = folder / "there"
    there.mkdir()
    dice = random.Random(5)
    had = 0
    for _ in range(8):
        bob = two.start("bob", "--output", there, "get", number)
        want = had + dice.randrange(path.stat().st_size // 6)

        def part():
            return sum(p.stat().st_size for p in there.glob("quipu-*.part"))
        until(lambda w=want, b=bob: part() > w or b.process.poll() is not None, "a part")
        bob.process.send_signal(signal.SIGKILL)
        bob.process.wait(WAIT_S)
        bob.close()
        if (there / path.name).exists():
            break
        assert part() >= had - CHUNK    # nothing is fetched twice
        had = part()
    else:
        two.run("bob", "--output", there, "get", number)
    assert [p.name for p in there.iterdir()] == [path.name] and same(path, there / path.name)


def sent_so_far(events):
    """Of the sealed file, 0 to 1; 2: the message is there."""
    if any(e["event"] == "settled" for e in events):
        return 2
    return max([e["done"] / e["total"] for e in events if e["event"] == "progress" and
                e["what"].startswith("sending")], default=0)


def test_a_large_file_survives_kills_of_client_and_server(steady, folder):
    """Half of them on its way up, half on its way down."""
    two = People(steady, folder / "people")
    path = make(folder / "large.bin", MIB << 20)
    there = folder / "there"
    there.mkdir()
    dice = random.Random(6)
    killed = {"client": 0, "server": 0}

    def kill(client, again):
        killed[victim := dice.choice(list(killed))] += 1
        if victim == "client":
            client.kill()
            return again()
        steady.kill()
        steady.start()
        return client

    def send():
        return two.start("alice", "--json", "--id", "one", "--file", path, "send", "bob")

    def fetch():
        return two.start("bob", "--output", there, "get", number)

    def part():
        try:
            return 2 if (there / path.name).exists() else \
                sum(p.stat().st_size for p in there.iterdir()) / path.stat().st_size
        except FileNotFoundError:
            return 2    # it has just got its name

    alice = send()
    for i in range(KILLS // 2):
        alice.until(lambda events, n=i: sent_so_far(events) > n / (KILLS // 2), "sent",
                    PATIENCE)
        if sent_so_far(alice.events) < 2:
            alice = kill(alice, send)
    alice.until(lambda events: sent_so_far(events) == 2, "all sent", PATIENCE)
    alice.end()
    (number,) = files_of(two, "bob")
    bob = fetch()
    for i in range(KILLS // 2):
        until(lambda n=i: part() > n / (KILLS // 2), "fetched", PATIENCE)
        if part() < 2:
            bob = kill(bob, fetch)
    assert bob.process.wait(PATIENCE) == 0
    bob.close()
    print(f"{MIB} MiB, killed: {killed}")
    # Killed between the end and its last word, it has fetched another one.
    assert all(same(path, p) for p in there.iterdir())
    assert sum(killed.values()) >= KILLS // 4


def test_files_go_over_tls(folder):
    certs.ca(folder)
    certs.leaf(folder, "web", "localhost", addresses=["127.0.0.1"])
    node = Node(folder / "data", [f"gateway.tls_cert={folder}/web.crt",
                                  f"gateway.tls_key={folder}/web.key"]).start()
    home = folder / "people"
    try:
        for name in ("alice", "bob"):
            ctl(node, "-H", home, "--ca", folder / "ca.crt", "invite", name)
        ctl(node, "-H", home, "introduce", "alice", "bob")
        path = make(folder / "large.bin", 5 << 20)
        run([QUIPU, "--home", home / "alice", "--file", path, "send", "bob"])
        run([QUIPU, "--home", home / "bob", "--sync", "get"])
        run([QUIPU, "--home", home / "bob", "--output", folder / "there", "get", 1])
        assert same(path, folder / "there" / path.name)
    finally:
        node.kill()


def test_what_cannot_be_sent_or_fetched_says_why(two, folder):
    done = two.run("alice", "--file", folder / "none", "send", "bob", want=1)
    assert "No such file" in done.stderr or "no such file" in done.stderr
    done = two.run("alice", "--file", folder, "send", "bob", want=1)
    assert "not a regular file" in done.stderr
    done = two.run("alice", "--plain", "--file", make(folder / "x", 1), "send", "bob", want=2)
    assert "always encrypted" in done.stderr
    done = two.run("bob", "get", 99, want=1)
    assert "no such attachment 99" in done.stderr
    assert two.json("bob", "get") == []


def test_without_a_server_a_file_waits(two, node, folder):
    path = make(folder / "later.bin", 100000)
    two.gateways("alice", ["ws://127.0.0.1:9"])
    alice = two.start("alice", "--json", "--file", path, "send", "bob")
    alice.has(event="kept", files=1)
    path.unlink()       # it was sealed, and is not needed any more
    alice.process.send_signal(signal.SIGTERM)
    alice.end(want=3)
    two.gateways("alice", [f"ws://{node.address}"])
    two.run("alice", "flush")
    assert [f[0] for f in files_of(two, "bob").values()] == ["later.bin"]
    assert json.loads((two.home / "alice" / "profile.json").read_text())
    assert os.listdir(two.home / "alice" / "sending") == []
