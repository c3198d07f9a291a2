"""Groups in the terminal client: three people, one name, and a server that reads nothing.
Roles, rules, names and invitations, and who may not change them."""

import pytest

from test_quipu import People


@pytest.fixture
def three(node, folder):
    return People(node, folder / "people", names=("alice", "bob", "carol"))


@pytest.fixture
def four(node, folder):
    """Dave is in no group yet, and knows nobody who is in one."""
    people = People(node, folder / "people", names=("alice", "bob", "carol"))
    People(node, folder / "people", names=("dave",))
    people.json("alice", "group", "create", "friends", "bob", "carol")
    for name in ("bob", "carol"):
        people.run(name, "-q", "follow", "--sync")
    return people


def change(people, name, *args):
    """What `quipu group` shows after it: the group's last state."""
    return next(e for e in people.json(name, "group", *args) if e["event"] == "group")


def roles(state):
    return {m["name"]: m["role"] for m in state["members"]}


def refused(people, name, problem, *args):
    (error,) = [e for e in people.json(name, "group", *args, want=1) if e["event"] == "error"]
    assert error["error"] == problem, error
    assert " " in error["detail"], error    # in words


def texts(people, name, group="friends"):
    return [(m["name"] if "from" in m else "me", m["text"])
            for m in people.json(name, "history", "--sync", group)
            if m["event"] == "message"]


def test_a_group_reads_what_its_members_write_and_nobody_else(three, node):
    (made,) = [e for e in three.json("alice", "group", "create", "friends", "bob", "carol")
               if e["event"] == "group"]
    assert [m["role"] for m in made["members"]].count("owner") == 1
    assert {m["name"] for m in made["members"]} == {"me", "bob", "carol"}
    three.run("alice", "send", "friends", "the first secret")
    for name in ("bob", "carol"):
        three.run(name, "-q", "follow", "--sync")
        assert texts(three, name) == [("alice", "the first secret")]
    three.run("bob", "send", "friends", "the second secret")
    assert texts(three, "carol") == [("alice", "the first secret"),
                                     ("bob", "the second secret")]
    assert texts(three, "alice") == [("me", "the first secret"),
                                     ("bob", "the second secret")]
    (after,) = [e for e in three.json("alice", "group", "remove", "friends", "carol")
                if e["event"] == "group"]
    assert {m["name"] for m in after["members"]} == {"me", "bob"}
    # His list of members is old: the server says so, and the message goes out all the same.
    three.run("bob", "send", "friends", "the third secret")
    three.run("alice", "send", "friends", "the fourth secret")
    assert texts(three, "alice")[2:] == [("bob", "the third secret"),
                                         ("me", "the fourth secret")]
    assert texts(three, "bob")[2:] == [("me", "the third secret"),
                                       ("alice", "the fourth secret")]
    assert len(texts(three, "carol")) == 2
    refused = three.run("carol", "send", "friends", "let me in", want=1)
    assert "not-member" in refused.stderr
    found = [path for path in node.data.rglob("*") if path.is_file() and
             (b"secret" in path.read_bytes() or b"friends" in path.read_bytes())]
    assert not found


def test_roles_are_given_and_taken(four):
    refused(four, "bob", "role", "promote", "friends", "carol")
    assert roles(change(four, "alice", "promote", "friends", "bob"))["bob"] == "admin"
    refused(four, "bob", "role", "demote", "friends", "alice")
    assert roles(change(four, "bob", "promote", "friends", "carol"))["carol"] == "admin"
    refused(four, "bob", "role", "remove", "friends", "carol")
    assert roles(change(four, "alice", "demote", "friends", "carol"))["carol"] == "member"
    assert roles(change(four, "alice", "owner", "friends", "bob")) == {
        "me": "admin", "bob": "owner", "carol": "member"}
    refused(four, "alice", "no-target", "promote", "friends", "00000000000000aa")


def test_rules_are_for_those_who_are_no_admins(four):
    refused(four, "bob", "role", "rules", "friends", "write", "admins")
    assert change(four, "alice", "rules", "friends", "write", "admins")["rules"] == {
        "write": "admins", "add": "everyone", "name": "everyone"}
    assert "only admins can send" in four.run("bob", "send", "friends", "may I?", want=1).stderr
    four.run("alice", "send", "friends", "no")
    assert texts(four, "carol") == [("alice", "no")]
    four.run("alice", "group", "rules", "friends", "add", "admins")
    state = change(four, "alice", "rules", "friends", "name", "admins")
    assert set(state["rules"].values()) == {"admins"}
    refused(four, "bob", "role", "add", "friends", "00000000000000aa")
    refused(four, "bob", "role", "rename", "friends", "bobs")
    refused(four, "bob", "role", "timer", "friends", "1d")
    assert change(four, "alice", "rules", "friends", "write", "everyone")["rules"][
        "write"] == "everyone"
    four.run("bob", "send", "friends", "now I may")


