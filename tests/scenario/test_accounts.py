"""Accounts by phone number: verified, registered, refreshed, linked, lost."""

import asyncio
import base64
import json
import os
import subprocess
import time

import pytest

from lib.checked import BUILD, SLOW, WAIT_S
from lib.device import Device, Closed
from lib.keyring import Keyring
from lib.phones import Carrier, Phone, call, codes_of, text
from lib.server import Cluster, Node
from lib.terminal import Terminal

NUMBERS = iter(f"+46 70 {n:03} {n % 97:02} 00" for n in range(1000))


def run(coroutine):
    return asyncio.run(asyncio.wait_for(coroutine, 2 * WAIT_S))


@pytest.fixture(scope="module")
def carrier():
    carrier = Carrier()
    yield carrier
    carrier.close()


@pytest.fixture(scope="module")
def node(carrier, tmp_path_factory):
    folder = tmp_path_factory.mktemp("accounts")
    (folder / "secret").touch(0o600)
    (folder / "secret").write_text("let me in\n")
    node = Node(folder / "data", [
        "registration.provider=webhook", f"registration.url={carrier.url}/sms",
        f"registration.secret={folder}/secret", "registration.allow_private_hosts=yes",
        "registration.timeout_ms=500", "gateway.auth_failures=0"]).start()
    yield node
    node.finish()


@pytest.fixture
def person(node, carrier):
    carrier.answer = 200
    return lambda: Phone(next(NUMBERS), carrier.code)


async def online(at, phone):
    device = Device(phone.account, phone.device, phone.token)
    await device.connect(at)
    return device


def test_from_a_number_to_a_chat(node, carrier, person):
    at = node.address
    anna, ben = person(), person()
    assert anna.begin(at).status == 202
    path, headers, body = carrier.seen[-1]
    assert path == "/sms" and headers["Authorization"] == "Bearer let me in"
    said = json.loads(body)
    assert said["to"] == anna.number.replace(" ", "") and said["locale"] == "en"
    assert said["code"] in said["text"]
    wrong = anna.say(at, f"{(int(said['code']) + 1) % 1000000:06}")
    assert (wrong.status, wrong.problem, wrong["tries"]) == (422, "wrong-code", 4)
    assert anna.join(at).problem == "not-verified"
    assert anna.say(at, said["code"]).status == 200
    assert anna.join(at).status == 201
    first = anna.account, anna.device
    assert anna.join(at).status == 201  # its answer was lost: the same once more
    assert (anna.account, anna.device) == first
    ben.register(at)

    async def chat():
        a, b = await online(at, anna), await online(at, ben)
        await a.send(ben.account, b"hello")
        await b.wait_inbox(1)
        assert b.bodies() == [b"hello"]
        await a.close()
        await b.close()
    run(chat())
    # Nothing of a number is in what the server wrote.
    digits = anna.number.replace(" ", "")[1:]
    spelt = digits.encode(), int(digits).to_bytes(8, "little")
    for path in node.data.rglob("*"):
        if path.is_file():
            held = path.read_bytes()
            assert not any(form in held for form in spelt), path
    assert digits not in node.process.log


@pytest.mark.parametrize("answer, status, problem", [
    (400, 422, "not-reachable"), (404, 422, "not-reachable"),
    (500, 503, "unavailable"), (401, 503, "unavailable"), (429, 503, "unavailable"),
    (428, 503, "unavailable"), ({"token": 1, "kinds": []}, 503, "unavailable"),
    ("/elsewhere", 503, "unavailable"), (None, 503, "unavailable")])
def test_a_carrier_has_trouble(node, carrier, person, answer, status, problem):
    phone = person()
    carrier.answer = answer
    before = len(carrier.seen)
    got = phone.begin(node.address)
    assert (got.status, got.problem) == (status, problem)
    assert len(carrier.seen) == before + 1  # no redirect was followed, nothing repeated
    if status == 503:
        assert int(got.headers["Retry-After"]) > 0


