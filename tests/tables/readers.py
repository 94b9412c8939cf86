"""PyIceberg, DuckDB and Iceberg's Java library, each of which returns a table's rows in the same form."""

import datetime
import functools
import importlib
import json
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import apache_kafka
import cache
import duckdb
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.table import StaticTable, Table

Row = dict[str, Any]

ICEBERG = "1.12.0"
ARTIFACTS = [
    *(("org.apache.iceberg", f"iceberg-{part}", ICEBERG, "") for part in ["core", "data", "parquet", "orc"]),
    ("org.apache.iceberg", "iceberg-core", ICEBERG, "tests"),
    ("org.apache.hadoop", "hadoop-client-api", "3.4.1", ""),
    ("org.apache.hadoop", "hadoop-client-runtime", "3.4.1", ""),
    ("org.eclipse.jetty.ee10", "jetty-ee10-servlet", "12.0.25", ""),
    ("org.slf4j", "slf4j-nop", "2.0.17", ""),
    ("org.xerial", "sqlite-jdbc", "3.50.3.0", ""),
]


@dataclass(frozen=True)
class Address:
    """A table's name in the REST catalog at `catalog`, or its location if `catalog` is empty."""

    catalog: str
    table: str


def plain(value: Any) -> Any:
    """Omits null fields, and converts bytes to Latin-1 text and times to milliseconds."""
    if isinstance(value, dict):
        return {name: plain(field) for name, field in value.items() if field is not None}
    if isinstance(value, list):
        return [plain(element) for element in value]
    if isinstance(value, datetime.datetime):
        return round(value.timestamp() * 1000)
    return value.decode("latin-1") if isinstance(value, bytes) else value


def load(address: Address) -> Table:
    if address.catalog:
        return RestCatalog("lake", uri=address.catalog, warehouse="lake").load_table(address.table)
    return StaticTable.from_metadata(address.table)


def read_pyiceberg(address: Address) -> list[Row]:
    return scan(load(address))


def scan(table: Table, condition: str = "true") -> list[Row]:
    """PyIceberg returns a null list of structs as an empty list. No record of these tests has an empty one."""
    rows = plain(table.scan(condition).to_arrow().to_pylist())
    return [{name: value for name, value in row.items() if value != []} for row in rows]


@functools.cache
def database() -> duckdb.DuckDBPyConnection:
    connection = duckdb.connect(config={"autoinstall_known_extensions": False})
    for name in ["avro", "httpfs", "iceberg"]:
        package = Path(importlib.import_module(f"duckdb_extension_{name}").__path__[0])
        connection.load_extension(str(next(package.rglob(f"{name}.duckdb_extension"))))
    return connection


def query(sql: str) -> list[Row]:
    return plain(database().sql(sql).to_arrow_table().to_pylist())


def read_duckdb(address: Address) -> list[Row]:
    if not address.catalog:
        return query(f"SELECT * FROM iceberg_scan('{address.table}')")
    options = f"TYPE iceberg, ENDPOINT '{address.catalog}', AUTHORIZATION_TYPE 'none', ACCESS_DELEGATION_MODE 'none'"
    database().execute(f"DETACH DATABASE IF EXISTS lake; ATTACH 'lake' AS lake ({options})")
    return query(f"SELECT * FROM lake.{address.table}")


def java_class_path() -> str:
    def fetch(folder: Path) -> None:
        dependencies = "".join(
            f"<dependency><groupId>{group}</groupId><artifactId>{name}</artifactId>"
            f"<version>{version}</version><classifier>{classifier}</classifier></dependency>"
            for group, name, version, classifier in ARTIFACTS
        )
        apache_kafka.copy_dependencies(folder, dependencies)

    def build(folder: Path) -> None:
        cache.output_of(folder, "javac", "-proc:none", "-cp", jars, "-d", ".", source, fix="install a JDK")

    jars, source = f"{cache.part('iceberg', ARTIFACTS, fetch)}/libs/*", Path(__file__).with_name("Outsider.java")
    return f"{jars}:{cache.part('outsider', (ARTIFACTS, source.read_text()), build)}"


class Java(subprocess.Popen[bytes]):
    """A running `Outsider.java`, which exits at the end of its input."""

    def __init__(self) -> None:
        command = ["java", *apache_kafka.JVM.split(), "-cp", java_class_path(), "Outsider"]
        super().__init__(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def call(self, *request: str) -> Any:
        assert self.stdin and self.stdout
        self.stdin.write(json.dumps(request).encode() + b"\n")
        self.stdin.flush()
        response = self.stdout.readline()
        assert response, f"Iceberg's Java library failed in {request}"
        return json.loads(response)

    def on(self, command: str, address: Address) -> Any:
        return plain(self.call(command, address.catalog, address.table))
