"""Ordinary Kafka clients, and their ledger of what they have sent and received. Towpath never reads the ledger."""

import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition
from migration import WAIT_MAX_S

TOPIC = "views"
PARTITIONS = range(2)
RECORDS_PER_TRANSACTION = 6
TRANSACTION_INTERVAL_S = 0.3
ABORT_EVERY = 3

Config = dict[str, Any]


class Record(NamedTuple):
    partition: int
    offset: int
    value: bytes


def record_of(message: Message) -> Record:
    assert message.error() is None, message.error()
    return Record(message.partition(), message.offset(), message.value())


@dataclass
class Ledger:
    sent: int = 0
    # These records have the offsets that the broker has acknowledged to the producer.
    committed: list[Record] = field(default_factory=list)
    aborted: list[Record] = field(default_factory=list)
    # By group and cluster.
    consumed: dict[tuple[str, str], list[Record]] = field(default_factory=dict)


class Client:
    """Runs `work` in a thread. `work` returns when its event is set."""

    def __init__(self, work: Callable[[threading.Event], None]) -> None:
        self.stopping = threading.Event()
        self.outcome = ThreadPoolExecutor(1).submit(work, self.stopping)

    def raise_if_failed(self) -> None:
        if self.outcome.done():
            self.outcome.result()

    def stop(self) -> None:
        self.stopping.set()
        self.outcome.result(WAIT_MAX_S)


def send(producer: Producer, ledger: Ledger) -> list[Record]:
    """Sends the records of one transaction, each with a unique value."""
    reports: list[Message] = []
    for _ in range(RECORDS_PER_TRANSACTION):
        partition = ledger.sent % len(PARTITIONS)
        producer.produce(TOPIC, str(ledger.sent), partition=partition, on_delivery=lambda _, sent: reports.append(sent))
        ledger.sent += 1
    assert producer.flush(WAIT_MAX_S) == 0, "records were not acknowledged"
    return [record_of(report) for report in reports]


def produce(config: Config, ledger: Ledger, stopping: threading.Event) -> None:
    producer = Producer({**config, "transactional.id": "shop"})
    producer.init_transactions(WAIT_MAX_S)
    transactions = 0
    while not stopping.wait(TRANSACTION_INTERVAL_S):
        transactions += 1
        producer.begin_transaction()
        records = send(producer, ledger)
        if transactions % ABORT_EVERY == 0:
            producer.abort_transaction(WAIT_MAX_S)
            ledger.aborted.extend(records)
        else:
            producer.commit_transaction(WAIT_MAX_S)
            ledger.committed.extend(records)


def consume(config: Config, group: str, consumed: list[Record], stopping: threading.Event) -> None:
    intervals = {"auto.commit.interval.ms": 500, "heartbeat.interval.ms": 500}
    consumer = Consumer({**config, **intervals, "group.id": group, "auto.offset.reset": "earliest"})
    consumer.subscribe([TOPIC])
    while not stopping.is_set():
        message = consumer.poll(0.1)
        if message is not None:
            consumed.append(record_of(message))
    consumer.close()


def read_topic(config: Config) -> list[Record]:
    """Returns the committed records, without joining a group."""
    consumer = Consumer({**config, "group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True})
    consumer.assign([TopicPartition(TOPIC, partition, OFFSET_BEGINNING) for partition in PARTITIONS])
    records = []
    unfinished = set(PARTITIONS)
    while unfinished:
        message = consumer.poll(WAIT_MAX_S)
        assert message is not None, f"partitions {unfinished} were not read to their end"
        if message.error() and message.error().code() == KafkaError._PARTITION_EOF:
            unfinished.discard(message.partition())
        else:
            records.append(record_of(message))
    consumer.close()
    return records
