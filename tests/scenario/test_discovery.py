"""Finding people by phone number: the terminal client against a server that never hears
the number, and what others may send there."""

import base64
import json

import pytest

from lib.phones import Phone, call, codes_of, text
from lib.server import Node
from test_quipu import People

# RFC 9497 A.1.1, vector 1: a blinded element.
ELEMENT = text(bytes.fromhex("609a0ae68c15a3cf6903766461307e5c8bb2f95e7e6550e1ffa2dc99e412803c"))
EVALUATE = "/v1/discovery/evaluate"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("discovery") / "data",
                ["registration.provider=log"]).start()
    yield node
    node.finish()


@pytest.fixture
def alice(node, folder):
    return People(node, folder / "people", names=("alice",))


def token_of(two, name="alice"):
    return json.loads((two.home / name / "profile.json").read_text())["token"]


def found(two, *numbers):
    """{number: account}"""
    events = two.json("alice", "find", *numbers)
    return {e["number"]: e["account"] for e in events if e["account"]}


def test_an_address_book(node, alice):
    at, codes = node.address, codes_of(node)
    numbers = [f"+4670123{i:04}" for i in range(150)]
    here = {i: Phone(numbers[i], codes).register(at) for i in (0, 70, 149)}
    got = found(alice, *numbers)
    assert got == {numbers[i]: phone.account for i, phone in here.items()}
    log = (node.data / "../log").resolve()
    assert not log.exists() or numbers[1] not in log.read_text()
    # By name from now on, with whatever stands between the digits.
    alice.run("alice", "contacts", "add", "dave", "+46 (70) 123-00.70")
    assert alice.json("alice", "find", numbers[70])[0]["name"] == "dave"

    def settings(phone, **flags):
        assert call(at, "PUT", "/v1/settings", flags, token=phone.token).status == 204

    settings(here[0], discovery=False)
    assert not alice.json("alice", "find", numbers[0], want=1)[0]["account"]
    # With another number, and registered again, it still does not want to be found.
    other = Phone("+46 70 123 05 00", codes)
    other.verify(at)
    assert here[0].move(at, other.verification).status == 204
    again = Phone(other.number, codes).register(at)
    assert again.account == here[0].account
    assert found(alice, numbers[70], "+46701230500") == {numbers[70]: here[70].account}
    settings(again, discovery=True)
    assert found(alice, numbers[0], "+46701230500") == {"+46701230500": again.account}
    assert here[149].signed(at, "DELETE", "/v1/accounts/me").status == 204
    assert found(alice, numbers[149], numbers[70]) == {numbers[70]: here[70].account}


@pytest.mark.parametrize("elements", [
    None, [], "x", [1], [ELEMENT[:-1]], [ELEMENT, ""], [ELEMENT] * 201,
    [text(bytes(32))],                          # the identity
    [text(b"\x01" + bytes(31))],                # negative
    [text(b"\xed" + b"\xff" * 30 + b"\x7f")],   # not below the prime
    [ELEMENT] * 199 + [text(b"\xff" * 32)]])
def test_what_is_no_blinded_number(node, alice, elements):
    answer = call(node.address, "POST", EVALUATE, {"elements": elements}, token_of(alice))
    assert (answer.status, answer.problem) == (400, "bad-request"), answer


def test_what_is_no_bucket(node, alice):
    for prefix in ("", "011", "0112", "0" * 33, "0110%20", "*"):
        assert call(node.address, "GET", f"/v1/discovery/{prefix}", token=token_of(alice)) \
            .status in (400, 404), prefix
    # Entries are pairs of a tag and a covered id, in the order of tags.
    for i in range(16):
        answer = call(node.address, "GET", f"/v1/discovery/{i:04b}", token=token_of(alice))
        entries = base64.urlsafe_b64decode(answer["entries"] + "==")
        tags = [entries[at:at + 16] for at in range(0, len(entries), 24)]
        assert answer["bits"] == 4 and tags == sorted(tags)
        assert all(tag[0] >> 4 == i for tag in tags)


def test_nobody_tries_all_numbers(node, alice):
    body = {"elements": [ELEMENT] * 200}
    for _ in range(25):
        answer = call(node.address, "POST", EVALUATE, body, token_of(alice))
        assert answer.status == 200 and len(set(answer["elements"])) == 1
    answer = call(node.address, "POST", EVALUATE, body, token_of(alice))
    assert (answer.status, answer.problem, answer["bucket"]) == (429, "rate", "discovery")
    assert 3000 < int(answer.headers["Retry-After"]) <= 200 * 17.28 + 1


def test_without_registration_there_are_no_numbers(fresh_node, folder):
    two = People(fresh_node, folder / "people", names=("alice",))
    assert "not-found" in two.run("alice", "find", "+4670123456", want=1).stderr
    assert "phone number" in two.run("alice", "find", "+", want=2).stderr
