"""The account workload. Workers create, change and query accounts, devices and cursors, and
record each call's invocation and response for linearizability.py.

usage: workload_accounts.py SPEC.json

SPEC: {seed, rate, history, ca, gateways: [ADDRESS:PORT], data_dirs: [DIRECTORY],
worker_devices: [{account, device, token, source}]}. Each worker uses its own device to send
messages to the account under test. Three workers share that account for up to 220 calls, and then
move to a new one. `key` is the account's ID in hex.
worker_pool.py describes the commands on stdin.

A call's outcome is "ok" if the account returned a response, including a rejection; "fail" if it
certainly had no effect; and otherwise "unknown". Sends and cursor updates are retried until the
outcome is known, as on a real device. All attempts of a send count as one call, because its seq
deduplicates them. Each attempt of a cursor update is a separate call: one may move the cursor and
lose its response, and the next may find the device removed.
"""

import base64
import json
import os
import sys
import time

from support.api.http_client import NoEffect, OutcomeUnknown
from support.server import Admin, AdminError
from torture.worker_pool import TIMEOUT_S, Worker, WorkerPool

WORKERS_PER_ACCOUNT = 3
CALLS_PER_ACCOUNT = (100, 220)
RETRY_TIMEOUT_S = 60.0              # after this, a retried call stays unknown
AS_ONE_CALL, AS_NEW_CALLS = 1, 2    # how retries appear in the history

# Errors that result from the account's state, and so count as responses.
ACCOUNT_ERRORS = {"exists", "not-found", "too-many-devices", "device-removed", "ahead",
                  "unknown-recipient", "settled", "seq-conflict", "gap", "clock"}
# Errors that guarantee that the request had no effect.
NO_EFFECT_ERRORS = {"busy", "draining", "mailbox-full", "too-many-open", "token-expired",
                    "token-invalid", "not-enabled"}


class AccountView:
    """The workers' approximate view of an account, used only to choose the next operation."""

    def __init__(self, rng):
        self.id = f"{rng.randrange(1, 1 << 63):016x}"
        self.devices = []
        self.end = 0        # highest inbox number
        self.calls_left = rng.randint(*CALLS_PER_ACCOUNT)
        self.created = False

    def update(self, end, devices):
        self.end = max(self.end, end)
        self.devices = list(devices)


class AccountPool(WorkerPool):
    """State that the account workers share."""

    def __init__(self, spec):
        super().__init__(spec)
        self.call_count = 0
        self.known = 0      # calls with the outcome "ok"
        self.views = {}     # group of workers -> its current AccountView

    def view(self, group, rng):
        with self.lock:
            view = self.views.get(group)
            if not view or view.calls_left <= 0:
                view = self.views[group] = AccountView(rng)
            view.calls_left -= 1
            return view

    def begin(self, key, op, argument):
        with self.lock:
            self.call_count += 1
            self.history.put("asked", self.call_count, key, op, argument)
            return self.call_count

    def end(self, call, outcome, value):
        with self.lock:
            self.known += outcome == "ok"
            self.history.put("answered", call, outcome, value)

    def state(self):
        return {"calls": self.call_count, "known": self.known}


