"""The operations to fuzz, each with a JSON Schema of its request.

Frames come from base/proto/wire.tbl and REST routes from docs/reference/openapi.yaml,
so a new frame, route or field is fuzzed without a change here.
"""

import re
from dataclasses import dataclass

import yaml

import apidoc
from support.testenv import ROOT

# Administrative commands that do not, by design, take the service away from a bystander.
ADMIN_COMMANDS = {
    "account": {"account": "id"},
    "account-add": {"id?": "id"},
    "account-hold": {"account": "id", "on": "bool", "name?": "text", "reason?": "text"},
    "account-holds": {"first?": "id"},
    "account-protect": {"account": "id", "device": "u32"},
    "token": {"account": "id", "device": "u32", "ttl?": "u32", "epoch?": "u32"},
    "certs": {"host?": "text"},
    "shards": {"shard?": "u32"},
    "placement": {"shard?": "u32"},
    "transfer": {"shard": "u32", "to": "u32"},
    "plan": {"id?": "u32", "state?": "text", "successor?": "u32", "rack?": "text", "max?": "u32",
             "create?": "bool"},
    "shard-move": {"shard": "u32", "from": "u32", "to": "u32", "dry_run?": "bool"},
    "slots": {"owners?": "bool"}, "slots-cancel": {"id": "u32"},
    "shard-add": {"shard": "u32", "count?": "u32", "dry_run?": "bool"},
    "slots-move": {"source": "u32", "target": "u32", "first": "u32", "last": "u32", "token": "u32",
                   "dry_run?": "bool", "new_target?": "bool"},
    "scrub": {"shard?": "u32", "node?": "bool", "status?": "bool"},
    "audit-status": {}, "audit-trust": {}, "audit-keys": {}, "audit-cut": {},
    "backup-index": {"shard": "u32"},
    "backup-shard": {"shard": "u32", "index": "u53"},
    "backup-object": {"shard": "u32", "snapshot": "id", "kind": "u32", "base": "u53",
                      "number": "u53", "offset": "u53", "length": "u32"},
    "backup-read": {"shard": "u32", "snapshot": "id", "file": "u32", "offset": "u53",
                    "length": "u32"},
    "backup-end": {"shard": "u32"},
    "backup-positions": {},
    "backup-entries": {"shard": "u32", "first": "u53", "last": "u53"},
    "backup-restrictions": {"shard": "u32", "first": "u53", "end": "u53"},
    "backup-progress": {"age_s?": "u53", "snapshot_age_s?": "u53"},
    "feature-raise": {"level": "u32"},
    "media-verify": {"bytes?": "bool"},
    "media-retry": {"object?": "text", "all?": "bool"},
    "push-retry": {"account?": "id"},
    "push-test": {"account": "id", "device": "u32"},
}


@dataclass
class Operation:
    transport: str      # "frame", "rest" or "admin"
    name: str           # "sync", "GET /v1/sync" or "shards"
    schema: dict        # of a REST request: an object with path, query, header and body
    statuses: frozenset = frozenset()       # REST: the documented ones
    content_type: str = None

    def __str__(self):
        return self.name if self.transport == "rest" else f"{self.transport} {self.name}"


def table_rows(path, macro):
    rows = re.findall(rf"^{macro}\((.*?)\)$", (ROOT / path).read_text(), re.M | re.S)
    return [[column.strip() for column in row.split(",")] for row in rows]


def object_schema(properties, required):
    return {"type": "object", "properties": properties, "required": list(required)}


def request_schema(spec, schemas):
    """Returns the schema and the content type of the request of an OpenAPI operation."""
    parts = {where: object_schema({}, []) for where in ("path", "query", "header")}
    for parameter in spec["parameters"]:
        part, name = parts[parameter["in"]], parameter["name"]
        part["properties"][name] = dict(parameter["schema"])
        if "example" in parameter:
            part["properties"][name]["example"] = parameter["example"]
            part["required"].append(name)
    content_type = None
    for content_type, content in spec.get("requestBody", {}).get("content", {}).items():
        schema = content["schema"]
        schema = schemas[schema["$ref"].rsplit("/", 1)[-1]] if "$ref" in schema else schema
        parts["body"] = {**schema, "example": content["example"]}
    return object_schema(parts, parts), content_type


def load_operations():
    for name, (_, side, schema) in apidoc.frames(table_rows).items():
        if side != "SERVER":
            yield Operation("frame", name, schema)
    document = yaml.load((ROOT / "docs/reference/openapi.yaml").read_text(), yaml.CSafeLoader)
    for path, methods in document["paths"].items():
        for method, spec in methods.items():
            schema, content_type = request_schema(spec, document["components"]["schemas"])
            yield Operation("rest", f"{method.upper()} {path}", schema,
                            frozenset(map(int, spec["responses"])), content_type)
    for name, fields in ADMIN_COMMANDS.items():
        yield Operation("admin", name, apidoc.shape(fields))
