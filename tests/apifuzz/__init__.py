"""The API fuzzer. It takes its schemas from tools/dev/apidoc.py, as the reference pages do."""

import sys

from support.testenv import ROOT

sys.path.append(str(ROOT / "tools/dev"))
