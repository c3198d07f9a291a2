"""Tests upload tickets: signed URLs that permit one upload without an access token
(docs/internals/media.md)."""

import os

from support.api.http_client import call_raw
from support.api.tus import Upload, new_account
from support.server import Node
from support.waiting import until


def request_ticket(u, **fields):
    """Requests a ticket for `u`. Returns an Upload that has the signed URL but no token."""
    response = u.call("POST", "/v1/media?ticket=1", Upload_Length=len(u.data),
                      Upload_Metadata=u.metadata(), **fields)
    assert response.status == 201, response
    ticketed = Upload(u.address, None, u.data)
    ticketed.url = response.headers["Location"]
    u.url = ticketed.url.split("?")[0]
    return ticketed


def test_ticket_permits_only_its_upload(node):
    u = Upload(node.address, new_account(node)[1], os.urandom(200000))
    ticketed = request_ticket(u, Idempotency_Key="one")
    assert ticketed.patch(0, 90000).status == 204
    assert ticketed.offset() == 90000
    # The URL without its signature is rejected, and so are other operations with it.
    for url, method, status, problem in (
            (u.url, "PATCH", 401, "token-missing"), (ticketed.url, "GET", 403, "url-signature"),
            (ticketed.url, "DELETE", 401, "token-missing"),
            (ticketed.url.replace("?", "/url?"), "POST", 401, "token-missing")):
        fields = {"Upload_Offset": 90000, "Content_Type": "application/offset+octet-stream"}
        response = ticketed.call(method, url, b"x" if method == "PATCH" else None,
                                 **fields if method == "PATCH" else {})
        assert (response.status, response.problem) == (status, problem), (method, response)
    retried = request_ticket(u, Idempotency_Key="one")
    assert retried.url.split("?")[0] == u.url and retried.patch(90000).offset == 200000
    assert u.get().content == u.data
    assert ticketed.offset() == 200000
    assert ticketed.patch(0, 5).problem == "upload-offset"


def test_modified_ticket_is_rejected(node):
    u = Upload(node.address, new_account(node)[1], b"hello")
    ticketed = request_ticket(u)
    other = request_ticket(Upload(node.address, new_account(node)[1], b"hello"))
    path, query = ticketed.url.split("?")
    by, expires, sig = query.split("&")
    changed = "B" if sig[-9] == "A" else "A"
    for wrong in (f"{other.url.split('?')[0]}?{query}",      # another object
                  f"{path}?{other.url.split('?')[1]}",
                  f"{path}?{by}x&{expires}&{sig}",
                  f"{path}?{by[:-1]}2&{expires}&{sig}",
                  f"{path}?{by}&{expires}0&{sig}",
                  f"{path}?{by}&{expires}&sig=a.b",
                  f"{path}?{by}&{expires}",
                  f"{path}?{by}&{expires}&{sig[:-9]}{changed}{sig[-8:]}"):
        ticketed.url = wrong
        response = ticketed.patch()
        assert (response.status, response.problem) == (403, "url-signature"), wrong
    # The signature of a download URL does not permit an upload.
    finished = Upload(node.address, new_account(node)[1], b"hello").upload_all()
    url = finished.call("POST", finished.url + "/url").content.decode().split('"')[3]
    assert call_raw(node.address, "GET", url).content == b"hello"
    assert call_raw(node.address, "PATCH", f"{url}&by=0000000000000001.1.1", None, b"",
                    Tus_Resumable="1.0.0").status == 403


def test_ticket_is_invalid_after_expiry_or_device_removal(work_dir):
    node = Node(work_dir / "data", ["media.upload_ttl=2s"]).start()
    ticketed = request_ticket(Upload(node.address, new_account(node)[1], b"hello"))
    until(lambda: ticketed.call("HEAD").status == 403, "the ticket to expire")
    assert ticketed.patch().problem == "url-expired"
    node.stop()
    node = Node(work_dir / "data").start()
    account, (device, _) = node.account(2)
    token = node.token(account, device)
    ticketed = request_ticket(Upload(node.address, token, b"hello"))
    node.admin("device-remove", account=account, device=device)
    assert ticketed.patch().problem == "device-removed"
    node.finish()
