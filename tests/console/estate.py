"""Two brokers, a linking service with a token for each role, and the clients of some families."""

import json
import os
import secrets
import subprocess
import tempfile
import threading
import urllib.request
from collections.abc import Iterable
from typing import Any

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from daemon import BINARY, Daemon
from ports import free_address
from waiting import until

Json = dict[str, Any]

ROLES = ["viewer", "auditor", "operator", "approver"]
QUIET = {"log_level": 0, "error_cb": lambda _: None}


class Member(threading.Thread):
    """A consumer that commits what it receives."""

    def __init__(self, bootstrap: str, topic: str, group: str, client_id: str) -> None:
        super().__init__(daemon=True)
        self.values: list[str] = []
        self.stopping = threading.Event()
        settings = {"group.id": group, "client.id": client_id, "auto.offset.reset": "earliest"}
        timing = {"session.timeout.ms": 10000, "heartbeat.interval.ms": 500, "auto.commit.interval.ms": 200}
        self.consumer = Consumer({"bootstrap.servers": bootstrap, **settings, **timing, **QUIET})
        self.consumer.subscribe([topic])
        self.start()

    def run(self) -> None:
        while not self.stopping.is_set():
            if (record := self.consumer.poll(0.1)) and not record.error():
                self.values.append(record.value().decode())
        self.consumer.close()

    def stop(self) -> None:
        self.stopping.set()
        self.join()


class Estate:
    def __init__(self) -> None:
        self.temporary = tempfile.TemporaryDirectory(prefix="towpath-console-")
        self.folder = self.temporary.name
        self.members: list[Member] = []
        self.daemons: list[Daemon] = []
        self.bootstrap = {"legacy": free_address(), "towpath": free_address()}
        self.tokens = {role: secrets.token_hex(16) for role in ROLES}

    def start(self, settings: Json) -> None:
        folder, legacy = self.folder, self.bootstrap["legacy"]
        groups = {"groups": {"initial_rebalance_delay_ms": 0}}
        source: Json = {"listen": legacy, "producer_ids_from_zero": True, **groups}
        target: Json = {"listen": self.bootstrap["towpath"], "sources": {"legacy": {"bootstrap": legacy}}, **groups}
        for role, token in self.tokens.items():
            with open(f"{folder}/{role}.token", "w") as file:
                file.write(token)
        service = {
            "clusters": {name: {"bootstrap": address} for name, address in self.bootstrap.items()},
            "store": f"file://{folder}/store",
            "catalogs": {"lake": {"warehouse": f"file://{folder}/lake", "operator_topics": ["views"]}},
            "tokens": [{"name": f"the-{role}", "role": role, "token": f"file:{folder}/{role}.token"} for role in ROLES],
            "discovery": {"clusters": ["legacy"], "interval_ms": 1000, "requests_per_s_max": 200},
        }
        for name, command, config in [("source", "broker", source), ("target", "broker", target)]:
            self.daemons.append(Daemon(folder, name, command, config))
        self.daemons.append(Daemon(folder, "service", "serve", {**service, **settings}))
        self.source, self.target, self.service = self.daemons
        self.url = self.service.url

    def close(self) -> None:
        for member in self.members:
            member.stopping.set()
        for member in self.members:
            member.join(10)
        for daemon in self.daemons:
            daemon.kill()
        self.temporary.cleanup()

    def produce(self, cluster: str, topic: str, values: Iterable[str]) -> None:
        producer = Producer({"bootstrap.servers": self.bootstrap[cluster], "enable.idempotence": True, **QUIET})
        errors = []
        for index, value in enumerate(values):
            producer.produce(topic, value, partition=index % 2, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0 and not any(errors), errors

    def consume(self, cluster: str, topic: str, group: str, client_id: str = "rdkafka") -> Member:
        self.members.append(Member(self.bootstrap[cluster], topic, group, client_id))
        return self.members[-1]

    def create_topic(self, topic: str) -> None:
        admin = AdminClient({"bootstrap.servers": self.bootstrap["legacy"], **QUIET})
        admin.create_topics([NewTopic(topic, 2, 1)])[topic].result()

    def application(self, topic: str, groups: Iterable[str]) -> list[Member]:
        """A topic on the source with 20 records, and one member of each group that has received them."""
        self.create_topic(topic)
        self.produce("legacy", topic, [f"first-{number}" for number in range(20)])
        members = [self.consume("legacy", topic, group, client_id=group) for group in groups]
        until("the groups consume", lambda: all(len(member.values) == 20 for member in members))
        return members

    def towpath(self, *words: str) -> Any:
        environment = {**os.environ, "TOWPATH_SERVICE": self.url, "TOWPATH_TOKEN": self.tokens["approver"]}
        done = subprocess.run(
            [BINARY, *words, "--json"], capture_output=True, text=True, env=environment, cwd=self.folder
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return json.loads(done.stdout)

    def status(self, family: str) -> Json:
        headers = {"Authorization": f"Bearer {self.tokens['viewer']}"}
        with urllib.request.urlopen(
            urllib.request.Request(f"{self.url}/v1/families/{family}/status", headers=headers)
        ) as it:
            return json.load(it)

    def await_held(self, family: str) -> None:
        def is_ready() -> bool:
            status = self.status(family)
            is_held = [
                it["held_members"] and it["positions"][-1]["source"] for it in status["groups"] if it["positions"]
            ]
            return len(is_held) == len(status["groups"]) and all(is_held) and status["diff"]["verdict"] == "pass"

        until(f"the consumers of {family} are held", is_ready)

    def link(self, family: str, **plan: Any) -> None:
        defaults = {"topics": [family], "source": "legacy", "target": "towpath", "link": {"sync_interval": "1s"}}
        with open(f"{self.folder}/plan.yaml", "w") as file:
            json.dump({"family": family, **defaults, **plan}, file, ensure_ascii=False)
        self.towpath("link", "plan.yaml")

    def linked(self, family: str, groups: Iterable[Any], **plan: Any) -> None:
        """A family that is ready for its cutover. A group is a name, or its part of the plan."""
        groups = [{"name": group} if isinstance(group, str) else group for group in groups]
        self.application(family, [group["name"] for group in groups])
        self.link(family, groups=groups, **plan)
        for group in groups:
            self.consume("towpath", family, group["name"], client_id=group["name"])
        self.await_held(family)
