"""Tests group chats on the server: signed changes over REST, roles, invite links, and fan-out
to every member, including while the leader of the group's shard is killed."""

import asyncio
import copy

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from support.api.device import Closed, Device, RequestError, new_accounts
from support.api.group import (ADD, ADMIN, CREATE, JOIN, LEAVE, LINK, MEMBER, ONLY_ADMINS_ADD,
                               ONLY_ADMINS_NAME, ONLY_ADMINS_SEND, REKEY, REMOVE, ROLE, RULES,
                               TIMER, TITLE, Group, group_records, publish_devices, wait_records)
from support.api.keyring import Keyring, b64, problem_name, pubkey, rest, unb64
from support.api.phones import signed_rest
from support.waiting import run, until


def test_blocked_account_cannot_add_the_blocker(node):
    [alice], [bob], [carol] = new_accounts(node, 3)
    keys = publish_devices(node, [alice])
    group = Group()
    contact_path = f"/v1/contacts/{alice.account:016x}"
    assert rest(node, bob, "PUT", contact_path, {"blocked": True})[0] == 204
    for action, targets in (CREATE, [bob, carol]), (CREATE, [carol]), (ADD, [bob]):
        change = group.change(alice, keys, action, targets)
        status, response = group.post(node, alice, change)
        if bob in targets:
            assert (status, problem_name(response)) == (404, "unknown-recipient")
            assert response["account"] == f"{bob.account:016x}"
        else:
            assert status == 201, response
            group.gepoch, group.last = 1, change
    # An account that does not exist gets the same error.
    absent = group.change(alice, keys, ADD, [Device(0xabcdef, 1, None)])
    assert problem_name(group.post(node, alice, absent)[1]) == "unknown-recipient"
    assert rest(node, bob, "DELETE", contact_path)[0] == 204
    group.apply(node, alice, keys, ADD, [bob])


def test_rekeys_do_not_use_up_the_limit_on_changes(node):
    [[alice]] = new_accounts(node, 1)
    keys = publish_devices(node, [alice])
    group = Group()
    group.apply(node, alice, keys, CREATE)
    for i in range(100):
        group.apply(node, alice, keys, REKEY, data=bytes([i + 1]) * 32)
    group.apply(node, alice, keys, TIMER, number=60)


def test_members_see_one_order_and_non_members_see_nothing(node):
    [alice, tablet], [bob], [carol], [dave] = (new_accounts(node, 1, devices=2) +
                                               new_accounts(node, 3))
    keys = publish_devices(node, [alice, tablet])
    group = Group()
    group.apply(node, alice, keys, CREATE, [bob, carol])
    status, response = rest(node, bob, "GET", group.path)
    assert status == 200 and response["gepoch"] == 1
    assert {m["account"]: m["role"] for m in response["members"]} == {
        f"{alice.account:016x}": "admin", f"{bob.account:016x}": "member",
        f"{carol.account:016x}": "member"}
    # For a non-member, the group is indistinguishable from one that does not exist.
    absent = rest(node, dave, "GET", "/v1/groups/8000000000000001")
    hidden = rest(node, dave, "GET", group.path)
    del absent[1]["instance"], hidden[1]["instance"]
    assert hidden == absent and hidden[0] == 404
    # A device that has yet to notice a restore recognizes it by the epoch, and tries again.
    assert rest(node, dave, "GET", f"{group.path}/changes?from=1")[1]["cluster_epoch"] == 1

    async def scenario():
        everyone = [alice, tablet, bob, carol, dave]
        for device in everyone:
            await device.connect(node.address)
        ack = await alice.send(group.id, b"hello", gepoch=1)
        assert "n" not in ack
        await bob.send(group.id, b"hi", gepoch=1)
        for device in everyone[:4]:
            await wait_records(device, group, 3)
        with pytest.raises(RequestError) as rejected:
            await dave.send(group.id, b"me too", gepoch=1)
        assert rejected.value.name == "not-member"
        group.apply(node, alice, keys, REMOVE, [carol])
        with pytest.raises(RequestError) as rejected:
            await bob.send(group.id, b"old keys", gepoch=1)
        assert rejected.value.name == "group-epoch"
        assert rejected.value.problem["gepoch"] == 2
        bob.after[group.id] = 1     # resend with the seq of the rejected message
        bob.seq = 1
        await bob.send(group.id, b"new keys", gepoch=2)
        for device in (alice, tablet, bob):
            await wait_records(device, group, 5)
        await wait_records(carol, group, 4)
        group.apply(node, alice, keys, ADD, [dave])
        await wait_records(dave, group, 1)
        for device in (alice, tablet, bob):
            await wait_records(device, group, 6)
        for device in everyone:
            await device.close()

    run(scenario())
    assert len(carol.inbox) == 4 and len(dave.inbox) == 1
    assert group_records(alice, group) == group_records(tablet, group) == group_records(bob, group)
    assert group_records(carol, group) == group_records(bob, group)[:4]
    assert [r.get("body") for r in bob.inbox.values() if r["class"] == 1] == [
        b"hello", b"hi", b"new keys"]
    hello = [next(r for r in d.inbox.values() if r.get("body") == b"hello")
             for d in (alice, bob)]
    assert [r["flags"] & 1 for r in hello] == [1, 0]
    event = bob.inbox[6]
    assert (event["class"], event["kind"], event["body"]) == (7, "group-changed", group.last)
    history = group.history(node, dave)
    assert len(history) == 3 and history[-1] == group.last


