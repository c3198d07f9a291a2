"""Forges bundles and backups from the parts of honest ones, without any key, and checks that
`quipu-audit verify` accepts only those that give the answer of an honest source.

The answer of a source is its epoch, the time up to which it is complete, and the records within its
signed cut. The oracle uses the tests' own decoders, and so shares no code with the verifier.
"""

import copy
import json
import os
import re
import shutil
import time

from support.audit.forgery import BackupLog, cut_sizes, read_bundle, write_bundle, write_catalog
from support.audit.history import ACCEPTED
from support.audit.msglog import ERASE, MOVED_REDACTED, REDACT, Reader
from support.audit.verify import DELETED, FAILED, UNCHECKED, USAGE


class Source:
    """An honest bundle or backup."""

    def __init__(self, history, form, path):
        self.path = path
        if form == "bundle":
            self.logs, self.cut = read_bundle(path)
        else:
            self.catalog = json.loads((path / "backup.json").read_text())
            self.cut = self.catalog["signed_cut"].encode()
            self.logs = [BackupLog(path, i) for i in range(self.catalog["shards"])]
        self.result = history.verify(f"--{form}", path, status=ACCEPTED)
        self.epoch = self.result["shards"][0]["epoch"]


def clone(log):
    other = copy.copy(log)
    other.records, other.leaves, other.signers = [*log.records], [*log.leaves], [*log.signers]
    other.edited = False
    return other


# ---- Edits of one shard. `donor` is the same shard of another source, or else any shard.

def in_place_of(old, record):
    """Keeps the position of `old` in the files of a backup."""
    return record.changed(**{name: getattr(old, name, None) for name in ("segment", "raft_entry")})


def drop_record(rng, log, donor):
    del log.records[rng.randrange(len(log.records))]


def drop_head(rng, log, donor):
    n = rng.randrange(1, len(log.records))
    log.start, log.records = log.start + n, log.records[n:]


def drop_tail(rng, log, donor):
    del log.records[rng.randrange(1, len(log.records)):]


def drop_payload(rng, log, donor):
    i = rng.randrange(len(log.records))
    log.records[i] = log.records[i].redacted()


def swap_records(rng, log, donor):
    i, k = rng.sample(range(len(log.records)), 2)
    a, b = log.records[i], log.records[k]
    log.records[i], log.records[k] = in_place_of(a, b), in_place_of(b, a)


def splice_record(rng, log, donor):
    i = rng.randrange(len(log.records))
    log.records[i:i + rng.randrange(2)] = [in_place_of(log.records[i], rng.choice(donor.records))]


def splice_tail(rng, log, donor):
    i = rng.randrange(1, len(log.records))
    log.records[i:] = [in_place_of(log.records[i], r)
                       for r in donor.records[max(log.start + i - donor.start, 0):]]


def splice_checkpoint(rng, log, donor):
    log.checkpoint = donor.checkpoint
    if rng.randrange(2):
        log.signers = donor.signers
    if rng.randrange(2):
        del log.records[max(log.checkpoint.size - log.start, 1):]


def change_flags(rng, log, donor):
    """Claims that a record had no payload when it moved."""
    i = rng.randrange(len(log.records))
    log.records[i] = log.records[i].changed(flags=log.records[i].flags | MOVED_REDACTED).redacted()


EDITS = [drop_record, drop_head, drop_tail, drop_payload, drop_payload, swap_records, splice_record,
         splice_tail, splice_checkpoint, change_flags]


