"""Tests contact discovery by phone number, in which the server sees only blinded numbers.

Covers lookups with the terminal client, malformed requests and the rate limit.
"""

import base64
import json

import pytest

from support.api.http_client import call
from support.api.keyring import b64
from support.api.phones import Phone, code_reader
from support.client.users import Users
from support.server import Node

# RFC 9497 A.1.1, vector 1: a blinded element.
ELEMENT = b64(bytes.fromhex("609a0ae68c15a3cf6903766461307e5c8bb2f95e7e6550e1ffa2dc99e412803c"))
EVALUATE = "/v1/discovery/evaluate"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("discovery") / "data",
                ["registration.provider=log"]).start()
    yield node
    node.finish()


@pytest.fixture
def alice(node, work_dir):
    return Users(node, work_dir / "users", names=("alice",))


def token_of(users, name="alice"):
    return json.loads((users.home / name / "profile.json").read_text())["token"]


def lookup(users, *numbers):
    """Looks up the numbers and returns {number: account} for the registered ones."""
    events = users.json("alice", "find", *numbers)
    return {e["number"]: e["account"] for e in events if e["account"]}


def test_lookup_finds_registered_numbers_unless_opted_out(node, alice):
    address, codes = node.address, code_reader(node)
    numbers = [f"+4670123{i:04}" for i in range(150)]
    registered = {i: Phone(numbers[i], codes).register(address) for i in (0, 70, 149)}
    result = lookup(alice, *numbers)
    assert result == {numbers[i]: phone.account for i, phone in registered.items()}
    shown = alice.run("alice", "find", *numbers[:2])
    assert numbers[0] in shown.stdout and f"no account found for {numbers[1]}" in shown.stderr
    log = (node.data / "../log").resolve()
    assert not log.exists() or numbers[1] not in log.read_text()
    # A contact can be added by number, ignoring punctuation, and is then shown by name.
    alice.run("alice", "contacts", "add", "dave", "+46 (70) 123-00.70")
    assert alice.json("alice", "find", numbers[70])[0]["name"] == "dave"

    def settings(phone, **flags):
        assert call(address, "PUT", "/v1/settings", flags, token=phone.token).status == 204

    settings(registered[0], discovery=False)
    assert not alice.json("alice", "find", numbers[0], want=1)[0]["account"]
    # The opt-out survives a number change and a re-registration.
    other = Phone("+46 70 123 05 00", codes)
    other.verify(address)
    assert registered[0].change_number(address, other.verification).status == 200
    reregistered = Phone(other.number, codes).register(address)
    assert reregistered.account == registered[0].account
    assert lookup(alice, numbers[70], "+46701230500") == {numbers[70]: registered[70].account}
    settings(reregistered, discovery=True)
    assert lookup(alice, numbers[0], "+46701230500") == {"+46701230500": reregistered.account}
    assert registered[149].signed(address, "DELETE", "/v1/accounts/me").status == 204
    assert lookup(alice, numbers[149], numbers[70]) == {numbers[70]: registered[70].account}


@pytest.mark.parametrize("elements", [
    None, [], "x", [1], [ELEMENT[:-1]], [ELEMENT, ""], [ELEMENT] * 201,
    [b64(bytes(32))],                          # the identity element
    [b64(b"\x01" + bytes(31))],                # a negative field element
    [b64(b"\xed" + b"\xff" * 30 + b"\x7f")],   # not reduced modulo the prime
    [ELEMENT] * 199 + [b64(b"\xff" * 32)]])
def test_invalid_blinded_elements_are_rejected(node, alice, elements):
    response = call(node.address, "POST", EVALUATE, {"elements": elements}, token_of(alice))
    assert (response.status, response.problem) == (400, "bad-request"), response


def test_bucket_prefix_is_validated_and_entries_are_sorted(node, alice):
    for prefix in ("", "011", "0112", "0" * 33, "0110%20", "*"):
        assert call(node.address, "GET", f"/v1/discovery/{prefix}", token=token_of(alice)) \
            .status in (400, 404), prefix
    # Entries are pairs of a tag and a masked account ID, sorted by tag.
    for i in range(16):
        response = call(node.address, "GET", f"/v1/discovery/{i:04b}", token=token_of(alice))
        entries = base64.urlsafe_b64decode(response["entries"] + "==")
        tags = [entries[pos:pos + 16] for pos in range(0, len(entries), 24)]
        assert response["bits"] == 4 and tags == sorted(tags)
        assert all(tag[0] >> 4 == i for tag in tags)


def test_rate_limit_prevents_enumeration(node, alice):
    body = {"elements": [ELEMENT] * 200}
    for _ in range(25):
        response = call(node.address, "POST", EVALUATE, body, token_of(alice))
        assert response.status == 200 and len(set(response["elements"])) == 1
    response = call(node.address, "POST", EVALUATE, body, token_of(alice))
    assert (response.status, response.problem, response["bucket"]) == (429, "rate", "discovery")
    assert 3000 < int(response.headers["Retry-After"]) <= 200 * 17.28 + 1


def test_discovery_is_unavailable_without_registration(fresh_node, work_dir):
    users = Users(fresh_node, work_dir / "users", names=("alice",))
    assert "not-found" in users.run("alice", "find", "+4670123456", want=1).stderr
    assert "phone number" in users.run("alice", "find", "+", want=2).stderr