def test_a_carrier_wants_something_solved_first(node, carrier, person):
    phone = person()
    carrier.answer = {"token": "t-\"1", "kinds": ["captcha"], "detail": "Open a page"}
    got = phone.begin(node.address)
    assert (got.status, got.problem) == (428, "challenge-required")
    assert {name: got[name] for name in carrier.answer} == carrier.answer
    assert "answer" not in json.loads(carrier.seen[-1][2])
    carrier.answer = 200
    code = f"/v1/verification/{phone.verification}/code"
    assert call(node.address, "POST", code, {"answer": "two words"}).status == 400
    assert call(node.address, "POST", code, {"answer": "sol.ved"}).status == 202
    said = json.loads(carrier.seen[-1][2])
    assert said["answer"] == "sol.ved"
    assert phone.say(node.address, said["code"]).status == 200


def test_quipu_passes_a_challenge_on(node, carrier, folder):
    number = next(NUMBERS).replace(" ", "")
    carrier.answer = {"token": "t", "kinds": ["captcha"], "detail": "Open a page"}
    terminal = Terminal([str(BUILD / "quipu"), "--home", str(folder / "eve"), "--name", "eve",
                         "--gateway", f"ws://{node.address}", "register", number])
    terminal.shows("Answer: ", terminal.shows("Open a page"))
    carrier.answer = 200
    terminal.type("solved")
    terminal.shows("Enter the code sent to ")
    terminal.type(carrier.code(number))
    terminal.shows("Registered as eve (account ")
    terminal.end()


def test_a_carrier_must_be_far_away(carrier, folder):
    """Unless the operator says so: a URL does not reach into the machine."""
    node = Node(folder / "data", ["registration.provider=webhook",
                                  f"registration.url={carrier.url}".replace("http", "https")])
    node.start()
    try:
        before = len(carrier.seen)
        got = Phone(next(NUMBERS), None).begin(node.address)
        assert (got.status, got.problem) == (503, "unavailable")
        assert len(carrier.seen) == before
        node.process.wait_line("event=sms_failed status=0 reason=.*private or reserved")
    finally:
        node.finish()


def test_twilio(carrier, folder):
    (folder / "secret").touch(0o600)
    (folder / "secret").write_text("AC123:s3cr:et\n")
    carrier.answer = 201
    node = Node(folder / "data", [
        "registration.provider=twilio", f"registration.url={carrier.url}",
        f"registration.secret={folder}/secret", "registration.allow_private_hosts=yes",
        "registration.from=+15005550006"]).start()
    try:
        assert Phone("+1 (650) 253-0000", None).begin(node.address).status == 202
        path, headers, body = carrier.seen.pop()
        assert path == "/2010-04-01/Accounts/AC123/Messages.json"
        assert base64.b64decode(headers["Authorization"].split()[1]) == b"AC123:s3cr:et"
        assert body.startswith("To=%2B16502530000&From=%2B15005550006&Body=")
    finally:
        node.finish()


def test_numbers_and_limits(node, person):
    at = node.address
    for number in ("", "0701234567", "+4670", "+999 123 456 789", "+46 70 123 45 6x",
                   "+46701234567890123", "+870 773 111 222", 7, None):
        got = call(at, "POST", "/v1/verification", {"number": number})
        assert (got.status, got.problem) == (400, "bad-request"), number
    phone = person()
    assert phone.begin(at).status == 202
    assert [phone.ask(at).status for _ in range(3)] == [202, 202, 429]
    got = phone.ask(at)
    assert got.problem == "rate" and got["bucket"] == "codes-number"
    assert 500 < int(got.headers["Retry-After"]) <= 600
    # Another verification of the number does not help, another number does.
    again = Phone(phone.number, None)
    assert again.begin(at).status == 429


async def ends(device, code):
    begun = time.monotonic()
    with pytest.raises(Closed) as closed:
        await device.until(lambda: False)
    assert closed.value.code == code
    return time.monotonic() - begun


