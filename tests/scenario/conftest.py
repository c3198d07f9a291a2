"""Shared pytest fixtures for the scenario tests, which run real quipud processes."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parent))

from lib import testenv  # noqa: E402
from lib.server import QUIPUD, Cluster, Node, remove_dir, make_temp_dir  # noqa: E402


# QUIPU_* variables inherited from the user's shell would override a test's settings.
SECTIONS = re.findall(r"^SECTION\((\w+),",
                      (testenv.ROOT / "base/server/conf.tbl").read_text(), re.M)
for variable in list(os.environ):
    if re.match(rf"QUIPU_({'|'.join(SECTIONS)})_", variable, re.I):
        del os.environ[variable]
    elif variable.lower().endswith("_proxy"):    # a proxy cannot reach this machine's loopback
        del os.environ[variable]
# A shell starts background jobs with SIGINT ignored. The programs that tests interrupt would
# inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)
# A saved context of the user must never direct a test's quipuctl to a real cluster.
os.environ.pop("QUIPU_CONTEXT", None)
os.environ["XDG_CONFIG_HOME"] = "/nonexistent"
# Most tests send many messages to accounts that never reply, so these limits are disabled.
# Regression tests also run against older builds (QUIPU_BUILD), which reject unknown settings,
# so each setting is probed first.
UNLIMITED = ["sends.burst", "sends.non_contact_burst", "quota.write_rate", "quota.storage",
             "quota.upload_rate"]
DEFAULTS = {**dict.fromkeys(UNLIMITED, "0"), "node.loops": os.environ.get("QUIPU_TEST_LOOPS", "1")}
if QUIPUD.exists():
    for setting, value in DEFAULTS.items():
        if subprocess.run([QUIPUD, "--print-config", "--set", f"{setting}=0"],
                          capture_output=True).returncode == 0:
            os.environ["QUIPU_" + setting.replace(".", "_").upper()] = value


@pytest.fixture(scope="session", autouse=True)
def test_session():
    if not QUIPUD.exists():
        pytest.exit(f"{QUIPUD} does not exist; run make first", 2)
    testenv.enable_reports()
    yield
    testenv.finish_reports()


# Autouse fixtures are torn down last, so these two check for sanitizer reports after the
# processes of the module or of the test have exited.

@pytest.fixture(scope="module", autouse=True)
def check_module_reports(test_session):
    yield
    testenv.assert_no_reports()


@pytest.fixture(autouse=True)
def check_test_reports(test_session):
    yield
    testenv.assert_no_reports()


@pytest.fixture
def work_dir():
    """A temporary directory that is removed after the test."""
    path = make_temp_dir()
    yield path
    remove_dir(path)


@pytest.fixture
def fresh_node(work_dir):
    """A running single node that belongs to one test."""
    node = Node(work_dir / "data").start()
    yield node
    node.finish()


@pytest.fixture(scope="module")
def node():
    """A running single node shared by the tests of a module."""
    path = make_temp_dir()
    instance = Node(path / "data").start()
    yield instance
    try:
        instance.finish()
    finally:
        remove_dir(path)


@pytest.fixture(scope="module")
def cluster():
    """A running three-node cluster shared by the tests of a module."""
    with Cluster(settings=["gateway.send_timeout_ms=3s"]) as instance:
        instance.wait_balanced()
        yield instance
