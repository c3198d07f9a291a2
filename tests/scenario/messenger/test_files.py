"""Tests attachments with `quipu send --file` and `quipu get`.

Files must arrive unchanged, even if the client or the server is killed during the transfer,
and must never be stored as plaintext on the server or in a client's profile.
"""

import json
import os
import random
import shutil
import signal

import pytest

from support import certs
from support.client.files import assert_no_plaintext, files_of, make_file, same, stored_files
from support.client.users import GroupUsers, Users, is_acknowledged
from support.host.processes import wait_for_child
from support.programs import QUIPU, ctl, run
from support.server import Node, own_address
from support.testenv import BUILD, SANITIZED, WAIT_S
from support.waiting import until

CHUNK = 65536
# For a long run, set QUIPU_FILE_MIB=1024 and QUIPU_FILE_KILLS=50.
MIB = int(os.environ.get("QUIPU_FILE_MIB", 4 if SANITIZED else 48))
KILLS = int(os.environ.get("QUIPU_FILE_KILLS", 8))
TRANSFER_TIMEOUT_S = 3 * WAIT_S + MIB / 4
SIZES = [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 5 << 20]


@pytest.fixture
def users(node, work_dir):
    return Users(node, work_dir / "users")


@pytest.fixture
def fixed_node(work_dir):
    """A node that keeps its address across restarts."""
    node = Node(work_dir / "data", args=["--listen", f"{own_address()}:19100"]).start()
    yield node
    node.kill()


def test_files_of_all_sizes_arrive_unchanged(users, node, work_dir):
    sent = [make_file(work_dir / f"{size}.bin", size) for size in SIZES]
    options = [a for path in sent for a in ("--file", path)]
    (settled,) = [e for e in users.json("alice", *options, "send", "bob", "all", "of", "them")
                  if e["event"] == "settled"]
    assert is_acknowledged(settled)
    files = files_of(users, "bob")
    assert list(files.values()) == [(p.name, p.stat().st_size, "application/octet-stream")
                                    for p in sent]
    (message,) = users.json("bob", "history", "alice")
    assert message["text"] == "all of them" and len(message["attachments"]) == len(SIZES)
    out_dir = work_dir / "output"
    out_dir.mkdir()
    users.run("bob", "--output", out_dir, "get", *files)
    assert sorted(p.name for p in out_dir.iterdir()) == sorted(p.name for p in sent)
    assert all(same(p, out_dir / p.name) for p in sent)
    # A second download does not overwrite the first.
    result = users.run("bob", "--output", out_dir, "get", 2)
    assert result.stdout == f"{out_dir}/1 (2).bin\n"
    # The sender can download its own attachments too.
    users.run("alice", "--output", out_dir, "get", len(SIZES))
    assert same(sent[-1], out_dir / f"{SIZES[-1]} (2).bin")
    assert b"secret" in sent[-1].read_bytes()
    assert_no_plaintext(users.home, node.data)
    assert len(stored_files(users, "alice")) == len(stored_files(users, "bob")) == len(SIZES)


def test_a_group_gets_a_file(node, work_dir):
    users = GroupUsers(node, work_dir / "users")
    path = make_file(work_dir / "plan.txt", 1000)
    users.run("alice", "group", "create", "trip", "bob")
    users.run("alice", "--file", path, "send", "trip")
    (message,) = [e for e in users.json("bob", "--sync", "follow") if e.get("attachments")]
    assert "file 1: plan.txt, 1000 bytes, text/plain" in \
        users.run("bob", "history", "trip").stdout
    users.run("bob", "--output", work_dir / "users", "get", message["attachments"][0]["object"])
    assert same(path, work_dir / "users" / "plan.txt")


