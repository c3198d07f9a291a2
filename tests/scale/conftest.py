"""Fixtures for `make test-scale`: end-to-end tests that take too long for `make test`.

They are the fixtures of the scenario tests, whose helpers are available as the package `lib`.
"""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from scenario.conftest import *  # noqa: E402, F403
