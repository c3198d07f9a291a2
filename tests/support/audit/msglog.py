"""Records, Merkle trees and signed notes, implemented from the documentation alone. The tests use
this module to check and to forge histories, so it must share no code with the programs."""

import base64
import copy
import hashlib
import struct

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

MESSAGE, ERASE, TRIM, REDACT, OPERATOR, SIGNERS = 1, 4, 5, 8, 9, 10
REDACTED, HAS_SOURCE, MOVED, MOVED_REDACTED = 1, 2, 4, 8


def sha256(*parts):
    return hashlib.sha256(b"".join(parts)).digest()


def varint(n):
    out = bytearray()
    while n > 127:
        out.append(n & 127 | 128)
        n >>= 7
    return bytes([*out, n])


def varbytes(data):
    return varint(len(data)) + data


class Reader:
    def __init__(self, data):
        self.data, self.at = data, 0

    @property
    def left(self):
        return len(self.data) - self.at

    def take(self, n):
        assert n <= self.left
        self.at += n
        return self.data[self.at - n:self.at]

    def unpack(self, layout):
        return struct.unpack(layout, self.take(struct.calcsize(layout)))

    def varint(self):
        n = shift = 0
        while (byte := self.take(1)[0]) > 127:
            n |= (byte & 127) << shift
            shift += 7
        return n | byte << shift

    def varbytes(self):
        return self.take(self.varint())


# ---- Records

class Metadata:
    """The fields with which a record or an entry begins."""

    def __init__(self, r):
        self.kind, self.flags, self.cls, self.part = r.take(4)
        self.time, self.lamport = r.varint(), r.varint()
        self.key, self.n, self.sender = *r.unpack("<Q"), r.varint(), *r.unpack("<Q")
        self.device, self.seq, self.after = r.varint(), r.varint(), r.varint()
        self.mid, self.msg_flags, self.ttl = r.take(16), r.varint(), r.varint()
        self.source = [r.varint() for _ in range(3 if self.flags & HAS_SOURCE else 0)]
        self.first = [r.varint() for _ in range(4 if self.flags & MOVED else 0)]
        self.headers = r.varbytes()


class Record(Metadata):
    """A record (docs/reference/disk-format.md)."""

    def __init__(self, reader):
        r = Reader(reader.take(*reader.unpack("<I")))
        super().__init__(r)
        if self.flags & REDACTED:
            self.stored_hash, self.payload = r.take(32), None
        else:
            self.nonce, self.payload = r.take(16), r.varbytes()
        assert not r.left

    def _metadata(self, flags):
        return b"".join([
            bytes([self.kind, flags, self.cls, self.part]), varint(self.time),
            varint(self.lamport), struct.pack("<Q", self.key), varint(self.n),
            struct.pack("<Q", self.sender), *map(varint, (self.device, self.seq, self.after)),
            self.mid, *map(varint, (self.msg_flags, self.ttl, *self.source, *self.first)),
            varbytes(self.headers)])

    def content_hash(self):
        return self.stored_hash if self.flags & REDACTED else sha256(self.nonce, self.payload)

    def encode(self):
        body = self._metadata(self.flags) + (self.stored_hash if self.flags & REDACTED else
                                             self.nonce + varbytes(self.payload))
        return struct.pack("<I", len(body)) + body

    def entry(self):
        visible = self.changed(n=0, msg_flags=0, headers=b"")._metadata(self.flags & ~REDACTED)
        return visible + sha256(self.content_hash(), varint(self.n), varint(self.msg_flags),
                                self.headers)

    def leaf(self):
        return leaf_hash(self.entry())

    def changed(self, **fields):
        other = copy.copy(self)
        vars(other).update(fields)
        return other

    def redacted(self):
        return self.changed(flags=self.flags | REDACTED, stored_hash=self.content_hash(),
                            payload=None)


def decode_records(data):
    """Also resolves the references that the body of a frame can have."""
    reader, records = Reader(data), []
    while reader.left:
        if data[len(data) - reader.left + 3] & 0x80:
            position, key = reader.unpack("<IQ")
            full = Record(Reader(data[position - 2 ** 31:]))
            records.append(full.changed(key=key, n=reader.varint(), msg_flags=reader.varint(),
                                        lamport=full.lamport + reader.varint()))
            if full.first:
                shard, offset, lamport, time = full.first
                records[-1].first = [shard, offset + reader.varint(), lamport + reader.varint(),
                                     time]
        else:
            records.append(Record(reader))
    return records


# ---- Merkle trees (RFC 6962, section 2.1), as functions of a list of leaf hashes

def leaf_hash(entry):
    return sha256(b"\0", entry)


def node_hash(left, right):
    return sha256(b"\1", left, right)


def _split(n):
    return 1 << (n - 1).bit_length() - 1


def root(leaves):
    if len(leaves) < 2:
        return leaves[0] if leaves else sha256()
    k = _split(len(leaves))
    return node_hash(root(leaves[:k]), root(leaves[k:]))


def subtrees(leaves, level):
    """Returns the roots of the complete subtrees of 2^level leaves."""
    return [root(leaves[i << level:i + 1 << level]) for i in range(len(leaves) >> level)]


def frontier(leaves):
    if not leaves:
        return []
    k = 1 << len(leaves).bit_length() - 1
    return [root(leaves[:k]), *frontier(leaves[k:])]


