"""Restarts a node with an empty data directory under its old ID. Its peers must reject it by its
disk ID, so that its votes never count. With its original disk it must be accepted again."""

import json
import shutil
import subprocess

import pytest

from support.api import http_client
from support.api.device import new_accounts
from support.api.traffic import assert_inbox, send_all
from support.server import AdminError, Cluster
from support.testenv import BUILD, WAIT_S
from support.waiting import run, until


@pytest.fixture
def cluster():
    with Cluster(settings=["gateway.send_timeout=3s"]) as started:
        yield started


def rejected_by_count(node):
    return node.admin("status")["disk_rejected"]["by"]


def rejected_peers(node):
    return node.admin("status")["disk_rejected"].get("peers", [])


def readyz(node):
    response = http_client.call(node.address, "GET", "/readyz")
    return response.status, response.content.decode()


def leads(node):
    return any(s["role"] == "leader" for s in node.admin("shards")["shards"])


def cannot_write(node):
    """Checks that a write times out, which takes several election timeouts. Returns whether the
    node still leads no shard after that."""
    with pytest.raises(AdminError):
        node.admin("account-add")
    return not leads(node)


def wipe(cluster, n):
    """Kills the node and moves its data directory to lost-N."""
    node = cluster.nodes[n]
    node.kill()
    node.data.rename(cluster.dir / f"lost-{n}")
    return node


def test_node_with_a_wiped_disk_is_rejected_until_its_disk_returns(cluster):
    one, two, three = cluster.nodes.values()
    (a,), (b,) = new_accounts(one, 2)
    sent = [b"%d" % i for i in range(20)]
    run(send_all(one, a, b, sent))
    until(lambda: one.admin("node-list")["at_risk"] == 0, "no shard to be at risk")

    wipe(cluster, 3).start(wait=False)
    three.process.wait_line("event=data_dir_initialized node=3 joins=no")
    three.process.wait_line("event=disk_rejected peer=1 .*node 3 has a different disk")
    until(lambda: rejected_by_count(three) == 2, "both peers to reject node 3")
    until(lambda: rejected_peers(one) == [3] and rejected_peers(two) == [3],
          "both peers to report it")
    one.process.wait_line("event=peer_disk_rejected peer=3 .*quipuctl node replace 3")
    status, text = readyz(three)
    assert status == 503 and "disk-rejected" in text and "node replace 3" in text
    doctor = subprocess.run([BUILD / "quipuctl", "-d", one.data, "-d", three.data, "--json",
                             "doctor"], capture_output=True, text=True, timeout=2 * WAIT_S)
    locations = [f["location"] for f in json.loads(doctor.stdout)["findings"]
                 if f["id"] == "disk-rejected"]
    assert locations == ["node 3"]

    # The other two keep serving, also after the wiped node restarts.
    three.stop()
    three.start(wait=False)
    three.process.wait_line("event=disk_rejected")
    more = [b"more %d" % i for i in range(20)]
    cluster.nodes = {1: one, 2: two}
    cluster.wait_ready()
    run(send_all(two, a, b, more))
    # The node list shows that every shard would lose its quorum with one more failure.
    assert one.admin("node-list")["at_risk"] == len(one.admin("shards")["shards"])

    # The wiped node cannot form a majority with one intact node.
    two.kill()
    until(lambda: not leads(one), "node 1 to step down")
    assert cannot_write(one) and cannot_write(three)
    two.start(wait=False)
    cluster.wait_ready()
    run(assert_inbox(one, b, sent + more))

    # The original disk returns, as if it had only been unmounted.
    three.stop()
    shutil.rmtree(three.data)
    (cluster.dir / "lost-3").rename(three.data)
    three.start()
    cluster.nodes = {1: one, 2: two, 3: three}
    cluster.wait_ready()
    # A peer updates its state only at its next connection attempt.
    until(lambda: rejected_peers(one) == rejected_peers(two) == [] and
          rejected_by_count(three) == 0, "both peers to accept node 3")
    run(assert_inbox(three, b, sent + more))


def test_two_wiped_nodes_cannot_form_a_cluster(cluster):
    """The two would be a majority, but the rejection by the intact node stops them."""
    one, two, three = cluster.nodes.values()
    (a,), (b,) = new_accounts(one, 2)
    sent = [b"%d" % i for i in range(5)]
    run(send_all(one, a, b, sent))
    for node in wipe(cluster, 2), wipe(cluster, 3):
        node.start(wait=False)
    for node in two, three:
        node.process.wait_line("event=disk_rejected")
    until(lambda: rejected_peers(one) == [2, 3], "both wiped nodes to be rejected")
    for node in two, three:
        assert cannot_write(node)
        node.stop()
        shutil.rmtree(node.data)
        (cluster.dir / f"lost-{node.data.name[-1]}").rename(node.data)
        node.start(wait=False)
    cluster.wait_ready()
    run(assert_inbox(two, b, sent))
