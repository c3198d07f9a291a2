"""A key transparency log that an attacker runs, following docs/reference/protocol.md.

It has valid proofs for whatever a test puts into it, and signs with the key that its clients pin.
"""

import base64
import hashlib
import os
import struct
import time
from functools import cache

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from support.api.keyring import b64, pubkey

EMPTY = bytes(32)
KEY = Ed25519PrivateKey.generate()
ORIGIN = f"quipu/{'11' * 16}/keys/1"
RECORDS_MAX = 16


def sha256(*parts):
    return hashlib.sha256(b"".join(parts)).digest()


def _counted(items):
    return bytes([len(items)]) + b"".join(items)


def _split(n):
    return 1 << (n - 1).bit_length() - 1


def _bit(path, i):
    return path[i // 8] >> 7 - i % 8 & 1


@cache
def _root(leaves):
    if len(leaves) < 2:
        return sha256(b"\0", leaves[0]) if leaves else EMPTY
    k = _split(len(leaves))
    return sha256(b"\1", _root(leaves[:k]), _root(leaves[k:]))


def _range_proof(leaves, first, end):
    if len(leaves) <= first or end <= 0:
        return [_root(leaves)]
    if len(leaves) == 1:
        return []
    k = _split(len(leaves))
    return _range_proof(leaves[:k], first, end) + _range_proof(leaves[k:], first - k, end - k)


def _inclusion(leaves, i):
    if len(leaves) == 1:
        return []
    k = _split(len(leaves))
    if i < k:
        return _inclusion(leaves[:k], i) + [_root(leaves[k:])]
    return _inclusion(leaves[k:], i - k) + [_root(leaves[:k])]


def _consistency(leaves, size, whole=True):
    if not 0 < size <= len(leaves):
        return []
    if size == len(leaves):
        return [] if whole else [_root(leaves)]
    k = _split(len(leaves))
    if size <= k:
        return _consistency(leaves[:k], size, whole) + [_root(leaves[k:])]
    return _consistency(leaves[k:], size - k, False) + [_root(leaves[:k])]


def _path(label):
    return sha256(b"quipu/1 map\0", label.encode())


def _summary(history):
    return struct.pack(">I", len(history)) + _root(history)


def _half(histories, depth, bit):
    return {path: history for path, history in histories.items() if _bit(path, depth) == bit}


def _map_root(histories, depth=0):
    if len(histories) > 1:
        return sha256(b"\3", *[_map_root(_half(histories, depth, b), depth + 1) for b in (0, 1)])
    return next((sha256(b"\2", path, _summary(h)) for path, h in histories.items()), EMPTY)


def _map_proof(histories, path):
    siblings = []
    while len(histories) > 1:
        depth = len(siblings)
        siblings.append(_map_root(_half(histories, depth, 1 - _bit(path, depth)), depth + 1))
        histories = _half(histories, depth, _bit(path, depth))
    return _counted(siblings) + _counted([p + _summary(h) for p, h in histories.items()])


def _positions(since, checked, size):
    rising = []
    while 0 < since <= size:
        rising.append(since)
        since += since & -since
    for position in rising + [size >> bits << bits for bits in range(63, -1, -1)]:
        if position > checked:
            yield (checked := position)


class KeyLog:
    """A history is a tuple of records. `lists` maps a value to its device list, in base64url."""

    def __init__(self, original=None):
        self.entries = original.entries if original else ()
        self.maps = list(original.maps) if original else [{}]
        self.lists = dict(original.lists) if original else {}

    def history(self, label):
        return self.maps[-1].get(_path(label), ())

    def rewrite(self, label, history):
        """Appends an entry whose map has any history for the label."""
        self.maps.append(self.maps[-1] | {_path(label): history})
        self.entries += (_path(label) + history[-1] + _map_root(self.maps[-1]),)

    def append(self, label, value, repeat=1):
        record = struct.pack(">Q", int(time.time() * 1000)) + value
        self.rewrite(label, self.history(label) + (record,) * repeat)
        self.entries += self.entries[-1:] * (repeat - 1)
        self.maps += self.maps[-1:] * (repeat - 1)

    def grow(self, n=1):
        for _ in range(n):
            self.append(f"account:{os.urandom(8).hex()}", os.urandom(32))

    def _head(self):
        now = int(time.time())
        text = f"{ORIGIN}\n{len(self.entries)}\n{base64.b64encode(_root(self.entries)).decode()}\n"
        signature = (sha256(ORIGIN.encode(), b"\n\4", pubkey(KEY))[:4] + struct.pack(">Q", now) +
                     KEY.sign(f"cosignature/v1\ntime {now}\n{text}".encode()))
        return f"{text}\n— {ORIGIN} {base64.b64encode(signature).decode()}\n"

    def search(self, label, query):
        """Returns the response to a search, whose other parameters are integers."""
        log, history, path = self.entries, self.history(label), _path(label)
        first = (query["first"] or len(history)) - 1
        records = history[first:first + RECORDS_MAX]
        proof = (_counted(_consistency(log, query["from"])) +
                 _counted(_consistency(log, query["peer"])) + _summary(history) +
                 _counted(_consistency(history, query["versions"])) + _counted(records) +
                 _counted(_range_proof(history, first, first + len(records)) if records else []))
        for size in _positions(query["since"], query["checked"], len(log)):
            proof += (log[size - 1] + _counted(_inclusion(log, size - 1)) +
                      _map_proof(self.maps[size], path) +
                      _counted(_consistency(history, len(self.maps[size].get(path, ())))))
        signed = b"quipu/1 key-log\0" + struct.pack(">QQ", query["nonce"], len(log)) + _root(log)
        return {"head": self._head(), "key": b64(pubkey(KEY)), "shards": 2,
                "signature": b64(KEY.sign(signed)), "proof": b64(proof),
                "lists": [self.lists[r[8:]] for r in records if r[8:] in self.lists]}