@pytest.mark.skipif(not (BUILD / "quipu-image").exists(), reason="needs libvips")
def test_image_metadata_is_stripped(users, work_dir):
    """Adds a street address to the EXIF data of an image from a Debian package."""
    image = pytest.importorskip("PIL.Image")
    path = work_dir / "earth.jpg"
    with image.open("/usr/share/xplanet/images/earth.jpg") as opened:
        exif = opened.getexif()
        exif[0x010e] = "Drottninggatan 1"   # ImageDescription
        exif[0x0112] = 6                    # Orientation: rotated by 90 degrees
        opened.save(path, exif=exif)
    users.run("alice", "--file", path, "send", "bob")
    users.run("alice", "--original", "--file", path, "send", "bob")
    (work_dir / "IMG_0001").write_bytes(path.read_bytes())    # no file extension
    users.run("alice", "--file", work_dir / "IMG_0001", "send", "bob")
    clean, original, unnamed = [m["attachments"][0] for m in users.json("bob", "--sync", "get")]
    assert (clean["mediaType"], clean["width"], clean["height"]) == ("image/jpeg", 1024, 2048)
    out_dir = work_dir / "output"
    out_dir.mkdir()
    users.run("bob", "--output", out_dir, "get", clean["id"], original["id"],
              unnamed["id"])
    for name in ("earth.jpg", "IMG_0001.jpeg"):
        assert b"Drottninggatan" not in (out_dir / name).read_bytes()
        with image.open(out_dir / name) as opened:
            assert opened.size == (1024, 2048) and not dict(opened.getexif())
    assert same(path, out_dir / "earth (2).jpg")


@pytest.mark.skipif(not (BUILD / "quipu-image").exists(), reason="needs libvips")
def test_image_that_cannot_be_sanitized_is_not_sent(users, work_dir):
    """Covers a truncated image, an unsupported format, and a decoder that dies."""
    image = pytest.importorskip("PIL.Image")
    big, truncated, drawing = work_dir / "big.png", work_dir / "cut.png", work_dir / "drawing.svg"
    image.frombytes("L", (7000, 7000), random.Random(1).randbytes(7000 * 7000)).save(
        big, compress_level=1)      # large enough to kill the decoder while it runs
    truncated.write_bytes(big.read_bytes()[:5000])
    drawing.write_text("<svg xmlns='http://www.w3.org/2000/svg'/>")
    for path, reason in ((truncated, "cannot decode image/png"), (drawing, "is not supported")):
        # The other, valid attachment must not be sent either.
        result = users.run("alice", "--file", __file__, "--file", path, "send", "bob", want=1)
        assert path.name in result.stderr and reason in result.stderr, result.stderr
        assert "--original to send it unchanged" in result.stderr
    for signum, reason in ((signal.SIGSEGV, "process crashed"), (signal.SIGXCPU, "CPU time limit")):
        alice = users.start("alice", "--file", big, "send", "bob")
        os.kill(wait_for_child(alice.process.pid, "quipu-image"), signum)
        stderr = alice.process.communicate(timeout=WAIT_S)[1].decode()
        assert alice.process.returncode == 1 and reason in stderr and "big.png" in stderr, stderr
    assert users.json("bob", "--sync", "get") == []
    users.run("alice", "--original", "--file", drawing, "send", "bob")
    assert len(users.json("bob", "--sync", "get")) == 1
    assert len(stored_files(users, "alice")) == 1


def test_photos_and_videos_are_not_sent_without_the_media_tools(users, work_dir):
    """Copies quipu to a directory without quipu-image and quipu-video."""
    standalone = shutil.copy(QUIPU, work_dir / "quipu")
    for name, helper in (("trip.jpg", "quipu-image"), ("trip.mp4", "quipu-video")):
        command = [standalone, *users.args("alice", "--file", make_file(work_dir / name, 5000),
                                           "send")[1:]]
        result = run([*command, "bob"], want=1)
        assert f"{helper} is not installed; use --original" in result.stderr
        run([*command, "--original", "bob"])
    assert [f[0] for f in files_of(users, "bob").values()] == ["trip.jpg", "trip.mp4"]


