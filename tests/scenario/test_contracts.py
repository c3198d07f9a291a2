"""docs/reference/openapi.yaml against a server: every example is sent, in the order of the document,
and the answer's status, type and members are the documented ones, no more and no fewer."""

import hashlib
import http.client
import json
import os
import re

import jsonschema
import pytest
import yaml

from lib.checked import ROOT, WAIT_S
from lib.device import people
from lib.group import ADD, CREATE, Group
from lib.keyring import Keyring, rest, text
from lib.phones import Phone, codes_of, public, signer_of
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
    """Members that the document does not name are errors here."""
    if isinstance(schema, list):
        return [strict(s) for s in schema]
    if not isinstance(schema, dict):
        return schema
    made = {name: strict(s) for name, s in schema.items()}
    if isinstance(schema.get("properties"), dict) and schema.get("type") == "object":
        made.setdefault("additionalProperties", False)
    return made


STRICT = strict(API["components"])


def judge(schema, value):
    jsonschema.Draft202012Validator({**strict(schema), "components": STRICT}).validate(value)


def send(address, method, path, body=None, token=None, headers={}):
    """(status, media type, content, header fields)"""
    headers = dict(headers)
    if token:
        headers["Authorization"] = f"Bearer {token}"
    if isinstance(body, (dict, list)):
        headers["Content-Type"] = "application/json"
        body = json.dumps(body)
    c = http.client.HTTPConnection(address, timeout=WAIT_S)
    try:
        c.request(method, path, body, headers)
        answer = c.getresponse()
        kind = (answer.headers["Content-Type"] or "").split(";")[0]
        return (answer.status, kind, b"" if answer.status == 101 else answer.read(),
                answer.headers)
    finally:
        c.close()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("contracts")
    node = Node(folder / "data", ["registration.provider=log", *settings(folder)]).start()
    yield node
    node.finish()


def example_of(said, world):
    """(body, head fields) of a route's example."""
    fields = dict(said.get("headers", {}))
    if "raw" in said:
        return said["example"], {**fields, "Content-Type": said["raw"]}
    return filled(said["example"], world) if "body" in said else None, fields


def wants_token(operation):
    """It, and nothing else, opens the route."""
    return operation["security"] == [{"token": []}]


def wants_json(operation):
    return "application/json" in operation.get("requestBody", {}).get("content", {})


