"""Locates the build under test, scales timeouts, and collects sanitizer reports.

Every process that a test starts, directly or indirectly, inherits the sanitizer options set
here. Reports go to files in REPORT_DIR, so they are detected even if the test ignores the
process's stderr and exit code.
"""

import os
import re
import shutil
import signal
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BUILD = Path(os.environ.get("QUIPU_BUILD", ROOT / "build" / "release")).absolute()
SANITIZED = BUILD.name in ("asan", "tsan")
# Timeouts are multiplied by this factor, because sanitizer builds are slower.
SLOW = 6 if SANITIZED else 1
WAIT_S = 30 * SLOW
REPORT_EXIT_CODE = 86   # exit code after a sanitizer report; no Quipu program uses it otherwise
SEND_LIMITS = ["sends.burst", "sends.non_contact_burst", "quota.write_rate", "quota.storage",
               "quota.upload_rate"]

REPORT_DIR = None
# If SIGKILL interrupts the leak check at exit, LeakSanitizer writes these lines or an empty file.
INTERRUPTED_LEAK_CHECK = re.compile(rb"(==\d+==Unable to get registers from thread \d+\.\n)*")

# Lets the Python programs that a test starts import this package.
os.environ["PYTHONPATH"] = str(ROOT / "tests")


def data_file(variable):
    """Returns the path of optional test data (docs/internals/testing.md), or None."""
    name = os.environ.get(variable)
    return (ROOT / name).resolve(strict=True) if name else None


def isolate():
    """Keeps the user's environment away from the programs that this process starts."""
    sections = re.findall(r"^SECTION\((\w+),", (ROOT / "base/server/conf.tbl").read_text(), re.M)
    for variable in list(os.environ):
        # Settings would override those of a test, and a proxy cannot reach the loopback address.
        if re.match(rf"QUIPU_({'|'.join(sections)})_|.*_proxy$", variable, re.I):
            del os.environ[variable]
    # A saved context must never direct a test's quipuctl to a real cluster.
    os.environ.pop("QUIPU_CONTEXT", None)
    os.environ["XDG_CONFIG_HOME"] = "/nonexistent"
    # A shell starts background jobs with SIGINT ignored. The programs that tests interrupt would
    # inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)


def set_server_defaults():
    """Disables the limits on sending, because most tests write to accounts that never reply."""
    for setting in SEND_LIMITS:
        os.environ["QUIPU_" + setting.replace(".", "_").upper()] = "0"
    os.environ["QUIPU_NODE_LOOPS"] = os.environ.get("QUIPU_TEST_LOOPS", "1")


def enable_reports():
    global REPORT_DIR
    if not SANITIZED:
        return
    REPORT_DIR = Path(tempfile.mkdtemp(prefix="quipu-reports-"))
    common = f"log_path={REPORT_DIR}/report:exitcode={REPORT_EXIT_CODE}"
    # Combined with ASan, UBSan writes to stderr, but ASan reports the resulting abort().
    for name, specific in (
            ("ASAN_OPTIONS", "detect_leaks=1:strict_string_checks=1:"
             "detect_stack_use_after_return=1:handle_abort=1"),
            ("UBSAN_OPTIONS", "print_stacktrace=1:abort_on_error=1"),
            ("TSAN_OPTIONS", "second_deadlock_stack=1:history_size=4:"
             f"handle_abort=1:suppressions={Path(__file__).with_name('tsan.supp')}")):
        inherited = os.environ.get(name)
        os.environ[name] = ":".join(x for x in (inherited, specific, common) if x)


def assert_no_reports():
    """Fails if a sanitizer has written a report since the last call, and deletes the reports."""
    found = sorted(REPORT_DIR.iterdir()) if REPORT_DIR else []
    # Ignored files stay, because a running process may be about to write a report to one.
    found = [path for path in found if not INTERRUPTED_LEAK_CHECK.fullmatch(path.read_bytes())]
    texts = [f"{path.name}:\n{path.read_text(errors='replace')}" for path in found]
    for path, text in zip(found, texts):
        print(text)     # pytest hides the assertion below if another teardown has failed
        path.unlink()
    assert not found, "sanitizer reports\n" + "\n".join(texts)


def finish_reports():
    if REPORT_DIR:
        try:
            assert_no_reports()
        finally:
            shutil.rmtree(REPORT_DIR, ignore_errors=True)
