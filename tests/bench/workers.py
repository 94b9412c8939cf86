"""How one family scales with workers: tests/bench/run-workers [--load backlog|live|direct].

The source is Apache Kafka, with the real orders in TOWPATH_TEST_DATA. The service and each worker have their own
network namespace, and use TLS between them. A run ends when the diff has found every record equal.

  backlog  The records exist before `link`, whose time is included. Each process has the same bandwidth cap.
  live     A producer writes at a steady rate. Nothing is capped.
  direct   As `live`, but after the producer cutover to Kafka, so that every record is a direct write.

The service's share is its part of the bytes on the interfaces of the service and the workers. Its idle CPU time is
measured after the run, with the same status requests, and is subtracted from the costs per job and per GB. The last
column extrapolates to the rate at which the service would use one core, if the jobs kept their size. Sizes and rates
count the bytes of the source's log.

TOWPATH_BINARIES works as in sizes.py, and TOWPATH_KAFKA_LAUNCHER replaces target/debug/apache-kafka. The benchmark
needs iproute2, openssl, zstd and user namespaces. It also writes its results to tests/bench/results/workers-LOAD.json.
"""

import argparse
import itertools
import json
import os
import secrets
import ssl
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from daemon import Daemon
from hosts import OWN_ADDRESS, Host, create_networks, spawn
from ports import free_port
from sizes import STEP_MAX_S, Json, binaries, line, report
from waiting import TimedOut, until

POLL_S = 0.2
SERVICE_PORT = 8088
RECORDS_PER_FLUSH = 5000


class Kafka:
    """One broker on the data network."""

    def __init__(self, stack: ExitStack) -> None:
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))
        self.bootstrap = f"{OWN_ADDRESS}:{free_port()}"
        command = [
            os.environ["TOWPATH_KAFKA_LAUNCHER"],
            f"listener=DATA://{self.bootstrap}",
            "listener.security.protocol.map=DATA:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
        ]
        launcher = spawn(stack, command, stdout=subprocess.PIPE, env=os.environ | {"TMPDIR": str(self.folder)})
        assert launcher.stdout and launcher.stdout.readline(), "Kafka has not started"


class Topic:
    """A new topic on the source, with its producer."""

    def __init__(self, source: Kafka, orders: list[bytes], options: argparse.Namespace) -> None:
        self.source = source
        self.name = f"orders-{secrets.token_hex(4)}"
        self.orders = itertools.cycle(orders)
        self.records = 0
        client = {"bootstrap.servers": source.bootstrap}
        admin = AdminClient(client)
        admin.create_topics([NewTopic(self.name, options.partitions, 1)])[self.name].result()
        batching = {"compression.type": options.codec, "linger.ms": options.linger_ms, "batch.size": 128 << 10}
        self.producer = Producer(client | batching | {"enable.idempotence": True})

    def produce(self, count: int) -> None:
        for order in itertools.islice(self.orders, count):
            self.producer.produce(self.name, order, key=str(self.records))
            self.records += 1
        self.producer.poll(0)

    def fill(self, megabytes: float) -> None:
        while self.stored_bytes() < megabytes * 1e6:
            self.produce(RECORDS_PER_FLUSH)
            assert self.producer.flush(STEP_MAX_S) == 0

    def produce_steadily(self, records_per_s: int, seconds: float) -> None:
        began = time.monotonic()
        before = self.records
        while (elapsed_s := time.monotonic() - began) < seconds:
            self.produce(before + int(elapsed_s * records_per_s) - self.records)
            time.sleep(0.005)
        assert self.producer.flush(STEP_MAX_S) == 0

    def stored_bytes(self) -> int:
        sizes = [segment.stat().st_size for segment in self.source.folder.glob(f"**/{self.name}-*/*.log")]
        assert sizes or not self.records, f"{self.source.folder} has no log of {self.name}"
        return sum(sizes)


