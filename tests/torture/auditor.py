"""An auditor that follows the cluster throughout a run, with the trust file from its start.

One `quipu-audit replay --follow` runs the whole time, and `quipu-audit verify` runs repeatedly
with one state file. During a fault, verify may be unable to check. Any other failure is an alarm.
"""

import json
import signal
import subprocess
import time

from support.server import AdminError
from torture.node import NoResponse

VERIFIED, UNCHECKED, INTERRUPTED = 0, 3, 130    # exit statuses of quipu-audit


class Auditor:
    PAUSE_S = 2.0       # between two runs of verify
    TIMEOUT_S = 15      # after which a run of verify gives up on an unavailable shard
    FINISH_S = 120.0

    def __init__(self, run):
        self.run = run
        self.stats = dict.fromkeys(
            ["verified", "unchecked", "alarms", "replayed", "signer_changes"], 0)
        self.records_path = run.directory / "audit-replay.jsonl"
        self.result_path = run.directory / "audit-verify.json"
        self.log_path = run.directory / "audit.log"
        self.verify, self.verify_due, self.last_status = None, 0.0, None
        if not run.wait_until(self._enroll, 60):
            raise RuntimeError(f"cannot enroll the auditor: {self.error}")
        self.replay = self._start(self.records_path, "replay", "--follow", "--format", "jsonl",
                                  "--timeout", 600)

    def _enroll(self):
        node, directory = self.run.nodes[0], self.run.directory
        try:
            (directory / "audit.trust").write_text(node.admin("audit-trust", timeout=20)["trust"])
            # A new name each time, because an attempt with an unknown outcome may have succeeded.
            grant = node.admin("auditor-grant", timeout=20, name=f"torture-{time.monotonic_ns()}",
                               seconds=3650 * 86400)
        except (AdminError, NoResponse) as e:
            self.error = e
            return False
        (directory / "audit.credential").write_text(f"{grant['name']}:{grant['secret']}\n")
        return True

    def _start(self, output, *args):
        run = self.run
        command = [run.audit, *args, "--trust", run.directory / "audit.trust", "--credential",
                   run.directory / "audit.credential", "--ca", run.work_dir / "ca.crt"]
        # Each process starts with another gateway.
        first = sum(self.stats.values()) % len(run.nodes)
        for node in run.nodes[first:] + run.nodes[:first]:
            command += ["--server", f"https://{node.gateway}"]
        with open(output, "w") as out, open(self.log_path, "a") as log:
            return subprocess.Popen(list(map(str, command)), stdin=subprocess.DEVNULL, stdout=out,
                                    stderr=log, start_new_session=True)

    def _alarm(self, command, status, text):
        self.stats["alarms"] += 1
        self.run.report_violation("audit", f"{command} exited with status {status}: {text}")

    def _log_tail(self):
        return self.log_path.read_text(errors="replace")[-400:]

    def _collect_verify(self, status):
        output = self.result_path.read_text()
        self.result = json.loads(output) if output else {"summary": self._log_tail()}
        self.verify, self.last_status = None, status
        self.verify_due = time.monotonic() + self.PAUSE_S
        with open(self.log_path, "a") as log:
            log.write(f"{time.monotonic() - self.run.began:.1f} verify: status {status}: "
                      f"{self.result['summary']}\n")
        if status in (VERIFIED, UNCHECKED):
            self.stats["unchecked" if status else "verified"] += 1
        else:
            self._alarm("verify", status, self.result["summary"])
            self.verify_due = None      # further runs would repeat the alarm

    def poll(self):
        """Collects the processes that have exited, and starts verify when it is due."""
        if self.replay and self.replay.poll() is not None:
            self._alarm("replay", self.replay.returncode, self._log_tail())
            self.replay = None
        if self.verify and self.verify.poll() is not None:
            self._collect_verify(self.verify.returncode)
        elif not self.verify and self.verify_due is not None and time.monotonic() > self.verify_due:
            self.verify = self._start(self.result_path, "verify", "--json", "--timeout",
                                      self.TIMEOUT_S, "--state", self.run.directory / "audit.state")

    def finish(self):
        """Call after the last message. Waits for a successful verify and for the replay."""
        run = self.run
        # A run that is under way may have started before the last message.
        wanted = self.stats["verified"] + (2 if self.verify else 1)
        if not run.wait_until(lambda: self.stats["verified"] >= wanted or self.stats["alarms"],
                              self.FINISH_S):
            self._alarm("verify", self.last_status, "could not check the healthy cluster: "
                        + self._log_tail())
        self.verify_due = None
        if not self.stats["alarms"]:
            self.stats["signer_changes"] = len(self.result["signer_changes"])
            self._await_replay({s["shard"]: s["size"] for s in self.result["shards"]})
        self.kill()

    def _moved_offsets(self):
        """Returns the (shard, offset) of each copy that a slot move appended. An ordinary replay
        omits these."""
        path = self.run.directory / "audit-moved.jsonl"
        status = self._start(path, "replay", "--moved", "--format", "jsonl").wait(600)
        if status != VERIFIED:
            self._alarm("replay --moved", status, self._log_tail())
        with open(path) as output:
            return {(r["shard"], r["offset"]) for r in map(json.loads, output)}

    def _await_replay(self, sizes):
        """Also checks that the offsets of each shard are consecutive."""
        moved = self._moved_offsets()

        def skip_moved(shard, offset):
            while (shard, offset) in moved:
                offset += 1
            return offset

        ends, partial = {shard: skip_moved(shard, 0) for shard in sizes}, ""

        def caught_up():
            nonlocal partial
            *lines, partial = (partial + output.read()).split("\n")
            for record in map(json.loads, lines):
                if record["offset"] != ends[record["shard"]]:
                    self.run.report_violation("audit", f"the replay is out of order at {record}")
                ends[record["shard"]] = skip_moved(record["shard"], record["offset"] + 1)
            self.stats["replayed"] += len(lines)
            return not self.replay or all(ends[shard] >= size for shard, size in sizes.items())

        with open(self.records_path) as output:
            if not self.run.wait_until(caught_up, self.FINISH_S):
                self.run.report_violation("audit", f"the replay ends at {ends}, not at {sizes}")
        if replay := self.replay:
            self.replay = None
            replay.send_signal(signal.SIGTERM)
            if replay.wait(60) not in (VERIFIED, INTERRUPTED):
                self._alarm("replay", replay.returncode, self._log_tail())

    def check_replay(self, acks):
        """Checks that the replay has every acked message. Retention is disabled in these runs."""
        missing = dict(acks)
        with open(self.records_path) as output:
            for record in (json.loads(line) for line in output if line.endswith("\n")):
                ack = missing.get(record.get("mid"))
                if ack and (ack.shard, ack.offset) == (record["shard"], record["offset"]):
                    del missing[record["mid"]]
        if missing:
            self.run.report_violation("audit", f"{len(missing)} acked messages are not in the "
                                      f"replay at their offsets: {sorted(missing)[:5]}")

    def kill(self):
        for process in (self.replay, self.verify):
            if process:
                process.kill()
                process.wait(60)
        self.replay = self.verify = None
