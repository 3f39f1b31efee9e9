"""Waiting for a condition."""

import time
from collections.abc import Callable

# The limit for something that must happen. Only a failing case waits this long.
LIMIT_SECONDS = 90


def within(seconds: float, condition: Callable):
    """Polls `condition` until it is true or the time is over, and returns its last value."""
    deadline = time.monotonic() + seconds
    while not (value := condition()) and time.monotonic() < deadline:
        time.sleep(0.05)
    return value


def until(what: str, condition: Callable, seconds: float = LIMIT_SECONDS):
    """Returns the first true value of `condition`, or fails."""
    value = within(seconds, condition)
    assert value, f"not within {seconds} s: {what}"
    return value
