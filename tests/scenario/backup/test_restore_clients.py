"""Tests how real clients recover when a restore loses changes that they have seen."""

import shutil
import threading
from contextlib import closing

import pytest

from support.api.device import new_accounts
from support.api.group import CREATE, REMOVE, TIMER, Group
from support.api.http_client import call
from support.api.keyring import Keyring, b64, rest
from support.api.phones import Phone, code_reader
from support.client.users import Users, link, security_alerts, transfer_primary
from support.mocks.proxy import Proxy
from support.programs import QUIPU, ctl, json_lines, run
from support.server import Node, Process
from support.testenv import BUILD
from support.waiting import until

SETTINGS = ["shards.count=2", "registration.provider=log", "registration.address_codes=100",
            "registration.number_codes=100"]
NUMBER, OTHER_NUMBER = "+4915112345601", "+4915112345602"


class Site:
    """A server with its users, which can be restored from its one backup."""

    def __init__(self, work_dir):
        self.dir, self.restores = work_dir, 0
        self.node = Node(work_dir / "data", SETTINGS).start()
        self.users = Users(self.node, work_dir / "users", names=("alice", "bob", "carol"))

    def back_up(self, name="backup"):
        ctl(self.node, "backup", "--to", self.dir / name)

    def restore(self, *returning, restrictions="none"):
        self.restores += 1
        data = self.dir / f"restored{self.restores}"
        self.node.finish()
        run([BUILD / "quipuctl", "restore", "--from", self.dir / "backup", "--data", data,
             "--epoch", 10 * self.restores, "--restrictions", restrictions])
        for key in self.node.data.glob("*.key"):
            shutil.copy(key, data)
        self.node = self.users.node = Node(data, SETTINGS).start()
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
        assert "waits for devices" in result.stderr and "safety number" not in result.stderr

    def replace_device(self, name):
        token = ctl(self.node, "device", "replace", self.users.account(name)).stdout.strip()
        self.users.run(name, "--sync", "follow", want=1)
        self.users.run(name, "login", "--token", token)
        self.users.run(name, "--sync", "follow")

    def phone(self, number):
        return Phone(number, lambda number: code_reader(self.node)(number))

    def replay(self, **body):
        return call(self.node.address, "POST", "/v1/accounts/replay", body)

    def find(self, number):
        result = self.quietly("alice", "--json", "find", number)
        return next(each["account"] for each in json_lines(result.stdout) if "number" in each)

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


@pytest.mark.parametrize("linked_before", [False, True])
def test_transfer_of_the_primary_role_returns(site, linked_before):
    users = site.users
    if not linked_before:
        site.back_up()
    link(users, site.node, "bob", "tablet")
    if linked_before:
        site.back_up()
    transfer_primary(users, "bob", "tablet", 2)
    site.delivers("alice", "bob", "tablet", "before")

    # Only a device that the backup lacks needs the former primary device.
    site.restore(*(() if linked_before else ("bob",)), "tablet", "alice")
    assert site.epochs("tablet") == [1, 2, 3, 4]
    site.delivers("alice", "bob", "bob", "after")
    users.run("tablet", "devices", "remove", 1)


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


def test_limit_on_resending_does_not_apply_to_lost_messages(site):
    lines = [f"{n} " + "x" * 32000 for n in range(280)]  # more than 8 MiB
    site.back_up()
    site.users.run("alice", "send", "bob", stdin="\n".join(lines))
    site.restore("alice")
    site.quietly("alice", "flush")
    assert site.quietly("bob", "--sync", "follow").stdout.count("x" * 32000) == len(lines)