@dataclass(frozen=True)
class Counters:
    seconds: float
    stored_bytes: int
    service_bytes: int
    worker_bytes: int
    service_cpu_s: float
    machine_idle_s: float
    jobs: int
    failed_jobs: int

    def since(self, earlier: "Counters") -> "Counters":
        return Counters(**{name: value - getattr(earlier, name) for name, value in asdict(self).items()})


class Deployment:
    """A service and its workers, which run until `stack` closes."""

    def __init__(self, stack: ExitStack, binary: str, folder: Path, clusters: Json, workers: int, cap: float) -> None:
        self.stack = stack
        self.binary = binary
        self.folder = folder
        self.host = Host(stack, cap)
        self.worker_hosts = [Host(stack, cap) for _ in range(workers)]
        self.processes: dict[str, subprocess.Popen[str]] = {}
        self.url = f"https://{self.host.control_address}:{SERVICE_PORT}"
        certify = (
            "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out certificate.pem -subj /CN=service "
            "-addext basicConstraints=critical,CA:FALSE "
            f"-addext subjectAltName=IP:{self.host.address},IP:{self.host.control_address}"
        )
        subprocess.run(certify.split(), cwd=folder, check=True, capture_output=True)
        trust = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=folder / "certificate.pem"))
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), trust)
        # Releases without workers do not know their role.
        roles = ["operator", "worker"] if workers else ["operator"]
        for role in roles:
            (folder / role).write_text(secrets.token_hex(32))
        config = {
            "clusters": clusters,
            "store": f"file://{folder}/store",
            "data": f"{folder}/service",
            "http": f"0.0.0.0:{SERVICE_PORT}",
            "http_tls": {"certificate": f"{folder}/certificate.pem", "key": f"{folder}/key.pem"},
            "tokens": [{"name": role, "role": role, "token": f"file:{folder}/{role}"} for role in roles],
        }
        (folder / "service.yaml").write_text(json.dumps(config))
        self.start("service", self.host, ["serve"])
        until("the service responds", self.status, 30, self.logs)
        login = self.login(f"https://{self.host.address}:{SERVICE_PORT}", "worker")
        for number, host in enumerate(self.worker_hosts):
            self.start(f"worker-{number}", host, ["worker", *login])
        until("the workers have joined", lambda: len(self.status().get("workers", [])) == workers, 30, self.logs)

    def login(self, url: str, role: str) -> list[str]:
        return ["--service", url, "--token", f"file:{self.folder}/{role}", "--ca", f"{self.folder}/certificate.pem"]

    def start(self, name: str, host: Host, arguments: list[str]) -> None:
        command = [*host.enter.split(), self.binary, *arguments, "--config", f"{self.folder}/service.yaml"]
        with (self.folder / f"{name}.log").open("w") as log:
            self.processes[name] = spawn(self.stack, command, stdout=log, stderr=log)

    def logs(self) -> str:
        return "".join(f"\n--- {log.name}\n{log.read_text()[-2000:]}" for log in sorted(self.folder.glob("*.log")))

    def status(self) -> Json:
        for name, process in self.processes.items():
            assert process.poll() is None, f"{name} has exited{self.logs()}"
        headers = {"Authorization": f"Bearer {(self.folder / 'operator').read_text()}"}
        with self.opener.open(urllib.request.Request(f"{self.url}/v1/status", headers=headers), timeout=10) as response:
            return json.load(response)

    def towpath(self, *words: str) -> None:
        command = [self.binary, *words, *self.login(self.url, "operator")]
        done = subprocess.run(command, capture_output=True, text=True, timeout=STEP_MAX_S)
        assert done.returncode == 0, f"{done.stdout}{done.stderr}{self.logs()}"

    def link(self, topic: Topic) -> None:
        plan = {"family": topic.name, "source": "source", "target": "target", "topics": [topic.name], "groups": []}
        (self.folder / "plan.yaml").write_text(json.dumps(plan))
        self.towpath("link", f"{self.folder}/plan.yaml")

    def poll_diff(self, is_done: Callable[[Json], bool]) -> None:
        """Polls at a fixed interval, so that the requests cost the same in a run and while the service is idle."""
        deadline = time.monotonic() + STEP_MAX_S
        while not is_done(diff := self.status()["families"][0]["diff"]):
            assert not diff["differences"], diff
            if time.monotonic() > deadline:
                raise TimedOut(f"the diff has not finished within {STEP_MAX_S} s: {diff}{self.logs()}")
            time.sleep(POLL_S)

    def wait_until_equal(self, topic: Topic) -> None:
        self.poll_diff(lambda diff: diff["verdict"] == "pass" and diff["records"] == topic.records)

    def counters(self, stored_bytes: int) -> Counters:
        workers = self.status().get("workers", [])
        # The result of clock_getcpuclockid(3). The ticks in /proc are too coarse for an idle service.
        cpu_clock = (~self.processes["service"].pid << 3) | 2
        return Counters(
            seconds=time.monotonic(),
            stored_bytes=stored_bytes,
            service_bytes=self.host.transferred_bytes(),
            worker_bytes=sum(host.transferred_bytes() for host in self.worker_hosts),
            service_cpu_s=time.clock_gettime(cpu_clock),
            machine_idle_s=float(Path("/proc/uptime").read_text().split()[1]),
            jobs=sum(worker["finished_jobs"] for worker in workers),
            failed_jobs=sum(worker["failed_jobs"] for worker in workers),
        )


