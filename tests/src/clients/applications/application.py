"""Consumers of the Python libraries with default settings. `applications.rs` describes arguments and output."""

import asyncio
import importlib
import logging
import os
import sys
import tempfile
import threading
from collections.abc import Iterable
from itertools import chain

LIBRARY, BOOTSTRAP, TOPIC, *MEMBERS = sys.argv[1:]
STOPPING = threading.Event()

# Module and class of each assignor, in kafka-python and in aiokafka.
ASSIGNORS = {
    "range": ("range", "RangePartitionAssignor"),
    "roundrobin": ("roundrobin", "RoundRobinPartitionAssignor"),
    "sticky": ("sticky.sticky_assignor", "StickyPartitionAssignor"),
    "cooperative-sticky": ("cooperative_sticky", "CooperativeStickyAssignor"),
}


def report_record(member: str, headers: Iterable[tuple[str, bytes]]) -> None:
    os.write(1, f"record {member} {dict(headers)['towpath-test'].decode()}\n".encode())


def report_error(member: str, error: object) -> None:
    os.write(1, f"error {member} {error!r}\n".encode())


def assignor_class(package: str, assignor: str) -> type:
    module, name = ASSIGNORS[assignor]
    return getattr(importlib.import_module(f"{package}.coordinator.assignors.{module}"), name)


def confluent_kafka(member: str, group: str, assignor: str) -> None:
    from confluent_kafka import Consumer

    settings = {"bootstrap.servers": BOOTSTRAP, "group.id": group, "auto.offset.reset": "earliest"}
    if assignor != "range":
        settings["partition.assignment.strategy"] = assignor
    consumer = Consumer(settings)
    consumer.subscribe([TOPIC])
    while not STOPPING.is_set():
        message = consumer.poll(1)
        if message is not None and message.error():
            report_error(member, message.error())
        elif message is not None:
            report_record(member, message.headers())
    consumer.close()


def kafka_python(member: str, group: str, assignor: str) -> None:
    from kafka import KafkaConsumer

    settings = {} if assignor == "range" else {"partition_assignment_strategy": [assignor_class("kafka", assignor)]}
    consumer = KafkaConsumer(
        TOPIC, bootstrap_servers=BOOTSTRAP, group_id=group, auto_offset_reset="earliest", **settings
    )
    # Version 3.0.13 can join without the topic's metadata, and then hang in the rebalance that the metadata causes.
    while not (consumer.partitions_for_topic(TOPIC) or STOPPING.wait(0.1)):
        pass
    while not STOPPING.is_set():
        try:
            for record in chain.from_iterable(consumer.poll(1000).values()):
                report_record(member, record.headers)
        except Exception as error:
            logging.exception(member)
            report_error(member, error)
    consumer.close()


async def aiokafka(member: str, group: str, assignor: str) -> None:
    from aiokafka import AIOKafkaConsumer

    consumer = AIOKafkaConsumer(
        TOPIC,
        bootstrap_servers=BOOTSTRAP,
        group_id=group,
        auto_offset_reset="earliest",
        partition_assignment_strategy=[assignor_class("aiokafka", assignor)],
    )
    await consumer.start()
    while not STOPPING.is_set():
        for record in chain.from_iterable((await consumer.getmany(timeout_ms=1000)).values()):
            report_record(member, record.headers)
    await consumer.stop()


async def faust_streaming(member: str, group: str) -> None:
    import faust

    app = faust.App(
        group,
        broker=f"kafka://{BOOTSTRAP}",
        web_enabled=False,
        canonical_url=f"http://localhost/{member}",
        datadir=tempfile.mkdtemp(),
        loop=asyncio.get_running_loop(),
    )

    @app.agent(app.topic(TOPIC, value_serializer="raw"))
    async def process(stream: faust.Stream) -> None:
        async for event in stream.events():
            report_record(member, event.headers.items())

    await app.start()
    while not STOPPING.is_set() and not app.crashed:
        await asyncio.sleep(0.2)
    if app.crashed:
        report_error(member, app.crash_reason)
    await app.stop()


def consume(member: str, group: str, assignor: str) -> None:
    try:
        if LIBRARY == "aiokafka":
            asyncio.run(aiokafka(member, group, assignor))
        elif LIBRARY == "faust-streaming":
            asyncio.run(faust_streaming(member, group))
        else:
            {"confluent-kafka": confluent_kafka, "kafka-python": kafka_python}[LIBRARY](member, group, assignor)
    except Exception as error:
        logging.exception(member)
        report_error(member, error)


def run_member(member: str, orders: int) -> None:
    consumer = threading.Thread(target=consume, args=member.split(","), daemon=True)
    consumer.start()
    # The pipe ends without an order when the harness kills the parent process, or dies.
    if os.read(orders, 1):
        STOPPING.set()
        consumer.join(120)
    os._exit(0)


def main() -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(process)d %(levelname)s %(message)s")
    importlib.import_module(
        {"kafka-python": "kafka", "faust-streaming": "faust"}.get(LIBRARY, LIBRARY.replace("-", "_"))
    )
    orders, to_members = os.pipe()
    # One process for each member, because the sticky assignors keep a member's state in class attributes.
    for member in MEMBERS:
        if os.fork() == 0:
            os.close(to_members)
            run_member(member, orders)
    if sys.stdin.readline():
        os.write(to_members, bytes(len(MEMBERS)))
        for _ in MEMBERS:
            os.wait()


if __name__ == "__main__":
    main()
