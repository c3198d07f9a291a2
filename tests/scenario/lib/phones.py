"""People with phone numbers, who register over REST, and who carries messages to them.

Keys and signatures are python3-cryptography's: no code of ours beneath it.
"""

import base64
import hashlib
import http.client
import json
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from .checked import WAIT_S
from .keyring import Keyring, data


def text(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def public(key):
    return key.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)


class Answer:
    def __init__(self, response):
        self.status = response.status
        self.headers = response.headers
        body = response.read()
        self.body = json.loads(body) if body else None

    @property
    def problem(self):
        return self.body["type"].rsplit("/", 1)[-1]

    def __getitem__(self, name):
        return self.body[name]

    def __repr__(self):
        return f"{self.status} {self.body}"


def call(address, method, path, body=None, token=None, **headers):
    c = http.client.HTTPConnection(address, timeout=WAIT_S)
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    if token:
        headers["Authorization"] = f"Bearer {token}"
    if body is not None:
        headers["Content-Type"] = "application/json"
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
    try:
        c.request(method, path, body, headers)
        return Answer(c.getresponse())
    finally:
        c.close()


class Signer:
    """Signs the requests of one device (docs/reference/protocol.md, Signed requests)."""

    def __init__(self, account, device, key):
        self.account, self.device, self.key = account, device, key

    def header(self, challenge, method, path, body=None):
        """The value of Quipu-Signature."""
        content = b"" if body is None else json.dumps(body).encode()
        return text(data(challenge) + self.key.sign(
            b"quipu/1 request\0" + self.account.to_bytes(8, "big") +
            self.device.to_bytes(4, "big") + data(challenge) +
            hashlib.sha256(content).digest() + f"{method} {path}".encode()))

    def call(self, address, method, path, body, token):
        response = call(address, method, path, body, token)
        challenge = response.headers["Quipu-Challenge"]
        if not challenge:
            return response
        return call(address, method, path, body, token,
                    Quipu_Signature=self.header(challenge, method, path, body))


def signer_of(device, keys):
    """The Signer of a Device that is listed in the Keyring `keys`."""
    return Signer(device.account, device.number, keys.devices[device.number][1])


def signed_rest(node, device, keys, method, path, body=None):
    """Like keyring.rest(), with the device's signature."""
    response = signer_of(device, keys).call(node.address, method, path, body, device.token)
    return response.status, response.body


class Phone:
    """One device; `codes` tells the last code that a number got."""

    def __init__(self, number, codes):
        self.number = number
        self.codes = codes
        self.identity = Ed25519PrivateKey.generate()
        self.auth = Ed25519PrivateKey.generate()
        self.present = os.urandom(32)
        self.account = self.device = self.token = None

    def begin(self, address):
        """A verification with a code on its way."""
        answer = call(address, "POST", "/v1/verification", {"number": self.number})
        assert answer.status == 201, answer
        self.verification = answer["id"]
        return self.ask(address)

    def ask(self, address, **headers):
        return call(address, "POST", f"/v1/verification/{self.verification}/code",
                    {"locale": "en"}, **headers)

    def say(self, address, code):
        return call(address, "PUT", f"/v1/verification/{self.verification}/code",
                    {"code": code})

    def verify(self, address):
        answer = self.begin(address)
        assert answer.status == 202, answer
        answer = self.say(address, self.codes(self.number))
        assert answer.status == 200, answer

    def form(self, **more):
        return {"verification": self.verification,
                "identity": text(public(self.identity)),
                "auth_key": text(public(self.auth)),
                "refresh": text(hashlib.sha256(self.present).digest()), **more}

    def join(self, address, **more):
        answer = call(address, "POST", "/v1/accounts", self.form(**more))
        if answer.status == 201:
            self.account, self.device = answer["account"], answer["device"]
            self.token = answer["token"]
        return answer

    def register(self, address, **more):
        self.verify(address)
        answer = self.join(address, **more)
        assert answer.status == 201, answer
        return self

    def renewal(self, following, present=None, key=None):
        present = present or self.present
        following = hashlib.sha256(following).digest()
        said = (b"quipu/1 refresh\0" + bytes.fromhex(self.account) +
                self.device.to_bytes(4, "big") + present + following)
        return {"account": self.account, "device": self.device,
                "present": text(present), "next": text(following),
                "signature": text((key or self.auth).sign(said))}

    def refresh(self, address):
        following = os.urandom(32)
        answer = call(address, "POST", "/v1/tokens/refresh", self.renewal(following))
        if answer.status == 200:
            self.present = following
            self.token = answer["token"]
        return answer

    def signer(self, key=None):
        return Signer(int(self.account, 16), self.device, key or self.auth)

    def signed(self, address, method, path, body=None, key=None):
        return self.signer(key).call(address, method, path, body, self.token)

    def keyring(self, previous=None):
        """A Keyring with this device's keys, whose lists follow those of `previous`."""
        keys = Keyring(int(self.account, 16), [])
        keys.devices[self.device] = self.identity, self.auth
        if previous:
            keys.epoch, keys.last = previous.epoch, previous.last
        return keys

    def move(self, address, verification, key=None):
        return self.signed(address, "PUT", "/v1/accounts/me/number",
                           {"verification": verification}, key)

    def offer(self, address):
        self.keys = {"xwing": text(os.urandom(1216)),
                     "identity": text(public(self.identity)),
                     "auth_key": text(public(self.auth))}
        answer = call(address, "POST", "/v1/devices/link", {
            **self.keys, "refresh": text(hashlib.sha256(self.present).digest())})
        assert answer.status == 201, answer
        return answer["id"]


class Carrier:
    """An HTTP server that takes messages for phones.  `answer` is the status that it
    gives, a place to redirect to, what is to be solved first, or None: it does not answer
    until it is closed."""

    def __init__(self):
        self.answer = 200
        self.seen = []      # (path, headers, body)
        self.ended = threading.Event()
        carrier = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"   # connections stay open

            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                carrier.seen.append((self.path, dict(self.headers), body.decode()))
                answer = carrier.answer
                if answer is None:
                    carrier.ended.wait(WAIT_S)
                    return
                moved, asks = isinstance(answer, str), isinstance(answer, dict)
                content = json.dumps(answer).encode() if asks else b""
                self.send_response(302 if moved else 428 if asks else answer)
                if moved:
                    self.send_header("Location", answer)
                self.send_header("Content-Length", str(len(content)))
                self.end_headers()
                self.wfile.write(content)

            def log_message(self, *args):
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.daemon_threads = True
        self.url = f"http://127.0.0.1:{self.server.server_port}"
        self.thread = threading.Thread(target=self.server.serve_forever, daemon=True)
        self.thread.start()

    def code(self, number):
        """The last one for a number."""
        number = number.replace(" ", "")
        return next(said["code"] for said in
                    (json.loads(body) for _, _, body in reversed(self.seen))
                    if said["to"] == number)

    def close(self):
        self.ended.set()
        self.server.shutdown()
        self.server.server_close()
        self.thread.join(WAIT_S)


def codes_of(node):
    """For registration.provider = log: the file that it writes."""
    def code(number):
        number = number.replace(" ", "")
        lines = (node.data / "sms.log").read_text().splitlines()
        return next(said["code"] for said in map(json.loads, reversed(lines))
                    if said["to"] == number)
    return code
