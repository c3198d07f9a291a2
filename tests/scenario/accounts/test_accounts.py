"""Tests phone-number accounts over REST, against a node with a mock SMS provider.

Covers verification, registration, token refresh, device linking, number changes and deletion.
"""

import base64
import copy
import json
import os
import shutil
import subprocess

import pytest

from support.api.device import Closed, Device
from support.api.http_client import call
from support.api.keyring import Keyring, b64
from support.api.phones import Phone, SmsProvider, code_reader
from support.ctl.backup import restore
from support.host.terminal import Terminal
from support.programs import ctl
from support.server import Cluster, Node
from support.testenv import BUILD
from support.waiting import WAIT_S, run, until

NUMBERS = iter(f"+46 70 {n:03} {n % 97:02} 00" for n in range(1000))


@pytest.fixture(scope="module")
def provider():
    provider = SmsProvider()
    yield provider
    provider.close()


@pytest.fixture(scope="module")
def node(provider, tmp_path_factory):
    work_dir = tmp_path_factory.mktemp("accounts")
    (work_dir / "secret").touch(0o600)
    (work_dir / "secret").write_text("let me in\n")
    node = Node(work_dir / "data", [
        "registration.provider=webhook", f"registration.url={provider.url}/sms",
        f"registration.secret={work_dir}/secret", "registration.allow_private_hosts=yes",
        "gateway.auth_failures=0"]).start()
    yield node
    node.finish()


@pytest.fixture
def new_phone(node, provider):
    """A factory for unregistered phones, each with a new number."""
    provider.response = 200
    return lambda: Phone(next(NUMBERS), provider.code)


async def connect(address, phone):
    device = Device(phone.account, phone.device, phone.token)
    await device.connect(address)
    return device


def test_dump_prints_operations_without_their_secrets(node, new_phone):
    new_phone().register(node.address)
    dump = subprocess.run([BUILD / "quipu-dump", "--payload", node.data / "journal"], text=True,
                          capture_output=True, timeout=WAIT_S).stdout
    line = next(line for line in dump.splitlines() if "cmd=auth_store_code " in line)
    fields = [word.split("=")[0] for word in line.split() if word.startswith("req.")]
    assert fields == ["req.burst", "req.refill_ms"]


def test_register_and_send_a_message(node, provider, new_phone):
    address = node.address
    anna, ben = new_phone(), new_phone()
    assert anna.start_verification(address).status == 202
    path, headers, body = provider.requests[-1]
    assert path == "/sms" and headers["Authorization"] == "Bearer let me in"
    sms = json.loads(body)
    assert sms["to"] == anna.number.replace(" ", "") and sms["locale"] == "en"
    assert sms["code"] in sms["text"]
    wrong = anna.submit_code(address, f"{(int(sms['code']) + 1) % 1000000:06}")
    assert (wrong.status, wrong.problem, wrong["attempts"]) == (422, "wrong-code", 4)
    assert anna.create_account(address).problem == "not-verified"
    assert anna.submit_code(address, sms["code"]).status == 200
    assert anna.create_account(address).status == 201
    first = anna.account, anna.device
    assert anna.create_account(address).status == 201  # a retry returns the same account
    assert (anna.account, anna.device) == first
    ben.register(address)

    async def chat():
        a, b = await connect(address, anna), await connect(address, ben)
        await a.send(ben.account, b"hello")
        await b.wait_inbox(1)
        assert b.bodies() == [b"hello"]
        await a.close()
        await b.close()
    run(chat())
    # The phone number appears in neither the server's files nor its log.
    digits = anna.number.replace(" ", "")[1:]
    encodings = digits.encode(), int(digits).to_bytes(8, "little")
    for path in node.data.rglob("*"):
        if path.is_file():
            content = path.read_bytes()
            assert not any(encoded in content for encoded in encodings), path
    assert digits not in node.process.log


@pytest.mark.parametrize("response, status, problem", [
    (400, 422, "not-reachable"), (404, 422, "not-reachable"),
    (500, 503, "unavailable"), (401, 503, "unavailable"), (429, 503, "unavailable"),
    (428, 503, "unavailable"), ({"token": 1, "kinds": []}, 503, "unavailable"),
    ("/elsewhere", 503, "unavailable")])
