"""Runs the capacity test of the gateway's structures at full size. It needs 2 GiB of memory."""

import os
import subprocess

from support.testenv import BUILD


def test_the_structures_of_a_gateway_hold_two_million_clients():
    subprocess.run([BUILD / "tests/unit/gateway/test_capacity"], check=True, timeout=600,
                   env={**os.environ, "CAPACITY_CLIENTS": "2000000"})
