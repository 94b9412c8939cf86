"""Runs tests against one broker. `main.py` starts this program in a network namespace that has only loopback."""

import dataclasses
import json
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import brokers
from cache import Problem
from model import Attempt, Result, Suite, Test
from results import Saved, folder_of
from suites import SUITES


class Measurement:
    """One suite on one broker."""

    def __init__(self, broker: str, count: int, suite: Suite, tests: list[Test]) -> None:
        self.broker, self.count, self.suite, self.tests = broker, count, suite, tests
        self.saved = Saved(broker, brokers.build_of(broker), suite, folder_of(count))
        on_kafka = Saved("kafka", brokers.build_of("kafka"), suite, folder_of(count))
        self.expected_seconds = {test.name: on_kafka.of(test.name).seconds for test in tests}

    def run(self) -> None:
        # An interrupted run must not leave earlier results in the place of those that it did not reach.
        for test in self.tests:
            self.saved.record(test.name, Result("not run"))
        for auto_create_topics, log in ((True, "broker"), (False, "broker-without-auto-create")):
            tests = [test for test in self.tests if test.auto_create_topics == auto_create_topics]
            if tests:
                with brokers.started(self.broker, self.count, auto_create_topics, self.saved.log_of(log)) as cluster:
                    self.run_concurrently(tests, cluster)
            # The load of the other tests can cause a timeout. No other failure is repeated.
            timed_out = [test for test in tests if self.saved.of(test.name).outcome == "timed out"]
            if timed_out and len(tests) > 1:
                # The topics of a first attempt would match the regular expressions of the second.
                with brokers.started(
                    self.broker, self.count, auto_create_topics, self.saved.log_of(f"{log}.second")
                ) as cluster:
                    for test in timed_out:
                        self.repeat(test, cluster)

    def run_concurrently(self, tests: list[Test], cluster: brokers.Cluster) -> None:
        lanes: dict[str, list[Test]] = {}
        for test in tests:
            lanes.setdefault(test.lane or test.name, []).append(test)
        longest_first = sorted(lanes.values(), key=lambda lane: -sum(self.expected_seconds[t.name] for t in lane))

        def run_lane(lane: list[Test]) -> None:
            for test in lane:
                self.record(test, self.attempt(test, cluster))

        with ThreadPoolExecutor(self.suite.jobs) as pool:
            list(pool.map(run_lane, longest_first))

    def repeat(self, test: Test, cluster: brokers.Cluster) -> None:
        first = self.saved.of(test.name)
        self.saved.log_of(test.name).replace(self.saved.log_of(f"{test.name}.first"))
        self.record(test, dataclasses.replace(self.attempt(test, cluster), first_attempt=first.reason))

    def attempt(self, test: Test, cluster: brokers.Cluster) -> Result:
        start = time.monotonic()
        with tempfile.TemporaryDirectory(prefix="towpath-interop-") as folder:
            try:
                result = test.run(Attempt(cluster, Path(folder), self.saved.log_of(test.name)))
            except subprocess.TimeoutExpired as expired:
                result = Result("timed out", f"killed after {expired.timeout:.0f} s")
        return dataclasses.replace(result, seconds=round(time.monotonic() - start, 1))

    def record(self, test: Test, result: Result) -> None:
        self.saved.record(test.name, result)
        done = sum(self.saved.of(other.name).outcome != "not run" for other in self.tests)
        progress = f"{self.broker} {self.suite.name} {done}/{len(self.tests)}"
        sys.stderr.write(f"{progress}: {test.name} {result.outcome} ({result.seconds:.0f} s) {result.reason}\n")


def main(broker: str, count: int, selection: dict[str, list[str]]) -> None:
    for suite in SUITES:
        if names := selection.get(suite.name):
            Measurement(broker, count, suite, [test for test in suite.tests() if test.name in names]).run()


if __name__ == "__main__":
    try:
        main(sys.argv[1], int(sys.argv[2]), json.loads(sys.argv[3]))
    except Problem as problem:
        sys.exit(str(problem))
