"""A mock OTLP/HTTP collector, and span trees built from the requests that it receives."""

import json
import threading

from support.mocks.post_server import PostServer
from support.waiting import until


def attributes(owner):
    values = {a["key"]: a["value"] for a in owner["attributes"]}
    return {key: int(v["intValue"]) if "intValue" in v else v["stringValue"]
            for key, v in values.items()}


class Span:
    def __init__(self, span, resource):
        self.trace, self.id, self.parent = span["traceId"], span["spanId"], span.get("parentSpanId")
        self.name, self.kind = span["name"], span["kind"]
        self.start, self.end = int(span["startTimeUnixNano"]), int(span["endTimeUnixNano"])
        self.failed = span.get("status", {}).get("code") == 2
        self.attributes, self.resource = attributes(span), attributes(resource)
        self.pid = self.resource["process.pid"]
        self.children = []

    def walk(self):
        yield self
        for child in self.children:
            yield from child.walk()

    def find(self, name):
        """Returns the spans with this name in the tree."""
        return [span for span in self.walk() if span.name == name]

    def outline(self, processes, indent=""):
        """Returns the tree as lines of "name @process". `processes` maps PIDs to names."""
        lines = [f"{indent}{self.name} @{processes[self.pid]}"]
        for child in sorted(self.children, key=lambda s: (s.name, processes[s.pid])):
            lines += child.outline(processes, indent + "  ")
        return lines


class Collector(PostServer):
    """Stores each request in `requests` as (path, headers, body), and responds with `status`.
    While `responding` is cleared, requests hang. `tls` is an optional ssl.SSLContext."""

    def __init__(self, tls=None):
        self.status, self.requests, self.responding = 200, [], threading.Event()
        self.responding.set()
        super().__init__(tls=tls)

    def respond(self, path, headers, body):
        self.requests.append((path, headers, body))
        self.responding.wait()
        return self.status, {}

    def __enter__(self):
        return self

    def __exit__(self, *exc):
        self.responding.set()
        self.close()

    def spans(self):
        """Returns all spans received so far, each linked to its children."""
        spans = [Span(span, group["resource"]) for _, _, body in list(self.requests)
                 for group in json.loads(body)["resourceSpans"]
                 for scope in group["scopeSpans"] for span in scope["spans"]]
        by_id = {(span.trace, span.id): span for span in spans}
        assert len(by_id) == len(spans), "a span was exported twice"
        for span in spans:
            if (span.trace, span.parent) in by_id:
                by_id[span.trace, span.parent].children.append(span)
        return spans

    def wait_span(self, condition, what):
        """Waits for a span that satisfies condition(), and returns it."""
        return until(lambda: next(filter(condition, self.spans()), None), what)
