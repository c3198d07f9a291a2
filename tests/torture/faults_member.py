"""Faults of who is in the cluster: a disk that is another one, a node that leads nothing,
nodes that come and go."""

import shutil
import time

from faults import Fault
from testbed import address
from node import PEER, AdminError, Silent


def ask_another(run, node, verb, **members):
    """The first answer of a node but that one."""
    for other in run.nodes:
        if other is node:
            continue
        try:
            return other.ask(verb, timeout=12, **members)
        except (AdminError, Silent) as e:
            last = e
    raise last


def written(run, node, **row):
    """A row of the table is changed; False: others are down, or the outcome is unknown."""
    try:
        ask_another(run, node, "node-set", id=node.n, **row)
    except AdminError as e:
        # It was made by a call before, whose answer was lost.
        return e.error == "exists" and "create" in row
    except Silent:
        return False
    return True


def row_of(run, node):
    """What the others' table says of a node; None where there is no table."""
    try:
        rows = ask_another(run, node, "node-list")["nodes"]
    except (AdminError, Silent):
        return None
    return next((row for row in rows if row["id"] == node.n), None)


class WipedDisk(Fault):
    """A known node comes back with an empty disk: nobody lets it in before it was
    replaced, then it gets everything anew (docs/operations/README.md, A lost disk)."""

    kind = "wiped disk"
    damage = True
    alone = True
    hold = (0.1, 0.5)
    ASKS_S, REPAIR_S = 30.0, 60.0

    @classmethod
    def lacks(cls, run):
        if not row_of(run, run.nodes[0]):
            return "not yet cured by the product: there is no table of nodes"
        return None

    def begin(self):
        node, run = self.node, self.run
        self.wrong = None
        node.cut_power()
        node.mount_again()
        run.until(lambda: run.watch.others_have_all(node.n), 60)
        shutil.rmtree(node.data)
        node.start("--join")
        new_disk = None

        def announced():
            nonlocal new_disk
            new_disk = (row_of(run, node) or {}).get("pending_disk")
            return new_disk

        if not run.until(announced, self.ASKS_S):
            self.wrong = f"nobody hears of its new disk for {self.ASKS_S:.0f} s"
            return
        try:
            ask_another(run, node, "node-set", id=node.n, op="replace")
        except (AdminError, Silent) as e:
            # After an unknown outcome, the retry is rejected if the first attempt committed.
            if not run.until(lambda: (row_of(run, node) or {}).get("disk") == new_disk,
                             self.ASKS_S):
                self.wrong = f"replace: {e}"

    def verdict(self):
        began = self.node.started
        watch = self.run.watch
        # A standby that has it all is no voter yet: until then one node less may go.
        if not self.wrong and not self.run.until(
                lambda: watch.whole(began) and watch.voters_are(self.run.nodes),
                self.REPAIR_S):
            self.wrong = (f"not whole in {self.REPAIR_S:.0f} s: "
                          f"{watch.lagging() or 'it does not vote everywhere'}")
        if self.wrong:
            return f"node {self.node.n} with an empty disk: {self.wrong}"
        self.repaired = time.monotonic() - began
        return None


class Drained(Fault):
    """A node gives its leaderships away and may lead again later."""

    kind = "drained node"
    hold = (2.0, 6.0)
    ASKS_S = 30.0               # until a row is written

    @classmethod
    def lacks(cls, run):
        if not row_of(run, run.nodes[0]):
            return "not in the product yet: there is no table of nodes"
        return None

    def begin(self):
        written(self.run, self.node, state="draining")

    def restore(self):
        self.back = self.run.until(
            lambda: written(self.run, self.node, state="active"), self.ASKS_S)

    def verdict(self):
        return None if self.back else f"node {self.node.n} cannot be told to lead again"


class Visit(Fault):
    """A node more comes, has its share of replicas and leaderships after a while, and
    goes again: groups change their members while people write, and while the other
    fault of the pair is there, if there is one."""

    kind = "membership change"
    hold = (6.0, 15.0)
    ASKS_S = 30.0               # until a row is written
    IN_S, OUT_S = 60.0, 90.0    # until it votes somewhere; until it has nothing

    @classmethod
    def lacks(cls, run):
        if not row_of(run, run.nodes[0]):
            return "not in the product yet: there is no table of nodes"
        return None

    def draw(self):
        return []       # it takes nothing from those that are there

    @property
    def detail(self):
        return f"node {self.guest.n} comes"

    def begin(self):
        run = self.run
        self.guest = run.node(run.args.nodes + len(run.guests) + 1)
        run.guests.append(self.guest)
        self.added = run.until(self._add, self.ASKS_S)
        self.guest.start("--join")

    def end(self):
        pass            # it goes when the fault of the pair is over, too

    def _add(self):
        return written(self.run, self.guest, create=True, state="active",
                       address=f"{address(self.guest.n)}:{PEER}")

    def _votes(self):
        """Some leader counts it."""
        with self.run.watch.lock:
            said = list(self.run.watch.shards.values())
        return any(v["id"] == self.guest.n for shards in said
                   for s in (shards or {}).values() if s["role"] == "leader"
                   for v in s["voters"])

    def _row(self, name):
        return (row_of(self.run, self.guest) or {}).get(name)

    def _to(self, state):
        # Or by a call before, whose answer was lost.
        return written(self.run, self.guest, state=state) or self._row("state") == state

    def _story(self):
        run, guest = self.run, self.guest
        # Where the other fault of the pair left no majority, not before that is over.
        if not self.added and not run.until(lambda: self._row("state") or self._add(),
                                            self.ASKS_S):
            return "cannot be added"
        if not run.until(self._votes, self.IN_S):
            return f"votes nowhere {self.IN_S:.0f} s after it came"
        if not run.until(lambda: self._to("leaving"), self.ASKS_S):
            return "cannot be told to leave"
        if not run.until(lambda: self._row("replicas") == 0 and
                         run.watch.voters_are(run.nodes), self.OUT_S):
            return (f"has {self._row('replicas')} replicas {self.OUT_S:.0f} s after it "
                    "was told to leave, or not all of the others vote everywhere")
        code = guest.stop()
        if code != 0:
            return f"SIGTERM ended with status {code}"
        if not run.until(lambda: self._to("gone"), self.ASKS_S):
            return "cannot be forgotten"
        return None

    def verdict(self):
        began = time.monotonic()
        wrong = self._story()
        if not wrong:
            self.repaired = time.monotonic() - began
            self.guest.disk.unmount()
            self.guest.disk.image.unlink()
        return wrong and f"node {self.guest.n}: {wrong}"


ALL = [WipedDisk, Drained, Visit]
