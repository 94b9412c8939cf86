"""Starts the brokers under test, with equivalent settings. The ports are fixed: a run has its own network namespace."""

import contextlib
import hashlib
import json
import os
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import apache_kafka
import cache
from waiting import TimedOut, until

NAMES = ("kafka", "towpath")
HOST, PORT, SCRAM_PORT, CONTROLLER_PORT = "127.0.0.1", 9092, 9093, 9094
USER, PASSWORD = "interop", "interop-password"
# librdkafka's and kafka-python's tests expect this many partitions in a topic that is created automatically.
PARTITIONS = 4
# kafka-python's tests assign replicas to broker 0, and use session timeouts below Kafka's default minimum.
CONTROLLER_ID, SESSION_TIMEOUT_MIN_MS = 0, 1000
START_MAX_S = 180


@dataclass(frozen=True)
class Cluster:
    """What a suite knows about the brokers."""

    bootstrap: str
    scram_bootstrap: str
    broker_count: int


@dataclass(frozen=True)
class Node:
    id: int
    broker_count: int
    folder: Path

    def port(self, of_first_node: int) -> int:
        return of_first_node + 10 * self.id

    @property
    def rack(self) -> str:
        """librdkafka's test of fetching from a follower expects these names."""
        return f"RACK{self.id}"


def towpath_binary() -> Path:
    target = Path(os.environ.get("CARGO_TARGET_DIR") or cache.REPOSITORY / "target")
    return Path(os.environ.get("TOWPATH_BIN_DIR") or target / "debug").resolve() / "towpath"


def build_of(name: str) -> str:
    """Identifies the broker's code. Saved results of another build are not used."""
    if name == "kafka":
        return apache_kafka.VERSION
    if not towpath_binary().is_file():
        return "absent"
    with towpath_binary().open("rb") as binary:
        return hashlib.file_digest(binary, "sha256").hexdigest()


@contextlib.contextmanager
def started(name: str, count: int, auto_create_topics: bool, log: Path) -> Iterator[Cluster]:
    """Runs an empty cluster of `count` brokers. A broker that exits by itself fails the run."""
    with tempfile.TemporaryDirectory(prefix="towpath-interop-") as folder, contextlib.ExitStack() as stack:
        configure = configure_kafka if name == "kafka" else configure_towpath
        nodes = [Node(node_id, count, Path(folder) / str(node_id)) for node_id in range(count)]
        environment = os.environ | {"KAFKA_LOG_LEVEL": "INFO"}
        running: dict[Path, subprocess.Popen[bytes]] = {}
        for node in nodes:
            node.folder.mkdir()
            command, own_log = configure(node, auto_create_topics), log.with_suffix(f".{node.id}.log")
            with own_log.open("w") as out:
                broker = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=out, stderr=out)
            running[own_log] = stack.enter_context(broker)
            stack.callback(broker.kill)

        def check_running() -> None:
            for own_log, broker in running.items():
                if broker.poll() is not None:
                    raise cache.Problem(f"{name} exited with code {broker.returncode}", f"read {own_log}")

        def has_started() -> bool:
            check_running()
            return all(brokers_known_to(node) == count for node in nodes)

        try:
            until(f"{name} starts", has_started, START_MAX_S)
        except TimedOut as error:
            raise cache.Problem(str(error), f"read the logs in {log.parent}") from None
        yield Cluster(f"{HOST}:{PORT}", f"{HOST}:{SCRAM_PORT}", count)
        check_running()


def brokers_known_to(node: Node) -> int:
    """The number of brokers in the node's response to a Metadata request of version 4."""
    try:
        with socket.create_connection((HOST, node.port(PORT)), timeout=2) as connection:
            connection.sendall(bytes.fromhex("0000000f 0003 0004 00000001 ffff 00000000 00"))
            with connection.makefile("rb") as response:
                return int.from_bytes(response.read(int.from_bytes(response.read(4)))[8:12])
    except OSError:
        return 0


def configure_kafka(node: Node, auto_create_topics: bool) -> list[str | Path]:
    folder, is_controller = node.folder, node.id == CONTROLLER_ID
    listeners = f"PLAINTEXT://{HOST}:{node.port(PORT)},SASL_PLAINTEXT://{HOST}:{node.port(SCRAM_PORT)}"
    properties = {
        "process.roles": "broker,controller" if is_controller else "broker",
        "node.id": node.id,
        "log.dirs": folder / "data",
        "controller.quorum.voters": f"{CONTROLLER_ID}@{HOST}:{CONTROLLER_PORT}",
        "controller.listener.names": "CONTROLLER",
        "listeners": f"{listeners},CONTROLLER://{HOST}:{CONTROLLER_PORT}" if is_controller else listeners,
        "advertised.listeners": listeners,
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config": (
            "org.apache.kafka.common.security.scram.ScramLoginModule required;"
        ),
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found": "true",
        "auto.create.topics.enable": str(auto_create_topics).lower(),
        "num.partitions": PARTITIONS,
        "group.min.session.timeout.ms": SESSION_TIMEOUT_MIN_MS,
        "default.replication.factor": node.broker_count,
        "offsets.topic.replication.factor": node.broker_count,
        "transaction.state.log.replication.factor": node.broker_count,
        "transaction.state.log.min.isr": 1,
    }
    if node.broker_count > 1:
        properties["broker.rack"] = node.rack
        properties["replica.selector.class"] = "org.apache.kafka.common.replica.RackAwareReplicaSelector"
    file = folder / "server.properties"
    file.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
    options = ["--cluster-id", "aW50ZXJvcC1jbHVzdGVyLQ", "--config", str(file)]
    options += ["--add-scram", f"SCRAM-SHA-256=[name={USER},password={PASSWORD}]"]
    cache.output_of(folder, apache_kafka.script("storage"), "format", *options, fix="install Java 17 or later")
    return [apache_kafka.script("run-class"), "kafka.Kafka", file]


def configure_towpath(node: Node, auto_create_topics: bool) -> list[str | Path]:
    folder = node.folder
    (folder / "password").write_text(PASSWORD)
    config = {
        "node_id": node.id,
        "data": str(folder / "data"),
        "listeners": [
            {"name": "PLAINTEXT", "address": f"{HOST}:{node.port(PORT)}", "protocol": "PLAINTEXT"},
            {"name": "SASL_PLAINTEXT", "address": f"{HOST}:{node.port(SCRAM_PORT)}", "protocol": "SASL_PLAINTEXT"},
        ],
        "users": {USER: f"file:{folder / 'password'}"},
        "authorizer": "acls",
        "allow_everyone_if_no_acl_found": True,
        "auto_create_topics": auto_create_topics,
        "partitions_default": PARTITIONS,
        "groups": {"session_timeout_min_ms": SESSION_TIMEOUT_MIN_MS},
        "strict_replication_factor": True,
    }
    if node.broker_count > 1:
        config |= {"rack": node.rack, "store": f"file://{folder.parent}/store", "wal": "object"}
        config["cluster"] = {"broker_principals": ["User:ANONYMOUS"]}
    file = folder / "broker.yaml"
    file.write_text(json.dumps(config))
    return [towpath_binary(), "broker", "--config", file]
