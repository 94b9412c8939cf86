"""Measures the processor time and memory that it takes to write a topic of orders as an Iceberg table.

Each case starts its own writer, which reads LZ4 batches from one of Towpath's brokers and writes Parquet with Zstandard
to a folder. A gigabyte is always a gigabyte of the orders as JSON, so that the formats can be compared. Towpath's time
runs from `table apply` until maintenance and the sampled diff have ended. The sink is measured after a warm-up of the
same size. The output is Markdown for docs/benchmarks.md#tables. A case that fails does not stop the others.
"""

import argparse
import contextlib
import functools
import json
import os
import re
import signal
import sys
import time
import traceback
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import apache_kafka
import cache
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from formats import SCHEMAS, avro_order, protobuf_order, registry
from lake import COLUMNS, PARTITIONS, orders
from migration import WAIT_MAX_S, Migration, request
from ports import free_port
from readers import ICEBERG

# The most important cases come first, because the time may run out.
CASES = ["json", "sink", "many", "tenfold", "few", "masked", "avro", "protobuf"]
LABELS = {
    "json": "JSON",
    "tenfold": "ten times the JSON",
    "masked": "masked JSON",
    "avro": "Avro",
    "protobuf": "Protobuf",
}
RUN_MAX_S, CASE_MAX_S = 340, 150
CONCURRENT_COMMANDS = 8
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
    gb: float = 0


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
        self.results: dict[str, Usage] = {}
        self.whole_diff = Usage()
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

    def run_case(self, case: str, tables: int, within_s: float) -> None:
        def expire(*_: object) -> None:
            self.stop(case)
            raise RuntimeError(f"{case} did not end within {within_s:.0f} s")

        signal.signal(signal.SIGALRM, expire)
        signal.setitimer(signal.ITIMER_REAL, within_s)
        try:
            if case == "sink":
                self.sink()
            elif case in LABELS:
                self.one_table(case)
            else:
                self.many_tables(case, tables if case == "many" else max(tables // 10, 1))
        except Exception:
            traceback.print_exc()
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)
            self.stop(case)

    def stop(self, name: str) -> None:
        if process := self.processes.pop(name, None):
            process.kill()
            process.wait()

    def finish(self, name: str, label: str, count: int, usage: Usage) -> None:
        usage.gb = sum(len(self.values[index % len(self.values)]) for index in range(count)) / 1e9
        self.results[name] = usage
        # Creating small tables takes far longer than writing their rows.
        per_gb = "" if name in ["few", "many"] else f"{usage.cpu_s / usage.gb:.1f}"
        cells = f"{usage.gb * 1000:,.0f} | {usage.elapsed_s:.1f} | {usage.cpu_s:.1f} | {per_gb} | {usage.peak_mb:.0f}"
        print(f"| {label} | {cells} |", flush=True)

    def conclusions(self, tables: int) -> Iterator[str]:
        get = self.results.get
        if (own := get("json")) and (sink := get("sink")):
            yield f"Towpath takes {own.cpu_s / sink.cpu_s:.0%} of the sink's CPU time per GB. The aim is 20%."
        if many := get("many"):
            yield f"{tables:,} tables take {many.peak_mb:.0f} MB of memory. The aim is 400 MB for 1,000."
        for what, small, large in [("records", own, get("tenfold")), ("tables", get("few"), many)]:
            if small and large:
                yield (
                    f"Ten times the {what} take {large.elapsed_s / small.elapsed_s:.1f} times as long, "
                    f"{large.cpu_s / small.cpu_s:.1f} times the CPU time, "
                    f"and {large.peak_mb / small.peak_mb:.1f} times the memory."
                )
        if own:
            yield f"A whole `table diff` of the JSON takes {self.whole_diff.cpu_s / own.gb:.0f} CPU-s/GB."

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

        def apply(first: int) -> None:
            self.towpath("table apply --wait " + " ".join(f"{topic}.table.yaml" for topic in topics[first:][:10]))

        def is_compared(topic: str) -> bool:
            return request(f"{self.service}/v1/tables/shop.{topic}/status").get("diff") is not None

        with self.measured(name) as usage, ThreadPoolExecutor(CONCURRENT_COMMANDS) as commands:
            list(commands.map(apply, range(0, len(topics), 10)))
            for topic in topics:
                self.until(f"the sampled diff of {topic}", functools.partial(is_compared, topic))
        tables = json.loads(self.towpath("table status --json"))["tables"]
        self.assertEqual({table["diff"]["verdict"] for table in tables}, {"pass"})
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
        if case == "json":
            with self.measured(case) as self.whole_diff:
                self.towpath(f"table diff shop.{case}")
        self.finish(case, f"Towpath, {LABELS[case]}", count, usage)

    def many_tables(self, case: str, tables: int) -> None:
        topics, count = [f"{case}_{index}" for index in range(tables)], tables * ORDERS_PER_SMALL_TABLE
        self.create(topics, partitions=1)
        self.fill(topics, self.values, count)
        self.finish(case, f"Towpath, {tables:,} new tables", count, self.write(case, topics, count, columns=COLUMNS))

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
        self.finish("sink", f"Iceberg's sink {ICEBERG}, JSON", self.count, usage)

    def rows_of_sink(self) -> int:
        folder = self.folder / "warehouse/shop/sink/metadata"
        metadata = json.loads((folder / f"v{(folder / 'version-hint.text').read_text()}.metadata.json").read_text())
        return max((int(snapshot["summary"]["total-records"]) for snapshot in metadata["snapshots"]), default=0)


def introduction(options: argparse.Namespace) -> str:
    models = re.findall(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text()) or [os.uname().machine]
    machine = f"{len(os.sched_getaffinity(0))} cores ({models[0]})"
    return f"""
## Benchmark

`tests/bench/run-tables --orders {options.orders} --tables {options.tables}`, run once on {machine}.
Each writer reads retail orders in LZ4 batches from a broker on the same machine, and writes Parquet to a folder.
Sizes are those of the orders as JSON. Towpath's figures include creating the tables, maintenance and the sampled diff.
Iceberg's Kafka Connect sink is measured after a warm-up, and its seconds include a commit interval of 10 s.
Each of the many tables has {ORDERS_PER_SMALL_TABLE} orders.

| Writer | MB | Seconds | CPU-s | CPU-s/GB | Peak memory (MB) |
| --- | ---: | ---: | ---: | ---: | ---: |"""


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/bench/run-tables", description=__doc__)
    parser.add_argument("--only", nargs="+", choices=CASES, default=CASES)
    parser.add_argument("--orders", type=int, default=100_000, help="orders per case; 100,000 are about 190 MB")
    parser.add_argument("--tables", type=int, default=1_000, help="tables in the case `many`")
    options, bench = parser.parse_args(), Bench()
    if "sink" in options.only:
        # Downloads do not count against the time limit.
        apache_kafka.home()
        sink_jars()
    deadline = time.monotonic() + RUN_MAX_S
    try:
        bench.prepare(options.orders)
        print(introduction(options))
        for case in options.only:
            if (remaining_s := deadline - time.monotonic()) > 0:
                bench.run_case(case, options.tables, min(remaining_s, CASE_MAX_S))
        print("".join(f"\n- {line}" for line in bench.conclusions(options.tables)), flush=True)
    finally:
        bench.doCleanups()
    if missing := [case for case in options.only if case not in bench.results]:
        sys.exit(f"some cases have no result; repeat them with --only {' '.join(missing)}")


if __name__ == "__main__":
    main()
