"""Runs nginx with one of the example configurations in docs/operations."""

import contextlib
import os
import re
import socket
import subprocess

from .testenv import ROOT, WAIT_S
from .waiting import until


def free_port():
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        return s.getsockname()[1]


@contextlib.contextmanager
def nginx(work_dir, name, *changes):
    """Runs nginx with docs/operations/NAME and yields its address.

    Each change is a (pattern, replacement) pair that must match exactly once. "PORT" in a
    replacement stands for nginx's port.
    """
    port = free_port()
    conf = (ROOT / "docs/operations" / name).read_text()
    for pattern, replacement in changes:
        conf, n = re.subn(pattern, replacement.replace("PORT", str(port)), conf)
        assert n == 1, pattern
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
        def is_listening():
            assert process.poll() is None, process.stderr.read()
            with socket.socket() as s:
                return s.connect_ex(("127.0.0.1", port)) == 0
        until(is_listening, "nginx to listen")
        yield f"127.0.0.1:{port}"
    finally:
        process.terminate()
        process.wait(WAIT_S)