def test_invalid_changes_are_rejected(node):
    [alice], [bob], [carol] = new_accounts(node, 3)
    keys, bob_keys = publish_devices(node, [alice]), publish_devices(node, [bob])
    group = Group()
    change = group.change(alice, keys, CREATE, [bob])
    assert group.post(node, alice, change[:-1] + bytes([change[-1] ^ 1]))[0] == 422
    assert group.post(node, bob, change)[0] == 403    # signed by another account
    group.apply(node, alice, keys, CREATE, [bob])
    # A retry of the creation succeeds.
    assert rest(node, alice, "POST", "/v1/groups",
                {"change": b64(group.last)})[0] == 201
    status, problem = group.post(node, bob, group.change(bob, bob_keys, REMOVE, [alice]))
    assert (status, problem_name(problem)) == (403, "role")
    stale = Group()
    stale.id, stale.gepoch, stale.last = group.id, 4, group.last
    status, problem = stale.post(node, alice, stale.change(alice, keys, ADD, [carol]))
    assert (status, problem_name(problem), problem["gepoch"]) == (409, "group-epoch", 1)


def test_each_action_requires_its_role(node):
    """Each action is rejected for every lower role and succeeds for the required one."""
    devices = [d[0] for d in new_accounts(node, 5)]
    creator, admin, member, outsider, other = devices
    keys = {d: publish_devices(node, [d]) for d in devices}
    group = Group()
    group.apply(node, creator, keys[creator], CREATE, [admin, member], data=b"sealed")
    link = Ed25519PrivateKey.generate()

    def requires(least, action, targets=(), **options):
        """Asserts that `least` is the first device, by rising role, that may do the action."""
        for device in (outsider, member, admin, creator):
            if device is least:
                group.apply(node, device, keys[device], action, targets, **options)
                return rest(node, creator, "GET", group.path)[1]
            change = group.change(device, keys[device], action, targets, **options)
            status, problem = group.post(node, device, change)
            assert (status, problem_name(problem)) == ((404, "not-found") if device is outsider else
                                                       (403, "role")), (action, device.account)

    def role_of(state, device):
        return next(m["role"] for m in state["members"]
                    if m["account"] == f"{device.account:016x}")

    assert role_of(requires(creator, ROLE, [admin], role=ADMIN), admin) == "admin"
    assert requires(member, TITLE, data=b"another")["title"] == b64(b"another")
    assert requires(member, TIMER, number=3600)["timer"] == 3600
    requires(member, ADD, [other])
    assert role_of(requires(admin, ROLE, [other], role=ADMIN), other) == "admin"
    assert role_of(requires(admin, ROLE, [other], role=MEMBER), other) == "member"
    requires(admin, REMOVE, [other])
    assert requires(admin, LINK, data=pubkey(link))["gepoch"] == group.gepoch
    rules = ONLY_ADMINS_ADD | ONLY_ADMINS_NAME | ONLY_ADMINS_SEND
    assert requires(admin, RULES, number=rules)["rules"] == rules
    assert requires(admin, TITLE, data=b"a third")["title"] == b64(b"a third")
    assert requires(admin, TIMER)["timer"] == 0
    requires(admin, ADD, [other])
    assert role_of(requires(admin, ROLE, [creator], role=MEMBER), creator) == "member"
    change = group.change(admin, keys[admin], RULES, number=16)
    assert problem_name(group.post(node, admin, change)[1]) == "bad-request"
    # No member inherits the role of an admin that leaves.
    group.apply(node, admin, keys[admin], LEAVE)
    assert role_of(rest(node, creator, "GET", group.path)[1], creator) == "member"


