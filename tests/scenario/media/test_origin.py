"""Tests the copying of media objects to a CDN origin, their deletion there, and redirects to the
CDN (docs/internals/media.md). The origin is a local directory."""

import base64
import hashlib
import json
import os
import subprocess

import pytest

from support.api.http_client import call_raw
from support.api.tus import Upload
from support.server import Cluster, Node
from support.testenv import BUILD, WAIT_S
from support.waiting import retry_if_file_vanishes, until

SETTINGS = ["media.gc_interval=1s", "media.orphan_scan_interval=1s"]
SECRET = "0123456789abcdefSECRET"


def upload(node, n):
    account, (device,) = node.account()
    return Upload(node.address, node.token(account, device), os.urandom(n))


def name_of(u):
    return u.url.rsplit("/", 1)[-1]


@retry_if_file_vanishes
def origin_objects(origin):
    return {f.name: f.read_bytes() for f in (origin / "objects").glob("*/*")}


def origin_matches(origin, uploads):
    """Returns whether the origin contains exactly the objects of `uploads`."""
    return origin_objects(origin) == {name_of(u): u.data for u in uploads}


@pytest.fixture
def origin(tmp_path):
    return tmp_path / "origin"


@pytest.fixture
def node(tmp_path, origin):
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "secret").write_text(SECRET + "\n")
    node = Node(tmp_path / "data", [
        *SETTINGS, f"media.origin={origin}", "media.origin_url=http://cdn.example/files/",
        f"media.origin_key={tmp_path}/secret", "media.origin_max_attempts=2"]).start()
    yield node
    node.finish()


def ctl_media(node, *args):
    return subprocess.run([BUILD / "quipuctl", "--data", node.data, "media", *args],
                          capture_output=True, text=True, timeout=WAIT_S)


def test_objects_are_copied_to_the_origin_and_deleted_there(node, origin):
    uploads = [upload(node, n).upload_all() for n in (0, 1, 100000, 17 << 20)]
    until(lambda: origin_matches(origin, uploads), "all objects at the origin")
    assert not list((origin / "staging").iterdir())
    path = origin / "objects" / name_of(uploads[1])[:2] / name_of(uploads[1])
    assert path.stat().st_mode & 0o777 == 0o644     # readable by a web server
    assert uploads.pop().call("DELETE").status == 204
    until(lambda: origin_matches(origin, uploads), "the deletion at the origin")
    # An orphan is deleted after two scans. A file whose name is not an object ID is kept.
    (origin / "objects/ab" / ("ab" * 16)).write_text("written by a deposed leader")
    (origin / "objects/ab/README").write_text("an operator's note")
    until(lambda: len(origin_objects(origin)) == 4, "two orphan scans")
    assert "origin: 0 to upload" in ctl_media(node, "status").stdout


def test_paused_consumer_keeps_uploads_and_deletions_in_its_queue(node, origin):
    def lag():
        return node.admin("consumers", consumer="origin")["consumers"][0]["lag"]

    old = upload(node, 100).upload_all()
    until(lambda: origin_matches(origin, [old]) and lag() == 0, "the first copy")
    node.admin("consumer-pause", consumer="origin")
    assert old.call("DELETE").status == 204
    until(lambda: lag() == 1, "the deletion in the queue")
    new = [upload(node, 100).upload_all() for _ in range(3)]
    assert lag() == 4 and origin_matches(origin, [old])
    node.admin("consumer-resume", consumer="origin")
    until(lambda: origin_matches(origin, new) and lag() == 0, "an empty queue")


def test_consumer_has_no_lag_without_an_origin(tmp_path):
    node = Node(tmp_path / "data").start()
    try:
        upload(node, 100).upload_all()
        assert node.admin("consumers", consumer="origin")["consumers"][0]["lag"] == 0
    finally:
        node.kill()


def test_downloads_are_redirected_to_a_signed_cdn_url(node, origin):
    u = upload(node, 5000).upload_all()
    response = until(lambda: (a := u.get()).status == 302 and a, "a redirect to the CDN")
    url = response.headers["Location"]
    base_url, _, args = url.partition("?")
    assert base_url == f"http://cdn.example/files/{name_of(u)[:2]}/{name_of(u)}"
    args = dict(a.split("=") for a in args.split("&"))
    text = f"{args['expires']}{base_url[len('http://cdn.example'):]} {SECRET}"
    want = base64.urlsafe_b64encode(hashlib.md5(text.encode()).digest()).decode()
    assert args["md5"] == want.rstrip("=")
    # The gateway itself serves HEAD, and GET with ?direct=1 (the fallback when the CDN fails).
    assert call_raw(node.address, "GET", u.url + "?direct=1", u.token).content == u.data
    assert call_raw(node.address, "HEAD", u.url, u.token).status == 200
    assert call_raw(node.address, "GET", u.url).status == 401
    signed = json.loads(u.call("POST", u.url + "/url").content)["url"]
    assert signed.startswith(base_url)
    assert u.call("DELETE").status == 204
    until(lambda: u.get().status == 404, "the deletion")