class AccountWorker(Worker):
    def __init__(self, pool, number):
        super().__init__(pool, number)
        self.seq = 0
        self.tokens = {}

    # ---- Requests

    def _admin(self, command, **params):
        data = self.rng.choice(self.pool.spec["data_dirs"])
        try:
            admin = Admin(data, TIMEOUT_S, wait_for_backlog=False)
        except OSError as e:
            raise NoEffect(type(e).__name__) from None
        try:
            with admin:
                return admin(command, **params)
        except OSError as e:
            raise OutcomeUnknown(type(e).__name__) from None
        except AdminError as e:
            name, detail = e.error, e.detail
        if name == "bad-request":
            raise RuntimeError(f"{command}: {detail}")
        if name in ACCOUNT_ERRORS:
            return name
        if name in NO_EFFECT_ERRORS or (name == "unavailable" and "nothing was changed" in detail):
            raise NoEffect(name)
        raise OutcomeUnknown(f"{name}: {detail}" if name == "internal" else name)

    def _rest(self, method, path, token, body=None):
        response = self.client.request_json(method, path, token, body)
        if response.status in (200, 204):
            return response.json
        problem = response.json
        name = problem["type"].rsplit("/", 1)[-1]
        if name == "bad-request":
            raise RuntimeError(f"{method} {path}: {problem}")
        if name in ACCOUNT_ERRORS:
            return name
        if name in NO_EFFECT_ERRORS or problem.get("outcome") == "none":
            raise NoEffect(name)
        raise OutcomeUnknown(name)

    def _token(self, key, device):
        """Returns a cached token. The issuing node's clock may be wrong, so _call() discards
        tokens that are rejected."""
        token = self.tokens.get((key, device))
        if not token:
            response = self._admin("token", account=key, device=device, epoch=1,
                                   ttl=24 * 3600)
            token = self.tokens[key, device] = response["token"]
        return token

    # ---- Operations. Each returns its response in the form that linearizability.py expects.

    def _account_add(self, key):
        response = self._admin("account-add", id=key)
        return response if isinstance(response, str) else "ok"

    def _erase(self, key):
        response = self._admin("account-erase", account=key)
        return response if isinstance(response, str) else "ok"

    def _device_add(self, key):
        response = self._admin("device-add", account=key)
        return response if isinstance(response, str) else response["device"]

    def _device_remove(self, key, device):
        response = self._admin("device-remove", account=key, device=device)
        return response if isinstance(response, str) else "ok"

    def _lookup(self, key):
        response = self._admin("account", account=key)
        if isinstance(response, str):
            return response
        return [response["end"], sorted(response["devices"])]

    def _read(self, key, device):
        response = self._rest("GET", "/v1/account", self._token(key, device))
        if isinstance(response, str):
            return response
        return [response["n"], response["cursor"], sorted(response["devices"])]

    def _cursor(self, key, device, to):
        response = self._rest("POST", "/v1/sync/ack", self._token(key, device),
                              {"cursor": to})
        return response or "ok"

    def _send(self, key, seq, mid):
        response = self._rest("PUT", f"/v1/messages/{key}", self.device["token"], {
            "seq": seq, "after": 0, "mid": mid, "seen": 0, "class": 2,
            "body": base64.urlsafe_b64encode(mid.encode()).rstrip(b"=").decode()})
        return response if isinstance(response, str) else "ok"

    # ---- Recording and retrying calls

    def _call(self, key, op, argument, attempt, retry=None):
        pool = self.pool
        number = pool.begin(key, op, argument)
        end, unknown = time.monotonic() + RETRY_TIMEOUT_S, False
        while True:
            try:
                value = attempt()
                pool.end(number, "ok", value)
                return value
            except NoEffect as e:
                pool.problem(str(e))
                if str(e).startswith("token-"):
                    self.tokens = {k: t for k, t in self.tokens.items() if k[0] != key}
                outcome = "unknown" if unknown and retry != AS_NEW_CALLS else "fail"
            except OutcomeUnknown as e:
                pool.problem(str(e))
                outcome, unknown = "unknown", True
            if not retry or not unknown or time.monotonic() > end or pool.stopped:
                pool.end(number, outcome, None)
                return None
            if retry == AS_NEW_CALLS:
                pool.end(number, outcome, None)
                number = pool.begin(key, op, argument)
            time.sleep(self.rng.uniform(0.05, 0.3))

    def _refresh(self, view):
        got = self._call(view.id, "look", [], lambda: self._lookup(view.id))
        if isinstance(got, list):
            view.created = True
            view.update(*got)

    def _step(self, view):
        key, rng = view.id, self.rng
        if not view.created:
            self._call(key, "account-add", [], lambda: self._account_add(key))
            self._refresh(view)
            return
        ops = {"look": 12, "send": 24, "device-add": 3 if view.devices else 20,
               "account-add": 1, "erase": 1 if view.calls_left < 5 else 0}
        if view.devices:
            ops |= {"read": 26, "cursor": 30, "device-remove": len(view.devices)}
        op = rng.choices(list(ops), list(ops.values()))[0]
        # Occasionally pick a device that was removed or never existed.
        device = rng.choice([*view.devices, rng.choice(view.devices) + 1]
                             ) if view.devices and rng.random() < 0.1 else \
            rng.choice(view.devices or [1])
        if op == "look":
            self._refresh(view)
        elif op == "send":
            self.seq += 1
            mid = base64.urlsafe_b64encode(os.urandom(16)).rstrip(b"=").decode()
            self._call(key, "send", [], lambda: self._send(key, self.seq, mid),
                       AS_ONE_CALL)
        elif op == "device-add":
            if isinstance(self._call(key, op, [], lambda: self._device_add(key)),
                          int):
                self._refresh(view)
        elif op == "account-add":
            self._call(key, op, [], lambda: self._account_add(key))
        elif op == "erase":
            self._call(key, op, [], lambda: self._erase(key))
        elif op == "device-remove":
            self._call(key, op, [device], lambda: self._device_remove(key, device))
        elif op == "read":
            got = self._call(key, op, [device], lambda: self._read(key, device))
            if isinstance(got, list):
                view.update(got[0], got[2])
        elif op == "cursor":
            to = max(0, view.end + rng.choice((-3, -2, -1, 0, 0, 0, 1)))
            self._call(key, op, [device, to], lambda: self._cursor(key, device, to),
                       AS_NEW_CALLS)

    def work(self):
        while not self.idle:
            self._step(self.pool.view(self.number // WORKERS_PER_ACCOUNT, self.rng))
            time.sleep(self.rng.expovariate(self.pool.spec["rate"]))


def main():
    with open(sys.argv[1]) as f:
        pool = AccountPool(json.load(f))
    return pool.run([AccountWorker(pool, n) for n in range(len(pool.spec["worker_devices"]))])


if __name__ == "__main__":
    sys.exit(main())
