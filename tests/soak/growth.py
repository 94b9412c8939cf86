"""Samples what the target and the linking service use, decides whether it levels off, and plots it."""

import os
import statistics
from contextlib import suppress
from dataclasses import dataclass
from http.client import HTTPException
from pathlib import Path

import matplotlib
import psutil
from daemons import Deployment
from matplotlib.figure import Figure

# Values by `SUBJECT UNIT`, and the key `minute`.
Sample = dict[str, float]

PROCESSES = ("service", "target")
# A file counts for the first folder that contains it.
FOLDERS = {
    "journal": "service-store/linker/journal",
    "evidence": "service-store/evidence",
    "offset maps": "service-store/linker/maps",
    "rest of the service's store": "service-store",
    "service's data folder": "service-data",
    "target's metadata log": "target-store/metadata",
    "rest of the target's store": "target-store",
}
# The evidence is the permanent record of a migration.
GROWS_BY_DESIGN = ("evidence",)
# Merging and retention add and delete segments of a quarter of this store's size. The median depends on their phase,
# so the peaks are compared.
COMPARED_BY_PEAK = ("rest of the target's store", "MB")
# One hour is too short for the trimming of these logs to reach its steady state, so their objects are compared with
# the most that trimming leaves: the intervals between checkpoints, and the entries of the grace period.
METADATA_OBJECTS_MAX = 2 * 4_000  # Each entry has a spare.
MAP_OBJECTS_PER_FAMILY_MAX = 1_500
# A series has levelled off if its median in the last third of the run exceeds that in the middle third by at most this
# share plus its unit's noise. A series that grows steadily from zero exceeds it by two thirds.
GROWTH_MAX = 0.15
NOISE = {"resident MB": 5, "open files": 10, "threads": 5, "metric series": 20, "objects": 100, "MB": 1}
# In a shorter run, retention and the caches have not reached their steady state after the first third.
EVALUATED_MINUTES_MIN = 45


def take_sample(deployment: Deployment, minute: float) -> Sample:
    sample = {"minute": minute}
    for name in PROCESSES:
        daemon = deployment.daemons[name]
        # A process that is restarting leaves a gap in its series.
        with suppress(psutil.Error, OSError, HTTPException):
            metrics = daemon.get("/metrics", deployment.token()).splitlines()
            process = psutil.Process(daemon.process.pid)
            sample[f"{name} metric series"] = sum(not line.startswith("#") for line in metrics)
            sample[f"{name} resident MB"] = process.memory_info().rss / 1e6
            sample[f"{name} open files"] = process.num_fds()
            sample[f"{name} threads"] = process.num_threads()
    counted: set[str] = set()
    for name, folder in FOLDERS.items():
        sizes = []
        for parent, children, files in os.walk(deployment.folder / folder):
            children[:] = [child for child in children if f"{parent}/{child}" not in counted]
            for file in files:
                with suppress(FileNotFoundError):
                    sizes.append(os.path.getsize(f"{parent}/{file}"))
        counted.add(str(deployment.folder / folder))
        sample[f"{name} objects"], sample[f"{name} MB"] = len(sizes), sum(sizes) / 1e6
    return sample


@dataclass
class Series:
    subject: str
    unit: str
    points: dict[float, float]
    minutes: float
    limit: int | None

    def level(self, third: int) -> float:
        values = [value for minute, value in self.points.items() if int(3 * minute / self.minutes) == third]
        if values and (self.subject, self.unit) == COMPARED_BY_PEAK:
            return max(values)
        return statistics.median(values) if values else float("nan")

    def verdict(self) -> str:
        if self.minutes < EVALUATED_MINUTES_MIN:
            return "not evaluated"
        if self.subject in GROWS_BY_DESIGN:
            return "grows by design"
        if self.limit:
            return f"below its limit of {self.limit:,}" if max(self.points.values()) <= self.limit else "grows"
        return "level" if self.level(2) <= self.level(1) * (1 + GROWTH_MAX) + NOISE[self.unit] else "grows"

    def row(self) -> str:
        middle, last = self.level(1), self.level(2)
        per_hour = (last - middle) * 3 * 60 / self.minutes
        digits = 1 if self.unit == "MB" else 0
        figures = f"{middle:,.{digits}f} | {last:,.{digits}f} | {per_hour:+,.{digits}f}"
        return f"| {self.subject} | {self.unit} | {figures} | {self.verdict()} |"


def all_series(samples: list[Sample], minutes: float, families: int) -> list[Series]:
    limits = {"target's metadata log": METADATA_OBJECTS_MAX, "offset maps": MAP_OBJECTS_PER_FAMILY_MAX * families}
    names = [(name, unit) for name in PROCESSES for unit in ("resident MB", "open files", "threads", "metric series")]
    names += [(name, unit) for name in FOLDERS for unit in (["objects"] if name in limits else ["objects", "MB"])]

    def points(key: str) -> dict[float, float]:
        return {sample["minute"]: sample[key] for sample in samples if key in sample}

    return [Series(subject, unit, points(f"{subject} {unit}"), minutes, limits.get(subject)) for subject, unit in names]


def table(series: list[Series]) -> str:
    head = ["| Of | Unit | Middle third | Last third | Change per hour | Verdict |", "| --- " * 6 + "|"]
    return "\n".join(head + [it.row() for it in series])


def plot(series: list[Series], restart_minutes: list[float], path: Path) -> None:
    matplotlib.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "soak", "font.size": 8})
    figure = Figure(figsize=(10, 9), layout="constrained")
    for axes, it in zip(figure.subplots(len(series) // 4, 4, sharex=True).flat, series, strict=True):
        axes.vlines(restart_minutes, 0, 1, transform=axes.get_xaxis_transform(), color="0.85", linewidth=0.8)
        axes.plot(list(it.points), list(it.points.values()), linewidth=1.2)
        axes.set_title(f"{it.subject}: {it.unit}", loc="left", fontsize=9)
        axes.set_ylim(0, 1.1 * max(it.points.values(), default=0) or 1)
        axes.spines[["top", "right"]].set_visible(False)
    figure.supxlabel("Minutes. Grey lines are restarts.")
    figure.savefig(path, metadata={"Date": None, "Creator": None})
