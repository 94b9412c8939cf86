"""Runs a recommendation pipeline on this machine, and prints its freshness by its own ledger and by Towpath.

producer -> topic `views` (Avro) -> feature builder -> Redis -> ranker

Two bundled brokers stand for the source and the target. All data is deleted at the end.
"""

import argparse
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from string import Template

import servers
from applications import EVENTS_PER_S, TOPIC, Applications
from confluent_kafka.admin import AdminClient, NewTopic
from ledger import now_ms, percentile
from redis import Redis

HERE = Path(__file__).resolve().parent
FAMILY = "views"
START_MAX_S = 60
PRINT_EVERY_S = 5
# The exit codes of `towpath freshness --check`.
VERDICTS = {0: "pass", 3: "fail", 4: "unknown"}


class PipelineError(Exception):
    def __init__(self, cause: str, fix: str) -> None:
        super().__init__(f"error: {cause}\nfix: {fix}")


@dataclass
class Comparison:
    """The freshness within the plan's window."""

    verdict: str
    p99_ms: int | None
    is_lower_bound: bool
    ledger_ages_ms: list[int]

    def __str__(self) -> str:
        ledger = f"{percentile(self.ledger_ages_ms, 99)} ms" if self.ledger_ages_ms else "none"
        towpath = "none" if self.p99_ms is None else f"{'≥ ' if self.is_lower_bound else ''}{self.p99_ms} ms"
        return f"{self.verdict:<7}  p99 by Towpath: {towpath:>10}  by the ledger: {ledger:>8}"


@dataclass
class Pipeline:
    folder: Path
    towpath: str
    service_url: str
    source: subprocess.Popen[bytes]
    applications: Applications
    # Towpath cannot have seen the earlier events, which waited for the first rebalance.
    started_ms: int = field(default_factory=now_ms)

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs a command of Towpath in the pipeline's folder."""
        environment = os.environ | {"TOWPATH_SERVICE": self.service_url}
        command = [self.towpath, *arguments]
        return subprocess.run(command, cwd=self.folder, env=environment, capture_output=True, text=True, timeout=120)

    def compare(self) -> Comparison:
        result = self.run("freshness", FAMILY, "--check", "--json")
        if result.returncode not in VERDICTS:
            raise PipelineError(f"towpath freshness failed: {result.stdout}{result.stderr}", "start the example again")
        report = json.loads(result.stdout)
        totals = [group["total"] for group in report["groups"] if group["total"]]
        total: dict[str, int] = max(totals, key=lambda of_side: of_side["p99_ms"], default={})
        until_ms = report["observed_ms"]
        since_ms = max(until_ms - report["window_ms"], self.started_ms)
        return Comparison(
            verdict=VERDICTS[result.returncode],
            p99_ms=total.get("p99_ms"),
            is_lower_bound="lower_bound_from_ms" in total and total["lower_bound_from_ms"] <= total["p99_ms"],
            ledger_ages_ms=self.applications.ledger.ages_ms(since_ms, until_ms),
        )


def unused_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def find_program(name: str, fix: str) -> str:
    folders = os.pathsep.join(filter(None, [os.environ.get("TOWPATH_BIN_DIR"), os.environ.get("PATH")]))
    program = shutil.which(name, path=folders)
    if program is None:
        raise PipelineError(f"{name} is not on the PATH", fix)
    return os.path.abspath(program)


def wait_for(what: str, is_ready: Callable[[], object], explain: Callable[[], str] = str) -> None:
    deadline = time.monotonic() + START_MAX_S
    while time.monotonic() < deadline:
        with suppress(OSError):
            if is_ready():
                return
        time.sleep(0.1)
    raise PipelineError(f"{what} has not started within {START_MAX_S} s\n{explain()}", "correct the error above")


def is_listening(address: str) -> bool:
    host, port = address.split(":")
    socket.create_connection((host, int(port))).close()
    return True


