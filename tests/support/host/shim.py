"""Controls the library that tests preload to inject faults (tests/torture/shim.c)."""

import os
import struct

from support.testenv import BUILD


class Clock:
    """Shifts the wall clock of the programs that run under `wrap` (tests/torture/shim.c)."""

    def __init__(self, path):
        self.path = path
        path.write_bytes(bytes(4096))
        self.wrap = ["env", f"LD_PRELOAD={BUILD / 'torture-shim.so'}", f"QUIPU_SHIM={path}"]

    def set(self, minutes):
        with open(self.path, "r+b") as f:
            os.pwrite(f.fileno(), struct.pack("q", minutes * 60000), 16)
