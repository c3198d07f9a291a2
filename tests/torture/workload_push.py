"""A process of devices that sleep until their push service rings, of people who write to
them, and of those services (check_push.py judges them).

usage: workload_push.py SPEC.json

SPEC: {seed, pace, history, ca, gateways: [ADDRESS:PORT], sources: [ADDRESS], writers:
[{account, device, token}], accounts: [[{account, device, token}]], bells: {host, cert, key,
n}}.  Each writer has its share of the accounts.

Who got something is left alone, most of the time, until it was woken: what is forgotten
stays forgotten.  After "quiet" nobody writes, nobody comes, and the services are well.
"lie": from now on they say that they rang, and do not.
"""

import base64
import json
import os
import random
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "scenario"))

from lib.push_service import Browser  # noqa: E402
from mock_push import Bell, context  # noqa: E402
from http_client import Failed, Unknown  # noqa: E402
from worker_pool import Desk, Worker  # noqa: E402


def text(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Sleeper:
    """A device as it knows itself."""

    def __init__(self, spec, bell):
        self.account, self.number = spec["account"], spec["device"]
        self.name = f"{self.account}/{self.number}"
        self.token = spec["token"]
        self.browser = Browser(bell, self.name)
        self.cursor = 0
        self.owed = {}          # mid -> when it was written: not fetched, and not woken for
        self.unread = set()
        self.rang = None        # when, since it came last


class Night(Desk):
    def __init__(self, spec):
        super().__init__(spec)
        bells = spec["bells"]
        self.bells = [Bell(bells["host"], context(bells["cert"], bells["key"]),
                           random.Random(f"{spec['seed']}/bell/{i}"), self.asked)
                      for i in range(bells["n"])]
        self.accounts = [[Sleeper(d, self.bells[i % bells["n"]]) for d in devices]
                         for i, devices in enumerate(spec["accounts"])]
        self.sleepers = {f"/{s.name}": s for devices in self.accounts for s in devices}
        self.rings = self.written = 0

    def asked(self, path, body, rings, answer):
        sleeper = self.sleepers[path]
        said = sleeper.browser.open(body)
        with self.lock:
            now = time.monotonic()
            self.history.put("rang" if rings else "unrung", sleeper.name, said["quipu"],
                             said.get("badge"), answer)
            if not rings:
                return
            self.rings += 1
            sleeper.rang = now
            sleeper.owed = {mid: t for mid, t in sleeper.owed.items() if t > now}

    def wrote(self, devices, mid):
        """Before it goes out."""
        with self.lock:
            self.history.put("wrote", devices[0].account, mid)
            self.written += 1
            for s in devices:
                s.owed[mid] = time.monotonic()
                s.unread.add(mid)

    def came(self, sleeper, cursor, mids):
        """It has them; the server is to hear of it."""
        with self.lock:
            self.history.put("came", sleeper.name, cursor, mids)
            for mid in mids:
                sleeper.owed.pop(mid, None)
                sleeper.unread.discard(mid)
            sleeper.cursor = cursor
            sleeper.rang = None

    def order(self, words):
        for bell in self.bells:
            bell.calm |= words == ["quiet"]
            bell.lies |= words == ["lie"]

    def state(self):
        with self.lock:
            return {"rings": self.rings, "written": self.written,
                    "asleep": sum(bool(s.owed) for s in self.sleepers.values())}


class Writer(Worker):
    def __init__(self, desk, number):
        super().__init__(desk, number)
        self.token = desk.spec["writers"][number]["token"]
        self.accounts = desk.accounts[number::len(desk.spec["writers"])]
        self.seq = 0

    def _ask(self, method, path, token, body=None):
        """Until it is known what came of it; None: the run is over."""
        while not self.desk.over:
            try:
                answer = self.caller.ask_json(method, path, token, body)
            except (Failed, Unknown) as e:
                self.desk.problem(str(e))
            else:
                if answer.status in (200, 204):
                    return answer
                self.desk.problem(answer.problem)
                if answer.status < 429:
                    raise RuntimeError(f"{method} {path}: {answer}")
            time.sleep(self.dice.uniform(0.05, 0.4))
        return None

    def _write(self, devices):
        mid = text(os.urandom(16))
        self.seq += 1
        self.desk.wrote(devices, mid)
        if self._ask("PUT", f"/v1/messages/{devices[0].account}", self.token, {
                "seq": self.seq, "after": 0, "mid": mid, "seen": 0, "class": 1,
                "body": "aGVsbG8"}):
            self.desk.put("taken", devices[0].account, mid)

    def _register(self, sleeper):
        self._ask("PUT", "/v1/push", sleeper.token, sleeper.browser.place())

    def _come(self, sleeper):
        """It fetches all that there is, and says so."""
        cursor, mids, complete = sleeper.cursor, [], False
        while not complete:
            answer = self._ask("GET", f"/v1/sync?cursor={cursor}&limit=500", sleeper.token)
            if not answer:
                return
            page = answer.json
            mids += [item["mid"] for item in page["items"] if item.get("mid")]
            cursor, complete = page["next"] - 1, page["complete"]
        self.desk.came(sleeper, cursor, mids)
        self._ask("POST", "/v1/sync/ack", sleeper.token, {"cursor": cursor})
        if self.dice.random() < 0.1:
            self._register(sleeper)     # as apps do when they start

    def _step(self, devices):
        waiting = [s for s in devices if s.unread]
        if not waiting:
            for _ in range(self.dice.choice((1, 1, 1, 2, 4))):
                self._write(devices)
            return
        sleeper, chance = self.dice.choice(waiting), self.dice.random()
        if sleeper.rang and chance < 0.5:
            self._come(sleeper)
        elif sleeper.rang and chance < 0.7:
            self._write(devices)
        elif chance > 0.99:
            self._come(sleeper)         # by itself

    def work(self):
        for devices in self.accounts:
            for sleeper in devices:
                self._register(sleeper)
                self.desk.put("slept", sleeper.name)
        while not self.idle:
            self._step(self.dice.choice(self.accounts))
            time.sleep(self.dice.expovariate(self.desk.spec["pace"]))


def main():
    with open(sys.argv[1]) as f:
        night = Night(json.load(f))
    for bell in night.bells:
        bell.start()
    return night.run([Writer(night, n) for n in range(len(night.spec["writers"]))])


if __name__ == "__main__":
    sys.exit(main())
