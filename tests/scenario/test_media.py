"""Uploads that survive whatever dies, and what comes back: docs/internals/media.md."""

import hashlib
import json
import os
import random
import re
import socket
import subprocess

import pytest

from lib import certs
from lib.checked import BUILD, WAIT_S
from lib.server import Cluster, Node
from lib.space import Space
from lib.tus import OCTETS, Upload, call, text
from lib.waiting import until

SETTINGS = ["media.max=32MiB", "media.quota=64MiB", "media.gc_interval_s=1", "media.orphan_scan_interval_s=1"]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("media") / "data", SETTINGS).start()
    yield node
    node.finish()


def person(node):
    account, (device,) = node.account()
    return account, node.token(account, device)


def upload(node, n, **more):
    return Upload(node.address, person(node)[1], os.urandom(n), **more)


def slow_get(u):
    """A GET by somebody whose socket takes little at once."""
    host, port = u.address.rsplit(":", 1)
    s = socket.socket()
    s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    s.settimeout(WAIT_S)
    s.connect((host, int(port)))
    s.sendall(f"GET {u.url} HTTP/1.1\r\nHost: x\r\n"
              f"Authorization: Bearer {u.token}\r\n\r\n".encode())
    return s


def held(node):
    """Names of what lies in the folder: staged, finished."""
    folder = node.data / "media"
    return ({f.name for f in (folder / "staging").iterdir()},
            {f.name for f in (folder / "objects").glob("*/*")})


# ---- uploads ---------------------------------------------------------------------------

def test_what_the_server_can(node):
    answer = call(node.address, "OPTIONS", "/v1/media")
    assert answer.status == 204
    assert answer.fields["Tus-Version"] == "1.0.0"
    assert answer.fields["Tus-Max-Size"] == str(32 << 20)
    assert "creation-with-upload" in answer.fields["Tus-Extension"]


@pytest.mark.parametrize("n", [0, 1, 65535, 65536, 65537, 5 << 20, (20 << 20) + 1])
def test_an_object_of_any_size(node, n):
    u = upload(node, n)
    assert u.create().status == 201
    if n:
        assert u.offset() == 0
        answer = u.patch()
        assert answer.status == 204 and answer.offset == n
    assert u.offset() == n
    answer = u.get()
    assert answer.status == 200 and answer.content == u.data
    assert answer.fields["ETag"] == f'"{u.digest.hex()}"'
    assert answer.fields["Content-Disposition"] == "attachment"
    assert "sandbox" in answer.fields["Content-Security-Policy"]
    assert "immutable" in answer.fields["Cache-Control"]


def test_in_one_request(node):
    u = upload(node, 100000)
    answer = u.create(u.data)
    assert answer.status == 201 and answer.offset == 100000, answer
    assert u.get().content == u.data


def test_in_parts_with_checksums(node):
    u = upload(node, 300000)
    u.create()
    good = text(hashlib.sha256(u.data[:100000]).digest())
    assert u.patch(0, 100000, Upload_Checksum=f"sha256 {good}").offset == 100000
    wrong = text(hashlib.sha1(b"something else").digest())
    answer = u.patch(100000, 200000, Upload_Checksum=f"sha1 {wrong}")
    assert answer.status == 460 and answer.problem == "checksum"
    assert u.offset() == 100000     # nothing of it was kept
    right = text(hashlib.sha1(u.data[100000:]).digest())
    assert u.patch(100000, Upload_Checksum=f"sha1 {right}").status == 204
    assert u.get().content == u.data


def test_a_client_that_dies_goes_on_where_it_was(node):
    """Long bodies go another way through the gateway than short ones (gateway/http/direct_io.c)."""
    u = upload(node, 24 << 20)
    u.create()
    at = 0
    for _ in range(8):
        s = u.cut(at, random.randrange(3 << 20))
        s.close()
        # The server may hear of its end a little later.
        answer = until(lambda: (a := u.call("HEAD")).status == 200 and a, "the lock")
        assert at <= answer.offset
        at = answer.offset
    assert u.patch(at).status == 204
    assert u.get().content == u.data