def test_file_and_get_commands_in_a_chat(users, work_dir, monkeypatch):
    path = make_file(work_dir / "to bob.pdf", 200000)
    cwd = work_dir / "cwd"
    cwd.mkdir()
    monkeypatch.chdir(cwd)
    alice = users.start("alice", "--json", "chat", "bob")
    bob = users.start("bob", "--json", "chat", "alice")
    alice.type(f"/file {path}")
    alice.until(lambda events: any(e["event"] == "message" and e.get("attachments") and
                                   is_acknowledged(e) for e in events))
    bob.until(lambda events: any(e["event"] == "message" and e.get("attachments")
                                 for e in events))
    bob.type("/get")
    until(lambda: (cwd / "to bob.pdf").exists(), "the file")
    assert same(path, cwd / "to bob.pdf")
    bob.end()
    alice.end()


def test_a_sender_killed_at_any_moment_sends_the_file_once(users, work_dir):
    path = make_file(work_dir / "large.bin", MIB << 20)
    rng = random.Random(4)
    # A kill can arrive after the upload has finished. Only --id identifies the message then.
    command = ("--json", "--id", "one", "--file", path, "send", "bob", "one")
    kept = 0
    for _ in range(12):
        alice = users.start("alice", *command)
        # Kill at a random point between the start of encryption and the end of the upload.
        n = rng.randrange(6)
        alice.until(lambda events, n=n: len([e for e in events if e["event"] == "progress"])
                    >= n or any(e["event"] == "settled" for e in events))
        alice.kill()
        if any(e["event"] == "settled" for e in alice.events):
            break
        kept += bool(stored_files(users, "alice"))
    else:
        users.run("alice", *command)
    assert kept > 0
    users.run("alice", "flush")
    assert len(stored_files(users, "alice")) == 1
    (number,) = files_of(users, "bob")
    users.run("bob", "--output", work_dir / "users", "get", number)
    assert same(path, work_dir / "users" / path.name)