def test_provider_errors_become_problems(node, provider, new_phone, response, status, problem):
    phone = new_phone()
    provider.response = response
    before = len(provider.requests)
    result = phone.start_verification(node.address)
    assert (result.status, result.problem) == (status, problem)
    assert len(provider.requests) == before + 1  # no redirect was followed and nothing was retried
    if status == 503:
        assert int(result.headers["Retry-After"]) > 0


def test_request_to_a_hanging_provider_times_out(provider, new_phone, work_dir):
    node = Node(work_dir / "data", [
        "registration.provider=webhook", f"registration.url={provider.url}/sms",
        "registration.allow_private_hosts=yes", "registration.timeout=1s"]).start()
    try:
        provider.response = None
        before = len(provider.requests)
        result = new_phone().start_verification(node.address)
        assert (result.status, result.problem) == (503, "unavailable")
        assert int(result.headers["Retry-After"]) > 0
        node.process.wait_line("event=sms_failed status=0 reason=.*[Tt]ime")
        assert len(provider.requests) <= before + 1  # nothing was retried
    finally:
        node.finish()


def test_provider_challenge_is_relayed(node, provider, new_phone):
    phone = new_phone()
    provider.response = {"token": "t-\"1", "kinds": ["captcha"], "detail": "Open a page"}
    result = phone.start_verification(node.address)
    assert (result.status, result.problem) == (428, "challenge-required")
    assert {name: result[name] for name in provider.response} == provider.response
    assert "answer" not in json.loads(provider.requests[-1][2])
    provider.response = 200
    code = f"/v1/verification/{phone.verification}/code"
    assert call(node.address, "POST", code, {"answer": "two words"}).status == 400
    assert call(node.address, "POST", code, {"answer": "sol.ved"}).status == 202
    sms = json.loads(provider.requests[-1][2])
    assert sms["answer"] == "sol.ved"
    assert phone.submit_code(node.address, sms["code"]).status == 200


def test_terminal_client_prompts_for_a_challenge(node, provider, work_dir):
    number = next(NUMBERS).replace(" ", "")
    provider.response = {"token": "t", "kinds": ["captcha"], "detail": "Open a page"}
    terminal = Terminal([str(BUILD / "quipu"), "--home", str(work_dir / "eve"), "--name", "eve",
                         "--gateway", f"ws://{node.address}", "register", number])
    terminal.expect("Answer: ", terminal.expect("Open a page"))
    provider.response = 200
    terminal.type("solved")
    terminal.expect("Enter the code sent to ")
    terminal.type(provider.code(number))
    terminal.expect("Registered as eve (account ")
    terminal.end()


def test_provider_on_a_private_address_is_rejected(provider, work_dir):
    """A provider URL may point to a private address only with allow_private_hosts."""
    node = Node(work_dir / "data", ["registration.provider=webhook",
                                    f"registration.url={provider.url}".replace("http", "https")])
    node.start()
    try:
        before = len(provider.requests)
        result = Phone(next(NUMBERS), None).start_verification(node.address)
        assert (result.status, result.problem) == (503, "unavailable")
        assert len(provider.requests) == before
        node.process.wait_line("event=sms_failed status=0 reason=.*private or reserved")
    finally:
        node.finish()


def test_twilio_request_format(provider, work_dir):
    (work_dir / "secret").touch(0o600)
    (work_dir / "secret").write_text("AC123:s3cr:et\n")
    provider.response = 201
    node = Node(work_dir / "data", [
        "registration.provider=twilio", f"registration.url={provider.url}",
        f"registration.secret={work_dir}/secret", "registration.allow_private_hosts=yes",
        "registration.from=+15005550006"]).start()
    try:
        assert Phone("+1 (650) 253-0000", None).start_verification(node.address).status == 202
        path, headers, body = provider.requests.pop()
        assert path == "/2010-04-01/Accounts/AC123/Messages.json"
        assert base64.b64decode(headers["Authorization"].split()[1]) == b"AC123:s3cr:et"
        assert body.startswith("To=%2B16502530000&From=%2B15005550006&Body=")
    finally:
        node.finish()