def test_two_writers_at_once(node):
    u = upload(node, 1 << 20)
    u.create()
    s = u.cut(0, 100000)
    until(lambda: u.call("HEAD").status == 423, "the first one's lock")
    answer = u.patch()
    assert answer.status == 423 and answer.problem == "upload-locked"
    s.sendall(u.data[100000:])
    assert s.recv(100).startswith(b"HTTP/1.1 204")
    s.close()
    assert u.get().content == u.data


def test_kills_on_both_sides(tmp_path):
    """UPLOAD_MIB=1024 UPLOAD_KILLS=50 for a long one."""
    size = int(os.environ.get("UPLOAD_MIB", 12)) << 20
    kills = int(os.environ.get("UPLOAD_KILLS", 6))
    node = Node(tmp_path / "data", [*SETTINGS, "media.max=4GiB", "media.quota=4GiB"]).start()
    try:
        u = upload(node, size)
        u.create()
        told = 0
        for i in range(kills):
            answer = u.patch(told, told + size // kills // 2)
            assert answer.status == 204
            told = answer.offset
            sent = random.randrange(size // kills // 2)
            s = u.cut(told, sent)
            if i % 2:
                node.kill()
                node.start()
                u.address = node.address
            s.close()
            answer = until(lambda: (a := u.call("HEAD")).status == 200 and a, "the lock")
            assert told <= answer.offset <= told + sent
            told = answer.offset
        assert u.patch(told).status == 204
        node.kill()     # final means final
        node.start()
        u.address = node.address
        assert u.offset() == len(u.data) and u.get().content == u.data
    finally:
        node.finish()


def test_a_server_that_stops_keeps_what_has_come(tmp_path):
    node = Node(tmp_path / "data", SETTINGS).start()
    try:
        u = upload(node, 20 << 20)
        u.create()
        s = u.cut(0, 500000)
        name = u.url.rsplit("/", 1)[-1]
        until(lambda: (node.data / "media/staging" / name).exists(), "the first bytes")
        node.stop()
        s.close()
        node.start()
        u.address = node.address
        at = u.offset()
        assert at <= 500000
        assert u.patch(at).status == 204 and u.get().content == u.data
    finally:
        node.finish()


def test_a_server_that_stops_in_the_middle_of_an_answer(tmp_path):
    node = Node(tmp_path / "data", SETTINGS).start()
    try:
        with slow_get(upload(node, 30 << 20).whole()) as s:
            assert s.recv(1000).startswith(b"HTTP/1.1 200 ")
            node.stop()
    finally:
        node.finish()


def test_over_tls_by_curl(tmp_path):
    """Which waits for 100 Continue before it sends a body; and is let wait, or refused."""
    certs.ca(tmp_path)
    certs.leaf(tmp_path, "web", "localhost", addresses=["127.0.0.1"])
    node = Node(tmp_path / "data", [*SETTINGS, f"gateway.tls_cert={tmp_path}/web.crt",
                                    f"gateway.tls_key={tmp_path}/web.key"]).start()
    data = os.urandom(6 << 20)
    (tmp_path / "file").write_bytes(data)
    token = person(node)[1]

    def curl(method, path, *args, headers=()):
        fields = [f"Authorization: Bearer {token}", "Tus-Resumable: 1.0.0", *headers]
        done = subprocess.run(
            ["curl", "-sS", "--cacert", tmp_path / "ca.crt", "-X", method, "-D", "-",
             *(x for field in fields for x in ("-H", field)), *args,
             f"https://{node.address}{path}"], capture_output=True, timeout=WAIT_S)
        assert done.returncode == 0, done
        return done.stdout

    try:
        said = curl("POST", "/v1/media", headers=[
            f"Upload-Length: {len(data)}",
            f"Upload-Metadata: digest {text(hashlib.sha256(data).digest())}"])
        url = re.search(rb"Location: (\S+)", said).group(1).decode()
        part = ["-T", tmp_path / "file", "-H", "Expect: 100-continue"]
        kind = f"Content-Type: {OCTETS}"
        said = curl("PATCH", url, *part, headers=["Upload-Offset: 7", kind])
        assert b" 409 " in said and b" 100 " not in said
        said = curl("PATCH", url, *part, headers=["Upload-Offset: 0", kind])
        assert b" 100 " in said and b" 204 " in said
        said = curl("GET", url)
        assert said.endswith(data)
    finally:
        node.finish()


def test_the_last_step_is_done_by_who_asks(node):
    """All bytes are there, and nobody said so: as after a death before the final row."""
    u = upload(node, 100000)
    u.create()
    u.patch(0, 99999)
    name = u.url.rsplit("/", 1)[-1]
    with open(node.data / "media/staging" / name, "ab") as f:
        f.write(u.data[-1:])
    assert u.get().status == 404
    assert u.offset() == len(u.data)
    assert u.get().content == u.data


# ---- refusals ---------------------------------------------------------------------------

def test_another_digest_than_was_promised(node):
    u = upload(node, 200000, digest=bytes(32))
    u.create()
    answer = u.patch()
    assert answer.status == 422 and answer.problem == "digest"
    assert u.get().status == 404
    assert u.offset() == 0      # it may begin anew, with the right bytes


def test_lengths_that_lie(node):
    u = upload(node, 1000)
    u.create()
    u.data += b"more"
    assert u.patch().status == 413
    u.data = u.data[:1000]
    assert u.patch(0, 10, Upload_Offset=5).status == 409
    assert u.patch(0, 10).offset == 10
    answer = u.patch(0, 10)
    assert answer.status == 409 and answer.offset == 10
    assert u.patch(10).status == 204
    assert u.patch(0, 10).status == 409     # it is finished


@pytest.mark.parametrize("fields, status", [
    ({"Upload_Length": None}, 400), ({"Upload_Length": "-1"}, 400),
    ({"Upload_Length": "x"}, 400), ({"Upload_Length": 33 << 20}, 413),
    ({"Upload_Length": "99999999999999999999"}, 400),
    ({"Upload_Length": None, "Upload_Defer_Length": 1}, 400),
    ({"Upload_Metadata": None}, 400), ({"Upload_Metadata": "digest"}, 400),
    ({"Upload_Metadata": "name YQ=="}, 400), ({"Upload_Metadata": "digest YQ=="}, 400),
    ({"Upload_Metadata": "digest " + "A" * 1500}, 400)])
def test_heads_that_make_no_sense(node, fields, status):
    assert upload(node, 10).create(**fields).status == status


def test_other_versions_of_tus(node):
    u = upload(node, 10)
    answer = call(node.address, "POST", "/v1/media", u.token, Tus_Resumable="0.2.2")
    assert answer.status == 412 and answer.fields["Tus-Version"] == "1.0.0"
    assert call(node.address, "POST", "/v1/media", u.token).status == 412


def test_quota(node):
    account, token = person(node)
    made = []
    for _ in range(2):
        u = Upload(node.address, token, bytes(32 << 20))
        assert u.create().status == 201
        made.append(u)
    u = Upload(node.address, token, b"one more byte")
    answer = u.create()
    assert answer.status == 413 and answer.problem == "media-quota"
    assert made[0].call("DELETE").status == 204
    assert u.create().status == 201


def test_a_full_folder_refuses_and_recovers(tmp_path):
    with Space("3m") as space:
        node = Node(tmp_path / "data", [*SETTINGS, f"media.path={space.inside}/media"],
                    wrap=space.wrap).start()
        try:
            u = upload(node, 8 << 20)
            assert u.create().status == 201
            try:
                assert u.patch().status == 503
            except OSError:     # the rest of the body was too long to be thrown away
                pass
            assert until(lambda: (a := u.call("HEAD")).status == 200 and a,
                         "its lock").offset < 3 << 20
            small = upload(node, 1000)
            until(lambda: node.admin("media")["level"] in ("refuse", "readonly"), "the level")
            answer = small.create()
            assert answer.status == 503 and answer.problem == "disk-full"
            assert u.call("DELETE").status == 204
            until(lambda: node.admin("media")["level"] == "ok", "room")
            assert small.create().status == 201
            assert small.patch().status == 204
        finally:
            node.finish()


# ---- who may ----------------------------------------------------------------------------

def test_others_read_and_do_not_write(node):
    u = upload(node, 5000).whole()
    other = person(node)[1]
    assert u.get(other).content == u.data
    for method, fields in (("HEAD", {}), ("PATCH", {"Upload_Offset": 5000}), ("DELETE", {})):
        answer = call(node.address, method, u.url, other, b"" if method == "PATCH" else None,
                      Tus_Resumable="1.0.0", Content_Type=OCTETS, **fields)
        assert answer.status == 404, (method, answer)
    assert call(node.address, "GET", u.url).status == 401
    assert u.get().status == 200


def test_signed_urls(node):
    u = upload(node, 5000).whole()
    answer = u.call("POST", u.url + "/url")
    url = json.loads(answer.content)["url"]
    assert call(node.address, "GET", url).content == u.data
    assert call(node.address, "HEAD", url).fields["Content-Length"] == "5000"
    assert call(node.address, "GET", url, Range="bytes=1-3").content == u.data[1:4]
    other = url[:-9] + ("B" if url[-9] == "A" else "A") + url[-8:]
    for wrong in (other, url.replace("expires=", "expires=9"), url.split("&")[0],
                  url.replace(u.url[-4:], "0000", 1)):
        assert call(node.address, "GET", wrong).status in (401, 403), wrong


def test_ranges_and_conditions(node):
    u = upload(node, 300000).whole()
    tag = f'"{u.digest.hex()}"'
    for asked, want, said in (
            ("bytes=0-0", u.data[:1], "bytes 0-0/300000"),
            ("bytes=131071-131073", u.data[131071:131074], "bytes 131071-131073/300000"),
            ("bytes=-7", u.data[-7:], "bytes 299993-299999/300000"),
            ("bytes=299999-", u.data[-1:], "bytes 299999-299999/300000")):
        answer = u.get(Range=asked)
        assert (answer.status, answer.content) == (206, want), asked
        assert answer.fields["Content-Range"] == said
    answer = u.get(Range="bytes=300000-")
    assert answer.status == 416 and answer.fields["Content-Range"] == "bytes */300000"
    assert u.get(Range="bytes=0-1,5-6").content == u.data       # all is right too
    assert u.get(Range="bytes=0-1", If_Range=tag).status == 206
    assert u.get(Range="bytes=0-1", If_Range='"else"').status == 200
    assert u.get(If_None_Match=tag).status == 304
    assert u.get(If_None_Match='"else"').status == 200
    assert u.get(If_Match='"else"').status == 412


def test_long_answers(node):
    """They go another way through the gateway than short ones (gateway/http/direct_io.c)."""
    u = upload(node, 24 << 20).whole()
    answer = u.get(Range="bytes=1000001-20000000")
    assert answer.status == 206 and answer.content == u.data[1000001:20000001]
    assert answer.fields["Content-Length"] == "19000000"
    assert answer.fields["Connection"] == "close"
    answer = call(node.address, "HEAD", u.url, u.token)
    assert answer.status == 200 and answer.fields["Content-Length"] == str(24 << 20)
    for half_way in True, True, True, False:
        with slow_get(u) as s:
            got = bytearray(s.recv(10000))
            while not half_way and (part := s.recv(1 << 20)):
                got += part
            assert got.startswith(b"HTTP/1.1 200 ")
    head, _, content = got.partition(b"\r\n\r\n")
    assert content == u.data, head


def test_what_the_page_cache_has_not(node):
    u = upload(node, 5 << 20).whole()
    name = u.url.rsplit("/", 1)[-1]
    with open(node.data / "media/objects" / name[:2] / name, "rb") as f:
        os.fsync(f.fileno())
        os.posix_fadvise(f.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    assert u.get(Range="bytes=3000000-4999999").content == u.data[3000000:5000000]
    assert u.get().content == u.data


# ---- what goes --------------------------------------------------------------------------

def test_what_is_over_is_collected(tmp_path):
    node = Node(tmp_path / "data", [*SETTINGS, "media.upload_ttl_s=1", "media.object_ttl_s=2"]).start()
    try:
        kept, late, deleted = (upload(node, 1000) for _ in range(3))
        late.create()
        late.patch(0, 10)
        kept.whole()
        deleted.whole()
        assert deleted.call("DELETE").status == 204
        until(lambda: held(node) == (set(), set()), "an empty folder")
        assert late.call("HEAD").status in (404, 410)
        assert kept.get().status == 404
    finally:
        node.finish()


def test_an_erased_account_takes_its_files_along(node):
    account, token = person(node)
    u = Upload(node.address, token, b"mine").whole()
    other = person(node)[1]
    assert u.get(other).status == 200
    node.admin("account-erase", account=account)
    until(lambda: u.get(other).status == 404, "its end")


def test_what_belongs_to_nobody_goes(node):
    """Files without a row; and names that are none of ours stay."""
    u = upload(node, 100).whole()
    folder = node.data / "media"
    lost = [folder / "staging" / ("ab" * 16), folder / "objects/ab" / ("ab" * 16)]
    for path in lost:
        path.write_bytes(b"what a crash left")
    (folder / "objects/ab/README").write_text("somebody's note")
    until(lambda: not any(path.exists() for path in lost), "the second collection")
    assert (folder / "objects/ab/README").exists()
    assert u.get().content == u.data


def test_the_folder_of_another_cluster_is_left_alone(tmp_path):
    (tmp_path / "media").mkdir()
    (tmp_path / "media/holiday.jpg").write_text("a picture")
    node = Node(tmp_path / "data", [f"media.path={tmp_path}/media"])
    with pytest.raises(AssertionError, match="not empty"):
        node.start()
    node.kill()
    assert [f.name for f in (tmp_path / "media").iterdir()] == ["holiday.jpg"]


def test_nodes_that_begin_a_folder_at_once(tmp_path):
    """What another one is writing there is nobody's holiday picture."""
    (tmp_path / "media").mkdir()
    (tmp_path / "media/media.id.0123456789abcdef").touch()
    node = Node(tmp_path / "data", [f"media.path={tmp_path}/media"]).start()
    try:
        assert upload(node, 1000).whole().get().status == 200
    finally:
        node.finish()


# ---- operators --------------------------------------------------------------------------

def ctl(node, *args):
    return subprocess.run([BUILD / "quipuctl", "--data", node.data, "media", *args],
                          capture_output=True, text=True, timeout=WAIT_S)


def test_what_is_missing_or_damaged_is_named(tmp_path):
    node = Node(tmp_path / "data", SETTINGS).start()
    try:
        missing, damaged, bits, sound = (upload(node, 100000).whole() for _ in range(4))
        assert "4 objects" in ctl(node, "status").stdout
        done = ctl(node, "verify", "--checksums")
        assert done.returncode == 0 and "4 objects" in done.stdout, done

        def path(u):
            name = u.url.rsplit("/", 1)[-1]
            return node.data / "media/objects" / name[:2] / name
        path(missing).rename(tmp_path / "elsewhere")
        os.truncate(path(damaged), 5000)
        with open(path(bits), "r+b") as f:
            f.seek(70000)
            f.write(b"rot")
        done = ctl(node, "verify")
        assert done.returncode == 5 and "1 missing, 1 corrupt" in done.stdout, done
        done = ctl(node, "verify", "--checksums")
        assert "1 missing, 2 corrupt" in done.stdout
        assert all(path(u).name in done.stdout for u in (missing, damaged, bits))
        assert path(sound).name not in done.stdout
        assert missing.get().status == 404 and damaged.get().status == 503
        (tmp_path / "elsewhere").rename(path(missing))      # nobody gave it up
        assert missing.get().content == missing.data
        assert ctl(node, "gc").returncode == 0
        until(lambda: node.admin("media")["gc"]["passes"], "a collection")
    finally:
        node.finish()


# ---- three nodes ------------------------------------------------------------------------

def test_an_upload_goes_on_at_another_node():
    with Cluster(settings=SETTINGS) as cluster:
        first = cluster.any()
        u = upload(first, 3 << 20)
        assert until(lambda: u.create().status == 201, "the feature level")
        at = 0
        for node in [*cluster.running()][1:]:
            u.address = node.address
            at = u.patch(at, at + (1 << 20)).offset
        first.kill()
        u.address = cluster.any().address
        until(lambda: u.patch(at).status == 204 or u.offset() == len(u.data), "a new leader")
        for node in cluster.running():
            u.address = node.address
            assert u.get().content == u.data
