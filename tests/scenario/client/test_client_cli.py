"""Tests how the terminal client handles free text, pipes and terminals, and its commands for
profiles, forwarding, mentions and backups."""

import os
import re
import shlex
import subprocess

import pytest

from support.client.users import GroupUsers, Users, is_incoming
from support.host.terminal import Terminal
from support.programs import run
from support.server import Node
from support.testenv import BUILD, ROOT, WAIT_S
from support.waiting import until


@pytest.fixture
def users(node, work_dir):
    return GroupUsers(node, work_dir / "users")


@pytest.fixture
def group(node, work_dir):
    """Alice owns the group "Поход в горы" with Bob and Carol."""
    users = GroupUsers(node, work_dir / "users", names=("alice", "bob", "carol"))
    users.run("alice", "group", "create", "Поход в горы", "bob", "carol")
    return users


def messages(users, name, *args):
    return [e for e in users.json(name, *args) if e["event"] == "message"]


def received(users, name):
    return [m["text"] for m in messages(users, name, "--sync", "history") if is_incoming(m)]


def pipe(users, name, data, *args):
    return subprocess.run(users.args(name, *args), input=data, capture_output=True, timeout=WAIT_S)


# ---- Free text ---------------------------------------------------------------------------

@pytest.mark.parametrize("line", [
    "send bob --file=/etc/passwd", "send bob --file /etc/passwd hi", "send bob use grep -q there",
    "send bob secret --ttl 5m", "reply bob -m 12 yes", "edit bob --home=/x", "react bob --json",
    "chats label bob -q", "accept 00000000000000aa --quiet", "safety bob --qr", "search --json",
    "group create --json a b", "group rename trip -j", "group join --quiet",
    "contacts add --json 00000000000000aa", "contacts remove -q", "profile name --home=/x",
])
def test_text_that_spells_an_option_is_refused(work_dir, line):
    result = run([BUILD / "quipu", "--home", work_dir, *line.split()], want=2)
    assert "put -- before the text" in result.stderr and not result.stdout


def test_text_is_never_parsed_as_options(users):
    cases = {"try ls -a there": ["try", "ls", "-a", "there"], "-5 degrees": ["-5 degrees"],
             "--file=/etc/passwd": ["--", "--file=/etc/passwd"], "--": ["--"],
             "a -- b": ["a", "--", "b"], "--fil=/etc/passwd": ["--fil=/etc/passwd"],
             "-F/etc/passwd": ["-F/etc/passwd"]}
    for words in cases.values():
        users.run("alice", "send", "bob", *words)
    users.run("alice", "send", "--", "bob", "--", "-p")
    got = messages(users, "bob", "--sync", "history")
    assert [m["text"] for m in got] == [*cases, "-- -p"]
    assert all(not m["attachments"] for m in got)
    users.run("bob", "react", "alice", "-_-")
    users.run("alice", "edit", "bob", "--", "--json")
    assert [m["text"] for m in users.json("alice", "search", "--", "--json")] == ["--json"]
    assert [m["text"] for m in users.json("alice", "search", "-5")] == ["-5 degrees"]
    assert users.json("alice", "chats", "label", "bob", "-x")[0]["labels"] == ["-x"]


def test_unsendable_text_is_refused_with_a_reason(users):
    result = pipe(users, "alice", b"one\ncaf\xe9\n\xff\ntwo\n", "send", "bob")
    assert result.returncode == 1 and result.stdout.startswith(b"2 sent")
    assert result.stderr.count(b"UTF-8") == 1 and b"line 2: " in result.stderr
    assert b"2 messages were not sent" in result.stderr
    for command in ("send", "edit"):
        assert "UTF-8" in users.run("alice", command, "bob", "caf\udce9", want=1).stderr
        assert "empty" in users.run("alice", command, "bob", "", want=1).stderr
    assert "empty" in users.run("alice", "--multiline", "send", "bob", stdin="", want=1).stderr
    for options in ([], ["--multiline"]):
        result = pipe(users, "alice", b"x" * 3_000_000, *options, "send", "bob")
        assert result.returncode == 1 and b"3000000 bytes, the limit is 32768" in result.stderr
    assert received(users, "bob") == ["one", "two"]


