"""Runs MinIO from conda-forge on loopback, as a real S3 service. It has a part of the interface of
tests/interop/swift.py, and uses curl to sign its own requests."""
import os
import re
import subprocess

from support.conda import conda_program
from support.host.ports import free_ports
from support.waiting import until

WAIT_S = 60


class Minio:
    key_id = "tester"
    secret = "a-secret-of-the-tests"

    def __init__(self, directory):
        self.directory = directory
        self.program = conda_program("minio-server", "minio")
        self.address, self.console = (f"127.0.0.1:{port}" for port in free_ports(2))
        self.process = None

    def start(self):
        with open(self.directory / "log", "ab") as log:
            self.process = subprocess.Popen(
                [self.program, "server", self.directory / "data", "--address", self.address,
                 "--console-address", self.console],
                stdout=log, stderr=log, stdin=subprocess.DEVNULL,
                env={**os.environ, "HOME": str(self.directory), "MINIO_UPDATE": "off",
                     "MINIO_BROWSER": "off", "MINIO_ROOT_USER": self.key_id,
                     "MINIO_ROOT_PASSWORD": self.secret})
        until(self._is_ready, "MinIO to start", WAIT_S)
        return self

    def _is_ready(self):
        assert self.process.poll() is None, (self.directory / "log").read_text()
        return not subprocess.run(["curl", "--silent", "--fail", "--noproxy", "*",
                                   f"http://{self.address}/minio/health/cluster"],
                                  stdout=subprocess.DEVNULL, timeout=WAIT_S).returncode

    def _request(self, method, path, content=b""):
        return subprocess.run(
            ["curl", "--silent", "--fail", "--noproxy", "*", "--request", method,
             "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{self.key_id}:{self.secret}",
             "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD",
             *(["--data-binary", "@-"] if method == "PUT" else []),
             f"http://{self.address}/{path}"],
            input=content, stdout=subprocess.PIPE, check=True, timeout=WAIT_S).stdout

    def create_bucket(self, bucket):
        self._request("PUT", bucket)

    def enable_versioning(self, bucket):
        self._request("PUT", f"{bucket}?versioning=", b"<VersioningConfiguration><Status>Enabled"
                                                      b"</Status></VersioningConfiguration>")

    def put(self, bucket, name, content):
        self._request("PUT", f"{bucket}/{name}", content)

    def delete(self, bucket, name):
        self._request("DELETE", f"{bucket}/{name}")

    def names(self, bucket):
        listing = self._request("GET", bucket).decode()
        assert "<IsTruncated>false" in listing
        return re.findall(r"<Key>(.*?)</Key>", listing)

    def stop(self):
        self.process.kill()
        self.process.wait(WAIT_S)
