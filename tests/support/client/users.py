"""Runs the terminal client as named users, and links further devices."""

import glob
import json
import os
import select
import signal
import subprocess
import time

import pytest

from support.api.http_client import call
from support.api.phones import code_reader
from support.host.terminal import Terminal
from support.programs import QUIPU, ctl, json_lines, run
from support.testenv import BUILD, WAIT_S
from support.waiting import until

# Inbox record 1 announces the account's device list, so the first message has number 2.
FIRST_MESSAGE = 2
# The faketime wrapper fails if a killed one with the same process ID has left its semaphore behind.
LIBFAKETIME = glob.glob("/usr/lib/*/faketime/libfaketime.so.1")


def is_incoming(event):
    """Returns true for a message that another account has sent."""
    return event["event"] == "message" and event["delivery"] == "incoming"


def is_acknowledged(event):
    """Returns true for a message of this account that the server has stored."""
    return event.get("delivery") in ("sent", "delivered", "read")


def read_by(message):
    return [receipt["account"] for receipt in message["receipts"] if receipt["read"]]


class Users:
    """Creates an account and a client home directory per name, and runs quipu as those users."""

    def __init__(self, node, home, names=("alice", "bob"), gateways=None, introduce=True):
        """With `introduce`, the users are each other's contacts on the server. Without it,
        they only have names for each other."""
        self.node, self.home = node, home
        for name in names:
            urls = gateways or [f"ws://{node.address}"]
            ctl(node, "--home", home, *[a for url in urls for a in ("-g", url)],
                "invite", name)
        for i, first in enumerate(names):
            for other in names[i + 1:]:
                if introduce:
                    ctl(node, "--home", home, "introduce", first, other)
                else:
                    self.add_name(first, other)
                    self.add_name(other, first)

    def account(self, name):
        return json.loads((self.home / name / "profile.json").read_text())["account"]

    def token(self, name):
        return self.run(name, "token").stdout.strip()

    def add_name(self, owner, other):
        """Names an account without leaving it accepted on the server."""
        account = self.account(other)
        self.run(owner, "contacts", "add", other, account)
        response = call(self.node.address, "DELETE", f"/v1/contacts/{account}",
                        token=self.token(owner))
        assert response.status == 204, response

    def register(self, name, number, *options, gateway=None):
        """Registers by phone number, which needs a node with registration.provider=log.
        Returns the output."""
        terminal = Terminal(self.args(name, "--name", name, "--gateway",
                                      gateway or f"ws://{self.node.address}", *options,
                                      "register", number))
        terminal.expect("Enter the code sent to ")
        terminal.type(code_reader(self.node)(number))
        terminal.end()
        return terminal.text()

    def args(self, name, *args):
        return [str(a) for a in (QUIPU, "--home", self.home / name, *args)]

    def run(self, name, *args, stdin=None, want=0):
        return run(self.args(name, *args), stdin, want)

    def args_with_clock(self, name, offset, *args):
        if BUILD.name != "release" or not LIBFAKETIME:
            pytest.skip("needs libfaketime, which conflicts with sanitizers")
        return ["env", f"LD_PRELOAD={LIBFAKETIME[0]}", f"FAKETIME={offset}",
                "FAKETIME_DONT_FAKE_MONOTONIC=1", *self.args(name, *args)]

    def run_with_clock(self, name, offset, *args, check=True):
        return subprocess.run(self.args_with_clock(name, offset, *args),
                              text=True, capture_output=True, timeout=WAIT_S, check=check)

    def json(self, name, *args, stdin=None, want=0):
        return json_lines(self.run(name, "--json", *args, stdin=stdin, want=want).stdout)

    def start(self, name, *args):
        return Program(self.args(name, *args))

    def texts(self, name):
        """Returns (position, text) of each received message in the local history."""
        return [(m["inboxNumber"] - FIRST_MESSAGE + 1, m["text"])
                for m in self.json(name, "history") if is_incoming(m)]

    def gateways(self, name, urls):
        path = self.home / name / "profile.json"
        profile = json.loads(path.read_text())
        profile["gateways"] = urls
        path.write_text(json.dumps(profile))


