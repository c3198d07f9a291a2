"""Tests the daily audit against an attacker who runs the key log, and so can prove anything that is
in it, and can refuse any search."""

import json
import shutil
import os
import threading
from urllib.parse import parse_qsl, urlparse

import pytest

from support.api.http_client import call
from support.api.keyring import Keyring, b64, unb64
from support.api.phones import Phone, code_reader
from support.client.users import Users, link, security_alerts
from support.mocks.key_log import EMPTY, KeyLog, sha256
from support.mocks.proxy import Proxy
from support.programs import ctl
from support.server import Node
from support.waiting import until

NUMBER = "+46701234567"
UNCHECKED = "the server has not proven"
REDIRECTED = "assigned your phone number to another account"


class Attacker:
    """Copies a label's first value from the real log when it is first searched for, unless
    `withholds(label)`. Searches fail if `refuses(label, query)`."""

    def __init__(self, node, home):
        self.node, self.log, self.lock, self.proxies = node, KeyLog(), threading.Lock(), []
        self.withholds = lambda label: False
        self.refuses = lambda label, query: False
        self.token = Phone("+46700000001", code_reader(node)).register(node.address).token
        self.url = self.serve(self.log)
        self.users = Users(node, home, names=())
        self.number_label = None

    def real_value(self, label):
        response = call(self.node.address, "GET", f"/v1/transparency/search?label={label}",
                        token=self.token)
        proof = unb64(response["proof"])
        value = proof[48:80] if proof[39] else EMPTY
        self.log.lists |= {value: encoded for encoded in response["lists"]}
        return value

    def copy_lists(self, name):
        """Moves a device from the real log to this one. Returns the label of its account."""
        label = f"account:{self.users.account(name)}"
        for encoded in call(self.node.address, "GET", token=self.token,
                            path=f"/v1/transparency/search?label={label}&first=1")["lists"]:
            self.append_list(label, encoded)
        self.users.gateways(name, [self.url])
        self.users.run(name, "monitor", "reset")
        self.sync(name)
        return label

    def append_list(self, label, encoded):
        self.log.lists[sha256(unb64(encoded))] = encoded
        self.log.append(label, sha256(unb64(encoded)))

    def serve(self, log):
        def forge(path, response):
            if "/search?" not in path:
                return response
            query = dict(parse_qsl(urlparse(path).query))
            label = query.pop("label")
            query = {name: int(value) for name, value in query.items()}
            if label.startswith("number:"):
                self.number_label = label
            with self.lock:
                if not log.history(label) and not self.withholds(label):
                    log.append(label, self.real_value(label))
                return {} if self.refuses(label, query) else log.search(label, query)
        self.proxies.append(Proxy(self.node.address))
        self.proxies[-1].forge = forge
        return f"ws://{self.proxies[-1].address}"

    def register(self, name):
        return self.users.register(name, NUMBER, gateway=self.url)

    def invite(self, *names):
        for name in names:
            ctl(self.node, "--home", self.users.home, "-g", self.url, "invite", name)
            self.sync(name)

    def sync(self, name, day=0, args=("--sync", "follow")):
        """Runs a device some days later, and returns its alerts and warnings."""
        return self.users.run_with_clock(name, f"+{25 * day}h", *args, check=False).stderr

    def warnings(self, name):
        """Returns those of the next few days."""
        return "".join(self.sync(name, day) for day in range(1, 5))


@pytest.fixture
def attacker(work_dir):
    node = Node(work_dir / "data", ["registration.provider=log", "shards.count=2"]).start()
    started = Attacker(node, work_dir / "users")
    yield started
    for proxy in started.proxies:
        proxy.close()
    node.finish()


def test_honest_use_of_this_log_causes_no_warning(attacker):
    assert UNCHECKED not in attacker.register("bob")
    attacker.invite("alice")
    attacker.users.run("alice", "contacts", "add", "bob", NUMBER)
    attacker.users.run("alice", "send", "bob", "hello")
    attacker.log.grow(17)
    for name in "alice", "bob":
        output = attacker.warnings(name)
        assert UNCHECKED not in output and "alert" not in output.lower()


# ---- An account's own number

