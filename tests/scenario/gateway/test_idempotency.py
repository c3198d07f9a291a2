"""Tests that a POST which is retried with the same Idempotency-Key creates only one object (see
`retry` in gateway/rest/rest.yaml)."""

import json

import pytest

from support.api.http_client import call_raw
from support.api.tus import Upload, new_account
from support.images import encode_image, quadrant_image
from support.node_state import stored_files
from support.testenv import BUILD


def test_retried_upload_creation_returns_the_same_upload(fresh_node):
    node = fresh_node
    token, data = new_account(node)[1], bytes(300000)
    u = Upload(node.address, token, data)

    def create(key="first", bearer=token, body=None, content=data):
        attempt = Upload(node.address, bearer, content)
        response = attempt.create(body, Idempotency_Key=key)
        assert response.status == 201, response
        return attempt.url, response.offset

    u.url, offset = create()
    assert offset == 0 and create() == (u.url, 0)
    assert u.patch(0, 100000).status == 204
    node.kill()
    node.start()
    u.address = node.address
    # The body of a retry is ignored, and the response has the current offset.
    assert create() == create(body=data) == (u.url, 100000)
    assert u.patch(100000).status == 204
    assert create() == create(body=data[:5]) == (u.url, 300000)
    assert stored_files(node) == (set(), {u.url.rsplit("/", 1)[-1]})
    others = {create(**other)[0] for other in (
        {"key": "second"}, {"key": None}, {"bearer": new_account(node)[1]},
        {"content": data + b"."})}
    assert len(others | {u.url}) == 5
    assert u.create(Idempotency_Key="k" * 65).status == 400


@pytest.mark.skipif(BUILD.name == "tsan", reason="quipu-image is not built with TSan")
def test_retried_image_post_returns_the_same_image(fresh_node):
    token, data = new_account(fresh_node)[1], encode_image(quadrant_image(), "PNG")

    def post_image(**key):
        response = call_raw(fresh_node.address, "POST", "/v1/pictures", token, data,
                            Content_Type="image/png", **key)
        assert response.status == 201, response
        return json.loads(response.content)

    first = post_image(Idempotency_Key="first")
    assert post_image(Idempotency_Key="first") == first
    assert len({first["id"], post_image(Idempotency_Key="second")["id"], post_image()["id"]}) == 3
    download = call_raw(fresh_node.address, "GET", f"/v1/pictures/{first['id']}")
    assert download.status == 200 and download.content[8:12] == b"WEBP"
