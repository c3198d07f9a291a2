"""Tests groups through the terminal client: encrypted messages, roles, rules, renaming and
invitations, and which members may change them."""

import pytest

from support.api.http_client import call
from support.client.groups import assert_refused, group_command, roles, texts
from support.client.users import GroupUsers, link, read_by


@pytest.fixture
def three_users(node, work_dir):
    return GroupUsers(node, work_dir / "users", names=("alice", "bob", "carol"))


@pytest.fixture
def users(node, work_dir):
    """Alice owns the group "friends" with Bob and Carol. Dave is not a member or a contact."""
    users = GroupUsers(node, work_dir / "users", names=("alice", "bob", "carol"))
    GroupUsers(node, work_dir / "users", names=("dave",))
    users.json("alice", "group", "create", "friends", "bob", "carol")
    for name in ("bob", "carol"):
        users.run(name, "-q", "follow", "--sync")
    return users


def test_only_members_can_read_group_messages(three_users, node):
    (created,) = [e for e in three_users.json("alice", "group", "create", "friends", "bob", "carol")
                  if e["event"] == "group"]
    assert [m["role"] for m in created["members"]].count("admin") == 1
    assert {m["name"] for m in created["members"]} == {"me", "bob", "carol"}
    three_users.run("alice", "send", "friends", "the first secret")
    for name in ("bob", "carol"):
        three_users.run(name, "-q", "follow", "--sync")
        assert texts(three_users, name) == [("alice", "the first secret")]
    three_users.run("bob", "send", "friends", "the second secret")
    assert texts(three_users, "carol") == [("alice", "the first secret"),
                                           ("bob", "the second secret")]
    assert texts(three_users, "alice") == [("me", "the first secret"),
                                           ("bob", "the second secret")]
    (after,) = [e for e in three_users.json("alice", "group", "remove", "friends", "carol")
                if e["event"] == "group"]
    assert {m["name"] for m in after["members"]} == {"me", "bob"}
    # Bob's member list is stale. The server rejects his first attempt, and his client retries.
    three_users.run("bob", "send", "friends", "the third secret")
    three_users.run("alice", "send", "friends", "the fourth secret")
    assert texts(three_users, "alice")[2:] == [("bob", "the third secret"),
                                               ("me", "the fourth secret")]
    assert texts(three_users, "bob")[2:] == [("me", "the third secret"),
                                             ("alice", "the fourth secret")]
    assert len(texts(three_users, "carol")) == 2
    result = three_users.run("carol", "send", "friends", "let me in", want=1)
    assert "not-member" in result.stderr
    found = [path for path in node.data.rglob("*") if path.is_file() and
             (b"secret" in path.read_bytes() or b"friends" in path.read_bytes())]
    assert not found


def test_new_member_does_not_receive_a_message_that_was_queued_before(three_users, node):
    users = three_users
    users.json("alice", "group", "create", "friends", "bob")
    users.gateways("alice", ["ws://127.0.0.1:9"])
    users.run("alice", "--timeout", "1", "send", "friends", "private", want=3)
    users.gateways("alice", [f"ws://{node.address}"])
    assert_refused(users, "alice", "unsent-messages", "add", "friends", "carol")
    users.run("alice", "flush")
    group_command(users, "alice", "add", "friends", "carol")
    users.run("alice", "send", "friends", "welcome")
    for name in ("bob", "carol"):
        users.run(name, "-q", "follow", "--sync")
    assert texts(users, "bob") == [("alice", "private"), ("alice", "welcome")]
    assert texts(users, "carol") == [("alice", "welcome")]


