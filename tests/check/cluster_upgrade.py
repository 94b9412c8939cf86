"""Upgrades the stores of a released version to clusters: cluster_upgrade.py TOWPATH_BINARY VERSION.tar.gz

The module `estate` is beside the archive. It starts the archive's daemons, and reads what they store.
"""

import json
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import estate
from confluent_kafka.admin import AdminClient
from waiting import until

WAIT_MAX_S = 120


def expect(claim: str, found: object, expected: object) -> None:
    if found != expected:
        sys.exit(f"FAIL  {claim}: {found} instead of {expected}")
    print(f"pass  {claim}", flush=True)


def await_leaders(bootstrap: str, brokers: set[int]) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})

    def leaders() -> set[int]:
        topics = admin.list_topics(timeout=WAIT_MAX_S).topics.values()
        return {partition.leader for topic in topics for partition in topic.partitions.values()}

    until(f"the leaders are {brokers}", lambda: leaders() == brokers, explain=lambda: f", but {leaders()}")


def add_broker(daemons: estate.Estate, node: str, node_id: int) -> str:
    """Starts a broker with the settings and the store of `node`, and returns its address."""
    work, name = Path(daemons.work), f"{node}-{node_id}"
    host, port = getattr(daemons, node).split(":")
    address = f"{host}:{int(port) + node_id}"
    shared = re.sub(r"(?m)^(listen|http|data):.*\n", "", (work / f"{node}.yaml").read_text())
    own = f'node_id: {node_id}\nlisten: "{address}"\ndata: {name}\nstore: "file://{work}/{node}/store"\n'
    (work / f"{name}.yaml").write_text(shared + own)
    with (work / f"{name}.log").open("w") as log:
        command = [estate.BIN, "broker", "--config", f"{name}.yaml"]
        daemons.running[name] = subprocess.Popen(command, cwd=work, stdout=log, stderr=log)
    return address


def upgrade(daemons: estate.Estate, node: str, expected: dict[str, Any]) -> None:
    file = Path(daemons.work) / f"{node}.yaml"
    config = file.read_text()
    # The released broker was killed, so this start first uploads any disk WAL.
    file.write_text(config + 'cluster: { broker_principals: ["User:ANONYMOUS"] }\n')
    daemons.start(node)
    estate.keep_records(getattr(daemons, node), ["native"])
    others = [add_broker(daemons, node, node_id) for node_id in (2, 3)]
    await_leaders(others[0], {1, 2, 3})

    # Only brokers that never ran alone serve the data from here on.
    daemons.stop(node, signal.SIGKILL)
    await_leaders(others[0], {2, 3})
    topics = AdminClient({"bootstrap.servers": others[0]}).list_topics(timeout=WAIT_MAX_S).topics
    for topic, digest in expected["digests"][node].items():
        expect(f"{node}: records of {topic}", estate.digest(others[0], topic, len(topics[topic].partitions)), digest)
    for group, offsets in expected["groups"][node].items():
        expect(f"{node}: offsets of {group}", estate.group_offsets(others[0], group), offsets)
    if node == "objects" and "access" in expected:
        expect("ACLs, users and quotas", estate.access(others[1]), expected["access"])
    daemons.start(node)


def continue_migration(daemons: estate.Estate, expected: dict[str, Any]) -> None:
    daemons.start("service")
    estate.fill(daemons.source, "product-views", 6, 100, random.Random(5))
    daemons.await_equal("product-views", 6)
    source, target = (estate.digest(side, "product-views", 6) for side in (daemons.source, daemons.target))
    expect("the link mirrors to the cluster", target, source)
    daemons.cli("diff", "product-views")
    daemons.cli("rollback", "product-views", "--group", "ranker")
    offsets = expected["groups"]["target"]["ranker"]
    found = estate.group_offsets(daemons.source, "ranker")
    expect("a group that moved before the upgrade rolls back", {key: found.get(key) for key in offsets}, offsets)


def main() -> None:
    work = tempfile.mkdtemp(prefix="towpath-upgrade-")
    print(f"the logs stay in {work} after a failure", flush=True)
    subprocess.run(["tar", "xzf", sys.argv[2], "-C", work], check=True)
    expected = json.loads((Path(work) / "expected.json").read_text())
    daemons = estate.Estate(work)
    try:
        daemons.start("source")
        estate.keep_records(daemons.source, expected["digests"]["source"])
        upgrade(daemons, "target", expected)
        continue_migration(daemons, expected)
        upgrade(daemons, "objects", expected)
    finally:
        for name in list(daemons.running):
            daemons.stop(name, signal.SIGKILL)
    shutil.rmtree(work)


if __name__ == "__main__":
    main()
