"""Attacks the peer port with stolen worker certificates (docs/operations/roles.md)."""

import contextlib
import hashlib
import json
import os
import select
import socket
import ssl
import struct

import pytest

from support import certs
from support.api import tus
from support.api.device import new_accounts
from support.api.http_client import call
from support.api.traffic import chat
from support.node_state import actions
from support.presets import log_nodes
from support.programs import CTL, run
from support.server import QUIPUD, Node
from support.testenv import ROOT, WAIT_S
from support.waiting import until

MSG_RAFT, MSG_PROPOSE, MSG_QUERY, MSG_RESULT, MSG_FEATURES, MSG_TRACED = 1, 16, 17, 18, 60, 76
MSG_SUB, MSG_END, MSG_PROXY_REQUEST = 19, 24, 29
CMD_OPERATION, CMD_SEND, ERR_PERM = 31, 4, -1986
OPERATIONS = json.loads((ROOT / "tests/golden/format/operations.json").read_text())

# Adding to one of these sets is a security decision.
COMMON_MESSAGES = {"PROPOSE": MSG_PROPOSE, "QUERY": MSG_QUERY, "SLOT_TABLE_REQUEST": 46,
                   "NODE_TABLE_REQUEST": 73, "TRACED": MSG_TRACED, "TIME_REQUEST": 90,
                   "WORKER_LOAD": 119, "WORKER_INFO": 120, "ADDRESS_REQUEST": 85,
                   "PROXY_REQUEST": MSG_PROXY_REQUEST, "REPLICA_QUERY": 30}
ROLE_MESSAGES = {
    "gateway": {"SUB": 19, "CREDIT": 20, "UNSUB": 21, "DATAGRAM": 80, "SUB_FLAGS": 82},
    "push": {"PUSH_PROVIDERS": 121, "PUSH_RESULT": 123},
    "media": {}}
MEDIA_OPERATIONS = {"account_get", "media_create", "media_finish", "media_drop", "media_get",
                    "media_get_states"}
OPERATOR_ACTIONS = {"account_add", "device_add", "account_hold", "auditor_grant", "auditor_revoke",
                    "auditor_record_action", "consumer_delete", "consumer_skip", "push_requeue",
                    "push_get_dead_letters", "audit_store_checkpoint", "chat_copy", "media_list"}


@pytest.fixture(scope="module")
def cluster():
    with log_nodes() as instance:
        instance.wait_balanced()
        yield instance


class PeerConnection:
    """A TLS connection to the peer port of a node that has sent a hello."""

    def __init__(self, cluster, certificate, sender=0, node=3):
        context = ssl.create_default_context(cafile=cluster.dir / "ca.crt")
        context.load_cert_chain(*(cluster.dir / f"{certificate}.{x}" for x in ("crt", "key")))
        host, port = cluster.peer_address(node).split(":")
        self.socket = context.wrap_socket(socket.create_connection((host, port), WAIT_S),
                                          server_hostname=f"node-{node}.quipu.quipu")
        self.file = self.socket.makefile("rb")
        cluster_id = hashlib.sha256(b"quipu cluster\0quipu").digest()[:16]
        self.send(b"QPLK" + struct.pack("<HH16sQQQ16sQIQ", 1, 0 if sender else 2, cluster_id,
                                        sender, node, 1, b"", 0, 0, 0))
        self.response = self.receive()

    def send(self, message):
        self.socket.sendall(struct.pack("<I", len(message)) + message)

    def receive(self):
        return self.file.read(struct.unpack("<I", self.file.read(4))[0])

    def may_send(self, request, envelope=b""):
        """Returns whether the node accepts a request for shard 0 as a command or as a query."""
        denied = []
        for kind, fields in (MSG_PROPOSE, b"\xff" * 8 + b"\0"), (MSG_QUERY, b""):
            self.send(envelope + struct.pack("<BQI", kind, 4711, 0) + fields + request)
            while (message := self.receive())[:9] != struct.pack("<BQ", MSG_RESULT, 4711):
                pass
            denied.append(struct.unpack_from("<i", message, 9)[0] == ERR_PERM)
        return not all(denied)

    def is_closed(self):
        try:
            self.may_send(b"\0")
            return False
        except (ConnectionError, ssl.SSLError, struct.error):
            return True

    def __enter__(self):
        return self

    def __exit__(self, *exc):
        self.file.close()
        self.socket.close()


