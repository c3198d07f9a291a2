"""A client of the audit API and an outside witness, written from docs/reference/audit-api.md and
the C2SP specifications. They share no code with the server."""

import asyncio
import base64
import hashlib
import http.client
import http.server
import json
import os
import struct
import threading
import time
from contextlib import closing
from types import SimpleNamespace

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from . import msglog
from .keyring import pubkey
from .testenv import WAIT_S
from .waiting import until


def b64(data):
    return base64.b64encode(data).decode()


def authorization(credential):
    """Returns the header value for an access token, or for an auditor's (name, secret)."""
    if isinstance(credential, str):
        return f"Bearer {credential}"
    return "Basic " + b64(":".join(credential).encode())


def request(node, path, credential=None, method="GET", body=None, headers={}):
    """Returns the response, with its content in `body`."""
    headers = dict(headers)
    if credential:
        headers["Authorization"] = authorization(credential)
    if body is not None:
        headers["Content-Type"] = "application/json"
    with closing(http.client.HTTPConnection(node.address, timeout=WAIT_S)) as connection:
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        response.body = response.read()
        return response


def fetch(node, path, credential=None, **options):
    """Returns the content of a response that must be successful."""
    response = request(node, path, credential, **options)
    assert response.status == 200, (path, response.status, response.body)
    return response.body


def send_messages(node, sender, recipient, count, size=16):
    """Returns the acknowledgements of `count` new messages."""
    async def send():
        await sender.connect(node.address)
        acks = [await sender.send(recipient, os.urandom(size)) for _ in range(count)]
        await sender.close()
        return acks
    return asyncio.run(send())


def wait_signed(node, field="signed"):
    """Waits until `field` of `quipuctl audit status` covers every shard. Returns the shards."""
    def covered():
        shards = node.admin("audit-status")["shards"]
        return all(s["available"] and s.get(field) == s["end"] for s in shards) and shards
    return until(covered, f"all records to be {field}")


# ---- RFC 6962 ------------------------------------------------------------------------

def leaf_hash(entry):
    return hashlib.sha256(b"\0" + entry).digest()


def node_hash(left, right):
    return hashlib.sha256(b"\1" + left + right).digest()


def split_point(size):
    return 1 << (size - 1).bit_length() - 1


def tree_root(leaves):
    if len(leaves) < 2:
        return leaves[0] if leaves else hashlib.sha256().digest()
    k = split_point(len(leaves))
    return node_hash(tree_root(leaves[:k]), tree_root(leaves[k:]))


def split_hashes(data):
    assert len(data) % 32 == 0
    return [data[i:i + 32] for i in range(0, len(data), 32)]


def root_from_inclusion(leaf, index, size, proof):
    if size == 1:
        assert not proof
        return leaf
    k = split_point(size)
    if index < k:
        return node_hash(root_from_inclusion(leaf, index, k, proof[:-1]), proof[-1])
    return node_hash(proof[-1], root_from_inclusion(leaf, index - k, size - k, proof[:-1]))


def is_consistent(old_size, old_root, size, root, proof):
    def roots(m, n, proof, is_old_tree):
        if m == n:
            subtree, = proof + [old_root] * is_old_tree
            return subtree, subtree
        k = split_point(n)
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
        middle = low + split_point(high - low)
        return node_hash(subtree(low, middle), subtree(middle, high))
    root = subtree(0, size)
    assert next(proof, None) is None
    return root


# ---- entries and pages ---------------------------------------------------------------

def parse_page(data):
    """Returns (offset of the first record, entries, range proof)."""
    r = msglog.Reader(data)
    first, _, count, n_proof, length = struct.unpack("<QQIII", r.take(28))
    records = msglog.Reader(r.take(length))
    entries = [msglog.Record(records).entry() for _ in range(count)]
    proof = split_hashes(r.take(32 * n_proof))
    assert not r.left
    return first, entries, proof


# ---- notes ---------------------------------------------------------------------------

def cosigned_message(text, timestamp):
    return f"cosignature/v1\ntime {int.from_bytes(timestamp, 'big')}\n{text}".encode()


