"""Tests resumable uploads (tus 1.0.0), downloads and garbage collection of media objects,
including client and server crashes. The design is in docs/internals/media.md."""

import fcntl
import hashlib
import json
import os
import random
import re
import socket
import subprocess

import pytest

from support import certs
from support.api.http_client import call_raw
from support.api.tus import OCTETS, Upload, b64, new_account
from support.host.tmpfs import Tmpfs
from support.node_state import stored_files
from support.server import Cluster, Node
from support.testenv import BUILD, WAIT_S
from support.waiting import until

SETTINGS = ["media.max=32MiB", "media.quota=64MiB", "media.gc_interval=1s",
            "media.orphan_scan_interval=1s"]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("media") / "data", SETTINGS).start()
    yield node
    node.finish()


def upload(node, n, **options):
    return Upload(node.address, new_account(node)[1], os.urandom(n), **options)


def slow_get(u):
    """Sends a GET on a socket with a small receive buffer, and returns the socket."""
    host, port = u.address.rsplit(":", 1)
    s = socket.socket()
    s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    s.settimeout(WAIT_S)
    s.connect((host, int(port)))
    s.sendall(f"GET {u.url} HTTP/1.1\r\nHost: x\r\n"
              f"Authorization: Bearer {u.token}\r\n\r\n".encode())
    return s


# ---- Uploads -----------------------------------------------------------------------------

def test_options_lists_the_tus_capabilities(node):
    response = call_raw(node.address, "OPTIONS", "/v1/media")
    assert response.status == 204
    assert response.headers["Tus-Version"] == "1.0.0"
    assert response.headers["Tus-Max-Size"] == str(32 << 20)
    assert "creation-with-upload" in response.headers["Tus-Extension"]


@pytest.mark.parametrize("n", [0, 1, 65535, 65536, 65537, 5 << 20, (20 << 20) + 1])
def test_objects_of_boundary_sizes_round_trip(node, n):
    u = upload(node, n)
    assert u.create().status == 201
    if n:
        assert u.offset() == 0
        response = u.patch()
        assert response.status == 204 and response.offset == n
    assert u.offset() == n
    response = u.get()
    assert response.status == 200 and response.content == u.data
    assert response.headers["ETag"] == f'"{u.digest.hex()}"'
    assert response.headers["Content-Disposition"] == "attachment"
    assert "sandbox" in response.headers["Content-Security-Policy"]
    assert "immutable" in response.headers["Cache-Control"]


def test_creation_with_upload(node):
    u = upload(node, 100000)
    response = u.create(u.data)
    assert response.status == 201 and response.offset == 100000, response
    assert u.get().content == u.data


def test_part_with_a_wrong_checksum_is_discarded(node):
    u = upload(node, 300000)
    u.create()
    good = b64(hashlib.sha256(u.data[:100000]).digest())
    assert u.patch(0, 100000, Upload_Checksum=f"sha256 {good}").offset == 100000
    wrong = b64(hashlib.sha1(b"something else").digest())
    response = u.patch(100000, 200000, Upload_Checksum=f"sha1 {wrong}")
    assert response.status == 460 and response.problem == "checksum"
    assert u.offset() == 100000     # the rejected part was discarded
    right = b64(hashlib.sha1(u.data[100000:]).digest())
    assert u.patch(100000, Upload_Checksum=f"sha1 {right}").status == 204
    assert u.get().content == u.data


def test_upload_resumes_after_client_disconnects(node):
    """The upload is large enough to use direct I/O (gateway/http/direct_io.c)."""
    u = upload(node, 24 << 20)
    u.create()
    offset = 0
    for _ in range(8):
        s = u.partial_patch(offset, random.randrange(3 << 20))
        s.close()
        # The server holds the lock until it notices the disconnect.
        response = until(lambda: (a := u.call("HEAD")).status == 200 and a, "the unlock")
        assert offset <= response.offset
        offset = response.offset
    assert u.patch(offset).status == 204
    assert u.get().content == u.data


