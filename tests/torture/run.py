"""Injects faults into a real cluster under client load, then checks the clients' histories.

usage: run.py [--minutes M] [--seed N] [--nodes N] [--rate N] [--only KIND,KIND]
              [--tier] [--self-test] [--directory DIR] [--keep] [--list] [SIZE OPTIONS]

    --minutes    how long to inject faults (default 30)
    --seed       seed for all random choices; it is printed so that a run can be repeated
    --nodes      number of nodes, 3 to 7 (default 3)
    --rate       messages per second (default 200)
    --only       inject only these kinds of fault
    --tier       use tiered storage, and add erasures and faults of its bucket
    --self-test  disable fsync, drop push notifications and cut the power of all nodes;
                 succeed only if the checkers detect lost messages, files and notifications
    --directory  where to write histories, logs and the report
    --keep       keep the disk images after a successful run
    --list       list the kinds of fault, and the reason for any that are skipped

Size options, each followed by a number:

    --shards, --disk         initial number of shards, and the size of each node's disk in MiB
    --accounts, --processes  accounts and client processes of the message workload
    --offline-accounts       accounts that receive notifications in the push workload
    --account-workers, --upload-workers, --push-workers
                             client threads of the account, upload and push workloads

tools/dev/suites/torture runs this script in private namespaces. Exit status: 0 if all guarantees
held, 1 on a violation, 2 on a usage error, 77 if the machine lacks a prerequisite.
"""

import argparse
import collections
import itertools
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

from support import certs
from support.mocks import push_service
from support.server import AdminError
from support.testenv import ROOT
from torture import (auditor, backup, check_media, check_push, checker, faults, faults_corruption,
                     faults_disk, faults_gray, faults_member, faults_net, faults_reshard,
                     faults_store, faults_tier, history, linearizability, summary, testbed)
from torture.cluster_monitor import ClusterMonitor
from torture.node import GATEWAY, KAFKA, PEER, Node
from torture.schedule import Schedule

HERE = Path(__file__).resolve().parent


KINDS = [*faults.ALL, *faults_net.ALL, *faults_disk.ALL, *faults_gray.ALL, *faults_corruption.ALL,
         *faults_member.ALL, *faults_reshard.ALL, *faults_store.ALL, *faults_tier.ALL]
EXIT_SKIPPED = 77


class WorkloadProcess:
    """A child process that runs one of the workload_*.py programs."""

    def __init__(self, run, spec, program="workload_messages.py"):
        path = run.directory / f"{spec['name']}.json"
        path.write_text(json.dumps(spec))
        self.errors = open(run.directory / f"{spec['name']}.log", "w")
        self.process = subprocess.Popen(
            [sys.executable, "-B", str(HERE / program), str(path)], text=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self.errors,
            start_new_session=True)
        self.status = {}
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def _read(self):
        for line in self.process.stdout:
            self.status = json.loads(line)

    def send_command(self, line):
        try:
            self.process.stdin.write(line + "\n")
            self.process.stdin.flush()
        except BrokenPipeError:
            pass    # Run.check_processes() reports the exit

    def end(self):
        self.send_command("end")
        code = self.process.wait(60)
        self.reader.join(10)
        self.errors.close()
        return code


