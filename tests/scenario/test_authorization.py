"""Who may call what: every documented route that wants a token, with a good body, by callers
who have no right to it, and what is others' beside what does not exist."""

import json
import os
import re

import pytest

from lib.device import people
from lib.push_service import settings
from lib.server import Node
from test_contracts import ROUTES, SOURCE, World, example_of, filled, send

# Also those that a signed URL opens as well.  The answer to a HEAD says no problem's name.
WITH_TOKEN = [(method, path) for method, path, operation in ROUTES
              if operation["security"] and method != "HEAD"]
READS = [("POST", "/v1/media/{media}/url"), ("GET", "/v1/media/{media}")]   # by who has the id
OWNED = [route for route in WITH_TOKEN if re.search("{(group|link|media)}", route[1]) and
         route not in READS]


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    folder = tmp_path_factory.mktemp("matrix")
    node = Node(folder / "data", ["registration.provider=log", *settings(folder)]).start()
    world = World(node)
    for method, path in (name.split() for name in SOURCE["routes"]):
        if path.startswith("/v1/verification") or name_of(method, path) in MAKES:
            url = re.sub(r"{(\w+)}", lambda m: str(world[m.group(1)]), path)
            token = world.token(method, path) if (method, path) in WITH_TOKEN else None
            body, head = example_of(SOURCE["routes"][name_of(method, path)], world)
            status, _, content, fields = send(node.address, method, url, body, token, head)
            assert status < 300, (method, path, content)
            world.heard(method, path, json.loads(content or b"{}"), fields)
    yield world
    node.finish()


# What others need: in the order of the document.
MAKES = {"POST /v1/accounts", "POST /v1/devices/link", "PUT /v1/devices/list", "PUT /v1/keys",
         "POST /v1/groups", "POST /v1/groups/{group}/changes", "PUT /v1/groups/{group}/messages",
         "POST /v1/media", "PATCH /v1/media/{media}"}


def name_of(method, path):
    return f"{method} {path}"


def call(world, method, path, token, **ids):
    """(status, problem) of the documented example; a name in `ids` is another's."""
    said = SOURCE["routes"][name_of(method, path)]
    url = re.sub(r"{(\w+)}", lambda m: str(ids.get(m.group(1)) or world[m.group(1)]), path)
    ask = filled(said.get("query_example", {}), {**world.live, **ids})
    url += "?" * bool(ask) + "&".join(f"{k}={v}" for k, v in ask.items())
    body, head = example_of(said, world)
    status, _, content, _ = send(world.node.address, method, url, body, token, head)
    return status, json.loads(content)["type"] if status >= 400 else None


# The example's change is another's; a device that is gone is gone.
AFTER_REMOVAL = {"PUT /v1/devices/list": (400, "/problems/bad-request"),
                 "POST /v1/groups": (403, "/problems/forbidden"),
                 "POST /v1/groups/{group}/changes": (403, "/problems/forbidden")}


@pytest.mark.parametrize("method, path", WITH_TOKEN, ids=[name_of(*r) for r in WITH_TOKEN])
def test_a_caller_without_a_right_is_refused(world, method, path):
    (_, removed), = people(world.node, 1, devices=2)
    world.node.admin("device-remove", account=f"{removed.account:016x}", device=removed.number)
    signed, signature = removed.token.rsplit(".", 1)
    forged = f"{signed}.{signature[::-1]}"
    assert call(world, method, path, None) == (401, "/problems/token-missing")
    assert call(world, method, path, forged) == (401, "/problems/token-invalid")
    refusal = call(world, method, path, removed.token)
    assert refusal == AFTER_REMOVAL.get(name_of(method, path),
                                        (403, "/problems/device-removed"))


@pytest.mark.parametrize("method, path", OWNED, ids=[name_of(*r) for r in OWNED])
def test_what_is_others_is_as_absent(world, method, path):
    (stranger,), = people(world.node, 1)
    nothing = {"group": f"{1 << 63 | int.from_bytes(os.urandom(7), 'big'):016x}",
               "link": "AAAAAAAAAAAAAAAAAAAAAA", "media": os.urandom(16).hex()}
    theirs = call(world, method, path, stranger.token, offset=3)
    absent = call(world, method, path, stranger.token, offset=3, **nothing)
    assert theirs == absent and theirs[0] >= 400
