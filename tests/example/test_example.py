"""Towpath reports the freshness that the example pipeline records in its own ledger."""

import json
import signal
import unittest

from applications import EVENTS_PER_S
from ledger import percentile
from pipeline import Comparison, Pipeline, start
from ports import free_port
from waiting import until

# As in the example's plan.
WINDOW_S = 20
BUDGET_MS = 2_000
FROZEN_S = 6
LATE_S = 5
# The aim is 10% or 50 ms. On a busy machine, the few slowest events differ by more between any two observers.
TOLERANCE, TOLERANCE_MS = 0.25, 300


class Example(unittest.TestCase):
    pipeline: Pipeline

    def test_towpath_agrees_with_the_ledger(self) -> None:
        with start(free_port=free_port) as self.pipeline:
            ledger = self.pipeline.applications.ledger
            with self.subTest("doctor"):
                self.check_doctor()

            with self.subTest("normal"):
                self.await_events_of(WINDOW_S)
                self.expect("normal", "pass", within_s=WINDOW_S)

            with self.subTest("frozen"):
                self.pipeline.source.send_signal(signal.SIGSTOP)
                until("events wait for the broker", lambda: len(ledger.waiting) >= FROZEN_S * EVENTS_PER_S)
                self.pipeline.source.send_signal(signal.SIGCONT)
                self.await_events_of(FROZEN_S + 4)
                # The window must still contain the outage.
                self.expect("frozen broker", "fail", within_s=5)

            with self.subTest("late"):
                self.pipeline.applications.late_s = LATE_S
                self.await_events_of(WINDOW_S)
                self.expect("late builder", "fail", within_s=5)

    def check_doctor(self) -> None:
        output = self.pipeline.run("doctor", "--config", "service.yaml", "plan.yaml", "--json").stdout
        results = {check["check"]: check["result"] for check in json.loads(output)["checks"]}
        tried = [results.get(check) for check in ["event time", "probe online-store", "probe ranker"]]
        self.assertEqual(tried, ["pass"] * 3, output)
        self.assertNotIn("user-", output)

    def await_events_of(self, seconds: int) -> None:
        """Waits until the ranker can serve as many more events as occur in this time."""
        served = self.pipeline.applications.ledger.served_ms
        count = len(served) + seconds * EVENTS_PER_S
        until(f"{count} events are served", lambda: len(served) >= count)

    def expect(self, situation: str, verdict: str, within_s: int) -> None:
        seen: list[Comparison] = []

        def has_verdict() -> bool:
            seen.append(self.pipeline.compare())
            return seen[-1].verdict == verdict

        until(f"the verdict is {verdict}", has_verdict, within_s, explain=lambda: f"\n{seen[-1]}")
        comparison = seen[-1]
        print(f"{situation:<14} {comparison}", flush=True)
        ages_ms, p99_ms = comparison.ledger_ages_ms, comparison.p99_ms
        assert p99_ms is not None, comparison
        self.assertLessEqual(p99_ms, ages_ms[-1] * (1 + TOLERANCE) + TOLERANCE_MS, comparison)
        if comparison.is_lower_bound and verdict == "fail":
            self.assertGreater(p99_ms, BUDGET_MS, comparison)
        else:
            self.assertGreaterEqual(p99_ms, percentile(ages_ms, 90) * (1 - TOLERANCE), comparison)