def test_repeated_rejection_is_printed_once_with_a_count(users):
    result = users.run("alice", "send", "0123456789abcdef", stdin="hello\n" * 50, want=1)
    first, total = result.stderr.splitlines()
    assert "no encryption keys" in first and "50 messages were not sent" in total


def test_rate_limit_is_reported_once_and_loses_nothing(work_dir):
    settings = ["shards.count=1", "journal.file_size=1MiB", "sends.burst=2", "sends.refill=1h"]
    node = Node(work_dir / "data", settings).start()
    try:
        users = Users(node, work_dir / "users")
        with subprocess.Popen(users.args("alice", "send", "bob"), stdin=subprocess.PIPE,
                              stderr=subprocess.PIPE, text=True) as sender:
            sender.stdin.write("x\n" * 5)
            sender.stdin.close()
            notice = sender.stderr.readline()
            sender.terminate()
            assert "recipient-rate" in notice and "are waiting" not in sender.stderr.read()
        assert len(users.json("alice", "history")) == 5
    finally:
        node.finish()


def test_text_in_any_script_is_displayed_and_found(users):
    users.run("alice", "--multiline", "send", "bob", stdin="Ärger\tПривет\r\n\u2067x\u2069")
    assert "Ärger\tПривет\n  \u2067x\u2069" in users.run("bob", "--sync", "history").stdout
    for word in ("ärger", "привет"):
        assert len(users.json("bob", "search", word)) == 1


def test_chat_reads_only_what_it_displays_while_it_has_the_focus(users):
    def unread():
        return sum(chat.get("unread", 0) for chat in users.json("bob", "chats"))

    users.run("alice", "send", "bob", stdin="".join(f"line {i}.\n" for i in range(30)))
    users.run("bob", "--sync", "chats")
    chat = Terminal(users.args("bob", "chat", "alice"))
    chat.expect("line 0.")
    until(lambda: unread() == 0, "the backlog is read")
    os.write(chat.fd, b"/status\n\x1b[O")
    chat.expect("/status")
    for text in ("while away", "still away"):
        users.run("alice", "send", "bob", text)
        chat.expect(text)
    assert unread() == 2
    os.write(chat.fd, b"\x1b[I")
    until(lambda: unread() == 0, "the messages are read")
    chat.type("/quit")
    chat.end()
    assert chat.output.count(b"\x1b[?1004h") == chat.output.count(b"\x1b[?1004l") == 1


# ---- Following and paging ----------------------------------------------------------------

def test_follow_consumes_only_the_messages_that_it_prints(users):
    users.run("bob", "--consumer", "other", "--sync", "follow")
    users.run("alice", "send", "bob", stdin="1\n2\n3\n4\n5\n")
    for expected in (["1"], ["2", "3"]):
        got = messages(users, "bob", "--count", len(expected), "--auto-ack", "follow")
        assert [m["text"] for m in got] == expected
    with open("/dev/full", "wb") as full:
        result = subprocess.run(users.args("bob", "follow"), stdout=full, stderr=subprocess.PIPE,
                                timeout=WAIT_S)
    assert result.returncode == 1
    users.run("bob", "send", "alice", "not printed by follow")
    rest = messages(users, "bob", "--sync", "--auto-ack", "follow")
    assert [m["text"] for m in rest] == ["4", "5"]
    assert len(messages(users, "bob", "--consumer", "other", "--sync", "follow")) == 5