def test_admins_promote_demote_and_remove_each_other(users):
    assert_refused(users, "bob", "role", "promote", "friends", "carol")
    assert roles(group_command(users, "alice", "promote", "friends", "bob"))["bob"] == "admin"
    assert roles(group_command(users, "bob", "promote", "friends", "carol"))["carol"] == "admin"
    assert roles(group_command(users, "bob", "demote", "friends", "alice"))["alice"] == "member"
    assert roles(group_command(users, "bob", "remove", "friends", "carol")) == {
        "me": "admin", "alice": "member"}
    assert_refused(users, "bob", "no-target", "promote", "friends", "00000000000000aa")


def test_only_admin_gives_up_its_role_only_with_force(users):
    assert_refused(users, "alice", "only-admin", "demote", "friends", users.account("alice"))
    assert_refused(users, "alice", "only-admin", "leave", "friends")
    users.run("alice", "group", "leave", "--force", "friends")
    users.run("bob", "-q", "follow", "--sync")
    assert roles(group_command(users, "bob", "members", "friends")) == {
        "me": "member", "carol": "member"}
    assert "has no admin" in users.run("bob", "group", "remove", "friends", "carol", want=1).stderr


def test_force_also_covers_a_departure_that_the_admin_has_not_seen(users):
    group_command(users, "alice", "promote", "friends", "bob")
    users.run("bob", "group", "leave", "friends")
    users.run("alice", "group", "leave", "--force", "friends")
    assert "not a member" in users.run("alice", "send", "friends", "hello", want=1).stderr


@pytest.mark.parametrize("command", ["create many", "add friends", "remove friends"])
def test_more_than_256_members_in_one_command_are_rejected(users, command):
    accounts = [f"{n:016x}" for n in range(1, 258)]
    result = users.run("alice", "group", *command.split(), *accounts, want=2)
    assert "257 members in one command: the limit is 256" in result.stderr


def test_rules_restrict_members_who_are_not_admins(users):
    assert_refused(users, "bob", "role", "rules", "friends", "write", "admins")
    assert group_command(users, "alice", "rules", "friends", "write", "admins")["rules"] == ["send"]
    assert "only admins can send" in users.run("bob", "send", "friends", "may I?", want=1).stderr
    users.run("alice", "send", "friends", "no")
    assert texts(users, "carol") == [("alice", "no")]
    users.run("alice", "group", "rules", "friends", "add", "admins")
    state = group_command(users, "alice", "rules", "friends", "name", "admins")
    assert state["rules"] == ["add", "info", "send"]
    assert_refused(users, "bob", "role", "add", "friends", "00000000000000aa")
    assert_refused(users, "bob", "role", "rename", "friends", "bobs")
    assert_refused(users, "bob", "role", "timer", "friends", "1d")
    assert group_command(users, "alice", "rules", "friends", "write", "everyone")["rules"] == [
        "add", "info"]
    users.run("bob", "send", "friends", "now I may")


def test_rename_reaches_all_members_but_is_hidden_from_the_server(users, node):
    assert group_command(users, "bob", "rename", "friends", "enemies")["name"] == "enemies"
    users.run("alice", "-q", "follow", "--sync")
    users.run("alice", "send", "enemies", "hello")
    users.run("carol", "-q", "follow", "--sync")
    assert [m["text"] for m in users.json("carol", "history", "enemies")
            if m["event"] == "message"] == ["hello"]
    assert "no contact named" in users.run("carol", "history", "friends", want=1).stderr
    assert "no group named" in users.run("carol", "group", "members", "friends", want=1).stderr
    assert not [path for path in node.data.rglob("*") if path.is_file() and
                b"enemies" in path.read_bytes()]


