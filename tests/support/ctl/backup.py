"""Creates, verifies and restores backups with quipuctl."""

import json

from support.programs import quipuctl


def backup(cluster, dest, *args):
    data = [a for node in cluster.running() for a in ("--data", node.data)]
    result = quipuctl("--json", *data, "--to", dest, *args, "backup")
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def verify(dest):
    result = quipuctl("--json", "backup", "verify", dest)
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def files(dest):
    return {p.relative_to(dest): p.read_bytes() for p in dest.rglob("*") if p.is_file()}


def restore(dest, *args):
    result = quipuctl("--json", "--from", dest, *args, "restore")
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)
