"""Prepares `make scenario`: end-to-end tests with real processes."""

from support import testenv

testenv.isolate()
testenv.set_server_defaults()
