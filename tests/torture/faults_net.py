"""Network faults between nodes, and between clients and nodes. Most are nftables rules in the
network namespace of a node."""

import shutil

from torture.faults import Fault, busiest_leader, sample_nodes
from torture.testbed import CLIENT_RANGE


class NetFault(Fault):
    """Installs packet filter rules on each affected node."""

    duration_s = (1.0, 6.0)

    @classmethod
    def skip_reason(cls, run):
        return None if shutil.which("nft") else "requires nft (package nftables)"

    def others(self, node):
        return [n for n in self.run.nodes if n is not node]

    def rules(self, node):
        """Returns (input rules, output rules)."""
        raise NotImplementedError

    def begin(self):
        for node in self.nodes:
            node.netns.rules(*self.rules(node))

    def end(self):
        for node in self.nodes:
            node.netns.rules([], [])


def drop_from(nodes):
    return [f"ip saddr {node.netns.peer_range} drop" for node in nodes]


def drop_to(nodes):
    return [f"ip daddr {node.netns.peer_range} drop" for node in nodes]


class Isolate(NetFault):
    kind = "isolated node"

    def choose_nodes(self):
        if self.rng.random() < 0.5:
            return [busiest_leader(self.run)]
        return super().choose_nodes()

    def rules(self, node):
        return drop_from(self.others(node)), drop_to(self.others(node))


class IsolateAll(NetFault):
    kind = "no majority"
    duration_s = (1.0, 4.0)

    def choose_nodes(self):
        # Isolating all nodes but one also isolates the last one.
        return sample_nodes(self.rng, self.run.nodes, len(self.run.nodes) - 1)

    def rules(self, node):
        return drop_from(self.others(node)), drop_to(self.others(node))


class BlockInbound(NetFault):
    """The node can send to its peers but receives nothing from them."""

    kind = "inbound blocked"

    def rules(self, node):
        return drop_from(self.others(node)), []


class OneWay(NetFault):
    kind = "one-way cut"

    def choose_nodes(self):
        self.pair = sample_nodes(self.rng, self.run.nodes, 2)
        return [self.pair[0]]

    @property
    def detail(self):
        return f"nothing from node {self.pair[1].n}"

    def rules(self, node):
        return drop_from([self.pair[1]]), []


class Bridge(NetFault):
    """Two nodes cannot reach each other, but both can reach a third."""

    kind = "bridge"

    def choose_nodes(self):
        self.pair = sample_nodes(self.rng, self.run.nodes, 2)
        return [self.pair[0]]

    @property
    def detail(self):
        return f"partitioned from node {self.pair[1].n}"

    def rules(self, node):
        return drop_from([self.pair[1]]), drop_to([self.pair[1]])


class PacketLoss(NetFault):
    kind = "packet loss"

    def choose_nodes(self):
        self.percent = self.rng.choice((1, 3, 10, 20, 30))
        return sample_nodes(self.rng, self.run.nodes, self.rng.choice((1, len(self.run.nodes))))

    @property
    def detail(self):
        return f"{self.percent} %"

    def rules(self, node):
        return [f"ip saddr {n.netns.peer_range} numgen random mod 100 < {self.percent} drop"
                for n in self.others(node)], []


class BlockClients(NetFault):
    kind = "clients blocked"

    def rules(self, node):
        return [f"ip saddr {CLIENT_RANGE} drop"], [f"ip daddr {CLIENT_RANGE} drop"]


class SlowLink(Fault):
    kind = "slow link"
    duration_s = (2.0, 6.0)

    @classmethod
    def skip_reason(cls, run):
        return None if shutil.which("tc") else "requires tc (package iproute2)"

    def choose_nodes(self):
        self.kbit = self.rng.choice((500, 1000, 2000, 5000))
        return super().choose_nodes()

    @property
    def detail(self):
        return f"{self.kbit} kbit/s"

    def begin(self):
        self.node.netns.rate(self.kbit)

    def end(self):
        self.node.netns.rate(None)


class DisconnectClients(Fault):
    kind = "client disconnects"
    duration_s = (0.1, 0.5)

    def choose_nodes(self):
        self.fraction = self.rng.choice((0.2, 0.5, 1.0))
        return []

    @property
    def detail(self):
        return f"{self.fraction:.0%}"

    def begin(self):
        for workload in self.run.workloads:
            workload.send_command(f"cut {self.fraction}")

    def end(self):
        pass


ALL = [Isolate, IsolateAll, BlockInbound, OneWay, Bridge, PacketLoss, BlockClients, SlowLink,
       DisconnectClients]
