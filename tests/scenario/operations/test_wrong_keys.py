"""Tests a server whose log.key or number.key is not the one that its cluster has used. The operator
must get an error, and users must not get a security alert."""

import json
import os
import re

import pytest

from support.api.http_client import call
from support.api.keyring import b64
from support.client.users import Users, security_alerts
from support.programs import ctl, quipuctl
from support.server import Cluster, Node

NUMBER = "+46701234567"


@pytest.fixture
def node(work_dir):
    started = Node(work_dir / "data", ["registration.provider=log"]).start()
    yield started
    started.finish()


def wrong_key_findings(node):
    report = json.loads(quipuctl("--data", node.data, "--json", "doctor").stdout)
    return [f["detail"] for f in report["findings"] if f["id"] == "wrong-key"]


def assert_refuses(node, file):
    for request in [("GET", "/v1/transparency/head"),
                    ("POST", "/v1/verification", {"number": NUMBER}), ("GET", "/readyz")]:
        response = call(node.address, *request)
        assert (response.status, response["type"]) == (503, "/problems/wrong-key"), request
        assert file in response["detail"]


@pytest.mark.parametrize("file", ["log.key", "number.key"])
def test_missing_key_alerts_no_user_and_can_be_restored(node, work_dir, file):
    users = Users(node, work_dir / "users", ("bob",))
    users.register("alice", NUMBER)
    users.run("bob", "find", NUMBER)
    node.args += ["--listen", node.address]
    node.stop()
    (node.data / file).rename(work_dir / file)
    node.start().process.wait_line(f"level=error event=wrong_key file={file}")
    assert_refuses(node, file)
    assert [file in detail for detail in wrong_key_findings(node)] == [True]
    for command in ["find", NUMBER], ["monitor"]:
        result = users.run("bob", "--timeout", "3", *command, want=1)
        assert not security_alerts(result), result.stderr
    sender = users.start("bob", "--json", "send", users.account("alice"), "hello")
    sender.wait_event(event="waiting")
    sender.kill()

    node.stop()
    (work_dir / file).replace(node.data / file)
    node.start()
    assert users.json("bob", "find", NUMBER)[0]["account"] == users.account("alice")
    assert not security_alerts(users.run("bob", "flush"))
    assert not security_alerts(users.run("alice", "--sync", "-q", "follow"))
    assert [text for _, text in users.texts("alice")] == ["hello"]
    assert not wrong_key_findings(node)


def test_only_the_accepted_key_is_used(work_dir):
    with Cluster(3, ["registration.provider=log", f"registration.key={work_dir}/number.key",
                     "registration.allow_insecure_log=yes"], shards=2) as cluster:
        one, _, three = cluster.nodes.values()
        old = call(one.address, "GET", "/v1/transparency/head")["key"]
        (work_dir / "other.key").touch(0o600)
        (work_dir / "other.key").write_text(b64(os.urandom(32)))
        three.stop()
        three.args += ["--set", f"transparency.key={work_dir}/other.key"]
        three.start()
        assert_refuses(three, "log.key")
        assert call(one.address, "GET", "/v1/transparency/head")["key"] == old

        accept = "key", "accept", "log.key", re.search(r"\w{16}", wrong_key_findings(three)[0])[0]
        assert "security alert" in ctl(three, *accept, want=2).stderr
        assert_refuses(three, "log.key")
        ctl(three, *accept, "--alert-users")
        assert call(three.address, "GET", "/v1/transparency/head")["key"] != old
        one.process.wait_line("event=wrong_key file=log.key")
        assert_refuses(one, "log.key")
