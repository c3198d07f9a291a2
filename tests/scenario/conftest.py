"""Prepares `make scenario`: end-to-end tests with real processes."""

import os
import shutil

import pytest

from support import testenv

MEMORY = "/dev/shm"
MEMORY_FREE_MIN = 6 << 30
# The subjects whose tests depend on the page cache, or on the time that fsync takes.
ON_DISK = {"storage", "load", "media"}
# These subjects have the longest files. If they came last, one worker would finish alone.
FIRST = {"tooling", "load", "cluster", "storage", "audit"}

testenv.isolate()
testenv.set_server_defaults()


def pytest_collection_modifyitems(items):
    items.sort(key=lambda item: item.path.parent.name not in FIRST)


@pytest.fixture(scope="module", autouse=True)
def data_in_memory(request):
    """Keeps data directories in memory if there is room and TMPDIR is not set. On a disk,
    creating and deleting a node's files takes longer than most tests."""
    usable = (os.access(MEMORY, os.W_OK) and not os.statvfs(MEMORY).f_flag & os.ST_NOEXEC
              and shutil.disk_usage(MEMORY).free > MEMORY_FREE_MIN and "TMPDIR" not in os.environ)
    testenv.TEMP_ROOT = MEMORY if usable and request.path.parent.name not in ON_DISK else None
