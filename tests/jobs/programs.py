"""The command lines of Apache Kafka and of both jobs, whose jars are installed from Maven."""

import importlib.metadata
import sys
import uuid
from pathlib import Path

import apache_kafka
import cache
from ports import free_port

HERE = Path(__file__).resolve().parent
FLINK = [
    "org.apache.flink:flink-clients:2.0.1",
    "org.apache.flink:flink-connector-base:2.0.1",
    "org.apache.flink:flink-connector-kafka:4.0.1-2.0",
]


def class_path(name: str, artifacts: list[str]) -> str:
    element = "<dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version></dependency>"
    dependencies = "".join(element.format(*artifact.split(":")) for artifact in artifacts)
    folder = cache.part(name, artifacts, lambda folder: apache_kafka.copy_dependencies(folder, dependencies))
    return f"{folder}/libs/*"


def spark() -> list[str | Path]:
    connector = f"org.apache.spark:spark-sql-kafka-0-10_2.13:{importlib.metadata.version('pyspark')}"
    environment = {
        "SPARK_DIST_CLASSPATH": class_path("spark-kafka", [connector]),
        "SPARK_LOCAL_IP": "127.0.0.1",
        "JAVA_TOOL_OPTIONS": apache_kafka.JVM,
    }
    return ["env", *(f"{key}={value}" for key, value in environment.items()), sys.executable, HERE / "spark_job.py"]


def flink() -> list[str | Path]:
    jars = class_path("flink", FLINK)
    source = HERE / "FlinkJob.java"

    def build(folder: Path) -> None:
        cache.output_of(folder, "javac", "-proc:none", "-cp", jars, "-d", ".", source, fix="install a JDK")

    classes = cache.part("flink-job", (FLINK, source.read_text()), build)
    return ["java", *apache_kafka.JVM.split(), "-cp", f"{jars}:{classes}", "FlinkJob"]


def kafka(folder: Path, address: str) -> list[str | Path]:
    """Formats `folder` for a new cluster of one broker."""
    controller = f"127.0.0.1:{free_port()}"
    properties = {
        "process.roles": "broker,controller",
        "node.id": 0,
        "log.dirs": folder / "data",
        "controller.quorum.voters": f"0@{controller}",
        "controller.listener.names": "CONTROLLER",
        "listeners": f"PLAINTEXT://{address},CONTROLLER://{controller}",
        "group.initial.rebalance.delay.ms": 0,
        "offsets.topic.num.partitions": 1,
        "offsets.topic.replication.factor": 1,
        "transaction.state.log.num.partitions": 1,
        "transaction.state.log.replication.factor": 1,
        "transaction.state.log.min.isr": 1,
    }
    folder.mkdir()
    file = folder / "server.properties"
    file.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
    options = ["--cluster-id", uuid.uuid4().hex[:22], "--config", str(file)]
    cache.output_of(folder, apache_kafka.script("storage"), "format", *options, fix="install Java 17 or later")
    return [apache_kafka.script("run-class"), "kafka.Kafka", file]