def test_refresh_tokens(node, person):
    at = node.address
    phone = person().register(at)
    first, following = phone.present, os.urandom(32)
    said = phone.renewal(following)
    assert call(at, "POST", "/v1/tokens/refresh", said).status == 200
    assert call(at, "POST", "/v1/tokens/refresh", said).status == 200  # answer lost
    phone.present = following
    assert phone.refresh(at).status == 200
    assert call(at, "GET", "/v1/account", token=phone.token).status == 200
    # Who has the token and not the key gets nothing, and harms nobody.
    other = person()
    for wrong in (phone.renewal(b"x", key=other.auth), phone.renewal(b"x", first, other.auth),
                  {**phone.renewal(b"x"), "device": 9},
                  {**phone.renewal(b"x"), "account": "4f0c9a1be2d37715"}):
        got = call(at, "POST", "/v1/tokens/refresh", wrong)
        assert (got.status, got.problem) == (401, "token-invalid")
    assert phone.refresh(at).status == 200
    # Nor can he keep the device from its next token.
    wrong = phone.renewal(b"x", key=other.auth)
    for _ in range(70):
        assert call(at, "POST", "/v1/tokens/refresh", wrong).status == 401
    assert phone.refresh(at).status == 200

    async def stolen():
        device = await online(at, phone)
        got = call(at, "POST", "/v1/tokens/refresh", phone.renewal(b"x", first))
        assert (got.status, got.problem) == (403, "device-removed")
        assert await ends(device, 4403) < 5 * SLOW
    run(stolen())
    assert phone.refresh(at).status == 401
    assert call(at, "GET", "/v1/account", token=phone.token).problem == "device-removed"


def test_a_new_key_signs_and_nobody_is_logged_out(node, person):
    at, phone = node.address, person().register(node.address)

    def kids():
        return [key["kid"] for key in call(at, "GET", "/.well-known/jwks.json")["keys"]]

    def step(name):
        for args in (["token-keys", name, node.data / "token.key"], ["reload"]):
            subprocess.run([BUILD / "quipuctl", "--data", node.data, *args], check=True,
                           stdout=subprocess.DEVNULL)

    def is_good(token):
        return call(at, "GET", "/v1/account", token=token).status == 200

    old, (first,) = phone.token, kids()
    step("add")
    assert kids()[0] == first and len(kids()) == 2
    second = kids()[1]
    assert phone.refresh(at).status == 200 and signed_by(phone.token) == first
    step("switch")
    assert kids() == [second, first]
    assert phone.refresh(at).status == 200 and signed_by(phone.token) == second
    assert is_good(old) and is_good(phone.token)
    step("retire")
    assert kids() == [second]
    assert is_good(phone.token) and not is_good(old)
    assert phone.refresh(at).status == 200


def signed_by(token):
    head = token.split(".")[0]
    return json.loads(base64.urlsafe_b64decode(head + "=" * (-len(head) % 4)))["kid"]


def test_a_device_logs_out(node, person):
    phone = person().register(node.address)
    assert phone.signed(node.address, "DELETE", "/v1/tokens").status == 204
    assert phone.signed(node.address, "DELETE", "/v1/tokens").problem == "device-removed"
    assert phone.refresh(node.address).status == 401


def test_the_number_has_a_new_owner(node, person):
    at = node.address
    old, friend = person().register(at), person().register(at)
    new = Phone(old.number, old.codes)

    async def taken():
        device, other = await online(at, old), await online(at, friend)
        await other.send(old.account, b"for the old one")
        await device.wait_inbox(1)
        new.register(at)
        assert await ends(device, 4403) < 5 * SLOW
        await other.send(old.account, b"for whoever it is")
        await other.close()
    run(taken())
    # Not even who had written.
    before, after = call(at, "GET", "/v1/sync", token=new.token)["items"]
    assert before["flags"] == 16 and "body" not in before
    assert before["from"] == "0" * 16 and not before["time"]
    assert (after["from"], after["n"]) == (friend.account, 2)
    assert new.account == old.account and new.device != old.device
    assert old.refresh(at).status == 401
    assert old.join(at).problem == "superseded"


