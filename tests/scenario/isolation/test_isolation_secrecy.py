"""Searches a server's responses, disks and backups for what docs/internals/threat-model.md says
that they do not reveal."""

import json
import re

import pytest

from support.api.http_client import call
from support.api.keyring import unb64
from support.api.phones import Phone, SmsProvider
from support.client.files import assert_no_plaintext, files, make_file
from support.client.users import Users
from support.programs import ctl
from support.server import Node


@pytest.fixture
def provider():
    provider = SmsProvider()
    yield provider
    provider.close()


@pytest.fixture
def node(provider, work_dir):
    node = Node(work_dir / "data", [
        "registration.provider=webhook", f"registration.url={provider.url}/sms",
        "registration.allow_private_hosts=yes", "registration.country_hourly_limit=4",
        "gateway.forwarded=yes"]).start()
    yield node
    node.finish()


def contents(directory):
    return b"".join(path.read_bytes() for path in directory.rglob("*") if path.is_file())


def test_verification_does_not_reveal_whether_a_number_is_registered(node, provider):
    def observe(number):
        phone = Phone(number, provider.code)
        created = call(node.address, "POST", "/v1/verification", {"number": number})
        phone.verification = created["id"]
        responses = [created, phone.request_code(node.address)]
        wrong = f"{(int(provider.code(number)) + 1) % 10 ** 6:06}"
        responses += [phone.submit_code(node.address, wrong), phone.create_account(node.address)]
        return [(r.status, sorted(r.headers), len(r.content),
                 {k: v for k, v in r.json.items() if k not in ("id", "instance")})
                for r in responses]

    Phone("+46701234567", provider.code).register(node.address)
    assert observe("+46701234567") == observe("+46701234568")


def test_account_ids_follow_from_neither_the_number_nor_each_other(node, provider):
    phone, ids = Phone("+46701234567", provider.code), []
    for _ in range(2):
        ids.append(int(phone.register(node.address).account, 16))
        ctl(node, "account", "erase", phone.account, "--permanent")
    assert abs(ids[0] - ids[1]) > 1 << 32


def test_codes_are_limited_per_country(node, provider):
    statuses = [Phone(f"+4670123456{n}", None).start_verification(node.address) for n in range(5)]
    assert [r.status for r in statuses] == [202] * 4 + [429]
    assert statuses[-1]["bucket"] == "codes-country" and len(provider.requests) == 4
    assert Phone("+12025550123", None).start_verification(node.address).status == 202


def test_a_token_is_valid_for_ten_minutes(node, provider):
    phone = Phone("+46701234567", provider.code).register(node.address)
    first = phone.token
    assert phone.refresh(node.address).status == 200 and phone.token != first
    for token in first, phone.token:
        claims = json.loads(unb64(token.split(".")[1]))
        assert claims["exp"] - claims["iat"] == 600


def test_the_disk_has_no_number_address_user_agent_or_auditor_secret(node, provider):
    client = {"User_Agent": "CormorantBrowser/7", "X_Forwarded_For": "203.0.113.77"}
    phone = Phone("+46701234567", provider.code)
    phone.verify(node.address)
    account = call(node.address, "POST", "/v1/accounts", phone.registration_body(), **client)
    assert call(node.address, "PUT", "/v1/settings", {"presence": True}, account["token"],
                **client).status == 204
    name, secret = node.auditor()
    random = unb64(secret[-32:])
    node.stop()
    disk = contents(node.data)
    assert name.encode() in disk and len(random) == 24
    for text in "701234567", *client.values(), secret[-32:]:
        assert text.encode() not in disk, text
    assert random not in disk and bytes([0xff, 0xff, 203, 0, 113, 77]) not in disk


def test_a_backup_has_no_key(node, provider, work_dir):
    Phone("+46701234567", provider.code).register(node.address)
    ctl(node, "backup", "--to", work_dir / "backup")
    backup = contents(work_dir / "backup")
    keys = {path.name: path.read_text().strip() for path in node.data.glob("*.key")}
    keys["token.key"] = json.loads(keys["token.key"])["keys"][0]["d"]
    assert {"log.key", "number.key", "cosign.key"} < set(keys) and b"cluster_id" in backup
    for name, key in keys.items():
        assert len(unb64(key)) == 32
        assert key.encode() not in backup and unb64(key) not in backup, name


def test_a_stored_attachment_reveals_neither_content_nor_accounts(node, work_dir):
    users = Users(node, work_dir / "users")
    users.run("alice", "send", "--file", make_file(work_dir / "a secret.bin", 9000), "bob")
    (file,) = files(users, "bob")
    (stored,) = node.data.rglob(file["object"])
    assert stored.stat().st_size > 9000
    assert_no_plaintext(node.data / "media")
    url = call(node.address, "POST", f"/v1/media/{file['object']}/url", token=users.token("bob"))
    assert re.fullmatch(rf"/v1/media/{file['object']}\?expires=\d+&sig=[\w.-]+", url["url"])
    for account in map(users.account, ("alice", "bob")):
        assert account not in url["url"] and bytes.fromhex(account)[::-1].hex() not in url["url"]