class World:
    """Live values for the samples of gateway/rest/rest.yaml."""

    def __init__(self, node):
        self.node = node
        self.phone = Phone("+46 70 123 45 67", codes_of(node))
        (self.alice, _), (self.bob,) = people(node, 1, devices=2) + people(node, 1)
        keys, others = Keyring(self.alice.account, [1, 2]), Keyring(self.bob.account, [1])
        for path, body in (("/v1/devices/list", {"list": text(others.list())}),
                           ("/v1/keys", {"keys": text(others.prekeys(1))}),
                           ("/v1/profile", {"profile": "AAAA"})):
            assert rest(node, self.bob, "PUT", path, body)[0] in (200, 204)
        self.signers = {self.alice.token: signer_of(self.alice, keys),
                        self.bob.token: signer_of(self.bob, others)}
        group = Group()
        change = group.last = group.change(self.alice, keys, CREATE)
        group.gepoch = 1
        following = os.urandom(32)
        self.live = {
            "account": f"{self.bob.account:016x}", "device": 2, "number": self.phone.number,
            "list": text(keys.list()), "keys": text(keys.prekeys(1)),
            "hash": text(bytes(32)), "group": f"{group.id:016x}", "change": text(change),
            "next_change": text(group.change(self.alice, keys, ADD, [self.bob])),
            "identity": text(public(self.phone.identity)),
            "auth_key": text(public(self.phone.auth)),
            "refresh": text(hashlib.sha256(self.phone.present).digest()),
            "xwing": text(os.urandom(1216)),
            **{name: SOURCE["samples"][name]
               for name in ("element", "prefix", "p256dh", "push_auth")}}
        self.following = following

    def __getitem__(self, name):
        if name == "mid":
            return text(os.urandom(16))
        if name == "code":
            return self.phone.codes(self.phone.number)
        if name == "other_verification":
            other = Phone("+46 70 123 45 68", self.phone.codes)
            other.verify(self.node.address)
            return other.verification
        if name in ("own_account", "present", "next", "signature"):
            said = self.phone.renewal(self.following)
            return said["account" if name == "own_account" else name]
        return self.live[name]

    def token(self, method, path):
        if path == "/v1/tokens":
            return self.bob.token
        of_phone = path.startswith(("/v1/accounts/", "/v1/devices/link"))
        return self.phone.token if of_phone else self.alice.token

    def heard(self, method, path, answer, fields={}):
        """What later examples need of this one's answer."""
        if (method, path) == ("POST", "/v1/media"):
            self.live["media"] = fields["Location"].rsplit("/", 1)[-1]
        if (method, path) == ("POST", "/v1/pictures"):
            self.live["picture"] = answer["id"]
        if (method, path) == ("POST", "/v1/verification"):
            self.live["verification"] = answer["id"]
        elif (method, path) == ("POST", "/v1/accounts"):
            self.phone.account, self.phone.device = answer["account"], answer["device"]
            self.phone.token = answer["token"]
            self.signers[self.phone.token] = self.phone.signer()
        elif (method, path) == ("POST", "/v1/devices/link"):
            self.live["link"] = answer["id"]
        elif (method, path) == ("PUT", "/v1/groups/{group}/messages"):
            self.live["offset"] = answer["offset"]


def filled(example, world):
    if isinstance(example, dict):
        return {filled(k, world): filled(v, world) for k, v in example.items()}
    if isinstance(example, list):
        return [filled(v, world) for v in example]
    if isinstance(example, str) and example.startswith("$"):
        return world[example[1:]]
    return example


def fits(documented, fields):
    """Fields that the document has for the answer, where they came, are as it says; the
    version always comes.  No others of that kind do."""
    said = documented.get("headers", {})
    for name, header in API["components"]["headers"].items():
        value = fields[name]
        assert value is None or name in said, f"{name} is not in the document"
        assert value is not None or name != "ETag" or name not in said, "no ETag"
        if value is not None:
            kind = header["schema"]["type"]
            judge(header["schema"], int(value) if kind == "integer" else value)


def refused(operation, answer):
    """A problem that the document has for the route."""
    status, kind, content, fields = answer
    assert kind == "application/problem+json", answer
    problem = json.loads(content)
    judge({"$ref": "#/components/schemas/Problem"}, problem)
    name = problem["type"].rsplit("/", 1)[-1]
    documented = operation["responses"][str(status)]
    documented = API["components"]["responses"][documented["$ref"].rsplit("/", 1)[-1]]
    assert name in documented["content"][kind]["examples"], (name, documented)
    fits(documented, fields)
    return name


def test_every_problem_of_the_sources_is_in_the_document():
    """Those that the gateway says itself, with a name in the call."""
    text = "".join(file.read_text() for file in (ROOT / "gateway").rglob("*.c"))
    said = set(re.findall(r'http_problem\(\w+, \d+, "([a-z-]+)"', text))
    known = set(API["components"]["examples"]) | {"method-not-allowed"}  # of no route
    assert len(said) > 15 and said <= known, said - known


def test_the_document_has_the_routes_of_the_tables():
    tables = {(method, path) for file in (ROOT / "gateway").rglob("*.c")
              for method, path in re.findall(r'^\t\{ "([A-Z]+)", "(/[^"]*)",',
                                             file.read_text(), re.M)}
    assert len(tables) > 40
    assert {(m, re.sub(r"{\w+}", "{}", p)) for m, p, _ in ROUTES} == tables


