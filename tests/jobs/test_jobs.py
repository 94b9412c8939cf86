"""A Spark job and a Flink job move between two Apache Kafka clusters, as docs/guides/streams.md describes.

Both jobs read two topics with the same history. Only one topic's plan keeps the offsets; the other topic is the
control, in which the same check must find skipped and repeated records.
"""

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from urllib.parse import urlencode

import programs
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from migration import WAIT_MAX_S, Migration, request

IDENTICAL, CONTROL = "identical", "control"
TOPICS = [IDENTICAL, CONTROL]
PARTITION_COUNT = 2
PARTITIONS = [(topic, index) for topic in TOPICS for index in range(PARTITION_COUNT)]


@dataclass
class Harm:
    skipped: int = 0
    repeated: int = 0
    # Aborted records, deleted records and fillers.
    unexpected: int = 0


class Jobs(Migration):
    def setUp(self) -> None:
        super().setUp()
        self.jobs = {"spark": programs.spark(), "flink": programs.flink()}
        self.committed: dict[tuple[str, int], list[str]] = {partition: [] for partition in PARTITIONS}
        for cluster, address in self.bootstrap.items():
            self.start(cluster, *programs.kafka(self.folder / cluster, address))
        self.admins = {cluster: AdminClient(self.client(cluster)) for cluster in self.bootstrap}
        for admin in self.admins.values():
            admin.list_topics(timeout=WAIT_MAX_S)
        self.serve(lambda _: {})

    def test_jobs_move_and_return_with_every_record_once(self) -> None:
        self.create_topics_with_deleted_records()
        self.write("legacy")
        self.link(IDENTICAL, topics=[IDENTICAL], groups=[{"name": f"flink-{IDENTICAL}"}])
        self.link(CONTROL, topics=[CONTROL], groups=[{"name": f"flink-{CONTROL}"}], offsets="translated")
        self.start_jobs("legacy")
        self.write("legacy")
        self.await_jobs()
        self.until(
            "Flink's first commits",
            lambda: all(offset > 0 for topic in TOPICS for _, offset in self.stored_offsets("legacy", topic)),
        )
        groups = self.admins["legacy"].list_consumer_groups().result().valid
        self.assertEqual([group.group_id for group in groups if "spark" in group.group_id], [])
        self.stop_jobs()
        for job in self.jobs:
            self.assertEqual([self.harm(job, topic) for topic in TOPICS], [Harm(), Harm()], job)

        self.await_stored_offsets(of="legacy", on="modern")
        # This backlog exceeds the control's shift, so its stored offsets exist on the target, and no job fails.
        self.write("legacy", count=100)
        self.move("cutover --accept memberless")
        self.start_jobs("modern")
        self.await_jobs()
        self.move("cutover --producers")
        self.redeploy_producer(old="legacy", new="modern")
        self.stop_jobs()
        for job in self.jobs:
            self.assertEqual(self.harm(job, IDENTICAL), Harm(), job)
            self.assertGreater(self.harm(job, CONTROL).skipped, 0, job)

        self.await_stored_offsets(of="modern", on="legacy")
        self.write("modern")
        self.move("rollback --accept memberless")
        self.start_jobs("legacy")
        self.await_jobs()
        self.move("rollback --producers")
        self.redeploy_producer(old="modern", new="legacy")
        self.stop_jobs()
        for job in self.jobs:
            self.assertEqual(self.harm(job, IDENTICAL), Harm(), job)
            self.assertGreater(self.harm(job, CONTROL).repeated, 0, job)
        self.await_stored_offsets(of="legacy", on="modern")
        self.check_condition_at_every_offset()

    def move(self, command: str) -> None:
        for family in TOPICS:
            self.towpath(f"{command} {family}")

    def create_topics_with_deleted_records(self) -> None:
        admin = self.admins["legacy"]
        for created in admin.create_topics([NewTopic(topic, PARTITION_COUNT) for topic in TOPICS]).values():
            created.result()
        producer = Producer(self.client("legacy"))
        starts = [TopicPartition(topic, index, 30 + 7 * index) for topic, index in PARTITIONS]
        for start in starts:
            for _ in range(start.offset):
                producer.produce(start.topic, "deleted", partition=start.partition)
        self.assertEqual(producer.flush(WAIT_MAX_S), 0)
        for deleted in admin.delete_records(starts).values():
            deleted.result()

    def write(self, cluster: str, count: int = 20) -> None:
        with self.open_transaction(cluster, count):
            pass

    @contextmanager
    def open_transaction(self, cluster: str, count: int) -> Iterator[None]:
        """Sends `count` records to each partition. On exit, it commits them, and then aborts one more.

        Each log then ends with a gap. Flink stores the offset at its start, and Spark the offset at its end.
        """
        producer = Producer({**self.client(cluster), "transactional.id": "shop"})
        producer.init_transactions(WAIT_MAX_S)
        producer.begin_transaction()
        for (topic, index), values in self.committed.items():
            for _ in range(count):
                values.append(f"{topic} {index} {len(values)}")
                producer.produce(topic, values[-1], partition=index)
        self.assertEqual(producer.flush(WAIT_MAX_S), 0)
        yield
        producer.commit_transaction(WAIT_MAX_S)
        producer.begin_transaction()
        for topic, index in PARTITIONS:
            producer.produce(topic, "aborted", partition=index)
        self.assertEqual(producer.flush(WAIT_MAX_S), 0)
        producer.abort_transaction(WAIT_MAX_S)

    def redeploy_producer(self, old: str, new: str) -> None:
        """The link has changed its direction, so the transactions on the old side are direct writes."""
        self.write(old)
        self.until("equal end offsets", lambda: self.end_offsets(old) == self.end_offsets(new))
        # In a rolling redeploy, instances write on both sides at once. The sides order these records differently.
        with self.open_transaction(old, count=5):
            self.write(new)
        self.until("equal end offsets", lambda: self.end_offsets(old) == self.end_offsets(new))
        ends = self.end_offsets(new)
        self.write(new)
        self.await_jobs()
        self.until(
            "checkpoints after the reordered records",
            lambda: all(offset > ends[index] for index, offset in self.stored_offsets(new, IDENTICAL)),
        )

    def end_offsets(self, cluster: str) -> list[int]:
        consumer = Consumer({**self.client(cluster), "group.id": "reader", "isolation.level": "read_uncommitted"})
        partitions = [TopicPartition(IDENTICAL, index) for index in range(PARTITION_COUNT)]
        ends = [consumer.get_watermark_offsets(partition, WAIT_MAX_S)[1] for partition in partitions]
        consumer.close()
        return ends

    def start_jobs(self, cluster: str) -> None:
        for job, command in self.jobs.items():
            (self.folder / job / "output").mkdir(parents=True, exist_ok=True)
            (self.folder / job / "stop").unlink(missing_ok=True)
            self.start(job, *command, self.folder / job, self.bootstrap[cluster], *TOPICS)

    def await_jobs(self) -> None:
        last = {values[-1] for values in self.committed.values()}
        self.until("the last records", lambda: all(last <= set(self.output(job)) for job in self.jobs))

    def stop_jobs(self) -> None:
        for job in self.jobs:
            (self.folder / job / "stop").touch()
        for job in self.jobs:
            self.assertEqual(self.processes.pop(job).wait(WAIT_MAX_S), 0, self.logs())

    def output(self, job: str) -> list[str]:
        return [line for file in self.folder.glob(f"{job}/output/part-*") for line in file.read_text().splitlines()]

    def harm(self, job: str, topic: str) -> Harm:
        received = Counter(self.output(job))
        expected = [value for index in range(PARTITION_COUNT) for value in self.committed[topic, index]]
        return Harm(
            skipped=sum(received[value] == 0 for value in expected),
            repeated=sum(received[value] > 1 for value in expected),
            unexpected=len(set(received).difference(*self.committed.values())),
        )

    def stored_offsets(self, cluster: str, topic: str) -> list[tuple[int, int]]:
        """The partitions and offsets in Spark's newest checkpoint, and those that Flink has committed."""
        newest = max(self.folder.glob("spark/checkpoint/offsets/[0-9]*"), key=lambda file: int(file.name))
        of_spark = json.loads(newest.read_text().splitlines()[-1])[topic]
        consumer = Consumer({**self.client(cluster), "group.id": f"flink-{topic}"})
        of_flink = consumer.committed([TopicPartition(topic, index) for index in range(PARTITION_COUNT)], WAIT_MAX_S)
        consumer.close()
        stored = [(int(index), offset) for index, offset in of_spark.items()]
        return stored + [(committed.partition, committed.offset) for committed in of_flink]

    def translates_to_itself(self, topic: str, index: int, offset: int) -> bool:
        url = f"{self.service}/v1/families/{topic}/translate?"
        url += urlencode({"topic": topic, "partition": index, "offset": offset})
        return all(request(f"{url}&reverse={reverse}")["translated"] == offset for reverse in ["false", "true"])

    def await_stored_offsets(self, of: str, on: str) -> None:
        """The manual's condition for a move must come true without further records, and not for the control."""
        # Flink does not wait for its last commit, so its savepoint can be anywhere up to the end offsets.
        stored = self.stored_offsets(of, IDENTICAL) + list(enumerate(self.end_offsets(of)))
        self.until(f"{stored} on {on}", lambda: all(self.translates_to_itself(IDENTICAL, *each) for each in stored))
        ends = self.end_offsets(on)
        for index, offset in stored:
            self.assertLessEqual(offset, ends[index])
        for index, offset in self.stored_offsets(of, CONTROL):
            self.assertFalse(self.translates_to_itself(CONTROL, index, offset))

    def check_condition_at_every_offset(self) -> None:
        """Wherever the manual lets a job move, both sides must have the same records left."""
        logs = [self.first_partition(cluster) for cluster in self.bootstrap]
        self.assertNotEqual(logs[0], logs[1], "the redeploys must have reordered some records")
        for offset in range(min(logs[0]), max(logs[0]) + 2):
            if self.translates_to_itself(IDENTICAL, 0, offset):
                on_source, on_target = ([value for at, value in log.items() if at >= offset] for log in logs)
                self.assertCountEqual(on_source, on_target, offset)

    def first_partition(self, cluster: str) -> dict[int, bytes]:
        settings = {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True}
        consumer = Consumer({**self.client(cluster), **settings})
        consumer.assign([TopicPartition(IDENTICAL, 0, OFFSET_BEGINNING)])
        values = {}
        while not (record := consumer.poll(WAIT_MAX_S)).error():
            values[record.offset()] = record.value()
        self.assertEqual(record.error().code(), KafkaError._PARTITION_EOF)
        consumer.close()
        return values
