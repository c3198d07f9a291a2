"""Finished objects in a bucket of real services that speak S3 (swift.py, seaweed.py)."""
import hashlib
import json
import os
import subprocess
import threading
import time

import pytest
import requests

from conftest import BUILD, WAIT_S
from lib.server import Cluster, Node
from lib.tus import Upload, call
from lib.waiting import until

PART = 5 << 20
SETTINGS = ["media.gc_interval_s=1", "media.orphan_scan_interval_s=1h"]


class Bucket:
    count = 0

    def __init__(self, service, folder):
        Bucket.count += 1
        self.service = service
        self.bucket = f"bucket-{os.getpid()}-{Bucket.count}"
        self.key = folder / "key"
        self.write_key(service.secret)
        service.make(self.bucket)
        self.setting = (f"media.store=s3://{self.bucket}/q?key={self.key}&allow_private=yes"
                        f"&server=http://{service.address}&part_mib=5&timeout_s=1")

    def write_key(self, secret):
        self.key.touch(0o600)
        self.key.write_text(f"[default]\naws_access_key_id = {self.service.key_id}\n"
                            f"aws_secret_access_key = {secret}\n")


class Site(Bucket):
    """A node, and a bucket of its own."""

    def __init__(self, service, folder, more=""):
        super().__init__(service, folder)
        self.node = Node(folder / "data", [*SETTINGS, "media.url_ttl_s=15",
                                           self.setting + more]).start()
        account, (device,) = self.node.account()
        self.token = self.node.token(account, device)

    def upload(self, n):
        u = Upload(self.node.address, self.token, os.urandom(n))
        assert u.create().status == 201
        return u

    def names(self):
        """Of objects, by the service's own words."""
        return {n[2:] for n in self.service.names(self.bucket)
                if n.startswith("q/") and n != "q/media.id"}

    def parts(self):
        """Of uploads: .../UPLOAD/NUMBER."""
        return self.service.parts(self.bucket)


@pytest.fixture
def site(service, tmp_path):
    s = Site(service, tmp_path)
    yield s
    s.node.finish()


def name_of(u):
    return u.url.rsplit("/", 1)[1]