def test_joining_with_an_invitation(users):
    assert_refused(users, "bob", "role", "invite", "friends")
    (output,) = users.json("alice", "group", "invite", "friends")
    invitation = output["invitation"]
    assert f"quipu group join {invitation}" in users.run("alice", "group", "invite",
                                                         "friends").stdout
    joined = users.run("dave", "group", "join", invitation)
    assert not joined.stderr and "admin" in joined.stdout
    # A group of non-contacts gets a suffix, so that its name cannot impersonate a user.
    assert "The group is saved as friends-group" in joined.stdout
    assert len(group_command(users, "dave", "join", invitation)["members"]) == 4
    users.run("dave", "send", "friends-group", "here I am")
    assert [text for _, text in texts(users, "carol")] == ["here I am"]
    users.run("carol", "send", "friends", "welcome")
    assert texts(users, "dave", "friends-group")[1][1] == "welcome"
    # Only the creator keeps the invitation. Another admin cannot replace it without the argument
    # "new".
    errors = users.run("dave", "group", "invite", "friends-group", want=1).stderr
    assert "only admins can invite" in errors and " new" not in errors
    users.run("alice", "group", "promote", "friends", "bob")
    assert_refused(users, "bob", "exists", "invite", "friends")
    errors = users.run("bob", "group", "invite", "friends", want=1).stderr
    assert "only the device that created it" in errors and "invite friends new`" in errors
    (other,) = users.json("bob", "group", "invite", "friends", "new")
    users.run("dave", "group", "leave", "friends-group")
    assert_refused(users, "dave", "link", "join", invitation)
    assert not group_command(users, "bob", "invite", "friends", "off")["hasInvitation"]
    assert_refused(users, "dave", "link", "join", other["invitation"])
    assert "invalid invitation" in users.run("dave", "group", "join", invitation[:-5] + "*",
                                             want=1).stderr


def test_admin_is_warned_if_the_other_admin_has_just_left(users):
    users.run("alice", "group", "promote", "friends", "bob")
    users.run("bob", "group", "leave", "friends")
    assert "only admin" in users.run("alice", "group", "leave", "friends", want=1).stderr


def test_conversation_shows_group_changes_and_their_authors(users):
    chat = users.start("carol", "--json", "chat", "friends")
    users.run("alice", "group", "promote", "friends", "bob")
    users.run("bob", "group", "rules", "friends", "write", "admins")
    chat.until(lambda events: any(e["change"]["action"] == "rules"
                                  for e in events if e.get("change")))
    created, *changes = [e["description"] for e in chat.events if e.get("change")]
    assert set(created.split()) == set("alice created the group with bob and you".split())
    assert changes == ["alice made bob an admin",
                       "bob changed the rules: only admins can send messages"]
    chat.end()
    users.run("alice", "send", "friends", "hello")
    users.run("alice", "group", "timer", "friends", "1w")
    users.run("alice", "group", "remove", "friends", "bob")
    output = users.run("bob", "--sync", "history", "friends").stdout
    assert [line.partition("in friends: ")[2] for line in output.splitlines()][1:] == [
        "alice made you an admin", "you changed the rules: only admins can send messages", "hello",
        "alice changed the timer: messages disappear 1 week after they are read",
        "alice removed you"]


def test_message_shows_delivery_and_read_counts(users):
    chat = users.start("alice", "--json", "chat", "friends")
    chat.type("who comes?")
    chat.wait_acknowledged(text="who comes?")
    receiver = users.start("carol", "--json", "--receipts", "follow")
    chat.wait_event(event="ticks", delivery="delivered")
    receiver.process.terminate()
    receiver.end()
    reader = users.start("bob", "--json", "chat", "friends")
    chat.wait_event(event="ticks", delivery="read")
    reader.end()
    chat.end()
    output = users.run("alice", "history", "friends").stdout
    assert output.splitlines()[-1].endswith("who comes?  ✓✓ delivered to 2, read by 1")
    (message,) = [m for m in users.json("alice", "history", "friends") if m["event"] == "message"]
    ids = {name: users.json(name, "whoami")[0]["account"] for name in ("bob", "carol")}
    assert {r["account"] for r in message["receipts"]} == set(ids.values())
    assert read_by(message) == [ids["bob"]]


