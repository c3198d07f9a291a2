"""docs/reference/asyncapi.yaml against a server: every example of a frame that clients send is sent,
and every frame that comes back is one of the document's, as the document has it."""

import asyncio
import json

import jsonschema
import yaml

from lib import wire
from lib.checked import ROOT, SLOW, WAIT_S
from lib.device import Stream, people
from lib.keyring import rest
from lib.server import Node
from test_contracts import strict

API = yaml.safe_load((ROOT / "docs/reference/asyncapi.yaml").read_text())
COMPONENTS = {"schemas": strict(API["components"]["schemas"])}
MESSAGES = API["components"]["messages"]
NAMES = {m["payload"]["properties"]["t"]["const"]: name for name, m in MESSAGES.items()}


def said_by(action):
    return {name.removeprefix(action + "_") for name, operation in API["operations"].items()
            if operation["action"] == action}


def judge(name, frame):
    jsonschema.Draft202012Validator({
        **MESSAGES[name]["payload"], "additionalProperties": False,
        "components": COMPONENTS}).validate(frame)


class Talker:
    """A device that speaks in the document's examples."""

    def __init__(self, node, device, heard, said):
        self.node, self.device = node, device
        self.heard, self.said = heard, said     # names, of all talkers
        self.left = []                          # frames that nobody has asked for yet

    async def say(self, name, **live):
        """Its example, with live values for what names somebody or something."""
        (example,) = MESSAGES[name]["examples"]
        assert live.keys() <= example["payload"].keys()
        frame = {**example["payload"], **live}
        judge(name, frame)
        self.said.add(name)
        await self.stream.socket.send(json.dumps(frame))
        return frame

    async def hear(self, name, **members):
        """The first frame of that name with these members; all are held against the
        document, and those that come meanwhile are kept."""
        async def come():
            seen = 0
            while True:
                for frame in self.left[seen:]:
                    seen += 1
                    if NAMES[frame["t"]] == name and members.items() <= frame.items():
                        self.left.remove(frame)
                        return frame
                frame = json.loads(await self.stream.socket.recv())
                judge(NAMES[frame["t"]], frame)
                self.heard.add(NAMES[frame["t"]])
                self.left.append(frame)
        try:
            return await asyncio.wait_for(come(), WAIT_S)
        except TimeoutError:
            raise AssertionError(f"no {name} with {members} in {self.left}") from None

    async def begin(self):
        self.stream = await Stream.open(self.node.address, wire.JSON)
        hello = await self.say("hello", token=self.device.token)
        await self.hear("welcome", id=hello["id"], window=hello["window"])
        await self.hear("caught_up")


def test_examples_are_as_the_document_says():
    examples = [(name, example["payload"]) for name, m in MESSAGES.items()
                for example in m["examples"]]
    assert len(examples) == len(MESSAGES) > 15
    for name, frame in examples:
        judge(name, frame)


def test_examples_are_answered_as_documented(folder):
    node = Node(folder / "data").start()
    heard, said = set(), set()

    async def talk():
        (a,), (b,) = people(node, 2)
        alice, bob = (Talker(node, d, heard, said) for d in (a, b))
        to_alice, to_bob = (f"{d.account:016x}" for d in (a, b))
        for device, friend in (a, to_bob), (b, to_alice):
            assert rest(node, device, "PUT", f"/v1/contacts/{friend}",
                        {"accepted": True})[0] == 204
        await alice.begin()
        await bob.begin()
        # Its last minute begins while they talk, and a notice says so.
        renewal = await alice.say("auth", token=node.token(to_alice, a.number,
                                                           ttl=60 + 4 * SLOW))
        await alice.hear("ok", id=renewal["id"])

        # Nobody has the account of the example; then the send that it comes after.
        send = await alice.say("send")
        refused = await alice.hear("error", id=send["id"], seq=send["seq"])
        assert refused["problem"]["type"] == "/problems/unknown-recipient"
        await alice.say("send", to=to_bob, seq=send["after"], after=0, mid="A" * 22)
        await alice.hear("ack", seq=send["after"])
        await alice.say("send", to=to_bob)
        ack = await alice.hear("ack", id=send["id"], seq=send["seq"])
        record = await bob.hear("deliver", seq=send["seq"], **{
            name: send[name] for name in ("mid", "class", "list", "body", "ttl")})
        assert (record["from"], record["dev"]) == (to_alice, a.number)
        assert record["lamport"] == ack["lamport"] > send["seen"]
        assert record["key"] in send["keys"]
        sync = await bob.say("sync")
        page = await bob.hear("page", id=sync["id"], complete=True)
        assert [r["seq"] for r in page["items"]] == [send["after"], send["seq"]]
        await bob.say("recv", cursor=record["n"])

        signal = await alice.say("signal", to=to_bob)
        await bob.hear("signal", **{"from": to_alice, "kind": signal["kind"],
                                    "body": signal["body"], "ttl": signal["ttl"]})
        here = await bob.say("presence")
        watch = await alice.say("watch", accounts=[
            to_bob, *MESSAGES["watch"]["examples"][0]["payload"]["accounts"]])
        await alice.hear("ok", id=watch["id"])
        await alice.hear("presence", **{"from": to_bob, "presence": here["presence"]})

        for talker in alice, bob:   # no answer to these, and nothing wrong with them
            await talker.say("credit")
            await talker.say("pong")
            ping = await talker.say("ping")
            await talker.hear("pong", id=ping["id"])
        await alice.hear("notice", kind="token-expiring")
        stopping = asyncio.create_task(asyncio.to_thread(node.stop))
        for talker in alice, bob:
            await talker.hear("goodbye", code=1012)
            assert [f for f in talker.left if NAMES[f["t"]] == "error"] == []
            assert (await talker.stream.ended()).code == 1012
        await stopping
    try:
        asyncio.run(asyncio.wait_for(talk(), 4 * WAIT_S))
    finally:
        node.finish()
    assert said == said_by("receive")
    # The server never asks whether a client is there: it goes by what it hears.
    assert heard == said_by("send") - {"ping"}