def test_a_linked_device_cannot_replace_the_identity(node, person):
    at = node.address
    anna, thief = person().register(at), person()
    account = int(anna.account, 16)
    keys, others = anna.keyring(), Keyring(account, [2])

    def publish(keyring, token):
        return call(at, "PUT", "/v1/devices/list", {"list": text(keyring.list())}, token)

    assert publish(keys, anna.token).status == 200
    link = f"/v1/devices/link/{thief.offer(at)}"
    thief.device = anna.signed(at, "PUT", link, {"sealed": "AAAA"})["device"]
    thief.account = anna.account
    assert thief.refresh(at).status == 200
    assert anna.signed(at, "DELETE", "/v1/devices/1").status == 204
    others.epoch, others.last = 1, keys.last
    got = publish(others, thief.token)
    assert (got.status, got.problem) == (409, "identity")
    again = Phone(anna.number, anna.codes).register(at)
    assert publish(again.keyring(keys), again.token).status == 200


def test_a_stolen_token_does_not_move_the_account(node, person):
    """To a number of the thief's, who would register that, and be the account."""
    at = node.address
    anna, thief = person().register(at), person()
    thief.verify(at)
    path, form = "/v1/accounts/me/number", {"verification": thief.verification}
    assert call(at, "PUT", path, form, anna.token).problem == "signature-required"
    assert anna.move(at, thief.verification, thief.auth).problem == "signature"
    assert thief.register(at).account != anna.account


def test_registration_lock(node, person):
    at = node.address
    phone = person().register(at)
    salt, lock = os.urandom(16), os.urandom(32)
    path = "/v1/accounts/me/lock"
    assert phone.signed(at, "PUT", path, {"salt": text(salt), "lock": text(lock)}).status == 204
    thief = Phone(phone.number, phone.codes)
    thief.verify(at)
    for more in ({}, {"lock": text(os.urandom(32))}, {"lock": text(salt * 2)}):
        got = thief.join(at, **more)
        assert (got.status, got.problem) == (423, "registration-lock")
        assert got["salt"] == text(salt) and 600000 < got["wait"] <= 604800
    assert phone.refresh(at).status == 200
    assert thief.join(at, lock=text(lock)).status == 201
    assert phone.signed(at, "PUT", path, {}).problem == "device-removed"
    assert thief.signed(at, "PUT", path, {}).status == 204


def test_linking(node, person):
    at = node.address
    phone, tablet, stranger = person().register(at), person(), person().register(at)
    link = f"/v1/devices/link/{tablet.offer(at)}"
    seen = call(at, "GET", link)
    assert {name: seen[name] for name in tablet.keys} == tablet.keys
    assert "account" not in seen.body
    assert call(at, "PUT", link, {}).status == 401
    number = phone.signed(at, "PUT", link, {})["device"]
    assert stranger.signed(at, "PUT", link, {"sealed": "AAAA"}).status == 404
    assert "account" not in call(at, "GET", link).body
    for _ in range(2):
        got = phone.signed(at, "PUT", link, {"sealed": text(b"for you")})
        assert got.status == 200 and got["device"] == number
    assert phone.signed(at, "PUT", link, {"sealed": "AAAA"}).status == 409
    seen = call(at, "GET", link + "?wait=20")
    assert (seen["account"], seen["device"]) == (phone.account, number)
    assert seen["sealed"] == text(b"for you")
    tablet.account, tablet.device = seen["account"], seen["device"]
    assert tablet.refresh(at).status == 200
    assert call(at, "GET", "/v1/account", token=tablet.token)["devices"] == [1, number]
    # It lets nobody in, and does not end the account.
    link = f"/v1/devices/link/{person().offer(at)}"
    assert tablet.signed(at, "PUT", link, {}).problem == "forbidden"
    assert tablet.signed(at, "DELETE", "/v1/accounts/me").problem == "forbidden"
    assert tablet.signed(at, "PUT", "/v1/accounts/me/lock", {}).status == 403


def test_another_number(node, person):
    at = node.address
    phone, other = person().register(at), person().register(at)
    new = person()

    def move(verification):
        return phone.move(at, verification)
    assert move("nonsense").status == 404
    new.begin(at)
    assert move(new.verification).problem == "not-verified"
    again = Phone(other.number, other.codes)
    again.verify(at)
    assert move(again.verification).problem == "exists"
    new.verify(at)
    for _ in range(2):
        assert move(new.verification).status == 204
    assert call(at, "GET", "/v1/account", token=phone.token).status == 200
    # The old number is free, the new one leads to the account.
    assert Phone(phone.number, phone.codes).register(at).account != phone.account
    assert Phone(new.number, new.codes).register(at).account == phone.account


