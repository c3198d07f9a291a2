"""Byte rates, storage quotas, limits on non-contacts and group invitations. Servers run with
their default limits unless a test names a setting."""

import asyncio
import contextlib
import os
import socket

import pytest
from websockets.frames import Frame, Opcode

from support.api import wire
from support.api.device import FLAG_ACCEPT, RequestError, new_accounts
from support.api.group import CREATE, Group, publish_devices
from support.api.keyring import b64, rest
from support.api.phones import signed_rest
from support.client.groups import texts
from support.client.users import Users
from support.programs import ctl
from support.server import Cluster, Node
from support.waiting import until

WRITE_BURST, NON_CONTACT_BURST = 4 << 20, 20
BODY = os.urandom(61440)
FLAG_REQUEST = 2
IGNORED_GROUPS_MAX = 256


@pytest.fixture(autouse=True)
def default_limits(monkeypatch):
    for name in [n for n in os.environ if n.startswith(("QUIPU_SENDS_", "QUIPU_QUOTA_"))]:
        monkeypatch.delenv(name)


@pytest.fixture
def start(work_dir):
    nodes = []

    def start_node(*settings):
        nodes.append(Node(work_dir / "data", ["shards.count=2", *settings]).start())
        return nodes[-1]
    yield start_node
    for node in nodes:
        node.finish()


def protected(node, n):
    """Returns the devices of n accounts that distinguish contacts from non-contacts."""
    devices = [device for device, in new_accounts(node, n)]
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
            await device.submit(fields)
            return "ack"
        except RequestError as refused:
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
                 "mid": b64(fields["mid"]), "flags": FLAG_ACCEPT})


def test_flood_of_notes_to_self_gets_its_burst_and_blocks_no_other_sender(start):
    node = start()
    eve, bob = protected(node, 2)
    outcomes = send_all(node, eve, messages(eve, eve.account, 400, BODY), window=8)
    assert WRITE_BURST - len(BODY) <= outcomes.count("ack") * len(BODY)
    assert set(outcomes) <= {"ack", "writes"}
    assert put_message(node, bob, eve)[0] == 200


def test_void_sends_cannot_carry_keys(start):
    node = start()
    eve, bob = protected(node, 2)
    set_contact(node, bob, eve, blocked=True)
    keys = [{"device": n, "kind": 1, "bytes": b64(BODY[:2000])} for n in range(1, 9)]
    void = {"seq": 1, "after": 0, "seen": 0, "class": 0, "mid": b64(os.urandom(16))}
    path = f"/v1/messages/{bob.account:016x}"
    assert rest(node, eve, "PUT", path, void | {"keys": keys})[0] == 400
    assert rest(node, eve, "PUT", path, void)[0] == 200


def test_all_writes_of_an_account_share_one_byte_rate(start):
    node = start("quota.write_rate=1", "quota.write_burst=16KiB")
    eve, bob = protected(node, 2)
    keys, group = publish_devices(node, [eve]), Group()
    assert rest(node, eve, "PUT", "/v1/profile", {"profile": b64(BODY[:16000])})[0] == 204
    responses = [rest(node, eve, "PUT", "/v1/state", {"state": "AAAA"}),
                 rest(node, eve, "PUT", "/v1/settings", {}),
                 rest(node, eve, "DELETE", f"/v1/contacts/{bob.account:016x}"),
                 group.post(node, eve, group.change(eve, keys, CREATE)),
                 put_message(node, eve, bob)]
    assert [(status, body["bucket"]) for status, body in responses] == [(429, "writes")] * 5
    assert send_all(node, eve, messages(eve, bob.account, 1, b"", cls=0)) == ["writes"]
    assert rest(node, eve, "POST", "/v1/sync/ack", {"cursor": 1})[0] == 204


def test_quipu_retries_sends_that_exceed_the_byte_rate(start, work_dir):
    node = start("quota.write_rate=256KiB", "quota.write_burst=128KiB")
    users = Users(node, work_dir / "users")
    texts = [f"{n} " + "x" * 15000 for n in range(NON_CONTACT_BURST)]
    users.run("alice", "send", "bob", stdin="\n".join(texts) + "\n")
    assert [m["text"] for m in users.json("bob", "--sync", "follow") if "text" in m] == texts


