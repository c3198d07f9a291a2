"""Gray failures: faults that leave a node running, but slow or partly stuck."""

import ctypes
import os
import signal
import threading
from pathlib import Path

from torture import testbed
from torture.faults import Fault, sample_nodes
from torture.faults_net import NetFault

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT, WAIT_THREADS = 17, 0x4206, 0x4207, 0x40000000


class GrayFault(Fault):
    duration_s = (3.0, 9.0)     # long enough for the cluster to react


class HungDisk(GrayFault):
    kind = "hung disk"

    def begin(self):
        testbed.run("fsfreeze", "--freeze", str(self.node.disk.path))

    def end(self):
        testbed.run("fsfreeze", "--unfreeze", str(self.node.disk.path))


class SlowCalls(GrayFault):
    field = None    # of the shim

    def choose_nodes(self):
        self.ms = self.rng.choice((30, 100, 300))
        return super().choose_nodes()

    @property
    def detail(self):
        return f"each call is delayed by {self.ms} ms"

    def begin(self):
        self.node.control[self.field] = self.ms

    def end(self):
        self.node.control[self.field] = 0


class SlowWrites(SlowCalls):
    kind = "slow writes"
    field = "write_delay_ms"


class SlowReads(SlowCalls):
    kind = "slow reads"
    field = "read_delay_ms"


class StuckThread(GrayFault):
    """Stops one thread with ptrace(2)."""

    kind = "stuck thread"
    weight = 2.0
    THREADS = ("quipud", "disk-writer", "disk-helper", "disk-flusher", "disk-loader", "shard-loop",
               "gateway-loop")

    def choose_nodes(self):
        self.thread = self.rng.choice(self.THREADS)
        return super().choose_nodes()

    @property
    def detail(self):
        return self.thread

    def ptrace(self, request):
        if ctypes.CDLL(None, use_errno=True).ptrace(request, self.tid, None, None):
            raise OSError(ctypes.get_errno(), f"cannot trace thread {self.thread}")

    def begin(self):
        pid = self.node.process.pid
        # The main thread, which has the lowest ID, stands in for one that this node lacks.
        self.tid = min((int(task.name) for task in Path(f"/proc/{pid}/task").iterdir()
                        if (task / "comm").read_text().strip() == self.thread), default=pid)
        self.ptrace(PTRACE_SEIZE)
        self.ptrace(PTRACE_INTERRUPT)
        os.waitpid(self.tid, WAIT_THREADS)  # or Popen.poll() would take the stop for an exit

    def end(self):
        self.ptrace(PTRACE_DETACH)


class StarvedCpu(GrayFault):
    """Lets the process run for 5 ms in every 100, as a CPU quota does."""

    kind = "starved CPU"

    def throttle(self, pid):
        while not self.over.wait(0.005):
            os.kill(pid, signal.SIGSTOP)
            self.over.wait(0.095)
            os.kill(pid, signal.SIGCONT)

    def begin(self):
        self.over = threading.Event()
        self.thread = threading.Thread(target=self.throttle, args=(self.node.process.pid,))
        self.thread.start()

    def end(self):
        self.over.set()
        self.thread.join()


class LossyLink(NetFault):
    kind = "lossy link"
    duration_s = GrayFault.duration_s

    def choose_nodes(self):
        self.percent = self.rng.choice((3, 10, 30))
        self.pair = sample_nodes(self.rng, self.run.nodes, 2)
        return [self.pair[0]]

    @property
    def detail(self):
        return f"{self.percent} % from node {self.pair[1].n}"

    def rules(self, node):
        return [f"ip saddr {self.pair[1].netns.peer_range} "
                f"numgen random mod 100 < {self.percent} drop"], []


ALL = [HungDisk, SlowWrites, SlowReads, StuckThread, StarvedCpu, LossyLink]
