"""Runs nginx with one of the configurations in the source tree."""

import contextlib
import os
import re
import socket
import subprocess

from support.host.ports import free_port
from support.testenv import ROOT, WAIT_S
from support.waiting import until


def is_listening(process, port):
    """Returns whether `port` accepts connections on loopback. Fails if `process` has exited."""
    assert process.poll() is None, process.stderr and process.stderr.read()
    with socket.socket() as s:
        return s.connect_ex(("127.0.0.1", port)) == 0


def edited(path, port, changes):
    """Returns the text of a file after `changes`.

    Each change is a (pattern, replacement) pair that must match exactly once. "PORT" in a
    replacement stands for `port`.
    """
    text = path.read_text()
    for pattern, replacement in changes:
        text, n = re.subn(pattern, replacement.replace("PORT", str(port)), text)
        assert n == 1, pattern
    return text


@contextlib.contextmanager
def nginx(work_dir, name, *changes):
    """Runs nginx with an edited() file, and yields its address. `name` is an absolute path, or
    relative to docs/operations."""
    port = free_port()
    conf = edited(ROOT / "docs/operations" / name, port, changes)
    temp_paths = "".join(f"{name}_temp_path {work_dir}/{name};" for name in
                         ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (work_dir / "conf").write_text(
        f"daemon off; pid {work_dir}/pid; error_log {work_dir}/error; events {{ }}\n"
        f"http {{ access_log off; {temp_paths}\n{conf}\n}}\n")
    # When started as root, nginx runs its workers as a user that cannot access work_dir.
    user = ["-g", "user root;"] if os.getuid() == 0 else []
    process = subprocess.Popen(["nginx", "-c", work_dir / "conf", "-p", work_dir, *user],
                               stderr=subprocess.PIPE)
    try:
        until(lambda: is_listening(process, port), "nginx to listen")
        yield f"127.0.0.1:{port}"
    finally:
        process.terminate()
        process.wait(WAIT_S)
