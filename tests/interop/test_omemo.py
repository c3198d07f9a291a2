"""Tests cipher suite 1 against libomemo-c, an independent OMEMO 2 implementation, with sessions
started by either side and with messages out of order. The Debian packages are unpacked into the
build directory, and the library runs in a separate process (omemo_device.py)."""
import json
import struct
import subprocess
import sys

import pytest
from cryptography.hazmat.primitives import hashes, hmac, padding
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from javascript import HERE
from support.testenv import BUILD

PACKAGES = ["libomemo-c0", "libprotobuf-c1"]
CLASSIC = 1


@pytest.fixture(scope="session")
def library():
    directory = BUILD / "interop-omemo"
    if not list(directory.glob("root/usr/lib/*/libomemo-c.so.0")):
        directory.mkdir(parents=True, exist_ok=True)
        result = subprocess.run(["apt-get", "download", *PACKAGES], cwd=directory, text=True,
                                capture_output=True)
        if result.returncode != 0:
            pytest.skip(f"cannot download {' '.join(PACKAGES)}: {result.stderr.strip()}")
        for package in directory.glob("*.deb"):
            subprocess.run(["dpkg", "-x", package, directory / "root"], check=True)
    return next(directory.glob("root/usr/lib/*/libomemo-c.so.0"))


class OmemoDevice:
    def __init__(self, library):
        self.process = subprocess.Popen(
            [sys.executable, HERE / "omemo_device.py", library], text=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            env={"LD_LIBRARY_PATH": str(library.parent)})

    def __call__(self, do, **params):
        self.process.stdin.write(json.dumps({"do": do, **params}) + "\n")
        self.process.stdin.flush()
        return json.loads(self.process.stdout.readline())


def varint(v):
    out = b""
    while v > 127:
        out += bytes([v & 127 | 128])
        v >>= 7
    return out + bytes([v])


def length_prefixed(data):
    return varint(len(data)) + data