class Forgery:
    def __init__(self, rng, sources):
        self.rng, self.base = rng, rng.choice(sources)
        self.cut, self.steps, self.truncated = self.base.cut, [self.base.path.name], False
        self.logs = [clone(log) for log in self.base.logs]
        for _ in range(rng.choice([1, 1, 2, 3])):
            step = rng.choice([self.splice_shard] * 4 + [self.edit_shard] * 6 + [
                self.splice_cut, self.splice_cut, self.edit_cut, self.swap_shards, self.drop_shards,
                self.add_shards, self.truncate_file])
            detail = step(rng.choice(sources), rng.randrange(len(self.logs)))
            self.steps.append((step.__name__, detail))

    def splice_shard(self, other, i):
        if i < len(other.logs):
            self.logs[i] = clone(other.logs[i])
        return other.path.name, i

    def edit_shard(self, other, i):
        log, edit = self.logs[i], self.rng.choice(EDITS)
        if len(log.records) > 1:
            edit(self.rng, log, other.logs[min(i, len(other.logs) - 1)])
            if self.rng.randrange(2):
                log.rehash()
            log.leaves = log.leaves + log.true_leaves()[len(log.leaves):]
            log.edited = True
        return edit.__name__, other.path.name, i

    def splice_cut(self, other, i):
        self.cut = other.cut
        return other.path.name

    def edit_cut(self, other, i):
        """Replaces or drops one line, or drops the whole cut."""
        lines = self.cut.splitlines(True)
        at = self.rng.randrange(len(lines) + 1)
        lines[at:at + 1] = other.cut.splitlines(True)[at:at + self.rng.randrange(2)]
        self.cut = b"".join(lines) if at < len(lines) else b""
        return other.path.name, at

    def swap_shards(self, other, i):
        self.logs[i], self.logs[i - 1] = self.logs[i - 1], self.logs[i]
        return i

    def drop_shards(self, other, i):
        del self.logs[max(i, 1):]
        return i

    def add_shards(self, other, i):
        self.logs += map(clone, other.logs[len(self.logs):])
        return other.path.name

    def truncate_file(self, other, i):
        self.truncated = True

    def _truncate(self, path):
        data = path.read_bytes()
        path.unlink()       # it may be a link to an honest file
        path.write_bytes(data[:self.rng.randrange(len(data))])

    def write_bundle(self, path):
        write_bundle(path, self.logs, self.cut)
        if self.truncated:
            self._truncate(path)

    def write_backup(self, directory):
        shutil.rmtree(directory, ignore_errors=True)
        catalog = self.base.catalog | {"shards": len(self.logs), "shard": [],
                                       "signed_cut": self.cut.decode()}
        catalog["initial_shards"] = min(catalog["initial_shards"], len(self.logs))
        for i, log in enumerate(self.logs):
            (directory / f"{i:04}/seg").mkdir(parents=True)
            files = [f | {"path": f"{i:04}{f['path'][4:]}"} for f in log.entry["files"]]
            for old, new in zip(log.entry["files"], files):
                os.link(log.directory / old["path"], directory / new["path"])
            log.directory, log.catalog, log.shard = directory, catalog, i
            log.entry = log.entry | {"shard": i, "files": files}
            catalog["shard"].append(log.entry)
        write_catalog(directory, catalog)
        for log in self.logs:
            if log.edited:
                log.save()
        if self.truncated:
            self._truncate(self.rng.choice(sorted(
                path for path in directory.rglob("*") if path.is_file())))


def cut_time(cut):
    seconds = int(re.search(rb"^time (\d+)$", cut, re.M)[1])
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))


def authorizes(entry, offset, key):
    if entry.kind != REDACT:
        return entry.kind == ERASE and entry.key == key
    fields = Reader(entry.payload[1:])
    base, *_ = (fields.varint() for _ in range(5))
    return offset >= base and int.from_bytes(fields.varbytes(), "little") >> offset - base & 1


def may_lack_payload(log, offset):
    """Returns True if an honest log has deleted the payload, or has announced that."""
    if not log.start <= offset < log.end:
        return offset < log.start
    record, *later = log.records[offset - log.start:]
    return record.payload is None or any(authorizes(r, offset, record.key) for r in later)


class Fuzzer:
    def __init__(self, history, form, directory):
        self.history, self.form, self.path = history, form, directory / form
        self.sources = [Source(history, form, getattr(stage, form))
                        for stage in history.stages.values()]

    def check_one(self, rng):
        """Returns the exit status for a new forgery."""
        forgery = Forgery(rng, self.sources)
        getattr(forgery, f"write_{self.form}")(self.path)
        run = self.history.run("verify", "--json", f"--{self.form}", self.path,
                               status=(*ACCEPTED, FAILED, USAGE, UNCHECKED))
        if run.returncode in ACCEPTED:
            problem = self._difference(forgery, json.loads(run.stdout), run.returncode)
            assert not problem, f"verified, although {problem}: {forgery.steps}"
        return run.returncode

    def _difference(self, forgery, result, status):
        statement = forgery.cut.split(b"\n\n")[:2]      # without the signatures
        honest = next((s for s in self.sources if s.cut.split(b"\n\n")[:2] == statement), None)
        if not honest:
            return "no gateway has signed the cut"
        if result["complete_until"] > cut_time(honest.cut):
            return "it is complete up to a time after its cut"
        same_epoch = [s for s in self.sources if s.epoch == honest.epoch]
        if len(forgery.logs) < len(honest.logs):
            return "it lacks a shard"
        for i, size in enumerate(cut_sizes(honest.cut)):
            log, true = forgery.logs[i], honest.logs[i]
            versions = [s.logs[i] for s in same_epoch if i < len(s.logs)]
            if result["shards"][i]["epoch"] != honest.epoch:
                return f"shard {i} is of another epoch"
            if log.start > max(v.start for v in versions) or (log.start and status != DELETED):
                return f"shard {i} lacks its first records"
            records = log.records[:max(size - log.start, 0)]
            if [r.leaf() for r in records] != true.leaves[log.start:size]:
                return f"shard {i} has other records"
            for offset, r in enumerate(records, log.start):
                if r.payload is None and not any(may_lack_payload(v, offset) for v in versions):
                    return f"shard {i} lacks the payload at offset {offset}"
        # A truncated file was not decoded again, so the verifier's counts must show its records.
        if forgery.truncated and any(
                shard["records"] != min(log.end, shard["size"]) - log.start
                for shard, log in zip(result["shards"], forgery.logs)):
            return "it lacks the records of a truncated file"
        return None
