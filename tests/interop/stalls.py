"""Measures how long librdkafka's transactional applications and groups stand still after faults of three brokers.

Brokers and clients have their default timeouts. The applications have different IDs, so that one fault hits many
combinations of coordinators. Kafka's only controller is broker 0, which fails only together with all brokers.
In `leave-kill`, one member leaves each group just before the kill; it can be used once in a run.
In `pause-kill`, one broker gets SIGSTOP and another SIGKILL, and both return after 5 s. `stop-kill` sends SIGTERM
instead of SIGSTOP. `roll` is one step of a rolling restart: broker 1 or 2, in turn, gets SIGTERM and starts 5 s after
its exit. A loop counts as hung if one call of send_offsets_to_transaction takes more than 10 s.
"""

import argparse
import contextlib
import itertools
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path

import apache_kafka
import brokers
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from main import ISOLATED
from waiting import TimedOut, until

FAULTS = ("kill", "leave-kill", "restart", "roll", "kill-all", "pause", "pause-kill", "stop-kill", "starve")
KINDS = ("producer", "loop", "group")
OUTAGE_S = 5
HUNG_AFTER_S = 10
PARTITIONS, INTERVAL_S = 3, 0.5
CLIENT = {"bootstrap.servers": ",".join(f"{brokers.HOST}:{brokers.PORT + 10 * node}" for node in range(3))}


class Broker:
    def __init__(self, kind: str, node: brokers.Node) -> None:
        self.node = node
        node.folder.mkdir()
        if kind == "kafka":
            self.command = brokers.configure_kafka(node, auto_create_topics=False)
        else:
            self.command = [brokers.towpath_binary(), "broker", "--cluster", "--node-id", str(node.id)]
            self.command += ["--listen", f"{brokers.HOST}:{node.port(brokers.PORT)}", "--data", node.folder]
            self.command += ["--store", f"file://{node.folder.parent}/store"]
        self.start()

    def start(self) -> None:
        with (self.node.folder / "log").open("a") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def is_ready(self) -> bool:
        if self.process.poll() is not None:
            sys.exit(f"broker {self.node.id} exited:\n{(self.node.folder / 'log').read_text()[-1000:]}")
        return brokers.brokers_known_to(self.node) == 3