def test_examples_are_answered_as_documented(node):
    world = World(node)
    wrong = []
    for name, said in SOURCE["routes"].items():
        method, path = name.split()
        operation = API["paths"][path][method.lower()]
        body, head = example_of(said, world)
        if "body" in said:
            content = operation["requestBody"]["content"]["application/json"]
            judge(content["schema"], content["example"])
            judge(content["schema"], body)
        url = re.sub(r"{(\w+)}", lambda m: str(world[m.group(1)]), path)
        ask = filled(said.get("query_example", {}), world)
        url += "?" * bool(ask) + "&".join(f"{k}={v}" for k, v in ask.items())
        token = world.token(method, path) if operation["security"] else None
        status, kind, content, fields = send(node.address, method, url, body, token,
                                             UPGRADE if path == "/v1/stream" else head)
        if any(p["name"] == "Quipu-Signature" for p in operation["parameters"]):
            assert refused(operation, (status, kind, content, fields)) == "signature-required"
            header = world.signers[token].header(fields["Quipu-Challenge"], method, url, body)
            status, kind, content, fields = send(node.address, method, url, body, token,
                                                 {"Quipu-Signature": header})
        documented = operation["responses"].get(str(status))
        if (not documented or status >= 400 or
                ([kind] if kind else []) != list(documented.get("content", {}))):
            wrong.append(f"{name}: {status} {kind} {content[:300]}")
            continue
        absent = [name for name in said.get("response_headers", []) if fields[name] is None]
        if absent:
            wrong.append(f"{name}: without {absent}")
        try:
            fits(documented, fields)
        except (AssertionError, jsonschema.ValidationError) as e:
            wrong.append(f"{name}: {e}")
        if "304" in operation["responses"]:
            again = send(node.address, method, url, body, token,
                         {"If-None-Match": fields["ETag"]})
            if again[0] != 304 or again[2] or again[3]["ETag"] != fields["ETag"]:
                wrong.append(f"{name}: {again[0]} for the version that it has")
        if kind.endswith("json"):
            answer = json.loads(content)
            try:
                judge(documented["content"][kind]["schema"], answer)
            except jsonschema.ValidationError as e:
                wrong.append(f"{name}: {e.message}: {answer}")
            world.heard(method, path, answer)
        elif method == "POST":
            world.heard(method, path, None, fields)
    assert not wrong, "\n".join(wrong)


def test_a_token_is_asked_for_where_the_document_says(node):
    for method, path, operation in ROUTES:
        if wants_token(operation):
            url = re.sub(r"{\w+}", "1", path)
            body = {} if wants_json(operation) else None
            answer = send(node.address, method, url, body)
            assert answer[0] == 401 and refused(operation, answer) == "token-missing"


def test_nonsense_is_refused_as_documented(node):
    """What is malformed, for another thing, or not there."""
    (device,), = people(node, 1)
    seen = set()
    for method, path, operation in ROUTES:
        for value in "1", "00000000000000aa", "80000000000000aa":
            answer = send(node.address, method, re.sub(r"{\w+}", value, path),
                          {} if wants_json(operation) else None, device.token)
            if answer[0] >= 400 and method != "HEAD":   # which has no content
                seen.add(refused(operation, answer))
        if wants_json(operation):
            for kind, body, name in (("text/plain", "{}", "media-type"),
                                     ("application/json", "[]", "bad-request")):
                c = http.client.HTTPConnection(node.address, timeout=WAIT_S)
                c.request(method, re.sub(r"{\w+}", "80000000000000aa", path), body, {
                    "Content-Type": kind, "Authorization": f"Bearer {device.token}"})
                answer = c.getresponse()
                got = refused(operation, (answer.status, answer.headers["Content-Type"],
                                          answer.read(), answer.headers))
                assert got in (name, "not-found", "no-device-key"), (method, path, got)
                c.close()
    assert seen >= {"bad-request", "not-found", "upgrade-required"}, seen
