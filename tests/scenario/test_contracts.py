"""Checks docs/reference/openapi.yaml against a running server.

Every example request is sent in document order. The status, content type and fields of each
response must be exactly the documented ones.
"""

import hashlib
import http.client
import json
import os
import re

import jsonschema
import pytest
import yaml

from lib.testenv import BUILD, ROOT, WAIT_S
from lib.audit_api import authorization, wait_signed
from lib.device import new_accounts
from lib.group import ADD, CREATE, Group
from lib.keyring import Keyring, rest, b64
from lib.phones import Phone, code_reader, pubkey, signer_of
from lib.push_service import settings
from lib.server import Node

API = yaml.safe_load((ROOT / "docs/reference/openapi.yaml").read_text())
SOURCE = yaml.safe_load((ROOT / "gateway/rest/rest.yaml").read_text())
ROUTES = [(method.upper(), path, operation) for path, methods in API["paths"].items()
          for method, operation in methods.items()]
UPGRADE = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13",
           "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
           "Sec-WebSocket-Protocol": "quipu.v1.json"}


def strict(schema):
    """Returns a copy of the schema that rejects undocumented properties."""
    if isinstance(schema, list):
        return [strict(s) for s in schema]
    if not isinstance(schema, dict):
        return schema
    result = {name: strict(s) for name, s in schema.items()}
    if isinstance(schema.get("properties"), dict) and schema.get("type") == "object":
        result.setdefault("additionalProperties", False)
    return result


STRICT = strict(API["components"])


def validate(schema, value):
    jsonschema.Draft202012Validator({**strict(schema), "components": STRICT}).validate(value)


def send(address, method, path, body=None, token=None, headers={}):
    """Returns (status, media type, content, headers)."""
    headers = dict(headers)
    if token:
        headers["Authorization"] = authorization(token)
    if isinstance(body, (dict, list)):
        headers["Content-Type"] = "application/json"
        body = json.dumps(body)
    c = http.client.HTTPConnection(address, timeout=WAIT_S)
    try:
        c.request(method, path, body, headers)
        response = c.getresponse()
        kind = (response.headers["Content-Type"] or "").split(";")[0]
        return (response.status, kind, b"" if response.status == 101 else response.read(),
                response.headers)
    finally:
        c.close()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    work_dir = tmp_path_factory.mktemp("contracts")
    node = Node(work_dir / "data", ["registration.provider=log", "web.development=yes",
                                    "audit.checkpoint_ms=50ms", *settings(work_dir)]).start()
    yield node
    node.finish()


def example_of(route, values):
    """Returns (body, headers) of a route's example request."""
    fields = dict(route.get("headers", {}))
    if "raw" in route:
        return route["example"], {**fields, "Content-Type": route["raw"]}
    return substitute(route["example"], values) if "body" in route else None, fields


def requires_token(operation):
    """Returns whether a bearer token is the only way to authorize the route."""
    return operation["security"] == [{"token": []}]


def accepts_auditor(operation):
    return {"auditor": []} in operation["security"]


def takes_json(operation):
    return "application/json" in operation.get("requestBody", {}).get("content", {})


