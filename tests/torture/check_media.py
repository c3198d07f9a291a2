"""Checks the history of the upload workload, and the final contents of the media store.

Violations:

    lost            a completed upload could not be downloaded, or is missing from the store
    changed         a download returned different bytes than were uploaded
    failed          the server lost an upload in progress, or rejected valid data
    offset_rewound  the server's upload offset went back
    orphan          a file without a row survived two garbage collection passes
    not_deleted     a deleted or expired upload is still in the store
    dangling        a row's object is missing or corrupt

A row is the record of an object in its shard's replicated state.
"""

import collections
import struct
import time

from support.server import AdminError
from torture.node import NoResponse

VIOLATION_NAMES = ("lost", "changed", "failed", "offset_rewound", "orphan", "not_deleted",
                   "dangling")
TRAILER = struct.Struct("<8sQ32s")     # magic, size, digest (docs/reference/disk-format.md)
TRAILER_LEN = 64
# Long enough to expire every upload, even one that was created during a clock step.
CLOCK_ADVANCE_MS = 4 * 3600 * 1000


class MediaChecker:
    def __init__(self):
        self.violations = collections.defaultdict(list)
        self.unanswered = collections.Counter()     # (size, digest) -> creations without a name
        self.created = {}               # name -> event
        self.offsets = {}               # name -> last offset that the server reported
        self.completed = {}             # name -> time
        self.deleting, self.deleted = set(), set()
        self.fully_read = set()         # names that were downloaded in full
        self.counts = collections.Counter()

    def report(self, name, text):
        self.violations[name].append(text)

    def observe(self, e):
        getattr(self, f"_on_{e.kind}", lambda e: None)(e)

    def _on_create(self, e):
        self.unanswered[e.size, e.digest] += 1

    def _on_created(self, e):
        self.unanswered[e.size, e.digest] -= 1
        self.created[e.name] = e

    def _on_offset(self, e):
        before = self.offsets.get(e.name, 0)
        if e.offset < before:
            self.report("offset_rewound", f"{e.name}: offset went from {before} to {e.offset}")
        self.counts["resumed"] += 0 < e.offset < self.created[e.name].size
        self.offsets[e.name] = e.offset

    def _on_completed(self, e):
        self.completed.setdefault(e.name, e.t)

    def _on_failed(self, e):
        self.report("failed", f"{e.name} at offset {self.offsets.get(e.name)} of "
                    f"{self.created[e.name].size}: {e.status} {e.problem}")

    def _on_download(self, e):
        self.counts["reads"] += 1
        if e.outcome == "good":
            if e.end - e.first == self.created[e.name].size:
                self.fully_read.add(e.name)
            return
        self.report("changed" if e.outcome == "changed" else "lost",
                    f"{e.name}, bytes {e.first} to {e.end} of {self.created[e.name].size} via "
                    f"{e.gateway}: {e.outcome}")

    def _on_delete(self, e):
        self.deleting.add(e.name)

    def _on_deleted(self, e):
        self.deleted.add(e.name)

    def finish(self, store):
        """Runs the final checks. `store` maps the name of each stored object to its
        (size, digest), or is None if the store could not be listed."""
        for name in self.completed.keys() - self.deleting:
            if name not in self.fully_read:
                self.report("lost", f"{name} was never downloaded in full")
            if store is not None and name not in store:
                self.report("lost", f"{name} is not in the store")
        # If the response to a single-request upload is lost, the object exists although the
        # client never learned its name. Each such request explains one object with its size and
        # digest. These do not identify an upload: all empty files, and some tiny ones, are equal.
        unnamed = collections.Counter()
        for name, (size, digest) in (store or {}).items():
            if name in self.deleted:
                self.report("not_deleted", f"{name} was deleted")
            elif name in self.created and name not in self.completed:
                self.report("not_deleted", f"{name} was never completed")
            elif name not in self.created:
                unnamed[size, digest] += 1
                if unnamed[size, digest] > self.unanswered[size, digest]:
                    self.report("orphan", f"{name}, {size} bytes: matches no upload")
        return self

    def stats(self):
        return {"completed": len(self.completed), "resumed": self.counts["resumed"],
                "deleted": len(self.deleted), "reads": self.counts["reads"],
                "bytes": sum(self.created[n].size for n in self.completed),
                **{name: len(self.violations[name]) for name in VIOLATION_NAMES}}


# ---- Store inspection, while the nodes are still running

def _admin_all(run, command, **params):
    """Runs an admin command on every node. Returns the responses, or None if any fails."""
    try:
        return [node.admin(command, timeout=60, **params) for node in run.nodes]
    except (NoResponse, AdminError):
        return None


def _run_gc(run):
    """Runs one full garbage collection pass on every node."""
    initial = _admin_all(run, "media-gc")
    if not initial:
        return False
    # A pass that is already running may have missed objects, so wait for the one after it.
    target_passes = [n["gc"]["passes"] + 1 + n["gc"]["running"] for n in initial]

    def done():
        responses = _admin_all(run, "media")
        return responses and all(n["gc"]["passes"] >= passes and not n["gc"]["running"]
                                 for n, passes in zip(responses, target_passes))
    return run.wait_until(done, 60)


def _list_objects(directory):
    """Returns name -> (size, digest) from the trailer of each stored object."""
    objects = {}
    for path in (directory / "objects").glob("*/*"):
        with open(path, "rb") as f:
            size = f.seek(0, 2)
            f.seek(max(0, size - TRAILER_LEN))
            _, length, digest = TRAILER.unpack_from(f.read().ljust(TRAILER_LEN, b"\0"))
        objects[path.name] = (length if length == size - TRAILER_LEN else -1, digest.hex())
    return objects


def check_store(run, directory):
    """Expires all unfinished uploads, runs garbage collection twice, and checks that the
    stored objects match the rows. Returns (objects, [(violation name, text)])."""
    for node in run.nodes:
        node.control["clock_ms"] = CLOCK_ADVANCE_MS

    def clocks_agree():
        clocks = _admin_all(run, "clock")
        return clocks and all(abs(clock["skew_ms"]) < 5000 for clock in clocks)
    if not run.wait_until(clocks_agree, 60):
        return None, [("orphan", "the nodes do not agree on the new time")]
    began, violations = time.monotonic(), []
    for _ in range(2):
        if not _run_gc(run):
            return None, [("orphan", "garbage collection did not finish")]
    run.log(f"two garbage collection passes took {time.monotonic() - began:.1f} s")
    store = _list_objects(directory)
    staged = [path.name for path in (directory / "staging").iterdir()]
    if staged:
        violations.append(("orphan", f"{len(staged)} uploads remain in staging: {staged[:5]}"))
    responses = _admin_all(run, "media-verify", bytes=True)
    if not responses:
        return store, [*violations, ("dangling", "media-verify failed on a node")]
    totals = {name: sum(r[name] for r in responses)
              for name in ("shards", "failed", "objects", "checked", "missing", "corrupt")}
    if totals["shards"] != run.shards or totals["failed"]:
        violations.append(("dangling", f"not all shards could be verified: {totals}"))
    if totals["missing"] or totals["corrupt"]:
        violations.append(("dangling",
                           f"{totals}: {[x for r in responses for x in r['failed_objects']][:5]}"))
    if not totals["objects"] == totals["checked"] == len(store):
        violations.append(("orphan", f"{totals['objects']} rows, {totals['checked']} of them "
                           f"completed, and {len(store)} files"))
    return store, violations
