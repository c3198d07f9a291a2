"""Checks docs/reference/openapi.yaml against a running server.

Every example request is sent in document order. The status, content type and fields of each
response must be exactly the documented ones.
"""

import http.client
import json
import re

import jsonschema
import pytest

from support.api.device import new_accounts
from support.api.openapi import (API, ROUTES, SOURCE, ExampleValues, example_of, send, strict,
                                 substitute)
from support.audit.audit_api import authorization, wait_signed
from support.mocks.push_service import settings
from support.server import Node
from support.testenv import BUILD, ROOT, WAIT_S

UPGRADE = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13",
           "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
           "Sec-WebSocket-Protocol": "quipu.v1.json"}


STRICT = strict(API["components"])


def validate(schema, value):
    jsonschema.Draft202012Validator({**strict(schema), "components": STRICT}).validate(value)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    work_dir = tmp_path_factory.mktemp("contracts")
    node = Node(work_dir / "data", ["registration.provider=log", "web.development=yes",
                                    "audit.checkpoint_interval=50ms", *settings(work_dir)]).start()
    yield node
    node.finish()


def requires_token(operation):
    """Returns whether a bearer token is the only way to authorize the route."""
    return operation["security"] == [{"token": []}]


def accepts_auditor(operation):
    return {"auditor": []} in operation["security"]


def takes_json(operation):
    return "application/json" in operation.get("requestBody", {}).get("content", {})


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
