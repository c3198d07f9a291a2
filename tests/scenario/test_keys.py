"""The key directory over REST: lists, prekeys, and what a send says of other devices."""

import asyncio
import hashlib
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.checked import WAIT_S
from lib.device import Refused, device_of, people
from lib.keyring import Bundle, Keyring, data, rest, text
from lib.phones import signed_rest
from lib.server import Cluster


def run(coroutine):
    return asyncio.run(asyncio.wait_for(coroutine, 2 * WAIT_S))


def name(problem):
    return problem["type"].rsplit("/", 1)[-1]


def listed(node, devices, **more):
    """Their account with a signed list and prekeys for each."""
    keys = Keyring(devices[0].account, [d.number for d in devices], **more)
    status, answer = rest(node, devices[0], "PUT", "/v1/devices/list",
                          {"list": text(keys.list())})
    assert (status, answer) == (200, {"epoch": 1})
    for device in devices:
        status, answer = rest(node, device, "PUT", "/v1/keys",
                              {"keys": text(keys.prekeys(device.number))})
        assert status == 200 and answer["onetime"] == 100, answer
    return keys


def path(device):
    return f"/v1/keys/{device.account:016x}"


def take(node, device, of, body={}, **headers):
    return rest(node, device, "POST", path(of) + "/take", body, **headers)


def bundles(answer):
    return [Bundle(data(b)) for b in answer["bundles"]]


def test_a_list_is_published_and_handed_out(node):
    [alice], [bob, phone] = people(node, 1) + people(node, 1, devices=2)
    status, problem = rest(node, alice, "GET", path(bob))
    assert status == 404
    # Whoever asks learns nothing: an account without keys is like no account.
    absent = rest(node, alice, "GET", "/v1/keys/00000000000000aa")
    del problem["instance"], absent[1]["instance"]
    assert (status, problem) == absent
    keys = listed(node, [bob, phone])
    status, answer = rest(node, alice, "GET", path(bob))
    assert status == 200 and answer["epoch"] == 1
    assert [data(x) for x in answer["lists"]] == [keys.last]
    assert [b.device for b in bundles(answer)] == [1, 2]
    assert all(b.onetime is None and b.kem_kind == 2 for b in bundles(answer))
    # The answer was lost; another one of that epoch; the next one.
    first = keys.last
    again = {"list": text(first)}
    assert rest(node, phone, "PUT", "/v1/devices/list", again) == (200, {"epoch": 1})
    other = Keyring(bob.account, [1])
    status, problem = rest(node, bob, "PUT", "/v1/devices/list",
                           {"list": text(other.list())})
    assert (status, name(problem), problem["list"]) == (409, "list-epoch", 1)
    second = keys.list()
    assert rest(node, bob, "PUT", "/v1/devices/list",
                {"list": text(second)}) == (200, {"epoch": 2})
    _, answer = rest(node, alice, "GET", path(bob) + "?from=1")
    assert [data(x) for x in answer["lists"]] == [first, second]
    _, answer = rest(node, bob, "GET", "/v1/devices")
    assert answer["epoch"] == 2 and data(answer["list"]) == second
    assert [(d["device"], d["listed"]) for d in answer["devices"]] == [(1, True), (2, True)]


def test_what_is_malformed_is_refused_by_name(node):
    [alice], [bob] = people(node, 2)
    keys = Keyring(alice.account, [1])
    good = keys.list()
    bad = bytearray(good)
    bad[-1] ^= 1

    def put(what, body, device=alice):
        status, problem = rest(node, device, "PUT", what, body)
        return status, name(problem)

    for body in ({}, {"list": 1}, {"list": "*"}, {"list": text(good[:-1])}):
        assert put("/v1/devices/list", body) == (400, "bad-request")
    assert put("/v1/devices/list", {"list": text(bytes(bad))}) == (422, "signature")
    assert put("/v1/devices/list", {"list": text(good)}, bob) == (400, "bad-request")
    prekeys = keys.prekeys(1, onetime=3, kem=1)
    assert put("/v1/keys", {"keys": text(prekeys)}) == (409, "not-listed")
    keys.devices[2] = keys.devices[1]
    keys.epoch = 0
    keys.last = None
    status, problem = rest(node, alice, "PUT", "/v1/devices/list",
                           {"list": text(keys.list())})
    assert (status, name(problem)) in ((400, "bad-request"), (409, "device-mismatch"))
    assert rest(node, alice, "PUT", "/v1/devices/list", {"list": text(good)})[0] == 200
    stranger = Keyring(alice.account, [1]).prekeys(1, onetime=3, kem=1)
    assert put("/v1/keys", {"keys": text(stranger)}) == (422, "signature")
    assert put("/v1/keys", {"keys": text(prekeys + b"\0")}) == (400, "bad-request")
    for body in ({"devices": 1}, {"devices": [0]}, {"devices": [2, 1]},
                 {"devices": [1] * 7}, {"suites": []}):
        status, problem = take(node, bob, alice, body)
        assert (status, name(problem)) == (400, "bad-request"), body
    assert take(node, bob, alice, Idempotency_Key="k" * 65)[0] == 400
    assert rest(node, bob, "GET", "/v1/keys/zz")[0] == 400
    assert signed_rest(node, alice, keys, "DELETE", "/v1/devices/0")[0] == 400