def test_killed_download_resumes(users, work_dir):
    path = make_file(work_dir / "large.bin", MIB << 20)
    users.run("alice", "--file", path, "send", "bob")
    (number,) = files_of(users, "bob")
    out_dir = work_dir / "output"
    out_dir.mkdir()
    rng = random.Random(5)
    downloaded = 0
    for _ in range(8):
        bob = users.start("bob", "--output", out_dir, "get", number)
        want = downloaded + rng.randrange(path.stat().st_size // 6)

        def partial_size():
            return sum(p.stat().st_size for p in stored_files(users, "bob"))
        until(lambda w=want, b=bob: partial_size() > w or b.process.poll() is not None, "a part")
        bob.process.send_signal(signal.SIGKILL)
        bob.process.wait(WAIT_S)
        bob.close()
        if (out_dir / path.name).exists():
            break
        assert partial_size() >= downloaded    # nothing is fetched twice
        downloaded = partial_size()
    else:
        users.run("bob", "--output", out_dir, "get", number)
    assert [p.name for p in out_dir.iterdir()] == [path.name] and same(path, out_dir / path.name)


def upload_progress(events):
    """Returns the uploaded fraction from 0 to 1, or 2 once the message is acknowledged."""
    if any(e["event"] == "settled" for e in events):
        return 2
    return max([e["done"] / e["total"] for e in events if e["event"] == "progress" and
                e["phase"] == "upload"], default=0)


def test_a_large_file_survives_kills_of_client_and_server(fixed_node, work_dir):
    """Half of the kills happen during the upload and half during the download."""
    users = Users(fixed_node, work_dir / "users")
    path = make_file(work_dir / "large.bin", MIB << 20)
    out_dir = work_dir / "output"
    out_dir.mkdir()
    rng = random.Random(6)
    killed = {"client": 0, "server": 0}

    def kill(client, restart):
        killed[victim := rng.choice(list(killed))] += 1
        if victim == "client":
            client.kill()
            return restart()
        fixed_node.kill()
        fixed_node.start()
        return client

    def send():
        return users.start("alice", "--json", "--id", "one", "--file", path, "send", "bob")

    def fetch():
        return users.start("bob", "--output", out_dir, "get", number)

    def partial_size():
        return 2 if (out_dir / path.name).exists() else \
            sum(p.stat().st_size for p in stored_files(users, "bob")) / path.stat().st_size

    alice = send()
    for i in range(KILLS // 2):
        alice.until(lambda events, n=i: upload_progress(events) > n / (KILLS // 2), "sent",
                    TRANSFER_TIMEOUT_S)
        if upload_progress(alice.events) < 2:
            alice = kill(alice, send)
    alice.until(lambda events: upload_progress(events) == 2, "all sent", TRANSFER_TIMEOUT_S)
    alice.end()
    (number,) = files_of(users, "bob")
    bob = fetch()
    for i in range(KILLS // 2):
        until(lambda n=i: partial_size() > n / (KILLS // 2), "fetched", TRANSFER_TIMEOUT_S)
        if partial_size() < 2:
            bob = kill(bob, fetch)
    assert bob.process.wait(TRANSFER_TIMEOUT_S) == 0
    bob.close()
    print(f"{MIB} MiB, killed: {killed}")
    # A client killed just after finishing downloads a second copy when it is restarted.
    assert all(same(path, p) for p in out_dir.iterdir())
    assert sum(killed.values()) >= KILLS // 4


def test_transfer_over_tls(work_dir):
    certs.ca(work_dir)
    certs.leaf(work_dir, "web", "localhost", addresses=["127.0.0.1"])
    node = Node(work_dir / "data", [f"gateway.tls_cert={work_dir}/web.crt",
                                    f"gateway.tls_key={work_dir}/web.key"]).start()
    home = work_dir / "users"
    try:
        for name in ("alice", "bob"):
            ctl(node, "-H", home, "--ca", work_dir / "ca.crt", "invite", name)
        ctl(node, "-H", home, "introduce", "alice", "bob")
        path = make_file(work_dir / "large.bin", 5 << 20)
        run([QUIPU, "--home", home / "alice", "--file", path, "send", "bob"])
        run([QUIPU, "--home", home / "bob", "--sync", "get"])
        run([QUIPU, "--home", home / "bob", "--output", work_dir / "output", "get", 1])
        assert same(path, work_dir / "output" / path.name)
    finally:
        node.kill()


def test_json_escapes_terminal_controls(users, work_dir):
    controls = "\x7f\x9b\u2028\u202e\u2066"
    path = make_file(work_dir / "a\x9bb.bin", 100)
    output = users.run("alice", "--json", "--file", path, "send", "bob", f"é{controls}z").stdout
    assert not set(controls) & set(output)
    assert f"é{controls}z" in [json.loads(line).get("text") for line in output.splitlines()]


def test_errors_name_their_cause(users, work_dir):
    result = users.run("alice", "--file", work_dir / "none", "send", "bob", want=1)
    assert "No such file" in result.stderr or "no such file" in result.stderr
    result = users.run("alice", "--file", work_dir, "send", "bob", want=1)
    assert "not a regular file" in result.stderr
    result = users.run("bob", "get", 99, want=1)
    assert "no such attachment 99" in result.stderr
    assert users.json("bob", "get") == []


def test_attachment_is_queued_while_offline(users, node, work_dir):
    path = make_file(work_dir / "later.bin", 100000)
    users.gateways("alice", ["ws://127.0.0.1:9"])
    alice = users.start("alice", "--json", "--file", path, "send", "bob")
    alice.wait_event(event="staged", total=1)
    path.unlink()       # the client has already made an encrypted copy
    alice.process.send_signal(signal.SIGTERM)
    alice.end(want=3)
    users.gateways("alice", [f"ws://{node.address}"])
    users.run("alice", "flush")
    assert [f[0] for f in files_of(users, "bob").values()] == ["later.bin"]
    assert json.loads((users.home / "alice" / "profile.json").read_text())
    assert len(stored_files(users, "alice")) == 1


def test_repeating_a_command_joins_its_pending_upload(users, node, work_dir):
    path = make_file(work_dir / "once.bin", 100000)
    command = ("--json", "--file", path, "send", "bob")
    users.gateways("alice", ["ws://127.0.0.1:9"])
    alice = users.start("alice", *command)
    alice.wait_event(event="staged", total=1)
    alice.kill()
    users.gateways("alice", [f"ws://{node.address}"])
    users.run("alice", *command)
    users.run("alice", "flush")
    assert [f[0] for f in files_of(users, "bob").values()] == ["once.bin"]
