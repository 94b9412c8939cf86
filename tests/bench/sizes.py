"""What the linking service needs as an estate grows: tests/bench/run-sizes [--full] [--only NAME,...].

Between two of Towpath's own brokers it links families of one topic, lets them catch up, and measures the service:
open files, connections to both brokers, memory, processor time and requests to both brokers at rest, and how long a
status, a diff of one family from the beginning, a cutover of all its groups and their rollback take. Daemons start
with the usual soft limit of 1,024 open files.

The sizes `estate-N` have N families, each with 25 partitions and one group. They use the plans that `discover` writes,
and run the whole migration: one consumer of each group starts on the target, `migrate` moves the groups and then the
producers, and `complete --all` follows. A second table has the times of these commands, with the CPU time of the
service, and with that of the command and both brokers.

Each phase reports its time, its CPU time and any failure on stderr. A failure does not stop the later phases.
A size that exceeds --minutes-max ends the run.

TOWPATH_BINARIES names what is measured, `LABEL=PATH` separated by commas, one row for each in every size; without it
the debug build. Results go to stdout as a table in Markdown, and to tests/bench/results/sizes.json.
"""

import argparse
import glob
import json
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any

from confluent_kafka import ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from daemon import Daemon
from members import Member, running
from ports import free_port
from waiting import TimedOut, until

Json = dict[str, Any]

# Linux's default limit for a process.
USUAL_OPEN_FILES = 1024
# A step that takes longer is reported as such.
STEP_MAX_S = 180
# The same for a command that covers all families.
ESTATE_STEP_MAX_S = 3600
CAUGHT_UP_MAX_S = 120
REST_S = 5
# With more groups, the service stretches its polls: after QUIET_AFTER_S, and to at most ESTATE_REST_S.
UNSTRETCHED_GROUPS_MAX = 25
QUIET_AFTER_S = 45
ESTATE_REST_S = 60
TOPICS_PER_REQUEST = 100
TOPICS_PER_PRODUCER = 100
TICKS_PER_S = os.sysconf("SC_CLK_TCK")
VERBS = ("cutover", "rollback")
ESTATE_COMMANDS = ("discover", "migrate", "status", "complete", "evidence report")
ESTATE_PHASES = ("discover", "migrate", "status", "move groups", "move producers", "complete", "evidence report")
# Longer than any quiet period, so that an estate's producers can move at once.
ESTATE_RECORD_AGE_S = 26 * 3600
RESULTS = "tests/bench/results/sizes.json"


@dataclass(frozen=True)
class Size:
    """Groups and partitions are those of each family."""

    name: str
    families: int
    groups: int
    partitions: int
    # Takes minutes.
    large: bool = False
    # Linked by `discover` and `migrate`, instead of one `link` for each family.
    discovered: bool = False


SIZES = [
    Size("groups-10", 1, 10, 20),
    Size("groups-100", 1, 100, 20),
    Size("groups-250", 1, 250, 20, large=True),
    Size("groups-1000", 1, 1000, 20, large=True),
    Size("partitions-1000", 1, 1, 1000),
    Size("partitions-10000", 1, 1, 10000, large=True),
    Size("families-7", 7, 1, 20),
    Size("families-30", 30, 1, 20),
    Size("families-70", 70, 1, 20, large=True),
    Size("estate-20", 20, 1, 25, discovered=True),
    Size("estate-200", 200, 1, 25, large=True, discovered=True),
    Size("estate-1000", 1000, 1, 25, large=True, discovered=True),
    Size("estate-2000", 2000, 1, 25, large=True, discovered=True),
]


def get(port: int, path: str, timeout_s: float = 60) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=timeout_s) as answer:
        return answer.read().decode()