def test_second_concurrent_writer_is_rejected(node):
    u = upload(node, 1 << 20)
    u.create()
    s = u.partial_patch(0, 100000)
    # HEAD also takes the lock, so an early HEAD could make the server reject the first writer.
    staged = node.data / "media/staging" / u.url.rsplit("/", 1)[-1]
    until(lambda: staged.exists() and staged.stat().st_size, "the first writer's bytes")
    assert u.call("HEAD").status == 423
    # The server closes the connection after rejecting the header. A body that needs several
    # writes could fail with EPIPE before the response is read.
    response = u.patch(0, 1000)
    assert response.status == 423 and response.problem == "upload-locked"
    s.sendall(u.data[100000:])
    assert s.recv(100).startswith(b"HTTP/1.1 204")
    s.close()
    assert u.get().content == u.data


@pytest.mark.parametrize("status", [204, 409, 413, 460])
def test_upload_is_unlocked_before_the_response(node, status):
    """The client may send its next request at once, to another node that shares the directory."""
    u = upload(node, 1000)
    u.create(u.data[:10])
    checksum = b64(hashlib.sha1(b"other" if status == 460 else b"").digest())
    with open(node.data / "media/staging" / u.url.rsplit("/", 1)[-1]) as staged:
        for _ in range(50):
            with socket.create_connection((node.host, node.port), WAIT_S) as s:
                s.sendall(f"PATCH {u.url} HTTP/1.1\r\nHost: x\r\nTus-Resumable: 1.0.0\r\n"
                          f"Authorization: Bearer {u.token}\r\nContent-Type: {OCTETS}\r\n"
                          f"Upload-Checksum: sha1 {checksum}\r\n"
                          f"Upload-Offset: {0 if status == 409 else 10}\r\n"
                          f"Content-Length: {991 if status == 413 else 0}\r\n\r\n".encode())
                response = s.recv(100)
                fcntl.flock(staged, fcntl.LOCK_EX | fcntl.LOCK_NB)
                fcntl.flock(staged, fcntl.LOCK_UN)
            assert response.startswith(b"HTTP/1.1 %d" % status)


