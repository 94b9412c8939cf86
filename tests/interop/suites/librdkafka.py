"""librdkafka's own tests, from the sources in the crate rdkafka-sys. A test is one of its numbered files."""

import functools
import json
import re
import shutil
from dataclasses import dataclass, replace
from pathlib import Path

import apache_kafka
import cache
from model import Attempt, Result, Suite, Test

VERSION, CRATE_VERSION = "2.12.1", "4.10.0"
CONFIGURE = ["--disable-optimization", "--disable-debug-symbols", "--disable-curl", "--disable-gssapi"]
LIMIT_S = 600
# Most tests of transactions ask for three replicas. With this change to test.c, they get the broker's default.
PATCH = (
    "rd_kafka_NewTopic_new(topicname, partition_cnt, replication_factor,",
    "rd_kafka_NewTopic_new(topicname, partition_cnt, replication_factor > 1 ? -1 : replication_factor,",
)

# These files are not marked as local, but they use only librdkafka's mock cluster.
MOCK_ONLY = {"0139", "0150"}
# A file stops at its first failure. In these long files, each subtest that these functions call is a test.
SPLIT_AT = {
    "0045": ["main_0045_subscribe_update", "main_0045_resubscribe_with_regex", "main_0045_subscribe_many_updates"],
    "0081": ["do_test_apis"],
    "0103": ["main_0103_transactions"],
    "0113": ["main_0113_cooperative_rebalance"],
}
# Tests that change or list the ACLs of the whole cluster.
USES_ACLS = re.compile(r"^(0109|0115|0119)|Acls|authorized_ops|DescribeTopics|DescribeCluster")
# The other files would do the same with both group protocols.
USES_GROUPS = re.compile(r"subscribe|_commit\(|commit[SA]|test_consume_msgs_easy|send_offsets|ConsumerGroup")


@dataclass(frozen=True)
class Invocation:
    number: str
    protocol: str
    scenario: str
    subtest: str
    quick: bool

    def run(self, attempt: Attempt) -> Result:
        root = built()
        attempt = replace(attempt, folder=attempt.folder / "tests")
        attempt.folder.mkdir()
        for path in ("src", "tests/java", "tests/fixtures"):
            (attempt.folder.parent / path).symlink_to(root / path)
        (attempt.folder / "test.conf").write_text(f"bootstrap.servers={attempt.cluster.bootstrap}\n")
        environment = {
            "TESTS": self.number,
            "TEST_CONSUMER_GROUP_PROTOCOL": self.protocol,
            "BROKERS": attempt.cluster.bootstrap,
            "KAFKA_PATH": str(apache_kafka.home()),
            "LD_LIBRARY_PATH": f"{root}/src:{root}/src-cpp",
        }
        if self.subtest:
            environment["SUBTESTS"] = f"{self.subtest}:"
        options = ["-L", "-V", apache_kafka.VERSION, "-s", self.scenario, *(["-Q"] if self.quick else [])]
        code, output = attempt.run([root / "tests/test-runner", *options], environment, LIMIT_S)
        return evaluate(code, output, self.subtest)


def evaluate(code: int, output: str, subtest: str) -> Result:
    output = re.sub(r"\x1b\[[0-9;]*m", "", output)
    if failure := re.search(r'^### Test ".*" failed at .*###\n(.*)', output, re.MULTILINE):
        return Result.failure(failure[1])
    if code != 0:
        return Result("failed", f"test-runner exited with code {code}")
    subtest_passed = re.search(rf"\[ {subtest}.*: PASS \(", output)
    subtest_skipped = re.search(rf"\[ {subtest}.*: SKIP: (.*?)( \]|$)", output, re.MULTILINE)
    if re.search(r"=== Test \d+_\w+ PASSED ===", output) and (subtest_passed or not (subtest or subtest_skipped)):
        return Result("passed")
    # The runner also reports the file's local tests as skipped.
    skipped = subtest_skipped or re.search(r"SKIPPING TEST: (?!Filtered)([^[\n]*)", output)
    return Result("skipped", skipped[1] if skipped else "the test does not apply to this configuration")


