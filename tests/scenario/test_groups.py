"""Chat groups: signed changes by REST, messages by socket, and the fan-out to every
member, through the death of who leads the group's shard."""

import asyncio
import copy

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from lib.checked import WAIT_S
from lib.device import Closed, Device, Refused, people
from lib.group import (ADD, ADMIN, CREATE, JOIN, LEAVE, LINK, MEMBER, ONLY_ADMINS_ADD,
                       ONLY_ADMINS_NAME, ONLY_ADMINS_SEND, OWNER, REMOVE, ROLE, RULES, TIMER,
                       TITLE, Group, listed)
from lib.keyring import data, public, rest, text
from lib.phones import signed_rest
from lib.server import until


def run(coroutine):
    return asyncio.run(asyncio.wait_for(coroutine, 4 * WAIT_S))


def name(problem):
    return problem["type"].rsplit("/", 1)[-1]


def of_group(device, group):
    """What its inbox has of the group, as (lamport, from, body), in its own order."""
    records = [device.inbox[n] for n in sorted(device.inbox)]
    return [(r["lamport"], r["from"], r.get("body")) for r in records
            if r.get("group") == group.id]


async def has(device, group, n):
    await device.until(lambda: len(of_group(device, group)) >= n)


def test_who_is_blocked_adds_nobody(node):
    [alice], [bob], [carol] = people(node, 3)
    keys = listed(node, [alice])
    group = Group()
    relation = f"/v1/contacts/{alice.account:016x}"
    assert rest(node, bob, "PUT", relation, {"blocked": True})[0] == 204
    for action, targets in (CREATE, [bob, carol]), (CREATE, [carol]), (ADD, [bob]):
        made = group.change(alice, keys, action, targets)
        status, answer = group.post(node, alice, made)
        if bob in targets:
            assert (status, name(answer)) == (404, "unknown-recipient")
            assert answer["account"] == f"{bob.account:016x}"
        else:
            assert status == 201, answer
            group.gepoch, group.last = 1, made
    # As if there was nobody.
    absent = group.change(alice, keys, ADD, [Device(0xabcdef, 1, None)])
    assert name(group.post(node, alice, absent)[1]) == "unknown-recipient"
    assert rest(node, bob, "DELETE", relation)[0] == 204
    group.make(node, alice, keys, ADD, [bob])


def test_members_have_one_order_and_others_nothing(node):
    [alice, tablet], [bob], [carol], [dave] = (people(node, 1, devices=2) +
                                               people(node, 3))
    keys = listed(node, [alice, tablet])
    group = Group()
    group.make(node, alice, keys, CREATE, [bob, carol])
    status, answer = rest(node, bob, "GET", group.path)
    assert status == 200 and answer["gepoch"] == 1
    assert {m["account"]: m["role"] for m in answer["members"]} == {
        f"{alice.account:016x}": "owner", f"{bob.account:016x}": "member",
        f"{carol.account:016x}": "member"}
    # To others it is as if there were none.
    absent = rest(node, dave, "GET", "/v1/groups/8000000000000001")
    hidden = rest(node, dave, "GET", group.path)
    del absent[1]["instance"], hidden[1]["instance"]
    assert hidden == absent and hidden[0] == 404

    async def talk():
        everyone = [alice, tablet, bob, carol, dave]
        for device in everyone:
            await device.connect(node.address)
        ack = await alice.send(group.id, b"hello", gepoch=1)
        assert "n" not in ack
        await bob.send(group.id, b"hi", gepoch=1)
        for device in everyone[:4]:
            await has(device, group, 3)
        with pytest.raises(Refused) as refused:
            await dave.send(group.id, b"me too", gepoch=1)
        assert refused.value.name == "not-member"
        group.make(node, alice, keys, REMOVE, [carol])
        with pytest.raises(Refused) as refused:
            await bob.send(group.id, b"old keys", gepoch=1)
        assert refused.value.name == "group-epoch"
        assert refused.value.problem["gepoch"] == 2
        bob.after[group.id] = 1     # the refused one is mended, as its number stays
        bob.seq = 1
        await bob.send(group.id, b"new keys", gepoch=2)
        for device in (alice, tablet, bob):
            await has(device, group, 5)
        await has(carol, group, 4)
        group.make(node, alice, keys, ADD, [dave])
        await has(dave, group, 1)
        for device in (alice, tablet, bob):
            await has(device, group, 6)
        for device in everyone:
            await device.close()

    run(talk())
    assert len(carol.inbox) == 4 and len(dave.inbox) == 1
    assert of_group(alice, group) == of_group(tablet, group) == of_group(bob, group)
    assert of_group(carol, group) == of_group(bob, group)[:4]
    assert [r.get("body") for r in bob.inbox.values() if r["class"] == 1] == [
        b"hello", b"hi", b"new keys"]
    hello = [next(r for r in d.inbox.values() if r.get("body") == b"hello")
             for d in (alice, bob)]
    assert [r["flags"] & 1 for r in hello] == [1, 0]
    event = bob.inbox[6]
    assert (event["class"], event["kind"], event["body"]) == (7, "group-changed", group.last)
    history = group.history(node, dave)
    assert len(history) == 3 and history[-1] == group.last


