"""The move of many groups between two single Kafka brokers: tests/bench/run-sizes groups [--groups N].

One family has a topic of 20 partitions, and groups without members. Each round cuts all groups over, and rolls them
back. The CPU times are those of the service, and of both brokers. TOWPATH_BINARIES works as in sizes.py.
"""

import argparse
import tempfile
from contextlib import ExitStack

from idle import Kafka, KafkaEstate
from sizes import VERBS, Json, Size, binaries, line, with_cpu

PARTITIONS = 20


def measure(label: str, binary: str, options: argparse.Namespace) -> None:
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="towpath-groups-"))
        estate = KafkaEstate(binary, folder, Kafka(options.kafka, stack), Kafka(options.kafka, stack))
        stack.callback(estate.close)
        size = Size("groups", 1, options.groups, PARTITIONS)
        estate.fill(size)
        linked, output = estate.link(size)
        if not linked or not estate.wait_until_equal(linked):
            raise SystemExit(f"the family is not linked and compared: {output}")
        [family] = estate.families()
        for number in range(1, options.rounds + 1):
            row: Json = {}
            for command in VERBS:
                estate.timed(row, command, family, "--reason", "measured")
            line([label, str(number), *(with_cpu(row, command) for command in VERBS)])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--groups", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=3, help="the first round has brokers that are not warmed up")
    parser.add_argument("--kafka", metavar="PROGRAM", default="target/debug/apache-kafka")
    options = parser.parse_args()
    heading = ["binary", "round", *VERBS]
    line(heading)
    line(["---"] * len(heading))
    for label, binary in binaries():
        measure(label, binary, options)


if __name__ == "__main__":
    main()
