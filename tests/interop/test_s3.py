"""Tests the S3 media store against real S3-compatible services (swift.py and seaweed.py)."""
import hashlib
import json
import os
import subprocess
import threading

import pytest
import requests

from support.api.http_client import call_raw
from support.api.tus import Upload
from support.host.bucket import Bucket
from support.programs import run_program
from support.server import Cluster, Node
from support.testenv import BUILD, WAIT_S
from support.waiting import until

PART = 5 << 20
SETTINGS = ["media.gc_interval=1s", "media.orphan_scan_interval=1h"]


class BucketNode(Bucket):
    """A new bucket, and a node that uses it as its media store."""

    def __init__(self, service, directory, options=""):
        super().__init__(service, directory)
        self.node = Node(directory / "data", [*SETTINGS, "media.url_ttl=15s",
                                              self.setting + options]).start()
        account, (device,) = self.node.account()
        self.token = self.node.token(account, device)

    def upload(self, n):
        u = Upload(self.node.address, self.token, os.urandom(n))
        assert u.create().status == 201
        return u

    def names(self):
        """Returns the names of the stored objects, as the service lists them."""
        return {n[2:] for n in self.service.names(self.bucket)
                if n.startswith("q/") and n != "q/media.id"}

    def parts(self):
        """Returns the parts of multipart uploads, as .../UPLOAD/NUMBER."""
        return self.service.parts(self.bucket)


@pytest.fixture
def store(service, tmp_path):
    s = BucketNode(service, tmp_path)
    yield s
    s.node.finish()


def name_of(u):
    return u.url.rsplit("/", 1)[1]


