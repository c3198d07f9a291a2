"""Presents a forged history as a backup, an export bundle or a gateway. Every
checksum is recomputed, so only signatures and the log's own rules can expose the forgery."""

import collections
import ctypes
import http.client
import http.server
import itertools
import json
import re
import struct
import threading
import urllib.parse

from support.audit import msglog
from support.audit.msglog import Note, Reader, sha256, varbytes

_xxhash = ctypes.CDLL("libxxhash.so.0")
_xxhash.XXH3_64bits.restype = ctypes.c_uint64
_xxhash.XXH3_64bits.argtypes = [ctypes.c_char_p, ctypes.c_size_t]
_lz4 = ctypes.CDLL("liblz4.so.1")

PAGE, FRAME_HEADER = 4096, 152
META, PERMANENT, TREE, PENDING_DELETE, LOG_START, SEGMENT, CHECKPOINT = 0, 12, 26, 27, 29, 30, 83
NONE = 2 ** 64 - 1


def xxh3(data):
    return _xxhash.XXH3_64bits(bytes(data), len(data))


def index_tag(r):
    if r.kind == 5:     # a trim
        return 2
    if not r.sender or r.flags & msglog.HAS_SOURCE:
        return 0
    return ((r.sender ^ r.sender >> 31) << 1 | 1) & 0xffffffff


def with_checksum(data):
    return bytes(data) + struct.pack("<Q", xxh3(data))


def be64(n):
    return struct.pack(">Q", n)


class Log:
    """One shard's history. A test changes these attributes:

    start, records  the first retained offset, and the records from there on
    permanent       the permanent records before `start`, by offset
    leaves          the stored leaf hashes, from offset 0
    inner_leaves    if set, the leaves from which a backup or bundle computes the higher levels
    checkpoint, witnessed, signers   Notes; `signers` lists all versions
    """

    inner_leaves = None
    permanent = {}

    def true_leaves(self):
        return self.leaves[:self.start] + [r.leaf() for r in self.records]

    def rehash(self):
        self.leaves = self.true_leaves()

    @property
    def end(self):
        return self.start + len(self.records)

    def head(self):
        notes = (self.signers[-1], self.checkpoint, self.witnessed)
        return b"".join(varbytes(note.encode() if note else b"") for note in notes)

    def page(self, first, count, size):
        end = min(first + count, size or NONE)
        return self._encode_page(first, self.records[first - self.start:end - self.start], size)

    def permanent_pages(self, first, size):
        return [self._encode_page(offset, [record], size)
                for offset, record in sorted(self.permanent.items()) if first <= offset < size]

    def _encode_page(self, first, records, size):
        """Encodes a struct audit_page (services/audit/audit.h)."""
        proof = (msglog.range_proof(self.leaves[:size], first, first + len(records))
                 if size and records else [])
        data = b"".join(r.encode() for r in records)
        return (struct.pack("<QQIII", first, size, len(records), len(proof), len(data)) + data +
                b"".join(proof))


# ---- Backups (docs/reference/disk-format.md)

