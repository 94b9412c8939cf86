"""An exactly-once application that writes one invoice for each order, with its setup and its checks.

usage: billing.py (create | order | bill | progress | verify)
"""

import sys
import time
import uuid
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition, admin
from waiting import until

PARTITIONS = 6
ORDER_INTERVAL_S = 0.02


def login(user: str) -> dict[str, object]:
    return {
        "bootstrap.servers": "127.0.0.1:9191,127.0.0.1:9192,127.0.0.1:9193",
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": user,
        "sasl.password": f"{user}-password",
    }


def create() -> None:
    """No configuration file has the application's user or its ACLs, so only the backup can restore them."""
    client = admin.AdminClient(login("admin"))
    scram = admin.ScramCredentialInfo(admin.ScramMechanism.SCRAM_SHA_512, 4096)
    user = admin.UserScramCredentialUpsertion("billing", scram, b"billing-password")
    resources = [("TOPIC", "orders"), ("TOPIC", "invoices"), ("GROUP", "billing"), ("TRANSACTIONAL_ID", "billing")]
    acls = [admin.AclBinding(kind, name, "LITERAL", "User:billing", "*", "ALL", "ALLOW") for kind, name in resources]
    topics = [admin.NewTopic(name, PARTITIONS) for name in ["orders", "invoices", "private"]]
    results = client.alter_user_scram_credentials([user]) | client.create_acls(acls) | client.create_topics(topics)
    for result in results.values():
        result.result()


def order() -> None:
    """Prints each acknowledged order, until the process is killed."""
    producer = Producer(login("billing") | {"enable.idempotence": True})
    while True:
        name = uuid.uuid4().hex
        producer.produce("orders", name, name, on_delivery=lambda error, it: error or print(it.value().decode()))
        producer.poll(0)
        time.sleep(ORDER_INTERVAL_S)


def bill() -> None:
    """Prints a line for each transaction, until the process is killed."""
    producer = Producer(login("billing") | {"transactional.id": "billing"})
    producer.init_transactions()
    group = {"group.id": "billing", "group.instance.id": "billing", "auto.offset.reset": "earliest"}
    consumer = Consumer(login("billing") | group | {"enable.auto.commit": False})
    consumer.subscribe(["orders"])
    while True:
        orders = [record for record in consumer.consume(200, 0.05) if not record.error()]
        if not orders:
            continue
        producer.begin_transaction()
        for record in orders:
            invoice = b"invoice for " + record.value()
            producer.produce("invoices", invoice, invoice)
        offsets = consumer.position(consumer.assignment())
        producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
        producer.commit_transaction()
        print(len(orders))


def progress() -> None:
    """Waits until both processes have done more work."""
    for name, count in [("orders.txt", 50), ("transactions.txt", 3)]:
        await_more_lines(Path(name), count)


def await_more_lines(path: Path, count: int) -> None:
    goal = path.read_text().count("\n") + count
    until(f"{goal} lines in {path}", lambda: path.read_text().count("\n") >= goal)


def read(topic: str) -> list[str]:
    consumer = Consumer(login("admin") | {"group.id": "check", "enable.partition.eof": True})
    remaining = set(range(PARTITIONS))
    consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in remaining])
    values = []
    while remaining:
        record = consumer.poll(60)
        assert record is not None, f"{topic} is unreadable"
        if not record.error():
            values.append(record.value().decode())
        elif record.error().code() == KafkaError._PARTITION_EOF:
            remaining.discard(record.partition())
    consumer.close()
    return sorted(values)


def verify() -> None:
    until("one invoice for each order", lambda: read("invoices") == [f"invoice for {it}" for it in read("orders")], 60)
    orders = set(read("orders"))
    assert orders > set(Path("orders-before-backup.txt").read_text().split()), "the backup lacks acknowledged orders"
    lost = set(Path("orders.txt").read_text().split()) - orders
    assert lost, "the original cluster was not ahead of its backup"
    assert set(admin.AdminClient(login("billing")).list_topics(timeout=60).topics) == {"orders", "invoices"}
    print(f"{len(orders)} orders have one invoice each, and {len(lost)} were newer than the backup")


if __name__ == "__main__":
    {"create": create, "order": order, "bill": bill, "progress": progress, "verify": verify}[sys.argv[1]]()
