"""Judges what porters saw, and what lies in the folder of files in the end.

    lost      reported final, and not there when it was read, or never read whole at the end
    changed   other bytes than were sent
    spoilt    an upload that nobody finished was not known any more, or sound bytes were
              refused
    forgot    an offset that had been told was taken back, by more than a block
    orphan    in the folder after two collections, and no row names it or should
    undead    deleted or over, and still there
    unowned   a row without its object, or with another one

Quipu keeps the last block of an upload for sure only when it is whole (media/upload.c).
"""

import collections
import struct
import time

from node import AdminError, Silent

LISTS = ("lost", "changed", "spoilt", "forgot", "orphan", "undead", "unowned")
BLOCK = 4096
TAIL = struct.Struct("<8sQ32s")     # docs/reference/disk-format.md: mark, size, digest
TAIL_LEN = 64
LATER_MS = 4 * 3600 * 1000          # beyond the end of every upload, whatever clocks did


class Files:
    def __init__(self):
        self.found = collections.defaultdict(list)
        self.offers = {}                # digest -> size
        self.made = {}                  # name -> event
        self.told = {}                  # name -> offset
        self.final = {}                 # name -> when
        self.dropping, self.dropped = set(), set()
        self.whole = set()              # read to the last byte after it was final
        self.counts = collections.Counter()

    def bad(self, name, text):
        self.found[name].append(text)

    def take(self, e):
        getattr(self, f"_{e.kind}", lambda e: None)(e)

    def _offer(self, e):
        self.offers[e.digest] = e.size

    def _made(self, e):
        self.made[e.name] = e

    def _told(self, e):
        before = self.told.get(e.name, 0)
        if e.offset <= before - BLOCK or (e.offset < before and e.name in self.final):
            self.bad("forgot", f"{e.name} was at {before}, then at {e.offset}")
        self.counts["resumed"] += 0 < e.offset < self.made[e.name].size
        self.told[e.name] = e.offset

    def _final(self, e):
        self.final.setdefault(e.name, e.t)

    def _spoilt(self, e):
        self.bad("spoilt", f"{e.name} at {self.told.get(e.name)} of "
                 f"{self.made[e.name].size}: {e.status} {e.problem}")

    def _got(self, e):
        self.counts["reads"] += 1
        if e.outcome == "good":
            if e.end - e.first == self.made[e.name].size:
                self.whole.add(e.name)
            return
        self.bad("changed" if e.outcome == "changed" else "lost",
                 f"{e.name}, bytes {e.first} to {e.end} of {self.made[e.name].size} by "
                 f"{e.gateway}: {e.outcome}")

    def _dropping(self, e):
        self.dropping.add(e.name)

    def _dropped(self, e):
        self.dropped.add(e.name)

    def close(self, store):
        """`store`: name -> (size, digest) of what lies there; None: nobody has looked."""
        for name in self.final.keys() - self.dropping:
            if name not in self.whole:
                self.bad("lost", f"{name} was never read whole")
            if store is not None and name not in store:
                self.bad("lost", f"{name} is not in the folder")
        # Who lost the answer to a whole upload has a file that he does not know of.
        known = {e.digest for e in self.made.values()}
        for name, (size, digest) in (store or {}).items():
            if name in self.dropped:
                self.bad("undead", f"{name} was deleted")
            elif name in self.made and name not in self.final:
                self.bad("undead", f"{name} was never finished")
            elif name not in self.made and (digest in known or
                                            self.offers.get(digest) != size):
                self.bad("orphan", f"{name}, {size} bytes: nobody sent it")
        return self

    def figures(self):
        return {"final": len(self.final), "resumed": self.counts["resumed"],
                "deleted": len(self.dropped), "reads": self.counts["reads"],
                "bytes": sum(self.made[n].size for n in self.final),
                **{name: len(self.found[name]) for name in LISTS}}


# ---- the folder, while the nodes are there -------------------------------------------------

def _all(run, verb, **members):
    """What each node says; None: not all do."""
    try:
        return [node.ask(verb, timeout=60, **members) for node in run.nodes]
    except (Silent, AdminError):
        return None


def _collect(run):
    """One collection of every node, from beginning to end."""
    began = _all(run, "media-gc")
    if not began:
        return False
    # One that is under way has not seen all, and what is asked for comes behind it.
    want = [n["gc"]["passes"] + 1 + n["gc"]["running"] for n in began]

    def done():
        said = _all(run, "media")
        return said and all(n["gc"]["passes"] >= passes and not n["gc"]["running"]
                            for n, passes in zip(said, want))
    return run.until(done, 60)


def _names(folder):
    """What lies in the folder: name -> (size, digest) as its end says."""
    found = {}
    for path in (folder / "objects").glob("*/*"):
        with open(path, "rb") as f:
            size = f.seek(0, 2)
            f.seek(max(0, size - TAIL_LEN))
            _, said, digest = TAIL.unpack_from(f.read().ljust(TAIL_LEN, b"\0"))
        found[path.name] = (said if said == size - TAIL_LEN else -1, digest.hex())
    return found


def after(run, folder):
    """The time of all uploads is over, two collections follow; then folder and rows must
    name the same.  Returns (what is there, [(kind, text)])."""
    for node in run.nodes:
        node.control["clock_ms"] = LATER_MS

    def agreed():
        clocks = _all(run, "clock")
        return clocks and all(abs(clock["skew_ms"]) < 5000 for clock in clocks)
    if not run.until(agreed, 60):
        return None, [("orphan", "the nodes do not agree on the new time")]
    began, wrong = time.monotonic(), []
    for _ in range(2):
        if not _collect(run):
            return None, [("orphan", "a collection does not come to its end")]
    run.say(f"two collections took {time.monotonic() - began:.1f} s")
    store = _names(folder)
    staged = [path.name for path in (folder / "staging").iterdir()]
    if staged:
        wrong.append(("orphan", f"{len(staged)} uploads are left: {staged[:5]}"))
    rows = _all(run, "media-verify", bytes=True)
    if not rows:
        return store, [*wrong, ("unowned", "the nodes do not say what they have")]
    n = {name: sum(said[name] for said in rows)
         for name in ("shards", "failed", "objects", "checked", "missing", "corrupt")}
    if n["shards"] != run.args.shards or n["failed"]:
        wrong.append(("unowned", f"not all shards could be looked at: {n}"))
    if n["missing"] or n["corrupt"]:
        wrong.append(("unowned", f"{n}: {[x for r in rows for x in r['failed_objects']][:5]}"))
    if not n["objects"] == n["checked"] == len(store):
        wrong.append(("orphan", f"{n['objects']} rows, {n['checked']} final ones, and "
                      f"{len(store)} files"))
    return store, wrong