def test_the_end_of_an_account(node, person):
    at = node.address
    phone = person().register(at)
    assert phone.signed(at, "DELETE", "/v1/accounts/me").status == 204
    assert phone.signed(at, "DELETE", "/v1/accounts/me").status == 403
    assert phone.refresh(at).status == 401
    again = Phone(phone.number, phone.codes).register(at)
    assert again.account != phone.account
    # An operator erases by id and knows no number.
    node.admin("account-erase", account=again.account)
    last = Phone(phone.number, phone.codes).register(at)
    assert last.account not in (phone.account, again.account)


def test_what_is_malformed(node, person):
    at = node.address
    phone, other = person(), person()
    phone.verify(at)
    other.begin(at)
    good = phone.form()
    for name in good:
        for wrong in (None, 7, "", "=", good[name][:-1], good[name] + "A", "A" * 43,
                      ["x"], "\u00e5"):
            got = call(at, "POST", "/v1/accounts", {**good, name: wrong})
            assert got.status in (400, 404), (name, wrong, got)
        got = call(at, "POST", "/v1/accounts", {k: good[k] for k in good if k != name})
        assert got.status == 400, (name, got)
    for body in (b"", b"[]", b"{", b'{"a":1,"a":1}', b"\xff", b"null"):
        assert call(at, "POST", "/v1/accounts", body).status == 400, body
        assert call(at, "POST", "/v1/tokens/refresh", body).status == 400, body
    # Somebody else's verification is worth nothing with this one's code.
    assert call(at, "POST", "/v1/accounts",
                {**good, "verification": other.verification}).problem == "not-verified"
    assert other.say(at, "12345").status == 400
    for path in ("x", "A" * 54, other.verification[:-1], other.verification + "A"):
        assert call(at, "PUT", f"/v1/verification/{path}/code",
                    {"code": "123456"}).status == 404
    assert call(at, "GET", "/v1/devices/link/AAAAAAAAAAAAAAAAAAAAAA").status == 404
    # A token for one thing is none for another.
    assert call(at, "GET", "/v1/account", token=phone.verification).status == 401
    assert call(at, "GET", "/v1/account", token=good["refresh"]).status == 401
    assert phone.join(at).status == 201


def test_killed_in_the_middle(folder):
    """Each step stands on what the one before has left on disk."""
    node = Node(folder / "data", ["registration.provider=log"]).start()
    phone = Phone("+46 70 111 22 33", codes_of(node))

    def again():
        node.kill()
        node.start()
    try:
        assert phone.begin(node.address).status == 202
        again()
        code = phone.codes(phone.number)
        assert phone.say(node.address, code).status == 200
        again()
        assert phone.join(node.address).status == 201
        before = phone.account, phone.device
        again()
        assert phone.join(node.address).status == 201
        assert (phone.account, phone.device) == before
        assert phone.refresh(node.address).status == 200
    finally:
        node.finish()


def test_any_gateway_of_a_cluster(folder):
    settings = ["registration.provider=log", f"registration.key={folder}/number.key",
                "registration.allow_insecure_log=yes"]
    with Cluster(3, settings) as cluster:
        one, two, three = cluster.nodes.values()
        phone = Phone("+46 70 111 22 33", codes_of(two))
        phone.verification = call(one.address, "POST", "/v1/verification",
                                  {"number": phone.number})["id"]
        assert phone.ask(two.address).status == 202
        assert phone.say(three.address, phone.codes(phone.number)).status == 200
        assert phone.join(one.address).status == 201
        one.kill()
        assert phone.refresh(two.address).status == 200
        link = Phone(None, None).offer(three.address)
        assert phone.signed(two.address, "PUT", f"/v1/devices/link/{link}", {})["device"] == 2


def test_codes_in_a_log_are_for_this_machine(folder):
    node = Node(folder / "data", ["registration.provider=log", "gateway.insecure=yes",
                                  "gateway.listen=0.0.0.0:0"],
                args=["--listen", "0.0.0.0:0"])
    with pytest.raises(AssertionError, match="registration.allow_insecure_log"):
        node.start()
    node.kill()
