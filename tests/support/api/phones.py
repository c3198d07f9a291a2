"""A REST client for phone-number registration, and a mock SMS provider.

Keys and signatures come from python3-cryptography, independent of Quipu's own code.
"""

import hashlib
import json
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from support.api.http_client import call
from support.api.keyring import Keyring, b64, pubkey, unb64
from support.testenv import WAIT_S


class Signer:
    """Signs the requests of one device (docs/reference/protocol.md, Signed requests)."""

    def __init__(self, account, device, key):
        self.account, self.device, self.key = account, device, key

    def header(self, challenge, method, path, body=None):
        """The value of Quipu-Signature."""
        content = b"" if body is None else json.dumps(body).encode()
        return b64(unb64(challenge) + self.key.sign(
            b"quipu/1 request\0" + self.account.to_bytes(8, "big") +
            self.device.to_bytes(4, "big") + unb64(challenge) +
            hashlib.sha256(content).digest() + f"{method} {path}".encode()))

    def call(self, address, method, path, body, token):
        response = call(address, method, path, body, token)
        challenge = response.headers["Quipu-Challenge"]
        if not challenge:
            return response
        return call(address, method, path, body, token,
                    Quipu_Signature=self.header(challenge, method, path, body))


def signer_of(device, keys):
    """Returns the Signer for a Device whose keys are in the Keyring `keys`."""
    return Signer(device.account, device.number, keys.devices[device.number][1])


def signed_rest(node, device, keys, method, path, body=None):
    """Like keyring.rest(), with the device's signature."""
    response = signer_of(device, keys).call(node.address, method, path, body, device.token)
    return response.status, response.json


class Phone:
    """A device that registers by phone number. `codes(number)` returns the latest SMS code."""

    def __init__(self, number, codes):
        self.number = number
        self.codes = codes
        self.identity = Ed25519PrivateKey.generate()
        self.auth = Ed25519PrivateKey.generate()
        self.refresh_secret = os.urandom(32)
        self.account = self.device = self.token = None

    def start_verification(self, address):
        """Creates a verification and requests a code for it."""
        response = call(address, "POST", "/v1/verification", {"number": self.number})
        assert response.status == 201, response
        self.verification = response["id"]
        return self.request_code(address)

    def request_code(self, address, **headers):
        return call(address, "POST", f"/v1/verification/{self.verification}/code",
                    {"locale": "en"}, **headers)

    def submit_code(self, address, code):
        return call(address, "PUT", f"/v1/verification/{self.verification}/code",
                    {"code": code})

    def verify(self, address):
        response = self.start_verification(address)
        assert response.status == 202, response
        response = self.submit_code(address, self.codes(self.number))
        assert response.status == 200, response

    def registration_body(self, **extra):
        return {"verification": self.verification,
                "identity": b64(pubkey(self.identity)),
                "auth_key": b64(pubkey(self.auth)),
                "refresh": b64(hashlib.sha256(self.refresh_secret).digest()), **extra}

    def create_account(self, address, **extra):
        response = call(address, "POST", "/v1/accounts", self.registration_body(**extra))
        if response.status == 201:
            self.account, self.device = response["account"], response["device"]
            self.token, self.seal = response["token"], response["seal"]
        return response

    def register(self, address, **extra):
        self.verify(address)
        response = self.create_account(address, **extra)
        assert response.status == 201, response
        return self

    def refresh_body(self, next_secret, present=None, key=None):
        """Returns a signed token refresh request that rotates to `next_secret`. With None, the
        request removes the device."""
        present = present or self.refresh_secret
        next_hash = hashlib.sha256(next_secret).digest() if next_secret else bytes(32)
        message = (b"quipu/1 refresh\0" + bytes.fromhex(self.account) +
                   self.device.to_bytes(4, "big") + present + next_hash)
        return {"account": self.account, "device": self.device,
                "present": b64(present), "next": b64(next_hash),
                "signature": b64((key or self.auth).sign(message))}

    def refresh(self, address, **headers):
        next_secret = os.urandom(32)
        response = call(address, "POST", "/v1/tokens/refresh", self.refresh_body(next_secret),
                        **headers)
        if response.status == 200:
            self.refresh_secret = next_secret
            self.token = response["token"]
        return response

    def signer(self, key=None):
        return Signer(int(self.account, 16), self.device, key or self.auth)

    def signed(self, address, method, path, body=None, key=None):
        return self.signer(key).call(address, method, path, body, self.token)

    def keyring(self, previous=None):
        """Returns a Keyring with this device's keys that continues the lists of `previous`."""
        keys = Keyring(int(self.account, 16), [])
        keys.devices[self.device] = self.identity, self.auth
        if previous:
            keys.epoch, keys.last = previous.epoch, previous.last
        return keys

    def change_number(self, address, verification, key=None):
        return self.signed(address, "PUT", "/v1/accounts/me/number",
                           {"verification": verification}, key)

    def request_link(self, address):
        self.keys = {"xwing": b64(os.urandom(1216)),
                     "identity": b64(pubkey(self.identity)),
                     "auth_key": b64(pubkey(self.auth))}
        response = call(address, "POST", "/v1/devices/link", {
            **self.keys, "refresh": b64(hashlib.sha256(self.refresh_secret).digest())})
        assert response.status == 201, response
        return response["id"]


class SmsProvider:
    """A mock SMS provider. `response` selects its behavior:

    an int    respond with that status
    a str     redirect to that URL
    a dict    respond with 428 and that challenge as JSON
    None      do not respond until close()
    """

    def __init__(self):
        self.response = 200
        self.requests = []      # (path, headers, body)
        self.closing = threading.Event()
        provider = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"   # keep-alive

            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                provider.requests.append((self.path, dict(self.headers), body.decode()))
                response = provider.response
                if response is None:
                    provider.closing.wait(WAIT_S)
                    return
                redirect, is_challenge = isinstance(response, str), isinstance(response, dict)
                content = json.dumps(response).encode() if is_challenge else b""
                self.send_response(302 if redirect else 428 if is_challenge else response)
                if redirect:
                    self.send_header("Location", response)
                self.send_header("Content-Length", str(len(content)))
                self.end_headers()
                self.wfile.write(content)

            def log_message(self, *args):
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.daemon_threads = True
        self.url = f"http://127.0.0.1:{self.server.server_port}"
        self.thread = threading.Thread(target=self.server.serve_forever, args=[0.05], daemon=True)
        self.thread.start()

    def code(self, number):
        """Returns the latest code sent to the number."""
        number = number.replace(" ", "")
        return next(sms["code"] for sms in
                    (json.loads(body) for _, _, body in reversed(self.requests))
                    if sms["to"] == number)

    def close(self):
        self.closing.set()
        self.server.shutdown()
        self.server.server_close()
        self.thread.join(WAIT_S)


def code_reader(node):
    """Returns a function that reads a number's latest code (registration.provider=log)."""
    def code(number):
        number = number.replace(" ", "")
        lines = (node.data / "sms.log").read_text().splitlines()
        return next(sms["code"] for sms in map(json.loads, reversed(lines))
                    if sms["to"] == number)
    return code