def test_objects_of_any_size_round_trip(store):
    for n in (0, 1, 300_000, PART, 2 * PART + 12345):
        u = store.upload(n)
        if n:
            assert u.patch().status == 204
        response = u.get()
        assert response.status == 200 and response.content == u.data
        assert response.headers["ETag"] == f'"{u.digest.hex()}"'
        assert name_of(u) in store.names()
        for start, end in ((0, 0), (n // 2, n // 2 + 99), (PART - 10, PART + 10)):
            if end < n:
                response = u.get(Range=f"bytes={start}-{end}")
                assert (response.status, response.content) == (206, u.data[start:end + 1])
    # Only the last object was uploaded in parts.
    assert len(store.parts()) == 3 * store.service.keeps_parts
    assert not list((store.node.data / "media/staging").iterdir())
    assert store.node.admin("media-verify", bytes=True)["checked"] == 5
    assert u.call("DELETE").status == 204
    until(lambda: name_of(u) not in store.names() and not store.parts(), "the object is deleted")


def test_held_object_is_copied_to_a_secret_name(store, tmp_path):
    account, (device,) = store.node.account()
    store.token = store.node.token(account, device)
    store.node.admin("account-hold", account=account, on=True)
    u = store.upload(PART + 12345)
    assert u.patch().status == u.call("DELETE").status == 204
    until(lambda: u.call("HEAD").status == 404, "the deletion")
    copy, = store.names()
    assert copy != name_of(u) and u.get().status == 404
    run_program("quipuctl", "--data", store.node.data, "media", "export", account, name_of(u),
                tmp_path / "export")
    assert (tmp_path / "export").read_bytes() == u.data
    assert not list((store.node.data / "media/staging").iterdir())
    store.node.admin("account-hold", account=account, on=False)
    until(lambda: not store.names(), "the deletion of the copy")


def test_upload_fails_with_wrong_secret_and_recovers_after_reload(store):
    store.write_key("something-else")
    store.node.admin("reload")
    u = store.upload(1000)
    response = u.patch()
    assert response.status == 503 and "media store" in response.content.decode()
    assert "SignatureDoesNotMatch" in store.node.admin("media")["bucket"]["reason"]
    store.write_key(store.service.secret)
    store.node.admin("reload")
    assert u.offset() == 1000
    assert u.get().content == u.data
    log = store.node.process.log
    assert "SignatureDoesNotMatch" in log
    assert store.service.secret not in log and "something-else" not in log


def test_third_party_clients_read_stored_object(service, tmp_path, node_dir):
    """curl and fetch() read a presigned URL, and the AWS SDK reads the object itself."""
    store = BucketNode(service, tmp_path, "&direct=yes")
    try:
        u = store.upload(2 * PART + 5)
        assert u.patch().status == 204
        response = u.get()
        assert response.status == 302
        assert call_raw(store.node.address, "GET", u.url + "?direct=1",
                        store.token).content == u.data
        url = response.headers["Location"]
        signed = json.loads(u.call("POST", u.url + "/url").content)
        assert signed["url"].startswith(f"http://{service.address}/{store.bucket}/q/")
        curl = subprocess.run(["curl", "-sf", "-r", "5-9", url], capture_output=True)
        assert curl.stdout == u.data[5:10]
        out = subprocess.run(
            ["node", node_dir / "s3.mjs", f"http://{service.address}", store.bucket,
             f"q/{name_of(u)}", u.get().headers["Location"]],
            capture_output=True, text=True, timeout=WAIT_S,
            env={**os.environ, "AWS_ACCESS_KEY_ID": service.key_id,
                 "AWS_SECRET_ACCESS_KEY": service.secret})
        assert out.returncode == 0, out.stderr
        digest = hashlib.sha256(u.data).hexdigest()
        assert json.loads(out.stdout) == {
            "fetched": digest, "got": digest, "meta": digest, "length": len(u.data),
            "type": "application/octet-stream", "keys": sorted([f"q/{name_of(u)}", "q/media.id"])}
        fresh = u.get().headers["Location"]
        tampered = fresh[:-1] + ("0" if fresh[-1] != "0" else "1")
        assert requests.get(tampered, timeout=WAIT_S).status_code == 403
        until(lambda: requests.get(url, timeout=WAIT_S).status_code == 403, "the URL expires")
    finally:
        store.node.finish()


def test_crash_during_multipart_upload_is_recovered(store):
    """The restarted node aborts the interrupted multipart upload and stores the object."""
    u = store.upload(6 * PART)
    assert u.patch(0, 5 * PART).status == 204

    def send_last_part():
        with pytest.raises(OSError):
            u.patch(5 * PART)

    client = threading.Thread(target=send_last_part)
    client.start()
    until(store.parts, "a part is in the bucket")
    store.node.kill()
    client.join(WAIT_S)
    interrupted = {n.split("/")[-2] for n in store.parts()}
    assert name_of(u) not in store.names()
    store.node.start()
    u.address = store.node.address
    response = until(lambda: (a := u.call("HEAD")).status == 200 and a, "the upload is unlocked")
    assert response.offset == len(u.data)
    assert u.get().content == u.data
    remaining = {n.split("/")[-2] for n in store.parts()}
    assert len(remaining) == store.service.keeps_parts and not remaining & interrupted


def test_uploads_resume_after_bucket_outage(store, service):
    before = store.upload(100_000)
    assert before.patch().status == 204
    u = store.upload(100_000)
    assert u.patch(0, 50_000).status == 204
    service.pause()
    try:
        assert u.patch(50_000).status == 503
        assert before.get().status == 503
        late = store.upload(1000)        # unfinished uploads are staged on the local disk
        assert late.patch(0, 999).status == 204
        assert store.node.admin("media")["bucket"]["down_s"] > 0
        assert "event=media_bucket_down" in store.node.process.log
        diagnosis = subprocess.run([BUILD / "quipuctl", "-d", store.node.data, "doctor"],
                                   capture_output=True, text=True, timeout=WAIT_S).stdout
        assert "the bucket has not responded" in diagnosis
    finally:
        service.resume()
    assert u.offset() == 100_000
    assert late.patch(999).status == 204
    for x in (before, u, late):
        assert x.get().content == x.data
    assert "event=media_bucket_up" in store.node.process.log


def test_nodes_share_bucket_without_shared_directory(service, tmp_path):
    bucket = Bucket(service, tmp_path)
    with Cluster(settings=[*SETTINGS, "media.path=", bucket.setting]) as cluster:
        one, two, three = cluster.running()
        account, (device,) = one.account()
        u = Upload(one.address, one.token(account, device), os.urandom(100_000))
        assert u.create().status == 201
        assert u.patch(0, 50_000).offset == 50_000
        u.address = two.address
        assert u.offset() == 0              # the staged data is only on the first node
        assert u.patch().status == 204
        u.address = one.address
        assert u.offset() == 100_000        # complete, despite this node's partial copy
        u.address = three.address
        assert u.get().content == u.data


def test_gc_deletes_orphans_but_not_unrelated_objects(store, service):
    u = store.upload(10)
    assert u.patch().status == 204
    orphan = "0123456789abcdef" * 2
    for name in (orphan, "readme", "x" * 32):
        service.put(store.bucket, f"q/{name}", b"?")
    service.put(store.bucket, orphan, b"?")    # outside the store's prefix

    def passes():
        return store.node.admin("media")["gc"]["passes"]

    for _ in range(2):
        assert orphan in store.names()
        n = passes()
        store.node.admin("media-gc")
        until(lambda: passes() > n, "a garbage collection pass finishes")
    assert store.names() == {name_of(u), "readme", "x" * 32}
    assert orphan in service.names(store.bucket)
    assert u.get().content == u.data