class GroupUsers(Users):
    """Users whose commands see all earlier group messages and changes.

    The server acknowledges those before it copies them to the members' inboxes, so a command
    that starts immediately after the sender has exited could otherwise miss them.
    """

    def run(self, name, *args, **kwargs):
        lag = 'consumer_lag_records{consumer="fanout"}'
        until(lambda: self.node.admin("stats")["stats"][lag] == 0, "group fan-out")
        return super().run(name, *args, **kwargs)


class Program:
    """A running quipu process with --json. Its output lines are collected in `events`."""

    def __init__(self, args, **options):
        self.process = subprocess.Popen(args, stdin=subprocess.PIPE,
                                        stdout=subprocess.PIPE,
                                        stderr=subprocess.PIPE, **options)
        os.set_blocking(self.process.stdout.fileno(), False)
        self.partial_line = b""
        self.events = []

    def read(self, timeout):
        """Parses the available output. Returns False at end of file."""
        out = self.process.stdout.fileno()
        if not select.select([out], [], [], timeout)[0]:
            return True
        data = os.read(out, 1 << 20)
        *complete, self.partial_line = (self.partial_line + data).split(b"\n")
        self.events += [json.loads(line) for line in complete]
        return bool(data)

    def until(self, condition, description="", timeout=WAIT_S):
        end = time.monotonic() + timeout
        while not condition(self.events):
            remaining = end - time.monotonic()
            if remaining <= 0 or not self.read(remaining):
                self.process.kill()
                raise AssertionError((description, self.events[-5:],
                                      self.process.stderr.read()[-500:]))

    def wait_event(self, **fields):
        self.until(lambda events: any(
            all(e.get(k) == v for k, v in fields.items()) for e in events),
                   fields)

    def wait_acknowledged(self, **fields):
        self.until(lambda events: any(e["event"] == "message" and is_acknowledged(e) and
                                      fields.items() <= e.items() for e in events), fields)

    def type(self, line):
        self.process.stdin.write(line.encode() + b"\n")
        self.process.stdin.flush()

    def kill(self):
        self.process.send_signal(signal.SIGKILL)
        while self.read(WAIT_S):    # collect the remaining output
            pass
        self.process.wait(WAIT_S)
        self.close()

    def end(self, want=0):
        self.process.stdin.close()
        while self.read(WAIT_S):
            pass
        code = self.process.wait(WAIT_S)
        errors = self.process.stderr.read()
        assert code == want, (code, errors)
        self.close()

    def close(self):
        for pipe in (self.process.stdin, self.process.stdout, self.process.stderr):
            try:
                pipe.close()
            except OSError:
                pass    # unwritten input is discarded


def show_link_code(users, new, address=None):
    """Runs `quipu link`. Returns the program and its code."""
    device = users.start(new, "--json", "--name", new, "--gateway",
                         f"ws://{address or users.node.address}", "link")
    device.wait_event(event="code")
    return device, device.events[-1]["code"]


def enter_link_code(users, name, code, answer="yes"):
    primary = users.start(name, "--json", "devices", "add")
    primary.type(f"{code}\n{answer}")
    return primary


def start_linking(users, name, new):
    """Starts to link a device, and confirms on both. Returns the two programs."""
    device, code = show_link_code(users, new)
    old = enter_link_code(users, name, code)
    device.wait_event(event="confirm")
    device.type("yes")
    return old, device


def link(users, node, name, new):
    """Links the device `new` to the account `name`, with history. Returns its last event."""
    old, device = start_linking(users, name, new)
    old.end()
    device.end()
    return device.events[-1]


def remove_a_device(users, node, url):
    """Makes a signed request through `url`."""
    users.gateways("alice", [url])
    link(users, node, "alice", "tablet")
    users.run("alice", "devices", "remove", 2)
    assert len(users.json("alice", "devices")) == 1


def security_alerts(result):
    return [line for line in result.stderr.splitlines() if "security alert" in line]


def transfer_primary(users, name, new, number):
    """Makes the linked device `new`, which has this device number, the primary one."""
    follower = users.start(new, "--json", "follow")
    try:
        assert users.json(name, "devices", "primary", number)[-1]["event"] == "primary"
    finally:
        follower.kill()
