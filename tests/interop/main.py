"""Runs independent test suites against Apache Kafka and the bundled broker, and compares the results.

Exits with 0 if every selected test has a result for both brokers, and differences.toml explains each
test that passes only on Kafka. TOWPATH_BIN_DIR names the folder of `towpath` (default: target/debug).
"""

import argparse
import json
import subprocess
import sys
from pathlib import Path

import apache_kafka
import brokers
import cache
import report
from results import Saved, folder_of
from suites import SUITES

HERE = Path(__file__).resolve().parent
DIFFERENCES = HERE / "differences.toml"
PAGE = cache.REPOSITORY / "docs/compatibility.md"

# Some tests connect to public or unroutable addresses, which do not exist in the namespace. All processes end with it.
ISOLATED = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
ISOLATED += ["sh", "-c", 'PATH=$PATH:/usr/sbin ip link set lo up && "$@"; exit', "sh"]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("tests/interop/run", description=__doc__)
    add = parser.add_argument
    add("--suite", action="append", choices=[suite.name for suite in SUITES], help="select a suite (repeatable)")
    add("--test", action="append", metavar="TEXT", help="select the tests whose name contains TEXT (repeatable)")
    add("--cluster", action="store_true", help="run on three brokers in three racks, instead of on one broker")
    mode = parser.add_mutually_exclusive_group().add_argument
    mode("--broker", choices=brokers.NAMES, help="run on one broker, and use the saved results of the other")
    mode("--saved", action="store_true", help="run nothing, and use the saved results of both brokers")
    mode("--list", action="store_true", help="fetch and build the suites, and list the selected tests")
    add("--publish", action="store_true", help="if the run passes, write the table to docs/compatibility.md")
    arguments = parser.parse_args()
    if arguments.publish and (arguments.suite or arguments.test or arguments.list):
        parser.error("--publish needs the results of all tests; run the selection first, then use --saved --publish")
    return arguments


def select(suites: list[str] | None, parts: list[str] | None) -> dict[str, list[str]]:
    selection = {
        suite.name: [test.name for test in suite.tests() if any(part in test.name for part in parts or [""])]
        for suite in SUITES
        if not suites or suite.name in suites
    }
    if not any(selection.values()):
        raise cache.Problem("no test matches", "list the tests with tests/interop/run --list")
    return selection


def measure(broker: str, count: int, selection: dict[str, list[str]]) -> None:
    cache.output_of(HERE, *ISOLATED, "true", fix="install util-linux and iproute2, and allow user namespaces")
    apache_kafka.home()
    command = [*ISOLATED, sys.executable, "-B", str(HERE / "measure.py"), broker, str(count), json.dumps(selection)]
    with subprocess.Popen(command) as process:
        try:
            code = process.wait()
        finally:
            # While it waits for its child, unshare ignores SIGINT.
            process.kill()
    if code != 0:
        sys.exit(2)


def compare(
    count: int, selection: dict[str, list[str]], differences: list[report.Difference]
) -> list[report.Comparison]:
    builds = {broker: brokers.build_of(broker) for broker in brokers.NAMES}
    comparisons = []
    for suite in SUITES:
        kafka, towpath = (Saved(broker, builds[broker], suite, folder_of(count)) for broker in brokers.NAMES)
        for test in selection.get(suite.name, []):
            explanation = report.explanation_of(differences, f"{suite.name} {test}", towpath.of(test))
            comparisons.append(report.Comparison(suite, test, kafka.of(test), towpath.of(test), explanation))
    return comparisons


def print_report(comparisons: list[report.Comparison], differences: list[report.Difference]) -> None:
    print(report.verdict(comparisons)[1], report.table(comparisons), report.RULES, sep="\n\n")
    print(report.counting(comparisons))
    listed = {test for difference in differences for test in difference.tests}
    for test in comparisons:
        name = f"{test.suite.name} {test.test}"
        if test.is_unexplained:
            print(f"unexplained: {name} {test.towpath.outcome}: {test.towpath.reason}")
        elif name in listed and test.towpath.outcome == "passed":
            print(f"note: {name} passes, although {DIFFERENCES.name} lists it")
    if any(test.is_unexplained for test in comparisons):
        print("fix: read the logs in tests/interop/results; fix the broker, or add to tests/interop/differences.toml")
    elif not all(test.is_complete for test in comparisons):
        missing = "kafka" if any(test.kafka.outcome == "not run" for test in comparisons) else "towpath"
        print(f"fix: run these tests with --broker {missing}; results of another build of the broker are not used")


def main() -> int:
    arguments = parse_arguments()
    count = 3 if arguments.cluster else 1
    differences = [known for known in report.read_differences(DIFFERENCES) if arguments.cluster or not known.cluster]
    binary = brokers.towpath_binary()
    if not (arguments.list or arguments.broker == "kafka" or binary.is_file()):
        raise cache.Problem(f"{binary} does not exist", "run `cargo build --bin towpath`, or set TOWPATH_BIN_DIR")
    selection = select(arguments.suite, arguments.test)
    if arguments.list:
        print("\n".join(f"{suite} {test}" for suite, tests in selection.items() for test in tests))
        return 0
    if not arguments.saved:
        for broker in [arguments.broker] if arguments.broker else brokers.NAMES:
            measure(broker, count, selection)
    comparisons = compare(count, selection, differences)
    print_report(comparisons, differences)
    passed, _ = report.verdict(comparisons)
    if passed and arguments.publish:
        if arguments.cluster:
            on_one_broker = [known for known in differences if not known.cluster]
            report.publish(PAGE, comparisons, report.BEGIN_CLUSTER, published=on_one_broker)
        else:
            report.publish(PAGE, comparisons)
    return 0 if passed else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except cache.Problem as problem:
        print(problem, file=sys.stderr)
        sys.exit(2)
    except KeyboardInterrupt:
        sys.exit(130)