def test_invalid_numbers_and_code_rate_limit(node, new_phone):
    address = node.address
    for number in ("", "0701234567", "+4670", "+999 123 456 789", "+46 70 123 45 6x",
                   "+46701234567890123", "+870 773 111 222", 7, None):
        result = call(address, "POST", "/v1/verification", {"number": number})
        assert (result.status, result.problem) == (400, "bad-request"), number
    phone = new_phone()
    assert phone.start_verification(address).status == 202
    assert [phone.request_code(address).status for _ in range(3)] == [202, 202, 429]
    result = phone.request_code(address)
    assert result.problem == "rate" and result["bucket"] == "codes-number"
    assert 500 < int(result.headers["Retry-After"]) <= 600
    # The limit is per number, so a new verification does not reset it.
    duplicate = Phone(phone.number, None)
    assert duplicate.start_verification(address).status == 429


async def wait_closed(device, code):
    """Waits for the connection to close with `code`."""
    with pytest.raises(Closed) as closed:
        await device.until(lambda: False)
    assert closed.value.code == code


def test_refresh_tokens(node, new_phone):
    address = node.address
    phone = new_phone().register(address)
    first, next_secret = phone.refresh_secret, os.urandom(32)
    body = phone.refresh_body(next_secret)
    assert call(address, "POST", "/v1/tokens/refresh", body).status == 200
    assert call(address, "POST", "/v1/tokens/refresh", body).status == 200  # retry
    phone.refresh_secret = next_secret
    assert phone.refresh(address).status == 200
    assert call(address, "POST", "/v1/tokens/refresh", body).problem == "token-used"  # delayed
    assert call(address, "GET", "/v1/account", token=phone.token).status == 200
    # A stolen refresh secret is useless without the device key, and does not revoke the device.
    other = new_phone()
    for wrong in (phone.refresh_body(b"x", key=other.auth),
                  phone.refresh_body(None, first, other.auth),
                  {**phone.refresh_body(b"x"), "device": 9},
                  {**phone.refresh_body(b"x"), "account": "4f0c9a1be2d37715"}):
        result = call(address, "POST", "/v1/tokens/refresh", wrong)
        assert (result.status, result.problem) == (401, "token-invalid")
    assert phone.refresh(address).status == 200
    # Nor can an attacker exhaust the device's rate limit.
    wrong = phone.refresh_body(b"x", key=other.auth)
    for _ in range(70):
        assert call(address, "POST", "/v1/tokens/refresh", wrong).status == 401
    assert phone.refresh(address).status == 200

    async def reuse_old_secret():
        device = await connect(address, phone)
        result = call(address, "POST", "/v1/tokens/refresh", phone.refresh_body(b"x", first))
        assert (result.status, result.problem) == (409, "token-used")
        result = call(address, "POST", "/v1/tokens/refresh", phone.refresh_body(None, first))
        assert (result.status, result.problem) == (403, "device-removed")
        await wait_closed(device, 4403)
    run(reuse_old_secret())
    assert phone.refresh(address).status == 401
    assert call(address, "GET", "/v1/account", token=phone.token).problem == "device-removed"


def test_copy_cannot_delay_its_lockout_by_exhausting_the_rate_limit(node, new_phone):
    address = node.address
    owner = new_phone().register(address)
    thief = copy.copy(owner)
    # A request that names the current token as its successor is a retry, and costs nothing.
    for _ in range(70):
        body = thief.refresh_body(thief.refresh_secret)
        assert call(address, "POST", "/v1/tokens/refresh", body).status == 200
    assert owner.refresh(address).status == 200
    thief = copy.copy(owner)
    until(lambda: thief.refresh(address).status == 429, "the rate limit")
    assert owner.refresh(address).problem == "token-used"
    result = call(address, "POST", "/v1/tokens/refresh", owner.refresh_body(None))
    assert result.problem == "device-removed"
    assert thief.refresh(address).status == 401


@pytest.mark.parametrize("site, other_site", [("2001:db8:1:{:x}::1", "2001:db8:2::1"),
                                              ("192.0.2.1", "192.0.2.2")])
def test_rotations_of_a_device_are_limited_per_site(work_dir, site, other_site):
    node = Node(work_dir / "data", ["registration.provider=log", "gateway.forwarded=yes"]).start()
    try:
        address = node.address
        phone = Phone("+46 70 111 22 33", code_reader(node)).register(address)
        responses = (phone.refresh(address, X_Forwarded_For=site.format(n)) for n in range(200))
        assert next(r for r in responses if r.status != 200)["bucket"] == "refreshes"
        assert phone.refresh(address, X_Forwarded_For=other_site).status == 200
    finally:
        node.finish()