def report(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def metric(port: int, name: str) -> float:
    values = re.findall(rf"^{name}(?:{{.*}})? (\S+)$", get(port, "/metrics"), re.M)
    return sum(map(float, values))


@dataclass(frozen=True)
class Usage:
    """The resources of a process."""

    pid: int

    def open_files(self) -> int:
        return len(os.listdir(f"/proc/{self.pid}/fd"))

    def connections_to(self, ports: Collection[int]) -> int:
        """Established connections of this process to these ports of this machine."""
        own = set()
        folder = f"/proc/{self.pid}/fd"
        for name in os.listdir(folder):
            try:
                own.add(os.readlink(f"{folder}/{name}"))
            except FileNotFoundError:
                pass
        with open("/proc/net/tcp") as table:
            rows = [line.split() for line in list(table)[1:]]
        established = [row for row in rows if row[3] == "01" and int(row[2].split(":")[1], 16) in ports]
        return sum(f"socket:[{row[9]}]" in own for row in established)

    def resident_mb(self) -> float:
        with open(f"/proc/{self.pid}/status") as status:
            return int(re.findall(r"VmRSS:\s+(\d+)", status.read())[0]) / 1000

    def cpu_s(self) -> float:
        with open(f"/proc/{self.pid}/stat") as stat:
            fields = stat.read().rsplit(") ", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / TICKS_PER_S


class Estate:
    """A source, a target, and the service between them."""

    def __init__(self, binary: str, folder: str, settings: Json | None = None, forwards: bool = False) -> None:
        self.binary, self.folder = os.path.abspath(binary), folder
        self.ports = {"source": free_port(), "target": free_port()}
        self.daemons = []
        program = ["prlimit", f"--nofile={USUAL_OPEN_FILES}:", os.path.abspath(binary)]
        for side, port in self.ports.items():
            config: Json = {"listen": f"127.0.0.1:{port}", "data": f"{folder}/{side}"}
            if side == "source":
                # Each cutover would wait for it.
                config.update(producer_ids_from_zero=True, groups={"initial_rebalance_delay_ms": 0})
            elif forwards:
                config.update(sources={"source": {"bootstrap": f"127.0.0.1:{self.ports['source']}"}})
            self.daemons.append(Daemon(folder, side, "broker", config, program))
        clusters = {side: {"bootstrap": f"127.0.0.1:{port}"} for side, port in self.ports.items()}
        config = {"clusters": clusters, "store": f"file://{folder}/target/store", "data": f"{folder}/service"}
        self.service = Daemon(folder, "service", "serve", {**config, **(settings or {})}, program)
        self.usage = Usage(self.service.process.pid)
        self.daemons.append(self.service)

    def close(self) -> None:
        for daemon in reversed(self.daemons):
            try:
                daemon.stop()
            except subprocess.TimeoutExpired:
                report(f"{daemon.name} did not stop in time, and was killed")

    def requests(self) -> float:
        """Requests that both brokers have taken so far."""
        return sum(metric(broker.port, "towpath_broker_requests_total") for broker in self.daemons[:2])

    def target_connections(self) -> float:
        """Connections that the target has accepted so far; NaN if it does not respond."""
        try:
            return metric(self.daemons[1].port, "towpath_broker_connections_total")
        except OSError:
            return float("nan")

    def fill(self, size: Size) -> None:
        """A topic for each family with a record or more in every partition, and a position there for every group."""
        here = {"bootstrap.servers": f"127.0.0.1:{self.ports['source']}"}
        admin = AdminClient(here)
        topics = [NewTopic(f"topic-{n}", size.partitions, 1) for n in range(size.families)]
        for first in range(0, len(topics), TOPICS_PER_REQUEST):
            for created in admin.create_topics(topics[first : first + TOPICS_PER_REQUEST], request_timeout=60).values():
                created.result()
        records = max(1000, size.partitions)
        age_s = ESTATE_RECORD_AGE_S if size.discovered else 0
        timestamp = int(1000 * (time.time() - age_s))
        # librdkafka visits every partition that it has written to, so a single producer would take minutes.
        for first in range(0, len(topics), TOPICS_PER_PRODUCER):
            producer = Producer({**here, "linger.ms": 50, "queue.buffering.max.messages": 1_000_000})
            for topic in topics[first : first + TOPICS_PER_PRODUCER]:
                for n in range(records):
                    producer.produce(topic.topic, b"x" * 100, partition=n % size.partitions, timestamp=timestamp)
            assert producer.flush(120) == 0
        committed = []
        # An estate's consumers never commit, and the move of a group with lag would wait for a commit.
        offset = records // size.partitions if size.discovered else 1
        for n, topic in enumerate(topics):
            offsets = [TopicPartition(topic.topic, partition, offset) for partition in range(size.partitions)]
            groups = [ConsumerGroupTopicPartitions(group, offsets) for group in group_names(size, n)]
            committed += [admin.alter_consumer_group_offsets([group], request_timeout=STEP_MAX_S) for group in groups]
        for answers in committed:
            for answer in answers.values():
                rejected = [at for at in answer.result().topic_partitions if at.error]
                if rejected:
                    raise RuntimeError(f"the source rejected {len(rejected)} offsets of a group: {rejected[0]}")

    def towpath(self, *words: str, limit_s: int = STEP_MAX_S) -> tuple[int | None, str, float]:
        """Exit code, what it said, seconds; `None` for the exit code when it took too long."""
        began = time.monotonic()
        environment = {**os.environ, "TOWPATH_SERVICE": f"http://127.0.0.1:{self.service.port}"}
        try:
            done = subprocess.run(
                [self.binary, *words], capture_output=True, text=True, timeout=limit_s, env=environment, cwd=self.folder
            )
        except subprocess.TimeoutExpired as expired:
            return None, (expired.stderr or b"").decode(errors="replace"), limit_s
        return done.returncode, done.stdout + done.stderr, time.monotonic() - began

    def link(self, size: Size) -> tuple[int, str]:
        """How many families are linked, and what kept the next one out."""
        for n in range(size.families):
            groups = "".join(
                f"  - {{ name: {group}, fence: evict, pause_max: 30s }}\n" for group in group_names(size, n)
            )
            path = f"{self.folder}/plan-{n}.yaml"
            with open(path, "w") as plan:
                plan.write(
                    f"family: family-{n}\nsource: source\ntarget: target\ntopics: [topic-{n}]\n"
                    f"gates: {{ way_back_min: 1h }}\ngroups:\n{groups}"
                )
            code, said, _ = self.towpath("link", path)
            if code != 0:
                return n, said
        return size.families, ""

    def other_cpu_s(self) -> float:
        """The CPU time of both brokers, and of the commands that have ended."""
        times = os.times()
        brokers = sum(Usage(broker.process.pid).cpu_s() for broker in self.daemons[:2])
        return brokers + times.children_user + times.children_system

    @contextmanager
    def phase(self, row: Json, name: str) -> Iterator[None]:
        """Adds the time and the CPU time to `row`. `row[name]` is 0, or says why the phase has failed."""
        began, service_before, others_before = time.monotonic(), self.usage.cpu_s(), self.other_cpu_s()
        row[name] = 0
        try:
            yield
        except Exception as error:
            row[name] = f"{type(error).__name__}: {error}"
        row[f"{name}_s"] = time.monotonic() - began
        row[f"{name}_cpu_s"] = (self.usage.cpu_s() - service_before, self.other_cpu_s() - others_before)
        report(f"{name}: {with_cpu(row, name)}")
        if row[name]:
            report(row[name])
            self.report_warnings()

    def report_warnings(self) -> None:
        """A broker logs why it closes connections, which its clients cannot know."""
        for daemon in self.daemons:
            for warning in re.findall(r"^.*(?:WARN|ERROR|panicked|cannot start).*$", daemon.log.read_text(), re.M)[-3:]:
                report(f"{daemon.name}: {warning[:500]}")

    def timed(self, row: Json, command: str, *arguments: str, phase: str = "") -> None:
        phase = phase or command
        limit_s = ESTATE_STEP_MAX_S if command in ESTATE_COMMANDS else STEP_MAX_S
        with self.phase(row, phase):
            code, said, _ = self.towpath(*command.split(), *arguments, limit_s=limit_s)
            if code != 0:
                row[phase] = f"{code}: {said if len(said) <= 4000 else said[:3000] + ' ... ' + said[-1000:]}"

    def discover_and_migrate(self) -> Json:
        row: Json = {}
        plans = f"{self.folder}/plans"
        self.timed(row, "discover", "source", "--config", str(self.service.config), "--plans", plans, "--sample", "1s")
        self.timed(row, "migrate", *sorted(glob.glob(f"{plans}/*.yaml")), "--until", "linked")
        return row

    def finish_migration(self, row: Json, size: Size, families: list[str]) -> None:
        members = [
            Member(group, f"topic-{n}", size.partitions) for n in range(size.families) for group in group_names(size, n)
        ]
        with running(members, self.ports["target"]):
            self.timed(row, "migrate", *families, "--until", "consumers", phase="move groups")
            self.timed(row, "migrate", *families, "--until", "producers", phase="move producers")
            self.timed(row, "complete", "--all", "--accept", "no-stop", "--reason", "measured")
            self.timed(row, "evidence report", "--output", f"{self.folder}/evidence")

    def families(self) -> list[str]:
        return [one["family"] for one in json.loads(get(self.service.port, "/v1/families"))["families"]]

    def wait_until_equal(self, linked: int) -> bool:
        """Until the mirrors hold what the source holds, and the diffs have compared it."""
        states: Counter[str] = Counter()

        def are_equal() -> bool:
            status = json.loads(get(self.service.port, "/v1/status"))
            states.clear()
            states.update(family["diff"]["verdict"] for family in status["families"])
            states.update(status["starting"].values())
            return states["pass"] == linked

        try:
            until("the diffs pass", are_equal, CAUGHT_UP_MAX_S)
        except TimedOut as error:
            report(f"{error}: {states.most_common(5)}")
            return False
        return True


def response_ms(service: Daemon, path: str, rounds: int) -> float | None:
    """The median of some; `None` when the service does not answer."""
    took = []
    for _ in range(rounds):
        began = time.monotonic()
        try:
            get(service.port, path)
        except OSError as error:
            report(f"{path}: {error}")
            return None
        took.append(time.monotonic() - began)
    return 1000 * statistics.median(took)


def group_names(size: Size, family: int) -> list[str]:
    return [f"group-{family}-{n}" for n in range(size.groups)]


@contextmanager
def time_limit(size: Size, minutes: int) -> Iterator[None]:
    """No phase catches SystemExit, so the command in progress and the daemons are stopped."""

    def expire(*_: object) -> None:
        raise SystemExit(f"{size.name} has not finished within {minutes} min; raise --minutes-max to wait longer")

    signal.signal(signal.SIGALRM, expire)
    signal.alarm(60 * minutes)
    try:
        yield
    finally:
        signal.alarm(0)


def measure(label: str, binary: str, size: Size, limits: Json) -> Json:
    row: Json = {
        "binary": label,
        "size": size.name,
        "limits": limits,
        "partitions": size.partitions,
        "groups": size.groups * size.families,
    }
    with tempfile.TemporaryDirectory(prefix="towpath-sizes-") as folder:
        estate = Estate(binary, folder, {"limits": limits}, forwards=size.discovered)
        try:
            with estate.phase(row, "fill"):
                estate.fill(size)
            if size.discovered:
                row |= estate.discover_and_migrate()
            else:
                with estate.phase(row, "link"):
                    _, row["refused"] = estate.link(size)
            families = []
            with estate.phase(row, "catch up"):
                families = estate.families()
                linked = len(families)
                row["families"] = linked if linked == size.families else f"{linked} of {size.families}"
                row["caught_up"] = estate.wait_until_equal(linked)
            service = estate.service
            is_stretched = row["groups"] > UNSTRETCHED_GROUPS_MAX
            if is_stretched:
                time.sleep(QUIET_AFTER_S)
            with estate.phase(row, "rest"):
                asked, before = estate.requests(), estate.usage.cpu_s()
                began = time.monotonic()
                time.sleep(ESTATE_REST_S if size.discovered or is_stretched else REST_S)
                rested_s = time.monotonic() - began
                row["cpu_percent"] = 100 * (estate.usage.cpu_s() - before) / rested_s
                row["requests_per_s"] = (estate.requests() - asked) / rested_s
                row["open_files"] = estate.usage.open_files()
                row["connections"] = estate.usage.connections_to(estate.ports.values())
                row["resident_mb"] = estate.usage.resident_mb()
            row["status_ms"] = response_ms(service, "/v1/status", rounds=5)
            if size.discovered:
                # The console would serve further requests from the snapshot of the first.
                row["console_ms"] = response_ms(service, "/console", rounds=1)
                estate.timed(row, "status")
            family = min(families, default="none-is-linked")
            opened = estate.target_connections()
            estate.timed(row, "diff", family, "--anew")
            row["diff_connections"] = estate.target_connections() - opened
            for verb in VERBS:
                estate.timed(row, verb, family, "--reason", "measured")
                with suppress(OSError):
                    row.setdefault("open_files_moved", estate.usage.open_files())
            if size.discovered:
                # A migration does not move a group that a person has rolled back.
                estate.timed(row, "cutover", family, "--reason", "measured", phase="second cutover")
                estate.finish_migration(row, size, families)
        finally:
            estate.close()
    return row


COLUMNS: list[tuple[str, Callable[..., str]]] = [
    ("size", lambda row: row["size"]),
    ("binary", lambda row: row["binary"]),
    ("families", lambda row: str(row["families"])),
    ("groups", lambda row: str(row["groups"])),
    ("partitions of each", lambda row: str(row["partitions"])),
    ("open files", lambda row: str(row["open_files"])),
    ("after the cutover", lambda row: str(row["open_files_moved"])),
    ("connections", lambda row: str(row["connections"])),
    ("resident MB", lambda row: f"{row['resident_mb']:.0f}"),
    ("CPU at rest", lambda row: f"{row['cpu_percent']:.0f} %"),
    ("requests/s at rest", lambda row: f"{row['requests_per_s']:.0f}"),
    ("status", lambda row: milliseconds(row["status_ms"])),
    ("diff", lambda row: seconds(row, "diff")),
    ("connections it opened", lambda row: f"{row['diff_connections']:.0f}"),
    *((verb, lambda row, verb=verb: seconds(row, verb)) for verb in VERBS),
]


def measured(cell: Callable[..., str], row: Json) -> str:
    try:
        return cell(row)
    except KeyError:
        return "not measured"


def milliseconds(took: float | None) -> str:
    return "no response" if took is None else f"{took:.0f} ms"


def seconds(row: Json, verb: str) -> str:
    took = row[f"{verb}_s"]
    match row[verb]:
        case 0:
            return f"{took:.1f} s"
        case str(said) if said.startswith("None"):
            return f"not within {took:.0f} s"
        case _:
            return f"failed after {took:.1f} s"


def with_cpu(row: Json, command: str) -> str:
    service, others = row[f"{command}_cpu_s"]
    return f"{seconds(row, command)} ({service:.1f} + {others:.1f} CPU-s)"


def line(cells: Iterable[str]) -> None:
    print("| " + " | ".join(cells) + " |", flush=True)


def print_estates(rows: list[Json]) -> None:
    heading = ["size", "binary", *ESTATE_PHASES, "console"]
    print()
    line(heading)
    line(["---"] * len(heading))
    for row in rows:
        times = [with_cpu(row, phase) for phase in ESTATE_PHASES]
        line([row["size"], row["binary"], *times, milliseconds(row["console_ms"])])


def binaries() -> list[tuple[str, str]]:
    given = os.environ.get("TOWPATH_BINARIES", "debug=target/debug/towpath")
    found = [part.rpartition("=") for part in given.split(",")]
    return [(label or os.path.basename(os.path.dirname(path)), os.path.abspath(path)) for label, _, path in found]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--full", action="store_true", help="the large sizes too, which take minutes each")
    parser.add_argument("--only", metavar="NAME,...", help=", ".join(size.name for size in SIZES))
    parser.add_argument("--limits", metavar="JSON", type=json.loads, default={}, help="the service's `limits`")
    parser.add_argument("--minutes-max", metavar="N", type=int, default=45, help="the limit for each size; 0 for none")
    options = parser.parse_args()
    wanted = options.only.split(",") if options.only else None
    sizes = [size for size in SIZES if (size.name in wanted if wanted else options.full or not size.large)]
    if not sizes:
        parser.error(f"no size is called {options.only}")
    rows = []
    line([name for name, _ in COLUMNS])
    line(["---"] * len(COLUMNS))
    for size in sizes:
        for label, binary in binaries():
            with time_limit(size, options.minutes_max):
                row = measure(label, binary, size, options.limits)
            rows.append(row)
            line([measured(cell, row) for _, cell in COLUMNS])
            os.makedirs(os.path.dirname(RESULTS), exist_ok=True)
            with open(RESULTS, "w") as file:
                json.dump(rows, file, indent=1)
    if estates := [row for row in rows if "discover" in row]:
        print_estates(estates)
    for row in rows:
        if not row.get("caught_up"):
            print(f"\n{row['size']}, {row['binary']}: not every diff had passed, so the service was not at rest")
        for what in ("fill", "refused", "catch up", "rest", "diff", *VERBS, "second cutover", *ESTATE_PHASES):
            if row.get(what):
                print(f"\n{row['size']}, {row['binary']}: {what}: {row[what]}")


if __name__ == "__main__":
    main()