@pytest.mark.parametrize("first", ["bob", "alice"])
def test_follow_prints_lost_messages_once_and_before_later_ones(site, first):
    users = site.users
    site.delivers("alice", "bob", "bob", "old")
    site.back_up()
    users.run("alice", "group", "create", "hikers", "bob")
    for chat in "bob", "hikers":
        for text in "1", "2":
            users.run("alice", "send", chat, f"{chat} {text}")
    site.restore(*[first] if first == "bob" else [])
    with closing(Proxy(site.node.address)) as proxy:
        proxy.drops = lambda path: True
        users.gateways("alice", [f"ws://{proxy.address}"])
        for chat in "bob", "hikers":
            users.run("alice", "--timeout", 0.3, "send", chat, f"{chat} 3", want=3)
    users.gateways("alice", [f"ws://{site.node.address}"])
    site.quietly("alice", "flush")

    texts = [each["text"] for each in users.json("bob", "--sync", "follow") if each.get("text")]
    for chat in "bob", "hikers":
        assert [each for each in texts if chat in each] == [f"{chat} {n}" for n in (1, 2, 3)]
    assert "hikers" in users.run("bob", "group", "list").stdout
    held = users.run("alice", "--timeout", 2, "group", "rename", "hikers", "rowers", want=3)
    assert "cannot change the group yet: the server was restored" in held.stderr


@pytest.mark.parametrize("lost, knows_keys", [("group", True), ("group", False),
                                              ("addition", False)])
def test_lost_messages_that_overtake_their_group_are_kept(site, lost, knows_keys):
    """The author is offline when Bob learns of the group, so a request would not help."""
    users = site.users
    if knows_keys:
        site.delivers("alice", "bob", "bob", "old")
    if lost == "addition":
        users.run("alice", "group", "create", "hikers", "carol")
    site.back_up()
    users.run("alice", "group", "add" if lost == "addition" else "create", "hikers", "bob")
    for chat, text in ("hikers", "1"), ("hikers", "2"), ("bob", "last"):
        users.run("alice", "send", chat, text)
    site.restore("bob")
    with closing(Proxy(site.node.address)) as proxy:
        proxy.drops = lambda path: path.startswith("/v1/groups/")
        users.gateways("alice", [f"ws://{proxy.address}"])
        alice = users.start("alice", "--json", "follow")
        until(lambda: "last" in site.texts("bob", "alice"), "the resent messages")
        alice.kill()
    users.gateways("alice", [f"ws://{site.node.address}"])
    site.quietly("alice", "send", "hikers", "3")

    bob = users.start("bob", "--json", "follow")
    bob.wait_event(text="3")
    bob.kill()
    assert [each["text"] for each in bob.events if each.get("text")] == ["1", "2", "3"]


def test_message_that_waits_behind_lost_ones_has_a_reason(site):
    users, released = site.users, threading.Event()
    users.run("alice", "group", "create", "hikers", "bob")
    site.back_up()
    users.run("alice", "send", "hikers", "lost")
    site.restore()
    with closing(Proxy(site.node.address)) as proxy:
        proxy.on_request = lambda path: users.account("bob") in path and released.wait()
        users.gateways("alice", [f"ws://{proxy.address}"])
        alice = users.start("alice", "--json", "follow")
        alice.wait_event(event="security")
        site.is_held("alice", "hikers", "later")
        assert [each["waiting"] for each in users.json("alice", "outbox")] == ["restoring"]
        released.set()
        until(lambda: site.texts("bob", "hikers") == ["lost", "later"], "both messages")
        alice.kill()


def test_block_survives(site):
    site.delivers("alice", "bob", "bob", "welcome")
    site.back_up()
    site.users.run("bob", "block", "alice")
    site.users.run("alice", "send", "bob", "dropped")
    site.restore("alice")
    site.users.run("alice", "send", "bob", "before the block is back")
    site.quietly("bob", "--sync", "follow")
    site.users.run("alice", "send", "bob", "unwelcome")
    assert site.texts("bob", "alice") == ["welcome"]


def test_listing_the_blocks_before_the_first_sync_keeps_a_lost_block(site):
    site.delivers("alice", "bob", "bob", "welcome")
    site.back_up()
    site.users.run("bob", "block", "alice")
    site.restore()
    assert "alice" in site.users.run("bob", "block").stdout
    site.quietly("bob", "--sync", "follow")
    site.users.run("alice", "send", "bob", "unwelcome")
    assert site.texts("bob", "alice") == ["welcome"]


def test_later_block_is_not_lifted_with_an_earlier_one(site):
    """The tablet has seen only the first block and its lifting."""
    site.delivers("alice", "bob", "bob", "welcome")
    link(site.users, site.node, "bob", "tablet")
    site.back_up()
    for command in "block", "unblock":
        site.users.run("tablet", command, "alice")
    site.quietly("bob", "--sync", "follow")
    site.users.run("bob", "block", "alice")
    site.restore("bob", "tablet", "alice")
    site.users.run("alice", "send", "bob", "unwelcome")
    assert site.texts("tablet", "alice") == site.texts("bob", "alice") == ["welcome"]


