"""Tests the key directory over REST: signed device lists, prekey bundles, and the check that a
send has a key for every listed device."""

import hashlib
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.api.device import RequestError, new_accounts
from support.api.keyring import (Keyring, b64, bundles, claim, keys_path, problem_name,
                                 publish_keys, rest, unb64)
from support.api.phones import signed_rest
from support.server import Cluster
from support.testenv import WAIT_S
from support.waiting import run


def test_device_list_is_published_and_fetched(node):
    [alice], [bob, phone] = new_accounts(node, 1) + new_accounts(node, 1, devices=2)
    status, problem = rest(node, alice, "GET", keys_path(bob))
    assert status == 404
    # An account without keys is indistinguishable from one that does not exist.
    absent = rest(node, alice, "GET", "/v1/keys/00000000000000aa")
    del problem["instance"], absent[1]["instance"]
    assert (status, problem) == absent
    keys = publish_keys(node, [bob, phone])
    status, response = rest(node, alice, "GET", keys_path(bob))
    assert status == 200 and response["epoch"] == 1
    assert [unb64(x) for x in response["lists"]] == [keys.last]
    assert [b.device for b in bundles(response)] == [1, 2]
    assert all(b.onetime is None and b.kem_kind == 2 for b in bundles(response))
    # A retry succeeds, a different list for the same epoch fails, and the next epoch succeeds.
    first = keys.last
    retry = {"list": b64(first)}
    assert rest(node, phone, "PUT", "/v1/devices/list", retry) == (200, {"epoch": 1})
    other = Keyring(bob.account, [1])
    status, problem = rest(node, bob, "PUT", "/v1/devices/list",
                           {"list": b64(other.list())})
    assert (status, problem_name(problem), problem["list"]) == (409, "list-epoch", 1)
    second = keys.list()
    assert rest(node, bob, "PUT", "/v1/devices/list",
                {"list": b64(second)}) == (200, {"epoch": 2})
    _, response = rest(node, alice, "GET", keys_path(bob) + "?from=1")
    assert [unb64(x) for x in response["lists"]] == [first, second]
    _, response = rest(node, bob, "GET", "/v1/devices")
    assert response["epoch"] == 2 and unb64(response["list"]) == second
    assert [(d["device"], d["listed"]) for d in response["devices"]] == [(1, True), (2, True)]


def test_list_with_unknown_device_reports_the_current_epoch(node):
    [[alice]] = new_accounts(node, 1)
    keys = publish_keys(node, [alice])
    keys.add(2)
    status, problem = rest(node, alice, "PUT", "/v1/devices/list", {"list": b64(keys.list())})
    assert (status, problem_name(problem)) == (409, "device-mismatch")
    assert (problem["extra"], problem["list"]) == ([2], 1)


def test_malformed_key_requests_are_rejected(node):
    [alice], [bob] = new_accounts(node, 2)
    keys = Keyring(alice.account, [1])
    good = keys.list()
    bad = bytearray(good)
    bad[-1] ^= 1

    def put(url, body, device=alice):
        status, problem = rest(node, device, "PUT", url, body)
        return status, problem_name(problem)

    for body in ({}, {"list": 1}, {"list": "*"}, {"list": b64(good[:-1])}):
        assert put("/v1/devices/list", body) == (400, "bad-request")
    assert put("/v1/devices/list", {"list": b64(bytes(bad))}) == (422, "signature")
    assert put("/v1/devices/list", {"list": b64(good)}, bob) == (400, "bad-request")
    prekeys = keys.prekeys(1, onetime=3, kem=1)
    assert put("/v1/keys", {"keys": b64(prekeys)}) == (409, "not-listed")
    keys.devices[2] = keys.devices[1]
    keys.epoch = 0
    keys.last = None
    status, problem = rest(node, alice, "PUT", "/v1/devices/list",
                           {"list": b64(keys.list())})
    assert (status, problem_name(problem)) in ((400, "bad-request"), (409, "device-mismatch"))
    assert rest(node, alice, "PUT", "/v1/devices/list", {"list": b64(good)})[0] == 200
    foreign_prekeys = Keyring(alice.account, [1]).prekeys(1, onetime=3, kem=1)
    assert put("/v1/keys", {"keys": b64(foreign_prekeys)}) == (422, "signature")
    assert put("/v1/keys", {"keys": b64(prekeys + b"\0")}) == (400, "bad-request")
    for body in ({"devices": 1}, {"devices": [0]}, {"devices": [2, 1]},
                 {"devices": [1] * 7}, {"suites": []}):
        status, problem = claim(node, bob, alice, body)
        assert (status, problem_name(problem)) == (400, "bad-request"), body
    assert claim(node, bob, alice, Idempotency_Key="k" * 65)[0] == 400
    assert rest(node, bob, "GET", "/v1/keys/zz")[0] == 400
    assert signed_rest(node, alice, keys, "DELETE", "/v1/devices/0")[0] == 400


