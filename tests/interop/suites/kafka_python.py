"""kafka-python's integration tests, from its source distribution."""

import functools
import sys
from pathlib import Path
from xml.etree import ElementTree

import apache_kafka
import cache
from model import Attempt, Result, Suite, Test

VERSION = "3.0.12"
PACKAGES = ["pytest==8.4.2", "pytest-mock==3.15.1", "pytest-timeout==2.4.0", "py==1.11.0"]
PACKAGES += ["lz4==4.4.5", "python-snappy==0.7.3", "zstandard==0.25.0"]
# The files for SASL and SSL start their own Apache Kafka, and cannot test another broker.
FILES = [f"test/integration/test_{area}_integration.py" for area in ("admin", "consumer", "producer")]
LIMIT_S = 180

# The source distribution lacks the module `test.service`. With an external broker, the fixtures only need its names.
SERVICE_MODULE = """\
class ExternalService:
    def __init__(self, host, port):
        pass


SpawnedService = None
"""


def run(node: str, attempt: Attempt) -> Result:
    sources, junit = fetched() / f"kafka_python-{VERSION}", attempt.folder / "junit.xml"
    environment = {
        "KAFKA_URI": f"kafka://{attempt.cluster.bootstrap}",
        "KAFKA_VERSION": apache_kafka.VERSION,
        "KAFKA_ROOT": str(apache_kafka.home()),
        "PYTHONPATH": str(sources),
    }
    options = ["-p", "no:cacheprovider", "--log-level=INFO", f"--junit-xml={junit}", f"{sources}/{node}"]
    code, _ = attempt.run([fetched() / "venv/bin/python", "-m", "pytest", *options], environment, LIMIT_S)
    return evaluate(code, junit.read_text() if junit.exists() else "<testsuites/>")


def evaluate(code: int, junit: str) -> Result:
    report = ElementTree.fromstring(junit)
    for failure in [*report.iter("failure"), *report.iter("error")]:
        return Result.failure(failure.get("message", ""))
    for skipped in report.iter("skipped"):
        return Result("skipped", skipped.get("message", ""))
    if code != 0 or report.find(".//testcase") is None:
        return Result("failed", f"pytest exited with code {code}, and reported no result")
    return Result("passed")


def tests() -> list[Test]:
    nodes = [line for line in (fetched() / "collected").read_text().splitlines() if "::" in line]
    return [Test(node.partition("::")[2], functools.partial(run, node), lane=lane_of(node)) for node in nodes]


def lane_of(node: str) -> str:
    """The admin tests describe and change the whole cluster, and the transactional tests share a transactional ID."""
    return next((lane for lane in ("test_admin_", "test_transactional_") if lane in node), "")


@functools.cache
def fetched() -> Path:
    return cache.part(f"kafka-python-{VERSION}", (PACKAGES, FILES, SERVICE_MODULE), fetch)


def fetch(folder: Path) -> None:
    fix = "install python3-venv, and check that pip reaches its index"
    python, sources = folder / "venv/bin/python", folder / f"kafka_python-{VERSION}"
    cache.output_of(folder, sys.executable, "-m", "venv", "venv", fix=fix)
    cache.output_of(folder, python, "-m", "pip", "install", *PACKAGES, fix=fix)
    download = ["download", "--no-deps", "--no-binary=kafka-python", f"kafka-python=={VERSION}"]
    cache.output_of(folder, python, "-m", "pip", *download, fix=fix)
    cache.output_of(folder, "tar", "-xf", f"{sources}.tar.gz", fix="install tar")
    # Without this file, Python's own package `test` takes precedence.
    (sources / "test/__init__.py").touch()
    (sources / "test/service.py").write_text(SERVICE_MODULE)
    collected = cache.output_of(sources, python, "-m", "pytest", "--collect-only", "-q", *FILES, fix=fix)
    (folder / "collected").write_text(collected)


SUITE = Suite("kafka-python", f"kafka-python {VERSION}", tests, jobs=3)