def test_nobody_publishes_without_end(node):
    [[alice]] = people(node, 1)
    keys = Keyring(alice.account, [1])
    answers = [rest(node, alice, "PUT", "/v1/devices/list", {"list": text(keys.list())})
               for _ in range(21)]
    assert [status for status, _ in answers] == [200] * 20 + [429]
    assert (name(answers[-1][1]), answers[-1][1]["bucket"]) == ("rate", "device-lists")


def test_one_time_keys_are_taken_once(node):
    [alice], [bob, phone] = people(node, 1) + people(node, 1, devices=2)
    listed(node, [bob, phone])
    status, answer = take(node, alice, bob, Idempotency_Key="first")
    assert status == 200 and answer["empty"] == []
    assert [(b.device, b.suite, b.onetime, b.kem_kind) for b in bundles(answer)] == \
        [(1, 2, 1, 1), (2, 2, 101, 1)]
    assert take(node, alice, bob, Idempotency_Key="first") == (status, answer)
    _, answer = take(node, alice, bob, {"devices": [2], "suites": [1]})
    assert [(b.device, b.suite, b.onetime, b.kem) for b in bundles(answer)] == \
        [(2, 1, 102, None)]
    assert rest(node, phone, "GET", "/v1/keys/count")[1]["onetime"] == 98
    # The limit of one account: what all share is given from then on.
    for i in range(5):
        _, answer = take(node, alice, bob)
    assert [(b.onetime, b.kem_kind) for b in bundles(answer)] == [(None, 2)] * 2
    status, problem = take(node, alice, bob, {"suites": [1]})
    assert (status, name(problem)) == (409, "prekeys-empty")
    assert rest(node, phone, "GET", "/v1/keys/count")[1]["onetime"] == 94
    # Its own other devices.
    _, answer = take(node, phone, bob)
    assert [b.device for b in bundles(answer)] == [1]


def test_lists_of_many_contacts_are_compared_at_once(node):
    [alice], [bob], [carol] = people(node, 3)
    keys = listed(node, [bob])
    known = hashlib.sha256(keys.last).digest()
    contacts = {f"{int.from_bytes(os.urandom(8), 'big') | 1:016x}": text(known)
                for _ in range(998)}
    contacts[f"{bob.account:016x}"] = text(known)
    contacts[f"{carol.account:016x}"] = text(known)
    status, answer = rest(node, alice, "POST", "/v1/keys/check", {"contacts": contacts})
    assert status == 200
    changed = {c["account"]: c for c in answer["changed"]}
    assert set(changed) == set(contacts) - {f"{bob.account:016x}"}
    assert all(c["epoch"] == 0 and len(c) == 2 for c in changed.values())
    old = {f"{bob.account:016x}": text(bytes(32))}
    _, answer = rest(node, alice, "POST", "/v1/keys/check", {"contacts": old})
    assert answer["changed"] == [{"account": f"{bob.account:016x}", "epoch": 1,
                                  "hash": text(known)}]
    contacts["0" * 15 + "1"] = text(known)
    assert rest(node, alice, "POST", "/v1/keys/check", {"contacts": contacts})[0] == 400
    assert rest(node, alice, "POST", "/v1/keys/check", {})[0] == 400


def key(device):
    return {"device": device, "kind": 2, "bytes": os.urandom(20)}


