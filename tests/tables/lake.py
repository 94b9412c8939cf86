"""A test with a topic of orders, which knows the rows that a table of the topic must have."""

import functools
import json
import os
import random
import sys
import unittest
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pyarrow
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from migration import WAIT_MAX_S, Migration
from readers import Address, Java, Row, database, plain, read_duckdb, read_pyiceberg

TOPIC, PARTITIONS = "orders", 3
COLUMNS = {
    "order": "string",
    "time_ms": "long",
    "customer": "long",
    "country": "string",
    "cancelled": "boolean",
    "lines": [{"sku": "string", "name": "string", "quantity": "long", "unit_price": "double"}],
}


@dataclass(frozen=True)
class Record:
    partition: int
    timestamp_ms: int
    key: str
    value: str | None


@functools.cache
def orders() -> list[Record]:
    """The "Online Retail" data set (Chen, Sain and Guo, 2012) if it is present, and otherwise orders of its shape."""
    path = Path(os.environ.get("TOWPATH_TEST_DATA", "../shared/data")) / "orders.jsonl.zst"
    print(f"orders from {path}" if path.exists() else f"generated orders, because {path} is absent", file=sys.stderr)
    lines = pyarrow.input_stream(path).read().decode().splitlines() if path.exists() else map(generated, range(25_000))
    records = []
    for line in lines:
        order = json.loads(line)
        customer = order["customer"] or 0
        records.append(Record(customer % PARTITIONS, order["time_ms"], f"customer-{customer}", line))
    return records


def generated(index: int) -> str:
    dice = random.Random(index)
    lines = [
        {"sku": f"S{sku}", "name": f"CAFÉ SET {sku}", "quantity": dice.randint(-2, 48), "unit_price": sku / 100}
        for sku in dice.sample(range(4000), dice.randint(1, 30))
    ]
    customer = dice.choice([None, 17850, dice.randrange(12_000, 12_200), dice.randrange(12_000, 18_000)])
    order = {"order": str(500_000 + index), "time_ms": 1_291_191_960_000 + index * 600_000, "customer": customer}
    return json.dumps({**order, "country": "France", "cancelled": dice.random() < 0.15, "lines": lines})


def rows_of(records: Iterable[Record], raw: bool = False) -> list[Row]:
    rows, ordinals = [], Counter[int]()
    for record in records:
        kafka: Row = {"partition": record.partition, "ordinal": ordinals[record.partition], "key": record.key}
        kafka |= {"timestamp": record.timestamp_ms, "headers": [{"key": "shop", "value": "uk"}], "kind": "value"}
        ordinals[record.partition] += 1
        fields = {}
        if record.value is None:
            kafka["kind"] = "tombstone"
        elif raw:
            fields = {"value": record.value.encode()}
        else:
            try:
                fields = json.loads(record.value)
            except ValueError:
                kafka |= {"kind": "invalid", "raw": record.value.encode()}
        rows.append(plain({"_kafka": kafka, **fields}))
    return rows


def latest(rows: Iterable[Row]) -> list[Row]:
    last = {(row["_kafka"]["partition"], row["_kafka"]["key"]): row for row in rows}
    return [row for row in last.values() if row["_kafka"]["kind"] != "tombstone"]


def differences(found: Sequence[Row], expected: Sequence[Row]) -> dict[str, list[Row]]:
    """The rows of each kind of difference. Clusters and offsets are ignored, because they depend on the moves."""

    def place(row: Row) -> tuple[int, int]:
        return row["_kafka"]["partition"], row["_kafka"]["ordinal"]

    wanted, seen = {place(row): row for row in expected}, set()
    result: dict[str, list[Row]] = {"duplicated": [], "extra": [], "altered": []}
    for row in found:
        kafka = {name: value for name, value in row["_kafka"].items() if name not in ["cluster", "offset", "error"]}
        if place(row) in seen:
            result["duplicated"].append(row)
        elif place(row) not in wanted:
            result["extra"].append(row)
        elif row | {"_kafka": kafka} != wanted[place(row)]:
            result["altered"].append({"found": row, "expected": wanted[place(row)]})
        seen.add(place(row))
    result["missing"] = [row for row in expected if place(row) not in seen]
    return {kind: rows for kind, rows in result.items() if rows}


