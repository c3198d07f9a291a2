"""Tests how real clients recover when a restore loses changes that they have seen."""

import shutil
from contextlib import closing

import pytest

from support.client.users import Users, link, security_alerts
from support.mocks.proxy import Proxy
from support.programs import ctl, run
from support.server import Node
from support.testenv import BUILD


class Site:
    """A server with its users, which can be restored from its one backup."""

    def __init__(self, work_dir):
        self.dir, self.restores = work_dir, 0
        self.node = Node(work_dir / "data", ["shards.count=2"]).start()
        self.users = Users(self.node, work_dir / "users", names=("alice", "bob", "carol"))

    def back_up(self):
        ctl(self.node, "backup", "--to", self.dir / "backup")

    def restore(self, *resetting):
        self.restores += 1
        data = self.dir / f"restored{self.restores}"
        self.node.finish()
        run([BUILD / "quipuctl", "restore", "--from", self.dir / "backup", "--data", data,
             "--epoch", 10 * self.restores])
        for key in self.node.data.glob("*.key"):
            shutil.copy(key, data)
        self.node = self.users.node = Node(data, ["shards.count=2"]).start()
        for home in self.users.home.iterdir():
            if home.is_dir():
                self.users.gateways(home.name, [f"ws://{self.node.address}"])
        for name in resetting:
            self.users.run(name, "monitor", "reset")

    def quietly(self, name, *args):
        result = self.users.run(name, *args)
        assert not security_alerts(result), result.stderr
        return result

    def delivers(self, sender, chat, recipient, text):
        self.quietly(sender, "send", chat, text)
        assert text in self.quietly(recipient, "--sync", "follow").stdout

    def replace_device(self, name):
        token = ctl(self.node, "device", "replace", self.users.account(name)).stdout.strip()
        self.users.run(name, "--sync", "follow", want=1)
        self.users.run(name, "login", "--token", token)
        self.users.run(name, "--sync", "follow")

    def epochs(self, name):
        return [each["epoch"] for each in self.users.json(name, "monitor")[:-1]]


@pytest.fixture
def site(work_dir):
    started = Site(work_dir)
    yield started
    started.node.finish()


def test_account_that_linked_a_device_after_the_backup_stays_reachable(site):
    users = site.users
    users.run("alice", "group", "create", "hikers", "bob")
    site.delivers("alice", "hikers", "bob", "before")
    site.back_up()
    link(users, site.node, "bob", "tablet")
    site.delivers("alice", "bob", "tablet", "linked")
    site.delivers("alice", "hikers", "bob", "linked too")

    site.restore("alice", "bob")
    assert site.epochs("bob")[:2] == [1, 2]
    site.delivers("alice", "bob", "bob", "direct")
    site.delivers("alice", "hikers", "bob", "in the group")
    site.delivers("bob", "alice", "alice", "reply")
    # The lost device's number is not given to another one, for which its token would be valid.
    link(users, site.node, "bob", "laptop")
    assert users.json("laptop", "whoami")[0]["device"] == 3
    site.delivers("alice", "bob", "laptop", "new device")


def test_audit_after_a_reset_waits_until_the_lost_lists_are_published(site):
    site.back_up()
    link(site.users, site.node, "bob", "tablet")
    site.restore("bob")
    with closing(Proxy(site.node.address)) as proxy:
        proxy.drops = lambda path: path.startswith("/v1/devices/list")
        site.users.gateways("bob", [f"ws://{proxy.address}"])
        site.quietly("bob", "--sync", "follow")
        proxy.drops = lambda path: False
        site.quietly("bob", "--sync", "follow")
        assert site.epochs("bob")[:2] == [1, 2]


@pytest.mark.parametrize("command", [("monitor", "reset"), ("devices", "remove", 3)])
def test_device_that_was_removed_after_the_backup_is_removed_again(site, command):
    users = site.users
    for name in "stolen", "tablet":
        link(users, site.node, "bob", name)
    site.back_up()
    users.run("bob", "devices", "remove", 2)
    site.delivers("alice", "bob", "bob", "removed")

    site.restore("alice", "stolen")
    # Until the primary device returns, the server proves the list that has the stolen device.
    assert "device-mismatch" in users.run("alice", "send", "bob", "secret", want=1).stderr
    assert "secret" not in users.run("stolen", "--sync", "follow").stdout
    users.run("bob", *command)
    users.run("bob", "--sync", "follow")
    assert "was removed" in users.run("stolen", "--sync", "follow", want=1).stderr
    users.run("alice", "send", "bob", "again")
    assert "again" in users.run("bob", "--sync", "follow").stdout


def test_group_recovers_from_lost_links_of_a_members_devices(site):
    users = site.users
    link(users, site.node, "bob", "laptop")
    users.run("alice", "group", "create", "hikers", "bob")
    site.delivers("alice", "hikers", "bob", "before")
    site.back_up()
    for device in "tablet", "desktop":
        link(users, site.node, "bob", device)
    site.delivers("alice", "hikers", "bob", "changed")

    site.restore("alice", "bob")
    assert site.epochs("bob") == [1, 2, 3, 4]
    site.delivers("alice", "hikers", "bob", "restored")
    site.delivers("bob", "hikers", "alice", "reply")


def test_new_identity_replaces_a_later_list_but_the_old_one_cannot_return(site):
    users = site.users
    link(users, site.node, "bob", "stolen")
    site.back_up()
    users.run("bob", "devices", "remove", 2)
    site.delivers("alice", "bob", "bob", "removed")

    site.restore("alice", "bob")
    site.replace_device("bob")
    assert "safety number" in site.quietly("alice", "send", "bob", "new keys").stderr
    assert "new keys" in users.run("bob", "--sync", "follow").stdout

    site.restore("alice", "stolen")
    result = users.run("alice", "send", "bob", "secret", want=1)
    assert "safety number" not in result.stderr
    assert "secret" not in users.run("stolen", "--sync", "follow").stdout


def test_first_message_waits_for_the_recipients_reset(site):
    users = site.users
    users.run("carol", "send", "bob", "hello")
    site.back_up()
    link(users, site.node, "bob", "tablet")
    users.run("carol", "monitor")

    site.restore("alice")
    users.run("alice", "send", "carol", "important")
    result = users.run("carol", "--sync", "follow")
    assert security_alerts(result) and "decrypt" not in result.stdout + result.stderr
    users.run("carol", "monitor", "reset")
    assert "important" in site.quietly("carol", "--sync", "follow").stdout


def test_group_that_lost_a_change_explains_its_failure(site):
    site.users.run("alice", "group", "create", "hikers", "bob")
    site.back_up()
    site.users.run("alice", "group", "add", "hikers", "carol")
    site.restore("alice")
    assert "create a new group" in site.users.run("alice", "send", "hikers", "hi", want=1).stderr
