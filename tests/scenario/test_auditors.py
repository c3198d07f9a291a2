"""Tests auditor credentials and the records of operators' actions (docs/operations/auditing.md)."""

import subprocess
import time

import pytest

from lib.server import AdminError
from lib.testenv import BUILD, WAIT_S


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
