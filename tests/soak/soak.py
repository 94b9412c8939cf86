"""Keeps a secured estate linked under load, with moves, redeploys and restarts.

The run fails if a command fails, a record is missing or redelivered, or a resource does not level off. It tests
`towpath` in TOWPATH_BIN_DIR, or else in target/debug. docs/benchmarks.md#an-hour-under-load has the results.

Each family has a held group and a rolling group, and repeats the cutover and rollback of its groups and producers.
A restart hides a leak, so after the first part of the run only the source restarts.
"""

import argparse
import itertools
import json
import resource
import shutil
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from signal import SIGKILL, SIGTERM, signal

import growth
from confluent_kafka.admin import AdminClient
from daemons import Deployment
from families import Family, Instance

MOVE_INTERVAL_S = 5
SAMPLE_INTERVAL_S = 15
# By share of the run. A restart hides a leak, so the measured processes restart only in the first quarter.
RESTARTS = (
    (0.05, "service", SIGKILL),
    (0.10, "target", SIGKILL),
    (0.15, "service", SIGTERM),
    (0.20, "target", SIGTERM),
    (0.25, "source", SIGKILL),
    (0.50, "source", SIGTERM),
    (0.75, "source", SIGKILL),
)


class Soak:
    def __init__(self, folder: Path, minutes: float, output: Path) -> None:
        self.deployment, self.minutes, self.output = Deployment(folder), minutes, output
        self.families: list[Family] = []
        self.samples: list[growth.Sample] = []
        self.restart_minutes: list[float] = []
        self.failures: list[str] = []
        self.redelivered: Counter[str] = Counter()
        self.began = time.monotonic()

    def minute(self) -> float:
        return (time.monotonic() - self.began) / 60

    def log(self, text: str) -> None:
        print(f"{self.minute():5.1f} min  {text}", file=sys.stderr, flush=True)

    def fail(self, text: str) -> None:
        self.failures.append(text.splitlines()[0])
        self.log(f"FAILED: {text}")

    @contextmanager
    def continuing(self) -> Iterator[None]:
        """A failure fails the run at its end, so that the rest of the hour is still measured."""
        try:
            yield
        except AssertionError as failure:
            self.fail(str(failure))

    def set_up(self, count: int) -> None:
        self.deployment.start()
        admin = AdminClient(self.deployment.client("source", "admin"))
        for number in range(count):
            self.families.append(Family(self.deployment, admin, f"family{number:02}"))
        plans = [family.plan_file for family in self.families]
        admins = ["--source-admin", "admin.properties", "--target-admin", "admin.properties"]
        self.deployment.towpath("plan", "permissions", *plans, "--apply", "--config", "service.yaml", *admins)
        for family in self.families:
            family.link()
        self.log(f"{count} families are linked in {self.deployment.folder}")

    def turns(self) -> Iterator[Family]:
        """The families start in different rounds, so that each stage of the cycle always has as many of them."""
        for round_number in itertools.count():
            yield from (it for index, it in enumerate(self.families) if index % len(Family.MOVES) <= round_number)

    def sample(self, stopping: threading.Event) -> None:
        with open(self.output / "samples.jsonl", "w") as file:
            while not stopping.is_set():
                self.samples.append(growth.take_sample(self.deployment, self.minute()))
                print(json.dumps(self.samples[-1]), file=file, flush=True)
                stopping.wait(SAMPLE_INTERVAL_S)

    def check_redeliveries(self) -> None:
        """Runs after each move, so that the log shows which move or restart came before a redelivery."""
        for group in (group for family in self.families for group in family.groups):
            if count := group.redelivered - self.redelivered[group.name]:
                self.redelivered[group.name] += count
                self.fail(f"{group.name} received {count} records again")

    def operate(self) -> None:
        self.began = time.monotonic()
        sampler, restarts, turns = Instance(self.sample), list(RESTARTS), self.turns()
        while self.minute() < self.minutes:
            next_move = time.monotonic() + MOVE_INTERVAL_S
            for daemon in self.deployment.daemons.values():
                daemon.check_running()
            if restarts and self.minute() >= restarts[0][0] * self.minutes:
                _, name, how = restarts.pop(0)
                self.restart_minutes.append(self.minute())
                took_s = self.deployment.restart(name, how)
                moves = sum(family.moves for family in self.families)
                self.log(f"{moves} moves; the {name} started in {took_s:.1f} s after {how.name}")
            with self.continuing():
                next(turns).advance()
            time.sleep(max(0, next_move - time.monotonic()))
            self.check_redeliveries()
        sampler.stop()

    def verify(self) -> None:
        took_s = self.deployment.restart("service", SIGTERM)
        self.log(f"the service started in {took_s:.1f} s with the history of the whole run")
        for family in self.families:
            family.writer.instance.stopping.set()
        for family in self.families:
            with self.continuing():
                family.check_delivered()
                bundle, key = f"{family.name}.bundle", "service-data/signing-key.pub.pem"
                self.deployment.towpath("diff", family.name)
                self.deployment.towpath("evidence", "export", family.name, "--output", bundle)
                self.deployment.towpath("evidence", "verify", bundle, "--trust", key)
        self.check_redeliveries()

    def close(self) -> None:
        instances = [instance for family in self.families for instance in family.instances()]
        for instance in instances:
            instance.stopping.set()
        with self.continuing():
            for instance in instances:
                instance.stop()
        self.deployment.close()

    def report(self) -> None:
        series = growth.all_series(self.samples, self.minutes, len(self.families))
        growth.plot(series, self.restart_minutes, self.output / "soak.svg")
        self.failures += [f"{it.subject}: {it.unit} did not level off" for it in series if it.verdict() == "grows"]
        moves = sum(family.moves for family in self.families)
        records = sum(family.writer.acknowledged for family in self.families)
        print(f"{'FAILED' if self.failures else 'Passed'}: {moves} moves and {len(self.restart_minutes)} restarts")
        print(f"{records:,} records were acknowledged, and {self.redelivered.total():,} deliveries were repeated.")
        print(*self.failures, "", growth.table(series), "", f"The plots are in {self.output}/soak.svg.", sep="\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    evaluated = f"growth is evaluated from {growth.EVALUATED_MINUTES_MIN} on"
    parser.add_argument("--minutes", type=float, default=60, help=f"default: 60; {evaluated}")
    parser.add_argument("--families", type=int, default=20, help="default: 20")
    parser.add_argument("--output", type=Path, default=Path("target/soak"), help="default: target/soak")
    parser.add_argument("--keep", action="store_true", help="keep the logs and data also if the run passes")
    options = parser.parse_args()
    if options.families < 1 or options.minutes <= 0:
        parser.error("--families and --minutes must be positive")
    options.output.mkdir(parents=True, exist_ok=True)
    # A hundred clients need more than the usual 1,024 files.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    signal(SIGTERM, lambda *_: sys.exit("terminated"))
    folder = Path(tempfile.mkdtemp(prefix="towpath-soak-"))
    soak = Soak(folder, options.minutes, options.output)
    threading.excepthook = lambda raised: soak.fail(f"a client or the sampler raised {raised.exc_value!r}")
    try:
        with soak.continuing():
            soak.set_up(options.families)
            soak.operate()
            soak.verify()
    finally:
        soak.close()
    soak.report()
    if soak.failures or options.keep:
        print(f"The logs and data are in {folder}.")
    else:
        shutil.rmtree(folder)
    sys.exit(bool(soak.failures))


if __name__ == "__main__":
    main()