def test_sender_learns_of_a_change_before_its_role_is_rejected(node):
    [alice], [bob] = new_accounts(node, 2)
    keys, group = publish_devices(node, [alice]), Group()
    publish_devices(node, [bob])
    group.apply(node, alice, keys, CREATE, [bob])
    group.apply(node, alice, keys, RULES, number=ONLY_ADMINS_SEND)

    async def scenario():
        await bob.connect(node.address)
        for gepoch, problem in (1, "group-epoch"), (2, "role"):
            bob.seq = bob.after[group.id] = 0
            with pytest.raises(RequestError) as rejected:
                await bob.send(group.id, b"hello", gepoch=gepoch)
            assert rejected.value.name == problem
        await bob.close()

    run(scenario())


def test_admission_must_name_the_latest_list(node):
    [alice], [bob] = new_accounts(node, 2)
    keys, bobs = publish_devices(node, [alice]), publish_devices(node, [bob])
    group, real = Group(), bobs.aik
    group.apply(node, alice, keys, CREATE)
    for bobs.aik, bobs.epoch in (Ed25519PrivateKey.generate(), 1), (real, 2):
        status, response = group.post(node, alice, group.change(alice, keys, ADD, [bob]))
        assert (status, problem_name(response)) == (409, "list-epoch")
    bobs.epoch = 1
    group.apply(node, alice, keys, ADD, [bob])


def test_leaving_needs_the_key_of_the_device_but_not_the_latest_list(node):
    [[alice]] = new_accounts(node, 1)
    keys, group = publish_devices(node, [alice]), Group()
    group.apply(node, alice, keys, CREATE)
    group.gepoch = 2**32 - 2
    thief = Keyring(alice.account, [alice.number])
    for signer, expected in (thief, 409), (keys, 200):
        signer.list()
        assert group.post(node, alice, group.change(alice, signer, LEAVE))[0] == expected
    assert rest(node, alice, "GET", group.path)[0] == 404


def test_join_by_invite_link(node):
    [alice], [bob], [carol] = new_accounts(node, 3)
    keys = {d: publish_devices(node, [d]) for d in (alice, bob, carol)}
    link, wrong = Ed25519PrivateKey.generate(), Ed25519PrivateKey.generate()
    group = Group()

    def join(device, key, base=None):
        change = (base or group).change(device, keys[device], JOIN, link=key)
        status, response = group.post(node, device, change)
        return change, status, response

    group.apply(node, alice, keys[alice], CREATE)
    assert problem_name(join(bob, link)[2]) == "link"       # the group has no link yet
    group.apply(node, alice, keys[alice], LINK, data=pubkey(link))
    # Bob does not know the group's state. With a valid link, the error gives him epoch and hash.
    outdated = copy.copy(group)
    outdated.gepoch, outdated.last = 1, b"something"
    assert join(bob, wrong, outdated)[1:][0] == 404
    _, status, problem = join(bob, link, outdated)
    assert (status, problem_name(problem), problem["gepoch"]) == (409, "group-epoch", 2)
    assert unb64(problem["hash"]) == group.hash
    assert problem_name(join(bob, wrong)[2]) == "link"
    change, status, _ = join(bob, link)
    assert status == 200
    group.gepoch, group.last = 3, change
    assert problem_name(join(bob, link)[2]) == "member"
    assert group.history(node, bob)[-1] == change
    group.apply(node, alice, keys[alice], REMOVE, [bob])     # a removal revokes the link
    for device in bob, carol:
        assert problem_name(join(device, link)[2]) == "link"


