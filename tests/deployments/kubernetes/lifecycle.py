"""The life of a Helm release, from its installation to its removal. packaging/test-chart runs this file."""

import json
import os
import re
import secrets
import subprocess
import sys
import threading
import time
import traceback
from pathlib import Path

from cluster import DNS_TTL_SECONDS, NAMESPACE, NODE, Cluster, Json, run, succeeds, until
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from kubelet import ZONES, Kubelet, unpack

DOMAIN = f"{NAMESPACE}.svc.cluster.local"
SOURCE = f"{NODE}:19092"
TOWPATH = "image/usr/bin/towpath"
PASSWORD = secrets.token_hex(16)
LOGIN = {
    "security.protocol": "SASL_SSL",
    "ssl.ca.location": "ca.crt",
    "sasl.mechanism": "SCRAM-SHA-512",
    "sasl.username": "admin",
    "sasl.password": PASSWORD,
}
INSIDE = {"bootstrap.servers": f"t-bootstrap.{DOMAIN}:9092", **LOGIN}
PARTITIONS = 6


class Load(threading.Thread):
    """Produces consecutive numbers from inside Kubernetes, and tracks how many brokers are ready."""

    def __init__(self, kubelet: Kubelet) -> None:
        super().__init__(daemon=True)
        self.kubelet, self.stop = kubelet, threading.Event()
        self.sent, self.ready_min = 0, len(ZONES)
        self.latencies: list[float] = []

    def run(self) -> None:
        def delivered(error: object, started: float) -> None:
            assert error is None, error
            self.latencies.append(time.monotonic() - started)

        producer = Producer({**INSIDE, "enable.idempotence": True, "log_level": 0})
        while not self.stop.wait(0.2):
            self.ready_min = min(self.ready_min, len(self.kubelet.ready("broker")))
            now = time.monotonic()
            producer.produce(
                "load",
                str(self.sent),
                partition=self.sent % PARTITIONS,
                on_delivery=lambda error, _, started=now: delivered(error, started),
            )
            producer.poll(0)
            self.sent += 1
        assert producer.flush(60) == 0, "records were not acknowledged"


def claim(text: str, holds: object, found: object = "") -> None:
    assert holds, f"{text}; found {found}"
    print(f"ok    {text}")


def helm(command: str, chart: Path, values: Json, *options: str) -> None:
    run("helm", command, "t", chart, "--values=-", "--timeout=90s", *options, stdin=json.dumps(values))


def kcat_outside(*arguments: str, stdin: str = "") -> str:
    """The client has a route to the node, but none to pods or Services."""
    kcat = f"timeout 60 ip netns exec outside kcat -b {NODE}:30000 -F admin.properties -q".split()
    return run(*kcat, *arguments, stdin=stdin)


def towpath(linker: str, *arguments: str) -> list[str]:
    service = f"--service=https://t-{linker}.{DOMAIN}:8088"
    return [TOWPATH, *arguments, service, "--ca=ca.crt", "--token=file:secrets/operator.token"]


