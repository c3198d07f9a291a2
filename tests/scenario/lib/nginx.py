"""A real nginx with one of the configurations of docs/."""

import contextlib
import os
import re
import socket
import subprocess

from .checked import ROOT, WAIT_S
from .waiting import until


def free_port():
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        return s.getsockname()[1]


@contextlib.contextmanager
def nginx(folder, name, *changes):
    """docs/NAME with each (pattern, text) changed once; gives its address.  PORT is its port."""
    port = free_port()
    conf = (ROOT / "docs/operations" / name).read_text()
    for was, now in changes:
        conf, n = re.subn(was, now.replace("PORT", str(port)), conf)
        assert n == 1, was
    places = "".join(f"{name}_temp_path {folder}/{name};" for name in
                     ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (folder / "conf").write_text(
        f"daemon off; pid {folder}/pid; error_log {folder}/error; events {{ }}\n"
        f"http {{ access_log off; {places}\n{conf}\n}}\n")
    # As root its workers are another user, whose folder this is not.
    user = ["-g", "user root;"] if os.getuid() == 0 else []
    process = subprocess.Popen(["nginx", "-c", folder / "conf", "-p", folder, *user],
                               stderr=subprocess.PIPE)
    try:
        def listens():
            assert process.poll() is None, process.stderr.read()
            with socket.socket() as s:
                return s.connect_ex(("127.0.0.1", port)) == 0
        until(listens, "nginx listens")
        yield f"127.0.0.1:{port}"
    finally:
        process.terminate()
        process.wait(WAIT_S)