def test_objects_of_any_size(site):
    for n in (0, 1, 300_000, PART, 2 * PART + 12345):
        u = site.upload(n)
        if n:
            assert u.patch().status == 204
        answer = u.get()
        assert answer.status == 200 and answer.content == u.data
        assert answer.fields["ETag"] == f'"{u.digest.hex()}"'
        assert name_of(u) in site.names()
        for start, end in ((0, 0), (n // 2, n // 2 + 99), (PART - 10, PART + 10)):
            if end < n:
                answer = u.get(Range=f"bytes={start}-{end}")
                assert (answer.status, answer.content) == (206, u.data[start:end + 1])
    assert len(site.parts()) == 3 * site.service.keeps_parts    # of the last one alone
    assert not list((site.node.data / "media/staging").iterdir())
    assert site.node.admin("media-verify", bytes=True)["checked"] == 5
    assert u.call("DELETE").status == 204
    until(lambda: name_of(u) not in site.names() and not site.parts(), "its end")


def test_a_wrong_secret(site):
    site.write_key("something-else")
    site.node.admin("reload")
    u = site.upload(1000)
    answer = u.patch()
    assert answer.status == 503 and "media store" in answer.content.decode()
    assert "SignatureDoesNotMatch" in site.node.admin("media")["bucket"]["reason"]
    site.write_key(site.service.secret)
    site.node.admin("reload")
    assert u.offset() == 1000
    assert u.get().content == u.data
    log = site.node.process.log
    assert "SignatureDoesNotMatch" in log
    assert site.service.secret not in log and "something-else" not in log


def test_urls_that_others_read(service, tmp_path, node_folder):
    """curl, and the AWS SDK: by our URL, and by its own requests."""
    site = Site(service, tmp_path, "&direct=yes")
    try:
        u = site.upload(2 * PART + 5)
        assert u.patch().status == 204
        answer = u.get()
        assert answer.status == 302
        assert call(site.node.address, "GET", u.url + "?here=1", site.token).content == u.data
        url = answer.fields["Location"]
        signed = json.loads(u.call("POST", u.url + "/url").content)
        assert signed["url"].startswith(f"http://{service.address}/{site.bucket}/q/")
        curl = subprocess.run(["curl", "-sf", "-r", "5-9", url], capture_output=True)
        assert curl.stdout == u.data[5:10]
        out = subprocess.run(
            ["node", node_folder / "s3.mjs", f"http://{service.address}", site.bucket,
             f"q/{name_of(u)}", u.get().fields["Location"]],
            capture_output=True, text=True, timeout=WAIT_S,
            env={**os.environ, "AWS_ACCESS_KEY_ID": service.key_id,
                 "AWS_SECRET_ACCESS_KEY": service.secret})
        assert out.returncode == 0, out.stderr
        digest = hashlib.sha256(u.data).hexdigest()
        assert json.loads(out.stdout) == {
            "fetched": digest, "got": digest, "meta": digest, "length": len(u.data),
            "type": "application/octet-stream", "keys": sorted([f"q/{name_of(u)}", "q/media.id"])}
        fresh = u.get().fields["Location"]
        wrong = fresh[:-1] + ("0" if fresh[-1] != "0" else "1")
        assert requests.get(wrong, timeout=WAIT_S).status_code == 403
        until(lambda: requests.get(url, timeout=WAIT_S).status_code == 403, "the URL's end")
    finally:
        site.node.finish()


def test_killed_on_the_way_to_the_bucket(site):
    """What a dead node left is ended, and its upload goes on where it was."""
    u = site.upload(6 * PART)
    assert u.patch(0, 5 * PART).status == 204

    def last():
        with pytest.raises(OSError):
            u.patch(5 * PART)

    client = threading.Thread(target=last)
    client.start()
    until(site.parts, "a part in the bucket")
    site.node.kill()
    client.join(WAIT_S)
    left = {n.split("/")[-2] for n in site.parts()}
    assert name_of(u) not in site.names()
    site.node.start()
    u.address = site.node.address
    answer = until(lambda: (a := u.call("HEAD")).status == 200 and a, "the lock")
    assert answer.offset == len(u.data)
    assert u.get().content == u.data
    now = {n.split("/")[-2] for n in site.parts()}
    assert len(now) == site.service.keeps_parts and not now & left


def test_a_bucket_that_is_down(site, service):
    before = site.upload(100_000)
    assert before.patch().status == 204
    u = site.upload(100_000)
    assert u.patch(0, 50_000).status == 204
    service.pause()
    try:
        begun = time.monotonic()
        assert u.patch(50_000).status == 503
        assert time.monotonic() - begun < WAIT_S
        assert before.get().status == 503
        late = site.upload(1000)        # the folder takes it
        assert late.patch(0, 999).status == 204
        assert site.node.admin("media")["bucket"]["down_s"] > 0
        assert "event=media_bucket_down" in site.node.process.log
        found = subprocess.run([BUILD / "quipuctl", "-d", site.node.data, "doctor"],
                               capture_output=True, text=True, timeout=WAIT_S).stdout
        assert "the bucket has not responded" in found
    finally:
        service.resume()
    assert u.offset() == 100_000
    assert late.patch(999).status == 204
    for x in (before, u, late):
        assert x.get().content == x.data
    assert "event=media_bucket_up" in site.node.process.log


def test_nodes_without_a_common_folder(service, tmp_path):
    bucket = Bucket(service, tmp_path)
    with Cluster(settings=[*SETTINGS, "media.path=", bucket.setting]) as cluster:
        one, two, three = cluster.running()
        account, (device,) = one.account()
        u = Upload(one.address, one.token(account, device), os.urandom(100_000))
        assert u.create().status == 201
        assert u.patch(0, 50_000).offset == 50_000
        u.address = two.address
        assert u.offset() == 0              # it has none of it
        assert u.patch().status == 204
        u.address = one.address
        assert u.offset() == 100_000        # which is final, whatever lies here
        u.address = three.address
        assert u.get().content == u.data


def test_what_belongs_to_nobody(site, service):
    u = site.upload(10)
    assert u.patch().status == 204
    orphan = "0123456789abcdef" * 2
    for name in (orphan, "readme", "x" * 32):
        service.put(site.bucket, f"q/{name}", b"?")
    service.put(site.bucket, orphan, b"?")    # beside our prefix

    def passes():
        return site.node.admin("media")["gc"]["passes"]

    for _ in range(2):
        assert orphan in site.names()
        n = passes()
        site.node.admin("media-gc")
        until(lambda: passes() > n, "a pass")
    assert site.names() == {name_of(u), "readme", "x" * 32}
    assert orphan in service.names(site.bucket)
    assert u.get().content == u.data