@contextmanager
def start(registry_url: str | None = None, free_port: Callable[[], int] = unused_port) -> Iterator[Pipeline]:
    """Yields the pipeline when its family is linked."""
    towpath = find_program("towpath", "install Towpath, or set TOWPATH_BIN_DIR to the folder of a build")
    redis_server = find_program("redis-server", "install Redis, for example with `apt-get install redis-server`")
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="towpath-example-")))
        addresses = {name: f"127.0.0.1:{free_port()}" for name in ["source", "target", "redis", "service"]}

        def spawn(name: str, *command: str) -> subprocess.Popen[bytes]:
            log = folder / f"{name}.log"
            with log.open("w") as output:
                process = subprocess.Popen(command, cwd=folder, stdout=output, stderr=output)
            stack.callback(process.wait)
            stack.callback(process.kill)
            wait_for(name, lambda: is_listening(addresses[name]), log.read_text)
            return process

        def spawn_broker(name: str, **settings: object) -> subprocess.Popen[bytes]:
            (folder / f"{name}.yaml").write_text(json.dumps({"listen": addresses[name], "data": name} | settings))
            return spawn(name, towpath, "broker", "--config", f"{name}.yaml")

        def serve(respond: servers.Respond) -> str:
            server = servers.serve(respond)
            stack.callback(server.server_close)
            stack.callback(server.shutdown)
            return f"127.0.0.1:{server.server_port}"

        source = spawn_broker("source", producer_ids_from_zero=True)
        spawn_broker("target", sources={"legacy": {"bootstrap": addresses["source"]}})
        redis_port = addresses["redis"].split(":")[1]
        spawn("redis", redis_server, "--bind", "127.0.0.1", "--port", redis_port, "--save", "")
        store = Redis("127.0.0.1", int(redis_port), decode_responses=True)
        addresses["ranker"] = serve(servers.ranker(store))
        registry_url = registry_url or f"http://{serve(servers.registry())}"

        admin = AdminClient({"bootstrap.servers": addresses["source"], "log_level": 0})
        admin.create_topics([NewTopic(TOPIC, num_partitions=3)])[TOPIC].result(START_MAX_S)
        applications = Applications(addresses["source"], registry_url, store)
        for application in [applications.produce, applications.build_features]:
            thread = threading.Thread(target=application, daemon=True)
            thread.start()
            stack.callback(thread.join, 5)
        stack.callback(applications.stopping.set)
        wait_for("the feature builder", lambda: len(applications.ledger.served_ms) >= EVENTS_PER_S)

        template = Template((HERE / "service.yaml").read_text())
        (folder / "service.yaml").write_text(template.substitute(addresses, folder=folder, registry=registry_url))
        (folder / "store").mkdir()
        shutil.copy(HERE / "plan.yaml", folder)
        spawn("service", towpath, "serve", "--config", "service.yaml")
        pipeline = Pipeline(folder, towpath, f"http://{addresses['service']}", source, applications)
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        wait_for("the linking service", lambda: direct.open(f"{pipeline.service_url}/readyz").read())
        linked = pipeline.run("link", "plan.yaml")
        if linked.returncode != 0:
            raise PipelineError(f"towpath link failed:\n{linked.stdout}{linked.stderr}", f"correct {HERE}/plan.yaml")
        yield pipeline


def main() -> None:
    parser = argparse.ArgumentParser("run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--late", type=float, default=0, metavar="SECONDS", help="delay the feature builder")
    parser.add_argument("--registry", metavar="URL", help="use this schema registry instead of a stand-in")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with suppress(KeyboardInterrupt), start(options.registry) as pipeline:
            pipeline.applications.late_s = options.late
            print(f"The pipeline runs until you press Ctrl-C. The console is at {pipeline.service_url}.")
            print("In another terminal, try:")
            print(f"  cd {pipeline.folder} && export TOWPATH_SERVICE={pipeline.service_url}")
            print("  towpath doctor --config service.yaml plan.yaml")
            print(f"  towpath freshness {FAMILY}")
            print(f"  kill -STOP {pipeline.source.pid}; sleep 10; kill -CONT {pipeline.source.pid}   # an outage\n")
            while True:
                print(pipeline.compare(), flush=True)
                time.sleep(PRINT_EVERY_S)
    except PipelineError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
