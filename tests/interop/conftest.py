"""Shared fixtures for `make interop`, which tests Quipu against third-party software.

Most tests share one quipud on an ephemeral port. Accounts, devices and tokens are created
through its admin socket (gateway/admin/admin.h), so no Quipu client code is involved.
"""
import os
import re

import pytest

from javascript import HERE, PageServer, install_packages
from seaweed import WEED, Seaweed
from support.host.minio import Minio
from support.server import Node
from support.testenv import BUILD, ROOT
from swift import Swift

# Keep any QUIPU_* settings in the caller's environment away from the server.
ENV = {k: v for k, v in os.environ.items() if not re.match(r"QUIPU_[A-Z]+_", k)}


class Quipud(Node):
    def __init__(self, directory, origins):
        super().__init__(directory / "data", ["gateway.origins=" + ",".join(origins),
                                              "registration.provider=log"])
        self.start(env=ENV)
        self.http = f"http://{self.address}"
        self.ws = f"ws://{self.address}/v1/stream"

    def new_user(self):
        """Creates an account with one device, and returns {account, device, token}."""
        account, (device,) = self.account()
        return {"account": account, "device": device, "token": self.token(account, device)}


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
    s.finish()


@pytest.fixture
def two_users(server):
    return server.new_user(), server.new_user()


SERVICES = [pytest.param(Swift, id="swift"),
            pytest.param(Seaweed, id="seaweed", marks=pytest.mark.skipif(
                not WEED, reason="no weed (SeaweedFS) on the PATH"))]


def run_service(request, tmp_path_factory):
    s = request.param(tmp_path_factory.mktemp("service"))
    try:
        yield s.start()
    finally:
        s.stop()


@pytest.fixture(scope="session", params=SERVICES)
def service(request, tmp_path_factory):
    """A running S3-compatible service."""
    yield from run_service(request, tmp_path_factory)


@pytest.fixture(scope="session", params=[*SERVICES, pytest.param(Minio, id="minio")])
def backup_service(request, tmp_path_factory):
    """The same, or one that only the backup tests support."""
    yield from run_service(request, tmp_path_factory)


@pytest.fixture(scope="session")
def node_dir():
    """A copy of tests/interop/node with its packages installed."""
    return install_packages(HERE / "node", BUILD / "interop-node")


@pytest.fixture(scope="session")
def e2ee_dir():
    """A copy of tests/interop/e2ee with its packages installed."""
    return install_packages(ROOT / "tests/interop/e2ee", BUILD / "interop-e2ee")
