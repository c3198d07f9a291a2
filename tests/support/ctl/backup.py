"""Creates, verifies and restores backups with quipuctl."""

import json
import socketserver
import threading
import time
from contextlib import contextmanager

from support.programs import CTL, quipuctl
from support.server import Admin, Process
from support.testenv import WAIT_S
from support.waiting import until


def backup(cluster, dest, *args):
    data = [a for node in cluster.running() for a in ("--data", node.data)]
    result = quipuctl("--json", *data, "--to", dest, *args, "backup")
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def verify(dest, *args):
    result = quipuctl("--json", "backup", "verify", dest, *args)
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def files(dest):
    return {p.relative_to(dest): p.read_bytes() for p in dest.rglob("*") if p.is_file()}


def restore(dest, *args):
    result = quipuctl("--json", "--from", dest, *args, "restore")
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def catalog(dest):
    return json.loads((dest / "backup.json").read_text())


def config(path, settings):
    """Writes a list of --set values as a configuration file."""
    sections = {}
    for setting in settings:
        name, value = setting.split("=", 1)
        section, key = name.split(".", 1)
        sections.setdefault(section, []).append(f"{key} = {value}")
    path.write_text("".join(f"[{s}]\n" + "\n".join(rows) + "\n"
                            for s, rows in sections.items()))
    return path


def settings_of(node):
    args = list(map(str, node.args))
    return [args[i + 1] for i, a in enumerate(args) if a == "--set"] + \
        [f"node.data={node.data}"]


@contextmanager
def following(nodes, dest, *args, wait=True, wrap=()):
    """Runs a continuous backup, and yields its Process, with `wait` once the backup is complete."""
    data = [a for node in nodes for a in ("--data", node.data)]
    process = Process([*data, "backup", "--follow", "--to", dest, "--interval", "1s", *args],
                      wrap, program=CTL)
    try:
        if wait:
            wait_backed_up(nodes)
        yield process
    except BaseException:
        print(process.log)
        raise
    finally:
        process.kill()


def wait_backed_up(nodes):
    """Waits until the continuous backup includes everything that has been acknowledged."""
    # The metric is rounded to seconds, and may be up to one second too late.
    now = time.time()
    until(lambda: any(node.up and node.admin("stats")["stats"]["backup_complete_seconds"] > now + 1
                      for node in nodes), "a later restore point", 3 * WAIT_S)


@contextmanager
def admin_relay(path, node, handle):
    """Serves an admin socket at `path`. handle(request, forward) returns each response, and
    forward() returns that of the node."""
    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            with Admin(node.data) as admin:
                for line in self.rfile:
                    response = handle(json.loads(line), lambda: admin.raw(line.rstrip()))
                    self.wfile.write(json.dumps(response).encode() + b"\n")

    with socketserver.ThreadingUnixStreamServer(str(path), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        try:
            yield
        finally:
            server.shutdown()