def test_the_storage_quota_survives_a_restart(start):
    node = start("quota.storage=256KiB")
    eve, bob = protected(node, 2)
    sends = messages(eve, eve.account, 6, BODY)
    assert send_all(node, eve, sends) == ["ack"] * 5 + ["storage-quota"]
    node.kill()
    node.start()
    assert send_all(node, eve, sends[-2:]) == ["ack", "storage-quota"]
    assert put_message(node, bob, eve)[0] == 200


def test_copies_of_a_group_message_count_against_the_byte_rate(start):
    node = start("quota.write_rate=1", "quota.write_burst=256KiB")
    eve, *members = protected(node, 5)
    group = Group()
    group.apply(node, eve, publish_devices(node, [eve]), CREATE, members)
    assert send_all(node, eve, messages(eve, group.id, 2, BODY, gepoch=1)) == ["ack", "writes"]


def test_the_non_contact_limit_holds_across_gateways_and_restarts():
    with Cluster(shards=2) as cluster:
        eve, bob = protected(cluster.any(), 2)
        outcomes = []
        for node in cluster.running():
            outcomes += send_all(node, eve, messages(eve, bob.account, 30))
        assert outcomes.count("ack") == NON_CONTACT_BURST
        cluster.nodes[1].stop()
        cluster.nodes[1].start()
        assert send_all(cluster.nodes[1], eve, messages(eve, bob.account, 1)) == ["non-contact"]


@pytest.mark.parametrize("blocked", [False, True])
def test_pipelining_does_not_exceed_the_non_contact_limit(start, blocked):
    node = start()
    eve, bob = protected(node, 2)
    if blocked:
        set_contact(node, bob, eve, blocked=True)
    first = messages(eve, bob.account, NON_CONTACT_BURST - 1)
    assert set(send_all(node, eve, first)) == {"ack"}
    outcomes = send_all(node, eve, messages(eve, bob.account, 32), window=32)
    assert outcomes == ["ack"] + ["non-contact"] * 31
    assert set(send_all(node, eve, first)) == {"ack"}, "retries are still acknowledged"
    status, problem = put_message(node, eve, bob)
    assert (status, problem["bucket"]) == (429, "non-contact")


def test_a_reply_replaces_the_non_contact_limit_with_the_contact_limit(start):
    node = start("sends.non_contact_burst=1", "sends.burst=3", "sends.refill=1h")
    ann, bob = protected(node, 2)
    assert send_all(node, ann, messages(ann, bob.account, 2)) == ["ack", "non-contact"]
    assert put_message(node, bob, ann)[0] == 200
    until(lambda: rest(node, bob, "GET", "/v1/contacts")[1]["contacts"], "the new contact")
    assert send_all(node, ann, messages(ann, bob.account, 4)) == ["ack"] * 3 + ["sends"]


def inbox(node, device, cls=1):
    page = rest(node, device, "GET", "/v1/sync?cursor=0&limit=500")[1]
    return [item for item in page["items"] if item["class"] == cls]


def send_to_groups(node, sender, groups, n):
    """Sends n messages to each group and waits for the fan-out. With one shard, the sender's
    own copy is appended by the same command as the copies of the other members."""
    expected = len(inbox(node, sender)) + n * len(groups)
    sends = [m for group in groups for m in messages(sender, group.id, n, gepoch=1)]
    assert set(send_all(node, sender, sends, window=16)) == {"ack"}
    until(lambda: len(inbox(node, sender)) == expected, "the fan-out")


def create_groups(node, owner, member, n):
    keys, groups = publish_devices(node, [owner]), [Group() for _ in range(n)]
    for group in groups:
        group.apply(node, owner, keys, CREATE, [member])
    return groups


@pytest.mark.parametrize("blocked, delivered", [(False, NON_CONTACT_BURST), (True, 0)])
def test_groups_of_a_non_contact_cannot_fill_a_mailbox(start, blocked, delivered):
    node = start("shards.count=1")
    eve, victim = protected(node, 2)
    groups = create_groups(node, eve, victim, 10)
    if blocked:
        set_contact(node, victim, eve, blocked=True)
    send_to_groups(node, eve, groups, 30)
    assert len(inbox(node, victim)) == delivered


