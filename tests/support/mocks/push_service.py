"""A mock Web Push service (RFC 8030) and browsers that decrypt its messages.

Decryption follows RFC 8188 and RFC 8291 and uses python3-cryptography, not Quipu's code.
"""

import json
import os
import queue

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.serialization import (Encoding, NoEncryption, PrivateFormat,
                                                          PublicFormat)

from support.api.keyring import b64
from support.mocks.post_server import PostServer

CURVE = ec.SECP256R1()


def vapid_key(work_dir):
    """Writes a key file for the push.web_key setting and returns its path."""
    path = work_dir / "web.pem"
    path.write_bytes(ec.generate_private_key(CURVE).private_bytes(
        Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    path.chmod(0o600)
    return path


def write_address_key(path):
    """Writes a new key for the push.address_key setting and returns its path."""
    path.touch(0o600)
    path.write_text(b64(os.urandom(32)) + "\n")
    return path


def settings(work_dir):
    return [f"push.web_key={vapid_key(work_dir)}", "push.web_contact=mailto:admin@example.org",
            f"push.address_key={write_address_key(work_dir / 'push-address.key')}"]


def point(key):
    return key.public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)


def hkdf(secret, salt, info, length):
    return HKDF(hashes.SHA256(), length, salt, info).derive(secret)


class Browser:
    """One push subscription with its keys."""

    def __init__(self, service, name):
        self.endpoint = f"{service.url}/{name}"
        self.key, self.auth = ec.generate_private_key(CURVE), os.urandom(16)

    def subscription(self):
        """Returns the request body for PUT /v1/push."""
        return {"kind": "web", "endpoint": self.endpoint,
                "keys": {"p256dh": b64(point(self.key.public_key())), "auth": b64(self.auth)}}

    def open(self, body):
        """Decrypts a push message and returns its JSON payload."""
        salt, length = body[:16], body[20]
        sender_key, ciphertext = body[21:21 + length], body[21 + length:]
        own_key = point(self.key.public_key())
        shared = self.key.exchange(ec.ECDH(),
                                   ec.EllipticCurvePublicKey.from_encoded_point(CURVE, sender_key))
        secret = hkdf(shared, self.auth, b"WebPush: info\0" + own_key + sender_key, 32)
        key = hkdf(secret, salt, b"Content-Encoding: aes128gcm\0", 16)
        nonce = hkdf(secret, salt, b"Content-Encoding: nonce\0", 12)
        return json.loads(AESGCM(key).decrypt(nonce, ciphertext, None).rstrip(b"\0")[:-1])


class Service(PostServer):
    """Responds with `status` and queues (path, headers, body) of each message in `received`."""

    def __init__(self, host="127.0.0.1", tls=None):
        self.status, self.received = 201, queue.Queue()
        super().__init__(host, tls)

    def respond(self, path, headers, body):
        self.received.put((path, headers, body))
        return self.status, {}
