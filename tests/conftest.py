"""The pytest fixtures that all suites share."""

import os

import pytest

# This must precede the imports. Failed assertions in the package then show their values.
pytest.register_assert_rewrite("support")

from support import testenv
from support.mocks.push_service import Service
from support.server import QUIPUD, Cluster, Node, make_temp_dir, remove_dir


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item):
    """Appends each test's elapsed and CPU seconds to results/timings.tsv in the build directory.
    A process counts towards the test during which it exits."""
    before = os.times()
    yield
    *cpu, elapsed = (b - a for a, b in zip(before, os.times()))
    (testenv.BUILD / "results").mkdir(parents=True, exist_ok=True)
    with open(testenv.BUILD / "results/timings.tsv", "a") as timings:
        print(f"{elapsed:.2f}\t{sum(cpu):.2f}\t{item.nodeid[:200]}", file=timings)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    """Adds the logs of a failed test's cluster fixtures to its report."""
    report = (yield).get_result()
    if report.failed:
        report.sections += [(f"Logs of {name}", value.last_log_lines())
                            for name, value in item.funcargs.items() if isinstance(value, Cluster)]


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
    with Cluster(settings=["gateway.send_timeout=3s"]) as instance:
        instance.wait_balanced()
        yield instance


@pytest.fixture
def service():
    """A mock Web Push service."""
    service = Service()
    yield service
    service.close()
