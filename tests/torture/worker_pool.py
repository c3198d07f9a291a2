"""Base classes for workload processes that run one client per thread.

Each thread (a worker) has a device of its own, from the list `worker_devices` in the process's
JSON spec. A device's `source` is the local IP address from which it connects.

The process reads commands from stdin, one per line: "drain" (start no new operations), "read"
(do the final reads) and "end". A subclass may handle further commands. Twice a second, the
process prints its status as a line of JSON.
"""

import json
import random
import ssl
import sys
import threading
import time

from support.api.http_client import ClusterClient
from torture.history import History

TIMEOUT_S = 4.0     # of one request


class WorkerPool:
    def __init__(self, spec):
        self.spec = spec
        self.history = History(spec["history"])
        self.ssl = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.ssl.load_verify_locations(spec["ca"])
        self.lock = threading.Lock()
        self.problems = {}
        self.draining = self.reading = self.stopped = False

    def put(self, kind, *fields):
        with self.lock:
            self.history.put(kind, *fields)

    def problem(self, name):
        """Counts a failed request under its problem type or error name."""
        with self.lock:
            self.problems[name] = self.problems.get(name, 0) + 1

    def state(self):
        """Returns the subclass's additional status fields."""
        return {}

    def handle_command(self, words):
        """Handles a command that is specific to the subclass."""

    def _print_status(self, read):
        """`read` is None until the workers finish. It is then 0, because run.py sums it as a
        count of inbox scans, which only the message workload does."""
        state = self.state()
        with self.lock:
            self.history.flush()
            print(json.dumps({"devices": 0, "connected": 0, "pending": 0, "read": read,
                              "problems": self.problems, **state}), flush=True)

    def _read_commands(self):
        for line in sys.stdin:
            words = line.split()
            if words == ["end"]:
                break
            self.draining |= words == ["drain"]
            self.reading |= words == ["read"]
            self.handle_command(words)
        self.stopped = True

    def run(self, workers):
        """Runs until the "end" command or a worker's failure. Returns the exit status."""
        for worker in workers:
            worker.start()
        threading.Thread(target=self._read_commands, daemon=True).start()
        while not self.stopped and not any(w.error for w in workers):
            self._print_status(None if any(w.is_alive() for w in workers) else 0)
            time.sleep(0.5)
        for worker in workers:
            worker.join(TIMEOUT_S * 2)
        self._print_status(0)
        with self.lock:
            self.history.close()
        return 1 if any(w.error for w in workers) else 0


class Worker(threading.Thread):
    def __init__(self, pool, number):
        super().__init__(daemon=True)
        self.pool = pool
        self.number = number
        self.device = pool.spec["worker_devices"][number]
        self.rng = random.Random(f"{pool.spec['seed']}/{number}")
        self.client = ClusterClient(pool.spec["gateways"], pool.ssl,
                                    self.device["source"], self.rng, TIMEOUT_S)
        self.error = None

    @property
    def idle(self):
        """Whether the worker must stop starting new operations."""
        return self.pool.draining or self.pool.stopped

    def work(self):
        raise NotImplementedError

    def run(self):
        try:
            self.work()
        except Exception as e:      # makes the pool exit with an error
            self.error = e
            raise