def test_description_reaches_members_and_later_devices_but_not_the_server(users, node):
    def description(name, group="friends"):
        users.run(name, "-q", "follow", "--sync")
        return group_command(users, name, "members", group)["description"]

    text = "Secret plans\nbob  admin\x1b[2J"
    users.run("bob", "group", "describe", "friends", text)
    users.run("alice", "-q", "follow", "--sync")
    users.run("alice", "group", "rename", "friends", "friends")
    users.run("alice", "group", "add", "friends", users.account("dave"))
    link(users, node, "alice", "tablet")
    assert description("carol") == description("tablet") == text
    assert description("dave", "friends-group") == text
    shown = users.run("carol", "group", "members", "friends").stdout
    assert shown.startswith("> Secret plans\n> bob  admin") and "\x1b" not in shown
    assert "bob changed the group's name, picture or description" in users.run(
        "carol", "history", "friends").stdout
    assert not [path for path in node.data.rglob("*")
                if path.is_file() and b"Secret plans" in path.read_bytes()]

    assert_refused(users, "alice", "description", "describe", "friends", "x" * 2049)
    users.run("alice", "group", "rules", "friends", "name", "admins")
    assert_refused(users, "carol", "role", "describe", "friends", "mine")
    users.run("alice", "group", "describe", "friends", "off")
    assert description("carol") == ""


def test_joiner_waits_for_an_admin(users, node):
    def requests():
        users.run("alice", "-q", "follow", "--sync")
        return group_command(users, "alice", "members", "friends")

    dave = users.account("dave")
    users.run("dave", "profile", "name", "David")
    users.run("alice", "group", "rules", "friends", "join", "admins")
    invitation = users.json("alice", "group", "invite", "friends")[0]["invitation"]
    assert "Asked to join" in users.run("dave", "group", "join", invitation).stdout
    state = requests()
    assert (state["requests"], state["requestProfileNames"]) == ([dave], ["David"])
    assert len(state["members"]) == 3

    users.run("bob", "send", "friends", "not for dave")
    assert "has yet to approve" in users.run("dave", "send", "friends-group", "hi", want=1).stderr
    assert "no admin" not in users.run("dave", "group", "invite", "friends-group", want=1).stderr
    assert call(node.address, "GET", f"/v1/groups/{state['id']}/profile-keys",
                token=users.token("dave")).status == 404
    assert_refused(users, "bob", "role", "approve", "friends", dave)
    users.run("dave", "group", "leave", "friends-group")
    assert not requests()["requests"]
    assert group_command(users, "dave", "join", invitation)["waiting"]
    users.run("alice", "group", "deny", "friends", dave)
    users.run("dave", "-q", "follow", "--sync")
    assert not group_command(users, "dave", "members", "friends-group")["waiting"]

    users.run("dave", "group", "join", f"https://chat.example.org/#join={invitation}")
    assert requests()["requests"] == [dave]
    users.run("alice", "group", "approve", "friends", dave)
    users.run("bob", "send", "friends", "welcome")
    assert [text for author, text in texts(users, "dave", "friends-group")
            if author != "me"] == ["welcome"]
    history = users.run("carol", "history", "--sync", "friends").stdout
    for notice in ("asked to join", "withdrew the request", "denied the", "approved the request"):
        assert notice in history
    assert "approved your request" in users.run("dave", "history", "friends-group").stdout


def test_chat_votes_on_the_last_poll(users):
    users.run("alice", "poll", "create", "--multiple", "bob", "When?", "Fri", "Sat", "Sun")
    users.run("bob", "-q", "follow", "--sync")
    chat = users.run("bob", "chat", "alice", stdin="/vote two\n/vote 1 3\n/quit\n")
    assert "/vote takes the numbers" in chat.stdout + chat.stderr
    users.run("bob", "flush")
    (poll,) = (m["poll"] for m in users.json("alice", "history", "--sync", "bob") if m.get("poll"))
    assert [len(option["voters"]) for option in poll["options"]] == [1, 0, 1]
