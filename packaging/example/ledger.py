"""The pipeline's own record of how old each event was when the ranker could serve it. Towpath never reads it."""

import math
import threading
import time


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def percentile(ages_ms: list[int], percent: int) -> int:
    """`ages_ms` is sorted, and not empty."""
    return ages_ms[math.ceil(len(ages_ms) * percent / 100) - 1]


class Ledger:
    """An event is identified by its time, because the producer gives no two events the same."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.waiting: set[int] = set()
        self.served_ms: dict[int, int] = {}

    def add_event(self, event_ms: int) -> None:
        with self.lock:
            self.waiting.add(event_ms)

    def mark_served(self, event_ms: int) -> None:
        with self.lock:
            self.waiting.discard(event_ms)
            self.served_ms.setdefault(event_ms, now_ms())

    def ages_ms(self, since_ms: int, until_ms: int) -> list[int]:
        """The sorted ages of the events that were served in this period, or were still waiting at its end."""
        with self.lock:
            served = self.served_ms | dict.fromkeys(self.waiting, until_ms)
        return sorted(
            min(served_ms, until_ms) - event_ms
            for event_ms, served_ms in served.items()
            if served_ms >= since_ms and event_ms <= until_ms
        )
