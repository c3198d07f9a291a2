"""Prepares `make scenario`: end-to-end tests with real processes."""

from support import testenv

# These subjects have the longest files. If they came last, one worker would finish alone.
FIRST = {"tooling", "load", "cluster", "storage", "audit"}

testenv.isolate()
testenv.set_server_defaults()


def pytest_collection_modifyitems(items):
    items.sort(key=lambda item: item.path.parent.name not in FIRST)
