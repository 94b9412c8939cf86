"""Suites, their tests, and the results of running them."""

import contextlib
import os
import re
import signal
import subprocess
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from brokers import Cluster

Outcome = Literal["passed", "failed", "timed out", "skipped", "not run"]

# How the suites word a missed deadline. A setting such as `timeout_ms=100` in a message does not match.
MISSED_DEADLINE = re.compile(
    r"timed.out|\btimeout\b(?![.=])|timeout(error|exception)|deadline"
    r"|in given time|expected duration|in profile|average latency",
    re.IGNORECASE,
)


@dataclass
class Result:
    outcome: Outcome
    reason: str = ""
    seconds: float = 0
    # Why the first attempt timed out, if this is the result of the second.
    first_attempt: str = ""

    @staticmethod
    def failure(reason: str) -> "Result":
        return Result("timed out" if MISSED_DEADLINE.search(reason) else "failed", " ".join(reason.split())[:300])


@dataclass(frozen=True)
class Attempt:
    """One execution of a test, with an empty folder and a log file."""

    cluster: Cluster
    folder: Path
    log: Path

    def run(self, command: Sequence[str | Path], environment: Mapping[str, str], limit_s: int) -> tuple[int, str]:
        """Returns the exit code and the output. Raises `subprocess.TimeoutExpired` after `limit_s`."""
        # Only these variables are inherited, because the suites read many: CI, TESTS, KGO_TEST_TLS, and others.
        inherited = {name: os.environ[name] for name in ("PATH", "HOME", "JAVA_HOME") if name in os.environ}
        with self.log.open("w") as output:
            process = subprocess.Popen(
                command,
                cwd=self.folder,
                env=inherited | dict(environment),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
            try:
                code = process.wait(limit_s)
            finally:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        return code, self.log.read_text(errors="replace")


@dataclass(frozen=True)
class Test:
    name: str
    run: Callable[[Attempt], Result]
    auto_create_topics: bool = True
    # Tests with the same lane run one after the other.
    lane: str = ""


@dataclass(frozen=True)
class Suite:
    name: str
    title: str
    # Fetches and builds the suite if it is not in the cache.
    tests: Callable[[], list[Test]]
    # How many tests run at a time. Most tests wait more than they compute.
    jobs: int