@pytest.mark.parametrize("returning", [["tablet"], []], ids=["noticed", "unnoticed"])
def test_block_after_a_restore_is_not_lifted_with_a_returned_one(site, returning):
    """The tablet has missed the lifting, and still has the block when its user repeats it."""
    site.delivers("alice", "bob", "bob", "welcome")
    link(site.users, site.node, "bob", "tablet")
    site.back_up()
    site.users.run("tablet", "block", "alice")
    site.quietly("bob", "--sync", "follow")
    site.users.run("bob", "unblock", "alice")
    site.restore(*returning)
    site.users.run("tablet", "block", "alice")
    for name in "bob", "alice", "bob":
        site.quietly(name, "--sync", "follow")
    site.users.run("alice", "send", "bob", "unwelcome")
    assert site.texts("tablet", "alice") == site.texts("bob", "alice") == ["welcome"]


@pytest.mark.parametrize("order", [("alice", "bob", "tablet"), ("bob", "tablet", "alice"),
                                   ("tablet", "alice", "bob")], ids="-".join)
def test_lifted_block_stays_lifted(site, order):
    """The tablet has missed the lifting, and returns the block."""
    site.delivers("alice", "bob", "bob", "welcome")
    link(site.users, site.node, "bob", "tablet")
    site.users.run("bob", "block", "alice")
    if order[0] != "bob":
        site.quietly("tablet", "--sync", "follow")
    site.back_up()
    site.users.run("bob", "block", "alice")
    site.users.run("bob", "unblock", "alice")
    site.users.run("alice", "send", "bob", "lost")
    site.restore(*order)
    site.users.run("alice", "send", "bob", "after the restore")

    def have_arrived():
        site.quietly("alice", "--sync", "follow")
        texts = [site.texts(name, "alice") for name in ("bob", "tablet")]
        return texts == [["welcome", "lost", "after the restore"]] * 2

    until(have_arrived, "the dropped messages")


def test_lifting_a_repeated_block_also_lifts_the_first(site):
    """After a restore, the repeated block has a new time. The next restore returns the old one."""
    site.delivers("alice", "bob", "bob", "welcome")
    site.users.run("bob", "block", "alice")
    site.back_up()
    site.restore("bob", "alice")
    for command in "block", "unblock":
        site.users.run("bob", command, "alice")
    site.restore()
    site.users.run("alice", "send", "bob", "after the restores")

    def has_arrived():
        site.quietly("alice", "--sync", "follow")
        return site.texts("bob", "alice") == ["welcome", "after the restores"]

    until(has_arrived, "the message")


@pytest.mark.parametrize("saw_the_lifting", [True, False])
def test_message_that_a_lifted_block_has_dropped_reaches_a_late_device(site, saw_the_lifting):
    """The primary device has the message, and has repaired the list when the tablet returns."""
    site.delivers("alice", "bob", "bob", "welcome")
    link(site.users, site.node, "bob", "tablet")
    site.users.run("bob", "block", "alice")
    site.quietly("tablet", "--sync", "follow")
    site.back_up()
    site.users.run("bob", "unblock", "alice")
    if saw_the_lifting:
        site.quietly("tablet", "--sync", "follow")
    site.users.run("alice", "send", "bob", "lost")
    site.quietly("bob", "--sync", "--receipts", "follow")
    site.quietly("alice", "--sync", "follow")
    assert site.users.json("alice", "history", "bob")[-1]["delivery"] == "delivered"
    site.restore("alice", "bob")

    def has_arrived():
        site.quietly("alice", "--sync", "follow")
        return site.texts("tablet", "alice") == ["welcome", "lost"]

    until(has_arrived, "the dropped message")


def test_lost_message_reaches_an_account_that_its_sender_has_blocked_since(site):
    site.delivers("alice", "bob", "bob", "hello")
    site.back_up()
    site.users.run("alice", "send", "bob", "goodbye")
    site.users.run("alice", "block", "bob")
    site.restore("alice")
    assert site.texts("bob", "alice") == ["hello", "goodbye"]


