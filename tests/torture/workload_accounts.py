"""A process of clerks: they make accounts, devices and cursors, change them, look at
them, and note each call with its begin, its end and its answer (linearizability.py judges them).

usage: workload_accounts.py SPEC.json

SPEC: {seed, pace, history, ca, gateways: [ADDRESS:PORT], admins: [SOCKET],
sources: [ADDRESS], postmen: [{account, device, token}]}; a postman for each clerk, who
sends to the accounts so that their inboxes grow.  Three clerks share an account for some
hundred calls, then take a new one.  Commands on stdin as workload_messages.py has them: after "quiet"
nothing new is begun.

What is known of a call: ok, with its answer, a refusal by the account being one; fail,
when nothing was done for sure (not sent, or the server says so); else unknown.  A send
and a cursor are repeated until they are known, as a device does.  A send's tries are one
call, by its number; a cursor's are calls of their own, for one may move the cursor, lose
its answer, and the next find the device removed.
"""

import base64
import json
import os
import socket
import sys
import time

from http_client import PATIENCE_S, Failed, Unknown
from worker_pool import Desk, Worker

SHARE = 3               # clerks on one account
LIFE = (100, 220)       # calls of one account
REPEAT_S = 60.0         # then even a repeated call stays unknown
AS_ONE, EACH = 1, 2     # what tries of a repeated call are

# What an account itself answers.
ANSWERS = {"exists", "not-found", "too-many-devices", "device-removed", "ahead",
           "unknown-recipient", "settled", "seq-conflict", "gap", "clock"}
# Refused before anything was done.
NOTHING = {"busy", "draining", "mailbox-full", "too-many-open", "token-expired",
           "token-invalid", "not-enabled"}


class Record:
    """An account as its clerks think it is; only for drawing what to do next."""

    def __init__(self, dice):
        self.id = f"{dice.randrange(1, 1 << 63):016x}"
        self.devices = []
        self.end = 0
        self.left = dice.randint(*LIFE)
        self.made = False

    def learn(self, end, devices):
        self.end = max(self.end, end)
        self.devices = list(devices)


class Office(Desk):
    """What the clerks share."""

    def __init__(self, spec):
        super().__init__(spec)
        self.calls = 0
        self.known = 0
        self.records = {}

    def record(self, group, dice):
        with self.lock:
            record = self.records.get(group)
            if not record or record.left <= 0:
                record = self.records[group] = Record(dice)
            record.left -= 1
            return record

    def begin(self, key, op, argument):
        with self.lock:
            self.calls += 1
            self.history.put("asked", self.calls, key, op, argument)
            return self.calls

    def end(self, call, outcome, value):
        with self.lock:
            self.known += outcome == "ok"
            self.history.put("answered", call, outcome, value)

    def state(self):
        return {"calls": self.calls, "known": self.known}


