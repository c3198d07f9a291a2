"""Prepares `make scenario`: end-to-end tests with real processes."""

import gc
import os

from support import testenv

# These subjects have the longest files. If they came last, one worker would finish alone.
FIRST = {"tooling", "load", "cluster", "storage", "audit"}

testenv.isolate()
testenv.set_server_defaults()
# Every new node fills a journal file with zeros. tooling/test_dev.py covers the default of 64 MiB.
os.environ["QUIPU_JOURNAL_FILE_SIZE"] = "4MiB"


def pytest_collection_modifyitems(items):
    items.sort(key=lambda item: item.path.parent.name not in FIRST)
    gc.freeze()     # the garbage collector need not scan the collected tests again and again
