"""Tests `quipu` under adverse conditions: suspended processes, unwritable disks and old keys."""

import pathlib
import shlex
import signal
import subprocess

import pytest

from support.client.users import Program, Users, link
from support.programs import run
from support.testenv import WAIT_S
from support.waiting import until


@pytest.fixture
def users(node, work_dir):
    return Users(node, work_dir / "users ?#%41")


def is_stopped(pid):
    return pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] == "T"


@pytest.fixture
def follower(users):
    """Alice's `quipu follow`, which holds her device. It leads a process group, like a shell's
    job, because the kernel discards SIGTSTP in an orphaned group."""
    program = Program(users.args("alice", "--json", "follow"), process_group=0)
    users.run("bob", "send", "alice", "first")
    program.wait_event(event="message", text="first")
    yield program
    program.kill()


def test_ctrl_z_hands_the_device_over(users, follower):
    for text in "second", "third":
        follower.process.send_signal(signal.SIGTSTP)
        until(lambda: is_stopped(follower.process.pid), "the follower to stop")
        users.run("alice", "send", "bob", "sent meanwhile")
        follower.process.send_signal(signal.SIGCONT)
        users.run("bob", "send", "alice", text)
        follower.wait_event(event="message", text=text)


def test_timeout_limits_the_wait_for_a_frozen_holder(users, follower):
    follower.process.send_signal(signal.SIGSTOP)
    result = subprocess.run(users.args("alice", "--timeout", "1", "flush"), text=True,
                            capture_output=True, timeout=25, check=False)
    assert result.returncode == 1 and "may be suspended" in result.stderr


@pytest.mark.parametrize("killed", [False, True], ids=["closed", "killed"])
@pytest.mark.parametrize("fault", ["mount -o remount,ro .", "! cat /dev/zero >fill"],
                         ids=["read-only", "full"])
def test_history_can_be_read_and_backed_up_on_an_unwritable_disk(users, follower, work_dir, fault,
                                                                 killed):
    if subprocess.run(["unshare", "-rm", "true"], check=False).returncode:
        pytest.skip("needs user namespaces")
    follower.process.send_signal(signal.SIGKILL if killed else signal.SIGTERM)
    follower.process.wait(WAIT_S)
    home, copy = users.home / "alice", work_dir / "copy"
    home.rename(copy)
    home.mkdir()
    (work_dir / "passphrase").write_text("secret\n")
    quipu = shlex.join(users.args("alice"))
    result = run(["unshare", "-rm", "sh", "-ec", f"""
        mount -t tmpfs -o size=8m none "$1"; cd "$1"; cp -R "$2/copy/." .; {fault}
        {quipu} history
        {quipu} backup export --passphrase-file "$2/passphrase" "$2/backup"
        """, "sh", home, work_dir], None, 0)
    assert "bob: first" in result.stdout and (work_dir / "backup").stat().st_size


def history_with_clock(users, name, offset):
    return users.run_with_clock(name, offset, "--sync", "history").stdout


def test_first_message_to_a_device_with_old_prekeys_is_readable(users):
    users.run("alice", "send", "bob", "hello")
    assert "alice: hello" in history_with_clock(users, "bob", "+100d")


@pytest.mark.parametrize("offset", ["+2h", "-2h"])
def test_neither_a_wrong_clock_nor_its_correction_erases_an_unread_message(users, offset):
    users.run("alice", "send", "--ttl", "1h", "bob", "door code")
    assert "door code" in history_with_clock(users, "bob", offset)
    assert "door code" in users.run("bob", "history").stdout


@pytest.mark.parametrize("reader", ["bob", "laptop"])
def test_receipt_that_was_queued_offline_does_not_leave_after_a_block(users, node, reader):
    link(users, node, "bob", "laptop")
    users.run("alice", "send", "bob", "threat")
    users.run(reader, "--sync", "chats")
    users.gateways(reader, ["ws://127.0.0.1:9"])
    shown = subprocess.run(users.args(reader, "-T", 1, "chat", "alice"), input="", text=True,
                           capture_output=True, timeout=WAIT_S, check=False)
    assert "threat" in shown.stdout
    users.gateways(reader, [f"ws://{node.address}"])
    users.run("bob", "block", "alice")
    users.run(reader, "--sync", "chats")
    assert "✓✓" not in users.run("alice", "--sync", "history", "bob").stdout
