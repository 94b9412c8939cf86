"""Starts both brokers on free ports. The starters in tests/interop have fixed ports and one Kafka version."""

import contextlib
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import apache_kafka
import cache
from brokers import HOST, towpath_binary
from daemon import Daemon
from ports import free_port
from waiting import until


def jars(version: str) -> Path:
    artifact = f"<groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>{version}</version>"
    xml = f"<dependency>{artifact}</dependency>"
    return cache.part(f"server-{version}", xml, lambda folder: apache_kafka.copy_dependencies(folder, xml)) / "libs"


@contextlib.contextmanager
def kafka(folder: Path, version: str) -> Iterator[int]:
    port, controller = free_port(), free_port()
    file = folder / "server.properties"
    file.write_text(f"""process.roles=broker,controller
node.id=0
log.dirs={folder}/kafka
controller.quorum.voters=0@{HOST}:{controller}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://{HOST}:{port},CONTROLLER://{HOST}:{controller}
auto.create.topics.enable=false
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
log.cleaner.enable=false
log.initial.task.delay.ms=86400000
group.initial.rebalance.delay.ms=0
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
""")
    java = ["java", *apache_kafka.JVM.split(), "-cp", f"{jars(version)}/*"]
    options = ["format", "--cluster-id", "aW50ZXJvcC1jbHVzdGVyLQ", "--config", str(file)]
    cache.output_of(folder, *java, "kafka.tools.StorageTool", *options, fix="install Java 17 or later")
    with subprocess.Popen([*java, "kafka.Kafka", str(file)]) as process:

        def listens() -> bool:
            assert process.poll() is None, f"Kafka exited with code {process.returncode}"
            with socket.create_connection((HOST, port)):
                return True

        try:
            until("Kafka listens", listens)
            yield port
        finally:
            process.kill()


@contextlib.contextmanager
def bundled(folder: Path) -> Iterator[int]:
    port = free_port()
    config = {
        "node_id": 0,
        "listeners": [{"name": "PLAINTEXT", "address": f"{HOST}:{port}", "protocol": "PLAINTEXT"}],
        "auto_create_topics": False,
        "partitions_default": 1,
        "authorizer": "acls",
        "allow_everyone_if_no_acl_found": True,
        "strict_replication_factor": True,
        "groups": {"initial_rebalance_delay_ms": 0},
    }
    daemon = Daemon(folder, "bundled", "broker", config, [towpath_binary()])
    try:
        yield port
        daemon.check_running()
    finally:
        daemon.kill()
