"""HTTP clients for the gateway's routes.

Keyword arguments of a request become its headers, with "_" for "-". None omits the header.
"""

import http.client
import json
from contextlib import closing

from support.testenv import WAIT_S

CHUNK_SIZE = 1 << 16


class Response:
    def __init__(self, response):
        self.status, self.headers = response.status, response.headers
        self.content = b"" if response.status == 101 else response.read()

    @property
    def json(self):
        return json.loads(self.content) if self.content else None

    def __getitem__(self, name):
        return self.json[name]

    @property
    def problem(self):
        """The short name of the problem type, or None for a success or an empty body."""
        if self.status < 400 or not self.content:
            return None
        return self["type"].rsplit("/", 1)[-1]

    @property
    def offset(self):
        """The number of bytes that a tus upload has received."""
        return int(self.headers["Upload-Offset"])

    def __repr__(self):
        return f"{self.status} {self.content[:400]}"


def _header_fields(token, headers):
    fields = {name.replace("_", "-"): str(value) for name, value in headers.items()
              if value is not None}
    return {"Authorization": f"Bearer {token}", **fields} if token else fields


def call_raw(address, method, path, token=None, body=None, **headers):
    """Sends one request on a new connection. `body` is sent as it is."""
    with closing(http.client.HTTPConnection(address, timeout=WAIT_S)) as connection:
        connection.request(method, path, body, _header_fields(token, headers))
        return Response(connection.getresponse())


def call(address, method, path, body=None, token=None, **headers):
    """Like call_raw(), with a JSON body. A body of bytes counts as already encoded."""
    if body is not None:
        headers["Content_Type"] = "application/json"
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
    return call_raw(address, method, path, token, body, **headers)


class OutcomeUnknown(Exception):
    """No response arrived. The request may have taken effect, or may still do so."""


class NoEffect(Exception):
    """The request certainly had no effect."""


class ClusterClient:
    """An HTTPS client for gateways that may fail. It keeps one connection to each, and raises
    NoEffect or OutcomeUnknown if a request gets no response."""

    def __init__(self, gateways, context, source, rng, timeout):
        self.gateways = gateways
        self.context = context
        self.source = source    # local address
        self.rng = rng
        self.timeout = timeout  # seconds
        self.connections = {}   # gateway -> open connection
        self.last_gateway = None

    def _connection(self, gateway):
        conn = self.connections.get(gateway)
        if not conn:
            host, port = gateway.rsplit(":", 1)
            conn = http.client.HTTPSConnection(
                host, int(port), timeout=self.timeout, context=self.context,
                source_address=(self.source, 0))
            try:
                conn.connect()
            except OSError as e:
                conn.close()
                raise NoEffect(type(e).__name__) from None
            self.connections[gateway] = conn
        return conn

    def _drop(self, gateway):
        self.connections.pop(gateway).close()

    def request(self, method, path, token, body=None, abort_at=None, **headers):
        """Sends a request to a random gateway. `abort_at` simulates a client crash after that
        many bytes of the body."""
        gateway = self.last_gateway = self.rng.choice(self.gateways)
        conn = self._connection(gateway)
        try:
            conn.putrequest(method, path)
            for name, value in _header_fields(token, headers).items():
                conn.putheader(name, value)
            if body is not None:
                conn.putheader("Content-Length", str(len(body)))
            conn.endheaders()
            # Send in chunks, so that the timeout applies to each chunk and not to the body.
            end = len(body or b"") if abort_at is None else abort_at
            for at in range(0, end, CHUNK_SIZE):
                conn.send(body[at:min(at + CHUNK_SIZE, end)])
            if abort_at is not None:
                raise ConnectionAbortedError
            raw = conn.getresponse()
            response = Response(raw)
        except (OSError, http.client.HTTPException) as e:
            self._drop(gateway)
            raise OutcomeUnknown(type(e).__name__) from None
        if raw.will_close:
            self._drop(gateway)
        return response

    def request_json(self, method, path, token, body=None):
        if body is None:
            return self.request(method, path, token)
        return self.request(method, path, token, json.dumps(body).encode(),
                            Content_Type="application/json")