def test_an_invitation_can_be_accepted_or_declined(start):
    node = start("shards.count=1")
    eve, bob = protected(node, 2)
    groups = create_groups(node, eve, bob, 2)
    wanted, unwanted = (f"{group.id:016x}" for group in groups)
    send_to_groups(node, eve, groups, 1)
    assert [m["flags"] for m in inbox(node, bob)] == [FLAG_REQUEST] * 2
    assert rest(node, bob, "GET", "/v1/invitations")[1]["invitations"] == [
        {"group": group, "inviter": f"{eve.account:016x}"} for group in (wanted, unwanted)]
    assert rest(node, bob, "PUT", f"/v1/invitations/{wanted}")[0] == 200
    assert rest(node, bob, "DELETE", f"/v1/invitations/{unwanted}")[0] == 204
    assert rest(node, bob, "PUT", f"/v1/invitations/{unwanted}")[0] == 404
    assert rest(node, bob, "GET", "/v1/invitations")[1]["invitations"] == []
    send_to_groups(node, eve, groups, 30)
    assert [(m["group"], m["flags"]) for m in inbox(node, bob)[2:]] == [(wanted, 0)] * 30


def test_invited_accounts_are_non_contacts_until_they_are_introduced(start, work_dir):
    node = start("sends.non_contact_burst=1")
    users = Users(node, work_dir / "users", introduce=False)
    users.run("alice", "send", "bob", "hello")
    assert "the recipient replies" in users.run("alice", "send", "bob", "hello?", want=1).stderr
    ctl(node, "--home", users.home, "introduce", "alice", "bob")
    users.run("alice", "send", "bob", stdin="one\ntwo\nthree\n")


def test_quipu_accepts_and_declines_invitations(start, work_dir):
    users = Users(start("shards.count=1"), work_dir / "users", introduce=False)
    for name in ("hiking", "spam"):
        users.run("alice", "group", "create", name, "bob")
    users.run("alice", "send", "hiking", "welcome")
    until(lambda: "welcome" in users.run("bob", "--sync", "follow").stdout, "the text")
    assert [i["name"] for i in users.json("bob", "group", "invitations")] == ["hiking", "spam"]
    users.run("bob", "group", "accept", "hiking")
    users.run("bob", "group", "decline", "spam")
    assert users.json("bob", "group", "invitations") == []
    (spam,) = users.json("bob", "group", "members", "spam")
    assert [member["name"] for member in spam["members"]] == ["alice"]
    assert [group["name"] for group in users.json("bob", "group", "list")] == ["hiking"]


def test_an_invitee_that_missed_messages_reads_every_member_after_accepting(start, work_dir):
    node, members = start("shards.count=1"), ("alice", "carol")
    users = Users(node, work_dir / "users", names=members)
    Users(node, users.home, names=("bob",))
    users.add_name("alice", "bob")
    group = users.json("alice", "group", "create", "club", "bob")[-1]["id"]
    users.run("alice", "send", group, stdin="early\n" * (NON_CONTACT_BURST + 5))
    users.run("alice", "group", "add", group, "carol")
    users.run("carol", "send", group, "missed")
    until(lambda: ("carol", "missed") in texts(users, "alice", group), "the fan-out")
    users.run("bob", "group", "accept", group)
    for name in members:
        users.run(name, "send", group, name)
    until(lambda: {body for _, body in texts(users, "bob", group)} == {"early", *members},
          "a new message from every member")


