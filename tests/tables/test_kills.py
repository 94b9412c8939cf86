"""Kills and replaces the service at random moments, while it writes, compacts and moves tables between clusters."""

import itertools
import json
import os
import random
import signal
import subprocess
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from lake import COLUMNS, PARTITIONS, TOPIC, Lake, differences, latest, orders, rows_of
from migration import TOWPATH, WAIT_MAX_S, request
from ports import free_port
from readers import Row, load, read_pyiceberg

KILLS = int(os.environ.get("TOWPATH_TEST_KILLS", "6"))
SEED = int(os.environ.get("TOWPATH_SEED", random.randrange(2**32)))
TABLES = ["events", "newest"]


class Kills(Lake):
    def test_identical_offsets_leave_each_record_once_through_kills_moves_and_cancel(self) -> None:
        self.broker("modern", forwards=True)
        self.run_faults(last_cluster="modern")
        self.towpath("cancel shop --reason test")
        self.finish(on="legacy")

    def test_translated_offsets_leave_each_record_once_through_kills_moves_and_complete(self) -> None:
        self.start("modern", TOWPATH.with_name("apache-kafka"), "4.1.1")
        # Unlike a kill, SIGTERM lets the launcher stop its JVM.
        self.addCleanup(self.processes["modern"].wait)
        self.addCleanup(self.processes["modern"].terminate)

        def addresses() -> list[str]:
            return [line for line in (self.folder / "modern.log").read_text().splitlines() if line.startswith("127.")]

        self.until("Apache Kafka", addresses)
        self.bootstrap["modern"] = addresses()[0]
        self.run_faults(last_cluster="legacy")
        self.towpath("cutover shop --producers --reason test")
        self.towpath("complete shop --accept no-stop --reason test")
        self.finish(on="modern")

    def run_faults(self, last_cluster: str) -> None:
        print(f"TOWPATH_SEED={SEED}", file=sys.stderr)
        self.dice, self.stopped, self.active = random.Random(SEED), threading.Event(), "service"
        subprocess.run(["openssl", "genpkey", "-algorithm", "ed25519", "-out", self.folder / "key.pem"], check=True)
        self.start_lake(signing_key=f"file:{self.folder}/key.pem")
        self.send(orders()[:50])
        self.link("shop", topics=[TOPIC])
        self.apply("events", columns=COLUMNS)
        self.apply("newest", columns=COLUMNS, mode="latest")
        with ThreadPoolExecutor() as pool:
            producing = pool.submit(self.produce_until_stopped)
            try:
                for kill in range(KILLS):
                    self.kill(by_standby=kill % 50 == 10)
                    if kill % 10 == 2:
                        self.replace_a_hanging_service()
                    if kill % 10 == 4:
                        self.move_all("modern" if self.status("events")["cluster"] == "legacy" else "legacy")
                        self.expect_prefix()
                self.move_all(last_cluster)
            finally:
                self.stopped.set()
            producing.result()
        # However the random moves went, the table gets rows from both clusters.
        self.send(orders()[:10])
        self.until("a row from " + last_cluster, lambda: self.has_rows_from(last_cluster))

    def has_rows_from(self, cluster: str) -> bool:
        return any(row["_kafka"]["cluster"] == cluster for row in read_pyiceberg(self.address("events")))

    def produce_until_stopped(self) -> None:
        dice, source = random.Random(SEED), itertools.cycle(orders())
        while not self.stopped.wait(0.1):
            records = itertools.islice(source, dice.randint(1, 3))
            records_and_tombstones = [replace(one, value=None) if dice.random() < 0.1 else one for one in records]
            self.send(records_and_tombstones, abort=dice.random() < 0.2)

    def move_all(self, cluster: str) -> None:
        self.catch_up(*TABLES)
        for name in TABLES:
            self.towpath(f"table move shop.{name} --to {cluster}")

    def launch(self, name: str, *options: str) -> str:
        http = f"127.0.0.1:{free_port()}"
        config = {"data": f"{self.folder}/{name}", "http": http, **self.config}
        (self.folder / f"{name}.yaml").write_text(json.dumps(config))
        self.start(name, TOWPATH, "serve", "--config", f"{name}.yaml", *options)
        return f"http://{http}"

    def other(self) -> str:
        return "second" if self.active == "service" else "service"

    def activate(self, name: str, url: str) -> None:
        self.active, self.service = name, url
        self.until(name, lambda: request(f"{url}/readyz"))

    def strike(self, signal_number: int) -> subprocess.Popen[bytes]:
        """Sends the signal during moves. Half of the signals follow a new metadata file, to interrupt a commit."""
        commands = [
            [str(TOWPATH), "table", "move", f"shop.{name}", "--to", self.dice.choice(["legacy", "modern"])]
            for name in TABLES
        ]
        with open(self.folder / "moves.log", "a") as log:
            moves = [subprocess.Popen([*line, "--service", self.service], stdout=log, stderr=log) for line in commands]
        self.stopped.wait(self.dice.uniform(0, 0.8))
        if self.dice.random() < 0.5:
            folder = self.warehouse / "shop" / self.dice.choice(TABLES) / "metadata"
            modified = folder.stat().st_mtime_ns
            for _ in range(1000):
                if self.stopped.wait(0.001) or folder.stat().st_mtime_ns != modified:
                    break
            self.stopped.wait(self.dice.uniform(0, 0.02))
        service = self.processes.pop(self.active)
        self.assertIsNone(service.poll(), self.logs())
        service.send_signal(signal_number)
        for move in moves:
            move.kill()
            move.wait()
        return service

    def kill(self, by_standby: bool) -> None:
        standby = self.launch(self.other(), "--standby") if by_standby else None
        self.strike(signal.SIGKILL).wait()
        if standby:
            self.activate(self.other(), standby)
        else:
            self.activate(self.active, self.launch(self.active))

    def replace_a_hanging_service(self) -> None:
        stale = self.strike(signal.SIGSTOP)
        self.activate(self.other(), self.launch(self.other()))
        self.catch_up(*TABLES)
        stale.send_signal(signal.SIGCONT)
        stale.wait(WAIT_MAX_S)

    def expect_prefix(self) -> None:
        found = read_pyiceberg(self.address("events"))
        counts = Counter(row["_kafka"]["partition"] for row in found)
        rows = rows_of(list(self.committed))
        prefix = [row for row in rows if row["_kafka"]["ordinal"] < counts[row["_kafka"]["partition"]]]
        self.expect_same("during the kills", found, prefix)

    def finish(self, on: str) -> None:
        self.assertEqual([self.status(name)["cluster"] for name in TABLES], [on, on])
        self.connect(on)
        self.send(orders()[:30])
        rows = rows_of(self.committed)
        self.expect("events", rows)
        self.expect("newest", latest(rows))

        events = self.address("events")
        moves = max(moves_in(read_pyiceberg(events), partition) for partition in range(PARTITIONS))
        commits = load(events).metadata.last_sequence_number
        print(f"{KILLS} kills, {moves} moves, {commits} commits, {len(rows)} rows", file=sys.stderr)
        self.assertGreaterEqual(moves, max(1, KILLS // 20))

        # The planted fault keeps the number of rows. Both the checker and the diff must find it.
        self.outside("corrupt", "events")
        found = differences(read_pyiceberg(events), rows)
        self.assertEqual({kind: len(found[kind]) for kind in found}, {"missing": 1, "duplicated": 1, "altered": 1})
        self.assertEqual(self.diff("events", exit_code=5)["duplicated"], 1)


def moves_in(rows: list[Row], partition: int) -> int:
    own = [row["_kafka"] for row in rows if row["_kafka"]["partition"] == partition]
    own.sort(key=lambda kafka: kafka["ordinal"])
    return sum(before["cluster"] != after["cluster"] for before, after in itertools.pairwise(own))