def write_catalog(directory, catalog):
    """Writes backup.json with a valid checksum."""
    fields = {name: value for name, value in catalog.items() if name != "checksum"}
    text = json.dumps(fields, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    fields["checksum"] = sha256(text.encode()).hex()
    (directory / "backup.json").write_text(json.dumps(fields))


class BackupLog(Log):
    """A shard of a backup directory, which save() rewrites in place."""

    def __init__(self, directory, shard):
        self.directory, self.shard = directory, shard
        self.catalog = json.loads((directory / "backup.json").read_text())
        self.entry = next(s for s in self.catalog["shard"] if s["shard"] == shard)
        files = {f["file"]: (directory / f["path"]).read_bytes() for f in self.entry["files"]}
        self.manifest = files[-1]
        conf_len, n_segments = struct.unpack_from("<II", self.manifest, 152)
        table = Reader(self.manifest[160 + conf_len:-8])
        self.start, = table.unpack("<Q")
        self.records, self.segments = [], []
        for k in range(n_segments):
            _, _, size, _, _, sealed, _ = table.unpack("<4Q2I32s")
            self.segments.append((files[1 + 2 * k][:PAGE], sealed))
            self._read_frames(k, files[1 + 2 * k][PAGE:size])
        self._read_rows(Reader(files[0][8:]))

    def _read_frames(self, segment, data):
        while data:
            length, _, flags, raw_len, stored_len = struct.unpack_from("<IHHII", data, 8)
            body = data[FRAME_HEADER:FRAME_HEADER + stored_len]
            if flags & 1:
                raw = ctypes.create_string_buffer(raw_len)
                assert _lz4.LZ4_decompress_safe(body, raw, stored_len, raw_len) == raw_len
                body = raw.raw
            self.records += [r.changed(segment=segment, raft_entry=data[32:48])
                             for r in msglog.decode_records(body)]
            data = data[length:]

    def _read_rows(self, stream):
        self.rows = {}
        while stream.left:
            key_len, value_len = stream.unpack("<II")
            key = stream.take(key_len)
            self.rows[key[0], key[1:]] = stream.take(value_len)[:-8]
        self.leaves = [self.rows[TREE, b"\0" + be64(i // 16)][i % 16 * 32:][:32]
                       for i in range(self.end)]
        self.checkpoint = Note(self.rows[CHECKPOINT, b"checkpoint"])
        self.witnessed = None
        self.permanent = {offset: msglog.decode_records(value)[0]
                          for (table, key), value in self.rows.items() if table == PERMANENT
                          and (offset := int.from_bytes(key, "big")) < self.start}
        self.signers = [Note(value) for (table, key), value in sorted(self.rows.items())
                        if table == CHECKPOINT and key.startswith(b"s")]

    def _frame(self, records, base):
        body = b"".join(r.encode() for r in records)
        length = FRAME_HEADER + len(body) + 7 & ~7
        chained = records[0].raft_entry + struct.pack(
            "<QIIQQQ32s", base, len(records), 0, records[0].lamport, records[-1].lamport,
            records[0].time, msglog.root([r.leaf() for r in records]))
        self.chain = sha256(self.chain, chained)
        flags = 2 * any(r.payload is None for r in records)
        header = struct.pack("<IHHIIQ", length, FRAME_HEADER, flags, len(body), len(body),
                             xxh3(body)) + chained + self.chain
        checksum = struct.pack("<I", xxh3(header) & 0xffffffff)
        return (b"QFR1" + checksum + header + body).ljust(length, b"\0")

    def _index(self, frames, base, end):
        """`frames` lists (offset, position in the file, records)."""
        inboxes = {}
        for i, (_, _, records) in enumerate(frames):
            for r in records:
                if r.n:
                    inboxes.setdefault(r.key, {}).setdefault(i, []).append(r.n)
        data = b"QUIPUIX1" + struct.pack("<IIQQII", 2, self.shard, base, end, len(frames),
                                         len(inboxes))
        data += b"".join(struct.pack("<QII", offset, at, len(records))
                         for offset, at, records in frames)
        data += b"".join(struct.pack("<I", index_tag(r)) for *_, records in frames for r in records)
        for key, by_frame in sorted(inboxes.items()):
            numbers = [n for ns in by_frame.values() for n in ns]
            data += struct.pack("<4QQ", key, numbers[0], numbers[-1],
                                self.previous_segment.get(key, NONE), len(by_frame))
            data += b"".join(struct.pack("<QI", ns[0], i) for i, ns in by_frame.items())
            self.previous_segment[key] = base
        return with_checksum(data)

    def _segment(self, k, records, base, leaves):
        """Returns the manifest entry, and the names and contents of the segment and its index."""
        original, sealed = self.segments[k]
        generation, number = struct.unpack_from("<IQ", original, 36)
        data = with_checksum((original[:48] + struct.pack("<Q", base) + original[56:88] +
                              self.chain + bytes(16) + b"".join(msglog.frontier(leaves[:base]))
                              ).ljust(PAGE - 8, b"\0"))
        frames, end = [], base
        for _, group in itertools.groupby(records, lambda r: r.raft_entry):
            frames.append((end, len(data), list(group)))
            data += self._frame(frames[-1][2], end)
            end += len(frames[-1][2])
        size, index = len(data), self._index(frames, base, end) if sealed else b""
        if sealed:
            data += with_checksum((b"QUIPUSF1" + struct.pack(
                "<4I8Q", 1, PAGE, self.shard, generation, number, base, end, size, size - PAGE,
                len(frames), records[-1].lamport, records[-1].time) + self.chain +
                msglog.root(leaves[:end]) + index[-8:]).ljust(PAGE - 8, b"\0"))
        self.open_segment = (NONE, 0, 0) if sealed else (base, size, size - PAGE)
        self.rows[SEGMENT, be64(base)] = struct.pack("<4Q2I8x", number, end, size, size - PAGE,
                                                     generation, sealed)
        name = f"seg/{base:016x}.{generation}.{end}{'' if sealed else '.open'}"
        return (struct.pack("<4Q2I", base, end, size, len(index), generation, sealed) + self.chain,
                [(f"{name}.seg", data), (f"{name}.idx", index)])

    def _put_log_rows(self):
        for level in range(0, len(self.leaves).bit_length(), 4):
            hashes = msglog.subtrees(level and self.inner_leaves or self.leaves, level)
            for i in range(0, len(hashes), 16):
                self.rows[TREE, bytes([level]) + be64(i // 16)] = (
                    b"".join(hashes[i:i + 16]).ljust(512, b"\0") +
                    struct.pack("<Q", self.records[-1].time))
        self.rows[LOG_START, b"trim"] = struct.pack("<Q", self.start)
        self.rows[CHECKPOINT, b"checkpoint"] = self.checkpoint.encode()
        self.rows[CHECKPOINT, b"head"] = struct.pack(
            "<3Q", len(self.signers), self.checkpoint.number,
            self.witnessed.number if self.witnessed else 0)
        if self.witnessed:
            self.rows[CHECKPOINT, b"witnessed"] = self.witnessed.encode()
        for note in self.signers:
            self.rows[CHECKPOINT, b"s" + be64(note.number)] = note.encode()

    def _row_stream(self, leaves):
        """Returns the stream and the digest of the state."""
        def checksum(table, key):
            return xxh3(bytes([table]) + key + self.rows[table, key])

        digest = sum(checksum(table, key) for table, key in self.rows
                     if table not in (META, PENDING_DELETE, SEGMENT)) & NONE
        old, peaks = self.rows[META, b"meta"], msglog.frontier(leaves)
        old_peaks, = struct.unpack_from("<I", old, 152)
        self.rows[META, b"meta"] = b"".join([
            old[:32], struct.pack("<Q", self.end), old[40:48], struct.pack("<Q", digest),
            old[56:64], struct.pack("<3Q", *self.open_segment), self.chain, msglog.root(leaves),
            struct.pack("<I", len(peaks)), *peaks, old[156 + 32 * old_peaks:]])
        return b"QUIPURS1" + b"".join(
            struct.pack("<IIB", 1 + len(key), len(value) + 8, table) + key + value +
            struct.pack("<Q", checksum(table, key))
            for (table, key), value in sorted(self.rows.items())), digest

    def save(self):
        leaves, base, entries, files = self.true_leaves(), self.start, [], []
        self.chain, self.previous_segment = self.segments[0][0][88:120], {}
        self.rows = {(table, key): value for (table, key), value in self.rows.items()
                     if table != SEGMENT and (table != TREE or key == b"pruned")}
        for k, group in itertools.groupby(self.records, lambda r: r.segment):
            records = list(group)
            entry, pair = self._segment(k, records, base, leaves)
            entries.append(entry)
            files += pair
            base += len(records)
        self._put_log_rows()
        stream, digest = self._row_stream(leaves)
        conf_len, = struct.unpack_from("<I", self.manifest, 152)
        manifest = with_checksum(b"".join([
            self.manifest[:56], struct.pack("<Q", self.end), self.chain, msglog.root(leaves),
            struct.pack("<3Q2I", digest, len(self.rows), len(stream), conf_len, len(entries)),
            self.manifest[160:160 + conf_len], struct.pack("<Q", self.start), *entries]))
        snapshot_id = manifest[:-9:-1].hex()
        self._write_files([(f"manifest-{snapshot_id}.snap", manifest),
                           (f"rows-{snapshot_id}.snap", stream), *files], msglog.root(leaves))

    def _write_files(self, files, root):
        for old in self.entry["files"]:
            (self.directory / old["path"]).unlink()
        for path in self.directory.glob("log/*.log"):      # the restore point
            data = path.read_bytes()[:-32].replace(bytes.fromhex(self.entry["root"]), root)
            path.write_bytes(data + sha256(data))
        self.entry.update(records=self.end, root=root.hex(), files=[])
        for number, (name, data) in enumerate(files, -1):
            if data:
                path = f"{self.shard:04}/{name}"
                (self.directory / path).write_bytes(data)
                self.entry["files"].append({"file": number, "path": path, "bytes": len(data),
                                            "sha256": sha256(data).hex()})
        self.catalog["bytes"] = sum(f["bytes"] for s in self.catalog["shard"] for f in s["files"])
        write_catalog(self.directory, self.catalog)


# ---- Export bundles (docs/reference/audit-files.md)

def _section(log):
    """Returns the offsets of the shard's entry, and its records, notes and hashes."""
    leaves = log.leaves + log.true_leaves()[len(log.leaves):]
    blocks = b"".join(struct.pack("<II", 1, len(data)) + data
                      for data in (r.encode() for r in log.records))
    pages = log.permanent_pages(0, min(log.checkpoint.number, len(log.leaves)))
    notes = b"".join(struct.pack("<I", len(note)) + note for note in (
        log.head(), *(signers.encode() for signers in log.signers), *(pages and [b"", *pages])))
    hashes = b"".join(msglog.root((level and log.inner_leaves or leaves)[end - (1 << level):end])
                      for end in range(1, len(leaves) + 1)
                      for level in range((end & -end).bit_length()))
    return (0, log.start, log.end, len(leaves)), blocks, notes, hashes


def write_bundle(path, logs, cut=b""):
    """`logs` has a Log for each shard, or None to omit the shard."""
    entries, sections = b"", b""
    for log in logs:
        if not log:
            entries += bytes(56)
            continue
        offsets, blocks, notes, hashes = _section(log)
        at = 28 + 56 * len(logs) + len(cut) + len(sections)
        entry = struct.pack("<7Q", *offsets, at, at + len(blocks), at + len(blocks) + len(notes))
        entries += entry
        sections += blocks + notes + hashes + sha256(entry, blocks, notes, hashes)
    cluster = next(filter(None, logs)).checkpoint.origin.split("/")[1]
    path.write_bytes(b"".join([b"QUIPUAB1", bytes.fromhex(cluster), struct.pack("<I", len(logs)),
                               entries, cut, sections]))


def _read_section(data, entry):
    first_leaf, start, _, leaf_end, records_at, notes_at, hashes_at = entry
    assert first_leaf == 0
    log, blocks, notes = Log(), Reader(data[records_at:notes_at]), Reader(data[notes_at:hashes_at])
    log.start, log.records, log.signers = start, [], []
    while blocks.left:
        log.records += msglog.decode_records(blocks.take(blocks.unpack("<II")[1]))
    head = Reader(notes.take(*notes.unpack("<I")))
    _, log.checkpoint, log.witnessed = (note and Note(note) for note in
                                        (head.varbytes(), head.varbytes(), head.varbytes()))
    while notes.left and (note := notes.take(*notes.unpack("<I"))):
        log.signers.append(Note(note))
    log.permanent = {}
    while notes.left:
        page = Reader(notes.take(*notes.unpack("<I")))
        offset, *_, length = page.unpack("<QQIII")
        log.permanent[offset], = msglog.decode_records(page.take(length))
    log.leaves = [data[at:at + 32] for i in range(leaf_end)
                  for at in [hashes_at + 32 * (2 * i - i.bit_count())]]
    return log


def read_bundle(path):
    """Returns the arguments of write_bundle() for a bundle that has all shards and leaves."""
    data = path.read_bytes()
    n, = struct.unpack_from("<I", data, 24)
    entries = [struct.unpack_from("<7Q", data, 28 + 56 * i) for i in range(n)]
    return [_read_section(data, entry) for entry in entries], data[28 + 56 * n:entries[0][4]]


def sign_cut(logs, time_s, log_key):
    """Returns a signed cut of all records of the logs."""
    _, cluster, _, epoch, _ = logs[0].checkpoint.origin.split("/")
    origin = f"quipu/{cluster}/cut/{epoch}"
    lines = "".join(f"{log.end} {msglog.b64(msglog.root(log.true_leaves()))}\n" for log in logs)
    text = f"{origin}\n{len(logs)}\n{msglog.b64(sha256(lines.encode()))}\ntime {time_s}\n"
    return f"{lines}\n{text}\n{log_key.sign(origin, text)}".encode()


def cut_sizes(cut):
    return [int(line.split()[0]) for line in cut.split(b"\n\n")[0].splitlines()]


# ---- Gateways

class LyingGateway(http.server.ThreadingHTTPServer):
    """A proxy that answers the audit requests for one shard from a Log. Use it as a context
    manager. on_request(route) may change the log before each response."""

    PAGE_RECORDS = 24
    shards_down = False     # True: forward only the status, and fail all other requests

    def __init__(self, upstream, shard, log, on_request=lambda route: None):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.upstream, self.shard, self.log, self.on_request = upstream, shard, log, on_request
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.requests = collections.Counter()   # by path

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=[0.005], daemon=True).start()
        return self

    def __exit__(self, *exc):
        self.shutdown()
        self.server_close()

    def handle_error(self, request, client_address):
        """The auditor abandons its prefetches when it finds a forgery."""

    def answer(self, route, query):
        """Returns the body of the response, or the status code of an error."""
        log = self.log
        first, size = query.get("from", 0), query.get("size", 0)
        if route == "head":
            return log.head()
        if route.startswith("signers/"):
            return next((n.encode() for n in log.signers if f"signers/{n.number}" == route), 404)
        if route == "records":
            count = min(query.get("count") or NONE, self.PAGE_RECORDS)
            return 410 if first < log.start else log.page(first, count, size)
        if route == "permanent":
            return b"".join(map(varbytes, log.permanent_pages(first, size)))
        if route == "hashes":
            hashes = msglog.subtrees(log.leaves, query["level"])[first:first + query["count"]]
            return b"".join(hashes).ljust(32 * query["count"], b"\0")
        if route == "consistency":
            return b"".join(msglog.consistency_proof(log.leaves[:size], first) if first else [])
        assert route == "inclusion"
        return b"".join(msglog.inclusion_proof(log.leaves[:size], query["offset"]))


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *args):
        pass

    def _forward(self):
        connection = http.client.HTTPConnection(self.server.upstream)
        try:
            connection.request(self.command, self.path, headers={
                name: self.headers[name] for name in ["Authorization"] if name in self.headers})
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def _respond(self):
        url, gateway = urllib.parse.urlsplit(self.path), self.server
        gateway.requests[url.path] += 1
        if gateway.shards_down:
            return self._forward() if url.path == "/v1/audit/status" else (503, b"{}")
        if gateway.log is None:
            return self._forward()
        if own := re.fullmatch(f"/v1/audit/{gateway.shard}/(.*)", url.path):
            gateway.on_request(own[1])
            answer = gateway.answer(own[1], {name: int(value) for name, value
                                             in urllib.parse.parse_qsl(url.query)})
            return (answer, b"{}") if isinstance(answer, int) else (200, answer)
        status, body = self._forward()
        if status == 200 and url.path in ("/v1/audit/status", "/v1/audit/cut"):
            gateway.on_request("status")
            bounds = json.loads(body)
            bounds["shards"][gateway.shard].update(
                start=gateway.log.start, end=gateway.log.end, signed=gateway.log.checkpoint.number)
            body = json.dumps(bounds).encode()
        return status, body

    def do_GET(self):
        status, body = self._respond()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET
