"""Membership faults: a wiped disk, a drained node, new addresses, and a node that joins and
leaves."""

import shutil
import time

from support.server import AdminError
from torture.faults import Fault, cut_power
from torture.node import PEER, NoResponse
from torture.testbed import peer_host


def admin_via_peer(run, node, command, **params):
    """Runs an admin command on nodes other than `node`, and returns the first success."""
    for other in run.nodes:
        if other is node:
            continue
        try:
            return other.admin(command, timeout=12, **params)
        except (AdminError, NoResponse) as e:
            last = e
    raise last


def update_row(run, node, **row):
    """Updates the node's row in the node table. Returns False if the update failed or its
    outcome is unknown."""
    try:
        admin_via_peer(run, node, "node-set", id=node.n, **row)
    except AdminError as e:
        # An earlier attempt created the row, but its response was lost.
        return e.error == "exists" and "create" in row
    except NoResponse:
        return False
    return True


def get_row(run, node):
    """Returns the node's row in the node table as another node reports it, or None."""
    try:
        rows = admin_via_peer(run, node, "node-list")["nodes"]
    except (AdminError, NoResponse):
        return None
    return next((row for row in rows if row["id"] == node.n), None)


class WipedDisk(Fault):
    """Restarts a node with an empty disk. Its peers reject it until the operator replaces the
    disk ID, and then it receives all data again (docs/operations/troubleshooting.md)."""

    kind = "wiped disk"
    loses_data = True
    exclusive = True
    duration_s = (0.1, 0.5)
    ADMIN_TIMEOUT_S, REPAIR_S = 30.0, 60.0

    @classmethod
    def skip_reason(cls, run):
        if not get_row(run, run.nodes[0]):
            return "this build has no node table"
        return None

    def begin(self):
        node, run = self.node, self.run
        self.error = None
        cut_power([node])
        node.remount()
        run.wait_until(lambda: run.monitor.others_caught_up(node.n), 60)
        shutil.rmtree(node.data)
        node.start("--join")
        new_disk = None

        def announced():
            nonlocal new_disk
            new_disk = (get_row(run, node) or {}).get("pending_disk")
            return new_disk

        if not run.wait_until(announced, self.ADMIN_TIMEOUT_S):
            self.error = f"no peer reported the new disk within {self.ADMIN_TIMEOUT_S:.0f} s"
            return
        try:
            admin_via_peer(run, node, "node-set", id=node.n, op="replace")
        except (AdminError, NoResponse) as e:
            # After an unknown outcome, the retry is rejected if the first attempt committed.
            if not run.wait_until(lambda: (get_row(run, node) or {}).get("disk") == new_disk,
                                  self.ADMIN_TIMEOUT_S):
                self.error = f"replace: {e}"

    def verify(self):
        began = self.node.started
        monitor = self.run.monitor
        # Fault tolerance is restored only when the caught-up standbys have become voters.
        if not self.error and not self.run.wait_until(
                lambda: monitor.caught_up_at(began) and monitor.voters_are(self.run.nodes),
                self.REPAIR_S):
            self.error = (f"not repaired within {self.REPAIR_S:.0f} s: "
                          f"{monitor.describe_lag() or 'not a voter in every shard'}")
        if self.error:
            return f"node {self.node.n} with an empty disk: {self.error}"
        self.repair_s = time.monotonic() - began
        return None


class Drained(Fault):
    """Drains a node, so that it transfers its leaderships, and later reactivates it."""

    kind = "drained node"
    duration_s = (2.0, 6.0)
    ADMIN_TIMEOUT_S = 30.0      # for a node table update

    @classmethod
    def skip_reason(cls, run):
        if not get_row(run, run.nodes[0]):
            return "this build has no node table"
        return None

    def begin(self):
        update_row(self.run, self.node, state="draining")

    def restore(self):
        self.reactivated = self.run.wait_until(
            lambda: update_row(self.run, self.node, state="active"), self.ADMIN_TIMEOUT_S)

    def verify(self):
        return None if self.reactivated else f"node {self.node.n} could not be reactivated"


class NewAddresses(Fault):
    """Restarts some or all nodes at other IP addresses and ports, without DNS. The configurations
    of the other nodes keep the old ones."""

    kind = "address change"
    duration_s = (0.1, 2.0)
    REGISTER_S = 60.0

    def choose_nodes(self):
        return self.rng.sample(self.run.nodes, self.rng.randint(1, len(self.run.nodes)))

    def begin(self):
        peers = self.run.peers
        for node in self.nodes:
            node.netns.change_peer_host()
            port = self.rng.choice((PEER, self.rng.randrange(10000, 30000)))
            peers[f"peers.{node.n}"] = f"{node.netns.peer_host}:{port}"
        for node in self.nodes:
            node.kill()
            node.configure({**node.settings, **peers})

    def verify(self):
        for node in self.nodes:
            new = self.run.peers[f"peers.{node.n}"]
            if not self.run.wait_until(
                    lambda: (get_row(self.run, node) or {}).get("address") == new, self.REGISTER_S):
                return f"the node table does not list node {node.n} at {new}"
        return None


class JoinAndLeave(Fault):
    """Adds a node, waits until it is a voter, and removes it again. The Raft groups change
    membership under load, and possibly during a concurrent fault."""

    kind = "membership change"
    duration_s = (6.0, 15.0)
    ADMIN_TIMEOUT_S = 30.0          # for a node table update
    JOIN_S, LEAVE_S = 60.0, 90.0    # to become a voter; to give up all replicas

    @classmethod
    def skip_reason(cls, run):
        if not get_row(run, run.nodes[0]):
            return "this build has no node table"
        return None

    def choose_nodes(self):
        return []       # no existing node is affected

    @property
    def detail(self):
        return f"node {self.new_node.n} joins"

    def begin(self):
        run = self.run
        self.new_node = run.node(run.args.nodes + len(run.extra_nodes) + 1)
        run.extra_nodes.append(self.new_node)
        self.added = run.wait_until(self._add, self.ADMIN_TIMEOUT_S)
        self.new_node.start("--join")

    def end(self):
        pass            # verify() removes the node, after any concurrent fault has ended

    def _add(self):
        return update_row(self.run, self.new_node, create=True, state="active",
                          address=f"{peer_host(self.new_node.n)}:{PEER}")

    def _is_voter(self):
        """Returns whether any shard's leader lists the new node as a voter."""
        with self.run.monitor.lock:
            reports = list(self.run.monitor.shards.values())
        return any(v["id"] == self.new_node.n for shards in reports
                   for s in (shards or {}).values() if s["role"] == "leader"
                   for v in s["voters"])

    def _field(self, name):
        return (get_row(self.run, self.new_node) or {}).get(name)

    def _set_state(self, state):
        # An earlier attempt may have succeeded although its response was lost.
        return update_row(self.run, self.new_node, state=state) or self._field("state") == state

    def _join_and_leave(self):
        run, new_node = self.run, self.new_node
        # If a concurrent fault broke the quorum, the node can only be added now.
        if not self.added and not run.wait_until(lambda: self._field("state") or self._add(),
                                                 self.ADMIN_TIMEOUT_S):
            return "could not be added"
        if not run.wait_until(self._is_voter, self.JOIN_S):
            return f"not a voter in any shard {self.JOIN_S:.0f} s after joining"
        if not run.wait_until(lambda: self._set_state("leaving"), self.ADMIN_TIMEOUT_S):
            return "could not be set to 'leaving'"
        if not run.wait_until(lambda: self._field("replicas") == 0 and
                              run.monitor.voters_are(run.nodes), self.LEAVE_S):
            return (f"has {self._field('replicas')} replicas after {self.LEAVE_S:.0f} s "
                    "of leaving, or the remaining nodes are not voters in every shard")
        code = new_node.stop()
        if code != 0:
            return f"exited with status {code} on SIGTERM"
        if not run.wait_until(lambda: self._set_state("gone"), self.ADMIN_TIMEOUT_S):
            return "could not be set to 'gone'"
        return None

    def verify(self):
        began = time.monotonic()
        error = self._join_and_leave()
        if not error:
            self.repair_s = time.monotonic() - began
            self.new_node.disk.unmount()
            self.new_node.disk.image.unlink()
        return error and f"node {self.new_node.n}: {error}"


ALL = [WipedDisk, Drained, NewAddresses, JoinAndLeave]
