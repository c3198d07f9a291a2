"""Installs libquipu into a temporary prefix, and builds and runs applications against it alone."""

import os
import re
import shutil
import subprocess

import pytest

from support.client.users import Users, is_incoming, link
from support.programs import run
from support.server import make_temp_dir, remove_dir
from support.testenv import BUILD, ROOT, SANITIZED, WAIT_S
from support.waiting import until

pytestmark = pytest.mark.skipif(SANITIZED or BUILD.parent != ROOT / "build",
                                reason="needs this tree's library, without a sanitizer")
STRICT = ["-Wall", "-Wextra", "-pedantic-errors", "-Werror"]
BOT = ROOT / "tools/dev/echo_bot.c"


@pytest.fixture(scope="module")
def prefix():
    path = make_temp_dir()
    # The library is not rebuilt, and a different compiler must not invalidate the build directory.
    run(["env", "-u", "MAKEFLAGS", "make", "-C", ROOT, f"MODE={BUILD.name}", f"PREFIX={path}",
         "-o", f"build/{BUILD.name}/libquipu.so.0", "install-library"])
    yield path
    remove_dir(path)


def build(prefix, name, source):
    """Compiles a program as strict C99, outside the source tree."""
    flags = run(["env", f"PKG_CONFIG_PATH={prefix}/lib/pkgconfig",
                 "pkg-config", "--cflags", "--libs", "quipu"]).stdout.split()
    (prefix / f"{name}.c").write_text(source)
    run(["cc", "-std=c99", *STRICT, "-o", prefix / name, prefix / f"{name}.c", *flags])
    return ["env", f"LD_LIBRARY_PATH={prefix}/lib", str(prefix / name)]


def test_library_exports_exactly_the_functions_of_its_header(prefix):
    library = prefix / "lib/libquipu.so"
    exported = {line.split()[-1] for line in
                run(["nm", "-D", "--defined-only", library]).stdout.splitlines()}
    headers = "".join(header.read_text() for header in prefix.glob("include/quipu*.h"))
    code = re.sub(r"/\*.*?\*/", "", headers, flags=re.S)
    assert exported == set(re.findall(r"\b(quipu_\w+)\(", code))
    dynamic = run(["readelf", "-d", library]).stdout
    assert "[libquipu.so.0]" in dynamic and "TEXTREL" not in dynamic


@pytest.mark.skipif(not shutil.which("c++"), reason="no C++ compiler")
def test_header_compiles_as_cplusplus(prefix):
    run(["c++", "-std=c++11", *STRICT, "-fsyntax-only", "-x", "c++",
         *prefix.glob("include/quipu*.h")])


def test_code_of_the_guide_works(prefix, node, work_dir):
    users = Users(node, work_dir / "users")
    guide = (ROOT / "docs/writing-a-client.md").read_text()
    code = "".join(re.findall(r"^```c\n(.*?)^```", guide, re.S | re.M))
    program = build(prefix, "guide", code.replace("wss://chat.example.org", f"ws://{node.address}")
                    + """
        int main(int argc, char **argv)
        {
            struct quipu *q = open_device(argv[argc - 1], NULL);
            int rv = send_alert(q, "bob", "disk full", "1") || send_alert(q, "bob", "again", "1");

            print_history(q, 0, "DISK");
            quipu_close(q);
            return rv;
        }
        """)
    assert run([*program, users.home / "alice"]).stdout == "a message from me\nme: disk full\n"
    assert [m["text"] for m in users.json("bob", "--sync", "history")] == ["disk full"]


@pytest.mark.skipif(not (BUILD / "quipu-image").exists(), reason="quipu-image is not built")
def test_library_finds_the_installed_image_helper(prefix, work_dir):
    program = build(prefix, "picture", """
        #include <quipu.h>
        #include <quipu_attachments.h>
        int main(int argc, char **argv)
        {
            const char *url = "ws://gateway.invalid";
            struct quipu_options options = { .gateways = &url, .n_gateways = 1 };
            struct quipu_picture *picture;
            struct quipu_op op = { 0 };
            struct quipu *q;

            quipu_open(&q, &options, NULL);
            quipu_make_picture(q, argv[argc - 1], &picture, &op);
            return -quipu_wait(q, &op, -1);
        }
        """)
    image = work_dir / "pixel.gif"
    image.write_bytes(bytes.fromhex("474946383961 0100 0100 800000 000000 ffffff"
                                    "2c 0000 0000 0100 0100 00 02 02 4401 00 3b"))
    run([*program, image], want=4)      # QUIPU_ERR_DENIED
    (prefix / "bin").mkdir()
    os.symlink(BUILD / "quipu-image", prefix / "bin/quipu-image")
    run([*program, image])