@functools.cache
def java() -> Java:
    """One JVM serves all tests of a module."""
    unittest.addModuleCleanup(java.cache_clear)
    return unittest.enterModuleContext(Java())


class Lake(Migration):
    def start_lake(self, rest: bool = False, **config: Any) -> None:
        # DuckDB can send a request for this test's catalog on its connection to the previous test's catalog.
        database.cache_clear()
        self.broker("legacy")
        admin = AdminClient(self.client("legacy"))
        # The orders have their original timestamps.
        admin.create_topics([NewTopic(TOPIC, PARTITIONS, config={"retention.ms": "-1"})])[TOPIC].result()
        self.connect("legacy")
        self.committed: list[Record] = []
        self.warehouse = self.folder / "warehouse"
        self.catalog = java().call("serve", str(self.warehouse)) if rest else ""
        self.config = {
            "clusters": {name: {"bootstrap": at} for name, at in self.bootstrap.items() if name in self.processes},
            "store": f"file://{self.folder}/store",
            "catalogs": {"lake": {"url": self.catalog} if rest else {"warehouse": self.warehouse.as_uri()}},
            **config,
        }
        self.service = self.daemon("service", "serve", self.config)

    def connect(self, cluster: str) -> None:
        self.producer = Producer({**self.client(cluster), "transactional.id": "shop", "retry.backoff.ms": 10})
        self.producer.init_transactions(WAIT_MAX_S)
        self.producer.list_topics(TOPIC)

    def send(self, records: Sequence[Record], abort: bool = False) -> None:
        self.producer.begin_transaction()
        for record in records:
            details: Row = {"partition": record.partition, "timestamp": record.timestamp_ms, "headers": {"shop": "uk"}}
            self.producer.produce(TOPIC, record.value, record.key, **details)
        self.assertEqual(self.producer.flush(WAIT_MAX_S), 0)
        if abort:
            self.producer.abort_transaction(WAIT_MAX_S)
        else:
            self.committed += records
            self.producer.commit_transaction(WAIT_MAX_S)

    def apply(self, name: str, **keys: Any) -> None:
        file = {"table": f"shop.{name}", "cluster": "legacy", "topic": TOPIC, "catalog": "lake"}
        (self.folder / f"{name}.table.yaml").write_text(json.dumps({**file, "commit_interval": "100ms", **keys}))
        self.catch_up(name)

    def catch_up(self, *names: str) -> None:
        self.towpath("table apply --wait " + " ".join(f"{name}.table.yaml" for name in names))

    def status(self, name: str) -> Row:
        return json.loads(self.towpath(f"table status shop.{name} --json"))["tables"][0]

    def diff(self, name: str, exit_code: int = 0) -> Row:
        return json.loads(self.towpath(f"table diff shop.{name} --json", exit_code))["outcome"]["diff"]

    def address(self, name: str) -> Address:
        return Address(self.catalog, f"shop.{name}" if self.catalog else str(self.warehouse / "shop" / name))

    def expect_same(self, what: str, found: Sequence[Row], expected: Sequence[Row]) -> None:
        if differing := differences(found, expected):
            kinds = (f"{len(rows)} {kind}, such as {str(rows[0])[:3000]}" for kind, rows in differing.items())
            self.fail(f"{what}: " + "\n".join(kinds) + self.logs())

    def expect_readers(self, address: Address, expected: Sequence[Row]) -> None:
        self.assertTrue(expected)
        self.expect_same(f"PyIceberg, {address}", read_pyiceberg(address), expected)
        self.expect_same(f"DuckDB, {address}", read_duckdb(address), expected)
        self.expect_same(f"Java, {address}", java().on("read", address), expected)

    def expect(self, name: str, expected: Sequence[Row]) -> None:
        """The three readers and the diff agree with what was produced."""
        report = self.diff(name)
        self.assertEqual([report["rows"], report["compared"]], [len(expected)] * 2, name)
        self.expect_readers(self.address(name), expected)

    def outside(self, command: str, name: str) -> None:
        """Java would not retry a rewrite whose files Towpath has compacted meanwhile."""
        self.towpath(f"table pause shop.{name}")
        java().on(command, self.address(name))
        self.towpath(f"table resume shop.{name}")
