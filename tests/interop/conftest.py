"""Shared fixtures for `make interop`, which tests Quipu against third-party software.

Most tests share one quipud on an ephemeral port. Accounts, devices and tokens are created
through its admin socket (gateway/admin/admin.h), so no Quipu client code is involved.
"""
import json
import os
import re
import signal
import socket
import subprocess

import pytest

from javascript import HERE, PageServer, install_packages, needs_node_20
from seaweed import WEED, Seaweed
from support.testenv import BUILD, ROOT, WAIT_S
from support.unix_socket import connect_unix
from support.waiting import until
from swift import Swift

# Keep any QUIPU_* settings in the caller's environment away from the server.
ENV = {k: v for k, v in os.environ.items() if not re.match(r"QUIPU_[A-Z]+_", k)}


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


@pytest.fixture(scope="session")
def node_dir():
    """A copy of tests/interop/node with its packages installed."""
    return install_packages(HERE / "node", BUILD / "interop-node")


@pytest.fixture(scope="session")
def e2ee_dir():
    """A copy of tests/interop/e2ee with its packages installed."""
    needs_node_20("tests/interop/e2ee")
    return install_packages(ROOT / "tests/interop/e2ee", BUILD / "interop-e2ee")
