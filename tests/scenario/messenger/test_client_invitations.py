"""Tests which actions give consent to a stranger's group. Its file is downloaded only then."""

import pytest

from support.api.http_client import call_raw
from support.client.files import send, states
from support.client.users import Users, link
from support.mocks import network
from support.waiting import until


@pytest.fixture
def users(node, work_dir):
    users = Users(node, work_dir / "users", names=("alice",))
    Users(node, users.home, names=("eve",))
    users.run("eve", "group", "create", "trip", users.account("alice"))
    send(users, work_dir, 90, to="trip", sender="eve")
    until(lambda: states(users, "alice") == ["remote"], "the invitation")
    users.group = users.json("alice", "group", "invitations")[0]["group"]
    return users


def is_invited(users, name):
    return "[invitation]" in users.run(name, "--sync", "chats").stdout


def test_a_declined_group_stays_closed_and_without_consent_until_it_is_joined(users, node):
    users.run("alice", "group", "decline", users.group)
    link(users, node, "alice", "tablet")
    assert not is_invited(users, "alice") and not is_invited(users, "tablet")
    users.run("alice", "contacts", "add", "eve", users.account("eve"))
    assert states(users, "alice") == ["remote"]
    code = users.json("eve", "group", "invite", "trip")[-1]["invitation"]
    users.run("alice", "group", "join", code)
    assert states(users, "alice") == ["stored"]


class RecordingRelay(network.ReverseProxy):
    """Keeps the last answer to an invitation in server.answer, and calls server.delay() first."""

    def serve(self):
        if self.headers["Upgrade"]:
            return self.upgrade(self.path)
        if self.command != "GET" and self.path.startswith("/v1/invitations/"):
            self.server.answer = self.command, self.path, dict(self.headers)
            getattr(self.server, "delay", lambda: None)()
        self.relay(*self.fetch(self.path))


@pytest.mark.parametrize("answers", [["accept"], ["decline"], ["accept", "accept"]], ids="-".join)
def test_late_copy_of_an_answer_does_not_answer_the_next_invitation(node, work_dir, answers):
    def invitations():
        return users.json("alice", "group", "invitations")

    with network.Server(RecordingRelay, node.address) as server:
        users = Users(node, work_dir / "users", ("alice",), [f"ws://{server.address}"])
        Users(node, users.home, names=("eve",))
        users.run("eve", "group", "create", "trip", users.account("alice"))
        group = until(invitations, "the invitation")[0]["group"]
        for answer in answers:
            users.run("alice", "group", answer, group)
        if answer == "accept":
            users.run("alice", "group", "leave", group)
        users.run("eve", "group", "add", "trip", users.account("alice"))
        until(invitations, "the second invitation")
        method, path, headers = server.answer
        assert call_raw(node.address, method, path, **headers).status == 412
        assert call_raw(node.address, method, f"{path}?replay=1", **headers).status == 412
        assert invitations()
        users.run("alice", "group", "accept", group)
        assert not invitations()


@pytest.mark.parametrize("answer", ["accept", "decline"])
def test_answer_that_crosses_a_new_invitation_is_reported(node, work_dir, answer):
    def invite_again():
        del server.delay
        for action in "remove", "add":
            users.run("eve", "group", action, "trip", users.account("alice"))
        until(lambda: call_raw(node.address, "GET", server.answer[1],
                               **server.answer[2]).headers["ETag"] == '"3"', "the new invitation")

    with network.Server(RecordingRelay, node.address) as server:
        users = Users(node, work_dir / "users", ("alice",), [f"ws://{server.address}"])
        Users(node, users.home, names=("eve",))
        users.run("eve", "group", "create", "trip", users.account("alice"))
        group = until(lambda: users.json("alice", "group", "invitations"),
                      "the invitation")[0]["group"]
        server.delay = invite_again
        assert "a new invitation" in users.run("alice", "group", answer, group, want=1).stderr
        users.run("alice", "group", answer, group)


def test_writing_gives_consent_on_all_devices_but_only_for_one_membership(users, node, work_dir):
    users.run("alice", "send", "--ttl", "1h", users.group, "goodbye")
    assert states(users, "alice") == ["stored"]
    link(users, node, "alice", "tablet")
    assert not is_invited(users, "tablet")
    users.run("alice", "group", "leave", users.group)
    users.run("eve", "group", "add", "trip", users.account("alice"))
    send(users, work_dir, 91, to="trip", sender="eve")
    until(lambda: len(states(users, "alice")) == 2, "the second file")
    assert is_invited(users, "alice") and states(users, "alice") == ["stored", "remote"]


def test_accepting_the_inviter_accepts_the_group_for_good(users):
    assert "(invitation" in users.run("alice", "history").stdout
    users.run("alice", "contacts", "add", "eve", users.account("eve"))
    assert states(users, "alice") == ["stored"]
    users.run("alice", "block", "eve")
    assert not is_invited(users, "alice")


def test_acceptance_reaches_a_device_that_was_linked_during_the_invitation(users, node):
    link(users, node, "alice", "tablet")
    until(lambda: is_invited(users, "tablet"), "the invitation")
    users.run("alice", "group", "accept", users.group)
    until(lambda: not is_invited(users, "tablet"), "the acceptance")


def test_a_withdrawn_invitation_stays_closed_on_a_new_device(users, node):
    users.run("eve", "group", "remove", "trip", users.account("alice"))
    until(lambda: not is_invited(users, "alice"), "the withdrawal")
    link(users, node, "alice", "tablet")
    assert [chat["lapsed"] for chat in users.json("tablet", "--sync", "chats")] == [True]


def test_an_invitation_is_closed_while_its_inviter_is_blocked(users):
    users.run("alice", "block", users.account("eve"))
    assert not is_invited(users, "alice")
    users.run("alice", "unblock", users.account("eve"))
    assert is_invited(users, "alice")