def test_changes_are_judged(node):
    [alice], [bob], [carol] = people(node, 3)
    keys, others = listed(node, [alice]), listed(node, [bob])
    group = Group()
    made = group.change(alice, keys, CREATE, [bob])
    assert group.post(node, alice, made[:-1] + bytes([made[-1] ^ 1]))[0] == 422
    assert group.post(node, bob, made)[0] == 403    # another one's
    group.make(node, alice, keys, CREATE, [bob])
    # Its answer was lost.
    assert rest(node, alice, "POST", "/v1/groups",
                {"change": text(group.last)})[0] == 201
    status, problem = group.post(node, bob, group.change(bob, others, REMOVE, [alice]))
    assert (status, name(problem)) == (403, "role")
    stale = Group()
    stale.id, stale.gepoch, stale.last = group.id, 4, group.last
    status, problem = stale.post(node, alice, stale.change(alice, keys, ADD, [carol]))
    assert (status, name(problem), problem["gepoch"]) == (409, "group-epoch", 1)


def test_each_action_asks_for_a_role(node):
    """Who is below it is refused, then who just has it does it."""
    devices = [d[0] for d in people(node, 5)]
    owner, admin, member, stranger, other = devices
    keys = {d: listed(node, [d]) for d in devices}
    group = Group()
    group.make(node, owner, keys[owner], CREATE, [admin, member], data=b"sealed")
    link = Ed25519PrivateKey.generate()

    def may(least, action, targets=(), **more):
        """`least` and nobody before him in this order."""
        for device in (stranger, member, admin, owner):
            if device is least:
                group.make(node, device, keys[device], action, targets, **more)
                return rest(node, owner, "GET", group.path)[1]
            made = group.change(device, keys[device], action, targets, **more)
            status, problem = group.post(node, device, made)
            assert (status, name(problem)) == ((404, "not-found") if device is stranger else
                                               (403, "role")), (action, device.account)

    def role_of(state, device):
        return next(m["role"] for m in state["members"]
                    if m["account"] == f"{device.account:016x}")

    assert role_of(may(owner, ROLE, [admin], role=ADMIN), admin) == "admin"
    assert may(member, TITLE, data=b"another")["title"] == text(b"another")
    assert may(member, TIMER, number=3600)["timer"] == 3600
    may(member, ADD, [other])
    assert role_of(may(admin, ROLE, [other], role=ADMIN), other) == "admin"
    assert role_of(may(owner, ROLE, [other], role=MEMBER), other) == "member"
    may(admin, REMOVE, [other])
    assert may(admin, LINK, data=public(link))["gepoch"] == group.gepoch
    rules = ONLY_ADMINS_ADD | ONLY_ADMINS_NAME | ONLY_ADMINS_SEND
    assert may(admin, RULES, number=rules)["rules"] == rules
    assert may(admin, TITLE, data=b"a third")["title"] == text(b"a third")
    assert may(admin, TIMER)["timer"] == 0
    may(admin, ADD, [other])
    assert role_of(may(owner, ROLE, [admin], role=OWNER), owner) == "admin"
    made = group.change(admin, keys[admin], RULES, number=16)
    assert name(group.post(node, admin, made)[1]) == "bad-request"
    # Whoever has the highest role behind him is the next owner.
    group.make(node, admin, keys[admin], LEAVE)
    assert role_of(rest(node, owner, "GET", group.path)[1], owner) == "owner"


