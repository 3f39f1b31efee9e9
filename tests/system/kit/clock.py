"""Waiting, for a condition or for the end of a fault."""

import time
from collections.abc import Callable

# The limit for something that must happen. Only a failing case waits this long.
LIMIT_SECONDS = 90


def wait(seconds: float) -> None:
    time.sleep(seconds)


def within(seconds: float, condition: Callable):
    """Polls `condition` until it is true or the time is over, and returns its last value."""
    deadline = time.monotonic() + seconds
    while not (value := condition()) and time.monotonic() < deadline:
        wait(0.2)
    return value


def until(what: str, condition: Callable):
    """Returns the first true value of `condition`, or fails."""
    value = within(LIMIT_SECONDS, condition)
    assert value, f"not within {LIMIT_SECONDS} s: {what}"
    return value
