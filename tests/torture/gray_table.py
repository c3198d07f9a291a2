"""Measures what each gray failure costs the clients of the healthy nodes, and prints a table.

usage: tools/dev/suites/torture --table [--seconds N] [--zones] [WORD...]

A client is pinned to each node, for several accounts of each shard. For each fault, or those whose
title has one of the words, the table gives the longest wait for an acknowledgement, and the 99th
percentile after the first five seconds. Run it on an idle machine. The exit status is 1 if a wait
exceeds five seconds, a percentile triples, or leadership keeps moving.

The cluster has three nodes. With --zones it has three zones of two nodes, and loses one zone.
"""

import argparse
import base64
import http.client
import json
import multiprocessing
import os
import random
import shutil
import ssl
import sys
import threading
import time

from torture import faults, faults_disk, faults_gray, faults_net, run as torture, testbed
from torture.node import GATEWAY

WAIT_MAX_S, RATIO_MAX = 5.0, 3.0
CLIENTS, PAUSE_S = 48, 0.2
ZONES = 3       # a fault affects the nodes of the first
SEED = "2"      # gives the first node four event loops, and so every kind of thread
RELAPSE_S = 31  # an earlier fault would lengthen the recovery (consensus/runtime/hold_down.h)

# The title, the fault, its attributes, and whether the clients of the sick node count as well.
ROWS = [
    ("Hung disk", faults_gray.HungDisk, {}, False),
    *((f"{calls} take {ms} ms", kind, {"ms": ms}, False) for ms in (15, 100) for calls, kind in (
        ("Syncs", faults_disk.SlowDisk), ("Writes", faults_gray.SlowWrites),
        ("Reads", faults_gray.SlowReads))),
    *((f"Stuck thread: {name}", faults_gray.StuckThread, {"thread": name}, False)
      for name in faults_gray.StuckThread.THREADS),
    ("5 % of a CPU", faults_gray.StarvedCpu, {}, False),
    *((f"A node loses {p} % of packets", faults_net.PacketLoss, {"percent": p}, False)
      for p in (3, 10, 30)),
    ("One link loses 10 % of packets", faults_gray.LossyLink, {"percent": 10}, True),
    ("Partial partition", faults_net.Bridge, {}, True),
    ("One-way partition", faults_net.OneWay, {}, True),
    ("A node receives nothing", faults_net.BlockInbound, {}, False),
    ("Power cut of a node", faults.PowerCut, {}, False),
]
ZONE_ROWS = [
    ("A zone of two nodes is cut off", faults_net.Isolate, {}, False),
    ("Power cut of a zone of two nodes", faults.PowerCut, {}, False),
]


