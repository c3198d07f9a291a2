"""Requests whose answers were lost and that are sent again: one Idempotency-Key, one
object (`again` in gateway/rest/rest.yaml)."""

import json

from lib.tus import Upload, call
from test_media import held, person
from test_image import corners, encoded


def test_an_upload_that_is_begun_again_is_the_same_one(fresh_node):
    node = fresh_node
    token, data = person(node)[1], bytes(300000)
    u = Upload(node.address, token, data)

    def begin(key="first", by=token, body=None, of=data):
        again = Upload(node.address, by, of)
        answer = again.create(body, Idempotency_Key=key)
        assert answer.status == 201, answer
        return again.url, answer.offset

    u.url, offset = begin()
    assert offset == 0 and begin() == (u.url, 0)
    assert u.patch(0, 100000).status == 204
    node.kill()
    node.start()
    u.address = node.address
    # Its body is not taken a second time: the answer says from where on it is.
    assert begin() == begin(body=data) == (u.url, 100000)
    assert u.patch(100000).status == 204
    assert begin() == begin(body=data[:5]) == (u.url, 300000)
    assert held(node) == (set(), {u.url.rsplit("/", 1)[-1]})
    others = {begin(**other)[0] for other in (
        {"key": "second"}, {"key": None}, {"by": person(node)[1]}, {"of": data + b"."})}
    assert len(others | {u.url}) == 5
    assert u.create(Idempotency_Key="k" * 65).status == 400


def test_a_picture_that_is_sent_again_is_the_same_one(fresh_node):
    token, data = person(fresh_node)[1], encoded(corners(), "PNG")

    def offer(**key):
        answer = call(fresh_node.address, "POST", "/v1/pictures", token, data,
                      Content_Type="image/png", **key)
        assert answer.status == 201, answer
        return json.loads(answer.content)

    first = offer(Idempotency_Key="first")
    assert offer(Idempotency_Key="first") == first
    assert len({first["id"], offer(Idempotency_Key="second")["id"], offer()["id"]}) == 3
    shown = call(fresh_node.address, "GET", f"/v1/pictures/{first['id']}")
    assert shown.status == 200 and shown.content[8:12] == b"WEBP"
