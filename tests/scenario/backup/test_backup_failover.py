"""Tests that a continuous backup follows nodes that move, and leaves one that is slow."""

import os
from contextlib import contextmanager

from support import certs
from support.api.device import new_accounts
from support.api.traffic import send
from support.ctl.backup import wait_backed_up
from support.ctl.remote import Laptop
from support.host.shim import Shim
from support.programs import CTL
from support.server import Cluster, Process


def listen(cluster, node, slot):
    address = f"{cluster.host}:{cluster.base + 8 + slot}"
    cluster.nodes[node].set(f"admin.listen={address}")
    return address


@contextmanager
def backed_up(cluster):
    """Runs the cluster, and a backup that starts with node 1."""
    addresses = [listen(cluster, i, i) for i in cluster.nodes]
    with cluster:
        (cluster.dir / "laptop").mkdir()
        laptop = Laptop(cluster.dir / "laptop")
        certs.leaf(cluster.dir, "admin", "admin-ann.quipu.quipu")
        laptop.run("context", "add", "prod", *addresses, "--ca", cluster.dir / "ca.crt",
                   "--cert", cluster.dir / "admin.crt", "--key", cluster.dir / "admin.key")
        dest = cluster.dir / "backup"
        process = Process(["backup", "--follow", "--to", dest, "--interval", "1s"],
                          program=CTL, env=laptop.env, cwd=laptop.dir)
        try:
            wait_backed_up(cluster.running())
            yield
        except BaseException:
            print(process.log)
            raise
        finally:
            process.kill()


def test_backup_continues_after_the_nodes_have_exchanged_their_addresses():
    cluster = Cluster(shards=1)
    with backed_up(cluster):
        for node in cluster.running():
            node.kill()
        for i, node in cluster.nodes.items():
            listen(cluster, i, i % 3 + 1)
            node.start(wait=False)
        cluster.wait_ready()
        wait_backed_up(cluster.running())


def test_backup_leaves_a_node_that_reads_slowly():
    """Node 1 alone would need two minutes for the entries, and never time out."""
    cluster = Cluster(shards=1)
    shim = Shim(cluster.dir / "shim")
    shim["read_delay_ms"] = 0  # skips the test in a sanitizer build, before the node would fail
    cluster.nodes[1].wrap = shim.wrap
    with backed_up(cluster):
        (sender,), (recipient,) = new_accounts(cluster.nodes[2], 2)
        shim["read_delay_ms"] = 400
        for _ in range(300):
            send(cluster.nodes[2], sender, [(recipient.account, os.urandom(100))])
        wait_backed_up([cluster.nodes[2]])
        shim["read_delay_ms"] = 0
