"""How people deal with each other: contacts, requests, blocks, settings, sealed profile
and state over REST; signals and presence between the gateways of a cluster."""

import asyncio
import base64
import json
import os
import subprocess
import time
import urllib.error
import urllib.request

import pytest

from lib.checked import BUILD, WAIT_S
from lib.device import people
from lib.waiting import soon

REQUEST = 2     # flag of a record


def run(coroutine):
    return asyncio.run(asyncio.wait_for(coroutine, 4 * WAIT_S))


def text(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def call(node, device, method, path, body=None, **headers):
    """(status, ETag, JSON or None)"""
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    if body is not None:
        headers["Content-Type"] = "application/json"
    request = urllib.request.Request(
        f"http://{node.address}{path}",
        None if body is None else json.dumps(body).encode(),
        {"Authorization": f"Bearer {device.token}", **headers}, method=method)
    try:
        with urllib.request.urlopen(request, timeout=WAIT_S) as answer:
            content = answer.read()
            return (answer.status, answer.headers["ETag"],
                    json.loads(content) if content else None)
    except urllib.error.HTTPError as e:
        content = e.read()
        return e.code, e.headers["ETag"], json.loads(content) if content else None


def name(answer):
    return answer[2]["type"].rsplit("/", 1)[-1]


def relation(device):
    return f"/v1/contacts/{device.account:016x}"


def relate(node, device, other, **flags):
    answer = call(node, device, "PUT", relation(other), flags)
    assert answer[0] == 204, answer


def test_requests_and_blocks(cluster):
    node = cluster.any()

    async def talk():
        (ann,), (bob,) = people(node, 2)
        await ann.connect(node.address)
        await bob.connect(cluster.nodes[2].address)
        await ann.send(bob.account, b"1")
        # From here on Bob's account has rules.
        assert call(node, bob, "PUT", "/v1/settings", {})[0] == 204
        await ann.send(bob.account, b"2")
        await bob.wait_inbox(2)
        assert [bob.inbox[n]["flags"] for n in (1, 2)] == [0, REQUEST]
        await bob.send(ann.account, b"hello")

        def contacts():
            return call(node, bob, "GET", "/v1/contacts")[2]["contacts"]
        assert await soon(contacts, "what goes beside the send") == [
            {"account": f"{ann.account:016x}", "accepted": True, "blocked": False}]
        await ann.send(bob.account, b"3")
        relate(node, bob, ann, blocked=True)
        ack = await ann.send(bob.account, b"4")
        assert ack["offset"] >= 0 and "n" not in ack
        await ann.send(bob.account, b"5")
        relate(node, bob, ann, accepted=True)
        await ann.send(bob.account, b"6")
        await bob.wait_inbox(4)
        assert bob.bodies() == [b"1", b"2", b"3", b"6"]
        assert [bob.inbox[n]["flags"] for n in (3, 4)] == [0, 0]
        assert call(node, bob, "DELETE", relation(ann))[0] == 204
        assert contacts() == []
        await ann.close()
        await bob.close()
    run(talk())


def test_two_devices_do_not_undo_each_other(cluster):
    one, two = cluster.nodes[1], cluster.nodes[2]
    (a, b), = people(one, 1, devices=2)
    status, tag, settings = call(one, a, "GET", "/v1/settings")
    assert status == 200
    assert settings == {"receipts": True, "presence": True, "requests": False,
                        "discovery": True}
    changed = call(two, b, "PUT", "/v1/settings", {"receipts": False}, If_Match=tag)
    assert changed[0] == 204 and changed[1] != tag
    late = call(one, a, "PUT", "/v1/settings", {"presence": False}, If_Match=tag)
    assert (late[0], name(late), late[1]) == (412, "if-match", changed[1])
    assert call(one, a, "GET", "/v1/settings")[2] == {
        "receipts": False, "presence": True, "requests": True, "discovery": True}
    assert call(one, a, "GET", "/v1/settings", If_None_Match=changed[1])[0] == 304


def test_a_profile_is_for_others_too(cluster):
    node = cluster.any()
    (ann,), (bob,) = people(node, 2)
    other = f"/v1/profile/{ann.account:016x}"
    absent = call(node, bob, "GET", "/v1/profile/00000000000000aa")
    none = call(node, bob, "GET", other)
    assert (none[0], name(none)) == (absent[0], name(absent)) == (404, "not-found")
    sealed = {"profile": text(os.urandom(16384))}
    put = call(node, ann, "PUT", "/v1/profile", sealed, If_None_Match="*")
    assert put[0] == 204
    assert call(node, ann, "PUT", "/v1/profile", {"profile": "AA"},
                If_None_Match="*")[0] == 412
    assert call(node, bob, "GET", other) == (200, put[1], sealed)
    assert call(node, ann, "GET", "/v1/profile") == (200, put[1], sealed)
    relate(node, ann, bob, blocked=True)
    assert call(node, bob, "GET", other)[0] == 404
    large = call(node, ann, "PUT", "/v1/profile", {"profile": text(bytes(16385))})
    assert (large[0], name(large), large[2]["limit"]) == (413, "too-large", 16384)


def test_a_state_of_a_mebibyte_comes_back(cluster):
    one, two = cluster.nodes[1], cluster.nodes[2]
    (a, b), = people(one, 1, devices=2)
    assert call(one, a, "GET", "/v1/state")[0] == 404
    first, second = ({"state": text(os.urandom(n))} for n in (1 << 20, 100001))
    put = call(one, a, "PUT", "/v1/state", first, If_None_Match="*")
    assert put[0] == 204
    assert call(two, b, "GET", "/v1/state") == (200, put[1], first)
    assert call(two, b, "PUT", "/v1/state", second, If_Match='"7"')[0] == 412
    assert call(two, b, "PUT", "/v1/state", second, If_Match=put[1])[0] == 204
    assert call(one, a, "GET", "/v1/state")[2] == second
    assert call(one, a, "PUT", "/v1/state", {"state": ""})[0] == 204
    assert call(one, a, "GET", "/v1/state")[0] == 404
    assert call(one, a, "PUT", "/v1/state",
                {"state": text(bytes((1 << 20) + 1))})[0] == 413


@pytest.mark.parametrize("method, path, body, headers", [
    ("PUT", "/v1/contacts/00000000000000aa", {}, {}),
    ("PUT", "/v1/contacts/00000000000000aa", {"blocked": 1}, {}),
    ("PUT", "/v1/contacts/nobody", {"blocked": True}, {}),
    ("DELETE", "/v1/contacts/0000000000000000", None, {}),
    ("PUT", "/v1/settings", {"presence": "no"}, {}),
    ("PUT", "/v1/settings", [], {}),
    ("PUT", "/v1/settings", {}, {"If_Match": "W/\"1\""}),
    ("PUT", "/v1/settings", {}, {"If_Match": "\"1\", \"2\""}),
    ("PUT", "/v1/settings", {}, {"If_Match": "\"99999999999999999999\""}),
    ("PUT", "/v1/profile", {"profile": "=="}, {}),
    ("PUT", "/v1/profile", {}, {}),
    ("GET", "/v1/profile/xyz", None, {}),
    ("PUT", "/v1/state", {"state": 7}, {}),
])
def test_what_is_malformed_is_refused(cluster, method, path, body, headers):
    node = cluster.any()
    (device,), = people(node, 1)
    answer = call(node, device, method, path, body, **headers)
    assert (answer[0], name(answer)) == (400, "bad-request")


def test_a_removed_device_has_no_say(cluster):
    node = cluster.any()
    (a, b), = people(node, 1, devices=2)
    node.admin("device-remove", account=f"{b.account:016x}", device=b.number)
    for method, path, body in (("GET", "/v1/contacts", None), ("GET", "/v1/state", None),
                               ("GET", "/v1/profile", None),
                               ("GET", f"/v1/profile/{a.account:016x}", None),
                               ("PUT", "/v1/settings", {})):
        answer = call(node, b, method, path, body)
        assert (answer[0], name(answer)) == (403, "device-removed")
    assert call(node, a, "GET", "/v1/contacts")[0] == 200


def test_signals_and_presence_cross_gateways(cluster):
    one, two = cluster.nodes[1], cluster.nodes[2]

    async def talk():
        (ann,), (bob, phone), (eve,) = (people(one, 1) + people(one, 1, devices=2) +
                                        people(one, 1))
        relate(one, bob, ann, accepted=True)
        for device, node in ((ann, one), (bob, two), (phone, one), (eve, two)):
            await device.connect(node.address)

        async def typing(device, **more):
            await device.stream.put("signal", to=bob.account, kind="typing",
                                    body=b"sealed", ttl=6, **more)
        await typing(eve)
        await typing(ann)
        for device in (bob, phone):
            await device.until(lambda d=device: d.heard)
            (what, frame), = device.heard
            assert what == "signal" and frame["from"] == ann.account
            assert (frame["kind"], frame["body"], frame["ttl"], frame["dev"]) == (
                "typing", b"sealed", 6, ann.number)
        await typing(ann, dev=phone.number)
        await phone.until(lambda: len(phone.heard) == 2)
        assert len(bob.heard) == 1

        # Bob has accepted Ann, and nobody has accepted Eve.
        await bob.stream.put("presence", presence=1)
        await bob.ask("ping")
        await eve.ask("watch", accounts=[bob.account])
        await ann.ask("watch", accounts=[bob.account])
        await ann.until(lambda: ann.heard)
        assert ann.heard == [("presence", {"presence": 1, "from": bob.account})]
        await bob.stream.put("presence", presence=0)
        await ann.until(lambda: len(ann.heard) == 2)
        _, away = ann.heard[1]
        assert away["presence"] == 0
        assert abs(away["last"] - time.time() / 60) < 3
        assert eve.heard == []
        for device in (ann, bob, phone, eve):
            await device.close()
    run(talk())


def test_rows_are_shown_by_the_names_of_their_tables(fresh_node):
    (ann,), (bob,) = people(fresh_node, 2)
    relate(fresh_node, ann, bob, accepted=True)
    assert call(fresh_node, ann, "PUT", "/v1/profile", {"profile": "AA"})[0] == 204
    fresh_node.stop()
    rows = subprocess.run([BUILD / "quipu-dump", fresh_node.data / "shards"], text=True,
                          capture_output=True, check=True, timeout=WAIT_S).stdout
    for table in ("account", "device", "contacts", "profile"):
        assert f"table={table} " in rows
    assert "table=?" not in rows
