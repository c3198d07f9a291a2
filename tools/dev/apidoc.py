"""docs/reference/openapi.yaml and docs/reference/asyncapi.yaml, made from the route tables of gateway/,
gateway/rest/rest.yaml and base/proto/wire.tbl for tools/dev/gen-docs."""
import json
import re
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[2]
MADE = "# Made by `make docs` from {}; do not edit.\n"
BYTES = {"type": "string", "pattern": "^[A-Za-z0-9_-]*$"}
ID = {"type": "string", "pattern": "^[0-9a-f]{16}$"}
U53 = {"type": "integer", "minimum": 0, "maximum": 2 ** 53 - 1}
U32 = {"type": "integer", "minimum": 0, "maximum": 2 ** 32 - 1}
SIMPLE = {"u32": U32, "u53": U53, "bool": {"type": "boolean"}, "text": {"type": "string"},
          "id": ID, "bytes": BYTES}
PROBLEM = {"type": "object", "required": ["type", "title", "status"], "properties": {
    "type": {"type": "string", "pattern": "^/problems/[a-z-]+$"},
    "title": {"type": "string"}, "status": {"type": "integer"},
    "detail": {"type": "string"}, "instance": {"type": "string"}}}


class Plain(yaml.SafeDumper):
    def ignore_aliases(self, data):
        return True


def dump(document, sources):
    return MADE.format(sources) + yaml.dump(document, Dumper=Plain, sort_keys=False,
                                            allow_unicode=True, width=96)


def ref(name):
    return {"$ref": "#/components/schemas/" + name}


def shape(s):
    """A JSON Schema from the short form of gateway/rest/rest.yaml."""
    if isinstance(s, list):
        return {"type": "array", "items": shape(s[0])}
    if isinstance(s, str):
        return SIMPLE[s] if s in SIMPLE else ref(s)
    if "*" in s:
        return {"type": "object", "additionalProperties": shape(s["*"])}
    made = {"type": "object",
            "properties": {name.rstrip("?"): shape(of) for name, of in s.items()}}
    needed = [name for name in s if not name.endswith("?")]
    return {**made, "required": needed} if needed else made


# ---- frames --------------------------------------------------------------------------

