"""Checks docs/reference/asyncapi.yaml against a running server.

The example of every client frame is sent, and every frame from the server is validated against
its documented schema.
"""

import asyncio
import json

import jsonschema
import yaml

from support.api import wire
from support.api.device import Stream, new_accounts
from support.api.keyring import rest
from support.api.openapi import strict
from support.server import Node
from support.testenv import ROOT, SLOW, WAIT_S

API = yaml.load((ROOT / "docs/reference/asyncapi.yaml").read_text(), yaml.CSafeLoader)
COMPONENTS = {"schemas": strict(API["components"]["schemas"])}
MESSAGES = API["components"]["messages"]
NAMES = {m["payload"]["properties"]["t"]["const"]: name for name, m in MESSAGES.items()}


def frames_for(action):
    """Returns the names of the frames that the server can "send" or "receive"."""
    return {name.removeprefix(action + "_") for name, operation in API["operations"].items()
            if operation["action"] == action}


def validate(name, frame):
    jsonschema.Draft202012Validator({
        **MESSAGES[name]["payload"], "additionalProperties": False,
        "components": COMPONENTS}).validate(frame)


class Client:
    """A device that sends the document's example frames."""

    def __init__(self, node, device, received, sent):
        self.node, self.device = node, device
        self.received, self.sent = received, sent     # sets of frame names, shared by all clients
        self.backlog = []                          # received frames not yet returned by expect()

    async def send_example(self, name, **live):
        """Sends the frame's example, with `live` replacing its placeholder IDs."""
        (example,) = MESSAGES[name]["examples"]
        assert live.keys() <= example["payload"].keys()
        frame = {**example["payload"], **live}
        validate(name, frame)
        self.sent.add(name)
        await self.stream.socket.send(json.dumps(frame))
        return frame

    async def expect(self, name, **fields):
        """Returns the first frame with this name and these field values.

        Every received frame is validated. Frames that do not match are kept for later calls.
        """
        async def next_match():
            seen = 0
            while True:
                for frame in self.backlog[seen:]:
                    seen += 1
                    if NAMES[frame["t"]] == name and fields.items() <= frame.items():
                        self.backlog.remove(frame)
                        return frame
                frame = json.loads(await self.stream.socket.recv())
                validate(NAMES[frame["t"]], frame)
                self.received.add(NAMES[frame["t"]])
                self.backlog.append(frame)
        try:
            return await asyncio.wait_for(next_match(), WAIT_S)
        except TimeoutError:
            raise AssertionError(f"no {name} with {fields} in {self.backlog}") from None

    async def connect(self):
        self.stream = await Stream.open(self.node.address, wire.JSON)
        hello = await self.send_example("hello", token=self.device.token)
        await self.expect("welcome", id=hello["id"], window=hello["window"])
        await self.expect("caught_up")


def test_examples_match_their_schemas():
    examples = [(name, example["payload"]) for name, m in MESSAGES.items()
                for example in m["examples"]]
    assert len(examples) == len(MESSAGES) > 15
    for name, frame in examples:
        validate(name, frame)


def test_examples_get_the_documented_responses(work_dir):
    node = Node(work_dir / "data").start()
    received, sent = set(), set()

    async def scenario():
        (a,), (b,) = new_accounts(node, 2)
        alice, bob = (Client(node, d, received, sent) for d in (a, b))
        to_alice, to_bob = (f"{d.account:016x}" for d in (a, b))
        for device, friend in (a, to_bob), (b, to_alice):
            assert rest(node, device, "PUT", f"/v1/contacts/{friend}",
                        {"accepted": True})[0] == 204
        await alice.connect()
        await bob.connect()
        # The token enters its last minute during the test, which triggers a notice.
        renewal = await alice.send_example("auth", token=node.token(to_alice, a.number,
                                                                    ttl=60 + 4 * SLOW))
        await alice.expect("ok", id=renewal["id"])

        # The example's recipient does not exist. Next, send the seq that its `after` refers to.
        send = await alice.send_example("send")
        error = await alice.expect("error", id=send["id"], seq=send["seq"])
        assert error["problem"]["type"] == "/problems/unknown-recipient"
        await alice.send_example("send", to=to_bob, seq=send["after"], after=0, mid="A" * 22)
        await alice.expect("ack", seq=send["after"])
        await alice.send_example("send", to=to_bob)
        ack = await alice.expect("ack", id=send["id"], seq=send["seq"])
        record = await bob.expect("deliver", seq=send["seq"], **{
            name: send[name] for name in ("mid", "class", "list", "body", "ttl")})
        assert (record["from"], record["dev"]) == (to_alice, a.number)
        assert record["lamport"] == ack["lamport"] > send["seen"]
        assert record["key"] in send["keys"]
        sync = await bob.send_example("sync")
        page = await bob.expect("page", id=sync["id"], complete=True)
        assert [r["seq"] for r in page["items"]] == [send["after"], send["seq"]]
        await bob.send_example("recv", cursor=record["n"])

        signal = await alice.send_example("signal", to=to_bob)
        await bob.expect("signal", **{"from": to_alice, "kind": signal["kind"],
                                      "body": signal["body"], "ttl": signal["ttl"]})
        presence = await bob.send_example("presence")
        watch = await alice.send_example("watch", accounts=[
            to_bob, *MESSAGES["watch"]["examples"][0]["payload"]["accounts"]])
        await alice.expect("ok", id=watch["id"])
        await alice.expect("presence", **{"from": to_bob, "presence": presence["presence"]})

        for client in alice, bob:   # credit and pong get no response and must cause no error
            await client.send_example("credit")
            await client.send_example("pong")
            ping = await client.send_example("ping")
            await client.expect("pong", id=ping["id"])
        await alice.expect("notice", kind="token-expiring")
        stopping = asyncio.create_task(asyncio.to_thread(node.stop))
        for client in alice, bob:
            await client.expect("goodbye", code=1012)
            assert [f for f in client.backlog if NAMES[f["t"]] == "error"] == []
            assert (await client.stream.wait_closed()).code == 1012
        await stopping
    try:
        asyncio.run(asyncio.wait_for(scenario(), 4 * WAIT_S))
    finally:
        node.finish()
    assert sent == frames_for("receive")
    # The server never sends a ping; it detects idle clients from their incoming traffic.
    assert received == frames_for("send") - {"ping"}
