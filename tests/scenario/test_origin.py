"""What people upload comes to the origin of a CDN, and leaves it: docs/internals/media.md."""

import base64
import hashlib
import json
import os
import subprocess

import pytest

from lib.checked import BUILD, WAIT_S
from lib.server import Cluster, Node
from lib.tus import Upload, call
from lib.waiting import until

SETTINGS = ["media.gc_interval_s=1", "media.orphan_scan_interval_s=1"]
SECRET = "0123456789abcdefSECRET"


def upload(node, n):
    account, (device,) = node.account()
    return Upload(node.address, node.token(account, device), os.urandom(n))


def name_of(u):
    return u.url.rsplit("/", 1)[-1]


def held(origin):
    return {f.name: f.read_bytes() for f in (origin / "objects").glob("*/*")}


def same(origin, uploads):
    return held(origin) == {name_of(u): u.data for u in uploads}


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


def media(node, *args):
    return subprocess.run([BUILD / "quipuctl", "--data", node.data, "media", *args],
                          capture_output=True, text=True, timeout=WAIT_S)


def test_objects_come_and_leave(node, origin):
    uploads = [upload(node, n).whole() for n in (0, 1, 100000, 17 << 20)]
    until(lambda: same(origin, uploads), "all at the origin")
    assert not list((origin / "staging").iterdir())
    path = origin / "objects" / name_of(uploads[1])[:2] / name_of(uploads[1])
    assert path.stat().st_mode & 0o777 == 0o644     # for a web server
    assert uploads.pop().call("DELETE").status == 204
    until(lambda: same(origin, uploads), "the end of one")
    # What nobody answers for goes when it is found twice; notes of people stay.
    (origin / "objects/ab" / ("ab" * 16)).write_text("of a leader that was not any more")
    (origin / "objects/ab/README").write_text("somebody's note")
    until(lambda: len(held(origin)) == 4, "two collections")
    assert "origin: 0 to upload" in media(node, "status").stdout


def test_downloads_are_sent_there(node, origin):
    u = upload(node, 5000).whole()
    answer = until(lambda: (a := u.get()).status == 302 and a, "a way to the origin")
    url = answer.fields["Location"]
    where, _, args = url.partition("?")
    assert where == f"http://cdn.example/files/{name_of(u)[:2]}/{name_of(u)}"
    args = dict(a.split("=") for a in args.split("&"))
    text = f"{args['expires']}{where[len('http://cdn.example'):]} {SECRET}"
    want = base64.urlsafe_b64encode(hashlib.md5(text.encode()).digest()).decode()
    assert args["md5"] == want.rstrip("=")
    # Who has no luck there, and who asks for no bytes, is answered here.
    assert call(node.address, "GET", u.url + "?here=1", u.token).content == u.data
    assert call(node.address, "HEAD", u.url, u.token).status == 200
    assert call(node.address, "GET", u.url).status == 401
    signed = json.loads(u.call("POST", u.url + "/url").content)["url"]
    assert signed.startswith(where)
    assert u.call("DELETE").status == 204
    until(lambda: u.get().status == 404, "its end")


def test_an_origin_that_is_away(node, origin):
    """Its folders have gone; then they are back."""
    there = upload(node, 1000).whole()
    until(lambda: same(origin, [there]), "the first")
    folders = [f.rename(origin / f.name) for f in list((origin / "objects").iterdir())]
    late = [upload(node, 1000).whole() for _ in range(8)]
    status = until(lambda: (o := node.admin("media")["origin"])["backing_off"] and o, "a rest")
    assert status["to_upload"] == 8 and status["stuck"] == 0 and status["reason"]
    assert all(u.get().content == u.data for u in late)     # the gateway has them
    doctor = subprocess.run([BUILD / "quipuctl", "--data", node.data, "doctor"],
                            capture_output=True, text=True, timeout=WAIT_S)
    assert "media-origin" in doctor.stdout
    assert there.call("DELETE").status == 204
    until(lambda: node.admin("media")["objects"] == 8, "a collection that waits for nobody")
    for f in folders:
        f.rename(origin / "objects" / f.name)
    until(lambda: same(origin, late), "all of them", 2 * WAIT_S)
    assert not node.admin("media")["origin"]["backing_off"]


def test_one_that_does_not_get_there(node, origin):
    bad = upload(node, 1000)
    bad.create()
    path = node.data / "media/objects" / name_of(bad)[:2] / name_of(bad)
    # Before anybody copies it: there is no moment between "final" and the first try.
    held_up = origin / "objects" / name_of(bad)[:2]
    held_up.rmdir()
    assert bad.patch().status == 204
    until(lambda: node.admin("media")["origin"]["reason"], "the first upload attempt to fail")
    with open(path, "r+b") as f:
        f.write(b"rot")
    held_up.mkdir()
    good = [upload(node, 1000).whole() for _ in range(3)]
    until(lambda: same(origin, good), "the others")
    until(lambda: node.admin("media")["origin"]["stuck"] == 1, "the end of its tries",
          2 * WAIT_S)
    assert name_of(bad) in media(node, "stuck").stdout
    assert "does not match its digest" in media(node, "stuck").stdout
    with open(path, "r+b") as f:
        f.write(bad.data[:3])
    assert "1 objects" in media(node, "retry").stdout
    until(lambda: same(origin, [bad, *good]), "it too")
    # A new origin gets everything.
    (origin / "objects" / name_of(good[0])[:2] / name_of(good[0])).unlink()
    assert "4 objects" in media(node, "retry", "--all").stdout
    until(lambda: same(origin, [bad, *good]), "all again")


def test_leaders_die(tmp_path, origin):
    with Cluster(settings=[*SETTINGS, f"media.origin={origin}"]) as cluster:
        uploads = []

        def some(n):
            for _ in range(n):
                u = upload(cluster.any(), 200000)
                until(lambda: u.create().status == 201, "the feature level, or a leader")

                def final():
                    a = u.call("HEAD")
                    return a.status == 200 and (a.offset == len(u.data) or
                                                u.patch(a.offset).status == 204)
                until(final, "the end of an upload")
                uploads.append(u)

        some(6)
        for i in (1, 2, 3):
            cluster.nodes[i].kill()
            some(4)
            gone = uploads.pop(0)
            gone.address = cluster.any().address
            until(lambda: gone.call("DELETE").status == 204, "a leader")
            cluster.nodes[i].start()
        until(lambda: same(origin, uploads), "what there is, and nothing else", 2 * WAIT_S)
