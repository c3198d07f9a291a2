"""Tests auditor credentials and the records of operators' actions (docs/operations/auditing.md)."""

import base64
import hashlib
import json
import os
import pwd
import subprocess
import time
from types import SimpleNamespace

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from support.api.device import Device
from support.api.group import CREATE, JOIN, LINK, Group
from support.api.http_client import call
from support.api.keyring import b64, pubkey
from support.api.phones import Phone, code_reader
from support.audit.audit_api import fetch, parse_page, request, send_messages
from support.mocks import push_service
from support.node_state import actions
from support.server import Admin, AdminError, Cluster, Node
from support.testenv import BUILD, WAIT_S
from support.waiting import until

MESSAGE, DIRECTORY, ERASE, OPERATOR = 1, 3, 4, 9    # record kinds


def ctl(node, *args, **run):
    return subprocess.run([BUILD / "quipuctl", "--data", node.data, *args], capture_output=True,
                          text=True, timeout=WAIT_S, **run)


def auditors(node):
    return {a["name"]: a for a in node.admin("auditor-list")["auditors"]}


def test_quipuctl_grants_lists_and_revokes_credentials(node, work_dir):
    printed = ctl(node, "auditor", "grant", "acme")
    name, secret = printed.stdout.strip().split(":")
    assert (name, len(secret)) == ("acme", 48)
    assert "minimum retention is 0" in printed.stderr
    assert abs(auditors(node)["acme"]["expires_s"] - time.time() - 30 * 86400) < 600
    assert "already has a credential" in ctl(node, "auditor", "grant", "acme").stderr

    assert ctl(node, "retention", "minimum", "90d").returncode == 0
    assert {s["minimum_s"] for s in node.admin("retention")["shards"]} == {90 * 86400}
    saved = ctl(node, "auditor", "grant", "b", "--expires", "2h", "--output", work_dir / "b")
    assert saved.stdout == "" and "minimum retention" not in saved.stderr
    assert (work_dir / "b").read_text().startswith("b:")
    assert (work_dir / "b").stat().st_mode & 0o777 == 0o600
    assert auditors(node)["b"]["expires_s"] - auditors(node)["b"]["granted_s"] == 7200
    assert ctl(node, "auditor", "grant", "c", "--output", work_dir / "no/c").returncode == 1

    listed = ctl(node, "auditor", "list").stdout.splitlines()
    assert [line.split()[:2] for line in listed[1:]] == [["acme", "active"], ["b", "active"]]
    assert ctl(node, "auditor", "revoke", "acme").returncode == 0
    assert "has no credential" in ctl(node, "auditor", "revoke", "acme").stderr
    assert list(auditors(node)) == ["b"]


def test_grant_refuses_to_overwrite_a_file(node, work_dir):
    (work_dir / "credential").write_text("old:secret\n")
    result = ctl(node, "auditor", "grant", "new", "--output", work_dir / "credential")
    assert result.returncode == 1 and "already exists" in result.stderr
    assert (work_dir / "credential").read_text() == "old:secret\n"
    assert "new" not in auditors(node)


def test_grant_replaces_the_file_of_an_obsolete_credential_but_not_of_a_valid_one(node, work_dir):
    path = work_dir / "credential"
    path.write_text("renewed:obsolete\n")
    assert ctl(node, "auditor", "grant", "renewed", "--output", path).returncode == 0
    valid = path.read_text()
    assert valid.startswith("renewed:") and "obsolete" not in valid
    assert ctl(node, "auditor", "grant", "renewed", "--output", path).returncode == 1
    assert path.read_text() == valid


@pytest.mark.parametrize("fields", [{}, {"name": ""}, {"name": "a:b"}, {"name": "x" * 33},
                                    {"name": 1}, {"name": "a", "seconds": 0}])
def test_invalid_grant_is_rejected(node, fields):
    with pytest.raises(AdminError, match="bad-request"):
        node.admin("auditor-grant", **fields)


def test_record_names_the_actor_and_separates_claims(node):
    account, _ = node.account()
    assert ctl(node, "account", "hold", account, "on", "--reason", "case 4711",
               env={**os.environ, "SUDO_USER": "maria"}).returncode == 0
    created, _, held = actions(node)[-3:]
    assert (created["action"], created["target"]) == ("account-add", account)
    assert held == {"action": "account-hold", "actor": pwd.getpwuid(os.geteuid()).pw_name,
                    "uid": os.geteuid(), "node": 1, "id": held["id"], "target": account,
                    "arguments": {"account": account, "on": True, "reason": "case 4711"},
                    "claimed": {"command": "account hold", "sudo_user": "maria",
                                "reason": "case 4711"}}
    with pytest.raises(AdminError, match="not-found"):
        node.admin("account-erase", account="%016x" % 77, actor="someone else", dry_run=True)
    until(lambda: actions(node)[-1]["action"] == "failure", "the record of the failure")
    attempt, failure = actions(node)[-2:]
    assert (attempt["action"], attempt["actor"]) == ("account-erase", held["actor"])
    assert (failure["id"], failure["error"]) == (attempt["id"], "not-found")


