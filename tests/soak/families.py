"""A family's applications, and the cycle of redeploys and moves that it repeats."""

import json
import threading
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaError, Message, Producer
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    NewTopic,
    ResourcePatternType,
    ResourceType,
)
from daemons import Deployment, Json
from waiting import until

PARTITIONS = 3
RECORDS_PER_S = 25
RECORD_BYTES = 200
RETENTION_MS = 600_000


class Instance(threading.Thread):
    """One instance of an application. `work` returns after its argument has been set."""

    def __init__(self, work: Callable[[threading.Event], None]) -> None:
        self.stopping = threading.Event()
        super().__init__(target=work, args=[self.stopping], daemon=True)
        self.start()

    def stop(self) -> None:
        self.stopping.set()
        until("an application stops", lambda: not self.is_alive())


class Writer:
    """An idempotent producer of numbered records, which sends one batch per second."""

    def __init__(self, deployment: Deployment, topic: str) -> None:
        self.deployment, self.topic = deployment, topic
        self.sent = self.acknowledged = 0
        self.errors: set[str] = set()
        self.instance = Instance(lambda stopping: self.produce("source", stopping))

    def redeploy(self) -> None:
        self.instance.stop()
        self.instance = Instance(lambda stopping: self.produce("target", stopping))

    def produce(self, side: str, stopping: threading.Event) -> None:
        producer = Producer(self.deployment.client(side, "shop") | {"enable.idempotence": True, "linger.ms": 50})
        while not stopping.wait(1):
            partition = self.sent // RECORDS_PER_S % PARTITIONS
            for _ in range(RECORDS_PER_S):
                value = str(self.sent).ljust(RECORD_BYTES)
                producer.produce(self.topic, value, partition=partition, on_delivery=self.count)
                self.sent += 1
            producer.poll(0)
        producer.flush(100)

    def count(self, error: KafkaError | None, _: Message) -> None:
        if error:
            self.errors.add(error.name())
        else:
            self.acknowledged += 1


class Group:
    def __init__(self, deployment: Deployment, topic: str, name: str) -> None:
        self.deployment, self.topic, self.name = deployment, topic, name
        self.members: list[Instance] = []
        self.lock = threading.Lock()
        # The group has received every record below `complete`, and those in `ahead`.
        self.complete = self.redelivered = 0
        self.ahead: set[int] = set()

    def add(self, side: str) -> None:
        self.members.append(Instance(lambda stopping: self.consume(side, stopping)))

    def redeploy(self, *sides: str) -> None:
        """Replaces the oldest member with one on each of these sides in turn."""
        for side in sides:
            self.members.pop(0).stop()
            self.add(side)

    def consume(self, side: str, stopping: threading.Event) -> None:
        settings = {"group.id": self.name, "auto.offset.reset": "earliest", "heartbeat.interval.ms": 1000}
        consumer = Consumer(self.deployment.client(side, "ranker") | settings | {"fetch.wait.max.ms": 1000})
        consumer.subscribe([self.topic])
        while not stopping.is_set():
            if (record := consumer.poll(0.2)) and not record.error():
                self.count(int(record.value()))
        consumer.close()

    def count(self, number: int) -> None:
        with self.lock:
            if number < self.complete or number in self.ahead:
                self.redelivered += 1
                return
            self.ahead.add(number)
            while self.complete in self.ahead:
                self.ahead.remove(self.complete)
                self.complete += 1


class Family:
    """One topic, its producer, a group with a member on each side, and a group that is redeployed between the sides."""

    MOVES = (
        ("cutover",),
        ("cutover", "--producers", "--accept", "direct-writers"),
        ("rollback", "--producers"),
        ("rollback",),
    )

    def __init__(self, deployment: Deployment, admin: AdminClient, name: str) -> None:
        self.deployment, self.name = deployment, name
        self.moves = 0
        self.held, self.rolling = self.groups = [Group(deployment, name, f"{name}-{it}") for it in ("held", "rolling")]
        self.create(admin)
        self.plan_file = f"{name}.yaml"
        (deployment.folder / self.plan_file).write_text(json.dumps(self.plan()))
        self.writer = Writer(deployment, name)
        for group in (self.held, self.rolling, self.rolling):
            group.add("source")

    def create(self, admin: AdminClient) -> None:
        topic = NewTopic(self.name, PARTITIONS, 1, config={"retention.ms": str(RETENTION_MS)})
        grants = [
            (ResourceType.TOPIC, self.name, "User:shop", AclOperation.WRITE),
            (ResourceType.TOPIC, self.name, "User:ranker", AclOperation.READ),
            *((ResourceType.GROUP, group.name, "User:ranker", AclOperation.READ) for group in self.groups),
        ]
        acls = [
            AclBinding(kind, name, ResourcePatternType.LITERAL, principal, "*", operation, AclPermissionType.ALLOW)
            for kind, name, principal, operation in grants
        ]
        for created in (*admin.create_topics([topic]).values(), *admin.create_acls(acls).values()):
            created.result()

    def plan(self) -> Json:
        return {
            "family": self.name,
            "source": "source",
            "target": "target",
            "topics": [self.name],
            "groups": [
                {"name": self.held.name, "pause_max": "30s"},
                {"name": self.rolling.name, "pause_max": "30s", "redeploy": "rolling"},
            ],
            "gates": {"way_back_min": "1m"},
            "waves": {"parallel": 2},
            "security": "copy",
        }

    def link(self) -> None:
        self.deployment.towpath("link", self.plan_file)
        self.held.add("target")
        self.writer.redeploy()

    def advance(self) -> None:
        """Runs the next move of the cycle, with the redeploys that belong to it."""
        stage = self.moves % len(self.MOVES)
        if stage == 0:
            self.rolling.redeploy("target", "target")
        elif stage == 3:
            self.rolling.redeploy("source", "source")
        self.deployment.towpath(*self.MOVES[stage], self.name, "--when-ready=2m")
        self.moves += 1
        if stage == 1:
            self.writer.redeploy()
            self.held.redeploy("source", "target")

    def check_delivered(self) -> None:
        writer = self.writer
        writer.instance.stop()
        if writer.acknowledged != writer.sent:
            raise AssertionError(
                f"{self.name}: {writer.acknowledged} of {writer.sent} sends succeeded; {writer.errors}"
            )
        until(
            f"the groups of {self.name} have all {writer.sent} records",
            lambda: all(group.complete == writer.sent for group in self.groups),
        )

    def instances(self) -> list[Instance]:
        return [self.writer.instance, *self.held.members, *self.rolling.members]
