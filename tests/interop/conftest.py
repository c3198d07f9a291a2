"""Shared fixtures for `make interop`, which tests Quipu against third-party software.

Most tests share one quipud on an ephemeral port. Accounts, devices and tokens are created
through its admin socket (gateway/admin/admin.h), so no Quipu client code is involved.
"""
import http.server
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
BUILD = Path(os.environ.get("QUIPU_BUILD", ROOT / "build/release"))
HERE = Path(__file__).resolve().parent
WAIT_S = 30
# Keep any QUIPU_* settings in the caller's environment away from the server.
ENV = {k: v for k, v in os.environ.items() if not re.match(r"QUIPU_[A-Z]+_", k)}

sys.path.append(str(ROOT / "tests/scenario"))
from lib.unix_socket import connect_unix  # noqa: E402
from lib.waiting import until  # noqa: E402
from seaweed import WEED, Seaweed  # noqa: E402
from swift import Swift  # noqa: E402


class PageServer:
    """An HTTP server for test pages. A page reports its outcome with POST /result."""

    def __init__(self, directory=HERE):
        pages = self
        self.results = {}

        class Handler(http.server.SimpleHTTPRequestHandler):
            def __init__(self, *args):
                super().__init__(*args, directory=str(directory))

            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                result = json.loads(body)
                pages.results[result["test"]] = result
                self.send_response(204)
                self.end_headers()

            def log_message(self, *args):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.origin = f"http://127.0.0.1:{self.server.server_address[1]}"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def close(self):
        self.server.shutdown()
        self.server.server_close()


class Quipud:
    def __init__(self, directory, origins):
        self.data = directory / "data"
        self.log = directory / "log"
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                [BUILD / "quipud", "--data", self.data, "--listen", "127.0.0.1:0",
                 "--set", "gateway.origins=" + ",".join(origins),
                 "--set", "registration.provider=log"],
                stdout=log, stderr=log, stdin=subprocess.DEVNULL, env=ENV)
        self.address = until(self.listening, "quipud is listening")
        until(lambda: self.log_contains("event=ready"), "quipud is ready")
        self.http = f"http://{self.address}"
        self.ws = f"ws://{self.address}/v1/stream"

    def log_contains(self, text):
        assert self.process.poll() is None, "quipud exited:\n" + self.log.read_text()
        return text in self.log.read_text()

    def listening(self):
        if not self.log_contains("event=listening"):
            return None
        return re.search(r"event=listening gateway=(\S+)", self.log.read_text()).group(1)

    def admin(self, command, **params):
        with socket.socket(socket.AF_UNIX) as s:
            s.settimeout(WAIT_S)
            connect_unix(s, self.data / "admin.sock")
            s.sendall(json.dumps({"command": command, **params}).encode() + b"\n")
            response = json.loads(s.makefile().readline())
        assert response["ok"], (command, params, response)
        return response

    def new_user(self):
        """Creates an account with one device, and returns {account, device, token}."""
        account = self.admin("account-add")["id"]
        device = self.admin("device-add", account=account)["device"]
        token = self.admin("token", account=account, device=device)["token"]
        return {"account": account, "device": device, "token": token}

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        try:
            return self.process.wait(WAIT_S)
        except subprocess.TimeoutExpired:
            self.process.kill()
            raise


@pytest.fixture(scope="session")
def pages():
    p = PageServer()
    yield p
    p.close()


@pytest.fixture(scope="session")
def unlisted_pages():
    """Serves the pages from an origin that is not in gateway.origins."""
    p = PageServer()
    yield p
    p.close()


@pytest.fixture(scope="session")
def server(tmp_path_factory, pages):
    s = Quipud(tmp_path_factory.mktemp("quipud"), [pages.origin])
    yield s
    assert s.stop() == 0, s.log.read_text()


@pytest.fixture
def two_users(server):
    return server.new_user(), server.new_user()


@pytest.fixture(scope="session", params=[
    pytest.param(Swift, id="swift"),
    pytest.param(Seaweed, id="seaweed", marks=pytest.mark.skipif(
        not WEED, reason="no weed (SeaweedFS) on the PATH"))])
def service(request, tmp_path_factory):
    """A running S3-compatible service."""
    s = request.param(tmp_path_factory.mktemp("service"))
    try:
        yield s.start()
    finally:
        s.stop()


def install_packages(source, directory):
    """Copies `source` to `directory` and installs the npm packages of its lock file there,
    which keeps node_modules out of the source tree."""
    marker = directory / "node_modules/.package-lock-of"
    lock = (source / "package-lock.json").read_text()
    outdated = not marker.exists() or marker.read_text() != lock
    for old in directory.glob("*"):
        if old.name != "node_modules" or outdated:
            shutil.rmtree(old) if old.is_dir() else old.unlink()
    shutil.copytree(source, directory, dirs_exist_ok=True,
                    ignore=shutil.ignore_patterns("node_modules"))
    if outdated:
        subprocess.run(["npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts"],
                       cwd=directory, check=True, stdout=subprocess.DEVNULL, timeout=300)
        marker.write_text(lock)
    return directory


@pytest.fixture(scope="session")
def node_dir():
    """A copy of tests/interop/node with its packages installed."""
    return install_packages(HERE / "node", BUILD / "interop-node")


def needs_node_20(package):
    version = subprocess.run(["node", "--version"], capture_output=True, text=True,
                             check=True).stdout
    if int(re.match(r"v(\d+)", version).group(1)) < 20:
        pytest.skip(f"{package} needs Node.js 20, found {version.strip()}")


@pytest.fixture(scope="session")
def e2ee_dir():
    """A copy of tests/interop/e2ee with its packages installed."""
    needs_node_20("tests/interop/e2ee")
    return install_packages(ROOT / "tests/interop/e2ee", BUILD / "interop-e2ee")