def test_a_group_gets_another_name_everywhere(four, node):
    assert change(four, "bob", "rename", "friends", "enemies")["name"] == "enemies"
    four.run("alice", "-q", "follow", "--sync")
    four.run("alice", "send", "enemies", "hello")
    four.run("carol", "-q", "follow", "--sync")
    assert [m["text"] for m in four.json("carol", "history", "enemies")
            if m["event"] == "message"] == ["hello"]
    assert "no contact named" in four.run("carol", "history", "friends", want=1).stderr
    assert not [path for path in node.data.rglob("*") if path.is_file() and
                b"enemies" in path.read_bytes()]


def test_who_has_the_invitation_joins(four):
    refused(four, "bob", "role", "invite", "friends")
    (shown,) = four.json("alice", "group", "invite", "friends")
    invitation = shown["invitation"]
    assert f"quipu group join {invitation}" in four.run("alice", "group", "invite",
                                                        "friends").stdout
    joined = four.run("dave", "group", "join", invitation)
    assert not joined.stderr and "owner" in joined.stdout
    # He knows none of them: what they call it may be somebody's name.
    assert "The group is saved as friends-group" in joined.stdout
    assert len(change(four, "dave", "join", invitation)["members"]) == 4
    four.run("dave", "send", "friends-group", "here I am")
    assert [text for _, text in texts(four, "carol")] == ["here I am"]
    four.run("carol", "send", "friends", "welcome")
    assert texts(four, "dave", "friends-group")[1][1] == "welcome"
    # He may hand it on; an admin who does not know it makes no other one by accident.
    (again,) = four.json("dave", "group", "invite", "friends-group")
    assert again["invitation"][:80] == invitation[:80]    # the name is at the end
    four.run("alice", "group", "promote", "friends", "bob")
    refused(four, "bob", "exists", "invite", "friends")
    (other,) = four.json("bob", "group", "invite", "friends", "new")
    four.run("dave", "group", "leave", "friends-group")
    refused(four, "dave", "link", "join", invitation)
    assert not change(four, "bob", "invite", "friends", "off")["invitation"]
    refused(four, "dave", "link", "join", other["invitation"])
    assert "invalid invitation" in four.run("dave", "group", "join", invitation[:-5] + "*",
                                          want=1).stderr


def test_a_conversation_tells_who_changed_what(four):
    chat = four.start("carol", "--json", "chat", "friends")
    four.run("alice", "group", "promote", "friends", "bob")
    four.run("bob", "group", "rules", "friends", "write", "admins")
    chat.has(event="change", action="rules")
    made, *changes = [e["text"] for e in chat.events if e["event"] == "change"]
    assert set(made.split()) == set("alice created the group with bob and you".split())
    assert changes == ["alice made bob an admin",
                       "bob changed the rules: only admins can send messages"]
    chat.end()
    four.run("alice", "send", "friends", "hello")
    four.run("alice", "group", "timer", "friends", "1w")
    four.run("alice", "group", "remove", "friends", "bob")
    shown = four.run("bob", "--sync", "history", "friends").stdout
    assert [line.partition("in friends: ")[2] for line in shown.splitlines()][1:] == [
        "alice made you an admin", "you changed the rules: only admins can send messages", "hello",
        "alice changed the timer: messages disappear 1 week after they are read",
        "alice removed you"]


def test_a_message_says_how_many_have_read_it(four):
    chat = four.start("alice", "--json", "chat", "friends")
    chat.type("who comes?")
    chat.has(event="message", text="who comes?", state="acked")
    follower = four.start("carol", "--json", "--receipts", "follow")
    chat.has(event="ticks", delivered=True, read=False)
    follower.process.terminate()
    follower.end()
    reader = four.start("bob", "--json", "chat", "friends")
    chat.has(event="ticks", read=True)
    reader.end()
    chat.end()
    shown = four.run("alice", "history", "friends").stdout
    assert shown.splitlines()[-1].endswith("who comes?  ✓✓ delivered to 2, read by 1")
    (said,) = [m for m in four.json("alice", "history", "friends") if m["event"] == "message"]
    ids = {name: four.json(name, "whoami")[0]["account"] for name in ("bob", "carol")}
    assert (set(said["delivered_to"]), said["read_by"]) == (set(ids.values()), [ids["bob"]])