class Application:
    """Records when it has committed progress in each partition."""

    def __init__(self, kind: str, number: int, loop_pause_s: float) -> None:
        self.kind, self.name = kind, f"{kind}-{number}"
        self.commits: list[list[float]] = [[0.0] for _ in range(PARTITIONS)]
        self.loop_pause_s = loop_pause_s
        self.sending_offsets_since: float | None = None
        self.hang_ended_at = 0.0
        self.config = CLIENT | {"client.id": self.name}
        self.leaves, self.has_left = threading.Semaphore(0), threading.Event()
        if kind == "producer":
            threading.Thread(target=self.produce, daemon=True).start()
            return
        for work in [self.transform] if kind == "loop" else [self.consume, self.consume]:
            group = {"group.id": self.name, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
            consumer = Consumer(self.config | group)
            consumer.subscribe(["input"])
            threading.Thread(target=work, args=[consumer], daemon=True).start()

    def poll(self, consumer: Consumer) -> list[TopicPartition]:
        while True:
            ends = {it.partition(): it.offset() + 1 for it in consumer.consume(500, INTERVAL_S) if not it.error()}
            if ends:
                return [TopicPartition("input", index, end) for index, end in ends.items()]

    def record(self, offsets: list[TopicPartition]) -> None:
        for offset in offsets:
            self.commits[offset.partition].append(time.monotonic())

    def consume(self, consumer: Consumer) -> None:
        while offsets := self.poll(consumer):
            with contextlib.suppress(KafkaException):
                consumer.commit(offsets=offsets, asynchronous=False)
                self.record(offsets)
            if self.leaves.acquire(blocking=False):
                consumer.close()
                self.has_left.set()
                return

    def produce(self) -> None:
        """Runs transactions without offsets. Several batches of a partition can be in flight."""
        producer = Producer(self.config | {"transactional.id": f"{self.name}-{self.name}"})
        retry(producer.init_transactions)
        while True:
            try:
                producer.begin_transaction()
                for _ in range(5):
                    for index in range(PARTITIONS):
                        producer.produce("output", b"event", partition=index)
                    time.sleep(INTERVAL_S / 10)
                retry(producer.commit_transaction)
                self.record([TopicPartition("output", index) for index in range(PARTITIONS)])
            except KafkaException as error:
                print(f"{self.name} aborts: {error}", flush=True)
                retry(producer.abort_transaction)

    def transform(self, consumer: Consumer) -> None:
        producer = Producer(self.config | {"transactional.id": f"{self.name}-{self.name}"})
        retry(producer.init_transactions)
        while offsets := self.poll(consumer):
            try:
                producer.begin_transaction()
                for offset in offsets:
                    producer.produce("output", b"result", partition=offset.partition)
                self.send_offsets(producer, consumer, offsets)
                retry(producer.commit_transaction)
                self.record(offsets)
                time.sleep(self.loop_pause_s)
            except KafkaException:
                retry(producer.abort_transaction)

    def send_offsets(self, producer: Producer, consumer: Consumer, offsets: list[TopicPartition]) -> None:
        self.sending_offsets_since = time.monotonic()
        try:
            retry(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata())
        finally:
            if self.is_hanging():
                self.hang_ended_at = time.monotonic()
            self.sending_offsets_since = None

    def is_hanging(self) -> bool:
        since = self.sending_offsets_since
        return since is not None and time.monotonic() - since > HUNG_AFTER_S

    def has_progressed(self, since: float) -> bool:
        return all(times[-1] > since for times in self.commits)

    def longest_stall(self, since: float) -> float:
        series = ([since, *(at for at in times if at > since), time.monotonic()] for times in self.commits)
        return max(end - start for times in series for start, end in itertools.pairwise(times))


def retry(call: Callable[..., object], *arguments: object) -> None:
    while True:
        try:
            call(*arguments)
            return
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def feed() -> None:
    producer = Producer(CLIENT)
    while True:
        for index in range(PARTITIONS):
            producer.produce("input", b"event", partition=index)
        producer.poll(0)
        time.sleep(INTERVAL_S)


def await_ready(cluster: list[Broker]) -> None:
    until("the brokers start", lambda: all(broker.is_ready() for broker in cluster), brokers.START_MAX_S)


def await_progress(applications: list[Application], limit_s: float) -> list[Application]:
    """Returns the applications that are still running. Records from before a fault may be committed just after it."""
    since = time.monotonic() + 2
    with contextlib.suppress(TimedOut):
        until("progress", lambda: all(one.has_progressed(since) for one in applications), limit_s)
    return [one for one in applications if one.has_progressed(since)]


def remove_members(groups: list[Application]) -> None:
    for group in groups:
        group.leaves.release()
    until("the members leave", lambda: all(group.has_left.is_set() for group in groups), brokers.START_MAX_S)


def inject(fault: str, victim: Broker, cluster: list[Broker]) -> None:
    if fault in ("kill", "leave-kill"):
        victim.kill()
        return
    if fault == "pause":
        for seconds in (3, 1, 5, 2, 4):
            victim.process.send_signal(signal.SIGSTOP)
            time.sleep(seconds)
            victim.process.send_signal(signal.SIGCONT)
            time.sleep(1)
            await_ready(cluster)
    elif fault in ("pause-kill", "stop-kill"):
        other = next(broker for broker in cluster[1:] if broker is not victim)
        victim.process.send_signal(signal.SIGSTOP if fault == "pause-kill" else signal.SIGTERM)
        other.kill()
        time.sleep(OUTAGE_S)
        other.start()
        if fault == "pause-kill":
            victim.process.send_signal(signal.SIGCONT)
        else:
            victim.process.wait(brokers.START_MAX_S)
            victim.start()
    elif fault == "roll":
        victim.process.terminate()
        victim.process.wait(brokers.START_MAX_S)
        time.sleep(OUTAGE_S)
        victim.start()
    elif fault == "starve":
        # The broker keeps its low priority afterwards, because raising it needs privileges.
        core = str(min(os.sched_getaffinity(0)))
        for thread in map(int, os.listdir(f"/proc/{victim.process.pid}/task")):
            with contextlib.suppress(ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, thread, 19)
                os.sched_setaffinity(thread, {int(core)})
        spin = ["taskset", "-c", core, "timeout", "20", "sh", "-c", "while :; do :; done"]
        for spinner in [subprocess.Popen(spin) for _ in range(3)]:
            spinner.wait()
    else:
        for step in (Broker.kill, Broker.start):
            for broker in cluster if fault == "kill-all" else [victim]:
                step(broker)
    await_ready(cluster)


def measure(kind: str, faults: list[str], count: int, limit_s: float, loop_pause_s: float, folder: Path) -> None:
    cluster = [Broker(kind, brokers.Node(node, 3, folder / str(node))) for node in range(3)]
    await_ready(cluster)
    admin = AdminClient(CLIENT)
    for created in admin.create_topics([NewTopic(name, PARTITIONS, 3) for name in ("input", "output")]).values():
        created.result()
    threading.Thread(target=feed, daemon=True).start()
    running = [Application(kind, number, loop_pause_s) for kind in KINDS for number in range(count)]
    if await_progress(running, brokers.START_MAX_S) != running:
        sys.exit("the applications did not start")
    for fault, victim in zip(faults, itertools.cycle(cluster[1:])):
        began, before = time.monotonic(), running
        if fault == "leave-kill":
            remove_members([one for one in running if one.kind == "group"])
        inject(fault, victim, cluster)
        line = f"{fault:11}lasted {time.monotonic() - began:4.1f} s"
        running = await_progress(running, limit_s)
        for name, applications in itertools.groupby(before, lambda one: one.kind):
            stalls = [one.longest_stall(began) for one in applications]
            line += f"; {name}s: median {statistics.median(stalls):4.1f} s, longest {max(stalls):4.1f} s"
        hung = [one.is_hanging() or one.hang_ended_at > began for one in before if one.kind == "loop"]
        line += f"; hung in send_offsets_to_transaction: {sum(hung)} of {len(hung)}"
        print(f"{line}; stuck: {[one.name for one in before if one not in running]}", flush=True)
        if fault in ("kill", "leave-kill"):
            victim.start()
            await_ready(cluster)
            await_progress(running, limit_s)


def main() -> None:
    parser = argparse.ArgumentParser("tests/interop/run-stalls", description=__doc__)
    parser.add_argument("broker", choices=brokers.NAMES)
    parser.add_argument("faults", nargs="+", choices=FAULTS)
    parser.add_argument("--limit", type=float, default=90, help="seconds after which an application counts as stuck")
    parser.add_argument("--debug", help="librdkafka's debug contexts")
    parser.add_argument("--applications", type=int, default=9, help="number of producers, of loops, and of groups")
    parser.add_argument("--loop-pause", type=float, default=0, help="seconds between the transactions of a loop")
    parser.add_argument("--logs", type=Path, help="folder that receives the brokers' logs")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.inside:
        CLIENT.update({"debug": arguments.debug} if arguments.debug else {"log_level": "0"})
        measure(
            arguments.broker,
            arguments.faults,
            arguments.applications,
            arguments.limit,
            arguments.loop_pause,
            arguments.inside,
        )
        # A stuck client cannot be closed. The brokers end with the namespace.
        os._exit(0)
    if arguments.broker == "kafka":
        apache_kafka.home()
    with tempfile.TemporaryDirectory(prefix="towpath-stalls-") as folder:
        status = subprocess.call([*ISOLATED, sys.executable, "-B", *sys.argv, "--inside", folder])
        if arguments.logs:
            arguments.logs.mkdir(parents=True, exist_ok=True)
            for log in Path(folder).glob("*/log"):
                shutil.copy(log, arguments.logs / f"{log.parent.name}.log")
    sys.exit(status)


if __name__ == "__main__":
    main()
