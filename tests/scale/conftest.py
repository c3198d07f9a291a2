"""Prepares `make test-scale`: end-to-end tests that take too long for `make test`."""

from support import testenv

testenv.isolate()
testenv.set_server_defaults()