class ExampleValues:
    """Real values for the $placeholders in the examples of gateway/rest/rest.yaml."""

    def __init__(self, node):
        self.node = node
        self.phone = Phone("+46 70 123 45 67", code_reader(node))
        (self.alice, _), (self.bob,) = new_accounts(node, 1, devices=2) + new_accounts(node, 1)
        keys, bob_keys = Keyring(self.alice.account, [1, 2]), Keyring(self.bob.account, [1])
        for path, body in (("/v1/devices/list", {"list": b64(bob_keys.list())}),
                           ("/v1/keys", {"keys": b64(bob_keys.prekeys(1))}),
                           ("/v1/profile", {"profile": "AAAA"})):
            assert rest(node, self.bob, "PUT", path, body)[0] in (200, 204)
        self.signers = {self.alice.token: signer_of(self.alice, keys),
                        self.bob.token: signer_of(self.bob, bob_keys)}
        group = Group()
        change = group.last = group.change(self.alice, keys, CREATE)
        group.gepoch = 1
        next_secret = os.urandom(32)
        self.live = {
            "account": f"{self.bob.account:016x}", "device": 2, "number": self.phone.number,
            "list": b64(keys.list()), "keys": b64(keys.prekeys(1)),
            "hash": b64(bytes(32)), "group": f"{group.id:016x}", "change": b64(change),
            "next_change": b64(group.change(self.alice, keys, ADD, [self.bob])),
            "identity": b64(pubkey(self.phone.identity)),
            "auth_key": b64(pubkey(self.phone.auth)),
            "refresh": b64(hashlib.sha256(self.phone.refresh_secret).digest()),
            "xwing": b64(os.urandom(1216)),
            **{name: SOURCE["samples"][name]
               for name in ("element", "prefix", "p256dh", "push_auth", "consumer", "level", "tile",
                            "version")},
            "shard": 0, "offset": 0}
        self.auditor = node.auditor()
        self.next_secret = next_secret

    def __getitem__(self, name):
        if name == "mid":
            return b64(os.urandom(16))
        if name == "demo_key":
            return (self.node.data / "demo.key").read_text()
        if name == "code":
            return self.phone.codes(self.phone.number)
        if name == "other_verification":
            other = Phone("+46 70 123 45 68", self.phone.codes)
            other.verify(self.node.address)
            return other.verification
        if name in ("own_account", "present", "next", "signature"):
            body = self.phone.refresh_body(self.next_secret)
            return body["account" if name == "own_account" else name]
        return self.live[name]

    def token(self, method, path):
        if path.startswith("/v1/audit/"):
            return self.auditor
        if path == "/v1/tokens":
            return self.bob.token
        uses_phone = path.startswith(("/v1/accounts/", "/v1/devices/link"))
        return self.phone.token if uses_phone else self.alice.token

    def record_response(self, method, path, response, fields={}):
        """Saves the values from a response that later examples need."""
        if (method, path) == ("POST", "/v1/media"):
            self.live["media"] = fields["Location"].rsplit("/", 1)[-1]
        if (method, path) == ("POST", "/v1/pictures"):
            self.live["picture"] = response["id"]
        if (method, path) == ("POST", "/v1/verification"):
            self.live["verification"] = response["id"]
        elif (method, path) == ("POST", "/v1/accounts"):
            self.phone.account, self.phone.device = response["account"], response["device"]
            self.phone.token = response["token"]
            self.signers[self.phone.token] = self.phone.signer()
        elif (method, path) == ("POST", "/v1/devices/link"):
            self.live["link"] = response["id"]
        elif method == "PUT" and path in ("/v1/messages/{account}", "/v1/groups/{group}/messages"):
            self.live.update(shard=response["shard"], offset=response["offset"])


def substitute(example, values):
    if isinstance(example, dict):
        return {substitute(k, values): substitute(v, values) for k, v in example.items()}
    if isinstance(example, list):
        return [substitute(v, values) for v in example]
    if isinstance(example, str) and example.startswith("$"):
        return values[example[1:]]
    return example


def validate_headers(documented, fields):
    """Validates the response headers that the document defines as components.

    Such a header may appear only where it is documented, and a documented ETag is mandatory.
    """
    expected = documented.get("headers", {})
    for name, header in API["components"]["headers"].items():
        value = fields[name]
        assert value is None or name in expected, f"{name} is not in the document"
        assert value is not None or name != "ETag" or name not in expected, "no ETag"
        if value is not None:
            kind = header["schema"]["type"]
            validate(header["schema"], int(value) if kind == "integer" else value)


def documented_problem(operation, response):
    """Asserts that the response is a problem documented for the route. Returns its name."""
    status, kind, content, fields = response
    assert kind == "application/problem+json", response
    problem = json.loads(content)
    validate({"$ref": "#/components/schemas/Problem"}, problem)
    name = problem["type"].rsplit("/", 1)[-1]
    documented = operation["responses"][str(status)]
    documented = API["components"]["responses"][documented["$ref"].rsplit("/", 1)[-1]]
    assert name in documented["content"][kind]["examples"], (name, documented)
    validate_headers(documented, fields)
    return name


def test_every_problem_type_is_documented():
    """Covers the problem names that appear as literals in http_problem() calls."""
    text = "".join(file.read_text() for file in (ROOT / "gateway").rglob("*.c"))
    used = set(re.findall(r'http_problem\(\w+, \d+, "([a-z-]+)"', text))
    known = set(API["components"]["examples"]) | {"method-not-allowed"}  # belongs to no route
    assert len(used) > 15 and used <= known, used - known


def test_documented_routes_match_the_route_tables():
    tables = {(method, path) for file in (ROOT / "gateway").rglob("*.c")
              for method, path in re.findall(r'^\t\{ "([A-Z]+)", "(/[^"]*)",',
                                             file.read_text().replace("{*}", "{}"), re.M)}
    assert len(tables) > 40
    assert {(m, re.sub(r"{\w+}", "{}", p)) for m, p, _ in ROUTES} == tables