def test_restore_makes_no_recorded_refresh_valid_again(node, new_phone, work_dir):
    phone = new_phone().register(node.address)
    ctl(node, "backup", "--to", work_dir / "backup")
    secret = os.urandom(32)
    recorded = phone.refresh_body(secret)
    assert call(node.address, "POST", "/v1/tokens/refresh", recorded).status == 200
    phone.refresh_secret = secret
    assert phone.refresh(node.address).status == 200
    restore(work_dir / "backup", "--data", work_dir / "restored")
    for key in node.data.glob("*.key"):
        shutil.copy(key, work_dir / "restored")
    restored = Node(work_dir / "restored").start()
    try:
        address = restored.address
        assert call(address, "POST", "/v1/tokens/refresh", recorded).problem == "token-lost"
        lost = phone.refresh(address)
        assert (lost.status, lost.problem) == (409, "token-lost")
        phone.refresh_secret = base64.urlsafe_b64decode(lost["present"] + "=")
        assert phone.refresh(address).status == 200
        assert call(address, "POST", "/v1/tokens/refresh", recorded).problem == "token-used"
        assert phone.refresh(address).status == 200
        assert call(address, "GET", "/v1/account", token=phone.token).status == 200
    finally:
        restored.finish()


def test_token_key_rotation_keeps_devices_logged_in(node, new_phone):
    address, phone = node.address, new_phone().register(node.address)

    def kids():
        return [key["kid"] for key in call(address, "GET", "/.well-known/jwks.json")["keys"]]

    def step(name):
        for args in (["token-keys", name, node.data / "token.key"], ["reload"]):
            subprocess.run([BUILD / "quipuctl", "--data", node.data, *args], check=True,
                           stdout=subprocess.DEVNULL)

    def is_accepted(token):
        return call(address, "GET", "/v1/account", token=token).status == 200

    old, (first,) = phone.token, kids()
    step("add")
    assert kids()[0] == first and len(kids()) == 2
    second = kids()[1]
    assert phone.refresh(address).status == 200 and signed_by(phone.token) == first
    step("switch")
    assert kids() == [second, first]
    assert phone.refresh(address).status == 200 and signed_by(phone.token) == second
    assert is_accepted(old) and is_accepted(phone.token)
    step("retire")
    assert kids() == [second]
    assert is_accepted(phone.token) and not is_accepted(old)
    assert phone.refresh(address).status == 200


def signed_by(token):
    header = token.split(".")[0]
    return json.loads(base64.urlsafe_b64decode(header + "=" * (-len(header) % 4)))["kid"]


def test_a_device_logs_out(node, new_phone):
    phone = new_phone().register(node.address)
    assert phone.signed(node.address, "DELETE", "/v1/tokens").status == 204
    assert phone.signed(node.address, "DELETE", "/v1/tokens").problem == "device-removed"
    assert phone.refresh(node.address).status == 401


def test_reregistration_replaces_the_old_device(node, new_phone):
    address = node.address
    old, friend = new_phone().register(address), new_phone().register(address)
    new = Phone(old.number, old.codes)

    async def reregister():
        device, other = await connect(address, old), await connect(address, friend)
        await other.send(old.account, b"for the old one")
        await device.wait_inbox(1)
        new.register(address)
        await wait_closed(device, 4403)
        await other.send(old.account, b"for the new one")
        await other.close()
    run(reregister())
    # The new owner sees neither the body nor the sender of the earlier message.
    before, after = call(address, "GET", "/v1/sync", token=new.token)["items"]
    assert before["flags"] == 16 and "body" not in before
    assert before["from"] == "0" * 16 and not before["time"]
    assert (after["from"], after["n"]) == (friend.account, 2)
    assert new.account == old.account and new.device != old.device
    assert old.refresh(address).status == 401
    assert old.create_account(address).problem == "superseded"


def test_a_linked_device_cannot_replace_the_identity(node, new_phone):
    address = node.address
    anna, thief = new_phone().register(address), new_phone()
    account = int(anna.account, 16)
    keys, thief_keys = anna.keyring(), Keyring(account, [2])

    def publish(keyring, token):
        return call(address, "PUT", "/v1/devices/list", {"list": b64(keyring.list())}, token)

    assert publish(keys, anna.token).status == 200
    link = f"/v1/devices/link/{thief.request_link(address)}"
    thief.device = anna.signed(address, "PUT", link)["device"]
    thief.account = anna.account
    assert thief.refresh(address).status == 200
    assert anna.signed(address, "DELETE", "/v1/devices/1").status == 204
    thief_keys.epoch, thief_keys.last = 1, keys.last
    result = publish(thief_keys, thief.token)
    assert (result.status, result.problem) == (409, "identity")
    duplicate = Phone(anna.number, anna.codes).register(address)
    assert publish(duplicate.keyring(keys), duplicate.token).status == 200


