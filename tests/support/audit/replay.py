"""Runs `quipu-audit replay` and `export` as an auditor."""

import base64
import json
import subprocess
import threading

from support.programs import json_lines, run_program
from support.testenv import BUILD, WAIT_S
from support.waiting import until

FAILED, USAGE, UNAVAILABLE, RESTORED, INCOMPLETE, INTERRUPTED, BROKEN_PIPE = 1, 2, 3, 4, 5, 130, 141


def bodies(records):
    return [base64.b64decode(r["payload"]) for r in records if r["kind"] == "message"]


class Auditor:
    def __init__(self, nodes, directory):
        self.nodes, self.directory = nodes, directory
        self.trust, self.credential = directory / "trust", directory / "credential"
        # Keep each node's port across restarts.
        for node in nodes:
            node.args[node.args.index("127.0.0.1:0")] = node.address
        self.server = [*(f"--server=http://{node.address}" for node in nodes),
                       "--credential", self.credential]
        self.enroll()
        until(lambda: subprocess.run(
            [BUILD / "quipuctl", "--data", nodes[0].data, "audit", "trust"],
            capture_output=True).returncode == 0, "the first checkpoints")
        self.trust.write_text(nodes[0].admin("audit-trust")["trust"])

    def enroll(self):
        self.credential.write_text("%s:%s\n" % self.nodes[0].auditor())

    def command(self, *args, source=None):
        return ["replay", "--trust", self.trust, *(source or self.server), *args]

    def run(self, *args, source=None, status=0):
        return run_program("quipu-audit", *self.command(*args, source=source), status=status)

    def replay(self, *args, source=None):
        records = json_lines(self.run("--format=jsonl", "--payload", *args, source=source).stdout)
        # A backup may or may not have a checkpoint for the record of its own creation.
        is_backup = source and source[0] == "--backup"
        return [r for r in records if not (is_backup and r.get("detail", "").startswith("backup"))]

    def export(self, path, *args, source=None, status=0):
        run_program("quipu-audit", "export", "--trust", self.trust, *(source or self.server), *args,
                    path,
                    status=status)
        return ["--bundle", path]

    def back_up(self, path):
        run_program("quipuctl", *(f"--data={node.data}" for node in self.nodes), "--to", path,
                    "backup")
        return ["--backup", path]


class Follower:
    """A `replay --follow` process."""

    def __init__(self, auditor, *args):
        command = auditor.command("--follow", "--format=jsonl", "--payload", *args)
        self.process = subprocess.Popen([BUILD / "quipu-audit", *command], text=True,
                                        stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.records = []
        self.thread = threading.Thread(
            target=lambda: [self.records.append(json.loads(line)) for line in self.process.stdout])
        self.thread.start()

    def wait_for(self, body):
        until(lambda: body in bodies(self.records[:]) or self.process.poll() is not None, body)
        assert self.process.poll() is None, self.process.stderr.read()

    def end(self, status):
        self.process.wait(WAIT_S)
        self.thread.join()
        errors = self.process.stderr.read()
        assert self.process.returncode == status, errors
        return errors

    def __enter__(self):
        return self

    def __exit__(self, *exc):
        self.process.kill()
        self.process.wait()
        self.thread.join()


def write_trust_file(node, path):
    until(lambda: subprocess.run([BUILD / "quipuctl", "--data", node.data, "audit", "trust"],
                                 capture_output=True).returncode == 0, "the first checkpoints")
    path.write_text(node.admin("audit-trust")["trust"])
