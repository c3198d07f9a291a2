"""Runs an interactive program on a pseudo-terminal."""

import fcntl
import os
import pty
import re
import select
import struct
import termios
import time

from support.testenv import WAIT_S


class Terminal:
    def __init__(self, args, columns=100, term="xterm"):
        self.output = b""
        self.pid, self.fd = pty.fork()
        if self.pid == 0:
            os.environ["TERM"] = term
            fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack("HHHH", 50, columns, 0, 0))
            os.execv(args[0], args)

    def read(self, timeout):
        """Reads the available output. Returns False at end of file."""
        if not select.select([self.fd], [], [], timeout)[0]:
            return True
        try:
            data = os.read(self.fd, 65536)
        except OSError:  # EIO: the program has exited
            return False
        self.output += data
        return bool(data)

    def text(self):
        """Returns all output so far, without escape sequences and carriage returns."""
        return re.sub(r"\x1b\[[0-9;?]*[A-Za-z]|\r", "", self.output.decode(errors="ignore"))

    def expect(self, text, after=0):
        """Waits for `text` to appear at or after index `after` of text(). Returns its index."""
        end = time.monotonic() + WAIT_S
        while text not in self.text()[after:]:
            left = end - time.monotonic()
            if left <= 0 or not self.read(left):
                assert text in self.text()[after:], (text, self.text()[-800:])
        return self.text().index(text, after)

    def type(self, line):
        os.write(self.fd, line.encode() + b"\n")

    def end(self, want=0):
        """Waits for the program to exit and asserts that its exit code is `want`."""
        end = time.monotonic() + WAIT_S
        while self.read(0.05):
            assert time.monotonic() < end, self.text()[-800:]
        _, status = os.waitpid(self.pid, 0)
        os.close(self.fd)
        assert os.waitstatus_to_exitcode(status) == want, self.text()[-800:]

    def hang_up(self):
        """Closes the terminal, as closing its window would."""
        os.close(self.fd)
        os.waitpid(self.pid, 0)
