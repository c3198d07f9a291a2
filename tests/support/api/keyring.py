"""Builds signed device lists and prekeys, and parses prekey bundles.

This is an independent implementation of docs/internals/encryption.md, base/proto/devlist.h
and base/proto/prekey.h. The KEM keys are only well formed; they cannot be used to decrypt.
"""

import base64
import hashlib
import os
import struct

import cbor2
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from support.api import http_client


def b64(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def unb64(text):
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))


def rest(node, device, method, path, body=None, **headers):
    """Sends a REST request as `device`. Returns (status, parsed JSON or None)."""
    response = http_client.call(node.address, method, path, body, device.token, **headers)
    return response.status, response.json


def pubkey(key):
    return key.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)


def sign(key, label, body):
    return key.sign(label.encode() + b"\0" + body)


class Keyring:
    """The keys of one account: its identity key (AIK) and two keys per device."""

    by_account = {}     # the keyring that has made each account's latest list

    def __init__(self, account, numbers, suites=(2,)):
        self.account = account
        self.aik = Ed25519PrivateKey.generate()
        self.devices = {}
        self.suites = list(suites)
        self.epoch = 0
        self.last = None
        self.ids = {"signed": 0, "onetime": 0, "kem": 0}
        for number in numbers:
            self.add(number)

    def add(self, number):
        self.devices[number] = (Ed25519PrivateKey.generate(),
                                Ed25519PrivateKey.generate())

    def list(self):
        """Returns the signed device list of the next epoch."""
        aik = pubkey(self.aik)
        entries = []
        for number, (identity, auth) in sorted(self.devices.items()):
            proof = sign(identity, "quipu/1 device",
                         struct.pack(">Q", self.account) + aik + pubkey(auth))
            entries.append({1: number, 2: pubkey(identity), 3: pubkey(auth),
                            4: self.suites, 5: int(not entries), 6: proof})
        self.epoch += 1
        Keyring.by_account[self.account] = self
        body = cbor2.dumps({
            1: self.account, 2: self.epoch,
            3: hashlib.sha256(self.last).digest() if self.last else bytes(32),
            4: 20000, 5: aik, 6: entries}, canonical=True)
        self.last = body + sign(self.aik, "quipu/1 device-list", body)
        return self.last

    @property
    def fingerprint(self):
        return hashlib.sha256(struct.pack(">Q", self.account) + pubkey(self.aik)).digest()[:16]

    def _next_id(self, kind):
        self.ids[kind] += 1
        return self.ids[kind]

    def prekeys(self, number, onetime=100, kem=20):
        identity = self.devices[number][0]
        signed, kems = [], []
        id = self._next_id("signed")
        for suite in sorted(self.suites):
            key = os.urandom(31) + b"\1"
            signature = (
                identity.sign(key) if suite == 1 else
                sign(identity, "quipu/1 spk", struct.pack(">BI", suite, id) + key))
            signed.append(struct.pack("<BI", suite, id) + key + signature)
        for kind in [1] * kem + [2] * (2 in self.suites):
            id = self._next_id("kem")
            key = bytes(1152) + os.urandom(32)
            kems.append(struct.pack("<BI", kind, id) + key + sign(
                identity, "quipu/1 kem-prekey", struct.pack(">BI", kind, id) + key))
        onetime_keys = [struct.pack("<I", self._next_id("onetime")) + os.urandom(31) + b"\1"
                        for _ in range(onetime)]
        return b"".join(bytes([len(part)]) + b"".join(part)
                        for part in (signed, kems, onetime_keys))


class Bundle:
    """One device's parsed prekey bundle. The KEM prekey's signature is verified."""

    def __init__(self, raw):
        self.raw = raw
        self.device, self.epoch = struct.unpack_from("<II", raw)
        self.identity = raw[8:40]
        self.suite, self.signed_id = struct.unpack_from("<BI", raw, 40)
        flags, pos = raw[141], 142
        self.onetime = self.kem = self.kem_kind = None
        if flags & 1:
            self.onetime, = struct.unpack_from("<I", raw, pos)
            pos += 36
        if flags & 2:
            self.kem_kind, self.kem = struct.unpack_from("<BI", raw, pos)
            key, signature = raw[pos + 5:pos + 1189], raw[pos + 1189:pos + 1253]
            Ed25519PublicKey.from_public_bytes(self.identity).verify(
                signature, b"quipu/1 kem-prekey\0" +
                struct.pack(">BI", self.kem_kind, self.kem) + key)
            pos += 1253
        assert pos == len(raw)


def publish_keys(node, devices, **options):
    """Publishes a signed device list and prekeys for `devices`. Returns their Keyring."""
    keys = Keyring(devices[0].account, [d.number for d in devices], **options)
    status, response = rest(node, devices[0], "PUT", "/v1/devices/list",
                            {"list": b64(keys.list())})
    assert (status, response) == (200, {"epoch": 1})
    for device in devices:
        status, response = rest(node, device, "PUT", "/v1/keys",
                                {"keys": b64(keys.prekeys(device.number))})
        assert status == 200 and response["onetime"] == 100, response
    return keys


def keys_path(device):
    return f"/v1/keys/{device.account:016x}"


def claim(node, device, owner, body={}, **headers):
    return rest(node, device, "POST", keys_path(owner) + "/take", body, **headers)


def bundles(response):
    return [Bundle(unb64(b)) for b in response["bundles"]]


def problem_name(problem):
    return problem["type"].rsplit("/", 1)[-1]
