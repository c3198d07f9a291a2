"""The directory, ports and programs that a run of the benchmarks uses."""

import contextlib
import fcntl
import math
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

from support.testenv import BUILD, ROOT
from support.waiting import until

DIR = Path(os.environ.get("QUIPU_BENCH_DIR", ROOT / "build/bench")).resolve()
BASE_PORT = int(os.environ.get("QUIPU_BENCH_PORT", 8280))
# Copies of the programs, so that a concurrent build cannot affect the restart of a node.
PROGRAMS = Path(f"{DIR}.bin")
TIMEOUT_S = 120


@contextlib.contextmanager
def claimed():
    """Excludes other runs from DIR, and changes to the root of the source tree."""
    os.chdir(ROOT)
    sys.stdout.reconfigure(line_buffering=True)     # child processes share it
    signal.signal(signal.SIGTERM, signal.default_int_handler)   # unwinding stops the servers
    PROGRAMS.mkdir(parents=True, exist_ok=True)
    with open(f"{DIR}.lock", "w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"bench: another run uses {DIR}; wait, or set QUIPU_BENCH_DIR and "
                     "QUIPU_BENCH_PORT")
        for name in "quipu", "quipud", "quipuctl", "quipu-bench", "quipu-harness", "quipu-audit":
            (PROGRAMS / name).unlink(missing_ok=True)   # a killed run may have left it running
            shutil.copy(BUILD / name, PROGRAMS)
        yield


def log(message):
    print(f"bench: {message}", file=sys.stderr, flush=True)


def run(*command, stdout=subprocess.PIPE, **options):
    """Returns the output of a command, and exits if it fails."""
    result = subprocess.run(list(map(str, command)), stdout=stdout, text=True, **options)
    if result.returncode:
        sys.exit(f"{result.stdout or ''}{result.stderr or ''}bench: {' '.join(result.args)} "
                 f"exited with status {result.returncode}")
    return result.stdout


@contextlib.contextmanager
def background(*command, **options):
    """Yields a running process, and kills it if it outlasts the block."""
    with subprocess.Popen(list(map(str, command)), text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def started(*command, ready_file, **options):
    """Like background(), but waits until quipu-harness has created its --ready-file."""
    ready_file.unlink(missing_ok=True)
    with background(*command, "--ready-file", ready_file, **options) as process:
        until(lambda: ready_file.exists() or process.poll() is not None, ready_file, math.inf)
        yield process


def cpu_seconds(pid):
    # This is the clock ID that clock_getcpuclockid(3) returns on Linux.
    return time.clock_gettime(~pid << 3 | 2)


def join(values):
    return ",".join(map(str, values))
