"""The API fuzzer. It takes its schemas from tools/dev/generate/apidoc.py."""

import sys

from support.testenv import ROOT

sys.path.append(str(ROOT / "tools/dev/generate"))
