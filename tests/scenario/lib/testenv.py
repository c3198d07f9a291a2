"""Locates the build under test, scales timeouts, and collects sanitizer reports.

Every process that a test starts, directly or indirectly, inherits the sanitizer options set
here. Reports go to files in REPORT_DIR, so they are detected even if the test ignores the
process's stderr and exit code.
"""

import os
import shutil
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
BUILD = Path(os.environ.get("QUIPU_BUILD", ROOT / "build" / "release"))
SANITIZED = BUILD.name in ("asan", "tsan")
# Timeouts are multiplied by this factor, because sanitizer builds are slower.
SLOW = 6 if SANITIZED else 1
WAIT_S = 30 * SLOW
REPORT_EXIT_CODE = 86   # exit code after a sanitizer report; no Quipu program uses it otherwise

REPORT_DIR = None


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
    texts = [f"{path.name}:\n{path.read_text(errors='replace')}" for path in found]
    for path in found:
        path.unlink()
    assert not found, "sanitizer reports\n" + "\n".join(texts)


def finish_reports():
    if REPORT_DIR:
        try:
            assert_no_reports()
        finally:
            shutil.rmtree(REPORT_DIR, ignore_errors=True)