def test_who_has_the_link_joins(node):
    [alice], [bob], [carol] = people(node, 3)
    keys = {d: listed(node, [d]) for d in (alice, bob, carol)}
    link, wrong = Ed25519PrivateKey.generate(), Ed25519PrivateKey.generate()
    group = Group()

    def join(device, key, on=None):
        made = (on or group).change(device, keys[device], JOIN, link=key)
        status, answer = group.post(node, device, made)
        return made, status, answer

    group.make(node, alice, keys[alice], CREATE)
    assert name(join(bob, link)[2]) == "link"       # there is none
    group.make(node, alice, keys[alice], LINK, data=public(link))
    # He knows nothing of the group: with the link he is told on top of what to sign.
    blind = copy.copy(group)
    blind.gepoch, blind.last = 1, b"something"
    assert join(bob, wrong, blind)[1:][0] == 404
    _, status, told = join(bob, link, blind)
    assert (status, name(told), told["gepoch"]) == (409, "group-epoch", 2)
    assert data(told["hash"]) == group.hash
    assert name(join(bob, wrong)[2]) == "link"
    made, status, _ = join(bob, link)
    assert status == 200
    group.gepoch, group.last = 3, made
    assert name(join(bob, link)[2]) == "member"
    assert group.history(node, bob)[-1] == made
    group.make(node, alice, keys[alice], REMOVE, [bob])     # he knows the link: it ends
    for device in bob, carol:
        assert name(join(device, link)[2]) == "link"


def test_a_removed_device_sees_no_group(node):
    [alice, tablet], [bob] = people(node, 1, devices=2) + people(node, 1)
    keys = listed(node, [alice, tablet])
    group = Group()
    group.make(node, alice, keys, CREATE, [bob])
    assert rest(node, tablet, "GET", group.path)[0] == 200
    assert signed_rest(node, alice, keys, "DELETE", f"/v1/devices/{tablet.number}")[0] == 204
    # The signed list still names it, and its token is good for a while.
    for path in ("", "/changes", "/messages?offset=1"):
        status, problem = rest(node, tablet, "GET", group.path + path)
        assert (status, name(problem)) == (403, "device-removed")
    status, problem = group.post(node, tablet, group.change(tablet, keys, REMOVE, [bob]))
    assert (status, name(problem)) == (403, "device-removed")


def test_a_lost_device_ends_the_epoch(node):
    [alice], [bob, phone] = people(node, 1) + people(node, 1, devices=2)
    keys, others = listed(node, [alice]), listed(node, [bob, phone])
    group = Group()
    group.make(node, alice, keys, CREATE, [bob])
    until(lambda: rest(node, bob, "GET", "/v1/account")[1]["n"] >= 2, "the event")
    del others.devices[phone.number]
    status, _ = rest(node, bob, "PUT", "/v1/devices/list",
                     {"list": text(others.list())})
    assert status == 200
    until(lambda: rest(node, alice, "GET", group.path)[1]["gepoch"] == 2, "a new epoch")


def test_the_leader_dies_while_they_talk(cluster):
    for node in cluster.nodes.values():
        if not node.process:
            node.start(wait=False)
    cluster.wait_ready()
    node = cluster.any()
    members = [devices[0] for devices in people(node, 12)]
    alice = members[0]
    group = Group()
    group.make(node, alice, listed(node, [alice]), CREATE, members[1:])

    async def say(device, body):
        """Until it is there, on whichever gateway."""
        fields = device.compose(group.id, body, gepoch=1)
        while True:
            try:
                if not device.reader:
                    await device.connect(cluster.any().address)
                return await device.repeat(fields)
            except (Closed, Refused, OSError, asyncio.TimeoutError):
                await device.vanish()

    async def talk():
        ack = await say(alice, b"0")
        leader = cluster.leader_of(ack["shard"])
        senders = members[:3]

        async def all_of(sender):
            for i in range(40):
                await say(sender, b"%d of %x" % (i, sender.account))

        async def kill():
            await alice.until(lambda: len(alice.inbox) > 20)
            cluster.nodes[leader].kill()

        await asyncio.gather(kill(), *map(all_of, senders))
        for device in members:
            if not device.reader or device.closed:
                await device.vanish()
                await device.connect(cluster.any().address)
            await has(device, group, 122)
            await device.close()

    run(talk())
    first = of_group(alice, group)
    assert len(first) == 122 and len({body for _, _, body in first}) == 122
    assert [lamport for lamport, _, _ in first] == sorted({x for x, _, _ in first})
    assert all(of_group(device, group) == first for device in members)
