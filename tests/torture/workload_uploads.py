"""A process of porters: they upload files by tus through whichever gateway is up, die in
the middle and go on, read what is there, and take some of it away (check_media.py judges them).

usage: workload_uploads.py SPEC.json

SPEC: {seed, pace, history, ca, gateways: [ADDRESS:PORT], sources: [ADDRESS], phones:
[{account, token}]}; a phone for each porter.  After "read" each reads all that it left.

The bytes are noise, as what phones encrypt.  A file that was reported final is read in
parts while the run goes on, and whole at its end.
"""

import base64
import hashlib
import json
import random
import sys
import time

from http_client import Failed, Unknown
from worker_pool import Desk, Worker

OCTETS = "application/offset+octet-stream"
KEPT = 40               # files of a porter; then some have to go
AGAIN = {423, 429, 500, 503}
LOOK_S, LAST_S = 20.0, 60.0     # patience with a file: some other time; at the end


def text(data):
    return base64.b64encode(data).decode()


class File:
    def __init__(self, dice):
        kind = dice.random()
        self.size = 0 if kind < 0.03 else dice.randint(1, 5000) if kind < 0.3 else \
            dice.randint(5000, 300000) if kind < 0.85 else \
            dice.randint(300000, 6 << 20) if kind < 0.95 else dice.randint(8 << 20, 16 << 20)
        self.seed = dice.randrange(1 << 62)
        self.digest = hashlib.sha256(self.data()).digest()
        self.url = None

    def data(self):
        return random.Random(self.seed).randbytes(self.size)

    @property
    def name(self):
        return self.url.rsplit("/", 1)[-1]


class Depot(Desk):
    """What the porters share."""

    def __init__(self, spec):
        super().__init__(spec)
        self.open = self.final = self.reads = 0

    def count(self, **by):
        with self.lock:
            for name, n in by.items():
                setattr(self, name, getattr(self, name) + n)

    def state(self):
        return {"open": self.open, "final": self.final, "pages": self.reads}


class Porter(Worker):
    def __init__(self, desk, number):
        super().__init__(desk, number)
        phone = desk.spec["phones"][number]
        self.me, self.token = phone["account"], phone["token"]
        self.kept = []

    def _ask(self, method, path, *body, **fields):
        """An answer that says something; None: it was broken off, or is to come later."""
        try:
            answer = self.caller.ask(method, path, self.token, *body, **fields)
        except (Failed, Unknown) as e:
            self.desk.problem(str(e))
        else:
            if answer.status not in AGAIN:
                return answer
            self.desk.problem(str(answer.status))
        time.sleep(self.dice.uniform(0.05, 0.5))
        return None

    def _tus(self, method, path, *body, **fields):
        if body:
            fields["Content_Type"] = OCTETS
        return self._ask(method, path, *body, Tus_Resumable="1.0.0", **fields)

    # ---- up

    def _told(self, file, offset):
        self.desk.put("told", self.me, file.name, offset)
        if offset == file.size:
            self.desk.put("final", self.me, file.name)
        return offset

    def _create(self, file, data):
        """How far it has come, or None: nobody knows its URL."""
        part = data[:self.dice.randint(0, file.size)] if self.dice.random() < 0.3 else b""
        self.desk.put("offer", self.me, file.digest.hex(), file.size)
        answer = self._tus("POST", "/v1/media", *([part] if part else []),
                           Upload_Length=file.size,
                           Upload_Metadata=f"digest {text(file.digest)}")
        if not answer:
            return None
        if answer.status != 201:
            raise RuntimeError(f"POST /v1/media: {answer}")
        file.url = answer.fields["Location"]
        self.desk.put("made", self.me, file.name, file.digest.hex(), file.size)
        return self._told(file, answer.number("Upload-Offset"))

    def _patch(self, file, data, at):
        """Some of what is left; returns as _offset()."""
        end = file.size if self.dice.random() < 0.6 else self.dice.randint(at, file.size)
        part, fields = data[at:end], {"Upload_Offset": at}
        if self.dice.random() < 0.2:
            fields["Upload_Checksum"] = f"sha256 {text(hashlib.sha256(part).digest())}"
        if self.dice.random() < 0.15:
            fields["dies_at"] = self.dice.randint(0, len(part))
        return self._offset(file, self._tus("PATCH", file.url, part, **fields))

    def _offset(self, file, answer):
        """Where it goes on; None: ask.  False: there is no such upload any more."""
        if not answer or answer.status == 409:
            return None
        if answer.status in (200, 204):
            return self._told(file, answer.number("Upload-Offset"))
        self.desk.put("spoilt", self.me, file.name, answer.status, answer.problem)
        return False

    def _upload(self):
        file = File(self.dice)
        data, given_up = file.data(), self.dice.random() < 0.05
        at = self._create(file, data)
        # Without its URL nobody can go on with it.
        while file.url and at is not False and at != file.size and not self.desk.over:
            if given_up and at:
                return
            at = self._offset(file, self._tus("HEAD", file.url)) if at is None else \
                self._patch(file, data, at)
        if at == file.size:
            self.kept.append(file)
            self.desk.count(final=1)

    # ---- down

    def _read(self, file, first, end, patience):
        """Bytes first to end, that one not included."""
        fields = {"Range": f"bytes={first}-{end - 1}"} if end - first < file.size else {}
        until, answer = time.monotonic() + patience, None
        while not answer and not self.desk.over and time.monotonic() < until:
            answer = self._ask("GET", file.url, **fields)
        self.desk.count(reads=1)
        if not answer:
            return      # check_media.py misses what was never read in the end
        good = answer.status in (200, 206) and answer.content == file.data()[first:end]
        self.desk.put("got", self.me, file.name, self.caller.last, first, end,
                      "good" if good else "changed" if answer.status < 300
                      else str(answer.status))

    def _look_in(self):
        file = self.dice.choice(self.kept)
        first = self.dice.randint(0, max(0, file.size - 1))
        self._read(file, first, min(file.size, first + self.dice.randint(1, 1 << 20)),
                   LOOK_S)

    def _take_away(self):
        file = self.kept.pop(self.dice.randrange(len(self.kept)))
        self.desk.put("dropping", self.me, file.name)
        while not self.desk.over:
            answer = self._tus("DELETE", file.url)
            if answer and answer.status in (204, 404):
                self.desk.put("dropped", self.me, file.name)
                return
            if answer:
                raise RuntimeError(f"DELETE {file.url}: {answer}")

    # ---- all day

    def work(self):
        while not self.idle:
            step = self.dice.random()
            if not self.kept or (step < 0.55 and len(self.kept) < KEPT):
                self.desk.count(open=1)
                self._upload()
                self.desk.count(open=-1)
            elif step < 0.85:
                self._look_in()
            else:
                self._take_away()
            time.sleep(self.dice.expovariate(self.desk.spec["pace"]))
        while not self.desk.reading and not self.desk.over:
            time.sleep(0.1)
        for file in self.kept:
            self._read(file, 0, file.size, LAST_S)


def main():
    with open(sys.argv[1]) as f:
        depot = Depot(json.load(f))
    return depot.run([Porter(depot, n) for n in range(len(depot.spec["phones"]))])


if __name__ == "__main__":
    sys.exit(main())
