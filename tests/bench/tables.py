"""Measures the processor time and memory that it takes to write a topic of orders as an Iceberg table.

Each case starts its own writer, which reads LZ4 batches from one of Towpath's brokers and writes Parquet with Zstandard
to a folder. A gigabyte is always a gigabyte of the orders as JSON, so that the formats can be compared. Towpath's time
includes its maintenance, and 1% of the time of a whole diff, which must pass. The sink is measured after a warm-up of
the same size. The results are printed as Markdown.
"""

import argparse
import contextlib
import json
import os
import re
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import apache_kafka
import cache
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from formats import SCHEMAS, avro_order, protobuf_order, registry
from lake import COLUMNS, PARTITIONS, orders
from migration import WAIT_MAX_S, Migration, free_port
from readers import ICEBERG

CASES = ["json", "masked", "avro", "protobuf", "tenfold", "sink", "many"]
SAMPLED_SHARE = 0.01
ORDERS_PER_SMALL_TABLE = 25
MASK = {
    "secret": "env:MASK_SECRET",
    "hash": ["_kafka.key", "customer"],
    "keep": [
        "order",
        "time_ms",
        "country",
        "cancelled",
        "lines.sku",
        "lines.name",
        "lines.quantity",
        "lines.unit_price",
    ],
}
SINK_ARTIFACTS = [
    *(("org.apache.iceberg", f"iceberg-{part}", ICEBERG) for part in ["kafka-connect", "parquet", "orc"]),
    *(("org.apache.hadoop", f"hadoop-client-{part}", "3.4.1") for part in ["api", "runtime"]),
]
# The settings of Kafka's connect-standalone.sh.
SINK_JVM = ["-Xms256M", "-Xmx2G", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"]


@dataclass
class Usage:
    elapsed_s: float = 0
    cpu_s: float = 0
    peak_mb: float = 0


def sink_jars() -> Path:
    element = "<dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version></dependency>"
    dependencies = "".join(element.format(*artifact) for artifact in SINK_ARTIFACTS)
    return cache.part("iceberg-sink", SINK_ARTIFACTS, lambda to: apache_kafka.copy_dependencies(to, dependencies))


class Bench(Migration):
    def prepare(self, count: int) -> None:
        self.setUp()
        self.count = count
        self.values = [(record.value or "").encode() for record in orders()[:count]]
        self.registry = self.enterContext(registry(SCHEMAS))
        self.diff_s_per_order = 0.0
        os.environ["MASK_SECRET"] = os.urandom(32).hex()
        self.broker("legacy")
        self.admin = AdminClient(self.client("legacy"))

    def create(self, topics: Sequence[str], partitions: int = PARTITIONS) -> None:
        for created in self.admin.create_topics([NewTopic(topic, partitions) for topic in topics]).values():
            created.result()

    def fill(self, topics: Sequence[str], values: Sequence[bytes], count: int) -> None:
        """Repeats the values if necessary. Lost records would show in the count of rows."""
        producer = Producer({**self.client("legacy"), "compression.type": "lz4", "linger.ms": 50})
        keys = [record.key for record in orders()]
        for index in range(count):
            producer.produce(topics[index % len(topics)], values[index % len(values)], keys[index % len(values)])
            if index % 30_000 == 29_999 or index == count - 1:
                self.assertEqual(producer.flush(WAIT_MAX_S), 0)

    @contextlib.contextmanager
    def measured(self, name: str) -> Iterator[Usage]:
        def cpu_s() -> float:
            fields = (process / "stat").read_text().rsplit(") ", 1)[1].split()
            return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

        process = Path(f"/proc/{self.processes[name].pid}")
        usage, started, before = Usage(), time.monotonic(), cpu_s()
        yield usage
        usage.elapsed_s, usage.cpu_s = time.monotonic() - started, cpu_s() - before
        usage.peak_mb = int(re.findall(r"VmHWM:\s+(\d+)", (process / "status").read_text())[0]) * 1024 / 1e6

    def finish(self, name: str, label: str, count: int, usage: Usage) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait()
        gb = sum(len(self.values[index % len(self.values)]) for index in range(count)) / 1e9
        cells = f"{gb:.2f} | {usage.elapsed_s:.1f} | {usage.cpu_s:.1f} | {usage.cpu_s / gb:.1f} | {usage.peak_mb:.0f}"
        print(f"| {label} | {cells} |", flush=True)

    def write(self, name: str, topics: Sequence[str], count: int, **keys: Any) -> Usage:
        config = {
            "clusters": {"legacy": {"bootstrap": self.bootstrap["legacy"], "schema_registry": {"url": self.registry}}},
            "store": f"file://{self.folder}/{name}-store",
            "catalogs": {"lake": {"warehouse": f"file://{self.folder}/warehouse"}},
        }
        self.service = self.daemon(name, "serve", config)
        for topic in topics:
            file = {"table": f"shop.{topic}", "cluster": "legacy", "topic": topic, "catalog": "lake", **keys}
            file["bandwidth_max"] = "10GB"
            (self.folder / f"{topic}.table.yaml").write_text(json.dumps(file))
        with self.measured(name) as usage:
            for first in range(0, len(topics), 100):
                self.towpath("table apply --wait " + " ".join(f"{topic}.table.yaml" for topic in topics[first:][:100]))
        tables = json.loads(self.towpath("table status --json"))["tables"]
        self.assertEqual([sum(table[key] for table in tables) for key in ["rows", "invalid"]], [count, 0])
        return usage

    def one_table(self, case: str) -> None:
        encode = {"avro": avro_order, "protobuf": protobuf_order}.get(case)
        count = self.count * (10 if case == "tenfold" else 1)
        keys: dict[str, Any] = {} if encode else {"columns": COLUMNS}
        if case == "masked":
            keys["mask"] = MASK
        self.create([case])
        self.fill([case], [encode(json.loads(value)) for value in self.values] if encode else self.values, count)
        usage = self.write(case, [case], count, **keys)
        # The diff of the large table would take most of the benchmark's time, so it is extrapolated if possible.
        diff = Usage(cpu_s=self.diff_s_per_order * count)
        if case != "tenfold" or not diff.cpu_s:
            with self.measured(case) as diff:
                self.towpath(f"table diff shop.{case}")
        if case == "json":
            self.diff_s_per_order = diff.cpu_s / count
        usage.cpu_s += diff.cpu_s * SAMPLED_SHARE
        self.finish(case, f"Towpath, {case} (whole diff: {diff.cpu_s:.0f} CPU-s)", count, usage)

    def many_tables(self, tables: int) -> None:
        topics, count = [f"small_{index}" for index in range(tables)], tables * ORDERS_PER_SMALL_TABLE
        self.create(topics, partitions=1)
        self.fill(topics, self.values, count)
        self.finish(
            "many", f"Towpath, {tables:,} new tables", count, self.write("many", topics, count, columns=COLUMNS)
        )

    def sink(self) -> None:
        self.create(["sink"])
        self.create(["control-iceberg"], partitions=1)
        self.fill(["sink"], self.values, self.count)
        worker = {
            "bootstrap.servers": self.bootstrap["legacy"],
            "listeners": f"http://127.0.0.1:{free_port()}",
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "value.converter": "org.apache.kafka.connect.json.JsonConverter",
            "value.converter.schemas.enable": "false",
            "offset.storage.file.filename": "offsets",
            "offset.flush.interval.ms": "1000",
            "plugin.discovery": "service_load",
        }
        connector = {
            "name": "sink",
            "connector.class": "org.apache.iceberg.connect.IcebergSinkConnector",
            "topics": "sink",
            "iceberg.tables": "shop.sink",
            "iceberg.tables.auto-create-enabled": "true",
            "iceberg.tables.evolve-schema-enabled": "true",
            "iceberg.catalog.type": "hadoop",
            "iceberg.catalog.warehouse": f"file://{self.folder}/warehouse",
            "iceberg.control.commit.interval-ms": "10000",
        }
        for name, settings in [("worker", worker), ("connector", connector)]:
            (self.folder / f"{name}.properties").write_text(
                "".join(f"{key}={value}\n" for key, value in settings.items())
            )
        kafka = apache_kafka.home()
        java = ["java", *SINK_JVM, f"-Dlog4j2.configurationFile={kafka}/log4j2.properties"]
        java += ["-cp", f"{kafka}/libs/*:{sink_jars()}/libs/*", "org.apache.kafka.connect.cli.ConnectStandalone"]
        self.start("sink", *java, "worker.properties", "connector.properties")
        self.until("the sink's warm-up", lambda: self.rows_of_sink() == self.count)
        with self.measured("sink") as usage:
            self.fill(["sink"], self.values, self.count)
            self.until("the sink", lambda: self.rows_of_sink() == 2 * self.count)
        self.finish("sink", f"Iceberg's sink {ICEBERG}, json", self.count, usage)

    def rows_of_sink(self) -> int:
        folder = self.folder / "warehouse/shop/sink/metadata"
        metadata = json.loads((folder / f"v{(folder / 'version-hint.text').read_text()}.metadata.json").read_text())
        return max((int(snapshot["summary"]["total-records"]) for snapshot in metadata["snapshots"]), default=0)


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/bench/run-tables", description=__doc__)
    parser.add_argument("--only", nargs="+", choices=CASES, default=CASES)
    parser.add_argument("--orders", type=int, default=100_000, help="orders per case; 100,000 are about 190 MB")
    parser.add_argument("--tables", type=int, default=1_000, help="tables in the case `many`")
    options, bench = parser.parse_args(), Bench()
    try:
        bench.prepare(options.orders)
        print("| Writer | GB | Seconds | CPU-s | CPU-s/GB | Peak memory (MB) |\n| --- |" + " ---: |" * 5)
        for case in options.only:
            if case == "sink":
                bench.sink()
            elif case == "many":
                bench.many_tables(options.tables)
            else:
                bench.one_table(case)
    finally:
        bench.doCleanups()


if __name__ == "__main__":
    main()
