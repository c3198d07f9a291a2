"""Checks that the build rejects an incomplete message kind, with the example of CONTRIBUTING.md."""

import os
import re
import shutil
import subprocess

import pytest

from support.testenv import ROOT, WAIT_S

# Renamed, so that it does not collide with a real kind.
GUIDE = (ROOT / "CONTRIBUTING.md").read_text().replace("STICKER", "EXAMPLE")
CONTENT_ROW, KIND_ROW = re.findall(r"X\(.*EXAMPLE.*", GUIDE)
# For each file, a line and the text before which it is inserted.
PARTS = {
    "client/content/content.tbl": (re.sub(r"\(\d+", "(63", CONTENT_ROW), "#undef X"),
    "client/quipu.h": ("QUIPU_MESSAGE_EXAMPLE,", "QUIPU_MESSAGE_CALL_STATUS,"),
    "client/timeline/model/kinds.tbl": (KIND_ROW, "#undef X"),
    "tools/quipu/app/view.c": ("case QUIPU_MESSAGE_EXAMPLE:", "case QUIPU_MESSAGE_CALL_STATUS:"),
}


def write(path, text, mode=0o644):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)


def run_in(directory, *args):
    return subprocess.run(args, cwd=directory, env={"PATH": os.environ["PATH"]}, text=True,
                          capture_output=True, timeout=WAIT_S)


@pytest.mark.parametrize("omitted", [None, *PARTS])
def test_new_kind_compiles_only_with_all_its_parts(work_dir, omitted):
    for name, (line, before) in PARTS.items():
        text = (ROOT / name).read_text()
        if name != omitted:
            text = text.replace(before, f"{line}\n{before}")
        write(work_dir / name, text)
    result = run_in(work_dir, *os.environ.get("CC", "gcc").split(), "-std=gnu23", "-fsyntax-only",
                    "-D_GNU_SOURCE", "-Werror=switch", "-I.", f"-I{ROOT}",
                    f"-I{ROOT}/build/deps/include", "tools/quipu/app/view.c",
                    ROOT / "client/timeline/model/kinds.c")
    assert (result.returncode == 0) == (omitted is None), result.stderr


def test_fast_checks_compile_the_web_app_when_only_its_generated_types_change(work_dir):
    for tool in ("lint/check-style", "lint/check-includes", "lint/check-links",
                 "lint/check-threat-model", "suites/mutants"):
        write(work_dir / "tools/dev" / tool, "#!/bin/sh\n", 0o755)
    for tool in ("tsc", "prettier"):
        write(work_dir / "client/web/node_modules/.bin" / tool, "#!/bin/sh\n", 0o755)
    for name in (".clang-format", "build/web-types.ts", "tests/web/node_modules/empty"):
        write(work_dir / name, "")
    tidy = shutil.copy(ROOT / "tools/dev/lint/tidy", work_dir / "tools/dev/lint")
    run_in(work_dir, "git", "init")

    assert "web: 0 findings" in run_in(work_dir, tidy, "fast").stdout
    assert "web:" not in run_in(work_dir, tidy, "fast").stdout
    write(work_dir / "build/web-types.ts", "export type MessageKind = 'poll';")
    assert "web: 0 findings" in run_in(work_dir, tidy, "fast").stdout
