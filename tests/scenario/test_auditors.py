"""Tests auditor credentials and the records of operators' actions (docs/operations/auditing.md)."""

import json
import os
import pwd
import subprocess
import time

import pytest

from lib.server import Admin, AdminError, Cluster, Node
from lib.testenv import BUILD, WAIT_S
from lib.waiting import until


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


@pytest.mark.parametrize("fields", [{}, {"name": ""}, {"name": "a:b"}, {"name": "x" * 33},
                                    {"name": 1}, {"name": "a", "seconds": 0}])
def test_invalid_grant_is_rejected(node, fields):
    with pytest.raises(AdminError, match="bad-request"):
        node.admin("auditor-grant", **fields)


def actions(node):
    """Returns the payloads of the operator records in the node's segment files."""
    files = sorted((node.data / "shards").glob("*/seg/*.seg"))
    dump = subprocess.run([BUILD / "quipu-dump", "--json", "--payload", *files],
                          capture_output=True, timeout=WAIT_S).stdout
    return [json.loads(bytes.fromhex(item["payload"]))
            for item in map(json.loads, dump.splitlines()) if item.get("kind") == "operator"]


def test_record_names_the_actor_and_separates_claims(node):
    account, _ = node.account()
    assert ctl(node, "account", "hold", account, "on", "--reason", "case 4711",
               env={**os.environ, "SUDO_USER": "maria"}).returncode == 0
    created, _, held = actions(node)[-3:]
    assert (created["action"], created["target"]) == ("account-add", account)
    assert held == {"action": "account-hold", "actor": pwd.getpwuid(os.geteuid()).pw_name,
                    "uid": os.geteuid(), "node": 1, "id": held["id"], "target": account,
                    "arguments": {"account": account, "on": True},
                    "claimed": {"command": "account hold", "sudo_user": "maria",
                                "reason": "case 4711"}}
    with pytest.raises(AdminError, match="held"):
        node.admin("account-erase", account=account, actor="someone else", dry_run=True)
    until(lambda: actions(node)[-1]["action"] == "failure", "the record of the failure")
    attempt, failure = actions(node)[-2:]
    assert (attempt["action"], attempt["actor"]) == ("account-erase", held["actor"])
    assert (failure["id"], failure["error"]) == (attempt["id"], "held")


def test_changes_are_recorded_and_queries_are_not(node, work_dir):
    account, _ = node.account()
    for command, expected in [
        (["invite", "alice", "--home", work_dir],
         {"account-add", "device-add", "account-protect", "token"}),
        (["token", account, "1"], {"token"}),
        (["device", "remove", account, "1"], {"device-remove"}),
        (["account", "erase", account, "--permanent"], {"account-erase"}),
        (["retention", "ttl", "86400"], {"retention-ttl"}),
        (["retention", "consumer-hold", "1d"], {"retention-consumer-hold"}),
        (["auditor", "grant", "x"], {"auditor-grant"}),
        (["auditor", "revoke", "x"], {"auditor-revoke"}),
        (["backup", "--to", work_dir / "backup"], {"backup"}),
        (["reload"], {"reload"}),
        (["doctor"], set()),
        (["auditor", "list"], set()),
    ]:
        before = len(actions(node))
        result = ctl(node, *command)
        assert result.returncode == 0 or not expected, result.stderr
        assert {a["action"] for a in actions(node)[before:]} == expected, command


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


def test_raise_to_the_audit_level_is_recorded(work_dir):
    node = Node(work_dir / "data", ["shards.count=1", "feature.max=5"]).start()
    try:
        node.account()
        with pytest.raises(AdminError, match="feature-level"):
            node.auditor()
        node.stop()
        node = Node(node.data, ["shards.count=1", "feature.auto_raise=no"]).start()
        node.admin("feature-raise", level=6)
        assert [a["action"] for a in until(lambda: actions(node), "the record")] == [
            "feature-raise"]
    finally:
        node.finish()


def test_without_shard_0_only_repair_commands_run():
    with Cluster(shards=1, settings=["gateway.send_timeout_ms=2s"]) as cluster:
        node = cluster.nodes[1]
        account, (device,) = node.account()
        cluster.nodes[2].kill()
        cluster.nodes[3].kill()
        node.admin("reload")
        # With an explicit epoch, issuing a token needs no shard except for its record.
        with pytest.raises(AdminError, match="unavailable: cannot record the action"):
            node.token(account, device, epoch=1)
        node.process.wait_line("event=operator_action_not_recorded action=reload")
