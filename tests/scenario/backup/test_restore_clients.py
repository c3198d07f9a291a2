"""Tests how real clients recover when a restore loses changes that they have seen."""

import shutil
from contextlib import closing

import pytest

from support.api.device import new_accounts
from support.api.group import CREATE, REMOVE, TIMER, Group
from support.api.keyring import Keyring, b64, rest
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

    def restore(self, *returning):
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
        for name in returning:
            assert "restored from a backup" in self.quietly(name, "--sync", "follow").stderr

    def texts(self, name, chat):
        self.quietly(name, "--sync", "follow")
        return [each["text"] for each in self.users.json(name, "history", chat) if each.get("text")]

    def quietly(self, name, *args):
        result = self.users.run(name, *args)
        assert not security_alerts(result), result.stderr
        return result

    def delivers(self, sender, chat, recipient, text):
        self.quietly(sender, "send", chat, text)
        assert text in self.quietly(recipient, "--sync", "follow").stdout

    def is_held(self, sender, chat, text):
        result = self.users.run(sender, "--timeout", 3, "send", chat, text, want=3)
        assert "waits for other devices" in result.stderr and "safety number" not in result.stderr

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

    site.restore("alice", "bob", "tablet")
    assert site.epochs("bob") == [1, 2]
    site.delivers("alice", "bob", "tablet", "direct")
    site.delivers("alice", "hikers", "tablet", "in the group")
    site.delivers("tablet", "alice", "alice", "reply")
    # The lost device's number is not given to another one, for which its token would be valid.
    link(users, site.node, "bob", "laptop")
    assert users.json("laptop", "whoami")[0]["device"] == 3
    site.delivers("alice", "bob", "laptop", "new device")


def test_audit_after_a_restore_waits_until_the_lost_lists_are_published(site):
    site.back_up()
    link(site.users, site.node, "bob", "tablet")
    site.restore()
    with closing(Proxy(site.node.address)) as proxy:
        proxy.drops = lambda path: path.startswith("/v1/devices/list")
        site.users.gateways("bob", [f"ws://{proxy.address}"])
        site.quietly("bob", "--sync", "follow")
        proxy.drops = lambda path: False
        site.quietly("bob", "--sync", "follow")
        assert site.epochs("bob")[:2] == [1, 2]


@pytest.mark.parametrize("command", [("flush",), ("devices", "remove", 3)])
def test_device_that_was_removed_after_the_backup_is_removed_again(site, command):
    users = site.users
    for name in "stolen", "tablet":
        link(users, site.node, "bob", name)
    site.back_up()
    users.run("bob", "devices", "remove", 2)
    site.delivers("alice", "bob", "bob", "removed")

    site.restore("alice", "stolen")
    # Until the primary device returns, the server proves the list that has the stolen device.
    site.is_held("alice", "bob", "secret")
    assert "secret" not in users.run("stolen", "--sync", "follow").stdout
    users.run("bob", *command)
    users.run("bob", "--sync", "follow")
    assert "was removed" in users.run("stolen", "--sync", "follow", want=1).stderr
    users.run("alice", "send", "bob", "again")
    assert site.texts("bob", "alice") == ["removed", "secret", "again"]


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
    site.is_held("alice", "bob", "secret")
    assert "secret" not in users.run("stolen", "--sync", "follow").stdout


def test_lost_messages_arrive_once(site):
    users = site.users
    users.run("alice", "group", "create", "hikers", "bob")
    site.delivers("alice", "hikers", "bob", "old")
    users.run("alice", "send", "bob", "in the backup")
    site.back_up()
    for chat in "bob", "hikers":
        site.delivers("alice", chat, "bob", "received")
    for chat in "bob", "hikers", "carol":
        users.run("alice", "send", chat, "lost")

    site.restore("bob", "alice")
    assert site.texts("bob", "alice") == ["in the backup", "received", "lost"]
    assert site.texts("bob", "hikers") == ["old", "received", "lost"]
    assert site.texts("carol", "alice") == ["lost"]


def test_block_survives(site):
    site.delivers("alice", "bob", "bob", "welcome")
    site.back_up()
    site.users.run("bob", "block", "alice")
    site.users.run("alice", "send", "bob", "dropped")
    site.restore("alice", "bob")
    site.users.run("alice", "send", "bob", "unwelcome")
    assert site.texts("bob", "alice") == ["welcome"]


def test_groups_get_their_lost_changes_back(site):
    users = site.users
    users.run("alice", "group", "create", "hikers", "bob")
    site.delivers("alice", "hikers", "bob", "before")
    site.back_up()
    users.run("alice", "group", "add", "hikers", "carol")
    users.run("alice", "group", "remove", "hikers", "bob")
    users.run("alice", "group", "create", "rowers", "bob")
    site.delivers("alice", "hikers", "carol", "changed")
    site.delivers("alice", "rowers", "bob", "created")

    # The author of the changes stays away.
    site.restore("carol", "bob")
    for name, group in ("carol", "hikers"), ("bob", "rowers"):
        site.quietly(name, "send", group, "restored")
    assert "not a member" in users.run("bob", "send", "hikers", "back", want=1).stderr
    assert site.texts("alice", "hikers") == ["before", "changed", "restored"]
    assert site.texts("alice", "rowers") == ["created", "restored"]
    assert "restored" not in site.texts("bob", "hikers")


def test_restored_group_accepts_only_sealed_changes_at_first(site):
    node = site.node
    (admin,), (member,) = new_accounts(node, 1) + new_accounts(node, 1)
    keys = {device: Keyring(device.account, [1]) for device in (admin, member)}
    for device, keyring in keys.items():
        status, _ = rest(node, device, "PUT", "/v1/devices/list", {"list": b64(keyring.list())})
        assert status == 200
    group = Group()
    group.apply(node, admin, keys[admin], CREATE, [member])
    site.back_up()
    fork = group.change(member, keys[member], TIMER, number=60)
    group.apply(node, admin, keys[admin], REMOVE, [member])
    site.restore()

    def replay(change):
        return rest(site.node, member, "POST", group.path + "/replay",
                    {"change": b64(change), "seal": group.seal})

    assert group.post(site.node, member, fork)[1]["type"] == "/problems/group-restoring"
    assert replay(fork)[0] == 422
    for _ in range(2):
        assert replay(group.last) == (200, {"gepoch": 2, "blocked": False})
    assert group.history(site.node, admin)[1:] == [group.last]
