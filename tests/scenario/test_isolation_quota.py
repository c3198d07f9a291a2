"""Byte rates, storage quotas, limits on non-contacts and group invitations. Servers run with
their default limits unless a test names a setting."""

import asyncio
import os
import time

import pytest

from lib.device import Device, Refused, people
from lib.group import CREATE, Group, listed
from lib.keyring import rest, text
from lib.server import Cluster, Node
from lib.waiting import until
from test_quipu import People, ctl

WRITE_RATE, WRITE_BURST, NON_CONTACT_BURST = 512 << 10, 4 << 20, 20
BODY = os.urandom(61440)
FLAG_REQUEST = 2


@pytest.fixture(autouse=True)
def default_limits(monkeypatch):
    for name in [n for n in os.environ if n.startswith(("QUIPU_SENDS_", "QUIPU_QUOTA_"))]:
        monkeypatch.delenv(name)


@pytest.fixture
def start(folder):
    nodes = []

    def start_node(*settings):
        nodes.append(Node(folder / "data", ["shards.count=2", *settings]).start())
        return nodes[-1]
    yield start_node
    for node in nodes:
        node.finish()


def protected(node, n):
    """Returns the devices of n accounts that distinguish contacts from non-contacts."""
    devices = [device for device, in people(node, n)]
    for device in devices:
        assert rest(node, device, "PUT", "/v1/settings", {})[0] == 204
    return devices


def set_contact(node, owner, other, **flags):
    assert rest(node, owner, "PUT", f"/v1/contacts/{other.account:016x}", flags)[0] == 204


def messages(device, to, n, body=b"hello", **fields):
    return [device.compose(to, body, after=0, **fields) for _ in range(n)]


def send_all(node, device, sends, window=1):
    """Pipelines `window` sends at a time. Returns "ack", or the limit or problem, of each."""
    async def outcome(fields):
        try:
            await device.repeat(fields)
            return "ack"
        except Refused as refused:
            return refused.problem.get("bucket", refused.name)

    async def run():
        await device.connect(node.address, recv=False)
        outcomes = []
        for at in range(0, len(sends), window):
            outcomes += await asyncio.gather(*map(outcome, sends[at:at + window]))
        await device.close()
        return outcomes
    return asyncio.run(run())


def put_message(node, device, to):
    fields = device.compose(to.account, b"")
    return rest(node, device, "PUT", f"/v1/messages/{to.account:016x}",
                {"seq": fields["seq"], "after": 0, "seen": 0, "class": 1, "body": "aGk",
                 "mid": text(fields["mid"])})


def test_notes_to_self_obey_the_byte_rate(start):
    node = start()
    eve, bob = protected(node, 2)
    began = time.monotonic()
    outcomes = send_all(node, eve, messages(eve, eve.account, 400, BODY), window=8)
    allowed = WRITE_BURST + WRITE_RATE * (time.monotonic() - began) + len(BODY)
    assert WRITE_BURST - len(BODY) <= outcomes.count("ack") * len(BODY) <= allowed
    assert set(outcomes) <= {"ack", "writes"}
    assert put_message(node, bob, eve)[0] == 200


def test_voids_cannot_carry_keys(start):
    node = start()
    eve, bob = protected(node, 2)
    set_contact(node, bob, eve, blocked=True)
    keys = [{"device": n, "kind": 1, "bytes": text(BODY[:2000])} for n in range(1, 9)]
    void = {"seq": 1, "after": 0, "seen": 0, "class": 0, "mid": text(os.urandom(16))}
    path = f"/v1/messages/{bob.account:016x}"
    assert rest(node, eve, "PUT", path, void | {"keys": keys})[0] == 400
    assert rest(node, eve, "PUT", path, void)[0] == 200


def test_all_writes_of_an_account_share_one_byte_rate(start):
    node = start("quota.write_rate=1", "quota.write_burst=16KiB")
    eve, bob = protected(node, 2)
    keys, group = listed(node, [eve]), Group()
    assert rest(node, eve, "PUT", "/v1/profile", {"profile": text(BODY[:16000])})[0] == 204
    responses = [rest(node, eve, "PUT", "/v1/state", {"state": "AAAA"}),
                 rest(node, eve, "PUT", "/v1/settings", {}),
                 rest(node, eve, "DELETE", f"/v1/contacts/{bob.account:016x}"),
                 group.post(node, eve, group.change(eve, keys, CREATE)),
                 put_message(node, eve, bob)]
    assert [(status, body["bucket"]) for status, body in responses] == [(429, "writes")] * 5
    assert send_all(node, eve, messages(eve, bob.account, 1, b"", cls=0)) == ["writes"]
    assert rest(node, eve, "POST", "/v1/sync/ack", {"cursor": 1})[0] == 204


def test_quipu_retries_sends_that_exceed_the_byte_rate(start, folder):
    node = start("quota.write_rate=256KiB", "quota.write_burst=128KiB")
    two = People(node, folder / "people")
    texts = [f"{n} " + "x" * 15000 for n in range(NON_CONTACT_BURST)]
    two.run("alice", "send", "bob", stdin="\n".join(texts) + "\n")
    assert [m["text"] for m in two.json("bob", "--sync", "follow") if "text" in m] == texts
