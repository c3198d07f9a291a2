"""The base class of all faults, and the process and power faults.

The constructor picks a fault's nodes and parameters with the run's seeded RNG. The schedule then
calls begin(), waits, and calls end(), restore() and verify(). After that, the cluster must
recover without intervention.
"""


class Fault:
    kind = None             # name in reports and for --only
    weight = 1.0            # relative frequency
    duration_s = (1.0, 4.0)
    # True if the fault destroys durable data on one node. Such a fault is injected only when
    # the other nodes are caught up, and never together with another fault.
    loses_data = False
    exclusive = False       # never overlaps with another fault
    repair_s = None         # time that the repair took; set by verify()

    @classmethod
    def skip_reason(cls, run):
        """Returns the reason why this fault cannot be injected here, or None if it can."""
        return None

    def __init__(self, run, rng):
        self.run = run
        self.rng = rng
        self.nodes = self.choose_nodes()

    def choose_nodes(self):
        """Picks the fault's parameters and returns the affected nodes."""
        return [self.rng.choice(self.run.nodes)]

    @property
    def node(self):
        return self.nodes[0]

    @property
    def detail(self):
        return ""

    def begin(self):
        raise NotImplementedError

    def end(self):
        """Removes the fault and restarts any affected node that is down."""
        for node in self.nodes:
            if not node.process:
                node.start()

    def restore(self):
        """Undoes changes that need a quorum. Called once all concurrent faults have ended."""

    def verify(self):
        """Returns a description of any incorrect behavior during the fault, or None."""
        return None


def sample_nodes(rng, nodes, n):
    return rng.sample(nodes, n)


def busiest_leader(run):
    """Returns the node that led the most shards when the nodes were last polled."""
    return run.monitor.busiest_leader()


# ---- Process faults

class Kill(Fault):
    kind = "kill"
    weight = 2.0

    def choose_nodes(self):
        # Half of the time, pick the node whose loss is most disruptive.
        if self.rng.random() < 0.5:
            return [busiest_leader(self.run)]
        return super().choose_nodes()

    def begin(self):
        self.node.kill()


class KillMajority(Fault):
    kind = "kill majority"

    def choose_nodes(self):
        return sample_nodes(self.rng, self.run.nodes, len(self.run.nodes) // 2 + 1)

    def begin(self):
        for node in self.nodes:
            node.kill()


class KillAll(KillMajority):
    kind = "kill all"
    weight = 0.5
    duration_s = (0.2, 1.5)
    exclusive = True

    def choose_nodes(self):
        return list(self.run.nodes)


class Pause(Kill):
    kind = "pause"
    duration_s = (1.0, 6.0)

    def begin(self):
        self.node.pause()

    def end(self):
        self.node.resume()


class Restart(Fault):
    kind = "clean restart"
    duration_s = (0.1, 1.5)

    def begin(self):
        self.code = self.node.stop()

    def verify(self):
        if self.code != 0:
            return f"node {self.node.n} exited with status {self.code} on SIGTERM"
        return None


# ---- Power faults

def cut_power(nodes, *shared_disks):
    """Kills the nodes and cuts their disks. The signals come first (see Disk.cut()), and the
    system calls that are in progress continue until the cut."""
    for node in nodes:
        if node.process:
            node.process.kill()
    for disk in (*shared_disks, *(node.disk for node in nodes)):
        disk.cut()
    for node in nodes:
        node.kill()


class PowerCut(Fault):
    kind = "power cut"
    weight = 2.0
    duration_s = (0.3, 3.0)

    def choose_nodes(self):
        if self.rng.random() < 0.5:
            return [busiest_leader(self.run)]
        return super().choose_nodes()

    def begin(self):
        cut_power(self.nodes)

    def end(self):
        for node in self.nodes:
            node.remount()
        super().end()


class PowerCutMajority(PowerCut):
    kind = "power cut majority"
    weight = 1.0

    def choose_nodes(self):
        return sample_nodes(self.rng, self.run.nodes, len(self.run.nodes) // 2 + 1)


class PowerCutAll(PowerCut):
    """Cuts the power of all nodes and of the shared media store."""

    kind = "power cut all"
    weight = 1.5
    duration_s = (0.2, 1.5)
    exclusive = True

    def choose_nodes(self):
        return list(self.run.nodes)

    def begin(self):
        cut_power(self.nodes, self.run.store)

    def end(self):
        self.run.store.unmount()
        self.run.store.mount()
        super().end()


ALL = [Kill, KillMajority, KillAll, Pause, Restart, PowerCut, PowerCutMajority,
       PowerCutAll]
