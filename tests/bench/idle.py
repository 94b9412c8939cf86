"""What idle families cost between two single Kafka brokers: tests/bench/run-sizes idle [--families N].

Each family has one topic and one group without members, and uses the plan that `discover` writes. The source is
measured before the families are linked, and again with them. TOWPATH_BINARIES works as in sizes.py.
"""

import argparse
import glob
import os
import subprocess
import tempfile
import time
from contextlib import ExitStack
from functools import partial

from confluent_kafka import Consumer, KafkaException, TopicPartition
from daemon import Daemon
from sizes import STEP_MAX_S, Estate, Size, Usage, binaries, line
from waiting import until

PARTITIONS = 3
OFFSETS_PARTITIONS = 50


class Kafka:
    """A broker that the tests' program `apache-kafka` runs until `stack` closes."""

    def __init__(self, program: str, stack: ExitStack) -> None:
        launcher = stack.enter_context(subprocess.Popen([program], stdout=subprocess.PIPE, text=True))
        stack.callback(launcher.terminate)
        assert launcher.stdout
        bootstrap = launcher.stdout.readline()
        if not bootstrap:
            raise SystemExit(f"{program} has not started Kafka")
        self.port = int(bootstrap.rpartition(":")[2])
        self.usages = [Usage(pid) for pid in descendants(launcher.pid)]

    def cpu_s(self) -> float:
        return sum(usage.cpu_s() for usage in self.usages)


def descendants(pid: int) -> list[int]:
    found = []
    for path in glob.glob(f"/proc/{pid}/task/*/children"):
        with open(path) as children:
            for child in map(int, children.read().split()):
                found += [child, *descendants(child)]
    return found


def has_coordinator(consumer: Consumer) -> bool:
    try:
        consumer.committed([TopicPartition("unused", 0)], timeout=STEP_MAX_S)
    except KafkaException:
        return False
    return True


class KafkaEstate(Estate):
    def __init__(self, binary: str, folder: str, source: Kafka, target: Kafka) -> None:
        self.binary, self.folder = binary, folder
        self.source, self.target = source, target
        self.ports = {"source": source.port, "target": target.port}
        clusters = {side: {"bootstrap": f"127.0.0.1:{port}"} for side, port in self.ports.items()}
        os.mkdir(f"{folder}/store")
        config = {"clusters": clusters, "store": f"file://{folder}/store"}
        self.service = Daemon(folder, "service", "serve", config, [binary])
        self.usage = Usage(self.service.process.pid)
        self.daemons = [self.service]

    def fill(self, size: Size) -> None:
        """A new broker rejects commits until it has loaded each partition of `__consumer_offsets`. librdkafka's admin
        client then crashes or hangs, so a consumer checks them."""
        for partition in range(OFFSETS_PARTITIONS):
            # The hashes of these names are consecutive.
            group = f"unused-{chr(ord('A') + partition)}"
            with Consumer({"bootstrap.servers": f"127.0.0.1:{self.source.port}", "group.id": group}) as consumer:
                until("the source has group coordinators", partial(has_coordinator, consumer))
        super().fill(size)

    def other_cpu_s(self) -> float:
        return self.source.cpu_s() + self.target.cpu_s()

    def percent_at_rest(self, rest_s: float) -> list[float]:
        """Waits until everything has settled. Returns the share of a core of the service, the source and the target."""
        time.sleep(rest_s)
        clocks = [self.usage.cpu_s, self.source.cpu_s, self.target.cpu_s]
        before = [clock() for clock in clocks]
        time.sleep(rest_s)
        return [100 * (clock() - earlier) / rest_s for clock, earlier in zip(clocks, before, strict=True)]


def measure(binary: str, options: argparse.Namespace) -> list[str]:
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="towpath-idle-"))
        estate = KafkaEstate(binary, folder, Kafka(options.kafka, stack), Kafka(options.kafka, stack))
        stack.callback(estate.close)
        estate.fill(Size("idle", options.families, 1, PARTITIONS))
        _, source_before, target_before = estate.percent_at_rest(options.rest_s)
        estate.discover_and_migrate()
        linked = len(estate.families())
        if linked != options.families or not estate.wait_until_equal(linked):
            raise SystemExit(f"{linked} of {options.families} families are linked, and not all of them are at rest")
        service, source, target = estate.percent_at_rest(options.rest_s)
        return [
            str(linked),
            f"{service:.1f} %",
            f"{source_before:.1f} to {source:.1f} %",
            f"{target_before:.1f} to {target:.1f} %",
            str(estate.usage.connections_to(estate.ports.values())),
            f"{estate.usage.resident_mb():.0f}",
        ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--families", type=int, default=300)
    parser.add_argument("--kafka", metavar="PROGRAM", default="target/debug/apache-kafka")
    parser.add_argument("--rest-s", type=float, default=60, help="the time to settle, and the time that is measured")
    options = parser.parse_args()
    heading = ["binary", "families", "service", "source", "target", "connections", "resident MB"]
    line(heading)
    line(["---"] * len(heading))
    for label, binary in binaries():
        line([label, *measure(binary, options)])


if __name__ == "__main__":
    main()