def stolen(cluster, roles):
    return PeerConnection(cluster, cluster.worker_certificate(roles))


def permitted_operations(cluster, roles, envelope=b""):
    with stolen(cluster, roles) as peer:
        return {name for name, sample in OPERATIONS.items()
                if peer.may_send(bytes.fromhex(sample["request"]), envelope)}


def is_refused(cluster, certificate, node):
    with PeerConnection(cluster, certificate, node=node) as peer:
        return peer.response.startswith(b"QPNO") and b"is revoked" in peer.response


@pytest.mark.parametrize("name, sender", [
    ("worker-a.push.quipu.quipu", 1), ("node-1.quipu.quipu", 0), ("admin-a.quipu.quipu", 0),
    ("worker-a.push.other.quipu", 0), ("worker-a.push.b.quipu.quipu", 0),
    ("worker-.push.quipu.quipu", 0), ("worker-gateway.quipu.quipu", 0),
    ("worker-a.log.quipu.quipu", 0), ("worker-a.push-gateway.quipu.quipu", 0),
    ("chat.example.org", 0)])
def test_a_certificate_is_accepted_only_for_its_own_kind_of_peer(cluster, name, sender):
    certs.leaf(cluster.dir, "other", name)
    with PeerConnection(cluster, "other", sender) as peer:
        assert peer.response.startswith(b"QPNO") and name.encode() in peer.response


def test_idle_connections_to_the_peer_port_displace_only_each_other(cluster):
    address = tuple(cluster.peer_address(3).split(":"))
    with contextlib.ExitStack() as stack:
        slow, *idle = (stack.enter_context(socket.create_connection(address, WAIT_S, (source, 0)))
                       for source in ["127.0.0.2"] + ["127.0.0.1"] * 200)
        with stolen(cluster, "gateway") as peer:
            assert peer.response.startswith(b"QPLK")
        assert select.select([slow, idle[0]], [], [], 0)[0] == [idle[0]]


@pytest.mark.parametrize("role", ROLE_MESSAGES)
@pytest.mark.parametrize("envelope", [b"", bytes([MSG_TRACED]) + b"\1" * 24],
                         ids=["bare", "traced"])
def test_a_worker_can_send_only_the_messages_of_its_role(cluster, role, envelope):
    node = cluster.nodes[3]
    before, start = node.admin("feature"), len(node.process.log)
    with stolen(cluster, role) as peer:
        peer.send(envelope + struct.pack("<BIIII", MSG_FEATURES, 1, 99, 99, 9))
        for kind in range(256):
            for body in (b"", bytes(64), b"\xff" * 64):
                peer.send(envelope + bytes([kind]) + body)
        assert not peer.is_closed()
    # Type 255 also occurs earlier, inside a traced message.
    until(lambda: node.process.log[start:].partition("type=254 ")[2].count("type=255 ") == 3,
          "the last messages to be logged")
    log = node.process.log[start:]
    assert {kind for kind in range(256) if f'type={kind} reason="not allowed' not in log} == \
        {*COMMON_MESSAGES.values(), *ROLE_MESSAGES[role].values()}
    after = node.admin("feature")
    assert (after["level"], after["epoch"]) == (before["level"], before["epoch"])


@pytest.mark.parametrize("role", ROLE_MESSAGES)
def test_only_a_gateway_sends_messages_and_no_worker_sends_system_requests(cluster, role):
    with stolen(cluster, role) as peer:
        types = {t for t in range(256) if t != CMD_OPERATION and peer.may_send(bytes([t, 1]))}
    assert types == ({CMD_SEND} if role == "gateway" else set())


@pytest.mark.parametrize("role", ROLE_MESSAGES)
def test_a_proxy_gives_a_worker_no_further_rights(cluster, role):
    to_leader = struct.pack("<BH", MSG_PROXY_REQUEST, 1)
    assert permitted_operations(cluster, role, to_leader) == permitted_operations(cluster, role)
    with stolen(cluster, role) as peer:
        peer.send(to_leader + struct.pack("<BQ", MSG_SUB, 4711))
        while (message := peer.receive())[:9] != struct.pack("<BQ", MSG_END, 4711):
            pass
        assert (struct.unpack_from("<i", message, 9)[0] == ERR_PERM) == (role != "gateway")


def test_a_push_worker_can_run_no_operation(cluster):
    assert permitted_operations(cluster, "push") == set()