def test_changes_are_recorded_and_queries_are_not(node, work_dir):
    account, _ = node.account()
    for command, expected in [
        (["invite", "alice", "--home", work_dir],
         {"account-add", "device-add", "account-protect", "token"}),
        (["token", account, "1"], {"token"}),
        (["device", "remove", account, "1"], {"device-remove"}),
        (["account", "erase", account, "--permanent"], {"account-erase"}),
        (["retention", "ttl", "1440min"], {"retention-ttl"}),
        (["retention", "consumer-hold", "1d"], {"retention-consumer-hold"}),
        (["retention", "minimum", "1d"], {"retention-minimum"}),
        (["node", "add", "2", "--addr", "127.0.0.1:9"], {"node-set"}),
        (["consumers", "pause", "push"], {"consumer-pause"}),
        (["consumers", "seek", "push", "latest"], {"consumer-seek"}),
        (["consumers", "resume", "push"], {"consumer-resume"}),
        (["auditor", "grant", "x"], {"auditor-grant"}),
        (["auditor", "revoke", "x"], {"auditor-revoke"}),
        (["audit", "rotate-key"], {"audit-rotate-key"}),
        (["backup", "--to", work_dir / "backup"], {"backup"}),
        (["reload"], {"reload"}),
        (["doctor"], set()),
        (["auditor", "list"], set()),
        (["consumers"], set()),
    ]:
        before = len(actions(node))
        result = ctl(node, *command)
        assert result.returncode == 0 or not expected, result.stderr
        assert {a["action"] for a in actions(node)[before:]} == expected, command


def test_replica_move_is_recorded_unless_it_is_a_dry_run(node):
    move = {"shard": 0, "from": 1, "to": 2}
    before = len(actions(node))
    with pytest.raises(AdminError):
        node.admin("shard-move", **move, dry_run=True)
    with pytest.raises(AdminError):
        node.admin("shard-move", **move)
    until(lambda: [a["action"] for a in actions(node)[before:]] == ["shard-move", "failure"],
          "the records of the second request")


def test_token_key_rotation_is_recorded(node):
    assert ctl(node, "token-keys", "add", node.data / "token.key").returncode == 0
    node.admin("reload")
    until(lambda: actions(node)[-1]["action"] == "token-keys", "the record")
    keys = actions(node)[-1]["arguments"]
    assert len(keys["after"]) == 2 and keys["after"][:1] == keys["before"]


def test_request_whose_record_would_be_too_large_is_refused(node):
    with Admin(node.data) as admin:
        response = admin.raw(b'{"command":"account-add","x":[' + b"0.1," * 1000 + b"0]}")
    assert "cannot record the action" in response["detail"]


def test_revocation_reaches_all_nodes_and_only_repairs_work_without_shard_0():
    with Cluster(shards=1, settings=["gateway.send_timeout=2s"]) as cluster:
        node = cluster.nodes[1]
        account, (device,) = node.account()
        kept, revoked = node.auditor(), node.auditor()

        def statuses(credential):
            return {request(n, "/v1/audit/status", credential).status for n in cluster.running()}

        assert statuses(revoked) == {200}
        node.admin("auditor-revoke", name=revoked[0])
        until(lambda: statuses(revoked) == {401}, "the revocation")
        assert statuses(kept) == {200}
        cluster.nodes[2].kill()
        cluster.nodes[3].kill()
        node.admin("reload")
        # With an explicit epoch, issuing a token needs no shard except for its record.
        with pytest.raises(AdminError, match="unavailable: cannot record the action"):
            node.token(account, device, epoch=1)
        node.process.wait_line("event=operator_action_not_recorded action=reload")
        # This route would respond with 400 if it accepted the credential.
        assert request(node, "/v1/audit/0/records?from=x", kept).status == 503