def test_echo_bot_answers_exactly_once_across_kills(prefix, node, work_dir):
    assert len(BOT.read_text().splitlines()) < 80
    users = Users(node, work_dir / "users")
    command = [*build(prefix, "echo_bot", BOT.read_text()), users.home / "bob"]
    alice = users.start("alice", "--json", "chat", "bob")
    bot = subprocess.Popen(command)
    sent = []

    def answers(events):
        return [e["text"] for e in events if e.get("target")]

    def send(count):
        for _ in range(count):
            sent.append(f"message {len(sent)}")
            alice.type(sent[-1])

    try:
        send(1)
        alice.until(answers, "the first answer")
        for _ in range(5):
            send(20)
            alice.until(lambda events: len(answers(events)) > len(sent) - 20, "a further answer")
            bot.kill()
            bot.wait()
            send(2)
            # Another program receives on the bot's behalf.
            users.run("bob", "--sync", "history")
            bot = subprocess.Popen(command)
        alice.until(lambda events: len(answers(events)) >= len(sent), "all answers")
        alice.end()
        # The bot ignores a reply, and the messages of its own account.
        users.run("alice", "reply", "bob", "a reply")
        users.run("bob", "send", "alice", "by hand")
        users.run("alice", "send", "bob", "last")
        until(lambda: "last" in answers(users.json("alice", "--sync", "history")), "the answer")
        received = [m["text"] for m in users.json("alice", "history") if is_incoming(m)]
        assert received == [*sent, "by hand", "last"]
        bot.terminate()
        assert bot.wait(WAIT_S) == 0
    finally:
        bot.kill()
        alice.process.kill()


def test_download_without_a_directory_uses_the_current_one(prefix, node, work_dir):
    users = Users(node, work_dir / "users")
    (work_dir / "notes.txt").write_text("notes")
    users.run("alice", "send", "--file", work_dir / "notes.txt", "bob")
    users.run("bob", "chats", "--sync")
    program = build(prefix, "download", """#include <quipu.h>
        #include <quipu_attachments.h>
        int main(int argc, char **argv)
        {
            struct quipu_options options = { .directory = argv[argc - 1] };
            struct quipu_op op = { 0 };
            struct quipu *q;
            int rv = quipu_open(&q, &options, NULL);

            if (rv)
                return 1;
            quipu_download(q, 1, NULL, NULL, &op);
            rv = quipu_wait(q, &op, -1);
            quipu_close(q);
            return rv != QUIPU_OK;
        }
        """)
    (work_dir / "saved").mkdir()
    run(["env", "-C", work_dir / "saved", *program, users.home / "bob"])
    assert (work_dir / "saved/notes.txt").read_text() == "notes"


def test_device_that_logs_out_leaves_the_device_list(prefix, node, work_dir):
    users = Users(node, work_dir / "users")
    link(users, node, "alice", "tablet")
    program = build(prefix, "devices", """#include <quipu.h>
        #include <quipu_devices.h>
        #include <stdio.h>
        #include <string.h>
        int main(int argc, char **argv)
        {
            struct quipu_options options = { .directory = argv[argc - 1] };
            struct quipu_devices *devices;
            struct quipu_op op = { 0 };
            struct quipu *q;

            if (quipu_open(&q, &options, NULL))
                return 1;
            (strcmp(argv[1], "logout") ? quipu_refresh_devices : quipu_logout)(q, &op);
            if (quipu_wait(q, &op, -1) || quipu_get_devices(q, &devices, NULL))
                return 1;
            printf("%s %zu", quipu_state_name(quipu_state(q, NULL)), devices->n);
            quipu_free(devices);
            quipu_close(q);
            return 0;
        }
        """)
    assert run([*program, "refresh", users.home / "alice"]).stdout == "offline 2"
    for _ in range(2):
        assert run([*program, "logout", users.home / "tablet"]).stdout.startswith("stopped")
    assert run([*program, "refresh", users.home / "alice"]).stdout == "offline 1"
    users.run("bob", "send", "alice", "still here")
