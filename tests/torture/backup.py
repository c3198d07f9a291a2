"""A continuous backup that follows the cluster throughout a run, and trial restores of it.

Each trial restores the latest restore point into a single node and starts it. The node must finish
the slot moves that the point has interrupted, and serve every account. Each inbox must include all
messages that were acknowledged before the point.
"""

import json
import math
import shutil
import subprocess
import threading
import time
import traceback

from support.server import Node
from support.waiting import until


class Backup(threading.Thread):
    PAUSE_S = 5.0       # between two trials, in addition to twice the duration of the last one
    TIMEOUT_S = 180.0

    def __init__(self, run):
        super().__init__(daemon=True)
        self.torture = run
        self.location, self.scratch = run.work_dir / "backup", run.work_dir / "trial"
        self.log_path = run.directory / "backup.log"
        self.trials = []    # (monotonic time of the point, {account: its last inbox number})
        self.stats = dict.fromkeys(["restores", "partial", "with_moves"], 0)
        self.stopped = threading.Event()
        sockets = [arg for node in run.nodes for arg in ("--data", node.data)]
        with open(self.log_path, "w") as log:
            self.process = subprocess.Popen(
                [run.ctl, *sockets, "backup", "--follow", "--to", self.location, "--interval", "1s",
                 "--snapshot-interval", "90s"],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
        if not run.wait_until(self._catalog, self.TIMEOUT_S):
            raise RuntimeError(f"no first backup; see {self.log_path}")
        self.start()

    def _catalog(self):
        path = self.location / "backup.json"
        return path.read_bytes() if path.exists() else None

    def _restore(self):
        """Returns the command's result, or None if new snapshots have replaced those it read."""
        catalog = self._catalog()
        shutil.rmtree(self.scratch, ignore_errors=True)
        (self.scratch / "bucket").mkdir(parents=True)
        result = subprocess.run([self.torture.ctl, "--json", "restore", "--from", self.location,
                                 "--config", self._write_config()], capture_output=True, text=True,
                                timeout=self.TIMEOUT_S, check=False)
        if result.returncode and self._catalog() != catalog:
            return None
        assert result.returncode == 0, result.stdout + result.stderr
        return json.loads(result.stdout)

    def _write_config(self):
        path = self.scratch / "quipud.conf"
        path.write_text(f"[node]\ncluster = torture\ndata = {self.scratch}/data\nloops = 1\n"
                        "[journal]\nfile_size = 2MiB\n[retain]\nenabled = no\n"
                        f"[tier]\nlocation = {self.scratch}/bucket\n"
                        f"[transparency]\nkey = {self.torture.work_dir}/log.key\n")
        return path

    def _read_inbox_ends(self):
        node = Node(self.scratch / "data", args=["--config", self.scratch / "quipud.conf"])
        node.program = self.torture.quipud

        def is_moving():
            return any(move["phase"] not in ("done", "cancelled")
                       for move in node.admin("slots")["moves"])

        try:
            node.start()
            self.stats["with_moves"] += is_moving()
            until(lambda: not is_moving(), "the end of the slot moves", self.TIMEOUT_S)
            return {account: node.admin("account", account=account)["end"]
                    for account in self.torture.accounts}
        finally:
            node.finish()

    def _trial(self):
        """Returns the monotonic time of the restored point, or None."""
        restored = self._restore()
        if not restored:
            return None
        complete = restored["complete_ms"] / 1000 - time.time() + time.monotonic()
        self.trials.append((complete, self._read_inbox_ends()))
        self.stats["restores"] += 1
        self.stats["partial"] += bool(restored["partial_ms"])
        return complete

    def _fail(self, text):
        self.torture.report_violation("backup", text)
        self.stopped.set()

    def run(self):
        duration_s = 0.0
        while not self.stopped.wait(self.PAUSE_S + 2 * duration_s):
            began = time.monotonic()
            try:
                self._trial()
            except Exception:
                self._fail(f"a trial restore has failed:\n{traceback.format_exc()}")
            duration_s = time.monotonic() - began

    def poll(self):
        if self.process and self.process.poll() is not None:
            self._fail(f"exited with status {self.process.returncode}: "
                       + self.log_path.read_text(errors="replace")[-400:])
            self.process = None

    def finish(self):
        """Checks that the backup catches up with a cluster that has no more faults or writes."""
        failed, now = self.stopped.is_set(), time.monotonic()
        self.stopped.set()
        self.join()
        if not failed and not self.torture.wait_until(lambda: (self._trial() or 0) > now,
                                                      self.TIMEOUT_S):
            self._fail(f"it has not caught up; see {self.log_path}")
        self.kill()

    def kill(self):
        self.stopped.set()
        if self.process:
            self.process.kill()
            self.process.wait(60)
        self.process = None

    def check_trials(self, message_checker):
        def is_missing(mid, ends):
            to = message_checker.sends[mid][0].to
            return ends[to] < message_checker.number_of[to].get((mid, 0), math.inf)

        for complete, ends in self.trials:
            lost = [mid for mid, ack in message_checker.acks.items()
                    if ack.t < complete and is_missing(mid, ends)]
            if lost:
                self._fail(f"the point at {complete - self.torture.began:.1f} s lacks {len(lost)} "
                           f"acked messages: {lost[:5]}")
