"""A process of clients that work in threads: what they share, how it is told what to do,
and how it says how far it is.

Commands on stdin, a line each, as workload_messages.py has them: "quiet": nothing new is begun; "read":
what there is is read once more; "end".  A process may know others of its own.  Twice a
second it writes a line of JSON.
"""

import json
import random
import ssl
import sys
import threading
import time

from http_client import PATIENCE_S, Caller
from history import History


class Desk:
    def __init__(self, spec):
        self.spec = spec
        self.history = History(spec["history"])
        self.ssl = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.ssl.load_verify_locations(spec["ca"])
        self.lock = threading.Lock()
        self.problems = {}
        self.quiet = self.reading = self.over = False

    def put(self, kind, *fields):
        with self.lock:
            self.history.put(kind, *fields)

    def problem(self, name):
        with self.lock:
            self.problems[name] = self.problems.get(name, 0) + 1

    def state(self):
        """What this process says more of itself."""
        return {}

    def order(self, words):
        """A command of its own."""

    def _say(self, read):
        state = self.state()
        with self.lock:
            self.history.flush()
            print(json.dumps({"phones": 0, "live": 0, "open": 0, "read": read,
                              "problems": self.problems, **state}), flush=True)

    def _obey(self):
        for line in sys.stdin:
            words = line.split()
            if words == ["end"]:
                break
            self.quiet |= words == ["quiet"]
            self.reading |= words == ["read"]
            self.order(words)
        self.over = True

    def run(self, workers):
        """Until it is told to end, or a worker fails; the exit status."""
        for worker in workers:
            worker.start()
        threading.Thread(target=self._obey, daemon=True).start()
        while not self.over and not any(w.error for w in workers):
            self._say(None if any(w.is_alive() for w in workers) else 0)
            time.sleep(0.5)
        for worker in workers:
            worker.join(PATIENCE_S * 2)
        self._say(0)
        with self.lock:
            self.history.close()
        return 1 if any(w.error for w in workers) else 0


class Worker(threading.Thread):
    def __init__(self, desk, number):
        super().__init__(daemon=True)
        self.desk = desk
        self.number = number
        self.dice = random.Random(f"{desk.spec['seed']}/{number}")
        self.caller = Caller(desk.spec["gateways"], desk.ssl,
                             desk.spec["sources"][number], self.dice)
        self.error = None

    @property
    def idle(self):
        """Nothing new is begun."""
        return self.desk.quiet or self.desk.over

    def work(self):
        raise NotImplementedError

    def run(self):
        try:
            self.work()
        except Exception as e:      # the process must end with it
            self.error = e
            raise
