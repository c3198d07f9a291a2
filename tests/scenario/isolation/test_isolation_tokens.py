"""A bearer token alone cannot take over or destroy an account."""

import itertools
import json
import struct
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.api.device import new_accounts
from support.api.http_client import call
from support.api.keyring import Keyring, b64, unb64
from support.api.phones import Phone, Signer, code_reader
from support.client.users import Users
from support.server import Node

NUMBERS = (f"+4670555{i:04}" for i in itertools.count())
LOCK_PATH = "/v1/accounts/me/lock"
LOCK = {"salt": b64(bytes(16)), "lock": b64(b"x" * 32)}
ATTACKS = ["link", "remove", "log-out", "set-pin", "clear-pin", "number", "erase"]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("tokens") / "data",
                ["registration.provider=log"]).start()
    yield node
    node.finish()


@pytest.fixture
def owner(node):
    return Phone(next(NUMBERS), code_reader(node)).register(node.address)


def attack_request(node, attack):
    """Returns (method, path, body)."""
    thief = Phone(next(NUMBERS), code_reader(node))
    thief.verify(node.address)
    return {"link": ("PUT", f"/v1/devices/link/{thief.request_link(node.address)}", None),
            "remove": ("DELETE", "/v1/devices/1", None),
            "log-out": ("DELETE", "/v1/tokens", None),
            "set-pin": ("PUT", LOCK_PATH, LOCK),
            "clear-pin": ("PUT", LOCK_PATH, {}),
            "number": ("PUT", "/v1/accounts/me/number", {"verification": thief.verification}),
            "erase": ("DELETE", "/v1/accounts/me", None)}[attack]


def challenge_for(node, phone):
    return call(node.address, "PUT", LOCK_PATH, {}, phone.token).headers["Quipu-Challenge"]


def clear_pin(node, phone, signature):
    return call(node.address, "PUT", LOCK_PATH, {}, phone.token, Quipu_Signature=signature)


@pytest.mark.parametrize("attack", ATTACKS)
def test_a_token_without_the_device_key_is_refused(node, owner, attack):
    request = attack_request(node, attack)
    response = call(node.address, *request, owner.token)
    assert response.status == 403 and response.problem == "signature-required"
    assert owner.signed(node.address, *request, key=owner.identity).problem == "signature"
    assert call(node.address, "GET", "/v1/account", token=owner.token)["devices"] == [1]
    assert owner.signed(node.address, *request).status in (200, 204)


def test_accounts_created_by_an_operator_are_protected(node, work_dir):
    Users(node, work_dir, names=("alice",))
    invited = json.loads((work_dir / "alice/profile.json").read_text())["token"]
    (keyless,), = new_accounts(node, 1)
    for token, problem in (invited, "signature-required"), (keyless.token, "no-device-key"):
        for attack in ATTACKS:
            response = call(node.address, *attack_request(node, attack), token)
            assert response.status == 403 and response.problem == problem, attack


def test_a_token_cannot_publish_another_identity(node, owner):
    previous = None
    for _ in "first registration", "second registration":
        keys = owner.keyring(previous)
        forged = Keyring(keys.account, [owner.device])
        forged.epoch, forged.last = keys.epoch, keys.last
        for keyring, status in (forged, 409), (keys, 200):
            assert call(node.address, "PUT", "/v1/devices/list",
                        {"list": b64(keyring.list())}, owner.token).status == status
        previous, owner = keys, Phone(owner.number, owner.codes).register(node.address)


def test_a_signature_covers_the_whole_request(node, owner):
    challenge, signer = challenge_for(node, owner), owner.signer()
    request = challenge, "PUT", LOCK_PATH, {}
    for signature in (signer.header(challenge, "DELETE", LOCK_PATH, {}),
                      signer.header(challenge, "PUT", "/v1/accounts/me/number", {}),
                      signer.header(challenge, "PUT", LOCK_PATH, LOCK),
                      Signer(signer.account ^ 1, 1, owner.auth).header(*request),
                      Signer(signer.account, 2, owner.auth).header(*request)):
        assert clear_pin(node, owner, signature).problem == "signature"
    for malformed in "!", challenge, "A" * 2000:
        assert clear_pin(node, owner, malformed).status == 400
    # The failed attempts did not use up the owner's challenge.
    assert clear_pin(node, owner, signer.header(*request)).status == 200


def test_a_signature_is_accepted_once(node, owner):
    signature = owner.signer().header(challenge_for(node, owner), "PUT", LOCK_PATH, {})
    with ThreadPoolExecutor(8) as pool:
        statuses = pool.map(lambda _: clear_pin(node, owner, signature).status, range(8))
    assert sorted(statuses) == [200] + [403] * 7
    assert owner.signed(node.address, "PUT", LOCK_PATH, LOCK).status == 200
    assert clear_pin(node, owner, signature).problem == "signature-required"
    thief = Phone(owner.number, owner.codes)
    thief.verify(node.address)
    assert thief.create_account(node.address).problem == "registration-lock"


def test_an_unused_challenge_expires(node, owner):
    counter, issued_ms = struct.unpack("<QQ", unb64(challenge_for(node, owner)))
    for age_ms, status in (121_000, 403), (-3_600_000, 403), (1000, 200):
        challenge = b64(struct.pack("<QQ", counter, issued_ms - age_ms))
        signature = owner.signer().header(challenge, "PUT", LOCK_PATH, {})
        assert clear_pin(node, owner, signature).status == status