def inclusion_proof(leaves, index):
    if len(leaves) == 1:
        return []
    k = _split(len(leaves))
    if index < k:
        return [*inclusion_proof(leaves[:k], index), root(leaves[k:])]
    return [*inclusion_proof(leaves[k:], index - k), root(leaves[:k])]


def consistency_proof(leaves, old_size, complete=True):
    if old_size == len(leaves):
        return [] if complete else [root(leaves)]
    k = _split(len(leaves))
    if old_size <= k:
        return [*consistency_proof(leaves[:k], old_size, complete), root(leaves[k:])]
    return [*consistency_proof(leaves[k:], old_size - k, False), root(leaves[:k])]


def range_proof(leaves, first, end):
    """Returns the roots of the largest subtrees outside [first, end), from left to right."""
    if end <= 0 or first >= len(leaves):
        return [root(leaves)]
    if first <= 0 and end >= len(leaves):
        return []
    k = _split(len(leaves))
    return range_proof(leaves[:k], first, end) + range_proof(leaves[k:], first - k, end - k)


# ---- Verifying proofs

def split_hashes(data):
    assert len(data) % 32 == 0
    return [data[i:i + 32] for i in range(0, len(data), 32)]


def root_from_inclusion(leaf, index, size, proof):
    if size == 1:
        assert not proof
        return leaf
    k = _split(size)
    if index < k:
        return node_hash(root_from_inclusion(leaf, index, k, proof[:-1]), proof[-1])
    return node_hash(proof[-1], root_from_inclusion(leaf, index - k, size - k, proof[:-1]))


def is_consistent(old_size, old_root, size, root, proof):
    def roots(m, n, proof, is_old_tree):
        if m == n:
            subtree, = proof + [old_root] * is_old_tree
            return subtree, subtree
        k = _split(n)
        if m <= k:
            old, new = roots(m, k, proof[:-1], is_old_tree)
            return old, node_hash(new, proof[-1])
        old, new = roots(m - k, n - k, proof[:-1], False)
        return node_hash(proof[-1], old), node_hash(proof[-1], new)
    try:
        return roots(old_size, size, proof, True) == (old_root, root) if old_size else not proof
    except (ValueError, IndexError):
        return False


def root_from_range(leaves, first, size, proof):
    """Returns the root, given consecutive leaves and the range proof of a page."""
    proof = iter(proof)

    def subtree(low, high):
        if high <= first or low >= first + len(leaves):
            return next(proof)
        if high - low == 1:
            return leaves[low - first]
        middle = low + _split(high - low)
        return node_hash(subtree(low, middle), subtree(middle, high))
    root = subtree(0, size)
    assert next(proof, None) is None
    return root


# ---- Signed notes (c2sp.org/signed-note and tlog-cosignature)

def b64(data):
    return base64.b64encode(data).decode()


def _cosigned_message(text, time_s):
    return f"cosignature/v1\ntime {time_s}\n{text}".encode()


class Key:
    def __init__(self, seed):
        self.private = Ed25519PrivateKey.from_private_bytes(seed)
        self.public = self.private.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)

    def _id(self, name, key_type):
        return sha256(name.encode(), b"\n", bytes([key_type]), self.public)[:4]

    def witness_key(self, name):
        """Returns the verifier key of this key's cosignatures."""
        return f"{name}+{self._id(name, 4).hex()}+{b64(bytes([4]) + self.public)}"

    def sign(self, name, text):
        return f"— {name} {b64(self._id(name, 1) + self.private.sign(text.encode()))}\n"

    def cosign(self, name, text, time_s):
        signature = self.private.sign(_cosigned_message(text, time_s))
        return f"— {name} {b64(self._id(name, 4) + struct.pack('>Q', time_s) + signature)}\n"


def load_key(path):
    return Key(base64.urlsafe_b64decode(path.read_text().strip() + "="))


class Note:
    """A checkpoint or a signer set."""

    def __init__(self, data):
        text, signatures = data.decode().split("\n\n")
        self.lines = text.split("\n")
        self.signatures = signatures.splitlines(keepends=True)

    @property
    def text(self):
        return "".join(line + "\n" for line in self.lines)

    @property
    def number(self):
        """The size of a checkpoint, or the version of a signer set."""
        return int(self.lines[1])

    size = number

    @property
    def origin(self):
        return self.lines[0]

    @property
    def root(self):
        return base64.b64decode(self.lines[2])

    def is_signed_by(self, verifier_key):
        name, key_id, key = verifier_key.split("+", 2)
        key = base64.b64decode(key)
        for _, signer, signature in map(str.split, self.signatures):
            signature = base64.b64decode(signature)
            if (signer, signature[:4].hex()) != (name, key_id):
                continue
            try:
                Ed25519PublicKey.from_public_bytes(key[1:]).verify(
                    signature[-64:], self.text.encode() if key[0] == 1 else
                    _cosigned_message(self.text, int.from_bytes(signature[4:12], "big")))
                return True
            except InvalidSignature:
                pass
        return False

    def for_tree(self, leaves):
        """Returns this checkpoint for another tree, with the now invalid signatures."""
        other = copy.deepcopy(self)
        other.lines[1:3] = [str(len(leaves)), b64(root(leaves))]
        return other

    def encode(self):
        return (self.text + "\n" + "".join(self.signatures)).encode()