def test_stolen_token_cannot_change_the_number(node, new_phone):
    """Otherwise the thief could register the new number and take over the account."""
    address = node.address
    anna, thief = new_phone().register(address), new_phone()
    thief.verify(address)
    path, body = "/v1/accounts/me/number", {"verification": thief.verification}
    assert call(address, "PUT", path, body, anna.token).problem == "signature-required"
    assert anna.change_number(address, thief.verification, thief.auth).problem == "signature"
    assert thief.register(address).account != anna.account


def test_registration_lock(node, new_phone):
    address = node.address
    phone = new_phone().register(address)
    salt, lock = os.urandom(16), os.urandom(32)
    path = "/v1/accounts/me/lock"
    assert phone.signed(address, "PUT", path, {"salt": b64(salt), "lock": b64(lock)}).status == 200
    thief = Phone(phone.number, phone.codes)
    thief.verify(address)
    for extra in ({}, {"lock": b64(os.urandom(32))}, {"lock": b64(salt * 2)}):
        result = thief.create_account(address, **extra)
        assert (result.status, result.problem) == (423, "registration-lock")
        assert result["salt"] == b64(salt) and 600000 < result["wait"] <= 604800
    assert phone.refresh(address).status == 200
    assert thief.create_account(address, lock=b64(lock)).status == 201
    assert phone.signed(address, "PUT", path, {}).problem == "device-removed"
    assert thief.signed(address, "PUT", path, {}).status == 200


def test_device_linking(node, new_phone):
    address = node.address
    phone, tablet = new_phone().register(address), new_phone()
    outsider = new_phone().register(address)
    link = f"/v1/devices/link/{tablet.request_link(address)}"
    link_state = call(address, "GET", link)
    assert {name: link_state[name] for name in tablet.keys} == tablet.keys
    assert "offer" not in link_state.json

    def put(step, token, message=None):
        return call(address, "PUT", f"{link}/{step}", {"message": message or b64(step.encode())},
                    token).status

    assert put("acceptance", None) == put("grant", phone.token) == 404
    for step, token in ("offer", phone.token), ("acceptance", None), ("grant", phone.token):
        assert [put(step, token), put(step, token), put(step, token, "AAAA")] == [204, 204, 409]
        assert put("offer", outsider.token) == put("grant", outsider.token) == 404
        assert call(address, "GET", f"{link}?wait=20&for={step}")[step] == b64(step.encode())
    assert call(address, "GET", f"{link}?for=more").status == 400
    assert call(address, "PUT", link).status == 401
    assert outsider.signed(address, "PUT", link).status == 404
    number = phone.signed(address, "PUT", link)["device"]
    assert phone.signed(address, "PUT", link)["device"] == number
    tablet.account, tablet.device = phone.account, number
    assert tablet.refresh(address).status == 200
    assert call(address, "GET", "/v1/account", token=tablet.token)["devices"] == [1, number]
    # A linked device cannot link other devices, delete the account or set the lock.
    link = f"/v1/devices/link/{new_phone().request_link(address)}"
    assert tablet.signed(address, "PUT", link).problem == "forbidden"
    assert tablet.signed(address, "DELETE", "/v1/accounts/me").problem == "forbidden"
    assert tablet.signed(address, "PUT", "/v1/accounts/me/lock", {}).status == 403


def test_number_change(node, new_phone):
    address = node.address
    phone, other = new_phone().register(address), new_phone().register(address)
    new = new_phone()

    def move(verification):
        return phone.change_number(address, verification)
    assert move("nonsense").status == 404
    new.start_verification(address)
    assert move(new.verification).problem == "not-verified"
    duplicate = Phone(other.number, other.codes)
    duplicate.verify(address)
    assert move(duplicate.verification).problem == "exists"
    new.verify(address)
    for _ in range(2):
        assert move(new.verification).status == 200
    assert call(address, "GET", "/v1/account", token=phone.token).status == 200
    # The old number is free again, and the new one resolves to the account.
    assert Phone(phone.number, phone.codes).register(address).account != phone.account
    assert Phone(new.number, new.codes).register(address).account == phone.account


