"""Saved results: `results/[cluster/]BROKER/SUITE/results.json`, beside the logs of the tests and of the broker."""

import dataclasses
import json
import re
import threading
from pathlib import Path

from model import Result, Suite

FOLDER = Path(__file__).resolve().parent / "results"


def folder_of(broker_count: int) -> Path:
    return FOLDER if broker_count == 1 else FOLDER / "cluster"


class Saved:
    """The latest result of each test of one suite on one build of a broker."""

    def __init__(self, broker: str, build: str, suite: Suite, root: Path) -> None:
        self.folder = root / broker / suite.name
        self._file = self.folder / "results.json"
        self._versions = {"broker": build, "suite": suite.title}
        self._lock = threading.Lock()
        self._results: dict[str, Result] = {}
        if self._file.exists():
            saved = json.loads(self._file.read_text())
            if saved["versions"] == self._versions:
                self._results = {name: Result(**fields) for name, fields in saved["results"].items()}

    def of(self, test: str) -> Result:
        return self._results.get(test, Result("not run"))

    def log_of(self, test: str) -> Path:
        return self.folder / (re.sub(r"[^\w.-]", "_", test) + ".log")

    def record(self, test: str, result: Result) -> None:
        with self._lock:
            self._results[test] = result
            results = {name: dataclasses.asdict(result) for name, result in sorted(self._results.items())}
            self.folder.mkdir(parents=True, exist_ok=True)
            unfinished = self._file.with_suffix(".unfinished")
            unfinished.write_text(json.dumps({"versions": self._versions, "results": results}, indent=1))
            unfinished.replace(self._file)