def test_script_of_the_user_guide_gets_a_message_again_after_a_failure(users):
    guide = (ROOT / "docs/user-guide.md").read_text()
    loop = re.search(r"^quipu follow --json.*?^done$", guide, re.S | re.M)[0]

    def handled_until_failure_at(text):
        handler = f'handle() {{ printf %s "$1" | jq -r .text | awk "1; /{text}/ {{exit 1}}"; }}'
        return run(["env", f"PATH={BUILD}:{os.environ['PATH']}", f"QUIPU_HOME={users.home}/bob",
                    "sh", "-c", f"{handler}\n{loop}"], want=1).stdout.split()

    users.run("bob", "--consumer", "hook", "--sync", "follow")
    users.run("alice", "send", "bob", stdin="1\n2\n3\n4\n5\n")
    assert handled_until_failure_at(1) == ["1"]
    assert handled_until_failure_at(3) == ["1", "2", "3"]
    assert handled_until_failure_at(5) == ["3", "4", "5"]
    assert "no such event" in users.run("bob", "ack", 1 << 40, want=1).stderr


def test_only_a_script_acknowledges_its_messages(users):
    users.run("bob", "--sync", "follow")
    users.run("alice", "send", "bob", "order")
    [event] = messages(users, "bob", "--sync", "follow")
    assert "order" in users.run("bob", "--sync", "follow").stdout
    result = users.run("bob", "ack", "--consumer", "typo", event["cursor"], want=1)
    assert "no such consumer" in result.stderr
    assert messages(users, "bob", "--sync", "follow") == [event]


def test_concurrent_followers_both_print_every_message(users):
    followers = []
    for state in ("online", "standby"):
        followers.append(users.start("bob", "--json", "--count", 2, "follow"))
        followers[-1].wait_event(event="state", state=state)
    users.run("alice", "send", "bob", stdin="one\ntwo\n")
    for follower in followers:
        follower.end()
        assert [e["text"] for e in follower.events if e["event"] == "message"] == ["one", "two"]


def test_history_is_complete_across_pages(users):
    texts = [f"line {i}" for i in range(600)]
    users.run("alice", "send", "bob", stdin="\n".join(texts))
    for count in (1, 199, 200, 201, 400, 599, 600, 601, 5000):
        got = users.json("alice", "--count", count, "history", "bob")
        assert [m["text"] for m in got] == texts[-count:], count
    assert [m["text"] for m in users.json("alice", "search", "LINE")] == texts


def test_expired_messages_leave_an_explained_gap(work_dir):
    node = Node(work_dir / "data", ["shards.count=1", "store.segment_size=64KiB",
                                    "checkpoint.age=1s", "journal.file_size=1MiB",
                                    "retain.period=1s", "retain.roll_age=1s"]).start()
    try:
        users = Users(node, work_dir / "users")
        users.run("alice", "send", "bob", "seen")
        users.run("bob", "--sync", "follow")
        node.admin("retention-ttl", seconds=1)
        last = users.json("alice", "send", "bob", stdin=("x" * 3000 + "\n") * 60)[40]["offset"]
        until(lambda: node.admin("retention")["shards"][0]["oldest"] > last, "the trimming")
        for command in (["--sync", "follow"], ["history"], ["history", "alice"]):
            assert "expired on the server" in users.run("bob", *command).stdout, command
    finally:
        node.finish()


# ---- Groups ------------------------------------------------------------------------------

def test_group_is_not_a_contact_and_counts_as_one_recipient(group):
    assert group.run("alice", "send", "Поход в горы", "hello").stdout == "1 sent ✓\n"
    assert set(group.json("alice", "contacts")[0]["contacts"]) == {"bob", "carol"}
    assert "in Поход в горы: hello" in group.run("bob", "--sync", "history").stdout


def test_invitation_is_marked_in_the_chat_list(users, node):
    Users(node, users.home, names=("eve",))
    users.run("eve", "group", "create", "offers", users.account("alice"))
    users.run("eve", "send", "offers", "buy now")
    result = users.run("alice", "--sync", "chats")
    assert "[invitation]" in result.stdout and "buy now" not in result.stdout
    assert "quipu group accept" in result.stderr


