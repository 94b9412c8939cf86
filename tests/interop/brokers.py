"""Starts the brokers under test, with equivalent settings. The ports are fixed: a run has its own network namespace."""

import contextlib
import hashlib
import json
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import apache_kafka
import cache

NAMES = ("kafka", "towpath")
HOST, PORT, SCRAM_PORT, CONTROLLER_PORT = "127.0.0.1", 9092, 9093, 9094
USER, PASSWORD = "interop", "interop-password"
# librdkafka's and kafka-python's tests expect this many partitions in a topic that is created automatically.
PARTITIONS = 4
# kafka-python's tests assign replicas to broker 0, and use session timeouts below Kafka's default minimum.
NODE_ID, SESSION_TIMEOUT_MIN_MS = 0, 1000
START_MAX_S = 180


@dataclass(frozen=True)
class Cluster:
    """What a suite knows about the brokers."""

    bootstrap: str
    scram_bootstrap: str
    broker_count: int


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
def started(name: str, auto_create_topics: bool, log: Path) -> Iterator[Cluster]:
    """Runs an empty cluster. A broker that exits by itself fails the run."""
    with tempfile.TemporaryDirectory(prefix="towpath-interop-") as folder, log.open("w") as output:
        configure = configure_kafka if name == "kafka" else configure_towpath
        command = configure(Path(folder), auto_create_topics)
        environment = os.environ | {"KAFKA_LOG_LEVEL": "INFO"}
        broker = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        try:
            deadline = time.monotonic() + START_MAX_S
            while not responds():
                if broker.poll() is not None or time.monotonic() > deadline:
                    raise cache.Problem(f"{name} did not start", f"read {log}")
                time.sleep(0.2)
            yield Cluster(f"{HOST}:{PORT}", f"{HOST}:{SCRAM_PORT}", broker_count=1)
            if broker.poll() is not None:
                raise cache.Problem(f"{name} exited with code {broker.returncode} during the tests", f"read {log}")
        finally:
            broker.kill()
            broker.wait()


def responds() -> bool:
    """Whether the broker responds to an ApiVersions request of version 0."""
    try:
        with socket.create_connection((HOST, PORT), timeout=2) as connection:
            connection.sendall(bytes.fromhex("0000000a 0012 0000 00000001 ffff"))
            return bool(connection.recv(4096))
    except OSError:
        return False


def configure_kafka(folder: Path, auto_create_topics: bool) -> list[str | Path]:
    listeners = f"PLAINTEXT://{HOST}:{PORT},SASL_PLAINTEXT://{HOST}:{SCRAM_PORT}"
    properties = {
        "process.roles": "broker,controller",
        "node.id": NODE_ID,
        "log.dirs": folder / "data",
        "controller.quorum.voters": f"{NODE_ID}@{HOST}:{CONTROLLER_PORT}",
        "controller.listener.names": "CONTROLLER",
        "listeners": f"{listeners},CONTROLLER://{HOST}:{CONTROLLER_PORT}",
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
        "offsets.topic.replication.factor": 1,
        "transaction.state.log.replication.factor": 1,
        "transaction.state.log.min.isr": 1,
    }
    file = folder / "server.properties"
    file.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
    options = ["--cluster-id", "aW50ZXJvcC1jbHVzdGVyLQ", "--config", str(file)]
    options += ["--add-scram", f"SCRAM-SHA-256=[name={USER},password={PASSWORD}]"]
    cache.output_of(folder, apache_kafka.script("storage"), "format", *options, fix="install Java 17 or later")
    return [apache_kafka.script("run-class"), "kafka.Kafka", file]


def configure_towpath(folder: Path, auto_create_topics: bool) -> list[str | Path]:
    (folder / "password").write_text(PASSWORD)
    config = {
        "node_id": NODE_ID,
        "data": str(folder / "data"),
        "listeners": [
            {"name": "PLAINTEXT", "address": f"{HOST}:{PORT}", "protocol": "PLAINTEXT"},
            {"name": "SASL_PLAINTEXT", "address": f"{HOST}:{SCRAM_PORT}", "protocol": "SASL_PLAINTEXT"},
        ],
        "users": {USER: f"file:{folder / 'password'}"},
        "authorizer": "acls",
        "allow_everyone_if_no_acl_found": True,
        "auto_create_topics": auto_create_topics,
        "partitions_default": PARTITIONS,
        "groups": {"session_timeout_min_ms": SESSION_TIMEOUT_MIN_MS},
        "strict_replication_factor": True,
    }
    file = folder / "broker.yaml"
    file.write_text(json.dumps(config))
    return [towpath_binary(), "broker", "--config", file]
