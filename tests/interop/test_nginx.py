"""Runs nginx with docs/operations/nginx-media.conf in front of the gateway. Uploads must pass
through, and downloads must be served from the cache, but only to authorized clients."""
import os
import re

import pytest
import requests

from support.api.tus import Upload
from support.host.nginx import nginx
from support.testenv import WAIT_S
from support.waiting import until

SIZE = 9 << 20      # spans three of nginx's cache slices


@pytest.fixture
def cache(server, tmp_path):
    with nginx(tmp_path, "nginx-media.conf",
               (r"/var/cache/nginx/quipu", f"{tmp_path}/cache"),
               (r"server 127\.0\.0\.1:8080", f"server {server.address}"),
               (r"listen 8000", "listen 127.0.0.1:PORT")) as address:
        yield address


def test_authorized_downloads_are_served_from_cache(server, two_users, cache):
    alice, bob = (user["token"] for user in two_users)
    u = Upload(cache, alice, os.urandom(SIZE))
    assert u.create().status == 201
    assert u.patch(0, 5 << 20).offset == 5 << 20 == u.offset()
    assert u.patch(5 << 20).status == 204

    def get(token, **fields):
        response = requests.get(f"http://{cache}{u.url}", timeout=WAIT_S, headers={
            "Authorization": f"Bearer {token}", **fields})
        return response.status_code, response.content, response.headers.get("X-Cache-Status")

    metric = "quipu_media_out_bytes_total"

    def gateway_bytes():
        return int(float(re.search(rf"^{metric} (\S+)", requests.get(
            f"{server.http}/metrics", timeout=WAIT_S).text, re.M).group(1)))

    before = gateway_bytes()
    assert get(alice) == (200, u.data, "MISS")
    first_download = gateway_bytes() - before
    assert first_download == SIZE
    for _ in range(9):
        assert get(bob) == (200, u.data, "HIT")
    assert get(bob, Range="bytes=5000000-5000009") == (206, u.data[5000000:5000010], "HIT")
    signed = u.call("POST", u.url + "/url")
    url = re.search(rb'"url":"([^"]+)"', signed.content).group(1).decode()
    response = requests.get(f"http://{cache}{url}", timeout=WAIT_S)
    assert (response.content, response.headers["X-Cache-Status"]) == (u.data, "HIT")
    # Only the first of the twelve downloads reached the gateway.
    assert gateway_bytes() - before == first_download
    assert get("invalid-token")[0] == 401
    tampered = url[:-9] + ("B" if url[-9] == "A" else "A") + url[-8:]
    assert requests.get(f"http://{cache}{tampered}", timeout=WAIT_S).status_code == 403
    assert u.call("DELETE").status == 204
    until(lambda: get(alice)[0] == 404, "the cache stops serving the deleted object")