def test_a_removed_device_sees_no_group(node):
    [alice, tablet], [bob] = new_accounts(node, 1, devices=2) + new_accounts(node, 1)
    keys = publish_devices(node, [alice, tablet])
    group = Group()
    group.apply(node, alice, keys, CREATE, [bob])
    assert rest(node, tablet, "GET", group.path)[0] == 200
    assert signed_rest(node, alice, keys, "DELETE", f"/v1/devices/{tablet.number}")[0] == 204
    # The device is still in the signed list, and its token has not expired yet.
    for path in ("", "/changes", "/messages?offset=1"):
        status, problem = rest(node, tablet, "GET", group.path + path)
        assert (status, problem_name(problem)) == (403, "device-removed")
    status, problem = group.post(node, tablet, group.change(tablet, keys, REMOVE, [bob]))
    assert (status, problem_name(problem)) == (403, "device-removed")


def test_device_removal_starts_a_new_group_epoch(node):
    [alice], [bob, phone] = new_accounts(node, 1) + new_accounts(node, 1, devices=2)
    keys, bob_keys = publish_devices(node, [alice]), publish_devices(node, [bob, phone])
    group = Group()
    group.apply(node, alice, keys, CREATE, [bob])
    until(lambda: rest(node, bob, "GET", "/v1/account")[1]["n"] >= 2, "the event")
    del bob_keys.devices[phone.number]
    status, _ = rest(node, bob, "PUT", "/v1/devices/list",
                     {"list": b64(bob_keys.list())})
    assert status == 200
    until(lambda: rest(node, alice, "GET", group.path)[1]["gepoch"] == 3,
          "the statements of the removal and of the new list")


def test_fan_out_survives_a_leader_kill(cluster):
    for node in cluster.nodes.values():
        if not node.process:
            node.start(wait=False)
    cluster.wait_ready()
    node = cluster.any()
    members = [devices[0] for devices in new_accounts(node, 12)]
    alice = members[0]
    group = Group()
    group.apply(node, alice, publish_devices(node, [alice]), CREATE, members[1:])

    async def send_with_retry(device, body):
        """Retries on any running gateway until the message is acknowledged."""
        fields = device.compose(group.id, body, gepoch=1)
        while True:
            try:
                if not device.reader:
                    await device.connect(cluster.any().address)
                return await device.submit(fields)
            except (Closed, RequestError, OSError, asyncio.TimeoutError):
                await device.abort()

    async def scenario():
        ack = await send_with_retry(alice, b"0")
        leader = cluster.leader_of(ack["shard"])
        senders = members[:3]

        async def send_batch(sender):
            for i in range(40):
                await send_with_retry(sender, b"%d of %x" % (i, sender.account))

        async def kill():
            await alice.until(lambda: len(alice.inbox) > 20)
            cluster.nodes[leader].kill()

        await asyncio.gather(kill(), *map(send_batch, senders))
        for device in members:
            if not device.reader or device.closed:
                await device.abort()
                await device.connect(cluster.any().address)
            await wait_records(device, group, 122)
            await device.close()

    run(scenario())
    first = group_records(alice, group)
    assert len(first) == 122 and len({body for _, _, body in first}) == 122
    assert [lamport for lamport, _, _ in first] == sorted({x for x, _, _ in first})
    assert all(group_records(device, group) == first for device in members)
