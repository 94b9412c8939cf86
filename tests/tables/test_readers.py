"""Three independent readers find the topic's records in a table, whatever has happened to its files."""

import hmac
import os
from dataclasses import replace
from unittest import mock

import pyarrow.parquet
from lake import COLUMNS, Lake, latest, orders, rows_of
from pyiceberg.avro.file import AvroFile
from pyiceberg.io.pyarrow import PyArrowFileIO
from readers import Address, Row, load, query

BACKFILL = int(os.environ.get("TOWPATH_TEST_ORDERS", "200"))
SECRET = "a made-up secret of sufficient length"
PERSON = 17850


def hashed(value: object) -> str:
    return hmac.new(SECRET.encode(), str(value).encode(), "sha256").hexdigest()


def masked(row: Row) -> Row:
    kafka = {name: value for name, value in row["_kafka"].items() if name != "raw"}
    result: Row = {"_kafka": kafka | {"key": hashed(kafka["key"])}}
    if "customer" in row:
        result["customer"] = hashed(row["customer"])
    if "lines" in row:
        result |= {"order": row["order"], "lines": [{"sku": line["sku"]} for line in row["lines"]]}
    return result


class EmbeddedCatalog(Lake):
    is_rest = False

    def setUp(self) -> None:
        super().setUp()
        self.enterContext(mock.patch.dict(os.environ, MASK_SECRET=SECRET))
        self.start_lake(self.is_rest)
        self.mask = {
            "secret": "env:MASK_SECRET",
            "hash": ["_kafka.key", "customer"],
            "keep": ["order", "lines.sku", "_kafka.headers.shop"],
        }

    def test_every_mode_is_read_after_compaction_and_after_an_outside_rewrite(self) -> None:
        def expected() -> dict[str, list[Row]]:
            rows, raw = rows_of(self.committed), rows_of(self.committed, raw=True)
            return {"events": rows, "newest": latest(rows), "raw": raw, "masked": [masked(row) for row in rows]}

        def update(index: int) -> None:
            first, second, third = orders()[3 * index : 3 * index + 3]
            self.send([first], abort=True)
            self.send([replace(first, value=None), replace(second, value='{"order": '), third])
            self.catch_up(*names)

        def is_compacted(name: str) -> bool:
            summaries = [snapshot.summary for snapshot in load(self.address(name)).snapshots()]
            return any(summary and summary["towpath.rewrite"] == "compaction" for summary in summaries)

        names = list(expected())
        self.send(orders()[:BACKFILL])
        self.apply("events", columns=COLUMNS)
        self.apply("newest", columns=COLUMNS, mode="latest")
        self.apply("raw", format="raw")
        self.apply("masked", columns=COLUMNS, mask=self.mask)
        for index in range(12):
            update(index)
        self.until("the compactions", lambda: all(map(is_compacted, names)))
        self.assertEqual(len(query(self.status("events")["query"])), len(self.committed))
        for name, rows in expected().items():
            self.expect(name, rows)
            self.outside("rewrite", name)

        # No snapshot of Towpath is left, and every row is at another position. First the running writer continues,
        # and then a new one.
        update(12)
        self.outside("rewrite", "newest")
        self.service = self.daemon("service", "serve", self.config)
        update(13)
        for name, rows in expected().items():
            self.expect(name, rows)
        if not self.is_rest:
            self.expect_readers(Address(f"{self.service}/iceberg", "shop.newest"), expected()["newest"])

    def files_with(self, text: str) -> set[str]:
        """The suffixes of the warehouse's files that contain the text, after decoding."""
        found = set()
        for path in self.warehouse.rglob("*.*"):
            contents = str(path.read_bytes())
            if path.suffix == ".parquet":
                contents += str(pyarrow.parquet.ParquetFile(path).read().to_pylist())
            elif path.suffix == ".avro":
                with AvroFile(PyArrowFileIO().new_input(str(path))) as entries:
                    contents += str(list(entries))
            if text in contents:
                found.add(path.suffix)
        return found

    def test_outside_metadata_neither_hides_rows_nor_keeps_the_beginning_of_a_key(self) -> None:
        key = "annemarie.meyer@example.com"
        self.send([replace(orders()[0], key=key)])
        self.apply("events", columns=COLUMNS)
        self.outside("rewrite", "events")
        self.send(orders()[1:2])
        self.catch_up("events")
        self.expect("events", rows_of(self.committed))
        self.outside("delete", "events")
        # An engine's maintenance also removes orphan files.
        self.assertEqual(list(load(self.address("events")).scan().plan_files()), [])
        for path in self.warehouse.rglob("*.parquet"):
            path.unlink()
        self.assertEqual([self.files_with(key), self.files_with(key[:16])], [set(), {".avro"}])
        self.towpath(f"table erase shop.events --key {key} --now")
        with self.subTest("erasure"):
            self.assertEqual(self.files_with(key[:15]), set())

        self.apply("misplaced", columns=COLUMNS)
        self.outside("misplace", "misplaced")
        self.towpath("table diff shop.misplaced", 5, ["the partition value"])

    def test_an_erasure_and_a_stricter_mask_leave_nothing_in_any_file(self) -> None:
        key = f"customer-{PERSON}"
        own = next(record for record in orders() if record.key == key)
        # The only row of its day makes the key a bound in the manifest that Java writes.
        self.send([*orders()[:200], replace(own, timestamp_ms=1), replace(own, value=f'{{"customer": {PERSON},')])
        keys: Row = {"columns": COLUMNS, "erase": {"column": "customer"}}
        self.apply("events", **keys)
        self.outside("rewrite", "events")
        self.outside("tag", "events")
        self.assertEqual(self.files_with(key), {".parquet", ".avro"})

        self.towpath(f"table erase shop.events --key {PERSON} --now", 5, ["training"])
        self.outside("untag", "events")
        self.towpath("table erase shop.events --now")
        self.assertEqual(self.files_with(key), set())

        def remaining() -> list[Row]:
            return [row for row in rows_of(self.committed) if row["_kafka"]["key"] != key]

        self.expect("events", remaining())
        self.assertIn(".parquet", self.files_with("customer-"))
        self.apply("events", mask=self.mask, **keys)
        # A late record of the erased customer must be recognized, although its column is now hashed.
        self.send([own, *orders()[200:210]])
        self.expect("events", [masked(row) for row in remaining()])
        self.assertEqual(self.files_with("customer-") | self.files_with(hashed(PERSON)), set())


class RestCatalog(EmbeddedCatalog):
    is_rest = True
