"""Runs a single-process SeaweedFS on loopback as a real S3 service for the media store tests.
It needs `weed` on the PATH, or its path in QUIPU_WEED. The interface matches swift.py."""
import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

import requests

from support.host.ports import free_ports
from support.waiting import until

WAIT_S = 60
WEED = os.environ.get("QUIPU_WEED") or shutil.which("weed")
ROLES = ("master", "volume", "filer", "s3")


class Seaweed:
    key_id = "tester"
    secret = "a-secret-of-the-tests"
    keeps_parts = False     # the parts of a multipart upload are deleted when it completes

    def __init__(self, directory):
        self.directory = directory
        ports = free_ports(2 * len(ROLES))
        self.ports = dict(zip(ROLES, ports))
        self.grpc_ports = dict(zip(ROLES, ports[len(ROLES):]))
        self.address = f"127.0.0.1:{self.ports['s3']}"
        self.process = None
        (directory / "identities.json").write_text(json.dumps({"identities": [{
            "name": "quipu", "actions": ["Admin"],
            "credentials": [{"accessKey": self.key_id, "secretKey": self.secret}]}]}))

    def start(self):
        args = [f"-{role}.port={port}" for role, port in self.ports.items()]
        args += [f"-{role}.port.grpc={port}" for role, port in self.grpc_ports.items()]
        args += [f"-{role}.localSocket={self.directory}/{role}.sock" for role in ("filer", "s3")]
        with open(self.directory / "log", "ab") as log:
            self.process = subprocess.Popen(
                [WEED, "server", "-filer", "-s3", "-ip=127.0.0.1", "-ip.bind=127.0.0.1",
                 f"-dir={self.directory}", f"-s3.config={self.directory}/identities.json",
                 "-s3.port.iceberg=0", "-volume.max=0", "-master.volumeSizeLimitMB=64", *args],
                stdout=log, stderr=log, stdin=subprocess.DEVNULL, cwd=self.directory,
                # Allocate one volume per bucket instead of seven.
                env={**os.environ, "WEED_MASTER_VOLUME_GROWTH_COPY_1": "1"})
        until(self._accepts_writes, "SeaweedFS accepts writes", WAIT_S)
        return self

    def _accepts_writes(self):
        assert self.process.poll() is None, (self.directory / "log").read_text()
        try:
            # A new master accepts one write and then none for ten seconds, so test with two.
            return requests.get(f"http://{self.address}/healthz", timeout=WAIT_S).ok and \
                all(self.filer("PUT", name, data=b"?").ok for name in ("one", "two"))
        except requests.ConnectionError:
            return False

    def filer(self, method, path, **kwargs):
        """Sends a request to the filer's native API, bypassing S3."""
        return requests.request(method, f"http://127.0.0.1:{self.ports['filer']}/{path}",
                                timeout=WAIT_S, **kwargs)

    def create_bucket(self, bucket):
        assert self.filer("POST", f"buckets/{bucket}/").ok

    def put(self, bucket, name, content):
        assert self.filer("PUT", f"buckets/{bucket}/{name}", data=content).ok

    def delete(self, bucket, name):
        assert self.filer("DELETE", f"buckets/{bucket}/{name}").ok

    def _files(self, directory):
        response = self.filer("GET", directory + "/", params={"limit": 100_000},
                              headers={"Accept": "application/json"})
        for entry in response.json()["Entries"] or []:
            path = entry["FullPath"][1:]
            if entry["Mode"] >> 31:
                yield from self._files(path)
            else:
                yield path

    def _list(self, bucket):
        """Lists all files, including multipart upload parts (.uploads/UPLOAD/NUMBER)."""
        return [f[len(f"buckets/{bucket}/"):] for f in self._files(f"buckets/{bucket}")]

    def names(self, bucket):
        return [n for n in self._list(bucket) if not n.startswith(".uploads/")]

    def parts(self, bucket):
        return [n for n in self._list(bucket) if n.startswith(".uploads/")]

    def pause(self):
        """Stops the process, so that connections are accepted but never served."""
        self.process.send_signal(signal.SIGSTOP)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def stop(self):
        self.process.kill()
        self.process.wait(WAIT_S)
        for role, port in self.grpc_ports.items():
            Path(f"/tmp/seaweedfs-{role}-grpc-{port}.sock").unlink(missing_ok=True)