def test_copying_backs_off_and_resumes_when_the_origin_is_unavailable(node, origin):
    """Makes the origin unavailable by moving its subdirectories away."""
    first = upload(node, 1000).upload_all()
    until(lambda: origin_matches(origin, [first]), "the first object at the origin")
    subdirs = [f.rename(origin / f.name) for f in list((origin / "objects").iterdir())]
    pending = [upload(node, 1000).upload_all() for _ in range(8)]
    status = until(lambda: (o := node.admin("media")["origin"])["backing_off"] and o, "backoff")
    assert status["to_upload"] == 8 and status["stuck"] == 0 and status["reason"]
    assert all(u.get().content == u.data for u in pending)     # served by the gateway
    doctor = subprocess.run([BUILD / "quipuctl", "--data", node.data, "doctor"],
                            capture_output=True, text=True, timeout=WAIT_S)
    assert "media-origin" in doctor.stdout
    assert first.call("DELETE").status == 204
    until(lambda: node.admin("media")["objects"] == 8, "garbage collection to proceed")
    for f in subdirs:
        f.rename(origin / "objects" / f.name)
    until(lambda: origin_matches(origin, pending), "all objects at the origin", 2 * WAIT_S)
    assert not node.admin("media")["origin"]["backing_off"]


def test_corrupt_object_gets_stuck_and_can_be_retried(node, origin):
    bad = upload(node, 1000)
    bad.create()
    path = node.data / "media/objects" / name_of(bad)[:2] / name_of(bad)
    # Copying starts as soon as the upload finishes, so block it until the file is corrupted.
    subdir = origin / "objects" / name_of(bad)[:2]
    subdir.rmdir()
    assert bad.patch().status == 204
    until(lambda: node.admin("media")["origin"]["reason"], "the first upload attempt to fail")
    with open(path, "r+b") as f:
        f.write(b"bad")
    subdir.mkdir()
    good = [upload(node, 1000).upload_all() for _ in range(3)]
    until(lambda: origin_matches(origin, good), "the intact objects at the origin")
    until(lambda: node.admin("media")["origin"]["stuck"] == 1, "the attempts to run out",
          2 * WAIT_S)
    assert name_of(bad) in ctl_media(node, "stuck").stdout
    assert "does not match its digest" in ctl_media(node, "stuck").stdout
    with open(path, "r+b") as f:
        f.write(bad.data[:3])
    assert "1 objects" in ctl_media(node, "retry").stdout
    until(lambda: origin_matches(origin, [bad, *good]), "the repaired object at the origin")
    # --all copies every object again, as is needed for a new origin.
    (origin / "objects" / name_of(good[0])[:2] / name_of(good[0])).unlink()
    assert "4 objects" in ctl_media(node, "retry", "--all").stdout
    until(lambda: origin_matches(origin, [bad, *good]), "all objects at the origin")


def test_origin_converges_after_leader_crashes(tmp_path, origin):
    with Cluster(settings=[*SETTINGS, f"media.origin={origin}"]) as cluster:
        uploads = []

        def upload_objects(n):
            for _ in range(n):
                u = upload(cluster.any(), 200000)
                until(lambda: u.create().status == 201, "the feature level, or a leader")

                def finish_upload():
                    a = u.call("HEAD")
                    return a.status == 200 and (a.offset == len(u.data) or
                                                u.patch(a.offset).status == 204)
                until(finish_upload, "the upload to finish")
                uploads.append(u)

        upload_objects(6)
        for i in (1, 2, 3):
            cluster.nodes[i].kill()
            upload_objects(4)
            deleted = uploads.pop(0)
            deleted.address = cluster.any().address
            until(lambda: deleted.call("DELETE").status == 204, "a leader")
            cluster.nodes[i].start()
        until(lambda: origin_matches(origin, uploads), "the origin to match the uploads",
              2 * WAIT_S)