def test_account_deletion_frees_the_number(node, new_phone):
    address = node.address
    phone = new_phone().register(address)
    assert phone.signed(address, "DELETE", "/v1/accounts/me").status == 204
    assert phone.signed(address, "DELETE", "/v1/accounts/me").status == 403
    assert phone.refresh(address).status == 401
    duplicate = Phone(phone.number, phone.codes).register(address)
    assert duplicate.account != phone.account
    # An operator erases an account by ID, without knowing its number.
    node.admin("account-erase", account=duplicate.account)
    last = Phone(phone.number, phone.codes).register(address)
    assert last.account not in (phone.account, duplicate.account)


def test_malformed_requests_are_rejected(node, new_phone):
    address = node.address
    phone, other = new_phone(), new_phone()
    phone.verify(address)
    other.start_verification(address)
    good = phone.registration_body()
    for name in good:
        for wrong in (None, 7, "", "=", good[name][:-1], good[name] + "A", "A" * 43,
                      ["x"], "\u00e5"):
            result = call(address, "POST", "/v1/accounts", {**good, name: wrong})
            assert result.status in (400, 404), (name, wrong, result)
        result = call(address, "POST", "/v1/accounts", {k: good[k] for k in good if k != name})
        assert result.status == 400, (name, result)
    for body in (b"", b"[]", b"{", b'{"a":1,"a":1}', b"\xff", b"null"):
        assert call(address, "POST", "/v1/accounts", body).status == 400, body
        assert call(address, "POST", "/v1/tokens/refresh", body).status == 400, body
    # Verifying one number does not verify another.
    assert call(address, "POST", "/v1/accounts",
                {**good, "verification": other.verification}).problem == "not-verified"
    assert other.submit_code(address, "12345").status == 400
    for path in ("x", "A" * 54, other.verification[:-1], other.verification + "A"):
        assert call(address, "PUT", f"/v1/verification/{path}/code",
                    {"code": "123456"}).status == 404
    assert call(address, "GET", "/v1/devices/link/AAAAAAAAAAAAAAAAAAAAAA").status == 404
    # Neither a verification token nor a refresh hash is accepted as an access token.
    assert call(address, "GET", "/v1/account", token=phone.verification).status == 401
    assert call(address, "GET", "/v1/account", token=good["refresh"]).status == 401
    assert phone.create_account(address).status == 201


def test_registration_survives_restarts(work_dir):
    """The node is killed after each step, so each step must be durable."""
    node = Node(work_dir / "data", ["registration.provider=log"]).start()
    phone = Phone("+46 70 111 22 33", code_reader(node))

    def restart():
        node.kill()
        node.start()
    try:
        assert phone.start_verification(node.address).status == 202
        restart()
        code = phone.codes(phone.number)
        assert phone.submit_code(node.address, code).status == 200
        restart()
        assert phone.create_account(node.address).status == 201
        before = phone.account, phone.device
        restart()
        assert phone.create_account(node.address).status == 201
        assert (phone.account, phone.device) == before
        assert phone.refresh(node.address).status == 200
    finally:
        node.finish()


def test_registration_steps_work_on_any_gateway(work_dir):
    settings = ["registration.provider=log", f"registration.key={work_dir}/number.key",
                "registration.allow_insecure_log=yes"]
    with Cluster(3, settings) as cluster:
        one, two, three = cluster.nodes.values()
        phone = Phone("+46 70 111 22 33", code_reader(two))
        phone.verification = call(one.address, "POST", "/v1/verification",
                                  {"number": phone.number})["id"]
        assert phone.request_code(two.address).status == 202
        assert phone.submit_code(three.address, phone.codes(phone.number)).status == 200
        assert phone.create_account(one.address).status == 201
        one.kill()
        assert phone.refresh(two.address).status == 200
        link = Phone(None, None).request_link(three.address)
        assert phone.signed(two.address, "PUT", f"/v1/devices/link/{link}")["device"] == 2


def test_log_provider_requires_a_loopback_listener(work_dir):
    node = Node(work_dir / "data", ["registration.provider=log", "gateway.insecure=yes",
                                    "gateway.listen=0.0.0.0:0"],
                args=["--listen", "0.0.0.0:0"])
    with pytest.raises(AssertionError, match="registration.allow_insecure_log"):
        node.start()
    node.kill()
