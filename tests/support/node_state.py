"""Inspects a node's files, feature level and operator records."""

import json
import subprocess
from contextlib import closing

from support.server import Admin
from support.testenv import BUILD, WAIT_S
from support.waiting import retry_if_file_vanishes, until


def level(node):
    return node.admin("feature")["level"]


def contents(node):
    return {p: p.read_bytes() for p in node.data.rglob("*")
            if p.is_file() and p.name != "lock"}    # the lock file contains the PID


def segments(node):
    return sorted((node.data / "shards").glob("*/seg/*.seg"))


@retry_if_file_vanishes
def on_disk(node, body):
    return any(body in path.read_bytes() for path in segments(node))


@retry_if_file_vanishes
def files_containing(node, body):
    return [path for path, data in contents(node).items() if body in data]


def stored_files(node):
    """Returns the names of the staged files and of the finished objects."""
    media_dir = node.data / "media"
    return ({f.name for f in (media_dir / "staging").iterdir()},
            {f.name for f in (media_dir / "objects").glob("*/*")})


def actions(node):
    """Returns the payloads of the operator records in the node's segment files."""
    with closing(Admin(node.data)) as admin:
        applied = sum(shard["records"] for shard in admin("retention")["shards"])
    records = []

    def all_written():
        files = sorted((node.data / "shards").glob("*/seg/*.seg"))
        dump = subprocess.run([BUILD / "quipu-dump", "--json", "--payload", *files],
                              capture_output=True, timeout=WAIT_S).stdout
        records[:] = [item for item in map(json.loads, dump.splitlines())
                      if "stamp" in item and "kind" in item]
        return len(records) >= applied

    until(all_written, "the applied records to reach their segments")
    return [json.loads(bytes.fromhex(r["payload"])) for r in records if r["kind"] == "operator"]