def test_member_that_has_blocked_the_sender_causes_no_failure_mark(site):
    users = site.users
    users.run("alice", "group", "create", "hikers", "bob", "carol")
    users.run("carol", "block", "bob")
    site.quietly("bob", "--sync", "follow")
    site.delivers("bob", "hikers", "alice", "hello")
    site.back_up()
    site.restore("alice", "carol", "bob")
    site.quietly("bob", "flush")
    assert users.json("bob", "history", "hikers")[-1]["problem"] == ""


def test_former_member_learns_that_its_lost_message_is_refused(site):
    users = site.users
    users.run("alice", "group", "create", "hikers", "bob", "carol")
    site.quietly("bob", "--sync", "follow")
    site.back_up()
    site.delivers("bob", "hikers", "alice", "goodbye")
    users.run("bob", "group", "leave", "hikers")
    site.restore("alice", "bob")
    assert [each["problem"] for each in users.json("bob", "history", "hikers")
            if each.get("text") == "goodbye"] == ["not-resent"]


def test_group_message_that_the_backup_repeats_causes_no_notice(site):
    site.users.run("alice", "group", "create", "hikers", "bob")
    site.delivers("alice", "hikers", "bob", "first")
    site.users.run("alice", "send", "hikers", "second")
    site.users.run("carol", "whoami")   # waits for the fan-out
    site.back_up()
    site.quietly("bob", "--sync", "follow")
    site.restore()
    assert "cannot decrypt" not in site.quietly("bob", "--sync", "follow").stderr


def test_device_that_the_backup_lacks_explains_its_wait(site):
    site.back_up()
    link(site.users, site.node, "bob", "tablet")
    site.restore()
    tablet = Process(site.users.args("tablet", "follow")[1:], program=QUIPU)
    try:
        tablet.wait_line("waits for the account's primary device")
        site.quietly("bob", "--sync", "follow")
        assert "HTTP status" not in tablet.log
    finally:
        tablet.kill()


def test_accepted_group_survives_the_block_of_its_inviter(site):
    users = site.users
    users.register("dave", NUMBER)
    users.run("alice", "contacts", "add", "dave", users.account("dave"))
    users.run("alice", "group", "create", "hikers", "bob")
    site.back_up()
    users.run("alice", "group", "add", "hikers", "dave")
    users.run("dave", "--sync", "follow")
    group = users.json("dave", "group", "invitations")[0]["group"]
    users.run("dave", "group", "accept", group)
    users.run("dave", "block", users.account("alice"))
    users.run("bob", "--sync", "follow")

    site.restore("dave", "alice", "bob")
    site.delivers("bob", "hikers", "dave", "after")


def test_sender_learns_of_a_lost_message_from_a_removed_device(site):
    link(site.users, site.node, "bob", "tablet")
    site.delivers("bob", "alice", "alice", "hello")
    site.back_up()
    site.users.run("tablet", "send", "alice", "lost")
    site.quietly("bob", "--sync", "follow")
    site.users.run("bob", "devices", "remove", 2)
    site.restore("bob")
    assert site.users.json("bob", "history", "alice")[-1]["problem"] == "unconfirmed"


def test_accepted_invitation_stays_accepted(site):
    users = site.users
    users.register("dave", NUMBER)
    users.run("alice", "contacts", "add", "dave", users.account("dave"))
    site.back_up()
    users.run("alice", "group", "create", "hikers", "dave")
    users.run("dave", "--sync", "follow")
    group = users.json("dave", "group", "invitations")[0]["group"]
    users.run("dave", "group", "accept", group)
    site.delivers("alice", "hikers", "dave", "before")

    site.restore("alice")
    site.delivers("alice", "hikers", "dave", "after")
    assert users.json("dave", "group", "invitations") == []
    assert not any(each.get("request") for each in users.json("dave", "history", group))


