"""Creates, sends and compares attachments with the terminal client."""

import hashlib
import os
import random

LARGE = 5 << 20    # too large to be downloaded automatically


def make_file(path, size, seed=1):
    """Writes random bytes with a marker string that assert_no_plaintext() searches for."""
    rng = random.Random(seed + size)
    with path.open("wb") as file:
        for offset in range(0, size, 1 << 20):
            file.write(rng.randbytes(min(1 << 20, size - offset)))
        if size >= 64:
            file.seek(size // 2)
            file.write(b"a very secret pl")
    return path


def files_of(users, name):
    """Returns the attachments that `quipu get` lists, as {number: (name, size, type)}."""
    return {f["id"]: (f["name"], f["size"], f["mediaType"])
            for m in users.json(name, "--sync", "get") for f in m["attachments"]}


def stored_files(users, name):
    """Returns the encrypted files, complete or partial, that a device keeps."""
    return list((users.home / name / "attachments").glob("*"))


def digest(path):
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").digest()


def same(a, b):
    return a.stat().st_size == b.stat().st_size and digest(a) == digest(b)


def assert_no_plaintext(*directories):
    for directory in directories:
        for path in directory.rglob("*"):
            if path.is_file():
                assert b"secret" not in path.read_bytes(), path


def files(users, name):
    return [f for m in users.json(name, "--sync", "get") for f in m["attachments"]]


def states(users, name):
    return [f["state"] for f in files(users, name)]


def send(users, work_dir, size, to="bob", sender="alice"):
    path = make_file(work_dir / f"{size}.bin", size)
    users.run(sender, "send", "--file", path, to)
    return path


def exchange_file(users, url):
    """Sends a file from Alice to Bob, who both use `url`. That needs the stream, the key
    directory, an upload and a download."""
    source, out = users.home / "data.bin", users.home / "out"
    source.write_bytes(os.urandom(300_000))
    out.mkdir()
    for name in ("alice", "bob"):
        users.gateways(name, [url])
    users.run("alice", "--file", source, "send", "bob", "a file")
    (message,) = users.json("bob", "--sync", "history", "alice")
    assert message["text"] == "a file"
    users.run("bob", "--output", out, "get", message["attachments"][0]["object"])
    assert (out / source.name).read_bytes() == source.read_bytes()