class QuipuDevice:
    """Drives e2ee_peer.c, which describes the request and response frames."""

    def __init__(self):
        self.process = subprocess.Popen([BUILD / "tests/interop/e2ee_peer"],
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def __call__(self, opcode, fields=b""):
        self.process.stdin.write(struct.pack("<I", 1 + len(fields)) + opcode + fields)
        self.process.stdin.flush()
        n, = struct.unpack("<I", self.process.stdout.read(4))
        response = self.process.stdout.read(n)
        self.unread = response[1:]
        assert response[0] == 0, self.bytes()

    def bytes(self):
        n = shift = offset = 0
        while True:
            byte = self.unread[offset]
            n |= (byte & 127) << shift
            offset, shift = offset + 1, shift + 7
            if byte < 128:
                break
        data, self.unread = self.unread[offset:offset + n], self.unread[offset + n:]
        return data


# ---- Payload encryption for the libomemo-c side, which implements only the ratchet

def payload_keys(key):
    out = HKDF(hashes.SHA256(), 80, bytes(32), b"OMEMO Payload").derive(key)
    return out[:32], out[32:64], out[64:]


def tag(key, data):
    mac = hmac.HMAC(key, hashes.SHA256())
    mac.update(data)
    return mac.finalize()[:16]


def encrypt_payload(key, text):
    cipher, mac, iv = payload_keys(key)
    text += b"\x80"
    text += bytes(-len(text) % 128)
    pad = padding.PKCS7(128).padder()
    aes = Cipher(algorithms.AES(cipher), modes.CBC(iv)).encryptor()
    body = aes.update(pad.update(text) + pad.finalize()) + aes.finalize()
    return body, key + tag(mac, body)


def decrypt_payload(key, body):
    assert len(key) == 48
    cipher, mac, iv = payload_keys(key[:32])
    assert tag(mac, body) == key[32:]
    aes = Cipher(algorithms.AES(cipher), modes.CBC(iv)).decryptor()
    pad = padding.PKCS7(128).unpadder()
    text = pad.update(aes.update(body) + aes.finalize()) + pad.finalize()
    assert len(text) % 128 == 0
    text = text.rstrip(b"\0")
    assert text[-1:] == b"\x80"
    return text[:-1]


# ---- A conversation between the two implementations

class Conversation:
    def __init__(self, library, seed):
        self.quipu, self.omemo = QuipuDevice(), OmemoDevice(library)
        self.keys = self.omemo("keys")
        self.quipu(b"I", struct.pack("<QQIB", seed, 1, 1, 1 << CLASSIC))
        self.ik = self.quipu.bytes()
        self.quipu(b"P", struct.pack("<QIB", 2, 2, 1 << CLASSIC) +
                   length_prefixed(bytes.fromhex(self.keys["ik"])))
        self.sent = 0

    def quipu_begin(self):
        k = {name: bytes.fromhex(v) if isinstance(v, str) else v
             for name, v in self.keys.items()}
        bundle = (struct.pack("<II", 2, 1) + k["ik"] +
                  struct.pack("<BI", CLASSIC, k["spk_id"]) + k["spk"] + k["signature"] +
                  struct.pack("<BI", 1, k["pk_id"]) + k["pk"])
        self.quipu(b"B", length_prefixed(bundle))

    def omemo_begin(self):
        self.quipu(b"K")
        keys = self.quipu.bytes()
        assert keys[0] == 1 and keys[1] == CLASSIC  # one signed key, of suite 1
        spk_id, = struct.unpack_from("<I", keys, 2)
        assert keys[102] == 0                       # no KEM key
        pk_id, = struct.unpack_from("<I", keys, 104)
        response = self.omemo("begin", ik=self.ik.hex(), spk_id=spk_id,
                              spk=keys[6:38].hex(), signature=keys[38:102].hex(),
                              pk_id=pk_id, pk=keys[108:140].hex())
        assert response == {}

    def next_text(self):
        self.sent += 1
        return f"sample {self.sent} ".encode() * (self.sent % 40)

    def quipu_encrypt(self):
        text = self.next_text()
        self.quipu(b"S", b"\0" + length_prefixed(text))
        kind, self.quipu.unread = self.quipu.unread[0], self.quipu.unread[1:]
        key = self.quipu.bytes()
        return text, kind, key, self.quipu.bytes()

    def omemo_decrypt(self, message):
        text, kind, key, body = message
        assert key[0] == CLASSIC
        response = self.omemo("decrypt", kex=kind == 1, bytes=key[1:].hex())
        assert "error" not in response, response
        assert decrypt_payload(bytes.fromhex(response["text"]), body) == text

    def omemo_encrypt(self):
        text = self.next_text()
        body, key = encrypt_payload(bytes([self.sent % 256]) * 32, text)
        response = self.omemo("encrypt", text=key.hex())
        assert "error" not in response, response
        return text, 1 if response["kex"] else 2, bytes.fromhex(response["bytes"]), body

    def quipu_decrypt(self, message):
        text, kind, key, body = message
        self.quipu(b"O", bytes([kind]) + length_prefixed(bytes([CLASSIC]) + key) +
                   length_prefixed(body))
        self.quipu.unread = self.quipu.unread[2:]
        assert self.quipu.bytes() == text

    def close(self):
        for side in self.quipu, self.omemo:
            side.process.stdin.close()
            assert side.process.wait(30) == 0


@pytest.mark.parametrize("seed", range(4))  # to cover both sign bits of the identity key
@pytest.mark.parametrize("initiator", ["quipu", "omemo"])
def test_conversation_with_libomemo(library, initiator, seed):
    conversation = Conversation(library, seed)
    send, receive = conversation.quipu_encrypt, conversation.omemo_decrypt
    reply, receive_reply = conversation.omemo_encrypt, conversation.quipu_decrypt
    if initiator == "omemo":
        send, receive, reply, receive_reply = reply, receive_reply, send, receive
    getattr(conversation, initiator + "_begin")()
    first, second = send(), send()      # both carry the key exchange
    assert first[1] == second[1] == 1
    receive(second)
    receive(first)
    for i in range(20):
        late = reply()
        receive_reply(reply())
        if i % 3 == 0:
            receive_reply(late)
        messages = [send() for _ in range(i % 5 + 1)]
        assert all(message[1] == 2 for message in messages)
        for message in reversed(messages):
            receive(message)
        if i % 3 == 1:
            receive_reply(late)         # belongs to the previous chain
    conversation.close()