def test_accounts_that_were_created_after_the_backup_return(site):
    users = site.users
    site.back_up()
    users.register("dave", NUMBER)
    link(users, site.node, "dave", "tablet")
    ctl(site.node, "--home", users.home, "-g", f"ws://{site.node.address}", "invite", "erin")
    for name in "dave", "erin":
        users.run("alice", "contacts", "add", name, users.account(name))
        users.run(name, "contacts", "add", "alice", users.account("alice"))
    users.run("alice", "group", "create", "hikers", "dave", "erin")
    assert site.find(NUMBER) == users.account("dave")
    for chat in "dave", "erin", "hikers":
        users.run("alice", "send", chat, "lost")

    site.restore("alice")
    for name in "dave", "erin", "alice":
        assert "number" not in site.quietly(name, "--sync", "follow").stderr
    for name in "dave", "tablet", "erin":
        site.delivers("alice", "hikers", name, f"for {name}")
    group = users.json("alice", "history", "hikers")[0]["conversation"]
    for name in "dave", "tablet", "erin":
        assert site.texts(name, "alice") == ["lost"]
        assert site.texts(name, group)[0] == "lost"
    assert site.find(NUMBER) == users.account("dave")
    site.quietly("dave", "monitor")
    ctl(site.node, "--home", users.home, "-g", f"ws://{site.node.address}", "invite", "fred")
    site.delivers("fred", users.account("dave"), "dave", "invited after the restore")


def test_new_identity_returns_with_the_lists_before_it(site):
    users = site.users
    users.register("first", NUMBER)
    users.run("alice", "contacts", "add", "dave", users.account("first"))
    site.back_up()
    link(users, site.node, "first", "tablet")
    for name in "second", "dave":
        users.register(name, NUMBER)
    site.delivers("alice", "dave", "dave", "new keys")

    site.restore("dave", "alice")
    assert site.epochs("dave")[:4] == [1, 2, 3, 4]
    site.delivers("alice", "dave", "dave", "restored")
    for name in "first", "tablet", "second":
        users.run(name, "--sync", "follow", want=1)


def test_lock_of_a_device_that_became_the_primary_one_returns(site):
    users = site.users
    users.register("dave", NUMBER)
    link(users, site.node, "dave", "tablet")
    transfer_primary(users, "dave", "tablet", 2)
    site.back_up()
    (site.dir / "pin").write_text("123456")
    users.run("tablet", "--pin-file", site.dir / "pin", "lock")

    site.restore("tablet")
    thief = site.phone(NUMBER)
    thief.verify(site.node.address)
    assert thief.create_account(site.node.address).problem == "registration-lock"


def test_backup_that_the_restore_has_lost_continues_on_a_new_primary_device(site):
    users = site.users
    users.register("dave", NUMBER)
    link(users, site.node, "dave", "tablet")
    site.back_up()
    users.run("dave", "backup", "on")

    site.restore("dave", "tablet")
    transfer_primary(users, "dave", "tablet", 2)
    assert users.json("tablet", "backup", "now")[-1]["state"] == "on"


def test_lock_and_latest_settings_return(site):
    users = site.users
    users.register("dave", NUMBER)
    link(users, site.node, "dave", "tablet")
    site.back_up()
    (site.dir / "pin").write_text("123456")
    users.run("dave", "--pin-file", site.dir / "pin", "lock")
    users.run("tablet", "settings", "receipts", "off")
    users.run("tablet", "settings", "presence", "off")
    users.run("dave", "settings", "discovery", "off")
    expected = users.json("dave", "settings")

    site.restore("dave", "tablet")
    assert call(site.node.address, "GET", "/v1/settings", token=users.token("dave"))["discovery"] \
        is False
    assert users.json("tablet", "settings") == expected
    assert users.account("dave") not in users.run("alice", "find", NUMBER, want=1).stdout
    thief = site.phone(NUMBER)
    thief.verify(site.node.address)
    assert thief.create_account(site.node.address).problem == "registration-lock"


@pytest.mark.parametrize("former_owner_first", [True, False])
def test_number_returns_to_its_last_owner(site, former_owner_first):
    for _ in range(3):
        former = site.phone(NUMBER).register(site.node.address)
    site.back_up()
    new_number = site.phone(OTHER_NUMBER)
    new_number.verify(site.node.address)
    moved = former.change_number(site.node.address, new_number.verification)["seal"]
    owner = site.phone(NUMBER).register(site.node.address)

    site.restore()
    seals = [former.seal, owner.seal] if former_owner_first else [owner.seal, former.seal]
    assert [site.replay(seal=each).status for each in seals] == [204, 204 if former_owner_first
                                                                 else 409]
    for seal in moved, former.seal:
        assert site.replay(seal=seal).status == 204
    assert [site.find(NUMBER), site.find(OTHER_NUMBER)] == [owner.account, former.account]