class Clerk(Worker):
    def __init__(self, desk, number):
        super().__init__(desk, number)
        self.postman = desk.spec["postmen"][number]
        self.seq = 0
        self.tokens = {}

    # ---- asking

    def _admin(self, verb, **members):
        path = self.dice.choice(self.desk.spec["admins"])
        with socket.socket(socket.AF_UNIX) as s:
            s.settimeout(PATIENCE_S)
            try:
                s.connect(path)
                s.sendall(json.dumps({"command": verb, **members}).encode() + b"\n")
            except OSError as e:
                # Half a request is none: the server waits for its line's end.
                raise Failed(type(e).__name__) from None
            got = b""
            try:
                while not got.endswith(b"\n"):
                    more = s.recv(1 << 16)
                    if not more:
                        raise Unknown("hung up")
                    got += more
            except OSError as e:
                raise Unknown(type(e).__name__) from None
        answer = json.loads(got)
        if answer["ok"]:
            return answer
        name, detail = answer["error"], answer["detail"]
        if name == "bad-request":
            raise RuntimeError(f"{verb}: {detail}")
        if name in ANSWERS:
            return name
        if name in NOTHING or (name == "unavailable" and "nothing was done" in detail):
            raise Failed(name)
        raise Unknown(f"{name}: {detail}" if name == "internal" else name)

    def _rest(self, method, path, token, body=None):
        answer = self.caller.ask_json(method, path, token, body)
        if answer.status in (200, 204):
            return answer.json
        problem = answer.json
        name = problem["type"].rsplit("/", 1)[-1]
        if name == "bad-request":
            raise RuntimeError(f"{method} {path}: {problem}")
        if name in ANSWERS:
            return name
        if name in NOTHING or problem.get("outcome") == "none":
            raise Failed(name)
        raise Unknown(name)

    def _token(self, key, device):
        """By a node whose clock may be off; a refused one is asked for again."""
        token = self.tokens.get((key, device))
        if not token:
            answer = self._admin("token", account=key, device=device, epoch=1,
                                 ttl=24 * 3600)
            token = self.tokens[key, device] = answer["token"]
        return token

    # ---- the calls; each returns what linearizability.py takes for its answer

    def _account_add(self, key):
        answer = self._admin("account-add", id=key)
        return answer if isinstance(answer, str) else "ok"

    def _erase(self, key):
        answer = self._admin("account-erase", account=key)
        return answer if isinstance(answer, str) else "ok"

    def _device_add(self, key):
        answer = self._admin("device-add", account=key)
        return answer if isinstance(answer, str) else answer["device"]

    def _device_remove(self, key, device):
        answer = self._admin("device-remove", account=key, device=device)
        return answer if isinstance(answer, str) else "ok"

    def _look(self, key):
        answer = self._admin("account", account=key)
        if isinstance(answer, str):
            return answer
        return [answer["end"], sorted(answer["devices"])]

    def _read(self, key, device):
        answer = self._rest("GET", "/v1/account", self._token(key, device))
        if isinstance(answer, str):
            return answer
        return [answer["n"], answer["cursor"], sorted(answer["devices"])]

    def _cursor(self, key, device, to):
        answer = self._rest("POST", "/v1/sync/ack", self._token(key, device),
                            {"cursor": to})
        return answer or "ok"

    def _send(self, key, seq, mid):
        answer = self._rest("PUT", f"/v1/messages/{key}", self.postman["token"], {
            "seq": seq, "after": 0, "mid": mid, "seen": 0, "class": 2,
            "body": base64.urlsafe_b64encode(mid.encode()).rstrip(b"=").decode()})
        return answer if isinstance(answer, str) else "ok"

    # ---- one call, to its end or to the end of what can be known

    def _call(self, key, op, argument, ask, repeat=None):
        desk = self.desk
        number = desk.begin(key, op, argument)
        end, unknown = time.monotonic() + REPEAT_S, False
        while True:
            try:
                value = ask()
                desk.end(number, "ok", value)
                return value
            except Failed as e:
                desk.problem(str(e))
                if str(e).startswith("token-"):
                    self.tokens = {k: t for k, t in self.tokens.items() if k[0] != key}
                outcome = "unknown" if unknown and repeat != EACH else "fail"
            except Unknown as e:
                desk.problem(str(e))
                outcome, unknown = "unknown", True
            if not repeat or not unknown or time.monotonic() > end or desk.over:
                desk.end(number, outcome, None)
                return None
            if repeat == EACH:
                desk.end(number, outcome, None)
                number = desk.begin(key, op, argument)
            time.sleep(self.dice.uniform(0.05, 0.3))

    def _look_at(self, record):
        got = self._call(record.id, "look", [], lambda: self._look(record.id))
        if isinstance(got, list):
            record.made = True
            record.learn(*got)

    def _work(self, record):
        key, dice = record.id, self.dice
        if not record.made:
            self._call(key, "account-add", [], lambda: self._account_add(key))
            self._look_at(record)
            return
        ops = {"look": 12, "send": 24, "device-add": 3 if record.devices else 20,
               "account-add": 1, "erase": 1 if record.left < 5 else 0}
        if record.devices:
            ops |= {"read": 26, "cursor": 30, "device-remove": len(record.devices)}
        op = dice.choices(list(ops), list(ops.values()))[0]
        # One that is gone, or was never there, now and then.
        device = dice.choice([*record.devices, dice.choice(record.devices) + 1]
                             ) if record.devices and dice.random() < 0.1 else \
            dice.choice(record.devices or [1])
        if op == "look":
            self._look_at(record)
        elif op == "send":
            self.seq += 1
            mid = base64.urlsafe_b64encode(os.urandom(16)).rstrip(b"=").decode()
            self._call(key, "send", [], lambda: self._send(key, self.seq, mid),
                       AS_ONE)
        elif op == "device-add":
            if isinstance(self._call(key, op, [], lambda: self._device_add(key)),
                          int):
                self._look_at(record)
        elif op == "account-add":
            self._call(key, op, [], lambda: self._account_add(key))
        elif op == "erase":
            self._call(key, op, [], lambda: self._erase(key))
        elif op == "device-remove":
            self._call(key, op, [device], lambda: self._device_remove(key, device))
        elif op == "read":
            got = self._call(key, op, [device], lambda: self._read(key, device))
            if isinstance(got, list):
                record.learn(got[0], got[2])
        elif op == "cursor":
            to = max(0, record.end + dice.choice((-3, -2, -1, 0, 0, 0, 1)))
            self._call(key, op, [device, to], lambda: self._cursor(key, device, to),
                       EACH)

    def work(self):
        while not self.idle:
            self._work(self.desk.record(self.number // SHARE, self.dice))
            time.sleep(self.dice.expovariate(self.desk.spec["pace"]))


def main():
    with open(sys.argv[1]) as f:
        office = Office(json.load(f))
    return office.run([Clerk(office, n) for n in range(len(office.spec["postmen"]))])


if __name__ == "__main__":
    sys.exit(main())
