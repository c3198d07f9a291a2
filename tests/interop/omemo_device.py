"""An OMEMO 2 device built on libomemo-c through ctypes, for test_omemo.py.

usage: omemo_device.py LIBRARY

The library is licensed under the GPL, so it is loaded only into this separate process. Requests
on stdin and responses on stdout are lines of JSON, with bytes in hex:

  {"do": "keys"}                        -> an identity key, a signed and a one-time prekey
  {"do": "begin", "ik", "spk", ...}     starts a session from the peer's keys
  {"do": "encrypt", "text"}             -> {"kex", "bytes"}
  {"do": "decrypt", "kex", "bytes"}     -> {"text"}, or {"error": the library's error code}
"""
import hashlib
import hmac
import json
import os
import sys
from ctypes import (CDLL, CFUNCTYPE, POINTER, Structure, byref, c_char_p, c_int, c_int32, c_size_t,
                    c_uint32, c_uint64, c_void_p, memmove, string_at)

from cryptography.hazmat.primitives import padding
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

OMEMO = 4            # the library's version number for OMEMO 2
CBC = 2
KEX = 3
PTR, OUT, SIZE = c_void_p, POINTER(c_void_p), c_size_t

lib = CDLL(sys.argv[1])
lib.signal_buffer_len.restype = SIZE


def call_ptr(name, *args):
    """Calls a library function that returns a pointer."""
    function = getattr(lib, name)
    function.restype = PTR
    return PTR(function(*args))


def call(name, *args):
    """Calls a library function, and raises OSError if it returns a negative error code."""
    rv = getattr(lib, name)(*args)
    if rv < 0:
        raise OSError(rv, name)


def create(name, *args):
    """Calls a library function that returns an object through its first argument."""
    out = PTR()
    call(name, byref(out), *args)
    return out


def buffer(data):
    return call_ptr("signal_buffer_create", bytes(data), SIZE(len(data))).value


def data_of(buf):
    return string_at(call_ptr("signal_buffer_data", buf), lib.signal_buffer_len(buf))


# ---- Callbacks that the library requires: cryptographic primitives and key stores

hashes = {}    # handle -> hash or HMAC in progress
keep_alive = []       # references that keep the callbacks from being garbage collected


def callback_table(*functions):
    """Builds a C struct of callbacks, each given as (argument types, function), followed by
    a user data pointer. All are declared to return int, which is harmless for void ones."""
    fields, values = [], []
    for n, (arguments, function) in enumerate(functions):
        kind = CFUNCTYPE(c_int, *arguments)
        fields.append((f"f{n}", kind))
        values.append(kind(function))
    keep_alive.append(values)
    struct_type = type("Table", (Structure,), {"_fields_": fields + [("user", PTR)]})
    result = struct_type(*values, None)
    keep_alive.append(result)
    return byref(result)


def fill_random(dest, n, user):
    memmove(dest, os.urandom(n), n)
    return 0


def hash_start(context, new):
    number = max(hashes, default=0) + 1
    hashes[number] = new
    context[0] = number
    return 0


def hash_update(context, data, n, user):
    hashes[context].update(string_at(data, n) if n else b"")
    return 0


def hash_final(context, out, user):
    out[0] = buffer(hashes[context].digest())
    return 0


def hash_cleanup(context, user):
    hashes.pop(context, None)
    return 0


def sha512_final(context, out, user):
    out[0] = buffer(hashes[context].digest())
    hashes[context] = hashlib.sha512()
    return 0


def aes(out, cipher, key, key_len, iv, iv_len, text, n, user, encrypt):
    assert cipher == CBC
    aes_cbc = Cipher(algorithms.AES(string_at(key, key_len)), modes.CBC(string_at(iv, iv_len)))
    text = string_at(text, n)
    if encrypt:
        pad = padding.PKCS7(128).padder()
        op = aes_cbc.encryptor()
        result = op.update(pad.update(text) + pad.finalize()) + op.finalize()
    else:
        op = aes_cbc.decryptor()
        pad = padding.PKCS7(128).unpadder()
        result = pad.update(op.update(text) + op.finalize()) + pad.finalize()
    out[0] = buffer(result)
    return 0


AES = [OUT, c_int, PTR, SIZE, PTR, SIZE, PTR, SIZE, PTR]
crypto = callback_table(
    ([PTR, SIZE, PTR], fill_random),
    ([OUT, PTR, SIZE, PTR],
     lambda c, key, n, u: hash_start(c, hmac.new(string_at(key, n), digestmod="sha256"))),
    ([PTR, PTR, SIZE, PTR], hash_update), ([PTR, OUT, PTR], hash_final), ([PTR, PTR], hash_cleanup),
    ([OUT, PTR], lambda c, u: hash_start(c, hashlib.sha512())),
    ([PTR, PTR, SIZE, PTR], hash_update), ([PTR, OUT, PTR], sha512_final),
    ([PTR, PTR], hash_cleanup),
    (AES, lambda *a: aes(*a, True)), (AES, lambda *a: aes(*a, False)))

rows = {"session": {}, "pre": {}, "signed": {}}
identity = {}


def load(kind, key, out):
    row = rows[kind].get(key)
    if row is not None:
        out[0] = buffer(row)
    return row


def store(kind, key, row, n):
    rows[kind][key] = string_at(row, n)
    return 0


def noop(*_):
    return 0


