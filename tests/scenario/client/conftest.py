"""Fixtures of the client tests."""

import pytest

from support.client.accounts import SETTINGS
from support.host.shim import Shim
from support.server import Node
from support.testenv import SANITIZED


@pytest.fixture
def own_node(work_dir):
    """A node whose keys and clock the test may change."""
    node = Node(work_dir / "data", SETTINGS)
    node.clock = Shim(work_dir / "server.shim")
    node.wrap = [] if SANITIZED else node.clock.wrap
    yield node.start()
    node.finish()