def test_upload_survives_client_and_server_crashes(tmp_path):
    """For a longer run, set UPLOAD_MIB=1024 UPLOAD_KILLS=50."""
    size = int(os.environ.get("UPLOAD_MIB", 12)) << 20
    kills = int(os.environ.get("UPLOAD_KILLS", 6))
    node = Node(tmp_path / "data", [*SETTINGS, "media.max=4GiB", "media.quota=4GiB"]).start()
    try:
        u = upload(node, size)
        u.create()
        acked = 0
        for i in range(kills):
            response = u.patch(acked, acked + size // kills // 2)
            assert response.status == 204
            acked = response.offset
            sent = random.randrange(size // kills // 2)
            s = u.partial_patch(acked, sent)
            if i % 2:
                node.kill()
                node.start()
                u.address = node.address
            s.close()
            response = until(lambda: (a := u.call("HEAD")).status == 200 and a, "the unlock")
            assert acked <= response.offset <= acked + sent
            acked = response.offset
        assert u.patch(acked).status == 204
        node.kill()     # a finished upload must be durable
        node.start()
        u.address = node.address
        assert u.offset() == len(u.data) and u.get().content == u.data
    finally:
        node.finish()


def test_server_crash_loses_at_most_64_mib_of_a_long_request(tmp_path):
    node = Node(tmp_path / "data", [*SETTINGS, "media.max=1GiB", "media.quota=1GiB"]).start()
    try:
        u = upload(node, 70 << 20)
        u.create()
        staged = node.data / "media/staging" / u.url.rsplit("/", 1)[-1]
        with u.partial_patch(0, 68 << 20):
            until(lambda: staged.exists() and staged.read_bytes().startswith(u.data[:68 << 20]),
                  "the bytes in the file")
            node.kill()
        node.start()
        u.address = node.address
        offset = u.offset()
        assert 64 << 20 <= offset <= 68 << 20
        assert u.patch(offset).status == 204 and u.get().content == u.data
    finally:
        node.finish()


def test_upload_resumes_after_graceful_restart(tmp_path):
    node = Node(tmp_path / "data", SETTINGS).start()
    try:
        u = upload(node, 20 << 20)
        u.create()
        s = u.partial_patch(0, 500000)
        name = u.url.rsplit("/", 1)[-1]
        until(lambda: (node.data / "media/staging" / name).exists(), "the first bytes")
        node.stop()
        s.close()
        node.start()
        u.address = node.address
        offset = u.offset()
        assert offset <= 500000
        assert u.patch(offset).status == 204 and u.get().content == u.data
    finally:
        node.finish()


def test_server_stops_cleanly_during_a_download(tmp_path):
    node = Node(tmp_path / "data", SETTINGS).start()
    try:
        with slow_get(upload(node, 30 << 20).upload_all()) as s:
            assert s.recv(1000).startswith(b"HTTP/1.1 200 ")
            node.stop()
    finally:
        node.finish()


def test_curl_upload_over_tls_with_expect_continue(tmp_path):
    """A valid PATCH gets 100 Continue. An invalid one is rejected before its body is sent."""
    certs.ca(tmp_path)
    certs.leaf(tmp_path, "web", "localhost", addresses=["127.0.0.1"])
    node = Node(tmp_path / "data", [*SETTINGS, f"gateway.tls_cert={tmp_path}/web.crt",
                                    f"gateway.tls_key={tmp_path}/web.key"]).start()
    data = os.urandom(6 << 20)
    (tmp_path / "file").write_bytes(data)
    token = new_account(node)[1]

    def curl(method, path, *args, headers=()):
        fields = [f"Authorization: Bearer {token}", "Tus-Resumable: 1.0.0", *headers]
        result = subprocess.run(
            ["curl", "-sS", "--cacert", tmp_path / "ca.crt", "-X", method, "-D", "-",
             *(x for field in fields for x in ("-H", field)), *args,
             f"https://{node.address}{path}"], capture_output=True, timeout=WAIT_S)
        assert result.returncode == 0, result
        return result.stdout

    try:
        output = curl("POST", "/v1/media", headers=[
            f"Upload-Length: {len(data)}",
            f"Upload-Metadata: digest {b64(hashlib.sha256(data).digest())}"])
        url = re.search(rb"Location: (\S+)", output).group(1).decode()
        part = ["-T", tmp_path / "file", "-H", "Expect: 100-continue"]
        kind = f"Content-Type: {OCTETS}"
        output = curl("PATCH", url, *part, headers=["Upload-Offset: 7", kind])
        assert b" 409 " in output and b" 100 " not in output
        output = curl("PATCH", url, *part, headers=["Upload-Offset: 0", kind])
        assert b" 100 " in output and b" 204 " in output
        output = curl("GET", url)
        assert output.endswith(data)
    finally:
        node.finish()


def test_head_finalizes_a_complete_upload(node):
    """Imitates a crash after the last byte was written but before the upload was marked final."""
    u = upload(node, 100000)
    u.create()
    name = u.url.rsplit("/", 1)[-1]
    (node.data / "media/staging" / name).write_bytes(u.data + len(u.data).to_bytes(8, "little"))
    assert u.get().status == 404
    assert u.offset() == len(u.data)
    assert u.get().content == u.data


def test_upload_does_not_resume_after_bytes_that_were_never_synced(node):
    """After a power cut, a file may have grown by blocks that read as zeros."""
    u = upload(node, 100000)
    u.create(u.data[:1000])
    with open(node.data / "media/staging" / u.url.rsplit("/", 1)[-1], "r+b") as f:
        f.seek(1000)
        f.write(bytes(50000))
    assert u.offset() == 1000
    assert u.patch(1000).status == 204 and u.get().content == u.data


def test_upload_resumes_after_the_bytes_of_an_aborted_request(node):
    u = upload(node, 1 << 20)
    u.create()
    staged = node.data / "media/staging" / u.url.rsplit("/", 1)[-1]
    with u.partial_patch(0, 300000):
        until(lambda: staged.exists() and staged.stat().st_size >= 200000, "the first bytes")
    response = until(lambda: (a := u.call("HEAD")).status == 200 and a, "the unlock")
    assert 200000 <= response.offset <= 300000
    assert u.patch(response.offset).status == 204 and u.get().content == u.data


# ---- Rejected uploads --------------------------------------------------------------------

def test_digest_mismatch_resets_the_upload(node):
    u = upload(node, 200000, digest=bytes(32))
    u.create()
    response = u.patch()
    assert response.status == 422 and response.problem == "digest"
    assert u.get().status == 404
    assert u.offset() == 0      # the client can start over


def test_wrong_length_or_offset_is_rejected(node):
    u = upload(node, 1000)
    u.create()
    u.data += b"more"
    assert u.patch().status == 413
    u.data = u.data[:1000]
    assert u.patch(0, 10, Upload_Offset=5).status == 409
    assert u.patch(0, 10).offset == 10
    response = u.patch(0, 10)
    assert response.status == 409 and response.offset == 10
    assert u.patch(10).status == 204
    assert u.patch(0, 10).status == 409     # the upload is already finished


@pytest.mark.parametrize("fields, status", [
    ({"Upload_Length": None}, 400), ({"Upload_Length": "-1"}, 400),
    ({"Upload_Length": "x"}, 400), ({"Upload_Length": 33 << 20}, 413),
    ({"Upload_Length": "99999999999999999999"}, 400),
    ({"Upload_Length": None, "Upload_Defer_Length": 1}, 400),
    ({"Upload_Metadata": None}, 400), ({"Upload_Metadata": "digest"}, 400),
    ({"Upload_Metadata": "name YQ=="}, 400), ({"Upload_Metadata": "digest YQ=="}, 400),
    ({"Upload_Metadata": "digest " + "A" * 1500}, 400)])
def test_invalid_creation_headers_are_rejected(node, fields, status):
    assert upload(node, 10).create(**fields).status == status


def test_unsupported_tus_version_is_rejected(node):
    u = upload(node, 10)
    response = call_raw(node.address, "POST", "/v1/media", u.token, Tus_Resumable="0.2.2")
    assert response.status == 412 and response.headers["Tus-Version"] == "1.0.0"
    assert call_raw(node.address, "POST", "/v1/media", u.token).status == 412


def test_quota_is_enforced_and_freed_by_deletion(node):
    account, token = new_account(node)
    uploads = []
    for _ in range(2):
        u = Upload(node.address, token, bytes(32 << 20))
        assert u.create().status == 201
        uploads.append(u)
    u = Upload(node.address, token, b"one more byte")
    response = u.create()
    assert response.status == 413 and response.problem == "media-quota"
    assert uploads[0].call("DELETE").status == 204
    assert u.create().status == 201


def test_uploads_are_rejected_while_the_media_disk_is_full(tmp_path):
    with Tmpfs("3m") as space:
        node = Node(tmp_path / "data", [*SETTINGS, f"media.path={space.mount_point}/media"],
                    wrap=space.wrap).start()
        try:
            u = upload(node, 8 << 20)
            assert u.create().status == 201
            try:
                assert u.patch().status == 503
            except OSError:     # the server closes the connection instead of reading a large body
                pass
            assert until(lambda: (a := u.call("HEAD")).status == 200 and a,
                         "the unlock").offset < 3 << 20
            small = upload(node, 1000)
            until(lambda: node.admin("media")["level"] in ("refuse", "readonly"),
                  "disk pressure")
            response = small.create()
            assert response.status == 503 and response.problem == "disk-full"
            assert u.call("DELETE").status == 204
            until(lambda: node.admin("media")["level"] == "ok", "free space")
            assert small.create().status == 201
            assert small.patch().status == 204
        finally:
            node.finish()


# ---- Access control and downloads --------------------------------------------------------

def test_other_accounts_can_read_but_not_write(node):
    u = upload(node, 5000).upload_all()
    other = new_account(node)[1]
    assert u.get(other).content == u.data
    for method, fields in (("HEAD", {}), ("PATCH", {"Upload_Offset": 5000}), ("DELETE", {})):
        response = call_raw(node.address, method, u.url, other, b"" if method == "PATCH" else None,
                            Tus_Resumable="1.0.0", Content_Type=OCTETS, **fields)
        assert response.status == 404, (method, response)
    assert call_raw(node.address, "GET", u.url).status == 401
    assert u.get().status == 200


def test_signed_url_permits_download_without_a_token(node):
    u = upload(node, 5000).upload_all()
    response = u.call("POST", u.url + "/url")
    url = json.loads(response.content)["url"]
    assert call_raw(node.address, "GET", url).content == u.data
    assert call_raw(node.address, "HEAD", url).headers["Content-Length"] == "5000"
    assert call_raw(node.address, "GET", url, Range="bytes=1-3").content == u.data[1:4]
    other = url[:-9] + ("B" if url[-9] == "A" else "A") + url[-8:]
    for wrong in (other, url.replace("expires=", "expires=9"), url.split("&")[0],
                  url.replace(u.url[-8:], f"{int(u.url[-8:], 16) ^ 1:08x}", 1)):
        assert call_raw(node.address, "GET", wrong).status in (401, 403), wrong


def test_range_and_conditional_requests(node):
    u = upload(node, 300000).upload_all()
    etag = f'"{u.digest.hex()}"'
    for range_header, want, content_range in (
            ("bytes=0-0", u.data[:1], "bytes 0-0/300000"),
            ("bytes=131071-131073", u.data[131071:131074], "bytes 131071-131073/300000"),
            ("bytes=-7", u.data[-7:], "bytes 299993-299999/300000"),
            ("bytes=299999-", u.data[-1:], "bytes 299999-299999/300000")):
        response = u.get(Range=range_header)
        assert (response.status, response.content) == (206, want), range_header
        assert response.headers["Content-Range"] == content_range
    response = u.get(Range="bytes=300000-")
    assert response.status == 416 and response.headers["Content-Range"] == "bytes */300000"
    assert u.get(Range="bytes=0-1,5-6").content == u.data       # multiple ranges are ignored
    assert u.get(Range="bytes=0-1", If_Range=etag).status == 206
    assert u.get(Range="bytes=0-1", If_Range='"else"').status == 200
    assert u.get(If_None_Match=etag).status == 304
    assert u.get(If_None_Match='"else"').status == 200
    assert u.get(If_Match='"else"').status == 412


def test_large_downloads(node):
    """Large responses use direct I/O (gateway/http/direct_io.c)."""
    u = upload(node, 24 << 20).upload_all()
    response = u.get(Range="bytes=1000001-20000000")
    assert response.status == 206 and response.content == u.data[1000001:20000001]
    assert response.headers["Content-Length"] == "19000000"
    assert response.headers["Connection"] == "close"
    response = call_raw(node.address, "HEAD", u.url, u.token)
    assert response.status == 200 and response.headers["Content-Length"] == str(24 << 20)
    for abandon in True, True, True, False:
        with slow_get(u) as s:
            received = bytearray(s.recv(10000))
            while not abandon and (part := s.recv(1 << 20)):
                received += part
            assert received.startswith(b"HTTP/1.1 200 ")
    header, _, content = received.partition(b"\r\n\r\n")
    assert content == u.data, header


def test_download_of_an_object_that_is_not_in_the_page_cache(node):
    u = upload(node, 5 << 20).upload_all()
    name = u.url.rsplit("/", 1)[-1]
    with open(node.data / "media/objects" / name[:2] / name, "rb") as f:
        os.fsync(f.fileno())
        os.posix_fadvise(f.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    assert u.get(Range="bytes=3000000-4999999").content == u.data[3000000:5000000]
    assert u.get().content == u.data


# ---- Garbage collection ------------------------------------------------------------------

def test_expired_upload_is_collected(tmp_path):
    node = Node(tmp_path / "data", [*SETTINGS, "media.upload_ttl=2s"]).start()
    try:
        u = upload(node, 1000)
        assert u.create(u.data[:10]).offset == 10
        until(lambda: stored_files(node) == (set(), set()), "an empty media directory")
        assert u.call("HEAD").status in (404, 410)
    finally:
        node.finish()


def test_expired_object_is_collected(tmp_path):
    node = Node(tmp_path / "data", [*SETTINGS, "media.object_ttl=1s"]).start()
    try:
        u = upload(node, 1000).upload_all()
        until(lambda: stored_files(node) == (set(), set()), "an empty media directory")
        assert u.get().status == 404
    finally:
        node.finish()


def test_deleted_object_is_collected(node):
    u = upload(node, 1000).upload_all()
    name = u.url.rsplit("/", 1)[-1]
    assert name in set().union(*stored_files(node))
    assert u.call("DELETE").status == 204
    until(lambda: name not in set().union(*stored_files(node)), "the removal of the file")


def test_erasing_an_account_deletes_its_objects(node):
    account, token = new_account(node)
    u = Upload(node.address, token, b"mine").upload_all()
    other = new_account(node)[1]
    assert u.get(other).status == 200
    node.admin("account-erase", account=account)
    until(lambda: u.get(other).status == 404, "the deletion")


def test_orphan_files_are_collected(node):
    """An orphan is a file without a row. Files whose names are not object IDs are kept."""
    u = upload(node, 100).upload_all()
    media_dir = node.data / "media"
    orphans = [media_dir / "staging" / ("ab" * 16), media_dir / "objects/ab" / ("ab" * 16)]
    for path in orphans:
        path.write_bytes(b"left by a crash")
    (media_dir / "objects/ab/README").write_text("an operator's note")
    until(lambda: not any(path.exists() for path in orphans), "the second orphan scan")
    assert (media_dir / "objects/ab/README").exists()
    assert u.get().content == u.data


def test_media_directory_with_foreign_files_is_rejected(tmp_path):
    (tmp_path / "media").mkdir()
    (tmp_path / "media/holiday.jpg").write_text("a picture")
    node = Node(tmp_path / "data", [f"media.path={tmp_path}/media"])
    with pytest.raises(AssertionError, match="not empty"):
        node.start()
    node.kill()
    assert [f.name for f in (tmp_path / "media").iterdir()] == ["holiday.jpg"]


def test_nodes_can_initialize_a_media_directory_concurrently(tmp_path):
    """Another node's temporary media.id file does not count as a foreign file."""
    (tmp_path / "media").mkdir()
    (tmp_path / "media/media.id.0123456789abcdef").touch()
    node = Node(tmp_path / "data", [f"media.path={tmp_path}/media"]).start()
    try:
        assert upload(node, 1000).upload_all().get().status == 200
    finally:
        node.finish()


# ---- quipuctl media ----------------------------------------------------------------------

def ctl(node, *args):
    return subprocess.run([BUILD / "quipuctl", "--data", node.data, "media", *args],
                          capture_output=True, text=True, timeout=WAIT_S)


def test_verify_reports_missing_and_corrupt_objects(tmp_path):
    node = Node(tmp_path / "data", SETTINGS).start()
    try:
        missing, truncated, overwritten, intact = (
            upload(node, 100000).upload_all() for _ in range(4))
        assert "4 objects" in ctl(node, "status").stdout
        result = ctl(node, "verify", "--checksums")
        assert result.returncode == 0 and "4 objects" in result.stdout, result

        def path(u):
            name = u.url.rsplit("/", 1)[-1]
            return node.data / "media/objects" / name[:2] / name
        path(missing).rename(tmp_path / "elsewhere")
        os.truncate(path(truncated), 5000)
        with open(path(overwritten), "r+b") as f:
            f.seek(70000)
            f.write(b"bad")
        result = ctl(node, "verify")
        assert result.returncode == 5 and "1 missing, 1 corrupt" in result.stdout, result
        result = ctl(node, "verify", "--checksums")
        assert "1 missing, 2 corrupt" in result.stdout
        assert all(path(u).name in result.stdout for u in (missing, truncated, overwritten))
        assert path(intact).name not in result.stdout
        assert missing.get().status == truncated.get().status == 404
        (tmp_path / "elsewhere").rename(path(missing))      # its row was not deleted
        assert missing.get().content == missing.data
        assert ctl(node, "gc").returncode == 0
        until(lambda: node.admin("media")["gc"]["passes"], "a garbage collection")
    finally:
        node.finish()


# ---- Cluster -----------------------------------------------------------------------------

def test_upload_continues_on_another_node():
    with Cluster(settings=SETTINGS) as cluster:
        first = cluster.any()
        u = upload(first, 3 << 20)
        assert until(lambda: u.create().status == 201, "the feature level")
        offset = 0
        for node in [*cluster.running()][1:]:
            u.address = node.address
            offset = u.patch(offset, offset + (1 << 20)).offset
        first.kill()
        u.address = cluster.any().address
        until(lambda: u.patch(offset).status == 204 or u.offset() == len(u.data), "a new leader")
        for node in cluster.running():
            u.address = node.address
            assert u.get().content == u.data