def test_publishing_device_lists_is_rate_limited(node):
    [[alice]] = new_accounts(node, 1)
    keys = Keyring(alice.account, [1])
    responses = [rest(node, alice, "PUT", "/v1/devices/list", {"list": b64(keys.list())})
                 for _ in range(21)]
    assert [status for status, _ in responses] == [200] * 20 + [429]
    assert (problem_name(responses[-1][1]), responses[-1][1]["bucket"]) == ("rate", "device-lists")


def test_one_time_prekeys_are_claimed_only_once(node):
    [alice], [bob, phone] = new_accounts(node, 1) + new_accounts(node, 1, devices=2)
    publish_keys(node, [bob, phone])
    status, response = claim(node, alice, bob, Idempotency_Key="first")
    assert status == 200 and response["empty"] == [] and response["cluster_epoch"] == 1
    assert [(b.device, b.suite, b.onetime, b.kem_kind) for b in bundles(response)] == \
        [(1, 2, 1, 1), (2, 2, 101, 1)]
    assert claim(node, alice, bob, Idempotency_Key="first") == (status, response)
    _, response = claim(node, alice, bob, {"devices": [2], "suites": [2]})
    assert [(b.device, b.suite, b.onetime, b.kem_kind) for b in bundles(response)] == \
        [(2, 2, 102, 1)]
    assert rest(node, phone, "GET", "/v1/keys/count")[1]["onetime"] == 98
    # A requester that exceeds its rate limit gets only the last-resort key.
    for i in range(5):
        _, response = claim(node, alice, bob)
    assert [(b.onetime, b.kem_kind) for b in bundles(response)] == [(None, 2)] * 2
    status, problem = claim(node, alice, bob, {"suites": [1]})
    assert (status, problem_name(problem)) == (409, "prekeys-empty")
    assert rest(node, phone, "GET", "/v1/keys/count")[1]["onetime"] == 94
    # A claim for the requester's own account returns the bundles of its other devices.
    _, response = claim(node, phone, bob)
    assert [b.device for b in bundles(response)] == [1]


def test_device_lists_of_many_contacts_are_checked_in_one_request(node):
    [alice], [bob], [carol] = new_accounts(node, 3)
    keys = publish_keys(node, [bob])
    list_hash = hashlib.sha256(keys.last).digest()
    contacts = {f"{int.from_bytes(os.urandom(8), 'big') | 1:016x}": b64(list_hash)
                for _ in range(998)}
    contacts[f"{bob.account:016x}"] = b64(list_hash)
    contacts[f"{carol.account:016x}"] = b64(list_hash)
    status, response = rest(node, alice, "POST", "/v1/keys/check", {"contacts": contacts})
    assert status == 200
    changed = {c["account"]: c for c in response["changed"]}
    assert set(changed) == set(contacts) - {f"{bob.account:016x}"}
    assert all(c["epoch"] == 0 and len(c) == 2 for c in changed.values())
    old = {f"{bob.account:016x}": b64(bytes(32))}
    _, response = rest(node, alice, "POST", "/v1/keys/check", {"contacts": old})
    assert response["changed"] == [{"account": f"{bob.account:016x}", "epoch": 1,
                                    "hash": b64(list_hash)}]
    contacts["0" * 15 + "1"] = b64(list_hash)
    assert rest(node, alice, "POST", "/v1/keys/check", {"contacts": contacts})[0] == 400
    assert rest(node, alice, "POST", "/v1/keys/check", {})[0] == 400


def key(device):
    return {"device": device, "kind": 2, "bytes": os.urandom(20)}


