"""Tests tools/dev/suites/verify in a repository whose make targets only pretend to be checks."""

import os
import shutil
import subprocess
import sys

import pytest

from support.testenv import ROOT, WAIT_S

# A target logs its name, and runs the environment variable of that name as a command.
MAKEFILE = 'tidy wasm interop unit:\n\t@echo $@$(ONLY) >>build/calls; eval "$$$@"\n'


@pytest.fixture
def tree(work_dir):
    (work_dir / "tools/dev/suites").mkdir(parents=True)
    shutil.copy(ROOT / "tools/dev/suites/verify", work_dir / "tools/dev/suites")
    (work_dir / "Makefile").write_text(MAKEFILE)
    (work_dir / ".gitignore").write_text("build\n")
    subprocess.run(["git", "init", "-q", work_dir], check=True, env={"PATH": os.environ["PATH"]})
    return work_dir


def verify(tree, *checks, **environment):
    """Returns the exit status, and the outcome of each check."""
    result = subprocess.run([sys.executable, tree / "tools/dev/suites/verify", *checks], text=True,
                            env={"PATH": os.environ["PATH"], **environment},
                            capture_output=True, timeout=WAIT_S)
    return result.returncode, [line[14:26].strip() for line in result.stdout.splitlines()[:-1]]


def calls(tree):
    return (tree / "build/calls").read_text().split()


def test_second_run_repeats_only_what_has_not_passed(tree):
    assert verify(tree, "tidy", "wasm", tidy="false") == (1, ["FAILED", "passed"])
    assert verify(tree, "tidy", "wasm") == (0, ["passed", "passed"])
    assert calls(tree) == ["tidy", "wasm", "tidy"]


def test_results_belong_to_the_contents_of_the_files(tree):
    for text, runs in ("a", 1), ("b", 2), ("a", 2):
        (tree / "source").write_text(text)
        assert verify(tree, "tidy") == (0, ["passed"])
        assert len(calls(tree)) == runs


def test_check_does_not_count_if_the_sources_change_while_it_runs(tree):
    assert verify(tree, "tidy", tidy="touch source")[0] == 1
    (tree / "source").unlink()
    assert verify(tree, "tidy", tidy="false") == (1, ["FAILED"])


def test_check_without_its_prerequisite_has_not_passed(tree):
    assert verify(tree, "vectors") == (1, ["not run"])
    assert verify(tree, "vectors", WYCHEPROOF="vectors") == (0, ["passed"])


def test_only_optional_tests_may_be_skipped(tree):
    output = "echo 'SKIPPED [2] test_a.py:1: no {}'; echo 5 passed, 0 failed, 2 skipped"
    assert verify(tree, "wasm", wasm="echo 1 skipped in 0.1s") == (1, ["incomplete"])
    assert verify(tree, "interop", interop=output.format("Firefox")) == (1, ["incomplete"])
    assert verify(tree, "interop", interop=output.format("SeaweedFS")) == (0, ["passed"])


def test_selection_of_checks_does_not_select_their_tests(tree):
    verify(tree, "tidy", ONLY="tidy", MAKEFLAGS="-- ONLY=tidy")
    assert calls(tree) == ["tidy"]
