"""A URL that uploads one object, for whoever has no access token (docs/internals/media.md)."""

import os

from lib.server import Node
from lib.tus import Upload, call
from lib.waiting import until
from test_media import person


def ticket(u, **fields):
    """An uploader that knows the URL alone."""
    answer = u.call("POST", "/v1/media?ticket=1", Upload_Length=len(u.data),
                    Upload_Metadata=u.metadata(), **fields)
    assert answer.status == 201, answer
    made = Upload(u.address, None, u.data)
    made.url = answer.fields["Location"]
    u.url = made.url.split("?")[0]
    return made


def test_it_brings_the_bytes_and_does_nothing_else(node):
    u = Upload(node.address, person(node)[1], os.urandom(200000))
    bare = ticket(u, Idempotency_Key="one")
    assert bare.patch(0, 90000).status == 204
    assert bare.offset() == 90000
    # Neither without it, nor for anything else.
    for url, method, status, problem in (
            (u.url, "PATCH", 401, "token-missing"), (bare.url, "GET", 403, "url-signature"),
            (bare.url, "DELETE", 401, "token-missing"),
            (bare.url.replace("?", "/url?"), "POST", 401, "token-missing")):
        fields = {"Upload_Offset": 90000, "Content_Type": "application/offset+octet-stream"}
        answer = bare.call(method, url, b"x" if method == "PATCH" else None,
                           **fields if method == "PATCH" else {})
        assert (answer.status, answer.problem) == (status, problem), (method, answer)
    again = ticket(u, Idempotency_Key="one")
    assert again.url.split("?")[0] == u.url and again.patch(90000).offset == 200000
    assert u.get().content == u.data
    assert bare.offset() == 200000
    assert bare.patch(0, 5).problem == "upload-offset"


def test_a_changed_one_is_none(node):
    u = Upload(node.address, person(node)[1], b"hello")
    bare, other = ticket(u), ticket(Upload(node.address, person(node)[1], b"hello"))
    name, says = bare.url.split("?")
    by, expires, sig = says.split("&")
    last = "B" if sig[-9] == "A" else "A"
    for wrong in (f"{other.url.split('?')[0]}?{says}",      # another object
                  f"{name}?{other.url.split('?')[1]}",
                  f"{name}?{by}x&{expires}&{sig}",
                  f"{name}?{by[:-1]}2&{expires}&{sig}",
                  f"{name}?{by}&{expires}0&{sig}",
                  f"{name}?{by}&{expires}&sig=a.b",
                  f"{name}?{by}&{expires}",
                  f"{name}?{by}&{expires}&{sig[:-9]}{last}{sig[-8:]}"):
        bare.url = wrong
        answer = bare.patch()
        assert (answer.status, answer.problem) == (403, "url-signature"), wrong
    # A download's signature is for downloads.
    done = Upload(node.address, person(node)[1], b"hello").whole()
    url = done.call("POST", done.url + "/url").content.decode().split('"')[3]
    assert call(node.address, "GET", url).content == b"hello"
    assert call(node.address, "PATCH", f"{url}&by=0000000000000001.1.1", None, b"",
                Tus_Resumable="1.0.0").status == 403


def test_it_ends_with_the_upload_and_with_the_device(folder):
    node = Node(folder / "data", ["media.upload_ttl_s=2"]).start()
    bare = ticket(Upload(node.address, person(node)[1], b"hello"))
    until(lambda: bare.call("HEAD").status == 403, "the end of its time")
    assert bare.patch().problem == "url-expired"
    node.stop()
    node = Node(folder / "data").start()
    account, (device, _) = node.account(2)
    token = node.token(account, device)
    bare = ticket(Upload(node.address, token, b"hello"))
    node.admin("device-remove", account=account, device=device)
    assert bare.patch().problem == "device-removed"
    node.finish()