@dataclass(frozen=True)
class Result:
    run: Counters
    idle: Counters

    def mb_per_s(self) -> float:
        return self.run.stored_bytes / 1e6 / self.run.seconds

    def cells(self, first: "Result") -> dict[str, str]:
        run = self.run
        idle_cores = self.idle.service_cpu_s / self.idle.seconds
        cpu_s = run.service_cpu_s - idle_cores * run.seconds
        cpu_s_per_gb = cpu_s / (run.stored_bytes / 1e9)
        # A smaller difference could be the variation of the idle cost.
        is_resolved = cpu_s > run.service_cpu_s / 10
        return {
            "MB": f"{run.stored_bytes / 1e6:.0f}",
            "until equal": f"{run.seconds:.1f} s",
            "MB/s": f"{self.mb_per_s():.2f}",
            "speedup": f"{self.mb_per_s() / first.mb_per_s():.2f}",
            "unused cores": f"{run.machine_idle_s / run.seconds:.1f}",
            "service's share": f"{run.service_bytes / (run.service_bytes + run.worker_bytes):.2%}",
            "jobs (failed)": f"{run.jobs} ({run.failed_jobs})",
            "service's CPU": f"{run.service_cpu_s / run.seconds:.1%}",
            "when idle": f"{idle_cores:.1%}",
            "CPU-ms per job": f"{1000 * cpu_s / run.jobs:.2f}" if is_resolved and run.jobs else "-",
            "CPU-s per GB": f"{cpu_s_per_gb:.2f}" if is_resolved else "-",
            "MB/s at one core": f"{1000 * (1 - idle_cores) / cpu_s_per_gb:.0f}" if is_resolved else "-",
        }


def measure(deployment: Deployment, topic: Topic, options: argparse.Namespace) -> Result:
    if options.load == "backlog":
        topic.fill(options.megabytes)
        began = deployment.counters(stored_bytes=0)
        deployment.link(topic)
        report(f"link took {time.monotonic() - began.seconds:.1f} s")
    else:
        topic.fill(megabytes=1)
        deployment.link(topic)
        deployment.wait_until_equal(topic)
        if options.load == "direct":
            deployment.towpath("cutover", topic.name, "--producers")
        began = deployment.counters(topic.stored_bytes())
        with ThreadPoolExecutor() as executor:
            producing = executor.submit(topic.produce_steadily, options.rate, options.seconds)
            deployment.poll_diff(lambda _: producing.done())
            producing.result()
    deployment.wait_until_equal(topic)
    ended = deployment.counters(topic.stored_bytes())
    deployment.poll_diff(lambda _: time.monotonic() >= ended.seconds + options.idle_seconds)
    idle = deployment.counters(ended.stored_bytes).since(ended)
    # The job counts of a worker begin again with each session.
    assert "a worker has left" not in (deployment.folder / "service.log").read_text(), deployment.logs()
    return Result(ended.since(began), idle)