def test_late_confirmation_of_a_change_of_number_has_a_seal_for_the_new_number(site):
    address = site.node.address
    owner, new_number = site.phone(NUMBER).register(address), site.phone(OTHER_NUMBER)
    site.back_up()
    new_number.verify(address)
    assert owner.change_number(address, new_number.verification).status == 200
    # The shard does not know this verification, as if it had expired.
    unknown = call(address, "POST", "/v1/verification", {"number": OTHER_NUMBER})["id"]
    seal = owner.change_number(address, unknown)["seal"]

    site.restore()
    assert site.replay(seal=seal).status == 204
    assert site.find(OTHER_NUMBER) == owner.account


def test_seal_is_useless_after_a_removal_an_erasure_or_a_later_registration(site):
    kept = site.phone("+4915112345603").register(site.node.address)
    site.back_up()
    removed, erased, overtaken, replaced = (
        site.phone(number).register(site.node.address)
        for number in (NUMBER, OTHER_NUMBER, "+4915112345604", kept.number))
    assert removed.signed(site.node.address, "DELETE", "/v1/tokens").status == 204
    assert erased.signed(site.node.address, "DELETE", "/v1/accounts/me").status == 204
    site.back_up("later")

    site.restore(restrictions=site.dir / "later")
    address = site.node.address
    site.phone(overtaken.number).register(address)
    # It gets the lost device's number, but that device's token does not become valid.
    assert site.phone(kept.number).register(address).device == replaced.device
    assert call(address, "GET", "/v1/account", token=replaced.token).problem == "device-removed"
    assert [site.replay(seal=each.seal).problem for each in (removed, erased, replaced, overtaken)
            ] == ["device-removed"] * 3 + ["superseded"]
    assert site.replay(seal=overtaken.seal[:-2] + "AA").problem == "signature"
    assert site.replay(token=overtaken.token).problem == "forbidden"
    assert overtaken.refresh(address).problem == "device-lost"


@pytest.mark.parametrize("owner_has_linked", [False, True])
def test_later_registration_evicts_a_thief_who_has_taken_its_device_number(site, owner_has_linked):
    users = site.users
    users.register("thief", NUMBER)
    site.back_up()
    users.register("owner", NUMBER)
    if owner_has_linked:
        link(users, site.node, "owner", "tablet")
    site.restore("thief")
    link(users, site.node, "thief", "spare")

    assert "was removed" in users.run("owner", "--sync", "follow", want=1).stderr
    first = users.run("owner", "flush", want=1).stderr
    assert "keys for this account that are not its own" in first
    for report in first, users.run("owner", "send", users.account("alice"), "hi", want=1).stderr:
        assert "have taken the place" in report and "run `quipu register` again" in report
    for name in "thief", "spare":
        assert "was removed" in users.run(name, "--sync", "follow", want=1).stderr
    users.register("owner", NUMBER)
    site.delivers("alice", users.account("owner"), "owner", "recovered")


def test_later_registration_evicts_a_thief_who_has_registered_with_another_number(site):
    stolen = site.phone(NUMBER).register(site.node.address)
    site.back_up()
    owner = site.phone(NUMBER).register(site.node.address)
    site.restore()
    address, thief = site.node.address, site.phone(OTHER_NUMBER)
    thief.verify(address)
    assert stolen.change_number(address, thief.verification).status == 200
    thief = site.phone(OTHER_NUMBER).register(address)
    assert thief.account == owner.account

    assert site.replay(seal=owner.seal).status == 204
    assert site.replay(seal=thief.seal).problem == "device-removed"
    assert site.phone(OTHER_NUMBER).register(address).account != owner.account
    assert call(address, "GET", "/v1/account", token=owner.token).status == 200
    assert site.find(NUMBER) == owner.account


