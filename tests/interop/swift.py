"""Runs a single-disk OpenStack Swift with its s3api middleware on loopback, as a real S3
service for the media store tests. It does not use the system's Swift configuration."""
import http.client
import os
import re
import signal
import subprocess

from support.host.ports import free_ports
from support.waiting import until

WAIT_S = 60
SERVERS = ("account", "container", "object")

SERVER = """[DEFAULT]
bind_ip = 127.0.0.1
bind_port = {port}
workers = 0
user = {user}
swift_dir = {directory}
devices = {directory}/dev
mount_check = false
fallocate_reserve = 0
[pipeline:main]
pipeline = {name}-server
[app:{name}-server]
use = egg:swift#{name}
"""

PROXY = """[DEFAULT]
bind_ip = 127.0.0.1
bind_port = {port}
workers = 0
user = {user}
swift_dir = {directory}
[pipeline:main]
pipeline = catch_errors gatekeeper healthcheck cache s3api tempauth bulk slo proxy-server
[app:proxy-server]
use = egg:swift#proxy
account_autocreate = true
# By default, a server that starts later than the proxy is avoided for a minute.
error_suppression_interval = 0
[filter:catch_errors]
use = egg:swift#catch_errors
[filter:gatekeeper]
use = egg:swift#gatekeeper
[filter:healthcheck]
use = egg:swift#healthcheck
[filter:cache]
use = egg:swift#memcache
memcache_servers = 127.0.0.1:{cache}
[filter:s3api]
use = egg:swift#s3api
location = us-east-1
[filter:tempauth]
use = egg:swift#tempauth
user_test_tester = testing .admin
[filter:bulk]
use = egg:swift#bulk
[filter:slo]
use = egg:swift#slo
"""


class Swift:
    key_id = "test:tester"
    secret = "testing"
    keeps_parts = True      # a completed multipart object is a manifest that lists its parts

    def __init__(self, directory):
        self.directory = directory
        self.processes = {}
        *ports, self.port, self.cache = free_ports(len(SERVERS) + 2)
        self.address = f"127.0.0.1:{self.port}"
        (directory / "dev/sdb1").mkdir(parents=True)
        (directory / "swift.conf").write_text(
            "[swift-hash]\nswift_hash_path_suffix = a\nswift_hash_path_prefix = b\n"
            "[storage-policy:0]\nname = one\ndefault = yes\n")
        values = {"directory": directory, "user": os.environ.get("USER") or "root",
                  "cache": self.cache}
        for name, port in zip(SERVERS, ports):
            (directory / f"{name}.conf").write_text(
                SERVER.format(name=name, port=port, **values))
            for args in (["create", "4", "1", "1"],
                         ["add", f"r1z1-127.0.0.1:{port}/sdb1", "1"], ["rebalance"]):
                # Exit status 1 is only a warning.
                result = subprocess.run(["swift-ring-builder", f"{name}.builder", *args],
                                        cwd=directory, capture_output=True, text=True)
                assert result.returncode in (0, 1), result.stdout + result.stderr
        (directory / "proxy.conf").write_text(PROXY.format(port=self.port, **values))

    def _spawn(self, name, *args):
        with open(self.directory / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(
                args, stdout=log, stderr=log, stdin=subprocess.DEVNULL,
                env={**os.environ, "SWIFT_CONF": str(self.directory / "swift.conf")})

    def start(self):
        user = ["-u", "nobody"] if os.getuid() == 0 else []
        self._spawn("memcached", "memcached", "-l", "127.0.0.1", "-p", str(self.cache), *user)
        for name in (*SERVERS, "proxy"):
            self._spawn(name, f"swift-{name}-server", str(self.directory / f"{name}.conf"), "-v")
        until(self._healthy, "Swift is healthy", WAIT_S)
        until(self._accepts_writes, "Swift accepts writes", WAIT_S)
        return self

    def _healthy(self):
        for name, process in self.processes.items():
            assert process.poll() is None, (self.directory / f"{name}.log").read_text()
        c = http.client.HTTPConnection(self.address, timeout=WAIT_S)
        try:
            c.request("GET", "/healthcheck")
            return c.getresponse().status == 200
        except OSError:
            return False
        finally:
            c.close()

    def _accepts_writes(self):
        return self.call("PUT", "first")[0] // 100 == 2

    def native(self, method, path, body=None):
        """Sends a request to Swift's native API, bypassing S3, and asserts that it succeeds."""
        status, content = self.call(method, path, body)
        assert status // 100 == 2, (method, path, status, content)
        return content

    def call(self, method, path, body=None):
        c = http.client.HTTPConnection(self.address, timeout=WAIT_S)
        try:
            c.request("GET", "/auth/v1.0", headers={"X-Auth-User": self.key_id,
                                                    "X-Auth-Key": self.secret})
            response = c.getresponse()
            response.read()
            c.request(method, f"/v1/AUTH_test/{path}", body,
                      headers={"X-Auth-Token": response.headers["X-Auth-Token"]})
            response = c.getresponse()
            return response.status, response.read()
        finally:
            c.close()

    def create_bucket(self, bucket):
        self.native("PUT", bucket)
        self.native("PUT", f"{bucket}+segments")

    def put(self, bucket, name, content):
        self.native("PUT", f"{bucket}/{name}", content)

    def delete(self, bucket, name):
        self.native("DELETE", f"{bucket}/{name}")

    def names(self, bucket):
        return self.native("GET", bucket).decode().split()

    def parts(self, bucket):
        """Lists the parts of multipart uploads, as OBJECT/UPLOAD/NUMBER."""
        return [n for n in self.names(f"{bucket}+segments") if re.fullmatch(r".*/\d+", n)]

    def pause(self):
        """Stops the proxy, so that connections are accepted but never served."""
        self.processes["proxy"].send_signal(signal.SIGSTOP)

    def resume(self):
        self.processes["proxy"].send_signal(signal.SIGCONT)

    def stop(self):
        self.resume()
        for process in self.processes.values():
            process.kill()
        for process in self.processes.values():
            process.wait(WAIT_S)
        self.processes = {}
