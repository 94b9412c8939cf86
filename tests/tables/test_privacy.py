"""What the service and its commands add to masks and erasures."""

import json

from formats import avro, avro_record, framed, registry
from lake import TOPIC, Lake
from readers import read_duckdb

ADDRESS = "ann@example.com"


class Privacy(Lake):
    def test_a_new_event_type_keeps_nothing_until_the_mask_lists_it(self) -> None:
        schemas = [avro_record(name, name="string") for name in ["Product", "Customer"]]
        url = self.enterContext(registry([{"schema": json.dumps(schema)} for schema in schemas]))
        self.start_lake(clusters={"legacy": {"bootstrap": self.bootstrap["legacy"], "schema_registry": {"url": url}}})

        def names() -> list[str]:
            return [row.get("name", "") for row in read_duckdb(self.address("names"))]

        self.apply("names", mask={"keep": ["name"]})
        self.produce(TOPIC, [framed(1, avro("lamp"))])
        self.until("an alarm", lambda: "any new event type" in str(self.status("names")["alarms"]))
        self.catch_up("names")
        self.assertEqual(self.status("names")["alarms"], [])

        self.produce(TOPIC, [framed(2, avro("Ann"))])
        self.catch_up("names")
        self.assertCountEqual(names(), ["lamp", ""])
        self.assertIn("event type that the mask does not list", str(self.status("names")["alarms"]))

        self.apply("names", mask={"keep": ["name"], "event_types": ["Product", "Customer"]})
        self.produce(TOPIC, [framed(2, avro("Bob"))])
        self.catch_up("names")
        self.assertCountEqual(names(), ["lamp", "", "Bob"])
        self.assertEqual(self.diff("names")["compared"], 3)

    def test_a_spreadsheets_keys_are_erased_and_the_history_keeps_no_dropped_name(self) -> None:
        self.start_lake()
        self.produce(TOPIC, [json.dumps({"user_id": user, ADDRESS: 1}) for user in [1, 2, 3]], {ADDRESS: b""})
        self.apply("users", columns={"user_id": "long"}, mask={"keep": ["user_id"]}, erase={"column": "user_id"})
        status = self.status("users")
        self.assertEqual([status["dropped"], status["dropped_unnamed"]], [[], 6])

        self.towpath("table erase shop.users --key 1 --key user-2", 1, ["key 2 of the request cannot be a value"])
        (self.folder / "keys.csv").write_text('Ticket\tUser ID\r\n3\t"1"\r\n3\t2.0\r\n', encoding="utf-16")
        self.towpath("table erase shop.users --keys keys.csv --now", 0, ["2 rows of 2 keys", "searched user_id"])
        self.assertEqual([row["user_id"] for row in read_duckdb(self.address("users"))], [3])

        def files_with(text: str) -> list[str]:
            files = [path for path in [*self.folder.glob("store/**/*"), *self.folder.glob("*.log")] if path.is_file()]
            return [str(path) for path in files if text.encode() in path.read_bytes()]

        self.processes["service"].terminate()
        self.processes["service"].wait()
        self.assertEqual(files_with(ADDRESS), [])
        # Released versions saved these names with every command on the table.
        for path in self.folder.glob("store/linker/history/*.json"):
            saved = path.read_text()
            path.write_text(saved.replace('"dropped":[],"dropped_unnamed":6', f'"dropped":["{ADDRESS}"]'))
        self.assertTrue(files_with(ADDRESS))
        self.service = self.daemon("service", "serve", self.config)
        self.until("a history without the address", lambda: not files_with(ADDRESS))
