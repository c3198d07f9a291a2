"""A real nginx with docs/operations/nginx-origin.conf gives what lies at the origin, to who comes from a
gateway; `quipu get` and curl follow there, and do without it."""
import os
import re
import subprocess

import pytest
import requests

from conftest import WAIT_S
from lib.nginx import nginx
from lib.server import Node
from lib.tus import Upload
from lib.waiting import until
from test_quipu import People
from test_s3 import Bucket

SECRET = "a-secret-of-some-length"


@pytest.fixture
def origin(tmp_path):
    """The web server, and a node that sends people there."""
    folder = tmp_path / "nginx"
    folder.mkdir()
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "secret").write_text(SECRET)
    with nginx(folder, "nginx-origin.conf", (r"listen 8001", "listen 127.0.0.1:PORT"),
               (r"/srv/quipu-origin/objects", f"{tmp_path}/origin/objects"),
               (r"\$uri SECRET", f"$uri {SECRET}")) as address:
        node = Node(tmp_path / "data", [
            f"media.origin={tmp_path}/origin", f"media.origin_url=http://{address}",
            f"media.origin_key={tmp_path}/secret"]).start()
        try:
            yield node, address
        finally:
            node.finish()


def test_nginx_gives_what_was_signed(origin, tmp_path):
    node, address = origin
    account, (device,) = node.account()
    u = Upload(node.address, node.token(account, device), os.urandom(3 << 20)).whole()
    url = until(lambda: u.get().fields.get("Location"), "a way to the origin")
    answer = requests.get(url, timeout=WAIT_S)
    assert answer.status_code == 200 and answer.content == u.data
    assert answer.headers["Content-Type"] == "application/octet-stream"
    assert answer.headers["Content-Disposition"] == "attachment"
    assert answer.headers["Access-Control-Allow-Origin"] == "*"
    answer = requests.get(url, timeout=WAIT_S, headers={"Range": "bytes=5-9"})
    assert answer.status_code == 206 and answer.content == u.data[5:10]
    expires = int(re.search(r"expires=(\d+)", url).group(1))
    for wrong in (url[:-9] + ("B" if url[-9] == "A" else "A") + url[-8:], url.split("?")[0],
                  url.replace(str(expires), str(expires + 1)),
                  f"http://{address}/media.id", f"http://{address}/"):
        assert requests.get(wrong, timeout=WAIT_S).status_code in (403, 404), wrong
    # By curl, which leaves the token behind.
    done = subprocess.run(
        ["curl", "-sSfL", "-H", f"Authorization: Bearer {u.token}", "-o", tmp_path / "got",
         f"http://{node.address}{u.url}"], timeout=WAIT_S)
    assert done.returncode == 0 and (tmp_path / "got").read_bytes() == u.data


def test_our_client_goes_there_and_back(origin, tmp_path):
    node, _ = origin
    people = People(node, tmp_path / "people")
    sent = tmp_path / "film.bin"
    sent.write_bytes(os.urandom(2 << 20))
    people.run("alice", "--file", sent, "send", "bob", "look")
    (message,) = [m for m in people.json("bob", "--sync", "get") if m["files"]]
    (number,) = [f["number"] for f in message["files"]]

    def counts(name):
        text = requests.get(f"http://{node.address}/metrics", timeout=WAIT_S).text
        return int(float(re.search(rf"^quipu_media_{name}_total (\S+)", text, re.M).group(1)))

    def fetch(folder):
        people.run("bob", "--output", tmp_path / folder, "get", number)
        assert (tmp_path / folder / sent.name).read_bytes() == sent.read_bytes()

    until(lambda: node.admin("media")["origin"]["uploaded"] == 1, "the file at the origin")
    fetch("there")
    assert counts("redirects") == 1 and counts("out_bytes") == 0
    # The web server has lost it, and nobody knows yet.
    (tmp_path / "origin/objects").rename(tmp_path / "elsewhere")
    fetch("back")
    assert counts("redirects") == 2 and counts("out_bytes") >= 2 << 20


@pytest.mark.parametrize("stored_there", [False, True])
def test_buckets_at_either_end(service, tmp_path, stored_there):
    """A folder as store and a bucket as origin; and the other way round."""
    bucket = Bucket(service, tmp_path)
    place = bucket.setting.partition("=")[2]
    folder = tmp_path / "origin"
    settings = ([bucket.setting, f"media.origin={folder}"] if stored_there else
                [f"media.origin={place}&direct=yes"])
    node = Node(tmp_path / "data", [*settings, "media.gc_interval_s=1"]).start()

    def names():
        if stored_there:
            return {f.name for f in (folder / "objects").glob("*/*")}
        return {n[2:] for n in service.names(bucket.bucket)} - {"media.id"}

    try:
        account, (device,) = node.account()
        token = node.token(account, device)
        made = [Upload(node.address, token, os.urandom(n)).whole() for n in (1, 12 << 20)]
        by_name = {u.url.rsplit("/", 1)[-1]: u for u in made}
        until(lambda: names() == set(by_name), "both at the origin")
        for name, u in by_name.items():
            if stored_there:
                got = (folder / "objects" / name[:2] / name).read_bytes()
            else:
                got = requests.get(until(lambda u=u: u.get().fields.get("Location"), "its URL"),
                                   timeout=WAIT_S).content
            assert got == u.data
            assert u.call("DELETE").status == 204
        until(lambda: not names(), "their end")
    finally:
        node.finish()
