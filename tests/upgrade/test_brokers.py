"""A cluster of an earlier release is upgraded one broker at a time, under a transactional producer and a group.

packaging/test-upgrade runs this file before test_upgrade.py, which replaces the earlier program.
"""

import json
import subprocess
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from confluent_kafka.admin import AdminClient, NewTopic
from migration import TOWPATH, WAIT_MAX_S, Migration, request
from ports import free_port
from traffic import PARTITIONS, TOPIC, Client, Ledger, Record, consume, produce, read_topic

EARLIER, NEW = TOWPATH, TOWPATH.with_suffix(".new")
NODES = [1, 2, 3]
RECORDS_PER_STAGE = 120
# Both versions upload, merge, sweep and delete within each stage. Ranges settle so early that some are sealed.
STORAGE = {
    "segment_age_max_ms": 100,
    "merge_run_bytes": 200,
    "maintenance_interval_ms": 500,
    "orphan_sweep_interval_ms": 3_000,
    "delete_grace_ms": 5_000,
    "tail_cache_bytes_max": 0,
    "snapshot_inline_bytes_max": 0,
}


class RollingUpgrade(Migration):
    def test_no_record_is_lost_and_the_format_changes_only_after_the_last_broker(self) -> None:
        self.addresses = {node: f"127.0.0.1:{free_port()}" for node in NODES}
        self.store = f"file://{self.folder}/store"
        self.ledger = Ledger()
        for node in NODES:
            self.restart(node, EARLIER)
        config = {"bootstrap.servers": ",".join(self.addresses.values()), "log_level": 0}
        admin = AdminClient(config)
        admin.create_topics([NewTopic(TOPIC, len(PARTITIONS))])[TOPIC].result()
        consumed: list[Record] = []
        self.producer = Client(partial(produce, config, self.ledger))
        consumer = Client(partial(consume, config, "ranker", consumed))
        for client in (self.producer, consumer):
            self.addCleanup(client.stopping.set)
        self.await_records()

        # The second broker returns to the earlier version once, which it could not do after a change of format.
        for node, program in [(2, NEW), (1, NEW), (2, EARLIER), (3, NEW), (2, NEW)]:
            self.restart(node, program)
            self.await_records()
        status = partial(self.run_json, "status", "--bootstrap", self.addresses[1])
        self.under_load("the new format", lambda: not status()["store"]["has_previous_format"])
        self.under_load("sealed ranges", lambda: "index objects" in [it["what"] for it in self.audit()["accounts"]])
        self.processes["broker-1"].kill()
        self.restart(1, NEW)
        self.await_records()

        self.producer.stop()
        self.until("the group has every record", lambda: set(consumed) >= set(self.ledger.committed))
        consumer.stop()
        self.assertEqual(sorted(consumed), sorted(self.ledger.committed))
        self.assertEqual(sorted(read_topic(config)), sorted(self.ledger.committed))
        self.assertEqual(self.audit()["findings"], [])
        print(f"{len(consumed)} committed and {len(self.ledger.aborted)} aborted records")

    def restart(self, node: int, program: Path) -> None:
        name, http = f"broker-{node}", f"127.0.0.1:{free_port()}"
        own = {"node_id": node, "listen": self.addresses[node], "http": http, "data": name}
        (self.folder / f"{name}.yaml").write_text(json.dumps({**own, "store": self.store, "storage": STORAGE}))
        self.start(name, program, "broker", "--cluster", "--config", f"{name}.yaml")
        self.until(name, lambda: request(f"http://{http}/readyz"))

    def await_records(self) -> None:
        goal = len(self.ledger.committed) + RECORDS_PER_STAGE
        self.under_load(f"{goal} records", lambda: len(self.ledger.committed) >= goal)

    def under_load(self, what: str, check: Callable[[], bool]) -> None:
        def holds() -> bool:
            self.producer.raise_if_failed()
            return check()

        self.until(what, holds)

    def audit(self) -> Any:
        return self.run_json("audit", "--store", self.store, "--checksums")

    def run_json(self, *arguments: str) -> Any:
        done = subprocess.run([NEW, "broker", *arguments, "--json"], capture_output=True, timeout=WAIT_MAX_S)
        return json.loads(done.stdout)