def test_send_must_have_keys_for_exactly_the_listed_devices(node):
    """On both transports, the problem names the missing and the extra devices."""
    [alice, laptop], [bob, phone] = new_accounts(node, 2, devices=2)
    keys = publish_keys(node, [bob, phone])

    async def scenario():
        await alice.connect(node.address)
        send = alice.compose(bob.account, b"x", keys=[key(1), key(7)], list=1)
        with pytest.raises(RequestError) as e:
            await alice.submit(send)
        problem = e.value.problem
        assert (e.value.name, problem["status"]) == ("device-mismatch", 409)
        assert (problem["missing"], problem["extra"], problem["list"]) == ([2], [7], 1)
        assert "own" not in problem
        body = {k: b64(v) if isinstance(v, bytes) else v for k, v in send.items()
                if k not in ("to", "keys")}
        body["keys"] = [{**key(1), "bytes": "AAAA"}]
        status, problem = rest(node, alice, "PUT",
                               f"/v1/messages/{bob.account:016x}", body)
        assert (status, problem_name(problem)) == (409, "device-mismatch")
        assert (problem["missing"], problem["list"]) == ([2], 1)
        # The corrected send reuses the sequence number.
        send["keys"] = [key(1), key(2)]
        await alice.submit(send)
        # Once the sender has a device list, the send also needs keys for its other devices.
        publish_keys(node, [alice, laptop])
        send = alice.compose(bob.account, b"y", keys=[key(1), key(2)], list=1)
        with pytest.raises(RequestError) as e:
            await alice.submit(send)
        assert e.value.name == "device-mismatch" and e.value.problem["own"] is True
        assert e.value.problem["missing"] == [2]
        ack = await alice.submit({**send, "own": [key(2)], "ownlist": 1})
        assert ack["dup"] is True and ack["n"]
        # A device is removed, but the signed list still contains it.
        assert signed_rest(node, bob, keys, "DELETE", "/v1/devices/2") == (204, None)
        with pytest.raises(RequestError) as e:
            await alice.send(bob.account, b"z", keys=[key(1), key(2)], list=1)
        assert (e.value.name, e.value.problem["stale"]) == ("device-stale", [2])
        await alice.close()

    run(scenario())


def test_only_the_primary_device_can_remove_other_devices(node):
    [first, second, third] = new_accounts(node, 1, devices=3)[0]
    keys = publish_keys(node, [first, second, third])
    status, problem = signed_rest(node, second, keys, "DELETE", "/v1/devices/3")
    assert (status, problem_name(problem)) == (403, "forbidden")
    assert signed_rest(node, third, keys, "DELETE", "/v1/devices/3")[0] == 204
    status, problem = rest(node, third, "GET", "/v1/devices")
    assert (status, problem_name(problem)) == (403, "device-removed")
    assert signed_rest(node, first, keys, "DELETE", "/v1/devices/3")[0] == 404
    assert signed_rest(node, first, keys, "DELETE", "/v1/devices/2")[0] == 204
    _, response = rest(node, first, "GET", "/v1/devices")
    assert [d["device"] for d in response["devices"]] == [1]


def test_device_is_notified_of_list_changes_and_low_prekeys(node):
    [[bob]] = new_accounts(node, 1)
    [alice] = new_accounts(node, 1)[0]
    keys = Keyring(bob.account, [1])

    async def scenario():
        await bob.connect(node.address)
        assert rest(node, bob, "PUT", "/v1/devices/list",
                    {"list": b64(keys.list())})[0] == 200
        await bob.wait_inbox(1)
        event = bob.inbox[1]
        assert (event["class"], event["kind"], event["dev"]) == (7, "devices-changed", 1)
        assert event["body"] == keys.last and event["from"] == bob.account
        rest(node, bob, "PUT", "/v1/keys", {"keys": b64(keys.prekeys(1, 25, 20))})
        assert claim(node, alice, bob)[0] == 200
        assert claim(node, alice, bob)[0] == 200
        await bob.wait_inbox(2)
        assert (bob.inbox[2]["kind"], bob.inbox[2]["dev"]) == ("prekeys-low", 1)
        await bob.close()

    run(scenario())


def test_concurrent_claims_across_a_leader_change_never_share_a_prekey():
    """Rate limits are off. A request that gets 503 is retried with the same Idempotency-Key."""
    with Cluster(settings=["prekeys.requester_burst=0", "prekeys.total_burst=0",
                           "gateway.send_timeout=3s"]) as cluster:
        cluster.wait_balanced()
        nodes = list(cluster.nodes.values())
        [alice], [bob] = new_accounts(nodes[0], 2)
        publish_keys(nodes[0], [bob])
        shard = rest(nodes[0], bob, "GET", "/v1/account")[1]["shard"]
        leader = cluster.leader_of(shard)
        others = [n for i, n in cluster.nodes.items() if i != leader]

        def claim_with_retry(number):
            while True:
                status, response = claim(others[number % 2], alice, bob,
                                         Idempotency_Key=f"take {number}")
                if status != 503:
                    assert status == 200, response
                    return bundles(response)[0]

        with ThreadPoolExecutor(20) as pool:
            futures = [pool.submit(claim_with_retry, i) for i in range(100)]
            futures[20].result(WAIT_S)
            cluster.nodes[leader].kill()
            claimed = [w.result(2 * WAIT_S) for w in futures]
        for keys in ([b.onetime for b in claimed if b.onetime],
                     [b.kem for b in claimed if b.kem_kind == 1]):
            assert len(keys) == len(set(keys)) > 5
