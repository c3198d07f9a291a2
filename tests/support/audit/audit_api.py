"""A client of the audit API and an outside witness, written from docs/reference/audit-api.md and
the C2SP specifications. They share no code with the server."""

import asyncio
import base64
import http.server
import os
import threading
import time

from support.api import http_client
from support.audit import msglog
from support.audit.msglog import Key, Note, b64
from support.waiting import until


def authorization(credential):
    """Returns the header value for an access token, or for an auditor's (name, secret)."""
    if isinstance(credential, str):
        return f"Bearer {credential}"
    return "Basic " + b64(":".join(credential).encode())


def request(node, path, credential=None, method="GET", body=None, headers={}):
    if credential:
        headers = {**headers, "Authorization": authorization(credential)}
    return http_client.call(node.address, method, path, body, **headers)


def fetch(node, path, credential=None, **options):
    """Returns the content of a response that must be successful."""
    response = request(node, path, credential, **options)
    assert response.status == 200, (path, response.status, response.content)
    return response.content


def send_messages(node, sender, recipient, count, size=16, **fields):
    """Returns the acknowledgements of `count` new messages."""
    async def send():
        await sender.connect(node.address)
        acks = [await sender.send(recipient, os.urandom(size), **fields) for _ in range(count)]
        await sender.close()
        return acks
    return asyncio.run(send())


def wait_signed(node, field="signed"):
    """Waits until `field` of `quipuctl audit status` covers every shard. Returns the shards."""
    def covered():
        shards = node.admin("audit-status")["shards"]
        return all(s["available"] and s.get(field) == s["end"] for s in shards) and shards
    return until(covered, f"all records to be {field}")


def parse_page(data):
    """Returns (offset of the first record, entries, range proof)."""
    r = msglog.Reader(data)
    first, _, count, n_proof, length = r.unpack("<QQIII")
    records = msglog.Reader(r.take(length))
    entries = [msglog.Record(records).entry() for _ in range(count)]
    proof = msglog.split_hashes(r.take(32 * n_proof))
    assert not r.left
    return first, entries, proof


def latest_checkpoint(node, shard=0):
    return Note(fetch(node, f"/v1/audit/{shard}/checkpoint"))


def witnessed_checkpoint(node, shard=0):
    r = msglog.Reader(fetch(node, f"/v1/audit/{shard}/head"))
    _, _, witnessed = r.varbytes(), r.varbytes(), r.varbytes()
    return Note(witnessed) if witnessed else None


def verify_proof(data):
    """Verifies the inclusion in a proof file. Returns (metadata, offset, checkpoint)."""
    head, checkpoint = data.split(b"\n\n", 1)
    header, extra, index, *proof = head.decode().split("\n")
    assert header == "c2sp.org/tlog-proof@v1"
    entry, index = base64.b64decode(extra.removeprefix("extra ")), int(index.removeprefix("index "))
    checkpoint = Note(checkpoint)
    assert msglog.root_from_inclusion(msglog.leaf_hash(entry), index, checkpoint.size,
                                      [base64.b64decode(h) for h in proof]) == checkpoint.root
    return msglog.Metadata(msglog.Reader(entry)), index, checkpoint


class Witness:
    """A witness (c2sp.org/tlog-witness) for the origins in `log_keys`.

    `statuses` lists its responses about the message log. An HTTP status in `fault` makes it fail.
    It hangs while the event `awake` is clear.
    """

    def __init__(self, name):
        self.name, self.private_key = name, Key(os.urandom(32))
        self.key = self.private_key.witness_key(name)
        self.log_keys, self.trees, self.statuses, self.fault = {}, {}, [], None
        self.awake = threading.Event()
        self.awake.set()
        witness = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                assert self.path == "/add-checkpoint"
                witness.awake.wait()
                status, text = witness.add_checkpoint(body)
                if b"/keys/" not in body:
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
        keys = node.admin("audit-keys")
        self.log_keys = {s["origin"]: s["log_key"] for s in (*keys["shards"], keys["key_log"])}

    def add_checkpoint(self, body):
        head, checkpoint = body.split(b"\n\n", 1)
        old, *proof = head.decode().split("\n")
        new = Note(checkpoint)
        size, root = self.trees.get(new.origin, (0, None))
        if self.fault or new.origin not in self.log_keys:
            return self.fault or 404, ""
        if not new.is_signed_by(self.log_keys[new.origin]):
            return 403, ""
        if old != f"old {size}":
            return 409, f"{size}\n"
        if not msglog.is_consistent(size, root, new.size, new.root,
                                    [base64.b64decode(p) for p in proof]):
            return 422, ""
        self.trees[new.origin] = new.size, new.root
        return 200, self.private_key.cosign(self.name, new.text, int(time.time()))

    def close(self):
        self.awake.set()
        self.server.shutdown()
        self.server.server_close()
