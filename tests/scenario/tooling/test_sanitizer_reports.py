"""Checks which of a sanitizer's files fail a test."""

import pytest

from support import testenv


@pytest.mark.parametrize("text", ["", "==8==Unable to get registers from thread 7.\n"],
                         ids=["empty", "warning"])
def test_interrupted_leak_check_is_ignored_but_a_later_error_is_not(tmp_path, monkeypatch, text):
    with monkeypatch.context() as patch, (tmp_path / "report.7").open("w", buffering=1) as report:
        patch.setattr(testenv, "REPORT_DIR", tmp_path)
        report.write(text)
        testenv.assert_no_reports()

        report.write("==7==ERROR: LeakSanitizer: detected memory leaks\n")
        with pytest.raises(AssertionError, match="detected memory leaks"):
            testenv.assert_no_reports()