def test_an_account_leaves_a_group_that_its_shard_cannot_record(start):
    node = start("shards.count=1", "sends.non_contact_burst=1")
    bob, last, *inviters = protected(node, 2 + 8)   # one inviter would hit a rate limit
    for inviter in inviters:    # the first group of each is pending, and the rest are ignored
        recorded = create_groups(node, inviter, bob, 1 + IGNORED_GROUPS_MAX // len(inviters))
    _, excess = create_groups(node, last, bob, 2)
    until(lambda: rest(node, bob, "GET", excess.path)[0] == 404, "the removal")
    for group in recorded[0], recorded[-1]:
        assert rest(node, bob, "GET", group.path)[0] == 200


def test_writing_accepts_the_recipient_as_soon_as_the_account_is_protected(start):
    node = start("shards.count=1")
    [ann], [bob], [carol] = new_accounts(node, 3)
    assert send_all(node, ann, messages(ann, carol.account, 2, flags=FLAG_ACCEPT)) == ["ack"] * 2
    node.admin("account-protect", account=f"{ann.account:016x}", device=ann.number)
    for other in bob, carol:
        sends = messages(ann, other.account, 2, flags=FLAG_ACCEPT)
        assert send_all(node, ann, sends) == ["ack"] * 2
        assert send_all(node, other, messages(other, ann.account, 1)) == ["ack"]
    assert not any(m["flags"] & FLAG_REQUEST for m in inbox(node, ann))


def put_list(node, device, signed_list):
    return rest(node, device, "PUT", "/v1/devices/list", {"list": b64(signed_list)})


def test_device_lists_are_limited_by_the_groups_that_they_notify(start):
    node = start("shards.count=1")
    [[eve]] = new_accounts(node, 1)
    keys = publish_devices(node, [eve])
    for _ in range(55):
        Group().apply(node, eve, keys, CREATE)
    for accepted in range(18):
        status, problem = put_list(node, eve, keys.list())
        if status != 200:
            break
    assert problem.get("bucket") == "group-statements" and accepted >= 6


def test_a_removed_device_cannot_drain_the_limits_of_its_account(start):
    node = start("quota.write_rate=1", "quota.write_burst=64KiB")
    [owner, stolen], = new_accounts(node, 1, 2)
    keys = publish_devices(node, [owner, stolen])
    assert 429 in [put_list(node, stolen, keys.last)[0] for _ in range(21)]
    assert signed_rest(node, owner, keys, "DELETE", f"/v1/devices/{stolen.number}")[0] == 204
    assert put_list(node, stolen, keys.last)[0] == 403
    # A malformed request reaches no shard, so it shows when the gateway knows of the removal.
    until(lambda: rest(node, stolen, "PUT", "/v1/profile", {})[0] == 403,
          "the removal at the gateway")
    for _ in range(40):
        assert rest(node, stolen, "PUT", "/v1/profile", {"profile": b64(BODY[:2000])})[0] == 403
    del keys.devices[stolen.number]
    assert put_list(node, owner, keys.list())[0] == 200


def test_open_requests_cannot_block_the_revocation_of_their_token(start):
    node = start()
    [owner], = new_accounts(node, 1)
    keys = publish_devices(node, [owner])
    with contextlib.ExitStack() as stack:
        def hold_one_more():
            stack.enter_context(socket.create_connection((node.host, node.port))).sendall(
                f"PUT /v1/settings HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {owner.token}\r\n"
                "Content-Type: application/json\r\nContent-Length: 2\r\n\r\n".encode())
            return rest(node, owner, "GET", "/v1/account")[0] == 429
        assert any(hold_one_more() for _ in range(200))
        assert signed_rest(node, owner, keys, "DELETE", "/v1/tokens")[0] == 204


def test_only_a_revoking_device_list_is_accepted_over_the_quota(start):
    node = start("quota.storage=32KiB")
    [eve, second], = new_accounts(node, 1, 2)
    keys = publish_devices(node, [eve, second])
    for _ in range(10):
        before = keys.epoch, keys.last
        status, problem = put_list(node, eve, keys.list())
        if status != 200:
            break
    assert problem["type"] == "/problems/storage-quota"
    keys.epoch, keys.last = before
    del keys.devices[second.number]
    assert put_list(node, eve, keys.list())[0] == 200


def test_group_copies_are_charged_when_the_sender_disconnects(start):
    node = start("quota.write_rate=1", "quota.write_burst=256KiB")
    eve, *members = protected(node, 11)
    group = Group()
    group.apply(node, eve, publish_devices(node, [eve]), CREATE, members)

    async def send_and_close():
        await members[0].connect(node.address)
        await eve.connect(node.address, recv=False)
        send = wire.encode("send", {"id": 2, **eve.compose(group.id, BODY[:30000], gepoch=1)},
                           wire.CBOR)
        eve.stream.socket.transport.write(Frame(Opcode.BINARY, send).serialize(mask=True) +
                                          Frame(Opcode.CLOSE, b"").serialize(mask=True))
        await members[0].until(lambda: BODY[:30000] in members[0].bodies())
        await members[0].close()
        await eve.abort()
    asyncio.run(send_and_close())
    assert put_message(node, eve, members[0])[1]["bucket"] == "writes"


def test_quipu_contacts_add_accepts_but_does_not_unblock(start, work_dir):
    users = Users(start("sends.non_contact_burst=1"), work_dir / "users", introduce=False)
    alice = users.json("alice", "whoami")[0]["account"]
    users.run("bob", "contacts", "add", "alice", alice)
    users.run("alice", "send", "bob", stdin="one\ntwo\nthree\n")
    users.run("bob", "block", "alice")
    users.run("bob", "contacts", "add", "alice", alice)
    assert [entry["account"] for entry in users.json("bob", "block")] == [alice]
