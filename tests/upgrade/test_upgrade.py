"""An earlier release begins a migration between two Apache Kafka clusters, and the new release finishes it.

packaging/test-upgrade runs this file. It provides the earlier program as `towpath`, and the new one as `towpath.new`.
"""

import json
import time
from collections import Counter
from collections.abc import Callable
from functools import partial

import programs
from confluent_kafka import KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec
from migration import TOWPATH, WAIT_MAX_S, Migration
from traffic import PARTITIONS, TOPIC, Client, Ledger, Record, consume, produce, read_topic

SOURCE, TARGET = "legacy", "modern"
FAMILY = "views"
GROUPS = ["ranker", "archiver"]
# Each stage has at least this many committed records, which span an aborted transaction.
RECORDS_PER_STAGE = 24


class Upgrade(Migration):
    def setUp(self) -> None:
        super().setUp()
        self.started = time.monotonic()
        self.ledger = Ledger()
        self.clients: dict[str, Client] = {}
        for cluster, address in self.bootstrap.items():
            self.start(cluster, *programs.kafka(self.folder / cluster, address))
        self.admins = {cluster: AdminClient(self.client(cluster)) for cluster in self.bootstrap}
        for admin in self.admins.values():
            admin.list_topics(timeout=WAIT_MAX_S)

    def test_an_upgrade_keeps_every_offset_and_delivers_each_record_once(self) -> None:
        self.create_topic_with_deleted_records()
        self.start_producer(SOURCE)
        self.start_consumers(SOURCE)
        self.await_consumption("the applications run", ranker=SOURCE, archiver=SOURCE)

        self.serve(lambda _: {})
        # The limits suit a busy machine, because this test measures no times.
        groups = [{"name": group, "pause_max": "30s"} for group in GROUPS]
        self.link(FAMILY, topics=[TOPIC], groups=groups, offsets="identical", gates={"lag_max": "10s"})
        linked = self.end_offsets(SOURCE)
        self.until("the filling and the backlog", lambda: self.has_reached(TARGET, linked))
        self.start_consumers(TARGET)
        self.move("cutover --group ranker")
        self.await_consumption(f"{self.version()} links, and moves one group", ranker=TARGET, archiver=SOURCE)
        self.towpath(f"evidence export {FAMILY} --output earlier.evidence")
        (self.folder / "earlier.pem").write_text((self.folder / "service/signing-key.pub.pem").read_text())

        self.upgrade()
        self.await_consumption(f"{self.version()} continues the mirror", ranker=TARGET, archiver=SOURCE)
        self.move("rollback --group ranker")
        self.await_consumption("the group rolls back", ranker=SOURCE, archiver=SOURCE)
        self.move("cutover")
        self.await_consumption("both groups move", ranker=TARGET, archiver=TARGET)
        self.move("cutover --producers")
        self.await_consumption("the link copies direct writes", ranker=TARGET, archiver=TARGET)
        # Offsets would differ if the producer wrote to the target before its last direct writes had arrived there.
        self.stop_producer()
        self.start_producer(TARGET)
        self.await_consumption("the producer moves", ranker=TARGET, archiver=TARGET)
        self.stop_producer()
        self.complete()

        self.check_ledger()
        self.check_evidence()

    def upgrade(self) -> None:
        service = self.processes.pop("service")
        service.terminate()
        self.assertEqual(service.wait(WAIT_MAX_S), 0, self.logs())
        self.await_consumption("a backlog grows while the service is stopped", archiver=SOURCE)
        TOWPATH.with_suffix(".new").replace(TOWPATH)
        self.serve(lambda _: {})

    def complete(self) -> None:
        last = set(self.ledger.committed[-RECORDS_PER_STAGE:])
        self.until("the last records", lambda: all(last <= set(self.consumed_by(group)) for group in GROUPS))
        for group in GROUPS:
            self.clients[f"{group} on {SOURCE}"].stop()
        self.towpath(f"diff {FAMILY}")
        # The source has no ACLs, and its quiet period has not passed.
        self.towpath(f"complete {FAMILY} --accept no-stop --accept strays --when-ready=90s")
        for client in self.clients.values():
            client.stop()
        self.report("the migration completes")

    def check_ledger(self) -> None:
        committed = len(self.ledger.committed)
        aborted = len(self.ledger.aborted)
        self.assertEqual(self.ledger.sent, committed + aborted)
        self.report(f"{self.ledger.sent} records were sent: {committed} committed and {aborted} aborted")
        for cluster in self.bootstrap:
            self.expect_committed_records(f"cluster {cluster} stores", read_topic(self.client(cluster)))
        for group in GROUPS:
            self.expect_committed_records(f"group {group} consumed", self.consumed_by(group))

    def expect_committed_records(self, subject: str, records: list[Record]) -> None:
        expected = Counter(self.ledger.committed)
        found = Counter(records)
        if found != expected:
            self.fail(f"{subject} other records: missing {list(expected - found)}, extra {list(found - expected)}")
        self.report(f"{subject} {len(records)} records: each committed one once, at its acknowledged offset")

    def check_evidence(self) -> None:
        self.towpath(f"evidence export {FAMILY} --output final.evidence")
        earlier = self.verified_entries("earlier.evidence")
        final = self.verified_entries("final.evidence")
        self.assertEqual(final[: len(earlier)], earlier)
        self.assertGreater(len(final), len(earlier))
        authors = Counter(json.loads(entry.partition(" ")[2])["software"] for entry in final)
        counts = ", ".join(f"{count} entries of {software}" for software, count in authors.items())
        self.report(f"both bundles verify with the earlier key, and form one chain: {counts}")

    def verified_entries(self, bundle: str) -> list[str]:
        self.towpath(f"evidence verify {bundle} --trust earlier.pem")
        _header, *entries = (self.folder / bundle).read_text().splitlines()
        return entries

    def create_topic_with_deleted_records(self) -> None:
        admin = self.admins[SOURCE]
        admin.create_topics([NewTopic(TOPIC, len(PARTITIONS))])[TOPIC].result()
        producer = Producer(self.client(SOURCE))
        starts = [TopicPartition(TOPIC, partition, 30 + 7 * partition) for partition in PARTITIONS]
        for start in starts:
            for _ in range(start.offset):
                producer.produce(TOPIC, "deleted", partition=start.partition)
        self.assertEqual(producer.flush(WAIT_MAX_S), 0)
        for deleted in admin.delete_records(starts).values():
            deleted.result()

    def start_producer(self, cluster: str) -> None:
        self.add_client("producer", Client(partial(produce, self.client(cluster), self.ledger)))

    def stop_producer(self) -> None:
        self.clients["producer"].stop()
        self.until("equal end offsets", lambda: self.end_offsets(SOURCE) == self.end_offsets(TARGET))

    def start_consumers(self, cluster: str) -> None:
        for group in GROUPS:
            consumed = self.ledger.consumed.setdefault((group, cluster), [])
            self.add_client(f"{group} on {cluster}", Client(partial(consume, self.client(cluster), group, consumed)))

    def add_client(self, name: str, client: Client) -> None:
        self.clients[name] = client
        self.addCleanup(client.stop)

    def move(self, command: str) -> None:
        self.towpath(f"{command} {FAMILY} --when-ready=90s")

    def await_consumption(self, claim: str, **cluster_of_group: str) -> None:
        """Waits until each group has consumed, on its cluster, records that were committed after this call."""
        first = len(self.ledger.committed)
        self.until("new records", lambda: len(self.ledger.committed) >= first + RECORDS_PER_STAGE)
        values = {record.value for record in self.ledger.committed[first:]}
        consumed = [self.ledger.consumed[group, cluster] for group, cluster in cluster_of_group.items()]
        self.until(claim, lambda: all(values <= {record.value for record in records} for records in consumed))
        self.report(claim)

    def until(self, what: str, check: Callable[[], object]) -> None:
        def holds() -> object:
            for client in self.clients.values():
                client.raise_if_failed()
            return check()

        super().until(what, holds)

    def consumed_by(self, group: str) -> list[Record]:
        return self.ledger.consumed[group, SOURCE] + self.ledger.consumed[group, TARGET]

    def end_offsets(self, cluster: str) -> dict[int, int]:
        request = {TopicPartition(TOPIC, partition): OffsetSpec.latest() for partition in PARTITIONS}
        responses = self.admins[cluster].list_offsets(request)
        return {key.partition: response.result().offset for key, response in responses.items()}

    def has_reached(self, cluster: str, offsets: dict[int, int]) -> bool:
        try:
            ends = self.end_offsets(cluster)
        except KafkaException:
            # A new partition may have no leader yet.
            return False
        return all(ends[partition] >= offsets[partition] for partition in PARTITIONS)

    def version(self) -> str:
        return self.towpath("--version").strip()

    def report(self, claim: str) -> None:
        print(f"ok    {claim} (at {time.monotonic() - self.started:.0f} s)")