def test_forgery_before_the_first_real_version_is_no_earlier_holder(attacker):
    attacker.withholds = lambda label: label.startswith("number:")
    attacker.register("bob")
    attacker.log.append(attacker.number_label, os.urandom(32))
    attacker.log.append(attacker.number_label, attacker.real_value(attacker.number_label))
    assert REDIRECTED in attacker.sync("bob", day=1)
    assert REDIRECTED in attacker.users.run("bob", "monitor", want=1).stderr


def test_reset_excuses_no_forgery(attacker):
    attacker.register("bob")
    attacker.log.append(attacker.number_label, os.urandom(32))
    attacker.log.append(attacker.number_label, attacker.real_value(attacker.number_label))
    attacker.users.run("bob", "monitor", "reset")
    assert REDIRECTED in attacker.warnings("bob")


@pytest.mark.parametrize("value", [b"x" * 32, EMPTY], ids=["reassigned", "hidden"])
def test_contact_learns_that_a_number_has_changed(attacker, value):
    attacker.register("bob")
    attacker.invite("alice")
    attacker.users.run("alice", "contacts", "add", "bob", NUMBER)
    assert not attacker.sync("alice", day=1)
    attacker.log.append(attacker.number_label, value)
    attacker.users.run("alice", "monitor", "reset")
    assert attacker.warnings("alice").count("bob: the phone number with which you found") == 1


@pytest.mark.parametrize("hidden, value, notices",
                         [(14, b"x" * 32, 1), (14, EMPTY, 0), (20, b"x" * 32, 1)],
                         ids=["reassigned", "hidden", "buried"])
def test_number_that_is_shown_again_is_reported_only_after_another_holder(
        attacker, hidden, value, notices):
    attacker.register("bob")
    attacker.invite("alice")
    attacker.users.run("alice", "contacts", "add", "bob", NUMBER)
    attacker.log.append(attacker.number_label, EMPTY, repeat=hidden)
    attacker.log.append(attacker.number_label, value)
    attacker.log.append(attacker.number_label, attacker.real_value(attacker.number_label))
    output = attacker.users.run("alice", "find", NUMBER).stderr + attacker.warnings("alice")
    assert output.count("with which you found") == notices and UNCHECKED not in output


def test_registration_warns_if_the_number_is_not_proven(attacker):
    attacker.refuses = lambda label, query: label.startswith("number:")
    assert "has not proven that your phone number" in attacker.register("bob")


def test_failing_prekey_requests_do_not_stop_the_audit(attacker):
    attacker.register("bob")
    attacker.log.append(attacker.number_label, os.urandom(32))
    attacker.proxies[0].drops = lambda path: path.startswith("/v1/keys/")
    assert REDIRECTED in attacker.sync("bob", day=1)


def test_long_history_does_not_delay_the_check_of_the_latest_version(attacker):
    attacker.register("bob")
    attacker.log.append(attacker.number_label, EMPTY, repeat=5000)
    attacker.log.append(attacker.number_label, os.urandom(32))
    assert REDIRECTED in attacker.sync("bob", day=1)


def test_endless_history_is_an_incomplete_audit(attacker):
    attacker.register("bob")
    attacker.log.append(attacker.number_label, EMPTY, repeat=5000)
    assert "its history has 5001 versions" in attacker.users.run("bob", "monitor", want=1).stderr


# ---- An account's own devices

def link_devices(attacker, *names):
    """Returns the label of Bob, whose further devices are numbered from 2."""
    ctl(attacker.node, "--home", attacker.users.home, "-g", f"ws://{attacker.node.address}",
        "invite", "bob")
    for name in names:
        link(attacker.users, attacker.node, "bob", name)
    return attacker.copy_lists("bob")


def remove_without_publishing(attacker, device):
    """Returns the list that Bob has tried to publish."""
    proxy = attacker.proxies[0]
    proxy.drops = lambda path: path == "/v1/devices/list"
    token = attacker.users.token("bob")
    program = attacker.users.start("bob", "devices", "remove", device)
    until(lambda: proxy.dropped and device not in [d["device"] for d in call(
        attacker.node.address, "GET", "/v1/devices", token=token)["devices"]], "both requests")
    program.kill()
    return json.loads(proxy.dropped[0])["list"]


