"""Tests the CDN origin. nginx with docs/operations/nginx-origin.conf must serve only the URLs
that a gateway signed, and clients must follow the redirect or fall back to the gateway. The last
test uses an S3 bucket as the media store or as the origin."""
import os
import re
import subprocess

import pytest
import requests

from support.api.tus import Upload
from support.client.files import LARGE
from support.client.users import Users
from support.host.bucket import Bucket
from support.host.nginx import nginx
from support.server import Node
from support.testenv import WAIT_S
from support.waiting import until

SECRET = "a-secret-of-some-length"


@pytest.fixture
def origin(tmp_path):
    """Yields a node and the address of the nginx to which it redirects downloads."""
    directory = tmp_path / "nginx"
    directory.mkdir()
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "secret").write_text(SECRET)
    with nginx(directory, "nginx-origin.conf", (r"listen 8001", "listen 127.0.0.1:PORT"),
               (r"/srv/quipu-origin/objects", f"{tmp_path}/origin/objects"),
               (r"\$uri SECRET", f"$uri {SECRET}")) as address:
        node = Node(tmp_path / "data", [
            f"media.origin={tmp_path}/origin", f"media.origin_url=http://{address}",
            f"media.origin_key={tmp_path}/secret"]).start()
        try:
            yield node, address
        finally:
            node.finish()


def test_nginx_serves_only_signed_urls(origin, tmp_path):
    node, address = origin
    account, (device,) = node.account()
    u = Upload(node.address, node.token(account, device), os.urandom(3 << 20)).upload_all()
    url = until(lambda: u.get().headers.get("Location"), "downloads redirect to the origin")
    response = requests.get(url, timeout=WAIT_S)
    assert response.status_code == 200 and response.content == u.data
    assert response.headers["Content-Type"] == "application/octet-stream"
    assert response.headers["Content-Disposition"] == "attachment"
    assert response.headers["Access-Control-Allow-Origin"] == "*"
    response = requests.get(url, timeout=WAIT_S, headers={"Range": "bytes=5-9"})
    assert response.status_code == 206 and response.content == u.data[5:10]
    expires = int(re.search(r"expires=(\d+)", url).group(1))
    for invalid in (url[:-9] + ("B" if url[-9] == "A" else "A") + url[-8:], url.split("?")[0],
                    url.replace(str(expires), str(expires + 1)),
                    f"http://{address}/media.id", f"http://{address}/"):
        assert requests.get(invalid, timeout=WAIT_S).status_code in (403, 404), invalid
    # curl follows the redirect without forwarding the token.
    result = subprocess.run(
        ["curl", "-sSfL", "-H", f"Authorization: Bearer {u.token}", "-o", tmp_path / "got",
         f"http://{node.address}{u.url}"], timeout=WAIT_S)
    assert result.returncode == 0 and (tmp_path / "got").read_bytes() == u.data


def test_client_follows_redirect_and_falls_back_to_gateway(origin, tmp_path):
    node, _ = origin
    users = Users(node, tmp_path / "users")
    sent = tmp_path / "video.bin"
    sent.write_bytes(os.urandom(LARGE))
    # A device downloads an attachment only once, so the file is sent twice.
    for _ in range(2):
        users.run("alice", "--file", sent, "send", "bob", "look")
    numbers = [f["id"] for m in users.json("bob", "--sync", "get") for f in m["attachments"]]

    def counter(name):
        text = requests.get(f"http://{node.address}/metrics", timeout=WAIT_S).text
        return int(float(re.search(rf"^quipu_media_{name}_total (\S+)", text, re.M).group(1)))

    def fetch(directory):
        users.run("bob", "--output", tmp_path / directory, "get", numbers.pop())
        assert (tmp_path / directory / sent.name).read_bytes() == sent.read_bytes()

    until(lambda: node.admin("media")["origin"]["uploaded"] == 2, "the origin has the files")
    fetch("from-origin")
    assert counter("redirects") == 1 and counter("out_bytes") == 0
    # Remove the object from the origin without the node's knowledge.
    (tmp_path / "origin/objects").rename(tmp_path / "elsewhere")
    fetch("from-gateway")
    assert counter("redirects") == 2 and counter("out_bytes") >= LARGE


@pytest.mark.parametrize("store_in_bucket", [False, True])
def test_bucket_as_store_or_origin(service, tmp_path, store_in_bucket):
    """Uses a directory as the store and a bucket as the origin, or the reverse."""
    bucket = Bucket(service, tmp_path)
    bucket_url = bucket.setting.partition("=")[2]
    directory = tmp_path / "origin"
    settings = ([bucket.setting, f"media.origin={directory}"] if store_in_bucket else
                [f"media.origin={bucket_url}&direct=yes"])
    node = Node(tmp_path / "data", [*settings, "media.gc_interval=1s"]).start()

    def names():
        if store_in_bucket:
            return {f.name for f in (directory / "objects").glob("*/*")}
        return {n[2:] for n in service.names(bucket.bucket)} - {"media.id"}

    try:
        account, (device,) = node.account()
        token = node.token(account, device)
        uploads = [Upload(node.address, token, os.urandom(n)).upload_all() for n in (1, 12 << 20)]
        by_name = {u.url.rsplit("/", 1)[-1]: u for u in uploads}
        until(lambda: names() == set(by_name), "the origin has both objects")
        for name, u in by_name.items():
            if store_in_bucket:
                content = (directory / "objects" / name[:2] / name).read_bytes()
            else:
                content = requests.get(
                    until(lambda u=u: u.get().headers.get("Location"), "a redirect"),
                    timeout=WAIT_S).content
            assert content == u.data
            assert u.call("DELETE").status == 204
        until(lambda: not names(), "the origin has deleted both objects")
    finally:
        node.finish()