def test_a_media_worker_can_run_only_media_operations(cluster):
    assert permitted_operations(cluster, "media") == MEDIA_OPERATIONS


def test_a_gateway_cannot_act_as_an_operator_or_a_media_worker(cluster):
    permitted = permitted_operations(cluster, "gateway")
    assert "inbox_read" in permitted and OPERATOR_ACTIONS < set(OPERATIONS) - permitted
    assert permitted & MEDIA_OPERATIONS == {"account_get"}
    assert permitted_operations(cluster, "gateway,media") == permitted | MEDIA_OPERATIONS


def test_the_keys_of_a_media_worker_serve_uploads_but_cannot_sign_tokens(cluster, tmp_path):
    full, restricted = cluster.dir / "token.key", tmp_path / "token.key"
    run([CTL, "token-keys", "export", full, restricted])
    assert json.loads(full.read_text())["keys"][0]["d"] not in restricted.read_text()
    first = cluster.worker("media", [f"tokens.key={restricted}"]).start()
    second = cluster.worker("gateway,media").start()
    (alice,), = new_accounts(second, 1)
    upload = tus.Upload(first.address, alice.token, os.urandom(2000))
    assert upload.create().status == 201 and upload.patch(0, 700).status == 204
    upload.address = second.address
    assert upload.patch(700).status == 204 and upload.get().content == upload.data

    gateway = cluster.worker("gateway", [f"tokens.key={restricted}"])
    assert "not a private Ed25519 JWK" in run([QUIPUD, *gateway.args], want=1).stderr
    swapped = run([CTL, "token-keys", "export", full, full], want=1)
    assert "it has private token keys" in swapped.stderr
    while cluster.workers:
        cluster.workers.pop().finish()


def test_a_revoked_gateway_is_refused_by_every_node_even_after_restarts():
    with log_nodes() as cluster:
        honest = cluster.worker("gateway").start()
        name = cluster.worker_certificate("gateway", "stolen")
        cluster.nodes[3].stop()
        with PeerConnection(cluster, name, node=1) as first, \
                PeerConnection(cluster, name, node=2) as second:
            assert not first.is_closed() and not second.is_closed()
            cluster.nodes[1].admin("cert-revoke", name=name)
            until(lambda: first.is_closed() and second.is_closed(), "the connections to close")
        assert is_refused(cluster, name, 1) and is_refused(cluster, name, 2)
        chat(honest, honest)
        assert [w["certificate"] for w in cluster.nodes[1].admin("workers")["workers"]] == \
            [cluster.worker_certificate("gateway")]
        assert any(a["action"] == "cert-revoke" and name in json.dumps(a)
                   for a in actions(cluster.nodes[1]))

        cluster.nodes[3].start()
        until(lambda: is_refused(cluster, name, 3), "the node that was down to refuse it")
        for node in cluster.nodes.values():
            node.stop()
        cluster.nodes[3].start(wait=False)
        assert is_refused(cluster, name, 3)  # without any peer to ask


def test_revocation_reports_a_mistyped_name_and_the_gateway_reports_the_cause():
    with log_nodes() as cluster:
        gateway, name = cluster.worker("gateway").start(), cluster.worker_certificate("gateway")
        revoke = [CTL, "--data", cluster.nodes[1].data, "cert", "revoke"]
        assert "no worker with this" in run([*revoke, name.replace("-", "-x", 1)]).stderr
        (reminder,) = run([*revoke, name]).stderr.splitlines()
        assert "token.key" in reminder
        until(lambda: f"{name} is revoked" in str(call(gateway.address, "GET", "/readyz").content),
              "the cause in /readyz")
        assert call(gateway.address, "GET", "/readyz")["type"] == "/problems/worker-refused"


def test_a_restore_keeps_revocations(tmp_path):
    name = "admin-leaver.quipu.quipu"
    old, new = Node(tmp_path / "old"), Node(tmp_path / "new")
    try:
        old.start()
        until(lambda: old.admin("node-list")["nodes"], "the node table")
        old.admin("cert-revoke", name=name)
        run([CTL, "--data", old.data, "backup", "--to", tmp_path / "backup"])
        run([CTL, "restore", "--from", tmp_path / "backup", "--data", new.data])
        new.start()
        until(lambda: [c["name"] for c in new.admin("cert-revoked")["revoked"]] == [name],
              "the revocation")
    finally:
        old.finish()
        new.finish()