def field(kind, most):
    most = {"WIRE_U_MAX": 2 ** 53 - 1, "UINT32_MAX": 2 ** 32 - 1}.get(most) or int(most)
    key = shape({"device": "u32", "kind": "u32", "bytes": "bytes"})
    return {
        "U": {"type": "integer", "minimum": 0, "maximum": most},
        "T": {"type": "boolean"}, "ID": ID, "S": {"type": "string", "maxLength": most},
        "B": {**BYTES, "maxLength": (most * 4 + 2) // 3},
        "B16": {**BYTES, "minLength": 22, "maxLength": 22},
        "IDS": {"type": "array", "items": ID, "maxItems": most},
        "KEY": key, "KEYS": {"type": "array", "items": key, "maxItems": most},
        "ITEMS": {"type": "array", "items": ref("Deliver"), "maxItems": most},
        "PROBLEM": PROBLEM, "LIMITS": {"type": "object", "additionalProperties": U53},
        "WORDS": {"type": "array", "items": {"type": "string"}, "maxItems": most}}[kind]


def frames(rows):
    """{name: (number, side, schema without t)}"""
    fields = {a[1]: (a[2], field(a[3], a[4])) for a in rows("base/proto/wire.tbl", "FIELD")}
    made = {}
    for number, _, name, side, needed, optional in rows("base/proto/wire.tbl", "FRAME"):
        needed, optional = (re.findall(r"F\((\w+)\)", x) for x in (needed, optional))
        made[name] = int(number), side, {
            "type": "object", "properties": dict(fields[n] for n in needed + optional),
            "required": [fields[n][0] for n in needed]}
    # Of a record that is gone no more is sure (protocol.md, Fields).
    made["deliver"][2]["required"] = ["n", "flags"]
    return made


def without(schema, *names):
    return {**schema, "required": [n for n in schema["required"] if n not in names],
            "properties": {n: s for n, s in schema["properties"].items()
                           if n not in names}}


def asyncapi(rows):
    messages, operations = {}, {}
    channel = {"$ref": "#/channels/stream"}
    for name, (number, side, schema) in frames(rows).items():
        golden = ROOT / f"tests/golden/wire/{name}.json"
        messages[name] = {"name": name, "contentType": "application/json", "payload": {
            **schema, "required": ["t", *schema["required"]],
            "properties": {"t": {"const": number}, **schema["properties"]}}}
        if golden.exists():
            messages[name]["examples"] = [{"payload": json.loads(golden.read_text())}]
        for who, action in (("CLIENT", "receive"), ("SERVER", "send")):
            if side in (who, "BOTH"):
                operations[f"{action}_{name}"] = {
                    "action": action, "channel": channel,
                    "messages": [{"$ref": f"#/channels/stream/messages/{name}"}]}
    return dump({
        "asyncapi": "3.1.0",
        "info": {"title": "Quipu stream", "version": "1", "description":
                 "Frames of /v1/stream as the gateway sends and receives them, in "
                 "quipu.v1.json. quipu.v1.cbor has the same with numbers for names: "
                 "protocol.md, which also says what they mean."},
        "defaultContentType": "application/json",
        "channels": {"stream": {
            "address": "/v1/stream", "bindings": {"ws": {"method": "GET"}},
            "messages": {n: {"$ref": "#/components/messages/" + n} for n in messages}}},
        "operations": operations,
        "components": {"messages": messages,
                       "schemas": {"Deliver": frames(rows)["deliver"][2]}},
    }, "base/proto/wire.tbl and tests/golden/wire/")


# ---- routes --------------------------------------------------------------------------

def filled(example, samples):
    if isinstance(example, dict):
        return {filled(k, samples): filled(v, samples) for k, v in example.items()}
    if isinstance(example, list):
        return [filled(v, samples) for v in example]
    if isinstance(example, str) and example.startswith("$"):
        return samples[example[1:]]
    return example


# What routes refuse for what they are; `refuses` of gateway/rest/rest.yaml has the rest.
ANY = ["bad-request", "length-required", "too-large", "internal"]
SIGNED = ["signature-required", "no-device-key", "signature", "rate"]
BEARER = ["token-missing", "token-expired", "token-invalid", "device-removed", "unavailable",
          "rate"]
BODY = ["media-type", "unavailable", "disk-full"]

HEADERS = {
    "Quipu-Challenge": ("Sign this and repeat the request", BYTES),
    "Retry-After": ("Seconds; not before", {"type": "integer", "minimum": 1}),
    "RateLimit-Policy": ("So many (q) in so many seconds (w)", {
        "type": "string", "pattern": '^"[a-z-]+";q=[0-9]+;w=[0-9]+$'}),
    "RateLimit": ("So many are left (r), all are back in so many seconds (t)", {
        "type": "string", "pattern": '^"[a-z-]+";r=[0-9]+;t=[0-9]+$'}),
    "ETag": ("The version", {"type": "string", "pattern": '^"[0-9a-f]+"$'})}
CONDITIONS = {
    "GET": {"If-None-Match": "An ETag: 304 when it is still that version"},
    "PUT": {"If-Match": "An ETag: 412 when it is another version by now",
            "If-None-Match": "`*`: 412 when there is one"}}


SIGNATURE = {"name": "Quipu-Signature", "in": "header", "required": False,
             "description": "The challenge and the device's signature (protocol.md, Signed "
                            "requests). Omit it to obtain a challenge",
             "schema": {**BYTES, "minLength": 107, "maxLength": 107}}
KEY = {"name": "Idempotency-Key", "in": "header", "required": False,
       "description": "Chosen by the client, the same for all tries of one request",
       "schema": {"type": "string", "minLength": 1, "maxLength": 64}}


def headers(*names):
    return {"headers": {n: {"$ref": "#/components/headers/" + n} for n in names}} if names \
        else {}


def texts(*names):
    """Fields of one answer."""
    return {name: {"schema": {"type": "string"}} for name in names}


class Problems:
    """Answers that refuse, each set of problems with one status once in the document."""

    def __init__(self, rows, own):
        self.all = {name: (int(http), title) for _, _, http, name, title
                    in rows("services/status.tbl") if int(http) >= 400}
        self.all.update({name: tuple(said) for name, said in own.items()})
        self.responses, self.used = {}, set()

    def examples(self):
        return {name: {"value": {"type": "/problems/" + name, "title": title, "status": http}}
                for name, (http, title) in self.all.items() if name in self.used}

    def of(self, names):
        by_status = {}
        for name in sorted(set(names)):
            by_status.setdefault(self.all[name][0], []).append(name)
        limited = "rate" in names
        return {str(http): {"$ref": "#/components/responses/" + self.one(http, of, limited)}
                for http, of in sorted(by_status.items())}

    def one(self, http, names, limited):
        key = "-or-".join(names) + "-limited" * limited
        self.used.update(names)
        later = ["Retry-After"] * (http in (429, 503)) + ["ETag"] * ("if-match" in names)
        later = later + ["RateLimit-Policy", "RateLimit"] * limited
        later += ["Quipu-Challenge"] * ("signature-required" in names)
        self.responses[key] = {
            "description": "; ".join(f"`{n}`: {self.all[n][1]}" for n in names),
            **headers(*later),
            "content": {"application/problem+json": {
                "schema": ref("Problem"),
                "examples": {n: {"$ref": "#/components/examples/" + n} for n in names}}}}
        return key


def operation(method, path, auth, said, samples, problems):
    bearer, signed = auth != "false", auth == "HTTP_SIGNED"
    o = {"summary": said["does"]}
    if ("again" in said) != (method == "POST"):
        raise SystemExit(f"gen-docs: {method} {path}: `again` is said of every POST")
    keyed = said.get("again") == "key"
    if "again" in said:
        o["description"] = "Sent again: " + (
            "the same, where both have one Idempotency-Key." if keyed else
            said["again"][0].lower() + said["again"][1:] + ".")
    o["operationId"] = method.lower() + "".join(
        w.capitalize() for w in re.findall(r"\w+", path.replace("v1", "")))
    o["security"] = [{"token": []}] if bearer else [{"token": []}, {}] if "or" in said else []
    ask = filled(said.get("ask", {}), samples)
    o["parameters"] = [
        {"name": n, "in": "path", "required": True, "schema": {
            "type": "integer" if isinstance(samples[n], int) else "string"},
         "example": samples[n]} for n in re.findall(r"{(\w+)}", path)] + [
        {"name": n, "in": "query", "required": n in ask, "schema": shape(of),
         **({"example": ask[n]} if n in ask else {})}
        for n, of in said.get("query", {}).items()] + [
        {"name": n, "in": "header", "required": False, "description": does,
         "schema": {"type": "string"}}
        for n, does in CONDITIONS["GET" if method == "GET" else "PUT"].items()
        if "etag" in said] + [KEY] * keyed + [SIGNATURE] * signed + [
        {"name": n, "in": "header", "required": False, "schema": {"type": "string"},
         "example": example} for n, example in said.get("fields", {}).items()]
    if "body" in said:
        o["requestBody"] = {"required": True, "content": {"application/json": {
            "schema": shape(said["body"]), "example": filled(said["example"], samples)}}}
    if "raw" in said:
        o["requestBody"] = {"required": True, "content": {said["raw"]: {
            "schema": {"type": "string", "format": "binary"}, "example": said["example"]}}}
    refuses = ANY + BEARER * bearer + BODY * ("body" in said) + said.get("refuses", [])
    refuses += SIGNED * signed
    if method == "DELETE":
        refuses += ["disk-full"]    # a command, too
    if (bearer or "or" in said) and method not in ("GET", "HEAD"):
        refuses += ["rate"]         # the account's byte rate
    if "unavailable" in refuses:    # it waits for a shard, and the server may stop
        refuses += ["draining"]
    if "etag" in said and method != "GET":
        refuses += ["if-match"]
    good = {"description": "Done", **headers(
        *["ETag"] * ("etag" in said),
        *["RateLimit-Policy", "RateLimit"] * ("rate" in refuses))}
    if "says" in said:
        good.setdefault("headers", {}).update(texts(*said["says"]))
    if "answer" in said:
        good["content"] = {said.get("type", "application/json"):
                           {"schema": shape(said["answer"])}}
    elif "type" in said:
        good["content"] = {said["type"]: {"schema": {"type": "string"}}}
    also = {str(status): {"description": does, **({"headers": texts("Location")}
                                                  if status == 302 else {})}
            for status, does in said.get("also", {}).items()}
    o["responses"] = {str(said.get("status", 200)): good, **also, **problems.of(refuses)}
    o["responses"]["431"] = {"description": "The request header is too large"}
    if "etag" in said and method == "GET":
        o["responses"]["304"] = {"description": "It is still that version", **headers("ETag")}
    return o


def openapi(rows, routes):
    """routes: (method, path with {}, bearer, body) of the tables."""
    source = yaml.safe_load((ROOT / "gateway/rest/rest.yaml").read_text())
    table = {f"{method} {path}": (bearer,
                                  None if body == "HTTP_STREAM" else body != "false")
             for method, path, bearer, body in routes}
    said = {re.sub(r"{\w+}", "{}", name): name for name in source["routes"]}
    if set(said) != set(table):
        raise SystemExit("gen-docs: in gateway/rest/rest.yaml or in a route table, not in both: "
                         + ", ".join(sorted(set(said) ^ set(table))))
    paths, problems = {}, Problems(rows, source["problems"])
    for plain, name in said.items():
        method, path = name.split()
        bearer, body = table[plain]
        if body is not None and body != ("body" in source["routes"][name]):
            raise SystemExit(f"gen-docs: {name}: has it a body?")
        paths.setdefault(path, {})[method.lower()] = operation(
            method, path, bearer, source["routes"][name], source["samples"], problems)
    every = {name: schema for name, (_, _, schema) in frames(rows).items()}
    schemas = {name: shape(s) for name, s in source["shapes"].items()}
    schemas.update(Problem=PROBLEM, Send=without(every["send"], "id", "to"),
                   Ack=every["ack"], Recv=every["recv"], Page=every["page"],
                   Deliver=every["deliver"])
    for name in ("Ack", "Page", "Deliver"):     # an answer is the whole frame
        schemas[name] = {**schemas[name], "properties": {
            "t": {"type": "integer"}, **schemas[name]["properties"]}}
    return dump({
        "openapi": "3.1.0",
        "info": {"title": "Quipu", "version": "1", "description":
                 "Every REST route of a gateway. protocol.md says what they mean."},
        "servers": [{"url": "http://127.0.0.1:8080"}],
        "paths": paths,
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer",
                                          "bearerFormat": "JWT"}},
            "headers": {name: {"description": does, "schema": schema}
                        for name, (does, schema) in HEADERS.items()},
            "responses": dict(sorted(problems.responses.items())),
            "examples": problems.examples(),
            "schemas": schemas},
    }, "gateway/rest/rest.yaml, the route tables and base/proto/wire.tbl")