def test_mentions_are_shown_with_the_readers_names(group):
    group.run("alice", "contacts", "add", "Bob Ross", group.account("bob"))
    group.run("alice", "send", "Поход в горы", "@bob ROSS, ask x@carol or @carolyn")
    (message,) = messages(group, "bob", "--sync", "history")
    assert message["mentionsMe"] and "ROSS" not in message["text"]
    assert message["ranges"] == [
        {"style": "mention", "start": 0, "length": 17, "account": group.account("bob")}]
    assert ": @bob, ask x@carol or @carolyn" in group.run("carol", "--sync", "history").stdout
    terminal = Terminal(group.args("bob", "history"))
    terminal.end()
    assert b"(mentions you): \x1b[7m@bob\x1b[27m, ask" in terminal.output


def test_arguments_are_formatted_but_not_input_or_verbatim_text(group):
    text = "😀 *_very_ good* ^_^ ~old~"
    group.run("alice", "send", "Поход в горы", text)
    group.run("alice", "send", "--verbatim", "Поход в горы", text)
    group.run("alice", "send", "Поход в горы", stdin=text)
    formatted, *plain = messages(group, "bob", "--sync", "history")
    assert formatted["text"] == "😀 very good ^_^ old"
    assert [(r["style"], r["start"], r["length"]) for r in formatted["ranges"]] == [
        ("bold", 3, 9), ("italic", 3, 4), ("strikethrough", 17, 3)]
    assert [(m["text"], m["ranges"]) for m in plain] == [(text, [])] * 2
    assert group.run("bob", "history").stdout.count(text) == 3
    terminal = Terminal(group.args("bob", "history"))
    terminal.end()
    assert b"\x1b[1m\x1b[3mvery\x1b[23m good\x1b[22m ^_^ \x1b[9mold\x1b[29m" in terminal.output


def test_only_admins_delete_the_messages_of_others(group):
    group.run("bob", "--sync", "follow")
    (sent,) = group.json("bob", "send", "Поход в горы", "rude")
    for name, status in (("carol", 1), ("alice", 0)):
        group.run(name, "--sync", "follow")
        group.run(name, "delete", "--message", sent["mid"][:12], "Поход в горы", want=status)
    output = group.run("carol", "--sync", "history").stdout
    assert "[deleted by alice]" in output and "rude" not in output


def test_forwarded_message_keeps_its_attachment(group, work_dir):
    (work_dir / "plan.txt").write_text("plan")
    group.run("bob", "send", "--file", work_dir / "plan.txt", "alice", "see this")
    group.run("alice", "--sync", "follow")
    group.run("alice", "forward", "bob", "carol")
    assert "alice (forwarded): see this [file 1" in group.run("carol", "--sync", "history").stdout
    # Every failure is reported, and the other files are still downloaded.
    result = group.run("carol", "get", "--output", work_dir / "out", 7, 1, 8, want=1)
    assert re.findall(r"no such attachment (\d)", result.stderr) == ["7", "8"]
    assert (work_dir / "out/plan.txt").read_text() == "plan"


def test_files_can_have_a_ttl(users):
    users.run("alice", "send", "--ttl", "1h", "--file", __file__, "bob")
    (message,) = messages(users, "bob", "--sync", "history")
    assert message["attachments"] and message["expiresMs"] > message["timeMs"]


# ---- Profiles, backups and devices -------------------------------------------------------

def test_profile_name_reaches_contacts(users):
    users.run("alice", "profile", "name", "Алиса", "Лидделл")
    users.run("alice", "send", "bob", "hello")
    assert users.run("bob", "--sync", "profile", "alice").stdout == \
        users.run("alice", "profile").stdout == "name: Алиса Лидделл\npicture: none\n"


