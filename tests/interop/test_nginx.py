"""A real nginx with docs/operations/nginx-media.conf before the gateway: uploads go through, downloads
come out of its cache, and only for those who may."""
import os
import re

import pytest
import requests

from conftest import WAIT_S
from lib.nginx import nginx
from lib.tus import Upload
from lib.waiting import until

SIZE = 9 << 20      # three slices


@pytest.fixture
def cache(server, tmp_path):
    with nginx(tmp_path, "nginx-media.conf",
               (r"/var/cache/nginx/quipu", f"{tmp_path}/cache"),
               (r"server 127\.0\.0\.1:8080", f"server {server.address}"),
               (r"listen 8000", "listen 127.0.0.1:PORT")) as address:
        yield address


def test_downloads_come_out_of_the_cache(server, two, cache):
    alice, bob = (person["token"] for person in two)
    u = Upload(cache, alice, os.urandom(SIZE))
    assert u.create().status == 201
    assert u.patch(0, 5 << 20).offset == 5 << 20 == u.offset()
    assert u.patch(5 << 20).status == 204

    def get(token, **fields):
        answer = requests.get(f"http://{cache}{u.url}", timeout=WAIT_S, headers={
            "Authorization": f"Bearer {token}", **fields})
        return answer.status_code, answer.content, answer.headers.get("X-Cache-Status")

    sent = "quipu_media_out_bytes_total"

    def out():
        return int(float(re.search(rf"^{sent} (\S+)", requests.get(
            f"{server.http}/metrics", timeout=WAIT_S).text, re.M).group(1)))

    before = out()
    assert get(alice) == (200, u.data, "MISS")
    once = out() - before
    assert once == SIZE
    for _ in range(9):
        assert get(bob) == (200, u.data, "HIT")
    assert get(bob, Range="bytes=5000000-5000009") == (206, u.data[5000000:5000010], "HIT")
    signed = u.call("POST", u.url + "/url")
    url = re.search(rb'"url":"([^"]+)"', signed.content).group(1).decode()
    answer = requests.get(f"http://{cache}{url}", timeout=WAIT_S)
    assert (answer.content, answer.headers["X-Cache-Status"]) == (u.data, "HIT")
    assert out() - before == once       # eleven of twelve, by the bytes too
    assert get("nobody")[0] == 401
    other = url[:-9] + ("B" if url[-9] == "A" else "A") + url[-8:]
    assert requests.get(f"http://{cache}{other}", timeout=WAIT_S).status_code == 403
    assert u.call("DELETE").status == 204
    until(lambda: get(alice)[0] == 404, "its end, in the cache too")
