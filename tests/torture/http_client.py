"""Requests of clients: a connection to each gateway, kept until it breaks."""

import http.client
import json

PATIENCE_S = 4.0
PIECE = 1 << 16


class Unknown(Exception):
    """No answer: what was asked may have happened, or may still."""


class Failed(Exception):
    """Nothing was done."""


class Answer:
    def __init__(self, status, fields, content):
        self.status, self.fields, self.content = status, fields, content

    @property
    def json(self):
        return json.loads(self.content) if self.content else None

    @property
    def problem(self):
        """Its short name; None: it went well."""
        if self.status < 400:
            return None
        return self.json["type"].rsplit("/", 1)[-1] if self.content else str(self.status)

    def number(self, field):
        return int(self.fields[field])

    def __repr__(self):
        return f"{self.status} {self.content[:200]}"


class Caller:
    def __init__(self, gateways, context, source, dice):
        self.gateways = gateways
        self.context = context
        self.source = source    # the address that it calls from
        self.dice = dice
        self.links = {}         # gateway -> connection that is kept
        self.last = None        # the gateway of the last call

    def _connection(self, gateway):
        link = self.links.get(gateway)
        if not link:
            host, port = gateway.rsplit(":", 1)
            link = http.client.HTTPSConnection(
                host, int(port), timeout=PATIENCE_S, context=self.context,
                source_address=(self.source, 0))
            try:
                link.connect()
            except OSError as e:
                link.close()
                raise Failed(type(e).__name__) from None
            self.links[gateway] = link
        return link

    def _drop(self, gateway):
        self.links.pop(gateway).close()

    def ask(self, method, path, token, body=None, dies_at=None, **fields):
        """By any gateway; fields by name with _ for -.  `dies_at`: the client is no more
        after so many bytes of the body."""
        gateway = self.last = self.dice.choice(self.gateways)
        link = self._connection(gateway)
        try:
            link.putrequest(method, path)
            link.putheader("Authorization", f"Bearer {token}")
            for name, value in fields.items():
                link.putheader(name.replace("_", "-"), str(value))
            if body is not None:
                link.putheader("Content-Length", str(len(body)))
            link.endheaders()
            # Patience is for each piece, not for all of a long body.
            end = len(body or b"") if dies_at is None else dies_at
            for at in range(0, end, PIECE):
                link.send(body[at:min(at + PIECE, end)])
            if dies_at is not None:
                raise ConnectionAbortedError
            answer = link.getresponse()
            content = answer.read()
        except (OSError, http.client.HTTPException) as e:
            self._drop(gateway)
            raise Unknown(type(e).__name__) from None
        if answer.will_close:
            self._drop(gateway)
        return Answer(answer.status, answer.headers, content)

    def ask_json(self, method, path, token, body=None):
        if body is None:
            return self.ask(method, path, token)
        return self.ask(method, path, token, json.dumps(body).encode(),
                        Content_Type="application/json")
