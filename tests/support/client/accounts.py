"""Users and nodes for tests in which access tokens expire or are rejected."""

import itertools
import json
import time

from support.api.phones import code_reader
from support.client.users import Users, start_linking
from support.host.terminal import Terminal
from support.programs import ctl

NUMBERS = (f"+4670557{i:04}" for i in itertools.count())
SETTINGS = ["shards.count=1", "registration.provider=log", "sends.non_contact_burst=20"]


class People(Users):
    """Bob is invited. Alice is registered or invited, and is his contact."""

    def __init__(self, node, home, registered=True):
        super().__init__(node, home, names=("bob",) if registered else ("alice", "bob"))
        self.node, self.url, self.wrap = node, f"ws://{node.address}", []
        self.number = next(NUMBERS) if registered else None
        if registered:
            self.register("alice")
            ctl(node, "--home", home, "introduce", "alice", "bob")

    def args(self, name, *args):
        return self.wrap + super().args(name, *args)

    def profile(self, name):
        return json.loads((self.home / name / "profile.json").read_text())

    def register(self, name):
        terminal = Terminal(self.args(name, "--name", "alice", "--gateway", self.url, "register",
                                      self.number))
        terminal.expect("Enter the code sent to ")
        terminal.type(code_reader(self.node)(self.number))
        terminal.end()
        assert "quipu:" not in terminal.text()

    def link(self, new):
        """Links a device to Alice's account. Returns the seconds from approval to completion."""
        primary, device = start_linking(self, "alice", new)
        start = time.monotonic()
        device.wait_event(event="linked")
        elapsed = time.monotonic() - start
        primary.end()
        device.end()
        return elapsed

    def set_up_again(self):
        if self.number:
            self.register("alice")
        else:
            assert "recovered" in ctl(self.node, "--home", self.home, "invite", "alice").stdout

    def history(self, name, other, *options):
        return [m.get("description", m["text"]) for m in self.json(name, *options, "history", other)
                if m["event"] == "message" or m.get("change")]

    def refusal(self, name, *args):
        """Runs a command that must fail, and returns the name of its error."""
        return [e["error"] for e in self.json(name, *args, want=1) if e["event"] == "error"][-1]


def replace_token_key(node):
    for step in "add", "switch", "retire":
        ctl(node, "token-keys", step, node.data / "token.key")
    ctl(node, "reload")