@pytest.mark.skipif(not (BUILD / "quipu-image").exists(), reason="needs libvips")
def test_pictures_are_set_saved_and_removed(group, work_dir):
    source = work_dir / "source.png"
    pytest.importorskip("PIL.Image").new("RGB", (900, 600), "red").save(source)
    group.run("alice", "profile", "picture", source)
    group.run("alice", "group", "picture", "Поход в горы", source)
    group.run("alice", "send", "bob", "hello")
    group.run("bob", "--sync", "profile", "--save", work_dir / "a.webp", "alice")
    group.run("bob", "group", "picture", "--save", work_dir / "b.webp", "Поход в горы")
    assert {(work_dir / name).read_bytes()[8:12] for name in ("a.webp", "b.webp")} == {b"WEBP"}
    assert "exists" in group.run("bob", "profile", "--save", source, "alice", want=1).stderr
    assert group.json("alice", "profile", "picture", "off")[0]["pictureSize"] == 0
    assert group.json("alice", "group", "picture", "Поход в горы", "off")[0]["pictureSize"] == 0


def test_export_passphrase_comes_from_a_prompt_or_a_file(users, work_dir):
    users.run("alice", "send", "bob", "keep this")
    terminal = Terminal(users.args("alice", "backup", "export", work_dir / "backup"))
    for prompt in ("New passphrase: ", "Confirm passphrase: "):
        terminal.expect(prompt)
        terminal.type("open sesame")
    terminal.end()
    assert "Saved 1 message" in terminal.text() and "sesame" not in terminal.text()
    assert "passphrase" in users.run("alice", "backup", "import", work_dir / "backup",
                                     stdin="wrong\n", want=1).stderr
    (work_dir / "secret").write_text("open sesame\n")
    (event,) = users.json("alice", "backup", "import", "--passphrase-file", work_dir / "secret",
                          work_dir / "backup")
    assert event["messages"] == 0 and len(users.json("alice", "history")) == 1


def test_printed_link_command_works_in_a_shell(work_dir):
    node = Node(work_dir / "data", ["registration.provider=log"]).start()
    try:
        users, name = Users(node, work_dir / "users", names=()), "-Ann O'Neil $x"
        users.register(name, "+4915112345678")
        phone = Terminal(users.args(name, "devices", "add"))
        phone.expect("Enter the code that it shows: ")
        (command,) = re.findall(r"  quipu (link .*)", phone.text())
        tablet = users.start("tablet", "--json", *shlex.split(command))
        tablet.until(lambda events: events, "the code")
        phone.type(tablet.events[0]["code"])
        phone.type("yes")
        tablet.type("yes")
        phone.end()
        tablet.end()
        assert users.json("tablet", "whoami")[0]["name"] == name
        # Every command of a removed device explains how to recover.
        users.run(name, "devices", "remove", 2)
        for line, status in (("flush", 1), ("send me hi", 1), ("settings", 1), ("chats", 0)):
            errors = users.run("tablet", *line.split(), want=status).stderr
            assert errors.count("run `quipu link` again") == 1, line
            assert not re.search("quipu flush|quipuctl|operator|quipu register", errors)
    finally:
        node.finish()


def test_prompt_edits_by_grapheme_and_never_wraps(users):
    terminal = Terminal(users.args("alice", "chat", "bob"), columns=20)
    terminal.expect("[connected]")
    terminal.type("ok👨‍👩‍👧e\u0301🇸🇪\x7f\x7f\x7f!")
    terminal.expect("me: ok!  ✓")
    os.write(terminal.fd, "一二三四五六七八九十".encode())
    terminal.expect("> 三四五六七八九十")
    terminal.type("\x15/quit")
    terminal.end()


def test_chat_displays_an_unread_message_that_many_own_messages_follow(users):
    users.run("alice", "send", "bob", "unseen")
    users.run("bob", "--sync", "chats")
    users.run("bob", "send", "alice", stdin="line\n" * 25)
    assert "unseen" in users.run("bob", "chat", "alice", stdin="").stdout


def test_follow_confirms_a_message_that_another_command_has_fetched(users):
    users.run("bob", "--sync", "follow")
    users.run("alice", "send", "bob", "hello")
    users.run("bob", "--sync", "chats")
    assert "hello" in users.run("bob", "--sync", "follow", "--receipts").stdout
    assert "✓✓" in users.run("alice", "--sync", "history").stdout
