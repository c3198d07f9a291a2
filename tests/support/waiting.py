"""Helpers that poll a condition until it holds or a timeout expires."""

import asyncio
import functools
import inspect
import time

from support.testenv import WAIT_S

POLL_INTERVAL_S = 0.02


def until(condition, what, timeout=WAIT_S, interval=POLL_INTERVAL_S):
    """Polls condition() and returns its first true value. `what` describes it on timeout."""
    deadline = time.monotonic() + timeout
    while True:
        value = condition()
        if value:
            return value
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out after {timeout} s waiting for: {what}")
        time.sleep(interval)


def retry_if_file_vanishes(scan):
    """Decorates a function that lists files and then reads them, while another process renames
    or deletes them. The whole scan is repeated, because the data may have moved to a new file."""
    @functools.wraps(scan)
    def retrying(*args):
        def attempt():
            try:
                return [scan(*args)]
            except FileNotFoundError:
                return None
        return until(attempt, f"an uninterrupted run of {scan.__name__}()")[0]
    return retrying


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


def run(coroutine, timeout=4 * WAIT_S):
    return asyncio.run(asyncio.wait_for(coroutine, timeout))


async def in_thread(function, *args):
    return await asyncio.get_running_loop().run_in_executor(None, function,
                                                            *args)
