"""The upload workload. Workers upload files with tus through random gateways, abort and resume
uploads, download files and delete some. check_media.py checks the resulting history.

usage: workload_uploads.py SPEC.json

SPEC: {seed, rate, history, ca, gateways: [ADDRESS:PORT],
worker_devices: [{account, token, source}]}, with one device per worker.

The files contain random bytes, like encrypted attachments. Workers download random ranges of
completed files during the run, and all remaining files in full after the "read" command.
"""

import base64
import hashlib
import json
import random
import sys
import time

from support.api.http_client import NoEffect, OutcomeUnknown
from torture.worker_pool import Worker, WorkerPool

OCTETS = "application/offset+octet-stream"
MAX_FILES = 40          # per worker
RETRYABLE = {423, 429, 500, 503}
READ_TIMEOUT_S, FINAL_READ_TIMEOUT_S = 20.0, 60.0


def to_base64(data):
    return base64.b64encode(data).decode()


class File:
    def __init__(self, rng):
        draw = rng.random()
        self.size = 0 if draw < 0.03 else rng.randint(1, 5000) if draw < 0.3 else \
            rng.randint(5000, 300000) if draw < 0.85 else \
            rng.randint(300000, 6 << 20) if draw < 0.95 else rng.randint(8 << 20, 16 << 20)
        self.seed = rng.randrange(1 << 62)
        self.digest = hashlib.sha256(self.data()).digest()
        self.url = None

    def data(self):
        return random.Random(self.seed).randbytes(self.size)

    @property
    def name(self):
        return self.url.rsplit("/", 1)[-1]


class UploadPool(WorkerPool):
    """Counters that the upload workers share."""

    def __init__(self, spec):
        super().__init__(spec)
        self.pending = self.completed = self.downloads = 0

    def count(self, **deltas):
        with self.lock:
            for name, n in deltas.items():
                setattr(self, name, getattr(self, name) + n)

    def state(self):
        # run.py watches "pages" to see whether the final reads make progress.
        return {"pending": self.pending, "completed": self.completed, "pages": self.downloads}


class UploadWorker(Worker):
    def __init__(self, pool, number):
        super().__init__(pool, number)
        self.account, self.token = self.device["account"], self.device["token"]
        self.files = []

    def _request(self, method, path, *body, **headers):
        """Returns the response, or None after a connection failure or a retryable status."""
        try:
            response = self.client.request(method, path, self.token, *body, **headers)
        except (NoEffect, OutcomeUnknown) as e:
            self.pool.problem(str(e))
        else:
            if response.status not in RETRYABLE:
                return response
            self.pool.problem(str(response.status))
        time.sleep(self.rng.uniform(0.05, 0.5))
        return None

    def _tus(self, method, path, *body, **headers):
        if body:
            headers["Content_Type"] = OCTETS
        return self._request(method, path, *body, Tus_Resumable="1.0.0", **headers)

    # ---- Uploads

    def _record_offset(self, file, offset):
        self.pool.put("offset", self.account, file.name, offset)
        if offset == file.size:
            self.pool.put("completed", self.account, file.name)
        return offset

    def _create(self, file, data):
        """Creates an upload. Returns its offset, or None if the request failed."""
        part = data[:self.rng.randint(0, file.size)] if self.rng.random() < 0.3 else b""
        self.pool.put("create", self.account, file.digest.hex(), file.size)
        response = self._tus("POST", "/v1/media", *([part] if part else []),
                             Upload_Length=file.size,
                             Upload_Metadata=f"digest {to_base64(file.digest)}")
        if not response:
            return None
        if response.status != 201:
            raise RuntimeError(f"POST /v1/media: {response}")
        file.url = response.headers["Location"]
        self.pool.put("created", self.account, file.name, file.digest.hex(), file.size)
        return self._record_offset(file, response.offset)

    def _patch(self, file, data, offset):
        """Sends some or all of the remaining data. Returns the result of _offset()."""
        end = file.size if self.rng.random() < 0.6 else self.rng.randint(offset, file.size)
        part, headers = data[offset:end], {"Upload_Offset": offset}
        if self.rng.random() < 0.2:
            headers["Upload_Checksum"] = f"sha256 {to_base64(hashlib.sha256(part).digest())}"
        if self.rng.random() < 0.15:
            headers["abort_at"] = self.rng.randint(0, len(part))
        return self._offset(file, self._tus("PATCH", file.url, part, **headers))

    def _offset(self, file, response):
        """Returns the offset at which to continue, None if a HEAD request must determine it,
        or False if the upload has failed."""
        if not response or response.status == 409:
            return None
        if response.status in (200, 204):
            return self._record_offset(file, response.offset)
        self.pool.put("failed", self.account, file.name, response.status, response.problem)
        return False

    def _upload(self):
        file = File(self.rng)
        data, abandon = file.data(), self.rng.random() < 0.05
        offset = self._create(file, data)
        # An upload cannot be resumed if the response with its URL was lost.
        while file.url and offset is not False and offset != file.size and not self.pool.stopped:
            if abandon and offset:
                return
            offset = self._offset(file, self._tus("HEAD", file.url)) if offset is None else \
                self._patch(file, data, offset)
        if offset == file.size:
            self.files.append(file)
            self.pool.count(completed=1)

    # ---- Downloads and deletions

    def _download(self, file, first, end, timeout_s):
        """Downloads and compares the byte range [first, end)."""
        headers = {"Range": f"bytes={first}-{end - 1}"} if end - first < file.size else {}
        deadline, response = time.monotonic() + timeout_s, None
        while not response and not self.pool.stopped and time.monotonic() < deadline:
            response = self._request("GET", file.url, **headers)
        self.pool.count(downloads=1)
        if not response:
            return      # check_media.py reports files that were never read in full
        good = response.status in (200, 206) and response.content == file.data()[first:end]
        self.pool.put("download", self.account, file.name, self.client.last_gateway, first, end,
                      "good" if good else "changed" if response.status < 300
                      else str(response.status))

    def _download_random_range(self):
        file = self.rng.choice(self.files)
        first = self.rng.randint(0, max(0, file.size - 1))
        self._download(file, first, min(file.size, first + self.rng.randint(1, 1 << 20)),
                       READ_TIMEOUT_S)

    def _delete_random_file(self):
        file = self.files.pop(self.rng.randrange(len(self.files)))
        self.pool.put("delete", self.account, file.name)
        while not self.pool.stopped:
            response = self._tus("DELETE", file.url)
            if response and response.status in (204, 404):
                self.pool.put("deleted", self.account, file.name)
                return
            if response:
                raise RuntimeError(f"DELETE {file.url}: {response}")

    # ---- Main loop

    def work(self):
        while not self.idle:
            step = self.rng.random()
            if not self.files or (step < 0.55 and len(self.files) < MAX_FILES):
                self.pool.count(pending=1)
                self._upload()
                self.pool.count(pending=-1)
            elif step < 0.85:
                self._download_random_range()
            else:
                self._delete_random_file()
            time.sleep(self.rng.expovariate(self.pool.spec["rate"]))
        while not self.pool.reading and not self.pool.stopped:
            time.sleep(0.1)
        for file in self.files:
            self._download(file, 0, file.size, FINAL_READ_TIMEOUT_S)


def main():
    with open(sys.argv[1]) as f:
        pool = UploadPool(json.load(f))
    return pool.run([UploadWorker(pool, n) for n in range(len(pool.spec["worker_devices"]))])


if __name__ == "__main__":
    sys.exit(main())