def test_operator_repeats_removals_of_lost_accounts_and_devices(site):
    kept = site.phone(NUMBER).register(site.node.address)
    site.back_up()
    stolen, erased = (site.phone(each).register(site.node.address)
                      for each in (NUMBER, OTHER_NUMBER))
    site.restore()
    assert "no such device" in ctl(site.node, "device", "remove", stolen.account, stolen.device,
                                   "--lost").stdout
    assert "no such account" in ctl(site.node, "account", "erase", erased.account, "--permanent",
                                    "--lost").stdout
    assert "no such account" in ctl(site.node, "device", "remove", "1" * 16, 1, "--lost").stdout
    assert "removed device 1" in ctl(site.node, "device", "remove", site.users.account("carol"), 1,
                                     "--lost").stdout
    site.back_up("later")
    for again in False, True:
        if again:
            site.restore(restrictions=site.dir / "later")
        for phone in stolen, erased:
            assert site.replay(seal=phone.seal).problem == "device-removed"
        assert call(site.node.address, "GET", "/v1/account", token=kept.token).status == 200


def test_seal_from_a_trial_with_its_own_keys_is_refused(site):
    site.phone(NUMBER).register(site.node.address)
    site.back_up()
    data = site.dir / "trial"
    run([BUILD / "quipuctl", "restore", "--from", site.dir / "backup", "--data", data,
         "--epoch", 5, "--restrictions", "none"])
    shutil.copy(site.node.data / "number.key", data)
    trial = Node(data, SETTINGS).start()
    try:
        call(trial.address, "GET", "/v1/transparency/head")
        key_id = trial.process.wait_line(r"event=wrong_key .*?\bid=(\w{16})")[1]
        ctl(trial, "key", "accept", "log.key", key_id, "--alert-users")
        phone = Phone(NUMBER, code_reader(trial)).register(trial.address)
    finally:
        trial.finish()
    site.restore()
    assert site.replay(seal=phone.seal).problem == "signature"


def test_accounts_return_to_shards_that_were_added_after_the_restore(site):
    site.back_up()
    phones = [site.phone(f"+49151123457{i:02}").register(site.node.address) for i in range(12)]
    site.restore()
    ctl(site.node, "shard", "split", "--count", 4, "--wait")
    assert {site.replay(seal=each.seal).status for each in phones} == {204}


def test_hidden_number_is_not_listed_before_the_settings_return(site):
    users = site.users
    site.back_up()
    users.register("dave", NUMBER)
    users.run("dave", "settings", "discovery", "off")
    site.restore("alice")
    with closing(Proxy(site.node.address)) as proxy:
        proxy.drops = lambda path: path.startswith("/v1/settings")
        users.gateways("dave", [f"ws://{proxy.address}"])
        site.quietly("dave", "--sync", "follow")
    ctl(site.node, "account", "show", users.account("dave"))
    assert users.account("dave") not in users.run("alice", "find", NUMBER, want=1).stdout


def test_linked_device_returns_although_the_removal_of_a_later_one_is_repeated(site):
    site.back_up()
    for name in "tablet", "stolen":
        link(site.users, site.node, "bob", name)
    site.users.run("bob", "devices", "remove", 3)
    site.back_up("later")

    site.restore("bob", "alice", "tablet", restrictions=site.dir / "later")
    site.delivers("alice", "bob", "tablet", "restored")
    assert "was removed" in site.users.run("stolen", "--sync", "follow", want=1).stderr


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


def test_sender_learns_that_its_message_has_preceded_a_lost_admission(site):
    users = site.users
    users.run("alice", "group", "create", "hikers", "bob")
    site.quietly("bob", "--sync", "follow")
    site.delivers("bob", "hikers", "alice", "before")
    site.back_up()
    users.run("alice", "group", "add", "hikers", "carol")
    site.restore("bob")
    site.quietly("bob", "send", "hikers", "missed")
    site.quietly("alice", "--sync", "follow")
    site.delivers("bob", "hikers", "carol", "after")
    assert site.texts("carol", "hikers") == ["after"]
    assert [each["text"] for each in users.json("bob", "history", "hikers")
            if each.get("problem") == "not-resent"] == ["missed"]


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
    # A seal under a former log key must still let a member end the hold.
    group.seal = "A" * len(group.seal)
    assert replay(group.last) == (200, {"gepoch": 2, "blocked": False})
