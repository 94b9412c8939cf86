"""The producer and the feature builder. They are ordinary Kafka clients, and know nothing of Towpath."""

import itertools
import random
import threading
from dataclasses import dataclass, field
from pathlib import Path

from confluent_kafka import Consumer, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from ledger import Ledger, now_ms
from redis import Redis

TOPIC = "views"
GROUP = "feature-builder"
EVENTS_PER_S = 50
USERS = 5_000
# An event takes this long from the user's device to the producer, so the record's timestamp is not its time.
UPLOAD_MS = 200
KEY = SerializationContext(TOPIC, MessageField.KEY)
VALUE = SerializationContext(TOPIC, MessageField.VALUE)


@dataclass
class Applications:
    bootstrap: str
    registry_url: str
    store: Redis
    # The builder processes no event before it is this old.
    late_s: float = 0
    ledger: Ledger = field(default_factory=Ledger)
    stopping: threading.Event = field(default_factory=threading.Event)

    def wait_until(self, due_ms: float) -> bool:
        """Returns false if the applications are stopping."""
        return not self.stopping.wait(max(due_ms - now_ms(), 0) / 1_000)

    def produce(self) -> None:
        """Events occur at a fixed rate, whether or not the broker responds."""
        registry = SchemaRegistryClient({"url": self.registry_url})
        serialize_key = AvroSerializer(registry, '"string"')
        serialize_value = AvroSerializer(registry, Path(__file__).with_name("view.avsc").read_text())
        producer = Producer({"bootstrap.servers": self.bootstrap, "enable.idempotence": True, "log_level": 0})
        for event_ms in itertools.count(now_ms(), 1_000 // EVENTS_PER_S):
            if not self.wait_until(event_ms + UPLOAD_MS):
                break
            user = f"user-{random.randrange(USERS)}"
            view = {"user_id": user, "product": f"sku-{random.randrange(100)}", "occurred_at": event_ms}
            self.ledger.add_event(event_ms)
            producer.produce(TOPIC, key=serialize_key(user, KEY), value=serialize_value(view, VALUE))
            producer.poll(0)
        producer.flush(1)

    def build_features(self) -> None:
        """Stores each user's latest view with the time of the event, and only then marks it for the commit."""
        deserialize = AvroDeserializer(SchemaRegistryClient({"url": self.registry_url}))
        consumer = Consumer(
            {
                "bootstrap.servers": self.bootstrap,
                "group.id": GROUP,
                "auto.offset.reset": "earliest",
                "enable.auto.offset.store": False,
                "auto.commit.interval.ms": 200,
                "log_level": 0,
            }
        )
        consumer.subscribe([TOPIC])
        while not self.stopping.is_set():
            message = consumer.poll(0.1)
            if message is None or message.error():
                continue
            view = deserialize(message.value(), VALUE)
            event_ms = round(view["occurred_at"].timestamp() * 1_000)
            if not self.wait_until(event_ms + self.late_s * 1_000):
                break
            self.store.hset(f"session:{view['user_id']}", mapping={"product": view["product"], "event_time": event_ms})
            self.ledger.mark_served(event_ms)
            consumer.store_offsets(message)
        consumer.close()
