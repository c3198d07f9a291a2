"""Checks that a cluster serves as many gateways as the chart's autoscaler may start."""

import asyncio

from support.api.device import new_accounts
from support.server import Cluster
from support.waiting import until

GATEWAYS = 100


def test_100_gateways_join_one_cluster_and_relay_messages():
    async def relay(gateways):
        devices = [device for device, in new_accounts(gateways[0], GATEWAYS)]
        for device, gateway in zip(devices, gateways):
            await device.connect(gateway.address)
        for i, device in enumerate(devices):
            await device.send(devices[i - 1].account, b"%d" % i)
        for i, device in enumerate(devices):
            await device.wait_inbox(1)
            assert device.bodies() == [b"%d" % ((i + 1) % GATEWAYS)]
        await asyncio.gather(*(device.close() for device in devices))

    def wait_for_workers(cluster, count):
        for node in cluster.running():
            until(lambda: len(node.admin("workers")["workers"]) == count, f"{count} workers")

    with Cluster(settings=["node.roles=log"]) as cluster:
        gateways = [cluster.worker("gateway").start(wait=False) for _ in range(GATEWAYS)]
        for gateway in gateways:
            gateway.wait_ready()
        wait_for_workers(cluster, GATEWAYS)
        cluster.nodes[1].kill()     # All gateways reconnect at the same time.
        cluster.nodes[1].start()
        wait_for_workers(cluster, GATEWAYS)
        asyncio.run(relay(gateways))
        for gateway in gateways:
            gateway.kill()
        wait_for_workers(cluster, 0)
        assert [node["id"] for node in cluster.any().admin("nodes")["nodes"]] == [1, 2, 3]
