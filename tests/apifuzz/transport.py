"""Sends the fuzzer's requests.  Requests and responses are in their JSON form throughout."""

import asyncio
import http.client
import json
import select
from contextlib import closing
from dataclasses import dataclass, field
from urllib.parse import quote, urlencode

import cbor2
from websockets import ConnectionClosed

from support.api import wire
from support.api.device import Closed, Stream
from support.audit.audit_api import authorization
from support.server import Admin, AdminError
from support.testenv import WAIT_S

BARRIER_ID = 123456789      # of the ping that follows a frame without a response


@dataclass
class Response:
    status: object      # an HTTP status, or a word for an outcome that has none
    body: dict = field(default_factory=dict)
    headers: dict = field(default_factory=dict)

    @property
    def ok(self):
        return self.status in range(200, 300)

    @property
    def problem(self):
        return self.body.get("type", "").rsplit("/", 1)[-1]


def admin_call(node, name, request):
    try:
        # An overlong line ends the connection, so each request gets its own.
        with Admin(node.data) as admin:
            return Response(200, admin(name, **request))
    except AdminError as error:
        return Response(500 if error.error == "internal" else error.error, {"detail": str(error)})


def rest_target(operation, request):
    """Returns the method and the request target.  An empty segment would name another route."""
    method, path = operation.name.split()
    path = path.format(**{name: quote(str(value), safe="/" * (name == "tile")) or "-"
                          for name, value in request["path"].items()})
    return method, f"{path}?{urlencode(request['query'])}".rstrip("?")


def rest_call(node, operation, request, token, patience_s=WAIT_S, body_fraction=1):
    """Sends a request, with only `body_fraction` of its body, and disconnects if no response
    has begun after patience_s."""
    headers, body = {"Authorization": authorization(token)} if token else {}, b""
    if operation.content_type:
        headers["Content-Type"] = operation.content_type
    if "body" in request:
        body = (json.dumps(request["body"]).encode() if operation.content_type == "application/json"
                else str(request["body"]).encode("latin-1", "replace"))
        headers["Content-Length"] = len(body)
    for name, value in request["header"].items():
        headers[name] = str(value).encode().translate(None, b"\0\r\n")
    if patience_s < WAIT_S:
        headers.pop("Expect", None)     # an interim response would end the wait below
    with closing(http.client.HTTPConnection(node.address, timeout=WAIT_S)) as connection:
        connection.connect()
        try:
            connection.request(*rest_target(operation, request),
                               body[:int(len(body) * body_fraction)] or None, headers)
        except (BrokenPipeError, ConnectionResetError):
            pass    # the server may reject a request before it has read the body
        if not select.select([connection.sock], [], [], patience_s)[0]:
            return Response("abandoned" if patience_s < WAIT_S else "timeout")
        try:
            response = connection.getresponse()
            content = response.read()
        except ConnectionResetError:
            if not body and not request["header"]:
                raise
            return Response("reset")    # unread input makes TCP discard an early response
    is_json = content and response.headers.get_content_type().endswith("json")
    return Response(response.status, json.loads(content) if is_json else {}, response.headers)


def encode_frame(name, frame, protocol):
    frame = {"t": wire.FRAMES[name], **frame}
    if protocol == wire.JSON:
        return json.dumps(frame)
    encoded = {}
    for key, value in frame.items():
        try:
            encoded |= wire._to_cbor(wire._from_json({key: value}))
        except (TypeError, ValueError, KeyError):   # a value of the wrong type, on purpose
            encoded[wire.FIELDS[key][0]] = value
    return cbor2.dumps(encoded, canonical=True)


async def frame_call(device, name, frame, copies=1):
    """Sends `copies` of a frame on the device's stream and returns the worst response."""
    stream, responses = device.stream, []
    messages = [encode_frame(name, frame, stream.protocol)] * copies
    if "id" not in frame or name == "pong":
        messages.append(encode_frame("ping", {"id": BARRIER_ID}, stream.protocol))
        copies = 1
    try:
        try:
            for message in messages:
                await stream.socket.send(message)
        except ConnectionClosed:
            pass    # the error frame, if there is one, can still be read
        while copies:
            kind, fields = await stream.get()
            if kind == "deliver":
                device.received = fields["n"]
            elif kind == "error":
                responses.append(Response(fields["problem"]["status"], fields["problem"]))
            elif "id" in fields:
                responses.append(Response(200, wire._to_json(fields)))
            copies -= "id" in fields and "code" not in fields
    except Closed as closed:
        device.stream = None
        if closed.code == 1011 or not responses:
            return Response(500 if closed.code == 1011 else f"close-{closed.code}")
    except asyncio.TimeoutError:
        device.disconnect()
        return Response("timeout")
    return max(responses, key=lambda response: (response.status == 500, response.status))


async def hello_call(node, device, frame, protocol):
    """Replaces the device's stream with a new one, and sends hello on it."""
    device.disconnect()
    device.stream = await Stream.open(node.address, protocol, max_queue=None)
    return await frame_call(device, "hello", frame)