class Checkpoint:
    def __init__(self, data):
        self.data = data
        text, signatures = data.decode().split("\n\n")
        self.text = text + "\n"
        self.origin, size, root = text.split("\n")
        self.size, self.root = int(size), base64.b64decode(root)
        self.signatures = [line.split(" ")[1:] for line in signatures.splitlines()]

    def is_signed_by(self, verifier_key):
        name, key_id, key = verifier_key.split("+", 2)
        key = base64.b64decode(key)
        for signer, signature in self.signatures:
            signature = base64.b64decode(signature)
            if (signer, signature[:4].hex()) != (name, key_id):
                continue
            try:
                Ed25519PublicKey.from_public_bytes(key[1:]).verify(
                    signature[-64:], self.text.encode() if key[0] == 1 else
                    cosigned_message(self.text, signature[4:12]))
                return True
            except InvalidSignature:
                pass
        return False


def latest_checkpoint(node, shard=0):
    return Checkpoint(fetch(node, f"/v1/audit/{shard}/checkpoint"))


def witnessed_checkpoint(node, shard=0):
    r = msglog.Reader(fetch(node, f"/v1/audit/{shard}/head"))
    _, _, witnessed = r.varbytes(), r.varbytes(), r.varbytes()
    return Checkpoint(witnessed) if witnessed else None


def verify_proof(data):
    """Verifies the inclusion in a proof file. Returns (metadata, offset, checkpoint)."""
    head, checkpoint = data.split(b"\n\n", 1)
    header, extra, index, *proof = head.decode().split("\n")
    assert header == "c2sp.org/tlog-proof@v1"
    entry, index = base64.b64decode(extra.removeprefix("extra ")), int(index.removeprefix("index "))
    checkpoint = Checkpoint(checkpoint)
    assert root_from_inclusion(leaf_hash(entry), index, checkpoint.size,
                               [base64.b64decode(line) for line in proof]) == checkpoint.root
    return msglog.Metadata(msglog.Reader(entry)), index, checkpoint


def cosignature_key(name, private_key):
    """Returns the verifier key of a witness."""
    key = b"\4" + pubkey(private_key)
    key_id = hashlib.sha256(name.encode() + b"\n" + key).hexdigest()[:8]
    return f"{name}+{key_id}+{b64(key)}"


class Witness:
    """A witness (c2sp.org/tlog-witness) for the origins in `log_keys`.

    `statuses` lists its responses. Setting `fault` to an HTTP status makes it fail.
    """

    def __init__(self, name):
        self.name, self.private_key = name, Ed25519PrivateKey.generate()
        self.key = cosignature_key(name, self.private_key)
        self.log_keys, self.trees, self.statuses, self.fault = {}, {}, [], None
        witness = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                assert self.path == "/add-checkpoint"
                status, text = witness.add_checkpoint(body)
                witness.statuses.append(status)
                self.send_response(status)
                self.send_header("Content-Length", len(text.encode()))
                self.end_headers()
                self.wfile.write(text.encode())

            def log_message(self, *args):
                pass

        self.server = http.server.HTTPServer(("127.0.0.1", 0), Handler)
        self.setting = f"{self.key} http://127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, args=(0.05,), daemon=True).start()

    def register(self, node):
        self.log_keys = {s["origin"]: s["log_key"] for s in node.admin("audit-keys")["shards"]}

    def add_checkpoint(self, body):
        head, checkpoint = body.split(b"\n\n", 1)
        old, *proof = head.decode().split("\n")
        new = Checkpoint(checkpoint)
        size, root = self.trees.get(new.origin, (0, None))
        if self.fault or new.origin not in self.log_keys:
            return self.fault or 404, ""
        if not new.is_signed_by(self.log_keys[new.origin]):
            return 403, ""
        if old != f"old {size}":
            return 409, f"{size}\n"
        if not is_consistent(size, root, new.size, new.root, [base64.b64decode(p) for p in proof]):
            return 422, ""
        self.trees[new.origin] = new.size, new.root
        timestamp = int(time.time()).to_bytes(8, "big")
        signature = self.private_key.sign(cosigned_message(new.text, timestamp))
        key_id = bytes.fromhex(self.key.split("+")[1])
        return 200, f"— {self.name} {b64(key_id + timestamp + signature)}\n"

    def close(self):
        self.server.shutdown()
        self.server.server_close()