class Run:
    MAX_CRASHES = 5         # a node is not restarted after this many unexpected exits
    PUSH_TIMEOUT_S = 180.0  # after the last fault; covers the backoff for failed push services

    def __init__(self, args):
        self.args = args
        self.seed = args.seed if args.seed is not None else random.SystemRandom() \
            .randrange(1, 1 << 31)
        self.rng = random.Random(self.seed)
        self.build = Path(os.environ.get("B", ROOT / "build" / "release")).resolve()
        self.shards = args.shards       # grows with each split
        self.latest_reshard = None      # the resharding fault that began last
        self.quipud = self.build / "quipud"
        self.shim = self.build / "torture-shim.so"
        self.ctl = self.build / "quipuctl"
        self.dump = self.build / "quipu-dump"
        self.audit = self.build / "quipu-audit"
        stamp = time.strftime("%m%d-%H%M%S")
        self.directory = Path(args.directory or
                              self.build / "torture" / f"{stamp}-seed-{self.seed}")
        self.work_dir = self.directory / "work"
        self.began = time.monotonic()
        self.nodes = []
        self.extra_nodes = []       # added temporarily by membership faults
        self.store = None           # the shared file system of the media store
        self.workloads = []
        self.accounts = []          # of the message workload
        self.to_erase, self.erased = [], []     # see faults_tier.py
        self.auditor = self.backup = None
        self.violations = []        # (name, text), excluding those found by checker.py
        self.expected_dead = set()  # nodes that the current fault is expected to terminate
        self.deadline = None

    # ---- Logging

    def log(self, text):
        line = f"{time.monotonic() - self.began:7.1f}  {text}"
        print(line, flush=True)
        with open(self.directory / "run.log", "a") as f:
            f.write(line + "\n")

    def report_violation(self, name, text):
        self.violations.append((name, text))
        self.log(f"VIOLATION {name}: {text}")

    # ---- Waiting

    def check_processes(self):
        """Detects nodes and workloads that have exited unexpectedly."""
        for node in (*self.nodes, *self.extra_nodes):
            if node.process and not node.up and node.n not in self.expected_dead:
                code = node.reap()
                node.crashes += 1
                self.report_violation("crash", f"node {node.n} exited unexpectedly with "
                                      f"status {code}:\n{node.tail()}")
                # A node that keeps crashing would only repeat the same error.
                if node.crashes < self.MAX_CRASHES:
                    node.start()
        for workload in self.workloads:
            if workload.process.poll() is not None:
                raise RuntimeError(f"a workload exited; see {workload.errors.name}")
        if self.auditor:
            self.auditor.poll()
        if self.backup:
            self.backup.poll()

    def wait_until(self, condition, timeout_s):
        if self.args.self_test:
            timeout_s /= 8   # data is lost on purpose, so many waits will time out
        end = time.monotonic() + timeout_s
        while not condition():
            if time.monotonic() > end:
                return False
            self.check_processes()
            time.sleep(0.05)
        return True

    def sleep(self, seconds):
        """Sleeps for a fixed time while checking the processes."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.check_processes()
            time.sleep(min(0.05, max(0.0, end - time.monotonic())))

    # ---- Setup

    def set_up(self):
        self.work_dir.mkdir(parents=True)
        # Copy the binaries, so that a concurrent build cannot change them during the run.
        for name in ("quipud", "ctl", "dump", "audit", "shim"):
            setattr(self, name, Path(shutil.copy2(getattr(self, name), self.work_dir)))
        testbed.bridge()
        numbers = range(1, self.args.nodes + 1)
        self.store = testbed.Disk(self.work_dir, "store", 2048)
        faults_tier.bucket_of(self).mkdir()
        os.sync()
        certs.ca(self.work_dir)
        certs.leaf(self.work_dir, "push-service", "push-service", addresses=[testbed.HARNESS])
        self.push_settings = dict(line.split("=", 1)
                                  for line in push_service.settings(self.work_dir))
        self.peers = {f"peers.{n}": f"{testbed.peer_host(n)}:{PEER}" for n in numbers}
        for n in numbers:
            self.nodes.append(self.node(n))
        # The first node creates the token key, and the others read it.
        for node in self.nodes:
            node.start()
            if not self.wait_until(lambda: (self.work_dir / "token.key").exists(), 30):
                raise RuntimeError(f"node 1 created no token key:\n{self.nodes[0].tail()}")
        self.monitor = ClusterMonitor(self.nodes)
        self.monitor.start()
        if not self.wait_until(lambda: self.monitor.caught_up_at(0.0), 60):
            raise RuntimeError(f"not ready: {self.monitor.describe_lag()}")

    def node(self, n):
        """Configures node n without starting it. Its peers are the bootstrap nodes."""
        certs.leaf(self.work_dir, f"node-{n}", f"node-{n}.torture.quipu")
        certs.leaf(self.work_dir, f"gateway-{n}", f"gateway-{n}",
                   addresses=[testbed.address(n)])
        node = Node(n, self, self.args.disk)
        node.configure({
            "node.id": n, "node.cluster": "torture", "node.data": node.data,
            "shards.count": self.args.shards,
            "tls.ca": self.work_dir / "ca.crt",
            "tls.cert": self.work_dir / f"node-{n}.crt",
            "tls.key": self.work_dir / f"node-{n}.key",
            "tokens.key": self.work_dir / "token.key",
            "transparency.key": self.work_dir / "log.key",
            "gateway.listen": f"{testbed.address(n)}:{GATEWAY}",
            "gateway.tls_cert": self.work_dir / f"gateway-{n}.crt",
            "gateway.tls_key": self.work_dir / f"gateway-{n}.key",
            "gateway.heartbeat_interval": "5s",
            "kafka.listen": f"{testbed.address(n)}:{KAFKA}",
            "kafka.tls_cert": self.work_dir / f"gateway-{n}.crt",
            "kafka.tls_key": self.work_dir / f"gateway-{n}.key",
            "journal.file_size": "2MiB", "journal.max": "24MiB",
            # Keep all records, so that every acked message can be found on disk at the end.
            "retain.enabled": "no",
            "audit.read_rate": "256MiB",    # the final replay reads all of that
            "sends.burst": 0, "sends.non_contact_burst": 0, "quota.write_rate": 0,
            "quota.storage": "1024GiB",
            "store.segment_size": "1MiB", "checkpoint.age": "5s",
            "media.path": self.store.path / "media", "media.upload_ttl": "2h",
            "media.gc_interval": "3s", "media.orphan_scan_interval": "5s",
            "push.allow_private_hosts": "yes", "push.ca": self.work_dir / "ca.crt",
            "push.timeout": "5000ms",
            "push.grace": "1000ms", "push.min_interval": "2s", **self.push_settings,
            **(faults_tier.SETTINGS | {"tier.location": faults_tier.bucket_of(self)}
               if self.args.tier else {}),
            **self.peers, f"peers.{n}": f"{testbed.peer_host(n)}:{PEER}"})
        return node

    def enable_data_loss(self):
        """For --self-test: turns syncs into no-ops and drops push notifications. Existing data
        is flushed first, so after a power cut the nodes restart with a valid but stale state
        that only the checkers can detect."""
        for node in self.nodes:
            code = node.stop()
            if code != 0:
                raise RuntimeError(f"node {node.n} exited with status {code} on SIGTERM")
            node.remount()
        self.store.unmount()
        self.store.mount()
        for node in self.nodes:
            node.control["no_sync"] = 1
            node.start()
        for workload in self.workloads:
            workload.send_command("drop-pushes")
        now = time.monotonic()
        if not self.wait_until(lambda: self.monitor.caught_up_at(now), 180):
            raise RuntimeError(f"not ready: {self.monitor.describe_lag()}")

    def start_workloads(self):
        """Creates the accounts and devices, and starts the workload processes."""
        node = self.nodes[0]
        accounts, sources = {}, itertools.count()

        def new_device(account):
            number = node.admin("device-add", timeout=20, account=account)["device"]
            token = node.admin("token", timeout=20, account=account, device=number,
                               ttl=24 * 3600)["token"]
            return {"account": account, "device": number, "token": token,
                    "source": testbed.client(next(sources))}

        def new_account(device_count, attempts=5):
            """Returns its devices. Initial leader balancing can leave an outcome unknown.
            Adding a device is not idempotent, so the account is then abandoned."""
            try:
                account = node.admin("account-add", timeout=20)["id"]
                return [new_device(account) for _ in range(device_count)]
            except AdminError as e:
                if e.error != "unavailable" or attempts == 1:
                    raise
                return new_account(device_count, attempts - 1)

        if self.args.tier:
            node.admin("retention-minimum", timeout=20, seconds=faults_tier.MINIMUM_RETENTION_S)
        for _ in range(self.args.accounts):
            # With retention, a device that never connects keeps the inbox for the final scans.
            devices = (new_account(self.rng.choice((3, 3, 4)))[:-1] if self.args.tier else
                       new_account(self.rng.choice((1, 1, 2, 2, 3))))
            accounts[devices[0]["account"]] = devices
        # Each worker thread of the other three workloads has a device of its own.
        account_workers = [new_account(1)[0] for _ in range(self.args.account_workers)]
        upload_workers = [new_account(1)[0] for _ in range(self.args.upload_workers)]
        push_workers = [new_account(1)[0] for _ in range(self.args.push_workers)]
        offline = [new_account(self.rng.choice((1, 1, 2)))
                   for _ in range(self.args.offline_accounts)]
        account_ids = self.accounts = list(accounts)
        recipients = {a: self.rng.sample([b for b in account_ids if b != a], 4)
                      for a in account_ids}
        for i in range(self.args.processes):
            devices = [d for a in account_ids[i::self.args.processes] for d in accounts[a]]
            self.workloads.append(WorkloadProcess(self, {
                "name": f"messages-{i}", "seed": self.seed + i,
                "rate": self.args.rate / self.args.processes,
                "history": str(self.directory / f"messages-{i}.history"),
                "ca": str(self.work_dir / "ca.crt"),
                "gateways": [n.gateway for n in self.nodes],
                "devices": devices,
                "recipients": {a: recipients[a] for a in account_ids[i::self.args.processes]}}))
        self.start_worker_pool("workload_accounts", account_workers, rate=6,
                               data_dirs=[str(n.data) for n in self.nodes])
        self.start_worker_pool("workload_uploads", upload_workers, rate=2)
        self.start_worker_pool(
            "workload_push", push_workers, rate=6, offline_accounts=offline,
            services={"host": testbed.HARNESS, "cert": str(self.work_dir / "push-service.crt"),
                      "key": str(self.work_dir / "push-service.key"), "n": 3})
        if not self.wait_until(lambda: all(w.status.get("connected") == w.status.get("devices", -1)
                                           for w in self.workloads), 60):
            raise RuntimeError("the clients did not connect")

    def start_worker_pool(self, name, worker_devices, **extra):
        """Starts a workload that is based on worker_pool.py."""
        self.workloads.append(WorkloadProcess(self, {
            "name": name, "seed": self.seed,
            "history": str(self.directory / f"{name}.history"),
            "ca": str(self.work_dir / "ca.crt"),
            "gateways": [n.gateway for n in self.nodes],
            "worker_devices": worker_devices, **extra}, f"{name}.py"))

    def sum(self, name):
        """Adds up one counter from the latest status line of every workload process."""
        return sum(w.status.get(name) or 0 for w in self.workloads)

    # ---- Test phases

    def inject_faults(self, kinds):
        self.schedule = Schedule(self, self.rng, kinds)
        end = time.monotonic() + self.args.minutes * 60
        last_progress = 0
        if self.args.self_test:
            self.enable_data_loss()
            self.sleep(5.0)
        while time.monotonic() < end:
            self.schedule.run_one()
            self.sleep(self.rng.uniform(0.1, 1.0))
            if time.monotonic() - last_progress > 20:
                last_progress = time.monotonic()
                self.log(f"-- {self.sum('acked')} acked, {self.sum('delivered')} "
                         f"delivered, {self.sum('completed')} files, "
                         f"{self.sum('notifications')} notifications, "
                         f"{len(self.schedule.fault_log.faults)} faults")
            if len(self.violations) > (0 if self.args.self_test else 20):
                self.log("too many violations; stopping early")
                break

    def settle(self):
        """Lets all pending work finish without faults, does the final reads, and stops."""
        for node in self.nodes:
            node.resume()
            if not node.process:
                node.start()
        now = time.monotonic()
        if not self.wait_until(lambda: self.monitor.caught_up_at(now), 180):
            self.report_violation("not caught up", self.monitor.describe_lag())
        for workload in self.workloads:
            workload.send_command("drain")
        if not self.wait_until(lambda: self.sum("pending") == 0, 120):
            self.report_violation("pending", f"{self.sum('pending')} sends and uploads have no "
                                  "response")
        healed = time.monotonic()
        # check_push.py reports any device that has still not been notified after this wait.
        self.wait_until(lambda: self.sum("awaiting_push") == 0, self.PUSH_TIMEOUT_S)
        self.log(f"waited {time.monotonic() - healed:.1f} s for push notifications; "
                 f"{self.sum('awaiting_push')} devices are still waiting")
        for workload in self.workloads:
            workload.send_command("reconnect")
        stuck = {k: v for w in self.workloads for k, v in w.status.get("stuck", {}).items()}
        if not self.wait_until(lambda: self.sum("behind") <= len(stuck) and
                               self.sum("connected") + len(stuck) == self.sum("devices"), 120):
            self.report_violation("behind", f"{self.sum('behind')} devices did not reach "
                                  "the end of their inbox")
        for workload in self.workloads:
            workload.send_command("read")
        # Scanning every inbox through every gateway is slow, so wait while it makes progress.
        pages = -1
        while not self.wait_until(lambda: all(w.status.get("read") is not None
                                              for w in self.workloads), 60):
            if self.sum("pages") == pages:
                self.report_violation("read", "the inbox scans stalled")
                break
            pages = self.sum("pages")
        want = (self.sum("devices") - len(stuck)) * len(self.nodes)
        if self.sum("read") < want:
            self.report_violation("read", f"only {self.sum('read')} of {want} scans finished")
        for workload in self.workloads:
            if workload.end():
                raise RuntimeError(f"a workload failed; see {workload.errors.name}")
        self.totals = {name: self.sum(name) for name in ("acked", "delivered", "devices")}
        self.problems = collections.Counter()
        for workload in self.workloads:
            self.problems.update(workload.status.get("problems", {}))
        self.workloads = []
        self.stored, violations = check_media.check_store(self, self.store.path / "media")
        for name, text in violations:
            self.report_violation(f"media: {name}", text)
        if self.args.tier:
            faults_tier.check_erasures(self)
        if self.auditor:
            self.auditor.finish()
        if self.backup:
            self.backup.finish()
        # The digests are those of checkpoints, and the cuts of both keep adding entries.
        if not self.wait_until(lambda: self.monitor.find_divergence() is None, 60):
            self.report_violation("diverged", str(self.monitor.find_divergence()))
        self.monitor.stopped = True
        self.monitor.join(10)
        for node in self.nodes:
            code = node.stop()
            if code != 0:
                self.report_violation("shutdown", f"node {node.n} exited with status {code}")

    def check_disks(self, message_ids):
        """Checks with quipu-dump that every acked message is on every node's disk or in the
        bucket."""
        remote = faults_tier.link_segments(self)
        for node in self.nodes:
            missing = set(message_ids)
            dump = subprocess.Popen(
                [str(self.dump), "--json", str(node.data / "shards"), *remote], text=True,
                stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
            corruptions = []
            for line in dump.stdout:
                at = line.find('"mid":"')
                if at > 0:
                    missing.discard(line[at + 7:at + 39])
                elif '"type":"CORRUPTION"' in line:
                    corruptions.append(json.loads(line))
            dump.wait(60)
            for d in corruptions:
                # Index files are not synced, and a node rebuilds a corrupt one.
                if not d["file"].endswith(".idx"):
                    self.report_violation("corruption", f"node {node.n} {d['file']} at "
                                          f"{d['at']}: {d['reason']}")
            if missing:
                self.report_violation(
                    "lost", f"{len(missing)} acked messages are not on the disk of node "
                    f"{node.n}: {sorted(missing)[:5]}")

    def check_histories(self):
        """Runs all checkers over the histories. Returns the message checker, the outage
        tracker and the linearizability summary."""
        message_checker = checker.Checker(expect_scans=True)
        outage_tracker = summary.OutageTracker()
        linear_checker, self.media_checker, self.push_checker = (
            linearizability.LinearizabilityChecker(), check_media.MediaChecker(),
            check_push.PushChecker())
        observers = (message_checker, outage_tracker, linear_checker, self.media_checker,
                     self.push_checker)
        for e in history.read(self.directory):
            for observer in observers:
                observer.observe(e)
        message_checker.finish()
        for area, result in (("media", self.media_checker.finish(self.stored)),
                             ("push", self.push_checker.finish())):
            for name, texts in result.violations.items():
                self.report_violation(f"{area}: {name}", f"{len(texts)}:\n    "
                                      + "\n    ".join(texts[:5]))
        self.check_disks(message_checker.acks)
        if self.auditor:
            self.auditor.check_replay(message_checker.acks)
        if self.backup:
            self.backup.check_trials(message_checker)
        verdicts = list(linear_checker.check())
        linear_summary = linearizability.summary(verdicts)
        for text in linear_summary["bad"]:
            self.report_violation("not linearizable", text)
        return message_checker, outage_tracker, linear_summary

    def report(self, message_checker, outage_tracker, linear_summary, skipped):
        """Writes report.json and returns its contents."""
        rows = self.schedule.fault_log.faults
        kinds = collections.Counter(f["kind"] for f in rows)
        outages = outage_tracker.outages()
        report = {
            "seed": self.seed, "minutes": self.args.minutes, "nodes": len(self.nodes),
            "faults": len(rows), "kinds": dict(sorted(kinds.items())),
            "overlapping_fault_pairs": sum(1 for size in collections.Counter(
                f["episode"] for f in rows).values() if size > 1),
            "sent": len(message_checker.sends), "acked": len(message_checker.acks),
            "delivered": self.totals["delivered"], "scans": message_checker.scans,
            "outage_s": summary.distribution([end - begin for begin, end in outages]),
            "outage_s_by_kind": summary.outages_by_kind(outages, rows, len(self.nodes)),
            "ack_s": summary.distribution(outage_tracker.ack_latencies),
            "catch_up_s": summary.catch_up_times(rows),
            "repaired_s": summary.distribution([f["repaired"] for f in rows
                                                if "repaired" in f]),
            "node_starts": sum(n.starts for n in self.nodes),
            "problems": dict(self.problems), "linear": linear_summary,
            "media": self.media_checker.stats(), "push": self.push_checker.stats(),
            "audit": self.auditor and self.auditor.stats, "skipped": skipped,
            "backup": self.backup and self.backup.stats,
            "violations": {name: message_checker.counts[name]
                           for name in checker.VIOLATION_NAMES},
            "other_violations": [f"{name}: {text}" for name, text in self.violations],
            "examples": {n: t for n, t in message_checker.violations.items() if t}}
        (self.directory / "report.json").write_text(json.dumps(report, indent=1) + "\n")
        return report


def print_report(report, directory):
    """Prints the result of Run.report(). Returns whether the run had no violations."""
    print(f"\nseed {report['seed']}: {report['faults']} faults of "
          f"{len(report['kinds'])} kinds in {report['minutes']} min, "
          f"{report['overlapping_fault_pairs']} pairs of overlapping faults, "
          f"{report['node_starts']} node starts")
    for kind, count in report["kinds"].items():
        outage = report["outage_s_by_kind"].get(kind)
        catch_up = report["catch_up_s"].get(kind)
        print(f"  {count:4} {kind:24}"
              + (f" outages {outage['n']:3} p50 {outage['p50']:6.2f} max {outage['max']:6.2f} s"
                 if outage else " " * 40)
              + (f"  catch-up p50 {catch_up['p50']:5.1f} max {catch_up['max']:5.1f} s"
                 if catch_up else ""))
    for kind, reason in report["skipped"].items():
        print(f"  skipped {kind}: {reason}")
    repair = report["repaired_s"]
    if repair["n"]:
        print(f"repairs: {repair['n']}, lasting p50 {repair['p50']} max {repair['max']} s")
    outage, ack = report["outage_s"], report["ack_s"]
    print(f"shard outages (sends pending, none acked): {outage['n']}, lasting "
          f"p50 {outage['p50']} p99 {outage['p99']} max {outage['max']} s"
          f"\nsend to ack: p50 {ack['p50']} p99 {ack['p99']} max {ack['max']} s")
    linear = report["linear"]
    print(f"linearizable: {linear['accounts'] - linear['undecided'] - len(linear['bad'])} of "
          f"{linear['accounts']} accounts, {linear['operations']} operations"
          + (f", {linear['undecided']} accounts undecided" if linear["undecided"] else ""))
    media, push = report["media"], report["push"]
    print(f"media: {media['completed']} uploads completed, {media['bytes'] >> 20} MiB, "
          f"{media['resumed']} resumed, {media['deleted']} deleted, {media['reads']} downloads; "
          f"{media['lost']} lost, {media['changed']} changed, {media['orphan']} orphans")
    delay = push["delay_s"]
    print(f"push: {push['notifications']} notifications to {push['devices']} devices, "
          f"{100 * push['repeats'] / max(1, push['notifications']):.1f} % repeated; "
          f"delay after ack: p50 {delay['p50']} p99 {delay['p99']} max {delay['max']} s; "
          f"{push['missed']} missed")
    if audit := report["audit"]:
        print(f"audit: {audit['replayed']} records replayed; {audit['verified']} runs of verify "
              f"passed and {audit['unchecked']} could not check; {audit['signer_changes']} signer "
              f"changes; {audit['alarms']} alarms")
    if trials := report["backup"]:
        print(f"backup: {trials['restores']} trial restores, {trials['partial']} of a partial "
              f"point and {trials['with_moves']} with a slot move")
    for name, texts in report["examples"].items():
        for text in texts[:5]:
            print(f"  {name}: {text}")
    for text in report["other_violations"]:
        print(f"  {text}")
    counts = report["violations"]
    other_count = len(report["other_violations"]) + sum(
        n for name, n in counts.items() if name not in ("lost", "duplicated", "reordered"))
    print(f"seed {report['seed']}: {report['acked']} messages acked, {counts['lost']} lost, "
          f"{counts['duplicated']} duplicated, {counts['reordered']} reordered, "
          f"{other_count} other violations"
          f"\nhistories, logs and the report are in {directory}")
    return not (other_count or counts["lost"] or counts["duplicated"] or counts["reordered"])


def parse_args(arguments=None):
    p = argparse.ArgumentParser(add_help=False, usage=__doc__.split("\n\n")[1])
    p.add_argument("-h", "--help", action="store_true")
    p.add_argument("--minutes", type=float, default=30)
    p.add_argument("--seed", type=int)
    p.add_argument("--nodes", type=int, default=3, choices=range(3, 8))
    p.add_argument("--rate", type=float, default=200)
    p.add_argument("--shards", type=int, default=8)
    p.add_argument("--accounts", type=int, default=24)
    p.add_argument("--processes", type=int, default=2)
    p.add_argument("--account-workers", type=int, default=6)
    p.add_argument("--upload-workers", type=int, default=4)
    p.add_argument("--offline-accounts", type=int, default=24)
    p.add_argument("--push-workers", type=int, default=3)
    p.add_argument("--disk", type=int)
    p.add_argument("--only")
    p.add_argument("--tier", action="store_true")
    p.add_argument("--self-test", action="store_true")
    p.add_argument("--directory")
    p.add_argument("--keep", action="store_true")
    p.add_argument("--list", action="store_true")
    args = p.parse_args(arguments)
    if args.help:
        print(__doc__)
        sys.exit(0)
    # Nothing is deleted, and each slot move copies a share of all messages so far, so the logs
    # grow with the square of the duration. The images are sparse.
    args.disk = args.disk or 768 + int(args.rate * args.minutes ** 2 / 100)
    if args.self_test:
        args.only = "power cut all"
    return args


def main():
    args = parse_args()
    run = Run(args)
    lacking = testbed.missing(run.shim)
    if lacking:
        print(f"torture: skipped, this machine lacks {lacking}")
        return EXIT_SKIPPED
    run.directory.mkdir(parents=True)
    wanted = args.only.split(",") if args.only else None
    unknown = set(wanted or ()) - {k.kind for k in KINDS}
    if unknown:
        print(f"torture: unknown fault {', '.join(unknown)}; see --list",
              file=sys.stderr)
        return 2
    kinds = [k for k in KINDS if not wanted or k.kind in wanted]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    ok = False
    try:
        print(f"torture: seed {run.seed}, {args.minutes} min, {args.nodes} nodes; "
              f"output in {run.directory}")
        run.set_up()
        skipped = {k.kind: reason for k in kinds if (reason := k.skip_reason(run))}
        kinds = [k for k in kinds if k.kind not in skipped]
        if args.list:
            for k in KINDS:
                print(f"  {k.kind:24} {skipped.get(k.kind, '')}")
            return 0
        run.start_workloads()
        # The self-test rolls the log back, so an alarm would be correct.
        if not args.self_test:
            run.auditor = auditor.Auditor(run)
            run.backup = backup.Backup(run)
        run.inject_faults(kinds)
        run.settle()
        message_checker, outage_tracker, linear_summary = run.check_histories()
        report = run.report(message_checker, outage_tracker, linear_summary, skipped)
        no_violations = print_report(report, run.directory)
        if args.self_test:
            seen = {"messages": message_checker.counts["lost"],
                    "files": len(run.media_checker.violations["lost"]),
                    "notifications": len(run.push_checker.violations["missed"])}
            print("torture: with syncs disabled and pushes dropped, the checkers reported losing "
                  + ", ".join(f"{n} {name}" for name, n in seen.items()))
            ok = all(seen.values())
            print("self-test passed" if ok else "SELF-TEST FAILED: some losses went undetected")
        else:
            ok = no_violations
            if not ok:
                print(f"to reproduce: make torture MINUTES={args.minutes:g} SEED={run.seed}"
                      + " ARGS=--tier" * args.tier)
        return 0 if ok else 1
    finally:
        for workload in run.workloads:
            workload.process.kill()
        if run.auditor:
            run.auditor.kill()
        if run.backup:
            run.backup.kill()
        for node in (*run.nodes, *run.extra_nodes):
            node.kill()
        for node in (*run.nodes, *run.extra_nodes):
            if node.disk.mounted:
                subprocess.run(["umount", str(node.disk.path)], check=False)
        if run.store and run.store.mounted:
            subprocess.run(["umount", str(run.store.path)], check=False)
        # The disk images are large, so keep them only to investigate a failure.
        if run.work_dir.exists() and (ok or args.list) and not args.keep:
            shutil.rmtree(run.work_dir)


if __name__ == "__main__":
    sys.exit(main())
