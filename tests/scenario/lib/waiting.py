"""Helpers that poll a condition until it holds or a timeout expires."""

import asyncio
import inspect
import time

from .testenv import WAIT_S

POLL_INTERVAL_S = 0.02


def until(condition, what, timeout=WAIT_S):
    """Polls condition() and returns its first true value. `what` describes it on timeout."""
    deadline = time.monotonic() + timeout
    while True:
        value = condition()
        if value:
            return value
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out after {timeout} s waiting for: {what}")
        time.sleep(POLL_INTERVAL_S)


async def until_async(condition, what, timeout=WAIT_S):
    """Like until(), for coroutines. condition() may return an awaitable."""
    deadline = time.monotonic() + timeout
    while True:
        value = condition()
        if inspect.isawaitable(value):
            value = await value
        if value:
            return value
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out after {timeout} s waiting for: {what}")
        await asyncio.sleep(POLL_INTERVAL_S)
