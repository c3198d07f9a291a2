"""Connects to Unix sockets whose paths exceed the limit of 107 bytes."""

import os


def connect_unix(sock, path):
    directory, name = os.path.split(path)
    fd = os.open(directory, os.O_PATH | os.O_DIRECTORY)
    try:
        sock.connect(f"/proc/self/fd/{fd}/{name}")
    finally:
        os.close(fd)
