"""Controls the library that tests preload to inject faults (tests/torture/shim.c)."""

import mmap
import struct
import unittest
from pathlib import Path

from support.testenv import BUILD, SANITIZED


class Shim:
    """Accesses `struct control` of shim.c through a file that is shared with the programs that
    run under the command prefix `wrap`. In a sanitizer build, the first fault skips the test."""

    FIELDS = {"no_sync": ("I", 0), "sync_delay_ms": ("I", 4), "fail_sync": ("I", 8),
              "fail_write": ("I", 12), "clock_ms": ("q", 16), "syncs": ("Q", 24),
              "failed": ("Q", 32), "fail_store": ("I", 40), "manual_ms": ("I", 44),
              "stopped_ms": ("Q", 48), "closed_polls": ("Q", 56),
              "write_delay_ms": ("I", 64), "read_delay_ms": ("I", 68),
              "unlisted_from": ("I", 72)}

    def __init__(self, path):
        self.path = Path(path)
        self.path.write_bytes(bytes(4096))
        with open(self.path, "r+b") as f:
            self.map = mmap.mmap(f.fileno(), 4096)
        preload = ["env", f"LD_PRELOAD={BUILD / 'torture-shim.so'}", f"QUIPU_SHIM={path}"]
        self.wrap = [] if SANITIZED else preload

    def __setitem__(self, name, value):
        if SANITIZED:
            raise unittest.SkipTest("sanitizers reject a preloaded library")
        fmt, offset = self.FIELDS[name]
        struct.pack_into(fmt, self.map, offset, value)

    def __getitem__(self, name):
        fmt, offset = self.FIELDS[name]
        return struct.unpack_from(fmt, self.map, offset)[0]

    def advance(self, ms):
        """Advances the monotonic clock. From the first call on, nothing else moves that clock."""
        # One store: struct.pack_into() clears the field first, which would restart the clock.
        memoryview(self.map).cast("I")[self.FIELDS["manual_ms"][1] // 4] += ms

    def set_clock(self, minutes=0, days=0):
        """Sets the offset of the wall clock from the true time."""
        self["clock_ms"] = (days * 24 * 60 + minutes) * 60000