def test_restore_does_not_revive_a_revoked_credential(node, work_dir):
    credential = node.auditor()
    assert ctl(node, "backup", "--to", work_dir / "backup").returncode == 0
    node.admin("auditor-revoke", name=credential[0])
    restored = Node(work_dir / "data")
    assert ctl(restored, "restore", "--from", work_dir / "backup").returncode == 0
    restored.start()
    try:
        assert auditors(restored)[credential[0]]["state"] == "invalidated"
        assert request(restored, "/v1/audit/status", credential).status == 401
        fetch(restored, "/v1/audit/status", restored.auditor(credential[0]))
    finally:
        restored.finish()


def use_every_secret(node):
    """Exercises each feature that handles a secret. Returns the secrets by name, and public values
    that the log must contain."""
    address, codes = node.address, code_reader(node)
    anna, bert = (Phone(n, codes).register(address) for n in ("+4915112345678", "+4915112345679"))
    tablet, new_number = Phone(None, codes), Phone("+4915112345670", codes)
    secrets = {"first token": anna.token, "first refresh secret": anna.refresh_secret,
               "lock": os.urandom(32), "lock salt": os.urandom(16), "link offer": os.urandom(40)}
    operator_made = node.account()[0]
    secrets["issued token"] = node.token(operator_made, 1)
    send_messages(node, Device(operator_made, 1, secrets["issued token"]), int(bert.account, 16), 1)
    devices, keys = {}, {}
    for phone in anna, bert:
        devices[phone] = Device(phone.account, phone.device, phone.token)
        keys[phone] = phone.keyring()
        assert call(address, "PUT", "/v1/devices/list", {"list": b64(keys[phone].list())},
                    phone.token).status == 200

    invite, group = Ed25519PrivateKey.generate(), Group()
    group.apply(node, devices[anna], keys[anna], CREATE)
    group.apply(node, devices[anna], keys[anna], LINK, data=pubkey(invite))
    group.apply(node, devices[bert], keys[bert], JOIN, link=invite)
    browser = push_service.Browser(SimpleNamespace(url="http://127.0.0.1:9"), os.urandom(16).hex())
    assert call(address, "PUT", "/v1/push", browser.subscription(), bert.token).status == 204

    assert anna.refresh(address).status == 200
    assert anna.signed(address, "PUT", "/v1/accounts/me/lock", {
        "salt": b64(secrets["lock salt"]), "lock": b64(secrets["lock"])}).status == 200
    link = secrets["link request"] = tablet.request_link(address)
    assert call(address, "PUT", f"/v1/devices/link/{link}/offer",
                {"message": b64(secrets["link offer"])}, anna.token).status == 204
    assert anna.signed(address, "PUT", f"/v1/devices/link/{link}").status == 200
    new_number.verify(address)
    assert anna.change_number(address, new_number.verification).status == 200
    successor = Phone(bert.number, codes).register(address)
    node.admin("account-erase", account=operator_made)

    secrets.update({
        "invite link": invite.private_bytes(Encoding.Raw, PrivateFormat.Raw, NoEncryption()),
        "push address": browser.endpoint.rsplit("/")[-1], "push secret": browser.auth,
        "push key": push_service.point(browser.key.public_key()),
        "tablet's refresh secret": tablet.refresh_secret,
        "token key": base64.urlsafe_b64decode(
            json.loads((node.data / "token.key").read_text())["keys"][0]["d"] + "=")})
    for i, phone in enumerate([anna, bert, successor, new_number]):
        secrets.update({f"number {i}": phone.number[1:], f"verification {i}": phone.verification,
                        f"number {i} as an integer": int(phone.number).to_bytes(6, "little"),
                        f"refresh secret {i}": phone.refresh_secret})
        if phone.token:
            secrets[f"token {i}"] = phone.token
    return secrets, [pubkey(invite), pubkey(anna.identity), operator_made.encode()]


def test_no_record_contains_a_secret(work_dir):
    node = Node(work_dir / "data", ["shards.count=1", "registration.provider=log",
                                    "push.allow_private_hosts=yes",
                                    *push_service.settings(work_dir)]).start()
    try:
        credential = node.auditor()
        secrets, public = use_every_secret(node)
        page = fetch(node, "/v1/audit/0/records?from=0", credential)
    finally:
        node.finish()
    assert {MESSAGE, DIRECTORY, ERASE, OPERATOR} <= {entry[0] for entry in parse_page(page)[1]}
    assert all(value in page for value in public)
    for name, secret in {**secrets, "auditor secret": credential[1]}.items():
        # The signature is the secret part of a token.
        raw = secret if isinstance(secret, bytes) else secret.rsplit(".")[-1].encode()
        for value in raw, hashlib.sha256(raw).digest():
            for form in value, value.hex().encode(), b64(value).encode():
                assert form not in page, name
