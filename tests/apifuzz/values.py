"""Generates plausible values and boundary values from a JSON Schema."""

import re
from collections import defaultdict, deque

import apidoc
from support.api.wire import b64

# Around the powers of two at which integer types and encodings end, and round decimal limits.
INTEGERS = sorted({base + step for step in (-1, 0, 1) for base in (
    0, 4, 7, 60, 100, 120, 200, 500, 1000, 7 * 86400, 30 * 86400,
    *(2 ** bits for bits in (5, 6, 7, 8, 10, 16, 31, 32, 33, 40, 52, 53, 63, 64)))})
LENGTHS = [n for n in INTEGERS if 0 <= n <= 1025] + [16, 512, 2040, 2048, 2049, 16384, 16385,
                                                     55296, 61440, 65536, 2 ** 20]
IDS = [f"{n:016x}" for n in (0, 1, 2 ** 63 - 1, 2 ** 63, 2 ** 64 - 1)]
TEXTS = ["*", '"1"', "%s%n", '"\\', " ", "\0", "a\nb", "é" * 16, "\U0001f600" * 300, "0" * 32]
OTHER_TYPES = [None, True, 0, 1.5, "", "1", [], [[]], {}]
TEXT_LENGTH_MAX = 9000      # above every limit on a text, a request target or a header


def kind_of(schema):
    patterns = {apidoc.ID["pattern"]: "id", apidoc.BYTES["pattern"]: "bytes"}
    return patterns.get(schema.get("pattern"), schema["type"])


def children(schema):
    """Returns {key: schema} for the members of an object or the first item of an array."""
    return {0: schema["items"]} if "items" in schema else schema.get("properties", {})


def fields(schema, prefix=()):
    """Yields (path, schema) for each field of a request, at every depth."""
    for key, child in children(schema).items():
        if "properties" not in child:
            yield (*prefix, key), child
        yield from fields(child, (*prefix, key))


class Values:
    def __init__(self, rng):
        self.rng = rng
        self.seen = defaultdict(lambda: deque(maxlen=16))   # by field name, from responses
        self.seen_etags = deque(maxlen=3)
        self.ids = deque(IDS, maxlen=64)

    def remember(self, value, name=None):
        """Records the scalars of a response, for use in later requests."""
        if isinstance(value, dict):
            for key, member in value.items():
                self.remember(member, key)
        elif isinstance(value, list):
            for item in value[:4]:
                self.remember(item, name)
        elif isinstance(value, str) and re.match(apidoc.ID["pattern"], value):
            if value not in self.ids:
                self.ids.append(value)
        elif type(value) is int:
            self.seen[name].append(value)

    def plausible(self, schema, name=None, optional=0.0):
        """Returns a valid value.  `optional` is the probability of each optional field."""
        kind, rng = kind_of(schema), self.rng
        if kind == "object":
            return {key: self.plausible(child, key, optional)
                    for key, child in children(schema).items()
                    if key in schema.get("required", ()) or rng.random() < optional}
        if "example" in schema:
            return schema["example"]
        if kind == "array":
            return [self.plausible(schema["items"], name, optional)]
        if kind == "integer":
            if optional and self.seen and rng.random() < 0.2:   # a number of another field
                name = rng.choice(list(self.seen))
            value = rng.choice(self.seen[name] or (1, 2, 3))
            return min(value, schema.get("maximum", value))
        if kind == "bytes":
            return b64(rng.randbytes(schema.get("minLength", 43) * 3 // 4))
        if kind == "id":
            return rng.choice(self.ids)
        if name in ("If-Match", "If-None-Match"):
            return rng.choice(("*", *self.seen_etags))
        return rng.random() < 0.5 if kind == "boolean" else rng.choice("abc")

    def of_length(self, schema, n):
        kind = kind_of(schema)
        if kind == "bytes":
            return b64(self.rng.choice((bytes(n), b"\xff" * n, self.rng.randbytes(n))))
        if kind == "array":
            return [self.plausible(schema["items"]) for _ in range(min(n, 1025))]
        if kind == "object":
            return {f"{i + 1:016x}": self.plausible(schema["additionalProperties"])
                    for i in range(min(n, 1025))}
        return "a" * min(n, TEXT_LENGTH_MAX)

    def edges(self, schema):
        """Returns the values at and next to the limits that the schema declares."""
        kind = kind_of(schema)
        if kind == "integer":
            top = schema.get("maximum", 2 ** 32 - 1)
            return sorted({0, 1, top - 1, top, top + 1})
        if kind in ("id", "boolean"):
            return IDS if kind == "id" else [False, True]
        top = schema.get("maxLength") or schema.get("maxItems")
        if top and kind == "bytes":
            top = top * 3 // 4
        return [self.of_length(schema, n) for n in (0, 1, *((top, top + 1) if top else (1000,)))]

    def boundary(self, schema):
        """Returns an edge, or a value at a limit that the schema might have left out."""
        kind, rng = kind_of(schema), self.rng
        if rng.random() < 0.05:
            return rng.choice(OTHER_TYPES)
        if rng.random() < 0.35 or kind == "boolean":
            return rng.choice(self.edges(schema))
        if kind == "integer":
            return rng.choice([n for n in INTEGERS if n <= schema.get("maximum", n)])
        if kind == "id":
            return rng.choice(self.ids)
        if kind == "string" and rng.random() < 0.7:
            return str(rng.choice(rng.choice((TEXTS, INTEGERS, IDS, self.ids))))
        return self.of_length(schema, rng.choice(LENGTHS))

    def assign(self, container, schema, path, value):
        """Sets the field at `path`, creating the objects and arrays that lead to it."""
        key = path[0]
        if len(path) > 1:
            schema = children(schema)[key]
            child = container[key] if key == 0 else container.get(key)
            fresh = self.plausible(schema)
            child = child.copy() if child and type(child) is type(fresh) else fresh
            self.assign(child, schema, path[1:], value)
            value = child
        container[key] = value

    def distort(self, value):
        """Returns a decoded CBOR value with one boundary value in it.  Signed structures have
        no schema, and must be changed before they are signed."""
        rng = self.rng
        if isinstance(value, int):
            return rng.choice(INTEGERS[1:-2])
        if isinstance(value, bytes):
            return bytes([rng.choice((0, 255))]) * rng.choice((len(value), 0, 1, 512, 513))
        if isinstance(value, list) and (not value or rng.random() < 0.3):
            return value * rng.choice((0, 2, 7))
        key = rng.choice(list(value) if isinstance(value, dict) else range(len(value)))
        value[key] = self.distort(value[key])
        return value
