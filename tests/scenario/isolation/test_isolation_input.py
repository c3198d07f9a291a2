"""Boundary values get a 4xx response, the same one on both transports, and never stop a node."""

import asyncio
import re
import subprocess
import sys

import pytest

from support.api import wire
from support.api.device import RequestError, new_accounts
from support.api.keyring import rest
from support.testenv import WAIT_S

LARGEST = 2 ** 53 - 1


def over_stream(node, device, name, fields, protocol=wire.CBOR):
    """Returns (status, frame or problem), and checks that the session survives."""
    async def exchange():
        await device.connect(node.address, protocol)
        try:
            result = 200, await device.request(name, **fields)
        except RequestError as refused:
            result = refused.problem["status"], refused.problem
        await device.request("ping")
        await device.close()
        return result
    return asyncio.run(exchange())


def send_both_ways(node, device, fields):
    """Returns the set of (status, problem type) from the stream and from REST."""
    body = wire._to_json(fields)
    return {(status, response.get("type")) for status, response in (
        over_stream(node, device, "send", fields),
        rest(node, device, "PUT", f"/v1/messages/{body.pop('to')}", body))}


@pytest.mark.parametrize("protocol", [wire.JSON, wire.CBOR])
def test_sync_with_the_largest_cursor_is_rejected(fresh_node, protocol):
    (device,), = new_accounts(fresh_node, 1)
    for name, value, status in (("cursor", LARGEST, 400), ("cursor", LARGEST - 1, 200),
                                ("before", LARGEST, 200)):
        frame = {"limit": 1, name: value}
        assert over_stream(fresh_node, device, "sync", frame, protocol)[0] == status
        assert rest(fresh_node, device, "GET", f"/v1/sync?{name}={value}")[0] == status


def test_a_send_without_its_predecessor_gets_409(node):
    (alice,), (bob,) = new_accounts(node, 2)
    fields = alice.compose(bob.account, b"early", seq=6, after=1)
    assert send_both_ways(node, alice, fields) == {(409, "/problems/gap")}


def test_a_send_with_oversized_own_keys_is_not_delivered(node):
    (alice, _), (bob, _) = new_accounts(node, 2, devices=2)
    own = [{"device": n, "kind": 2, "bytes": bytes(2048)} for n in range(1, 9)]
    fields = alice.compose(bob.account, b"large", own=own)
    assert send_both_ways(node, alice, fields) == {(413, "/problems/too-large")}
    assert rest(node, bob, "GET", "/v1/sync")[1]["items"] == []


def test_an_overlong_path_parameter_gets_the_status_of_any_malformed_one(node):
    (device,), = new_accounts(node, 1)
    for method, path, status in (("DELETE", "/v1/contacts/", 400), ("GET", "/v1/groups/", 404)):
        for length in 17, 63, 64, 600:
            assert rest(node, device, method, path + "a" * length)[0] == status


def test_a_short_run_of_the_api_fuzzer_finds_nothing():
    run = subprocess.run(
        [sys.executable, "-m", "apifuzz.run", "--seed=1", "--nodes=1", "--steps=500"],
        capture_output=True, text=True, timeout=10 * WAIT_S)
    assert run.returncode == 0, run.stdout + run.stderr
    # A new limit or credential must not leave the fuzzer with nothing but rejections.
    for operation in ("frame send", "frame sync", "PUT /v1/messages/{account}", "PUT /v1/keys",
                      "PUT /v1/devices/link/{link}", "POST /v1/groups/{group}/changes",
                      "PUT /v1/groups/{group}/messages", "PATCH /v1/media/{media}"):
        assert re.search(rf"^{re.escape(operation)} +20\d:", run.stdout, re.M), run.stdout