@pytest.mark.skipif(BUILD.name == "tsan", reason="quipu-image is not built with TSan")
def test_examples_get_the_documented_responses(node):
    values = ExampleValues(node)
    failures = []
    for name, route in SOURCE["routes"].items():
        method, path = name.split()
        operation = API["paths"][path][method.lower()]
        body, headers = example_of(route, values)
        if "body" in route:
            content = operation["requestBody"]["content"]["application/json"]
            validate(content["schema"], content["example"])
            validate(content["schema"], body)
        url = re.sub(r"{(\w+)}", lambda m: str(values[m.group(1)]), path)
        if path.startswith("/v1/audit/"):
            wait_signed(node)
        query = substitute(route.get("query_example", {}), values)
        url += "?" * bool(query) + "&".join(f"{k}={v}" for k, v in query.items())
        token = values.token(method, path) if operation["security"] else None
        status, kind, content, fields = send(node.address, method, url, body, token,
                                             UPGRADE if path == "/v1/stream" else headers)
        if any(p["name"] == "Quipu-Signature" for p in operation["parameters"]):
            assert documented_problem(
                operation, (status, kind, content, fields)) == "signature-required"
            header = values.signers[token].header(fields["Quipu-Challenge"], method, url, body)
            status, kind, content, fields = send(node.address, method, url, body, token,
                                                 {"Quipu-Signature": header})
        documented = operation["responses"].get(str(status))
        if (not documented or status >= 400 or
            ([kind] if kind else []) != list(documented.get("content", {}))):
            failures.append(f"{name}: {status} {kind} {content[:300]}")
            continue
        absent = [name for name in route.get("response_headers", []) if fields[name] is None]
        if absent:
            failures.append(f"{name}: missing headers {absent}")
        try:
            validate_headers(documented, fields)
        except (AssertionError, jsonschema.ValidationError) as e:
            failures.append(f"{name}: {e}")
        if "304" in operation["responses"]:
            conditional = send(node.address, method, url, body, token,
                               {"If-None-Match": fields["ETag"]})
            if conditional[0] != 304 or conditional[2] or conditional[3]["ETag"] != fields["ETag"]:
                failures.append(f"{name}: status {conditional[0]} for the current ETag")
        if kind.endswith("json"):
            response = json.loads(content)
            try:
                validate(documented["content"][kind]["schema"], response)
            except jsonschema.ValidationError as e:
                failures.append(f"{name}: {e.message}: {response}")
            values.record_response(method, path, response)
        elif method == "POST":
            values.record_response(method, path, None, fields)
    assert not failures, "\n".join(failures)


def test_protected_routes_require_a_token(node):
    for method, path, operation in ROUTES:
        if requires_token(operation) or operation["security"] == [{"auditor": []}]:
            url = re.sub(r"{\w+}", "1", path)
            body = {} if takes_json(operation) else None
            response = send(node.address, method, url, body)
            assert response[0] == 401 and documented_problem(operation, response) == "token-missing"


def test_invalid_requests_get_documented_problems(node):
    """Sends malformed IDs, IDs of the wrong kind, unknown IDs and invalid bodies."""
    (device,), = new_accounts(node, 1)
    auditor = node.auditor()
    seen = set()
    for method, path, operation in ROUTES:
        token = auditor if accepts_auditor(operation) else device.token
        for value in "1", "00000000000000aa", "80000000000000aa":
            response = send(node.address, method, re.sub(r"{\w+}", value, path),
                            {} if takes_json(operation) else None, token)
            if response[0] >= 400 and method != "HEAD":   # a HEAD response has no body
                seen.add(documented_problem(operation, response))
        if takes_json(operation):
            for kind, body, name in (("text/plain", "{}", "media-type"),
                                     ("application/json", "[]", "bad-request")):
                c = http.client.HTTPConnection(node.address, timeout=WAIT_S)
                c.request(method, re.sub(r"{\w+}", "80000000000000aa", path), body, {
                    "Content-Type": kind, "Authorization": authorization(token)})
                response = c.getresponse()
                got = documented_problem(operation, (
                    response.status, response.headers["Content-Type"], response.read(),
                    response.headers))
                assert got in (name, "not-found", "no-device-key"), (method, path, got)
                c.close()
    assert seen >= {"bad-request", "not-found", "upgrade-required"}, seen
