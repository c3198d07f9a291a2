"""The push workload: offline devices, workers that send them messages, and the mock push
services that notify them. check_push.py checks the resulting history.

usage: workload_push.py SPEC.json

SPEC: {seed, rate, history, ca, gateways: [ADDRESS:PORT],
worker_devices: [{account, device, token, source}], offline_accounts: [[{account, device, token}]],
services: {host, cert, key, n}}. `n` is the number of push services. The offline accounts are
divided among the workers, which also register and fetch on behalf of their devices.

A device with unread messages is usually left alone until it is notified, so that later activity
does not mask a lost notification. After the "drain" command, sending and fetching stop and the
services stay healthy. After "drop-pushes", the services accept notifications but deliver none.
"""

import json
import os
import random
import sys
import time

from support.api.http_client import NoEffect, OutcomeUnknown
from support.api.keyring import b64
from support.mocks.push_service import Browser
from torture.unreliable_push import UnreliablePushService, server_context
from torture.worker_pool import Worker, WorkerPool


class OfflineDevice:
    """The client-side state of a device that has no connection."""

    def __init__(self, spec, service):
        self.account, self.number = spec["account"], spec["device"]
        self.name = f"{self.account}/{self.number}"
        self.token = spec["token"]
        self.browser = Browser(service, self.name)
        self.cursor = 0
        self.unnotified = {}    # message ID -> send time, if neither fetched nor notified yet
        self.unread = set()
        self.notified_at = None     # latest notification since the last fetch


class PushPool(WorkerPool):
    def __init__(self, spec):
        super().__init__(spec)
        config = spec["services"]
        self.services = [
            UnreliablePushService(config["host"], server_context(config["cert"], config["key"]),
                                  random.Random(f"{spec['seed']}/bell/{i}"), self.on_push)
            for i in range(config["n"])]
        self.accounts = [[OfflineDevice(d, self.services[i % config["n"]]) for d in devices]
                         for i, devices in enumerate(spec["offline_accounts"])]
        self.by_path = {f"/{d.name}": d for devices in self.accounts for d in devices}
        self.notifications = self.sent = 0

    def on_push(self, path, body, delivered, status):
        device = self.by_path[path]
        payload = device.browser.open(body)
        with self.lock:
            now = time.monotonic()
            self.history.put("notified" if delivered else "dropped", device.name, payload["quipu"],
                             payload.get("badge"), status)
            if not delivered:
                return
            self.notifications += 1
            device.notified_at = now
            device.unnotified = {mid: t for mid, t in device.unnotified.items() if t > now}

    def record_sent(self, devices, mid):
        """Records a message before it is sent."""
        with self.lock:
            self.history.put("sent", devices[0].account, mid)
            self.sent += 1
            for device in devices:
                device.unnotified[mid] = time.monotonic()
                device.unread.add(mid)

    def record_fetched(self, device, cursor, mids):
        """Records fetched messages before the device acknowledges them."""
        with self.lock:
            self.history.put("fetched", device.name, cursor, mids)
            for mid in mids:
                device.unnotified.pop(mid, None)
                device.unread.discard(mid)
            device.cursor = cursor
            device.notified_at = None

    def handle_command(self, words):
        for service in self.services:
            service.faults_disabled |= words == ["drain"]
            service.drop_all |= words == ["drop-pushes"]

    def state(self):
        with self.lock:
            return {"notifications": self.notifications, "sent": self.sent,
                    "awaiting_push": sum(bool(d.unnotified) for d in self.by_path.values())}


class PushWorker(Worker):
    def __init__(self, pool, number):
        super().__init__(pool, number)
        self.token = self.device["token"]
        self.accounts = pool.accounts[number::len(pool.spec["worker_devices"])]
        self.seq = 0

    def _request(self, method, path, token, body=None):
        """Retries a request until it succeeds. Returns None if the run ends first."""
        while not self.pool.stopped:
            try:
                response = self.client.request_json(method, path, token, body)
            except (NoEffect, OutcomeUnknown) as e:
                self.pool.problem(str(e))
            else:
                if response.status in (200, 204):
                    return response
                self.pool.problem(response.problem)
                if response.status < 429:
                    raise RuntimeError(f"{method} {path}: {response}")
            time.sleep(self.rng.uniform(0.05, 0.4))
        return None

    def _send_message(self, devices):
        mid = b64(os.urandom(16))
        self.seq += 1
        self.pool.record_sent(devices, mid)
        if self._request("PUT", f"/v1/messages/{devices[0].account}", self.token, {
                "seq": self.seq, "after": 0, "mid": mid, "seen": 0, "class": 1,
                "body": "aGVsbG8"}):
            self.pool.put("acked", devices[0].account, mid)

    def _register(self, device):
        self._request("PUT", "/v1/push", device.token, device.browser.subscription())

    def _fetch(self, device):
        """Fetches and acknowledges all of a device's messages."""
        cursor, mids, complete = device.cursor, [], False
        while not complete:
            response = self._request("GET", f"/v1/sync?cursor={cursor}&limit=500", device.token)
            if not response:
                return
            page = response.json
            mids += [item["mid"] for item in page["items"] if item.get("mid")]
            cursor, complete = page["next"] - 1, page["complete"]
        self.pool.record_fetched(device, cursor, mids)
        self._request("POST", "/v1/sync/ack", device.token, {"cursor": cursor})
        if self.rng.random() < 0.1:
            self._register(device)     # apps register again when they start

    def _step(self, devices):
        waiting = [d for d in devices if d.unread]
        if not waiting:
            for _ in range(self.rng.choice((1, 1, 1, 2, 4))):
                self._send_message(devices)
            return
        device, chance = self.rng.choice(waiting), self.rng.random()
        if device.notified_at and chance < 0.5:
            self._fetch(device)
        elif device.notified_at and chance < 0.7:
            self._send_message(devices)
        elif chance > 0.99:
            self._fetch(device)         # the user opens the app without a notification

    def work(self):
        for devices in self.accounts:
            for device in devices:
                self._register(device)
                self.pool.put("registered", device.name)
        while not self.idle:
            self._step(self.rng.choice(self.accounts))
            time.sleep(self.rng.expovariate(self.pool.spec["rate"]))


def main():
    with open(sys.argv[1]) as f:
        pool = PushPool(json.load(f))
    return pool.run([PushWorker(pool, n) for n in range(len(pool.spec["worker_devices"]))])


if __name__ == "__main__":
    sys.exit(main())
