"""Tests nodes that restart at another peer address (docs/operations/maintenance.md)."""

from support.host.namespace import namespace
from support.server import Cluster
from support.waiting import until


def rows_of(node):
    return {row["id"]: row for row in node.admin("node-list")["nodes"]}


def wait_for_addresses(cluster, addresses):
    """Waits until every node is connected to all others, and lists them at these addresses."""
    for node in cluster.running():
        until(lambda: {i: row["address"] for i, row in rows_of(node).items() if row["up"]} ==
              addresses, "all nodes at their addresses")


def wait_for_worker(cluster):
    for node in cluster.running():
        until(lambda: node.admin("workers")["workers"], "the worker's connection")


def test_nodes_move_one_by_one_and_then_all_at_once():
    with Cluster(shards=2) as cluster:
        addresses = {i: cluster.peer_address(i) for i in cluster.nodes}
        wait_for_addresses(cluster, addresses)
        cluster.worker("gateway").start()

        # Only the configuration of the node that moves changes.
        for i in (3, 1):
            cluster.nodes[i].kill()
            addresses[i] = cluster.peer_address(4 + i)
            cluster.nodes[i].set(f"peers.{i}={addresses[i]}")
            cluster.nodes[i].start()
            wait_for_addresses(cluster, addresses)
            wait_for_worker(cluster)

        # All saved node tables become obsolete, and nodes 2 and 3 know only where node 1 is.
        addresses = {i: cluster.peer_address(8 + i) for i in cluster.nodes}
        for node in cluster.running():
            node.kill()
        for i, node in cluster.nodes.items():
            node.set(f"peers.1={addresses[1]}", f"peers.{i}={addresses[i]}")
            node.start(wait=False)
        wait_for_addresses(cluster, addresses)


def test_workers_follow_their_only_seed_to_another_ip_address():
    with namespace("ip link set lo up", "--net") as inside:
        cluster = Cluster(shards=2)
        for node in cluster.nodes.values():
            node.wrap = inside
        with cluster:
            addresses = {i: cluster.peer_address(i) for i in cluster.nodes}
            worker = cluster.worker("gateway")
            worker.wrap = inside
            worker.start()
            wait_for_worker(cluster)
            cluster.nodes[1].kill()
            addresses[1] = addresses[1].replace(cluster.host, "127.0.0.2")
            cluster.nodes[1].set(f"peers.1={addresses[1]}")
            cluster.nodes[1].start()
            wait_for_addresses(cluster, addresses)
            wait_for_worker(cluster)


def test_worker_finds_a_node_whose_registered_address_leads_elsewhere():
    """This is how a replaced pod appears to a process whose DNS cache is stale."""
    with namespace("ip link set lo up", "--net") as inside:
        cluster = Cluster(shards=2)
        for node in cluster.nodes.values():
            node.wrap = inside
        with cluster:
            worker = cluster.worker("gateway")
            worker.wrap = inside
            worker.start()
            wait_for_worker(cluster)
            cluster.nodes[3].kill()
            cluster.nodes[3].set("peers.listen=0.0.0.0:9081")
            cluster.nodes[3].start()
            wait_for_worker(cluster)
