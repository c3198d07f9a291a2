"""Authorization tests for every documented route that requires a token.

Each route's example request is sent with a missing, forged or revoked token. Another account's
resources must be indistinguishable from resources that do not exist.
"""

import json
import os
import re

import pytest

from support.api.device import new_accounts
from support.api.group import CREATE, Group
from support.api.keyring import Keyring, b64
from support.api.openapi import ROUTES, SOURCE, ExampleValues, example_of, send, substitute
from support.mocks.push_service import settings
from support.server import Node
from support.testenv import BUILD
from support.waiting import until

# Includes routes that also accept a signed URL. HEAD is excluded: its response has no body.
WITH_TOKEN = [(method, path) for method, path, operation in ROUTES
              if {"token": []} in operation["security"] and method != "HEAD"]
WITH_AUDITOR = [route for route in ROUTES if {"auditor": []} in route[2]["security"]]
# Any account that knows a media ID may use these routes.
MEDIA_READS = [("POST", "/v1/media/{media}/url"), ("GET", "/v1/media/{media}")]
# So may any account that has one of the group's changes, which only members receive.
REPLAY = ("POST", "/v1/groups/{group}/replay")
OWNED = [route for route in WITH_TOKEN if re.search("{(group|link|media)}", route[1]) and
         route not in [*MEDIA_READS, REPLAY]]


@pytest.fixture(scope="module")
def values(tmp_path_factory):
    work_dir = tmp_path_factory.mktemp("matrix")
    node = Node(work_dir / "data", ["registration.provider=log", "gateway.auth_failures=0",
                                    *settings(work_dir)]).start()
    values = ExampleValues(node)
    for method, path in (name.split() for name in SOURCE["routes"]):
        if path.startswith("/v1/verification") or name_of(method, path) in SETUP_ROUTES:
            url = re.sub(r"{(\w+)}", lambda m: str(values[m.group(1)]), path)
            token = values.token(method, path) if (method, path) in WITH_TOKEN else None
            body, headers = example_of(SOURCE["routes"][name_of(method, path)], values)
            status, _, content, fields = send(node.address, method, url, body, token, headers)
            assert status < 300, (method, path, content)
            values.record_response(method, path, json.loads(content or b"{}"), fields)
    yield values
    node.finish()


# These routes create the resources that other routes need. They run in document order.
SETUP_ROUTES = {
    "POST /v1/accounts", "POST /v1/devices/link", "PUT /v1/devices/list", "PUT /v1/keys",
    "POST /v1/groups", "POST /v1/groups/{group}/changes", "PUT /v1/groups/{group}/messages",
    "POST /v1/media", "PATCH /v1/media/{media}", "PUT /v1/devices/link/{link}/offer",
    "PUT /v1/devices/link/{link}/acceptance"}


def name_of(method, path):
    return f"{method} {path}"


def call(values, method, path, token, **ids):
    """Sends the route's example and returns (status, problem type). `ids` overrides IDs."""
    example = SOURCE["routes"][name_of(method, path)]
    url = re.sub(r"{(\w+)}", lambda m: str(ids.get(m.group(1)) or values[m.group(1)]), path)
    query = substitute(example.get("query_example", {}), {**values.live, **ids})
    url += "?" * bool(query) + "&".join(f"{k}={v}" for k, v in query.items())
    body, headers = example_of(example, values)
    status, _, content, _ = send(values.node.address, method, url, body, token, headers)
    return status, json.loads(content)["type"] if status >= 400 else None


@pytest.mark.parametrize("method, path", WITH_TOKEN, ids=[name_of(*r) for r in WITH_TOKEN])
def test_missing_forged_or_revoked_token_is_rejected(values, method, path):
    if BUILD.name == "tsan" and (method, path) == ("POST", "/v1/pictures"):
        pytest.skip("quipu-image is not built with TSan")
    (_, removed), = new_accounts(values.node, 1, devices=2)
    values.node.admin("device-remove", account=f"{removed.account:016x}", device=removed.number)
    signed, signature = removed.token.rsplit(".", 1)
    forged = f"{signed}.{signature[::-1]}"
    assert call(values, method, path, None) == (401, "/problems/token-missing")
    assert call(values, method, path, forged) == (401, "/problems/token-invalid")
    assert call(values, method, path, removed.token) == (403, "/problems/device-removed")


@pytest.mark.parametrize("method, path", OWNED, ids=[name_of(*r) for r in OWNED])
def test_foreign_resource_is_indistinguishable_from_a_missing_one(values, method, path):
    (outsider,), = new_accounts(values.node, 1)
    unknown_ids = {"group": f"{1 << 63 | int.from_bytes(os.urandom(7), 'big'):016x}",
                   "link": "AAAAAAAAAAAAAAAAAAAAAA", "media": os.urandom(16).hex()}
    foreign = call(values, method, path, outsider.token, offset=3)
    absent = call(values, method, path, outsider.token, offset=3, **unknown_ids)
    assert foreign == absent and foreign[0] >= 400


def test_replay_without_the_seal_does_not_reveal_that_a_group_exists(values):
    (outsider,), = new_accounts(values.node, 1)
    absent, keys = Group(), Keyring(outsider.account, [1])
    keys.list()
    creation = b64(absent.change(outsider, keys, CREATE))
    known = values["next_change"]   # The group has this one, which only its members know.
    forged = known[:-9] + ("B" if known[-9] == "A" else "A") + known[-8:]
    for group, change in (values["group"], forged), (f"{absent.id:016x}", creation):
        body = {"change": change, "seal": "A" * len(values["seal"])}
        status, _, content, _ = send(values.node.address, "POST", REPLAY[1].format(group=group),
                                     body, outsider.token, {})
        assert (status, json.loads(content)["type"]) == (422, "/problems/signature")


def test_audit_routes_reject_everything_but_a_valid_auditor_credential(values):
    revoked = values.node.auditor("revoked")
    values.node.admin("auditor-revoke", name="revoked")
    until(lambda: call(values, "GET", "/v1/audit/status", revoked)[0] == 401, "the revocation")
    for method, path, operation in WITH_AUDITOR:
        for credential in revoked, (values.auditor[0], "guess"):
            assert call(values, method, path, credential) == (401, "/problems/token-invalid"), path
        for token in None, values.alice.token:
            result = call(values, method, path, token)
            assert (result == (401, "/problems/token-missing")) != ({} in operation["security"])
    assert call(values, "GET", "/v1/sync", values.auditor) == (401, "/problems/token-missing")
