"""The documented REST routes, and their example requests with real values filled in."""

import hashlib
import json
import os

import yaml

from support.api.device import new_accounts
from support.api.group import ADD, CREATE, Group
from support.api.http_client import call, call_raw
from support.api.keyring import Keyring, b64, pubkey, rest
from support.api.phones import Phone, code_reader, signer_of
from support.audit.audit_api import authorization
from support.testenv import ROOT
from support.waiting import until

API = yaml.load((ROOT / "docs/reference/openapi.yaml").read_text(), yaml.CSafeLoader)
SOURCE = yaml.load((ROOT / "gateway/rest/rest.yaml").read_text(), yaml.CSafeLoader)
ROUTES = [(method.upper(), path, operation) for path, methods in API["paths"].items()
          for method, operation in methods.items()]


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


def send(address, method, path, body=None, token=None, headers={}):
    """Returns (status, media type, content, headers)."""
    headers = dict(headers)
    if token:
        headers["Authorization"] = authorization(token)
    if isinstance(body, (dict, list)):
        headers["Content-Type"] = "application/json"
        body = json.dumps(body)
    response = call_raw(address, method, path, None, body, **headers)
    kind = (response.headers["Content-Type"] or "").split(";")[0]
    return response.status, kind, response.content, response.headers


def example_of(route, values):
    """Returns (body, headers) of a route's example request."""
    fields = dict(route.get("headers", {}))
    if "raw" in route:
        return route["example"], {**fields, "Content-Type": route["raw"]}
    return substitute(route["example"], values) if "body" in route else None, fields


class ExampleValues:
    """Real values for the $placeholders in the examples of gateway/rest/rest.yaml."""

    def __init__(self, node):
        self.node = node
        self.phone = Phone("+46 70 123 45 67", code_reader(node))
        (self.alice, _), (self.bob,) = new_accounts(node, 1, devices=2) + new_accounts(node, 1)
        keys, bob_keys = Keyring(self.alice.account, [1, 2]), Keyring(self.bob.account, [1])
        for path, body in (("/v1/devices/list", {"list": b64(bob_keys.list())}),
                           ("/v1/keys", {"keys": b64(bob_keys.prekeys(1))}),
                           ("/v1/profile", {"profile": "AAAA"}),
                           ("/v1/settings", {})):    # makes Alice's addition an invitation
            assert rest(node, self.bob, "PUT", path, body)[0] in (200, 204)
        self.signers = {self.alice.token: signer_of(self.alice, keys),
                        self.bob.token: signer_of(self.bob, bob_keys)}
        group, devices = Group(), keys.list()
        change = group.last = group.change(self.alice, keys, CREATE)
        group.gepoch = 1
        next_secret = os.urandom(32)
        self.live = {
            "account": f"{self.bob.account:016x}", "device": 2, "number": self.phone.number,
            "list": b64(devices), "keys": b64(keys.prekeys(1)),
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
        if path == "/v1/tokens" or path.startswith("/v1/invitations"):
            return self.bob.token
        uses_phone = path.startswith(("/v1/accounts/", "/v1/devices/link", "/v1/backup"))
        return self.phone.token if uses_phone else self.alice.token

    def record_response(self, method, path, response, fields={}):
        """Saves the values from a response that later examples need."""
        if (method, path) == ("POST", "/v1/media"):
            self.live["media"] = fields["Location"].rsplit("/", 1)[-1]
        if (method, path) == ("POST", "/v1/groups/{group}/changes"):
            self.live["seal"] = response["seal"]
            until(lambda: rest(self.node, self.bob, "GET", "/v1/invitations")[1]["invitations"],
                  "the invitation")
        if (method, path) == ("POST", "/v1/pictures"):
            self.live["picture"] = response["id"]
        if (method, path) == ("POST", "/v1/verification"):
            self.live["verification"] = response["id"]
        elif (method, path) == ("POST", "/v1/accounts"):
            self.phone.account, self.phone.device = response["account"], response["device"]
            self.phone.token = response["token"]
            self.live["registration_seal"] = response["seal"]
            self.signers[self.phone.token] = self.phone.signer()
        elif (method, path) == ("POST", "/v1/devices/link"):
            self.live["link"] = response["id"]
        elif (method, path) == ("PUT", "/v1/devices/link/{link}"):   # it can no longer be refused
            keys = {name: self.live[name] for name in ("xwing", "identity", "auth_key", "refresh")}
            self.live["link"] = call(self.node.address, "POST", "/v1/devices/link", keys)["id"]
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