def key_store(kind):
    return callback_table(
        ([OUT, c_uint32, PTR],
         lambda out, key, u: 0 if load(kind, key, out) is not None else -1003),
        ([c_uint32, PTR, SIZE, PTR], lambda key, row, n, u: store(kind, key, row, n)),
        ([c_uint32, PTR], lambda key, u: key in rows[kind]),
        ([c_uint32, PTR], lambda key, u: 0 if rows[kind].pop(key, None) else -1),
        ([PTR], noop))


def own_identity(public, private, user):
    public[0] = buffer(identity["public"])
    private[0] = buffer(identity["private"])
    return 0


def registration(user, out):
    out[0] = 1
    return 0


session_store = callback_table(
    ([OUT, OUT, PTR, PTR], lambda out, _, a, u: int(load("session", 0, out) is not None)),
    ([OUT, PTR, SIZE, PTR], noop),
    ([PTR, PTR, SIZE, PTR, SIZE, PTR], lambda a, row, n, *_: store("session", 0, row, n)),
    ([PTR, PTR], lambda a, u: 0 in rows["session"]),
    ([PTR, PTR], noop), ([PTR, SIZE, PTR], noop), ([PTR], noop))
identity_store = callback_table(
    ([OUT, OUT, PTR], own_identity), ([PTR, POINTER(c_uint32)], registration),
    ([PTR, PTR, SIZE, PTR], noop), ([PTR, PTR, SIZE, PTR], lambda *_: 1),
    ([PTR], noop))


class Address(Structure):
    _fields_ = [("name", c_char_p), ("len", SIZE), ("device", c_int32)]


peer = Address(b"quipu", 5, 1)
context = create("signal_context_create", None)
call("signal_context_set_crypto_provider", context, crypto)
stores = create("signal_protocol_store_context_create", context)
call("signal_protocol_store_context_set_session_store", stores, session_store)
call("signal_protocol_store_context_set_pre_key_store", stores, key_store("pre"))
call("signal_protocol_store_context_set_signed_pre_key_store", stores, key_store("signed"))
call("signal_protocol_store_context_set_identity_key_store", stores, identity_store)


# ---- Request handlers

def generate_pair():
    key_pair = PTR()
    call("curve_generate_key_pair", context, byref(key_pair))
    return (key_pair, call_ptr("ec_key_pair_get_public", key_pair),
            call_ptr("ec_key_pair_get_private", key_pair))


def keys(_):
    _, public, private = generate_pair()
    identity["public"] = data_of(call_ptr("ec_public_key_get_ed", public))
    identity["private"] = data_of(create("ec_private_key_serialize", private))
    signed, signed_public, _ = generate_pair()
    spk = data_of(call_ptr("ec_public_key_get_mont", signed_public))
    out = PTR()
    call("curve_calculate_signature", context, byref(out), private, spk, SIZE(len(spk)))
    signature = data_of(out)
    row = create("session_signed_pre_key_create", c_uint32(7), c_uint64(1), signed,
                 signature, SIZE(64), signature, SIZE(64))
    call("signal_protocol_signed_pre_key_store_key", stores, row)
    one_time, one_time_public, _ = generate_pair()
    row = create("session_pre_key_create", c_uint32(8), one_time)
    call("signal_protocol_pre_key_store_key", stores, row)
    pk = data_of(call_ptr("ec_public_key_get_mont", one_time_public))
    return {"ik": identity["public"].hex(), "spk_id": 7, "spk": spk.hex(),
            "signature": signature.hex(), "pk_id": 8, "pk": pk.hex()}


def begin(r):
    def point(form, name):
        raw = bytes.fromhex(r[name])
        return create("curve_decode_point_" + form, raw, SIZE(len(raw)), context)

    signature = bytes.fromhex(r["signature"])
    bundle = create("session_pre_key_bundle_create", c_uint32(1), c_int(1),
                    c_uint32(r["pk_id"]), point("mont", "pk"), c_uint32(r["spk_id"]),
                    point("mont", "spk"), signature, SIZE(len(signature)), point("ed", "ik"))
    builder = create("session_builder_create", stores, byref(peer), context)
    lib.session_builder_set_version(builder, c_uint32(OMEMO))
    call("session_builder_process_pre_key_bundle", builder, bundle)
    return {}


def cipher():
    c = create("session_cipher_create", stores, byref(peer), context)
    lib.session_cipher_set_version(c, c_uint32(OMEMO))
    return c


def encrypt(r):
    text, out = bytes.fromhex(r["text"]), PTR()
    call("session_cipher_encrypt", cipher(), text, SIZE(len(text)), byref(out))
    return {"kex": lib.ciphertext_message_get_type(out) == KEX,
            "bytes": data_of(call_ptr("ciphertext_message_get_serialized", out)).hex()}


def decrypt(r):
    raw, out = bytes.fromhex(r["bytes"]), PTR()
    if r["kex"]:
        message = create("pre_key_signal_message_deserialize_omemo", raw, SIZE(len(raw)),
                         c_uint32(1), context)
        call("session_cipher_decrypt_pre_key_signal_message", cipher(), message, None,
             byref(out))
    else:
        message = create("signal_message_deserialize_omemo", raw, SIZE(len(raw)), context)
        call("session_cipher_decrypt_signal_message", cipher(), message, None, byref(out))
    return {"text": data_of(out).hex()}


for line in sys.stdin:
    request = json.loads(line)
    handlers = {"keys": keys, "begin": begin, "encrypt": encrypt, "decrypt": decrypt}
    try:
        response = handlers[request["do"]](request)
    except OSError as e:
        response = {"error": e.errno, "at": e.strerror}
    print(json.dumps(response), flush=True)
