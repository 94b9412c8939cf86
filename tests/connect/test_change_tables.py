"""Debezium fills tables through both settings of the JSON converter, and their values equal the database's."""

import datetime
import uuid
from dataclasses import dataclass
from decimal import Context, Decimal
from typing import Any

from lake import Lake
from migration import request
from ports import free_port
from readers import Row, database
from servers import DEBEZIUM, DEBEZIUM_POSTGRES, start_mysql, start_postgres, start_worker


@dataclass(frozen=True)
class Column:
    sql: str
    # The type in a table file, for records without a schema. None if the file cannot declare the encoding.
    declared: str | None
    literals: tuple[str, str]


SHARED = {
    "big": Column("BIGINT", "long", ("9223372036854775807", "-9007199254740993")),
    "small": Column("SMALLINT", "int", ("-32768", "0")),
    "price": Column("DECIMAL(10,2)", "decimal_base64(10,2)", ("19.99", "-1.28")),
    "wide": Column("DECIMAL(38,9)", "decimal_base64(38,9)", ("-" + "9" * 29 + ".999999999", "0")),
    "ratio": Column("DOUBLE PRECISION", "double", ("0.1", "-1.5e300")),
    "name": Column("VARCHAR(40)", "string", ("'Zoë \"Z\" 東京'", "''")),
    "born": Column("DATE", "date_days", ("'1969-12-31'", "'9999-12-31'")),
    "opens": Column("TIME(6)", "long", ("'23:59:59.999999'", "'00:00:00'")),
}
MILLIS = ("'2024-02-29 12:34:56.789'", "'1999-12-31 23:59:59'")
MICROS = ("'2024-02-29 12:34:56.789012'", "'1955-11-05 06:00:00.000001'")
ZONED = ("'2024-02-29 12:34:56.789012+05:30'", "'2001-01-01 00:00:00+00:00'")
MYSQL = SHARED | {
    "millis": Column("DATETIME(3)", "timestamp_ms", MILLIS),
    "micros": Column("DATETIME(6)", "timestamp_us", MICROS),
    "zoned": Column("TIMESTAMP(6) NULL", "timestamp", ZONED),
    "photo": Column("BLOB", "binary", ("x'00ff10'", "''")),
    "size": Column("ENUM('s', 'xl')", "string", ("'s'", "'xl'")),
    "built": Column("YEAR", "int", ("1901", "2155")),
}
POSTGRES = SHARED | {
    "millis": Column("TIMESTAMP(3)", "timestamp_ms", MILLIS),
    "micros": Column("TIMESTAMP", "timestamp_us", MICROS),
    "zoned": Column("TIMESTAMPTZ", "timestamp", ZONED),
    "photo": Column("BYTEA", "binary", (r"'\x00ff10'", "''")),
    "paid": Column("BOOLEAN", "boolean", ("true", "false")),
    "token": Column("UUID", "string", ("gen_random_uuid()", "gen_random_uuid()")),
    "amount": Column("NUMERIC", None, ("19.990", "-12345678901234.5")),
    "prices": Column("NUMERIC(10,2)[]", None, ("'{19.99,NULL}'", "'{}'")),
}


def comparable(value: Any) -> Any:
    """The databases run in UTC. A table stores a time of day in microseconds, and UUID and plain NUMERIC as text."""
    if isinstance(value, datetime.datetime) and value.tzinfo is None:
        return value.replace(tzinfo=datetime.UTC)
    if isinstance(value, datetime.time):
        value = datetime.datetime.combine(datetime.date.min, value) - datetime.datetime.min
    if isinstance(value, datetime.timedelta):
        return value // datetime.timedelta(microseconds=1)
    if isinstance(value, Decimal):
        return f"{value.normalize(Context(prec=38)):f}"
    return str(value) if isinstance(value, uuid.UUID) else value


