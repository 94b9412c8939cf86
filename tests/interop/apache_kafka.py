"""Apache Kafka's jars from Maven, arranged like its distribution: `libs/` and `bin/kafka-*.sh`."""

import functools
import shlex
from pathlib import Path

import cache

VERSION = "4.1.1"

ARTIFACTS = [
    ("org.apache.kafka", "kafka_2.13", VERSION),
    ("org.apache.kafka", "kafka-tools", VERSION),
    ("org.apache.logging.log4j", "log4j-slf4j-impl", "2.24.3"),
]

TOOLS = "org.apache.kafka.tools"
CLASS_OF_SCRIPT = {
    "acls": f"{TOOLS}.AclCommand",
    "broker-api-versions": f"{TOOLS}.BrokerApiVersionsCommand",
    "client-metrics": f"{TOOLS}.ClientMetricsCommand",
    "cluster": f"{TOOLS}.ClusterTool",
    "configs": "kafka.admin.ConfigCommand",
    "console-consumer": f"{TOOLS}.consumer.ConsoleConsumer",
    "console-producer": f"{TOOLS}.ConsoleProducer",
    "consumer-groups": f"{TOOLS}.consumer.group.ConsumerGroupCommand",
    "consumer-perf-test": f"{TOOLS}.ConsumerPerformance",
    "delete-records": f"{TOOLS}.DeleteRecordsCommand",
    "e2e-latency": f"{TOOLS}.EndToEndLatency",
    "features": f"{TOOLS}.FeatureCommand",
    "get-offsets": f"{TOOLS}.GetOffsetShell",
    "groups": f"{TOOLS}.GroupsCommand",
    "leader-election": f"{TOOLS}.LeaderElectionCommand",
    "log-dirs": f"{TOOLS}.LogDirsCommand",
    "metadata-quorum": f"{TOOLS}.MetadataQuorumCommand",
    "producer-perf-test": f"{TOOLS}.ProducerPerformance",
    "reassign-partitions": f"{TOOLS}.reassign.ReassignPartitionsCommand",
    "run-class": "",
    "storage": "kafka.tools.StorageTool",
    "topics": f"{TOOLS}.TopicCommand",
    "transactions": f"{TOOLS}.TransactionsCommand",
    "verifiable-consumer": f"{TOOLS}.VerifiableConsumer",
    "verifiable-producer": f"{TOOLS}.VerifiableProducer",
}

# These options halve the processor time of a short-lived JVM.
JVM = "-Xmx1g -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData"

LOGGING = """\
rootLogger.level=${env:KAFKA_LOG_LEVEL:-WARN}
rootLogger.appenderRef.out.ref=out
appender.out.type=Console
appender.out.name=out
appender.out.target=SYSTEM_ERR
appender.out.layout.type=PatternLayout
appender.out.layout.pattern=%d{ISO8601} %p %c{1}: %m%n
"""


@functools.cache
def home() -> Path:
    return cache.part(f"kafka-{VERSION}", (ARTIFACTS, CLASS_OF_SCRIPT, JVM, LOGGING), install)


def script(name: str) -> Path:
    return home() / "bin" / f"kafka-{name}.sh"


def copy_dependencies(folder: Path, dependencies: str) -> None:
    """Copies the jars of the `<dependency>` elements, and the jars that they need, to `libs/`."""
    (folder / "pom.xml").write_text(
        "<project><modelVersion>4.0.0</modelVersion><groupId>towpath</groupId><artifactId>interop</artifactId>"
        f"<version>1</version><dependencies>{dependencies}</dependencies></project>"
    )
    goal = ["dependency:copy-dependencies", "-DincludeScope=runtime", "-DoutputDirectory=libs"]
    cache.output_of(folder, "mvn", "-q", "-B", *goal, fix="install a JDK and Maven")


def install(folder: Path) -> None:
    dependencies = "".join(
        f"<dependency><groupId>{group}</groupId><artifactId>{name}</artifactId><version>{version}</version></dependency>"
        for group, name, version in ARTIFACTS
    )
    copy_dependencies(folder, dependencies)
    (folder / "log4j2.properties").write_text(LOGGING)
    (folder / "bin").mkdir()
    quoted = shlex.quote(str(folder))
    java = f'java {JVM} -Dlog4j2.configurationFile={quoted}/log4j2.properties -cp {quoted}"/libs/*:${{CLASSPATH:-}}"'
    for name, main_class in CLASS_OF_SCRIPT.items():
        path = folder / "bin" / f"kafka-{name}.sh"
        path.write_text(f'#!/bin/sh\nexec {java} {main_class} "$@"\n')
        path.chmod(0o755)
