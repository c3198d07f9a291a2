"""A client for tus 1.0.0 uploads and for downloads. Each request uses a new connection."""

import base64
import hashlib
import socket

from support.api.http_client import call_raw
from support.testenv import WAIT_S

OCTETS = "application/offset+octet-stream"


def b64(b):
    return base64.b64encode(b).decode()


class Upload:
    """One upload. create() sets `url`."""

    def __init__(self, address, token, data, digest=None):
        self.address = address
        self.token = token
        self.data = data
        self.digest = digest or hashlib.sha256(data).digest()
        self.url = None

    def call(self, method, path=None, body=None, **fields):
        return call_raw(self.address, method, path or self.url, self.token, body,
                        Tus_Resumable="1.0.0", **fields)

    def metadata(self):
        return f"digest {b64(self.digest)}"

    def create(self, body=None, **fields):
        fields.setdefault("Upload_Length", len(self.data))
        fields.setdefault("Upload_Metadata", self.metadata())
        response = self.call("POST", "/v1/media", body,
                             Content_Type=OCTETS if body is not None else None, **fields)
        if response.status == 201:
            self.url = response.headers["Location"]
        return response

    def offset(self):
        response = self.call("HEAD")
        assert response.status == 200, response
        assert int(response.headers["Upload-Length"]) == len(self.data)
        return response.offset

    def patch(self, start=0, end=None, **fields):
        fields.setdefault("Upload_Offset", start)
        return self.call("PATCH", None, self.data[start:end], Content_Type=OCTETS, **fields)

    def partial_patch(self, start, n):
        """Starts a PATCH for data[start:] but sends only n bytes. Returns the open socket."""
        host, port = self.address.rsplit(":", 1)
        s = socket.create_connection((host, int(port)), WAIT_S)
        s.sendall(f"PATCH {self.url} HTTP/1.1\r\nHost: x\r\nTus-Resumable: 1.0.0\r\n"
                  f"Authorization: Bearer {self.token}\r\nContent-Type: {OCTETS}\r\n"
                  f"Upload-Offset: {start}\r\n"
                  f"Content-Length: {len(self.data) - start}\r\n\r\n".encode())
        s.sendall(self.data[start:start + n])
        return s

    def upload_all(self):
        assert self.create().status == 201
        assert self.patch().status == 204
        return self

    def get(self, token=None, **fields):
        return call_raw(self.address, "GET", self.url, token or self.token, **fields)


def new_account(node):
    """Creates an account with one device. Returns (account ID, access token)."""
    account, (device,) = node.account()
    return account, node.token(account, device)