def prepare(cluster: Cluster) -> Json:
    """Creates what the manual requires before an installation, and returns the chart's values."""
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    cluster.request("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
    run("mkdir", "-p", "secrets", "s3/estate")
    for name in ["broker.password", "towpath.password", "operator.token", "approver.token"]:
        Path("secrets", name).write_text(secrets.token_hex() + "\n")
    Path("secrets/admin.password").write_text(PASSWORD + "\n")
    Path("admin.properties").write_text("".join(f"{key}={value}\n" for key, value in LOGIN.items()))
    run(*"openssl genpkey -algorithm ed25519 -out secrets/signing.key".split())
    run(*"kubectl create secret generic towpath --from-file=secrets".split())
    run(*"kubectl create secret generic tls --from-file=tls.crt,tls.key,ca.crt".split())
    os.environ.update(MINIO_ROOT_USER="test", MINIO_ROOT_PASSWORD=PASSWORD, MINIO_UPDATE="off", MINIO_BROWSER="off")
    cluster.spawn(f"minio server --address={NODE}:9000 s3")
    Path("source.yaml").write_text("{ auto_create_topics: true, producer_ids_from_zero: true }")
    cluster.spawn(f"{TOWPATH} broker --config=source.yaml --listen={SOURCE} --trust-network")
    env = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": PASSWORD, "AWS_ENDPOINT_URL": f"http://{NODE}:9000"}
    return {
        "image": "towpath:test",
        "store": "s3://estate/towpath",
        "secret": "towpath",
        "tlsSecret": "tls",
        "env": [{"name": name, "value": value} for name, value in env.items()],
        "sources": {"legacy": {"bootstrap": SOURCE}},
        "brokers": {"zones": ZONES, "replicas": 1, "dnsCacheSeconds": DNS_TTL_SECONDS + 3},
    }


def install(kubelet: Kubelet, chart: Path, values: Json) -> None:
    helm("install", chart, values, "--wait")
    until("three brokers are ready at the restricted security level", lambda: len(kubelet.ready("broker")) == 3)
    until("their names resolve", lambda: all(pod.resolve() == pod.address for pod in kubelet.ready("broker")))
    until("the Service leads to the active linking service", lambda: succeeds(*towpath("linker", "status")))
    admin = AdminClient(INSIDE)
    admin.create_topics([NewTopic("load", PARTITIONS)])["load"].result()


def upgrade(kubelet: Kubelet, chart: Path, values: Json) -> None:
    old = kubelet.ready("broker")
    load = Load(kubelet)
    load.start()
    release = json.loads(run("helm", "get", "metadata", "t", "--output=json"))
    # The manual requires this option: server-side apply cannot remove a default that the first chart did not set.
    needs_option = release["version"] == "0.1.0" and release.get("applyMethod") == "ssa"
    helm("upgrade", chart, values, *(["--server-side=false"] if needs_option else []))
    until("an upgrade replaces all brokers", lambda: len(kubelet.ready("broker") - old) == 3, seconds=180)
    load.stop.set()
    load.join()
    print(f"      the slowest of {load.sent} records took {max(load.latencies):.1f} s")
    claim("two brokers were ready at all times", load.ready_min == 2, load.ready_min)
    stale = [pod.name for pod in kubelet.ready("broker") if pod.resolved_at_start != pod.address]
    claim("no broker started before its name resolved to it", not stale, stale)
    exits = [pod.exit_codes[-1] for pod in old]
    claim("the old brokers shut down cleanly", exits == [0, 0, 0], exits)
    for partition in range(PARTITIONS):
        kcat_outside("-P", "-t", "load", "-p", str(partition), stdin=f"{load.sent + partition}\n")
    numbers = sorted(map(int, kcat_outside("-C", "-t", "load", "-e").split()))
    claim(
        "an outside client produces, and reads each record once", numbers == [*range(load.sent + PARTITIONS)], numbers
    )


def check_secrets(kubelet: Kubelet) -> None:
    """The main Secret has the keys of all components, and a pod must get only those of its own."""
    values = {file.read_text(): file.name for file in Path("secrets").iterdir()}
    expected = {
        "broker": {"admin.password", "broker.password", "towpath.password"},
        "linker-shop": {"approver.token", "operator.token", "signing.key", "towpath.password"},
    }
    for component, names in expected.items():
        mounted = {file.read_text() for pod in kubelet.ready(component) for file in pod.volumes["secrets"].iterdir()}
        found = {name for value, name in values.items() if value in mounted}
        claim(f"the pods of {component} have only their own secrets", found == names, found)


def link(cluster: Cluster, linker: str, family: str) -> None:
    run("kcat", "-P", "-b", SOURCE, "-t", family, stdin="first\n")
    plan = f"{family}.yaml"
    Path(plan).write_text(json.dumps({"family": family, "source": "legacy", "target": "towpath", "topics": [family]}))
    config = cluster.request("GET", f"configmaps/t-{linker}")["data"]["service.yaml"]
    Path("service.yaml").write_text(config.replace("/run/secrets/tls", ".").replace("/run/secrets/towpath", "secrets"))
    options = ["--config=service.yaml", "--apply", "--target-admin=admin.properties", "--json"]
    run(TOWPATH, "plan", "permissions", plan, *options)
    until(f"{linker} responds", lambda: succeeds(*towpath(linker, "status")))
    run(*towpath(linker, "link", plan))
    until(f"{linker} mirrors its family", lambda: kcat_outside("-C", "-t", family, "-e") == "first\n")


def fail_over(cluster: Cluster, kubelet: Kubelet, linker: str, family: str) -> None:
    (active,) = kubelet.ready(linker)
    cluster.request("DELETE", f"pods/{active.name}")
    until(f"another pod of {linker} takes over", lambda: kubelet.ready(linker) - {active})
    run("kcat", "-P", "-b", SOURCE, "-t", family, stdin="second\n")
    until("the mirror continues", lambda: kcat_outside("-C", "-t", family, "-e") == "first\nsecond\n")


def roll_back(kubelet: Kubelet, chart: Path, values: Json) -> None:
    healthy, earlier = kubelet.ready("broker"), set(kubelet.all("broker"))
    helm("upgrade", chart, values, "--set=brokers.config.unknown_key=1")
    until(
        "a broker with a wrong configuration keeps failing",
        lambda: any(len(pod.exit_codes) >= 2 for pod in set(kubelet.all("broker")) - earlier),
    )
    slow = kubelet.ready("broker").pop()
    (rollout,) = kubelet.ready("rollout")
    slow.misses_probes = True
    until(
        "the rollout notices that an old broker misses its probes",
        lambda: re.search(rf"waiting for .*{slow.name}\b.*$", Path(f"{rollout.name}.log").read_text()),
    )
    claim("the failed upgrade does not spread to that broker", not slow.deleted.is_set())
    slow.misses_probes = False
    run("helm", "rollback", "t")
    until("a rollback replaces the failing broker", lambda: len(kubelet.ready("broker")) == 3)
    claim("the other brokers were never stopped", len(kubelet.ready("broker") & healthy) == 2)


def main(folder: Path, image: Path, chart: Path, previous_chart: Path) -> None:
    os.chdir(folder)
    cluster = Cluster()
    kubelet = Kubelet(cluster, unpack(image))
    kubelet.start()
    values = prepare(cluster)
    install(kubelet, previous_chart, values)
    values["external"] = {"type": "NodePort", "host": NODE, "port": 30000}
    values["linker"] = {"additional": {"shop": {"config": {"store": "s3://estate/shop"}}}}
    values["brokers"]["config"] = {"partitions_default": 2}
    upgrade(kubelet, chart, values)
    link(cluster, "linker", "views")
    link(cluster, "linker-shop", "carts")
    check_secrets(kubelet)
    fail_over(cluster, kubelet, "linker-shop", "carts")
    roll_back(kubelet, chart, values)
    change = ["helm", "upgrade", "t", str(chart), "--reuse-values", "--set=store=s3://estate/other"]
    error = subprocess.run(change, capture_output=True, text=True, check=False).stderr
    claim("an upgrade cannot change the store", "fix: keep the store s3://estate/towpath" in error, error)

    values["external"] = {"host": "kafka-{id}.example.com", "spec": {"loadBalancerSourceRanges": ["10.0.0.0/8"]}}
    values["brokers"] = {}
    objects = run("helm", "template", "other", chart, "--values=-", stdin=json.dumps(values))
    created = run("kubectl", "create", "--dry-run=server", "--filename=-", stdin=objects)
    claim("the API server accepts load balancers", created.count("service/other-external-") == 4, created)

    run("helm", "uninstall", "t")
    until("a removal stops all pods", lambda: not cluster.request("GET", "pods")["items"])
    left = run("kubectl", "get", "all,configmaps,pdb,roles,rolebindings,serviceaccounts", "--output=name")
    claim("a removal deletes the release's objects", "/t-" not in left, left)
    claim("a removal keeps the volumes", len(cluster.request("GET", "persistentvolumeclaims")["items"]) == 4)


def abort(error: BaseException | None) -> None:
    """Ends the check with the logs, whichever thread has failed."""
    for log in sorted(Path().glob("*.log")):
        print(f"-- {log}", *(line[:250] for line in log.read_text().splitlines()[-6:]), sep="\n")
    if "KUBECONFIG" in os.environ:
        subprocess.run(["kubectl", "events", "--types=Warning", "--request-timeout=5s"], check=False)
    traceback.print_exception(error)
    os._exit(1)


if __name__ == "__main__":
    sys.excepthook = lambda _kind, error, _trace: abort(error)
    threading.excepthook = lambda failure: abort(failure.exc_value)
    main(*(Path(argument).resolve() for argument in sys.argv[1:]))
