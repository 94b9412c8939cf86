"""Waits for conditions. Every wait has a deadline, and names its condition when it fails."""

import time
from collections.abc import Callable

PAUSE_MIN_S, PAUSE_MAX_S = 0.05, 0.5


class TimedOut(AssertionError):
    pass


def until(what: str, check: Callable[[], object], within_s: float = 120, explain: Callable[[], str] = str) -> None:
    """Polls until `check` is true. An OSError, as from a server that does not listen yet, counts as false.

    After a timeout, `explain` adds details to the message, such as logs.
    """
    began = time.monotonic()
    while True:
        cause = ""
        try:
            if check():
                return
        except OSError as error:
            cause = f" ({error})"
        waited_s = time.monotonic() - began
        if waited_s > within_s:
            raise TimedOut(f"not within {within_s} s: {what}{cause}{explain()}")
        time.sleep(min(max(waited_s / 20, PAUSE_MIN_S), PAUSE_MAX_S))