def test_a_send_is_for_the_devices_of_the_list(node):
    """Over the stream and over REST, the answer says how to mend it."""
    [alice, laptop], [bob, phone] = people(node, 2, devices=2)
    keys = listed(node, [bob, phone])

    async def story():
        await alice.connect(node.address)
        send = alice.compose(bob.account, b"x", keys=[key(1), key(7)], list=1)
        with pytest.raises(Refused) as e:
            await alice.repeat(send)
        problem = e.value.problem
        assert (e.value.name, problem["status"]) == ("device-mismatch", 409)
        assert (problem["missing"], problem["extra"], problem["list"]) == ([2], [7], 1)
        assert "own" not in problem
        body = {k: text(v) if isinstance(v, bytes) else v for k, v in send.items()
                if k not in ("to", "keys")}
        body["keys"] = [{**key(1), "bytes": "AAAA"}]
        status, problem = rest(node, alice, "PUT",
                               f"/v1/messages/{bob.account:016x}", body)
        assert (status, name(problem)) == (409, "device-mismatch")
        assert (problem["missing"], problem["list"]) == ([2], 1)
        # The same number, mended.
        send["keys"] = [key(1), key(2)]
        await alice.repeat(send)
        # An own list: its other device wants the copy.
        listed(node, [alice, laptop])
        send = alice.compose(bob.account, b"y", keys=[key(1), key(2)], list=1)
        with pytest.raises(Refused) as e:
            await alice.repeat(send)
        assert e.value.name == "device-mismatch" and e.value.problem["own"] is True
        assert e.value.problem["missing"] == [2]
        ack = await alice.repeat({**send, "own": [key(2)], "ownlist": 1})
        assert ack["dup"] is True and ack["n"]
        # A device goes before the list is signed anew.
        assert signed_rest(node, bob, keys, "DELETE", "/v1/devices/2") == (204, None)
        with pytest.raises(Refused) as e:
            await alice.send(bob.account, b"z", keys=[key(1), key(2)], list=1)
        assert (e.value.name, e.value.problem["stale"]) == ("device-stale", [2])
        await alice.close()

    run(story())


def test_a_primary_device_removes_others(node):
    [first, second, third] = people(node, 1, devices=3)[0]
    keys = listed(node, [first, second, third])
    status, problem = signed_rest(node, second, keys, "DELETE", "/v1/devices/3")
    assert (status, name(problem)) == (403, "forbidden")
    assert signed_rest(node, third, keys, "DELETE", "/v1/devices/3")[0] == 204
    status, problem = rest(node, third, "GET", "/v1/devices")
    assert (status, name(problem)) == (403, "device-removed")
    assert signed_rest(node, first, keys, "DELETE", "/v1/devices/3")[0] == 404
    assert signed_rest(node, first, keys, "DELETE", "/v1/devices/2")[0] == 204
    _, answer = rest(node, first, "GET", "/v1/devices")
    assert [d["device"] for d in answer["devices"]] == [1]


def test_a_device_hears_of_lists_and_of_few_prekeys(node):
    [[bob]] = people(node, 1)
    [alice] = people(node, 1)[0]
    keys = Keyring(bob.account, [1])

    async def story():
        await bob.connect(node.address)
        assert rest(node, bob, "PUT", "/v1/devices/list",
                    {"list": text(keys.list())})[0] == 200
        await bob.wait_inbox(1)
        event = bob.inbox[1]
        assert (event["class"], event["kind"], event["dev"]) == (7, "devices-changed", 1)
        assert event["body"] == keys.last and event["from"] == bob.account
        rest(node, bob, "PUT", "/v1/keys", {"keys": text(keys.prekeys(1, 25, 20))})
        assert take(node, alice, bob)[0] == 200
        assert take(node, alice, bob)[0] == 200
        await bob.wait_inbox(2)
        assert (bob.inbox[2]["kind"], bob.inbox[2]["dev"]) == ("prekeys-low", 1)
        await bob.close()

    run(story())


def test_parallel_takes_over_a_change_of_leader_never_share_a_key():
    """Limits off; what a client does not hear of it asks again with the same key."""
    with Cluster(settings=["prekeys.requester_burst=0", "prekeys.total_burst=0",
                           "gateway.send_timeout_ms=3s"]) as cluster:
        nodes = list(cluster.nodes.values())
        [alice], [bob] = people(nodes[0], 2)
        listed(nodes[0], [bob])
        shard = rest(nodes[0], bob, "GET", "/v1/account")[1]["shard"]
        leader = cluster.leader_of(shard)
        others = [n for i, n in cluster.nodes.items() if i != leader]

        def one(number):
            while True:
                status, answer = take(others[number % 2], alice, bob,
                                      Idempotency_Key=f"take {number}")
                if status != 503:
                    assert status == 200, answer
                    return bundles(answer)[0]

        with ThreadPoolExecutor(20) as pool:
            waiting = [pool.submit(one, i) for i in range(100)]
            waiting[20].result(WAIT_S)
            cluster.nodes[leader].kill()
            got = [w.result(2 * WAIT_S) for w in waiting]
        for keys in ([b.onetime for b in got if b.onetime],
                     [b.kem for b in got if b.kem_kind == 1]):
            assert len(keys) == len(set(keys)) > 5