def deploy_and_measure(
    binary: str, topic: Topic, kafka_target: Kafka | None, workers: int, options: argparse.Namespace
) -> Result:
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="towpath-workers-")))
        if kafka_target:
            target = kafka_target.bootstrap
        else:
            target = f"{OWN_ADDRESS}:{free_port()}"
            config = {"listen": target, "trust_network": True}
            stack.callback(Daemon(folder, "target", "broker", config, ["setpriv", "--pdeathsig", "KILL", binary]).kill)
        clusters = {"source": {"bootstrap": topic.source.bootstrap}, "target": {"bootstrap": target}}
        cap = options.cap if options.load == "backlog" else 0
        return measure(Deployment(stack, binary, folder, clusters, workers, cap), topic, options)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--load", choices=["backlog", "live", "direct"], default="backlog")
    parser.add_argument("--targets", nargs="+", choices=["bundled", "kafka"], default=["bundled", "kafka"])
    parser.add_argument("--workers", nargs="+", type=int, default=[1, 4], help="the speedup is relative to the first")
    parser.add_argument("--partitions", type=int, default=24)
    parser.add_argument("--codec", default="lz4", help="the producer's compression.type")
    parser.add_argument("--linger-ms", type=int, default=50, help="the producer's linger.ms")
    parser.add_argument("--megabytes", type=float, default=500, help="the size of the backlog")
    parser.add_argument("--cap", type=float, default=14, help="MB/s of each process in each direction, or 0")
    parser.add_argument("--rate", type=int, default=10_000, help="records per second of a steady load")
    parser.add_argument("--seconds", type=float, default=20, help="the duration of a steady load")
    parser.add_argument("--idle-seconds", type=float, default=5, help="under 10, after which a family rests")
    options = parser.parse_args()
    targets = ["kafka"] if options.load == "direct" else options.targets
    data = Path(os.environ.get("TOWPATH_TEST_DATA", ""), "orders.jsonl.zst")
    if not data.exists():
        parser.error("TOWPATH_TEST_DATA must name a folder with orders.jsonl.zst")
    orders = subprocess.check_output(["zstd", "--decompress", "--stdout", data]).splitlines()
    output = Path(f"tests/bench/results/workers-{options.load}.json")
    output.parent.mkdir(exist_ok=True)
    create_networks()
    # The hosts cannot reach a proxy.
    os.environ.update(NO_PROXY="*", no_proxy="*")
    rows: list[Json] = []
    with ExitStack() as stack:
        source = Kafka(stack)
        for target in targets:
            kafka_target = Kafka(stack) if target == "kafka" else None
            for label, binary in binaries():
                # A cold JVM would slow down the first run, and so raise the speedup.
                warm_up = argparse.Namespace(**vars(options) | {"load": "backlog", "megabytes": 10, "cap": 0})
                warm_up.idle_seconds = 0
                deploy_and_measure(binary, Topic(source, orders, options), kafka_target, 0, warm_up)
                first = None
                for workers in options.workers:
                    result = deploy_and_measure(binary, Topic(source, orders, options), kafka_target, workers, options)
                    first = first or result
                    cells = {"binary": label, "target": target, "workers": str(workers)} | result.cells(first)
                    if not rows:
                        line(cells)
                        line(["---"] * len(cells))
                    line(cells.values())
                    rows.append(cells | asdict(result))
                    output.write_text(json.dumps({"options": vars(options), "rows": rows}, indent=1))


if __name__ == "__main__":
    main()
