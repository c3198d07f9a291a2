"""Signed device lists, prekeys and bundles of an account, written from e2ee.md and the
headers of base/proto/devlist.h and base/proto/prekey.h alone.  KEM keys are well formed and no more:
nobody decrypts by them."""

import base64
import hashlib
import json
import os
import struct
import urllib.error
import urllib.request

import cbor2
from cryptography.hazmat.primitives.asymmetric.ed25519 import (
    Ed25519PrivateKey, Ed25519PublicKey)
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from .checked import WAIT_S


def text(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def data(text):
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))


def rest(node, device, method, path, body=None, **headers):
    """(status, JSON or None)"""
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    if body is not None:
        headers["Content-Type"] = "application/json"
    request = urllib.request.Request(
        f"http://{node.address}{path}",
        None if body is None else json.dumps(body).encode(),
        {"Authorization": f"Bearer {device.token}", **headers}, method=method)
    try:
        with urllib.request.urlopen(request, timeout=WAIT_S) as answer:
            content = answer.read()
            return answer.status, json.loads(content) if content else None
    except urllib.error.HTTPError as e:
        return e.code, json.load(e)


def public(key):
    return key.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)


def sign(key, label, body):
    return key.sign(label.encode() + b"\0" + body)


class Keyring:
    def __init__(self, account, numbers, suites=(2, 1)):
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
        """The next one, with its signature."""
        aik = public(self.aik)
        entries = []
        for number, (identity, auth) in sorted(self.devices.items()):
            proof = sign(identity, "quipu/1 device",
                         struct.pack(">Q", self.account) + aik + public(auth))
            entries.append({1: number, 2: public(identity), 3: public(auth),
                            4: self.suites, 5: int(not entries), 6: proof})
        self.epoch += 1
        body = cbor2.dumps({
            1: self.account, 2: self.epoch,
            3: hashlib.sha256(self.last).digest() if self.last else bytes(32),
            4: 20000, 5: aik, 6: entries}, canonical=True)
        self.last = body + sign(self.aik, "quipu/1 device-list", body)
        return self.last

    def _id(self, kind):
        self.ids[kind] += 1
        return self.ids[kind]

    def prekeys(self, number, onetime=100, kem=20):
        identity = self.devices[number][0]
        signed, kems = [], []
        id = self._id("signed")
        for suite in sorted(self.suites):
            key = os.urandom(31) + b"\1"
            made = (identity.sign(key) if suite == 1 else
                    sign(identity, "quipu/1 spk", struct.pack(">BI", suite, id) + key))
            signed.append(struct.pack("<BI", suite, id) + key + made)
        for kind in [1] * kem + [2] * (2 in self.suites):
            id = self._id("kem")
            key = bytes(1152) + os.urandom(32)
            kems.append(struct.pack("<BI", kind, id) + key + sign(
                identity, "quipu/1 kem-prekey", struct.pack(">BI", kind, id) + key))
        ones = [struct.pack("<I", self._id("onetime")) + os.urandom(31) + b"\1"
                for _ in range(onetime)]
        return b"".join(bytes([len(part)]) + b"".join(part)
                        for part in (signed, kems, ones))


class Bundle:
    """What was handed out for one device; its signatures hold."""

    def __init__(self, raw):
        self.raw = raw
        self.device, self.epoch = struct.unpack_from("<II", raw)
        self.identity = raw[8:40]
        self.suite, self.signed_id = struct.unpack_from("<BI", raw, 40)
        has, at = raw[141], 142
        self.onetime = self.kem = self.kem_kind = None
        if has & 1:
            self.onetime, = struct.unpack_from("<I", raw, at)
            at += 36
        if has & 2:
            self.kem_kind, self.kem = struct.unpack_from("<BI", raw, at)
            key, made = raw[at + 5:at + 1189], raw[at + 1189:at + 1253]
            Ed25519PublicKey.from_public_bytes(self.identity).verify(
                made, b"quipu/1 kem-prekey\0" +
                struct.pack(">BI", self.kem_kind, self.kem) + key)
            at += 1253
        assert at == len(raw)
