"""Fixtures of the backup tests."""

import pytest

from support.server import Node


@pytest.fixture
def start(work_dir):
    """Starts single nodes, which share their keys and their cluster name."""
    nodes = []
    (work_dir / "keys").mkdir()

    def start_node(*settings, name="data"):
        nodes.append(Node(work_dir / name, [f"node.keys={work_dir}/keys", "shards.count=1",
                                            "audit.checkpoint_interval=20ms", *settings]))
        return nodes[-1].start()

    yield start_node
    for node in nodes:
        node.finish()