def b64(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def send_forever(node, account, token, tls, log):
    """Logs the start and the end of each send. A failed attempt is repeated."""
    link, seq = None, 0
    while True:
        time.sleep(random.uniform(0, 2 * PAUSE_S))
        seq, began = seq + 1, time.monotonic()
        body = json.dumps({"seq": seq, "after": 0, "mid": b64(os.urandom(16)), "seen": 0,
                           "class": 1, "body": b64(os.urandom(200))})
        while True:
            try:
                link = link or http.client.HTTPSConnection(
                    testbed.address(node), GATEWAY, timeout=30, context=tls,
                    source_address=(testbed.client(int(account, 16)), 0))
                link.request("PUT", f"/v1/messages/{account}", body, {
                    "Authorization": f"Bearer {token}", "Content-Type": "application/json"})
                response = link.getresponse()
                response.read()
                if response.status < 300:
                    break
            except (OSError, http.client.HTTPException):
                link = None
            time.sleep(0.1)
        log.write(f"{node} {began} {time.monotonic()}\n")


def run_clients(clients, ca, path):
    tls, log = ssl.create_default_context(cafile=ca), open(path, "a", buffering=1)
    for client in clients:
        threading.Thread(target=send_forever, args=(*client, tls, log)).start()


class ZonedRun(torture.Run):
    def node(self, n):
        node = super().node(n)
        node.configure({**node.settings, "placement.replicas": ZONES,
                        "node.rack": f"zone-{(n + 1) // 2}"})
        return node


class Measurement:
    def __init__(self, run, seconds):
        self.run, self.seconds = run, seconds
        self.path = run.directory / "acks"
        self.sick = run.nodes[:len(run.nodes) // ZONES]
        admin, clients = run.nodes[0].admin, []
        self.wait_for_balance()
        for i in range(CLIENTS):
            account = admin("account-add", timeout=20)["id"]
            device = admin("device-add", timeout=20, account=account)["device"]
            clients.append((1 + i % len(run.nodes), account,
                            admin("token", account=account, device=device, ttl=86400)["token"]))
        self.clients = multiprocessing.Process(
            target=run_clients, args=(clients, run.work_dir / "ca.crt", self.path), daemon=True)
        self.clients.start()
        run.sleep(WAIT_MAX_S)

    def wait_for_balance(self):
        def is_balanced():
            now = time.monotonic() - 1
            if not self.run.monitor.caught_up_at(now):
                return False
            share = self.run.shards // len(self.run.nodes)
            return all(status["led"] >= share and status["present"] == ZONES * share
                       for status in (node.admin("status") for node in self.run.nodes))
        if not self.run.wait_until(is_balanced, 400):
            raise RuntimeError(f"no recovery: {self.run.monitor.describe_lag()}")

    def waits(self, since, until, all_nodes):
        """Returns the sorted durations of the sends that began in the period."""
        rows = (line.split() for line in self.path.read_text().splitlines()[:-1])
        return sorted(float(end) - float(began) for node, began, end in rows
                      if since <= float(began) < until
                      and (all_nodes or int(node) > len(self.sick)))

    def p99_ms(self, *period):
        waits = self.waits(*period)
        return 1000 * waits[len(waits) * 99 // 100] if waits else float("inf")

    def terms(self):
        reports = (node.admin("shards")["shards"] for node in self.run.nodes[len(self.sick):])
        return sum(max(s["term"] for s in replicas) for replicas in zip(*reports))

    def diagnosis(self):
        entry = next(n for n in self.run.nodes[-1].admin("nodes")["nodes"] if n["id"] == 1)
        if entry.get("health", "ok") != "ok":
            return entry["health"]
        return "stuck" if entry["stuck"] else "" if entry["link"] == "good" else entry["link"]

    def row(self, title, kind, attributes, all_nodes):
        """Returns the cells, and whether they meet the targets."""
        run = self.run
        fault = kind(run, run.rng)
        vars(fault).update(attributes, nodes=self.sick, pair=[run.nodes[0], run.nodes[-1]])
        start = time.monotonic()
        run.sleep(max(self.seconds, RELAPSE_S))
        began = time.monotonic()
        fault.begin()
        run.sleep(WAIT_MAX_S)
        terms = self.terms()
        run.sleep(self.seconds)
        elections, diagnosis, ended = self.terms() - terms, self.diagnosis(), time.monotonic()
        fault.end()
        run.sleep(1)
        self.wait_for_balance()
        recovery_s = time.monotonic() - ended
        longest_s = self.waits(began - 1, ended, all_nodes)[-1]
        normal_ms = self.p99_ms(start, began - 1, all_nodes)
        after_ms = self.p99_ms(began + WAIT_MAX_S, ended, all_nodes)
        # A late hand-over is harmless if no client has waited for it.
        flapped = elections > run.shards // ZONES
        return ([title, diagnosis, f"{longest_s:.1f}", f"{normal_ms:.1f}", f"{after_ms:.1f}",
                 f"{after_ms / normal_ms:.1f}", str(elections), f"{recovery_s:.0f}"],
                longest_s <= WAIT_MAX_S and after_ms < RATIO_MAX * normal_ms and not flapped)


def main():
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--seconds", type=float, default=20)
    parser.add_argument("--zones", action="store_true")
    parser.add_argument("words", nargs="*")
    args = parser.parse_args()
    run = (ZonedRun if args.zones else torture.Run)(torture.parse_args(
        ["--shards", "6", "--disk", "768", "--seed", SEED, "--nodes", "6" if args.zones else "3"]))
    run.directory.mkdir(parents=True)
    run.set_up()
    measurement, all_met = Measurement(run, args.seconds), True
    print("| Fault | Peers report | Longest wait, s | Normal p99, ms | p99 after 5 s, ms | Ratio "
          "| Later elections | Recovery, s |\n|---|---|--:|--:|--:|--:|--:|--:|")
    for row in ZONE_ROWS if args.zones else ROWS:
        if not args.words or any(word in row[0] for word in args.words):
            cells, met = measurement.row(*row)
            print(f"| {' | '.join(cells)} |{'' if met else ' MISSED'}", flush=True)
            all_met &= met
    for node in run.nodes:
        node.kill()
        node.disk.unmount()
    run.store.unmount()
    shutil.rmtree(run.work_dir)
    return 0 if all_met and not run.violations else 1


if __name__ == "__main__":
    sys.exit(main())
