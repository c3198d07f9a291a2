"""The history of events that the clients observed, which is the input of the checkers.

Each workload process appends to its own file, one JSON array per line: [kind, time, fields...].
Times come from the machine's monotonic clock, and KINDS lists the fields. `dev` is
"account/device" with the account in hex, `mid` is a message ID and `n` is an inbox number.
`frm` and `fdev` are the sending account and device, `cls` is the message class, `crc` is the
body's checksum, and `key` is the account under test. Other message fields are named as in
docs/reference/protocol.md.

Message workload:

    send        a message is about to be sent for the first time
    ack         the server acknowledged it
    rejected    the server rejected it permanently
    deliver     a record was delivered on the WebSocket
    page        a record was returned in a sync page
    welcome     a session started
    recv        the device is about to acknowledge a cursor
    closed      the connection closed
    scanned     the device finished reading its entire inbox through one gateway

Account workload:

    asked       an operation was invoked
    answered    it returned; the outcome is "ok", "fail" or "unknown"

Upload workload (`name` is the ID that the server assigned):

    create      an upload is about to be created
    created     the server created it
    offset      the server reported the upload's offset
    completed   that offset equals the size
    failed      the upload cannot be continued
    download    a byte range was read; the outcome is "good", "changed" or an HTTP status
    delete      an object is about to be deleted
    deleted     the server confirmed the deletion

Push workload:

    registered  a device registered its push endpoint
    sent        a message is about to be sent for the first time
    acked       the server acknowledged it
    fetched     a device fetched messages and is about to acknowledge them
    notified    the push service delivered a notification; `status` is the HTTP status that it
                returned to the node, or its failure mode if it returned none
    dropped     the same, but the notification was not delivered
"""

import json
import time
import zlib
from pathlib import Path

KINDS = {
    "send": "dev seq after mid to seen cls crc",
    "ack": "dev seq mid lamport stamp shard offset n dup",
    "rejected": "dev seq mid problem",
    "deliver": "dev n frm fdev seq mid lamport stamp flags cls crc",
    "page": "dev gateway n frm fdev seq mid lamport stamp flags cls crc",
    "welcome": "dev gateway resumed reason cursor n truncated epoch",
    "recv": "dev cursor",
    "closed": "dev code",
    "scanned": "dev gateway first end",
    "asked": "call key op argument",
    "answered": "call outcome value",
    "create": "account digest size",
    "created": "account name digest size",
    "offset": "account name offset",
    "completed": "account name",
    "failed": "account name status problem",
    "download": "account name gateway first end outcome",
    "delete": "account name",
    "deleted": "account name",
    "registered": "dev",
    "sent": "account mid",
    "acked": "account mid",
    "fetched": "dev cursor mids",
    "notified": "dev id badge status",
    "dropped": "dev id badge status",
}
FIELDS = {kind: tuple(names.split()) for kind, names in KINDS.items()}


def crc(body):
    return zlib.crc32(body or b"")


class History:
    """Writes the history file of one process."""

    def __init__(self, path):
        self.file = open(path, "w", buffering=1 << 16)

    def put(self, kind, *fields):
        assert len(fields) == len(FIELDS[kind]), kind
        self.file.write(json.dumps([kind, round(time.monotonic(), 4), *fields],
                                   separators=(",", ":")) + "\n")

    def flush(self):
        self.file.flush()

    def close(self):
        self.file.close()


class Event:
    """One line of a history, with its fields as attributes."""

    __slots__ = ("kind", "t", "__dict__")

    def __init__(self, kind, t, *fields):
        self.kind, self.t = kind, t
        self.__dict__.update(zip(FIELDS[kind], fields))

    def __repr__(self):
        return f"{self.kind}@{self.t} {self.__dict__}"


def read(directory):
    """Yields the events of all history files in a directory, one file after another."""
    for path in sorted(Path(directory).glob("*.history")):
        with open(path) as f:
            for line in f:
                yield Event(*json.loads(line))