def tests(protocol: str) -> list[Test]:
    folder = built() / "tests"
    found = []
    for number, scenario in broker_tests((folder / "test.c").read_text()):
        file = next(path for path in folder.glob(f"{number}-*") if path.suffix in (".c", ".cpp"))
        source = file.read_text()
        if number in MOCK_ONLY or (protocol == "consumer" and not USES_GROUPS.search(source)):
            continue
        # The quick mode uses less data. It is off where it would omit subtests; in 0081, it omits only a repetition.
        quick = number == "0081" or not re.search(r"SUB_TEST0?\(|due to quick mode", source)
        for subtest in subtests(source, SPLIT_AT[number]) if number in SPLIT_AT and scenario == "default" else [""]:
            name = "/".join(filter(None, [file.stem, subtest, scenario if scenario != "default" else ""]))
            run = Invocation(number, protocol, scenario, subtest, quick).run
            found.append(Test(name, run, scenario == "default", lane="acls" if USES_ACLS.search(name) else ""))
    return found


def broker_tests(runner_source: str) -> list[tuple[str, str]]:
    """The numbers and scenarios of the tests that need a broker, except for manual tests and known issues."""
    entries = runner_source.partition("struct test tests[] = {")[2].partition("{NULL}};")[0].split("_TEST(")[1:]
    needs_broker = (entry for entry in entries if not re.search(r"TEST_F_(LOCAL|MANUAL|KNOWN_ISSUE)\b", entry))
    return sorted({(entry[:4], "noautocreate" if '"noautocreate"' in entry else "default") for entry in needs_broker})


def subtests(source: str, callers: list[str]) -> list[str]:
    functions = re.findall(r"^(?:static )?(?:void|int)\s+(\w+)\([^;{]*\{$(.*?)^\}", source, re.MULTILINE | re.DOTALL)
    bodies: dict[str, str] = dict(functions)
    calls = "".join(bodies[caller] for caller in callers)
    return [name for name, body in bodies.items() if "SUB_TEST" in body and f"{name}(" in calls]


@functools.cache
def built() -> Path:
    return cache.part(f"librdkafka-{VERSION}", (CRATE_VERSION, CONFIGURE, PATCH), build) / "librdkafka"


def build(folder: Path) -> None:
    (folder / "Cargo.toml").write_text(
        '[package]\nname = "fetch"\nedition = "2021"\n[lib]\npath = "lib.rs"\n[workspace]\n'
        f'[dependencies]\nrdkafka-sys = {{ version = "={CRATE_VERSION}", default-features = false }}\n'
    )
    metadata = cache.output_of(folder, "cargo", "metadata", "--format-version=1", fix="install Rust")
    crate = next(package for package in json.loads(metadata)["packages"] if package["name"] == "rdkafka-sys")
    root = folder / "librdkafka"
    shutil.copytree(Path(crate["manifest_path"]).parent / "librdkafka", root)
    runner = root / "tests/test.c"
    runner.write_text(runner.read_text().replace(*PATCH))
    fix = "sudo apt-get install build-essential libssl-dev zlib1g-dev rapidjson-dev default-jdk-headless"
    cache.output_of(root, "./configure", *CONFIGURE, fix=fix)
    if "WITH_RAPIDJSON 1" not in (root / "config.h").read_text():
        raise cache.Problem("RapidJSON is not installed, and the tests of transactional consumers need it", fix)
    cache.output_of(root, "make", "libs", fix=fix)
    cache.output_of(root / "tests", "make", "test-runner", fix=fix)
    java = root / "tests/java"
    cache.output_of(java, "javac", "-cp", f"{apache_kafka.home()}/libs/*", *java.glob("*.java"), fix=fix)


CLASSIC = Suite("librdkafka-classic", f"librdkafka {VERSION}, classic", lambda: tests("classic"), jobs=10)
CONSUMER = Suite("librdkafka-consumer", f"librdkafka {VERSION}, KIP-848", lambda: tests("consumer"), jobs=10)
