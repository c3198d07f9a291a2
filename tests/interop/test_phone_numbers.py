"""Compares base/proto/phone_number.c with Google's libphonenumber."""
import json
import os
import subprocess

from javascript import HERE
from support.testenv import BUILD

E164_MAX = 16


def test_valid_numbers_are_normalized_as_by_libphonenumber(node_dir):
    env = dict(os.environ, NODE_PATH=str(node_dir / "node_modules"))
    cases = json.loads(subprocess.run(["node", HERE / "node/phone_cases.js"], env=env,
                                      stdout=subprocess.PIPE, check=True, timeout=600).stdout)
    cases = [case for case in cases if len(case[1]) <= E164_MAX]
    lines = subprocess.run([BUILD / "tests/interop/phone_peer"], text=True, check=True,
                           input="".join(f"{text}\n" for text, _, _ in cases),
                           stdout=subprocess.PIPE, timeout=60).stdout.splitlines()
    assert len(lines) == len(cases) > 100000
    assert [(text, want, line) for (text, want, mobile), line in zip(cases, lines)
            if line.split()[0] != want or (mobile and not line.endswith("1"))] == []
