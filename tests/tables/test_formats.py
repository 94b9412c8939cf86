"""Tables of topics whose schemas come from a registry, and change."""

import json
from decimal import Decimal

from formats import SCHEMAS, avro, avro_order, avro_record, framed, protobuf_order, registry
from lake import TOPIC, Lake, java, orders
from readers import Row, plain, read_duckdb, read_pyiceberg


class Formats(Lake):
    def test_readers_find_every_version_of_a_schema(self) -> None:
        def price(precision: int) -> Row:
            return {"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": 2}

        versions = [
            avro_record("Note", n="int", price=price(4), tags={"type": "map", "values": "int"}),
            avro_record("Note", n="long", price=price(30), tags={"type": "map", "values": "long"}, customer="string"),
        ]
        url = self.enterContext(registry([*SCHEMAS, *({"schema": json.dumps(schema)} for schema in versions)]))
        self.start_lake(clusters={"legacy": {"bootstrap": self.bootstrap["legacy"], "schema_registry": {"url": url}}})
        sample = [json.loads(record.value or "") for record in orders()[:40]]
        first = framed(5, avro(1), b"\x02\x7f", *map(avro, [1, "a", 2, 0]))
        self.produce(TOPIC, [*map(avro_order, sample), first])
        self.apply("mixed")
        second = framed(6, avro(1 << 40), b"\x02\xff", *map(avro, [1, "b", 1 << 40, 0, "ann"]))
        self.produce(TOPIC, [*map(protobuf_order, sample), second])
        self.catch_up("mixed")

        notes = [
            {"n": 1, "price": Decimal("1.27"), "tags": {"a": 2}},
            {"n": 1 << 40, "price": Decimal("-0.01"), "tags": {"b": 1 << 40}, "customer__string": "ann"},
        ]
        address = self.address("mixed")
        for rows in [read_pyiceberg(address), read_duckdb(address), java().on("read", address)]:
            for row in rows:
                self.assertEqual(row.pop("_kafka")["kind"], "value")
                if "n" in row:
                    row |= {"price": Decimal(str(row["price"])), "tags": dict(row["tags"])}
            self.assertCountEqual(rows, plain(sample) * 2 + notes)
        self.assertEqual(self.diff("mixed")["compared"], 82)