class ChangeTables(Lake):
    maxDiff = None

    def test_the_values_equal_those_in_mysql(self) -> None:
        self.start_lake()
        worker = start_worker(self, "legacy", DEBEZIUM)
        mysql = start_mysql(self)
        self.fill(mysql.cursor(), MYSQL)
        for server_id, name in enumerate(["embedded", "bare"], 7):
            config = {
                "connector.class": "io.debezium.connector.mysql.MySqlConnector",
                "database.port": mysql.port,
                "database.user": "root",
                "database.server.id": server_id,
                "schema.history.internal.kafka.topic": f"history-{name}",
                "schema.history.internal.kafka.bootstrap.servers": self.bootstrap["legacy"],
            }
            self.capture(worker, name, config)
        self.change_and_compare(mysql.cursor(), MYSQL)

    def test_the_values_equal_those_in_postgresql(self) -> None:
        self.start_lake()
        worker = start_worker(self, "legacy", DEBEZIUM_POSTGRES)
        port = free_port()
        cursor = start_postgres(self, port).cursor()
        self.fill(cursor, POSTGRES)
        for name in ["embedded", "bare"]:
            config = {
                "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
                "database.port": port,
                "database.user": "postgres",
                "database.dbname": "postgres",
                "plugin.name": "pgoutput",
                "slot.name": name,
            }
            self.capture(worker, name, config)
        self.change_and_compare(cursor, POSTGRES)

    def fill(self, cursor: Any, columns: dict[str, Column]) -> None:
        cursor.execute("CREATE SCHEMA shop")
        definitions = ", ".join(f"{name} {column.sql}" for name, column in columns.items())
        cursor.execute(f"CREATE TABLE shop.items (id INT PRIMARY KEY, {definitions})")
        self.insert(cursor, columns, 10)

    def insert(self, cursor: Any, columns: dict[str, Column], first_id: int) -> None:
        rows = zip(*([*column.literals, "NULL"] for column in columns.values()), strict=True)
        for row_id, literals in enumerate(rows, first_id):
            cursor.execute(f"INSERT INTO shop.items VALUES ({row_id}, {', '.join(literals)})")

    def capture(self, worker: str, name: str, config: Row) -> None:
        """Starts a connector, and waits for its snapshot. Only the records of `embedded` have a schema."""
        config |= {"database.hostname": "127.0.0.1", "database.password": "", "table.include.list": "shop.items"}
        config |= {"topic.creation.default.partitions": 1, "topic.creation.default.replication.factor": 1}
        for part in ["key", "value"]:
            config[f"{part}.converter"] = "org.apache.kafka.connect.json.JsonConverter"
            config[f"{part}.converter.schemas.enable"] = name == "embedded"
        self.until("the worker", lambda: request(f"{worker}/health"))
        request(f"{worker}/connectors/{name}/config", "PUT", {**config, "topic.prefix": name})
        self.until("the snapshot", lambda: len(self.read("legacy", f"{name}.shop.items")) == 3)

    def change_and_compare(self, cursor: Any, columns: dict[str, Column]) -> None:
        self.towpath("table draft --cluster legacy --topic embedded.shop.items")
        self.assertIn("format: connect", (self.folder / "embedded.shop.items.table.yaml").read_text())
        self.apply("embedded", topic="embedded.shop.items", mode="latest", format="connect")
        declared = {"id": "int"} | {name: column.declared for name, column in columns.items() if column.declared}
        self.apply("bare", topic="bare.shop.items", mode="latest", columns={"after": declared})

        self.insert(cursor, columns, 20)
        self.insert(cursor, columns, 30)
        cursor.execute("ALTER TABLE shop.items ADD tax DECIMAL(5,3)")
        cursor.execute("UPDATE shop.items SET price = price * 2, tax = 0.075 WHERE id = 30")
        cursor.execute("DELETE FROM shop.items WHERE id = 31")
        cursor.execute("UPDATE shop.items SET id = 99 WHERE id = 32")
        self.compare(cursor, "embedded", ["id", *columns, "tax"])
        self.compare(cursor, "bare", list(declared))

    def compare(self, cursor: Any, table: str, names: list[str]) -> None:
        def stored() -> list[Row]:
            sql = f"SELECT after.* FROM iceberg_scan('{self.address(table).table}') ORDER BY after.id"
            return database().sql(sql).to_arrow_table().to_pylist()

        with self.subTest(table):
            self.until("the last change", lambda: stored()[-1]["id"] == 99)
            cursor.execute(f"SELECT {', '.join(names)} FROM shop.items ORDER BY id")
            expected = [dict(zip(names, map(comparable, row), strict=True)) for row in cursor.fetchall()]
            self.assertEqual([{name: comparable(value) for name, value in row.items()} for row in stored()], expected)
            self.assertEqual(self.diff(table)["compared"], len(expected))
            self.assertEqual(self.status(table)["alarms"], [])