def test_list_from_a_copy_of_the_primary_device_raises_an_alert(attacker):
    label = link_devices(attacker, "tablet")
    home, copy = attacker.users.home / "bob", attacker.users.home / "copy"
    shutil.copytree(home, copy)
    attacker.append_list(label, remove_without_publishing(attacker, 2))
    shutil.rmtree(home)
    copy.rename(home)
    attacker.proxies[0].drops = lambda path: "/search?" in path
    attacker.sync("bob")
    attacker.proxies[0].drops = lambda path: False
    assert "not its own (version 3, " in attacker.sync("bob", day=1)


def test_refusal_to_publish_a_removal_causes_a_warning(attacker):
    link_devices(attacker, "stolen")
    remove_without_publishing(attacker, 2)
    assert UNCHECKED in attacker.warnings("bob")


def test_alert_names_the_devices_of_a_foreign_list(attacker):
    label = link_devices(attacker)
    keys = Keyring(int(attacker.users.account("bob"), 16), [7, 8])
    keys.epoch, keys.last = 1, attacker.log.history(label)[0][8:]
    attacker.append_list(label, b64(keys.list()))
    assert "adds devices 7, 8 and removes device 1" in attacker.users.run(
        "bob", "monitor", want=1).stderr


# ---- Values that only one map had

def show_once(attacker, label, value, action):
    """Lets a client see a value in one entry's map, at a position that the owner skips."""
    honest = attacker.log.history(label)
    attacker.log.grow(len(attacker.log.entries) % 2)
    attacker.log.rewrite(label, honest + (bytes(8) + value,))
    action()
    attacker.log.rewrite(label, honest)
    attacker.log.grow(17)


def show_forged_list_once(attacker):
    attacker.invite("alice", "bob")
    bob = attacker.users.account("bob")
    label = f"account:{bob}"
    keys = Keyring(int(bob, 16), [1])
    keys.epoch, keys.last = 1, attacker.log.history(label)[0][8:]
    forged = keys.list()
    attacker.log.lists[sha256(forged)] = b64(forged)
    attacker.users.run("alice", "contacts", "add", "bob", bob)
    show_once(attacker, label, sha256(forged), lambda: attacker.users.run("alice", "safety", "bob"))
    return label


def test_withdrawn_list_of_a_contact_is_noticed_without_further_messages(attacker):
    show_forged_list_once(attacker)
    alerts = [line for line in attacker.sync("alice", day=1).splitlines() if "no longer" in line]
    assert alerts and "bob" in alerts[0]


def test_refusal_to_prove_one_contact_again_causes_a_warning(attacker):
    forged = show_forged_list_once(attacker)
    attacker.refuses = lambda label, query: label == forged
    assert UNCHECKED in attacker.warnings("alice")


def test_contradiction_about_a_stranger_raises_an_alert(attacker):
    attacker.invite("alice", "stranger")
    attacker.users.run("stranger", "send", attacker.users.account("alice"), "spam")
    attacker.sync("alice")
    label = f"account:{attacker.users.account('stranger')}"
    attacker.log.rewrite(label, (os.urandom(40),))
    attacker.log.grow(17)
    assert "no longer has a value" in attacker.sync("alice", day=1)


def test_withdrawn_key_for_number_lookups_is_noticed(attacker):
    attacker.invite("alice")
    key = attacker.real_value("oprf-key")
    attacker.log.append("oprf-key", os.urandom(32))
    show_once(attacker, "oprf-key", key,
              lambda: attacker.users.run("alice", "find", NUMBER, want=1))
    assert "no longer has a value" in attacker.sync("alice", day=1)


# ---- Gossip

def test_refusal_to_prove_one_gossiped_head_causes_a_warning(attacker):
    users = attacker.users
    attacker.invite("alice", "carol")
    ctl(attacker.node, "--home", users.home, "introduce", "alice", "carol")
    users.run("carol", "send", "alice", "before")
    attacker.sync("alice")
    fork = KeyLog(attacker.log)
    fork.grow()
    users.gateways("carol", [attacker.serve(fork)])
    users.run("carol", "monitor")
    users.run("carol", "send", "alice", "from the fork")
    attacker.refuses = lambda label, query: query["peer"] == len(fork.entries)
    assert not security_alerts(users.run("alice", "--sync", "follow"))
    assert UNCHECKED in attacker.warnings("alice")
