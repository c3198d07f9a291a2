"""The workloads' HTTPS client. It keeps one connection per gateway, and distinguishes requests
that certainly had no effect from requests whose outcome is unknown."""

import http.client
import json

TIMEOUT_S = 4.0
CHUNK_SIZE = 1 << 16


class OutcomeUnknown(Exception):
    """No response arrived. The request may have taken effect, or may still do so."""


class NoEffect(Exception):
    """The request certainly had no effect."""


class Response:
    def __init__(self, status, headers, content):
        self.status, self.headers, self.content = status, headers, content

    @property
    def json(self):
        return json.loads(self.content) if self.content else None

    @property
    def problem(self):
        """The short name of the problem type, or None for a successful response."""
        if self.status < 400:
            return None
        return self.json["type"].rsplit("/", 1)[-1] if self.content else str(self.status)

    def int_header(self, header):
        return int(self.headers[header])

    def __repr__(self):
        return f"{self.status} {self.content[:200]}"


class HttpClient:
    def __init__(self, gateways, context, source, rng):
        self.gateways = gateways
        self.context = context
        self.source = source    # local address
        self.rng = rng
        self.connections = {}   # gateway -> open connection
        self.last_gateway = None

    def _connection(self, gateway):
        conn = self.connections.get(gateway)
        if not conn:
            host, port = gateway.rsplit(":", 1)
            conn = http.client.HTTPSConnection(
                host, int(port), timeout=TIMEOUT_S, context=self.context,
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
        """Sends a request to a random gateway. Keyword arguments become headers, with "_" for
        "-". `abort_at` simulates a client crash after that many bytes of the body."""
        gateway = self.last_gateway = self.rng.choice(self.gateways)
        conn = self._connection(gateway)
        try:
            conn.putrequest(method, path)
            conn.putheader("Authorization", f"Bearer {token}")
            for name, value in headers.items():
                conn.putheader(name.replace("_", "-"), str(value))
            if body is not None:
                conn.putheader("Content-Length", str(len(body)))
            conn.endheaders()
            # Send in chunks, so that the timeout applies to each chunk and not to the body.
            end = len(body or b"") if abort_at is None else abort_at
            for at in range(0, end, CHUNK_SIZE):
                conn.send(body[at:min(at + CHUNK_SIZE, end)])
            if abort_at is not None:
                raise ConnectionAbortedError
            response = conn.getresponse()
            content = response.read()
        except (OSError, http.client.HTTPException) as e:
            self._drop(gateway)
            raise OutcomeUnknown(type(e).__name__) from None
        if response.will_close:
            self._drop(gateway)
        return Response(response.status, response.headers, content)

    def request_json(self, method, path, token, body=None):
        if body is None:
            return self.request(method, path, token)
        return self.request(method, path, token, json.dumps(body).encode(),
                            Content_Type="application/json")
