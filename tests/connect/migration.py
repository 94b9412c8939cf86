"""A test with two brokers and a linking service, which it drives through the command line."""

import json
import os
import subprocess
import tempfile
import unittest
import urllib.request
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from ports import free_port
from waiting import until

TOWPATH = Path(os.environ["TOWPATH_BIN_DIR"]) / "towpath"
WAIT_MAX_S = 120
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def request(url: str, method: str = "GET", body: Any = None, headers: dict[str, str] | None = None) -> Any:
    """Sends and returns JSON, or bytes."""
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    sent = urllib.request.Request(url, data, {"Content-Type": "application/json", **(headers or {})}, method=method)
    with HTTP.open(sent, timeout=WAIT_MAX_S) as response:
        content = response.read()
        return json.loads(content) if content and "json" in response.headers.get("Content-Type", "") else content


class Migration(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="towpath-connect-")))
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.bootstrap = {name: f"127.0.0.1:{free_port()}" for name in ["legacy", "modern"]}

    def start(self, name: str, *command: str | Path) -> None:
        """Replaces the process of the same name."""
        if before := self.processes.get(name):
            before.terminate()
            before.wait()
        with open(self.folder / f"{name}.log", "a") as log:
            process = self.processes[name] = subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)

    def logs(self) -> str:
        return "".join(f"\n--- {log.name}\n{log.read_text()[-2000:]}" for log in self.folder.glob("*.log"))

    def until(self, what: str, check: Callable[[], object]) -> None:
        """Fails with the logs, and at once if a process has exited."""

        def holds() -> object:
            for name, process in self.processes.items():
                assert process.poll() is None, f"{name} exited during the wait for {what}{self.logs()}"
            return check()

        until(what, holds, WAIT_MAX_S, self.logs)

    def daemon(self, name: str, command: str, config: dict[str, Any]) -> str:
        http = f"127.0.0.1:{free_port()}"
        (self.folder / f"{name}.yaml").write_text(json.dumps({"data": f"{self.folder}/{name}", "http": http, **config}))
        self.start(name, TOWPATH, command, "--config", f"{name}.yaml")
        self.until(name, lambda: request(f"http://{http}/readyz"))
        return f"http://{http}"

    def broker(self, name: str, forwards: bool = False, **config: Any) -> None:
        config |= {"listen": self.bootstrap[name], "groups": {"initial_rebalance_delay_ms": 0}}
        sources = {"legacy": {"bootstrap": self.bootstrap["legacy"]}} if forwards else {}
        self.daemon(name, "broker", {"producer_ids_from_zero": name == "legacy", "sources": sources, **config})

    def serve(self, keys_of: Callable[[str], dict[str, Any]]) -> None:
        clusters = {name: {"bootstrap": address, **keys_of(name)} for name, address in self.bootstrap.items()}
        self.service = self.daemon("service", "serve", {"clusters": clusters, "store": f"file://{self.folder}/store"})

    def towpath(self, line: str, exit_code: int = 0, says: Sequence[str] = ()) -> str:
        env = {**os.environ, "TOWPATH_SERVICE": self.service}
        command = [str(TOWPATH), *line.split()]
        done = subprocess.run(command, cwd=self.folder, env=env, capture_output=True, text=True, timeout=WAIT_MAX_S)
        text = " ".join((done.stdout + done.stderr).split())
        if done.returncode != exit_code or not all(part in text for part in says):
            self.fail(f"{line}: exit code {done.returncode}, expected {exit_code} and {says}: {text}{self.logs()}")
        return done.stdout

    def link(self, family: str, exit_code: int = 0, says: Sequence[str] = (), **keys: Any) -> None:
        plan = {"family": family, "source": "legacy", "target": "modern", **keys}
        (self.folder / "plan.yaml").write_text(json.dumps(plan))
        self.towpath("link plan.yaml", exit_code, says)

    def discover(self) -> dict[str, list[str]]:
        """Writes the plans to `plans/`, and returns the topics of each family."""
        found = json.loads(self.towpath("discover legacy --config service.yaml --plans plans --sample 1ms --json"))
        return {family["name"]: family["topics"] for family in found["proposal"]["families"]}

    def client(self, cluster: str) -> dict[str, Any]:
        return {"bootstrap.servers": self.bootstrap[cluster], "log_level": 0}

    def create_topic(self, topic: str) -> None:
        admin = AdminClient(self.client("legacy"))
        admin.create_topics([NewTopic(topic, 1)])[topic].result()

    def produce(self, topic: str, values: Sequence[str | bytes], headers: dict[str, bytes] | None = None) -> None:
        producer, errors = Producer(self.client("legacy")), []
        for value in values:
            producer.produce(topic, value, headers=headers, on_delivery=lambda error, _: errors.append(error))
        producer.flush(WAIT_MAX_S)
        self.assertEqual(errors, [None] * len(values))

    def read(self, cluster: str, topic: str) -> list[str]:
        """The committed values of a topic with one partition; none if it does not exist."""
        settings = {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True}
        consumer, values = Consumer({**self.client(cluster), **settings, "fetch.wait.max.ms": 50}), []
        if topic in consumer.list_topics().topics:
            consumer.assign([TopicPartition(topic, 0, 0)])
            while not (record := consumer.poll(WAIT_MAX_S)).error():
                values.append(record.value().decode())
            self.assertEqual(record.error().code(), KafkaError._PARTITION_EOF)
        consumer.close()
        return values

    def expect_on_both(self, topic: str, expected: list[Any], part: Callable[[str], Any] = str) -> None:
        self.until(
            f"{expected[-1]} in {topic}",
            lambda: all(expected[-1] in map(part, self.read(cluster, topic)) for cluster in self.bootstrap),
        )
        for cluster in self.bootstrap:
            self.assertEqual([part(value) for value in self.read(cluster, topic)], expected, cluster)
