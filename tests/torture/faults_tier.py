"""Faults of the bucket of tiered storage, and erasures of records that are in it. The bucket is a
directory of the media store's file system, so the faults of that apply to it too."""

import contextlib
import json
import os
import ssl
import subprocess
import time
import urllib.request

from support.api.keyring import b64
from support.server import AdminError
from torture.faults import Fault

SEGMENT_MAGIC = b"QUIPUSG1"
SETTINGS = {"retain.enabled": "yes", "retain.period": "1s", "retain.roll_age": "10s",
            "retain.rate": "64MiB", "tier.age": "1s", "cache.tier": "4MiB", "cache.log": "1MiB"}
MINIMUM_RETENTION_S = 3650 * 86400


def bucket_of(run):
    return run.store.path / "bucket"


def files_with(directory, content):
    def contains(path):
        with contextlib.suppress(FileNotFoundError):
            return content in path.read_bytes()
    return [path for path in directory.rglob("*") if path.is_file() and contains(path)]


def link_segments(run):
    """Returns the segments of the bucket under names that quipu-dump accepts."""
    links = run.store.path / "bucket-segments"
    links.mkdir(exist_ok=True)
    for path in bucket_of(run).glob("*/" + "?" * 16):
        link = links / f"{path.parent.name}-{path.name}.seg"
        if path.read_bytes().startswith(SEGMENT_MAGIC) and not link.exists():
            link.hardlink_to(path)
    return sorted(links.iterdir())


class TierFault(Fault):
    duration_s = (3.0, 8.0)

    @classmethod
    def skip_reason(cls, run):
        return None if run.args.tier else "it needs --tier"

    def choose_nodes(self):
        return []


class BucketDown(TierFault):
    """Hides the bucket under an empty file system that cannot be written."""

    kind = "bucket down"

    def begin(self):
        subprocess.run(["mount", "-t", "tmpfs", "-o", "ro", "none", bucket_of(self.run)],
                       check=True)

    def end(self):
        subprocess.run(["umount", "--lazy", bucket_of(self.run)], check=True)


class BucketWrongBytes(TierFault):
    """Inverts one byte in each of some objects, for a while."""

    kind = "bucket wrong bytes"

    def _invert(self):
        for file, at in self.places:
            byte, = os.pread(file.fileno(), 1, at)
            os.pwrite(file.fileno(), bytes([byte ^ 255]), at)
            os.fsync(file.fileno())

    def begin(self):
        paths = sorted(bucket_of(self.run).glob("*/" + "?" * 16))
        self.places = []
        for path in self.rng.sample(paths, min(len(paths), 200)):
            with contextlib.suppress(FileNotFoundError):
                file = open(path, "r+b")
                self.places.append((file, self.rng.randrange(os.fstat(file.fileno()).st_size)))
        self._invert()

    def end(self):
        self._invert()
        for file, _ in self.places:
            file.close()


class Erasure(TierFault):
    """Sends a message to a new account, and erases the account of the previous occurrence, whose
    message is in the bucket by then. check_erasures() looks for the messages."""

    kind = "erasure"
    weight = 8.0
    duration_s = (0.5, 1.0)

    def _send(self, node):
        account = node.admin("account-add")["id"]
        device = node.admin("device-add", account=account)["device"]
        token = node.admin("token", account=account, device=device)["token"]
        body = os.urandom(2000)
        message = {"seq": 1, "after": 0, "seen": 0, "class": 1, "mid": b64(os.urandom(16)),
                   "body": b64(body)}
        tls = ssl.create_default_context(cafile=self.run.work_dir / "ca.crt")
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}),
                                             urllib.request.HTTPSHandler(context=tls))
        opener.open(urllib.request.Request(
            f"https://{node.gateway}/v1/messages/{account}", json.dumps(message).encode(),
            {"Authorization": f"Bearer {token}", "Content-Type": "application/json"},
            method="PUT"), timeout=5).close()
        self.run.to_erase.append((account, body))

    def begin(self):
        run = self.run
        node = self.rng.choice([node for node in run.nodes if node.up] or run.nodes)
        with contextlib.suppress(AdminError, OSError):  # another fault may be in progress
            if run.to_erase:
                account, body = run.to_erase.pop()
                was_tiered = bool(files_with(bucket_of(run), body))
                node.admin("account-erase", account=account)
                run.erased.append((account, body, was_tiered))
            self._send(node)


def check_erasures(run, timeout_s=180):
    """No file of the bucket or of a shard may have an erased payload once the faults have ended."""
    directories = [bucket_of(run), *(node.data / name for node in run.nodes
                                     for name in ("shards", "tier"))]
    deadline = time.monotonic() + timeout_s
    for account, body, _ in run.erased:
        while paths := [path for directory in directories for path in files_with(directory, body)]:
            if time.monotonic() > deadline:
                run.report_violation("not erased", f"a payload of {account} is in {paths[0]}")
                break
            run.sleep(1)
    run.log(f"{len(run.erased)} accounts erased, {sum(e[2] for e in run.erased)} of them in the "
            f"bucket, which has {len(list(bucket_of(run).glob('*/*')))} objects")


ALL = [BucketDown, BucketWrongBytes, Erasure]
