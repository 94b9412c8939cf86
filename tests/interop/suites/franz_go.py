"""The tests of franz-go's package `kgo` that need a broker, from its Go module."""

import functools
import json
import re
from pathlib import Path

import brokers
import cache
from model import Attempt, Result, Suite, Test

MODULE, VERSION = "github.com/twmb/franz-go", "1.22.2"
# The number of records that each ETL test sends through its three groups. The suite's default is 500,000.
RECORDS = 30_000
LIMIT_S = 300

NEEDS_BROKER = re.compile(r"newTestClient\(|tmpTopic|adm\(\)|getSeedBrokers\(|scramSeeds")
PROGRESS = re.compile(r"^deleting | completed in ")
# These tests have six variants, and run once for each group protocol. They hang if four variants are filtered out.
ETL_TESTS = ("TestGroupETL", "TestTxnEtl")
OTHER_VARIANTS = {"classic": "./^848$", "consumer": "^cooperative-sticky$"}


def run(name: str, options: list[str], attempt: Attempt) -> Result:
    environment = {
        "KGO_SEEDS": attempt.cluster.bootstrap,
        "KGO_TEST_RF": str(attempt.cluster.broker_count),
        "KGO_TEST_RECORDS": str(RECORDS),
        "KGO_TEST_SCRAM_SEEDS": attempt.cluster.scram_bootstrap,
        "KGO_TEST_SCRAM": f"{brokers.USER}:{brokers.PASSWORD}",
    }
    options = ["-test.v", f"-test.timeout={LIMIT_S}s", f"-test.run=^{name}$", *options]
    code, output = attempt.run([built() / "kgo.test", *options], environment, LIMIT_S + 30)
    return evaluate(code, output, name)


def evaluate(code: int, output: str, name: str) -> Result:
    messages = re.findall(r"^(?:panic: |\s+\w+_test\.go:\d+: )(.*)", output, re.MULTILINE)
    reason = "; ".join([message for message in messages if not PROGRESS.search(message)][:3])
    if code != 0:
        return Result.failure(reason or f"exited with code {code}")
    # Go reports a test as passed if its subtests were skipped. An ETL test also passes if it gives up its checks.
    if f"--- PASS: {name} (" not in output or "--- SKIP: " in output or "skipping validation" in output:
        return Result("skipped", reason)
    return Result("passed")


def tests() -> list[Test]:
    found = []
    for file in sorted(Path((built() / "sources").read_text()).glob("*_test.go")):
        for name, body in re.findall(r"^func (Test\w+)\(t (.*?)^\}", file.read_text(), re.MULTILINE | re.DOTALL):
            if name in ETL_TESTS:
                for protocol, others in OTHER_VARIANTS.items():
                    options = [f"-test.skip=^{name}$/{others}"]
                    found.append(Test(f"{name}/{protocol}", functools.partial(run, name, options)))
            elif name == "TestGroupSimple":
                # Its variant for KIP-848 is skipped unless the classic variant has already queried the API versions.
                found.append(Test(name, functools.partial(run, name, ["-test.parallel=1"])))
            elif NEEDS_BROKER.search(body):
                found.append(Test(name, functools.partial(run, name, [])))
    return found


@functools.cache
def built() -> Path:
    return cache.part(f"franz-go-{VERSION}", MODULE, build)


def build(folder: Path) -> None:
    def go(*arguments: str) -> str:
        return cache.output_of(folder, "go", *arguments, fix="install Go from https://go.dev/dl")

    go("mod", "init", "towpath.test/interop")
    go("get", "-t", f"{MODULE}/pkg/kgo@v{VERSION}")
    go("test", "-c", "-vet=off", "-o", "kgo.test", f"{MODULE}/pkg/kgo")
    (folder / "sources").write_text(json.loads(go("list", "-json", f"{MODULE}/pkg/kgo"))["Dir"])


SUITE = Suite("franz-go", f"franz-go {VERSION}", tests, jobs=4)
