"""The checks of tests/deployments/run. Each container becomes a process with a loopback address of its own."""

import json
import os
import re
import secrets
import subprocess
import tempfile
import unittest
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import yaml
from waiting import until

HELM = ["packaging/helm/towpath", "--kube-version=1.28.0", "--set=image=towpath:1,secret=s,store=s3://b/p"]
SOURCE = "127.0.0.1:9092"


@dataclass
class Container:
    host: str
    arguments: list[str]
    config: str


def output(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def pods(values: str) -> list[Container]:
    options = [*HELM, f"--set=sources.legacy.bootstrap={SOURCE},{values}"]
    output("helm", "lint", "--strict", *options)
    objects = list(yaml.safe_load_all(output("helm", "template", "t", "--namespace=n", *options)))
    files = {it["metadata"]["name"]: it["data"] for it in objects if it["kind"] == "ConfigMap"}
    found = []
    for workload in (it for it in objects if it["kind"] == "StatefulSet"):
        spec = workload["spec"]
        pod, first = spec["template"]["spec"], spec.get("ordinals", {}).get("start", 0)
        (config,) = files[pod["volumes"][0]["configMap"]["name"]].values()
        for index in range(first, first + spec["replicas"]):
            name = f"{workload['metadata']['name']}-{index}"
            line = " ".join(pod["containers"][0]["args"])
            line = line.replace("$(POD_INDEX)", str(index)).replace("$(POD_NAME)", name)
            found.append(Container(f"{name}.{spec['serviceName']}.n.svc.cluster.local", line.split(), config))
    return found


class Rendering(unittest.TestCase):
    def test_openshift_chooses_the_group_of_volumes(self) -> None:
        render = ["helm", "template", "t", *HELM]
        self.assertIn("fsGroup: 10001", output(*render))
        self.assertNotIn("fsGroup", output(*render, "--api-versions=security.openshift.io/v1"))

    def test_the_chart_encrypts_by_default(self) -> None:
        text = output("helm", "template", "t", *HELM)
        self.assertNotIn("PLAINTEXT", text)
        self.assertIn("http_tls", text)

    def test_argo_cd_does_not_wait_for_a_standby(self) -> None:
        render = ["helm", "template", "t", *HELM]
        self.assertIn("ignore-healthcheck", output(*render))
        self.assertNotIn("ignore-healthcheck", output(*render, "--set=linker.replicas=1"))

    def test_prometheus_can_have_a_read_only_token(self) -> None:
        render = ["helm", "template", "t", *HELM]
        self.assertIn('"role": "viewer"', output(*render, "--set=viewerToken=true"))
        self.assertNotIn('"role": "viewer"', output(*render))

    def test_the_workers_of_the_chart_get_neither_the_store_nor_the_signing_key(self) -> None:
        render = ["helm", "template", "t", *HELM, "--set=tlsSecret=tls,env[0].name=AWS_SECRET_ACCESS_KEY"]
        self.assertNotRegex(output(*render), '"role": "worker"|t-worker')
        text = output(*render, "--set=linker.workers.replicas=3,linker.workers.secret=w")
        self.assertIn('"role": "worker"', text)
        objects = {it["kind"]: it for it in yaml.safe_load_all(text) if it["metadata"]["name"] == "t-worker"}
        self.assertEqual(objects["Deployment"]["spec"]["replicas"], 3)
        for private in ["s3://", "AWS_", "signing", '"secretName": "s"']:
            self.assertNotIn(private, json.dumps(objects))

    def test_only_the_service_mounts_its_signing_key_and_tokens(self) -> None:
        objects = list(yaml.safe_load_all(output("helm", "template", "t", *HELM, "--set=backup.to=s3://c/p")))
        specs = [it["spec"] for it in objects if it["kind"] == "StatefulSet"]
        specs += [it["spec"]["jobTemplate"]["spec"] for it in objects if it["kind"] == "CronJob"]
        hidden = {}
        for pod in (spec["template"] for spec in specs):
            (volume,) = (it for it in pod["spec"]["volumes"] if it["name"] == "secrets")
            sources = volume.get("projected", {}).get("sources", [{}])
            paths = {item["path"] for item in sources[-1].get("downwardAPI", {}).get("items", [])}
            hidden[pod["metadata"]["labels"]["app.kubernetes.io/component"]] = paths
        of_service = {"signing.key", "approver.token", "operator.token", "viewer.token", "worker.token"}
        self.assertEqual(hidden["linker"], {"admin.password", "broker.password"})
        self.assertEqual(hidden["broker"], of_service)
        self.assertEqual(hidden["backup"], of_service | {"admin.password", "broker.password", "towpath.password"})

    def test_the_workers_of_the_compose_file_get_neither_the_store_nor_the_signing_key(self) -> None:
        variables = [f"SOURCE={SOURCE}", "TOWPATH_TOKEN=t", "TOWPATH_SIGNING_KEY=k"]
        render = ["docker-compose", "--file=packaging/compose/compose.yaml", "config"]
        project = yaml.safe_load(output("env", *variables, *render))
        self.assertEqual(project["services"]["worker"]["deploy"]["replicas"], 0)
        project = yaml.safe_load(output("env", *variables, "WORKERS=2", "WORKER_TOKEN=w", "API_TLS_KEY=k", *render))
        worker = project["services"]["worker"]
        self.assertEqual(worker["deploy"]["replicas"], 2)
        self.assertEqual(worker["environment"], {"TOWPATH_TOKEN": "w"})
        self.assertNotIn("volumes", worker)
        service = yaml.safe_load(project["configs"]["linker-a"]["content"])
        self.assertEqual(service["tokens"][1], {"name": "worker", "role": "worker", "token": "env:WORKER_TOKEN"})
        self.assertEqual(service["http_tls"], {"certificate": "/api.pem", "key": "/api.key"})


class Deployments(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name in ["admin.password", "broker.password", "towpath.password", "operator.token", "approver.token"]:
            (self.folder / name).write_text(secrets.token_hex(32))
        key = output("openssl", "genpkey", "-algorithm", "ed25519")
        (self.folder / "signing.key").write_text(key)
        token = (self.folder / "operator.token").read_text()
        os.environ.update(SOURCE=SOURCE, TOWPATH_TOKEN=token, TOWPATH_SIGNING_KEY=key)
        os.environ.pop("TOWPATH_CA", None)
        self.spawn("source", ["broker", f"--listen={SOURCE}", f"--data={self.folder}/source"])

    def spawn(self, name: str, arguments: list[str]) -> subprocess.Popen[bytes]:
        with (self.folder / f"{name}.log").open("w") as log:
            process = subprocess.Popen(["towpath", *arguments], stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def start(self, container: Container, addresses: dict[str, str]) -> subprocess.Popen[bytes]:
        address = addresses[container.host]
        own = self.folder / address
        own.mkdir()

        def local(text: str) -> str:
            text = re.sub("s3://b/p|file:///var/lib/towpath/store", f"file://{self.folder}/store", text)
            text = text.replace("s3://near/p", f"file://{self.folder}/wal")
            text = re.sub("/run/secrets/(towpath|tls)", str(self.folder), text)
            for name, value in {**addresses, "0.0.0.0": address}.items():
                text = text.replace(name, value)
            return re.sub("/etc/towpath|/var/lib/towpath", str(own), text)

        arguments = [local(argument) for argument in container.arguments]
        Path(arguments[1].removeprefix("--config=")).write_text(local(container.config))
        return self.spawn(address, arguments)

    def logs(self) -> str:
        return "".join(f"\n{log.name}:\n{log.read_text()[-1500:]}" for log in self.folder.glob("*.log"))

    def until(self, what: str, condition: Callable[[], object]) -> None:
        until(what, condition, 60, self.logs)

    def check(self, containers: list[Container], zones: dict[int, str | None], protocol: str) -> None:
        addresses = {container.host: f"127.0.1.{number}" for number, container in enumerate(containers, 1)}
        addresses["t-bootstrap.n.svc.cluster.local"] = "127.0.1.1"
        processes = {addresses[container.host]: self.start(container, addresses) for container in containers}
        properties = [f"security.protocol={protocol}", "bootstrap.servers=127.0.1.1:9092"]
        if protocol.startswith("SASL"):
            password = (self.folder / "admin.password").read_text()
            properties += ["sasl.mechanism=SCRAM-SHA-512", "sasl.username=admin", f"sasl.password={password}"]
        if protocol.endswith("SSL"):
            properties.append(f"ssl.ca.location={self.folder}/ca.crt")
        (self.folder / "admin.properties").write_text("\n".join(properties))

        def towpath(*arguments: str) -> dict:
            done = subprocess.run(["towpath", *arguments, "--json"], check=False, capture_output=True)
            (self.folder / "command.log").write_bytes(done.stdout)
            return json.loads(done.stdout) if done.returncode == 0 else {}

        def brokers() -> dict[int, str | None]:
            status = towpath("broker", "status", f"--command-config={self.folder}/admin.properties")
            return {broker["id"]: broker["zone"] for broker in status.get("brokers", [])}

        def active() -> list[str]:
            scheme = "https" if protocol.endswith("SSL") else "http"
            services = [addresses[container.host] for container in containers if container.arguments[0] == "serve"]
            return [address for address in services if towpath("status", f"--service={scheme}://{address}:8088")]

        self.until("the brokers form a cluster", lambda: brokers() == zones)
        self.until("one linking service is active", lambda: len(active()) == 1)
        (first,) = active()
        processes[first].terminate()
        processes[first].wait()
        self.until("the standby takes over", active)

    def test_the_chart_starts_a_cluster_and_a_standby(self) -> None:
        self.check(pods("brokers.replicas=3,tlsSecret="), dict.fromkeys([1, 2, 3]), "SASL_PLAINTEXT")

    def test_the_chart_starts_with_tls_zones_a_wal_store_and_overrides(self) -> None:
        new = ["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes"]
        ca, tls = self.folder / "ca", self.folder / "tls"
        output(*new, "-subj", "/CN=ca", "-keyout", f"{ca}.key", "-out", f"{ca}.crt")
        names = ",".join(f"IP:127.0.1.{number}" for number in range(1, 5))
        new += ["-CA", f"{ca}.crt", "-CAkey", f"{ca}.key", "-addext", f"subjectAltName={names}"]
        new += ["-addext", "basicConstraints=CA:FALSE"]
        output(*new, "-subj", "/CN=towpath", "-keyout", f"{tls}.key", "-out", f"{tls}.crt")
        os.environ["TOWPATH_CA"] = f"{ca}.crt"
        values = "tlsSecret=tls,brokers.replicas=1,brokers.zones={a,b},brokers.config.limits.fetch_bytes_max=10000000"
        (self.folder / "wal").mkdir()
        self.check(pods(f"{values},walStore=s3://near/p"), {1: "a", 101: "b"}, "SASL_SSL")
        self.assertEqual(len(list((self.folder / "wal/wal-ids").iterdir())), 2)

    def test_the_chart_schedules_a_backup(self) -> None:
        render = ["helm", "template", "t", *HELM, "--set=env[0].name=A,backup.env[0].name=TOWPATH_BACKUP_A"]
        self.assertNotIn("CronJob", output(*render))
        job = yaml.safe_load(output(*render, "--set=backup.to=s3://far/p", "--show-only=templates/backup.yaml"))
        (container,) = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"]
        self.assertEqual(container["env"], [{"name": "A"}, {"name": "TOWPATH_BACKUP_A"}])
        status = ["towpath", "broker", "status", f"--bootstrap={SOURCE}"]
        self.until("the broker serves", lambda: subprocess.run(status, capture_output=True).returncode == 0)
        line = " ".join(container["args"]).replace("s3://b/p", f"{self.folder}/source/store")
        self.assertIn("backed up", output("towpath", *line.replace("s3://far/p", f"{self.folder}/far").split()))

    def test_the_chart_rejects_unsafe_values(self) -> None:
        fixes = {
            "external.host=kafka,tlsSecret=": "set tlsSecret",
            "external.host=kafka,tlsSecret=tls": "put {id} in external.host",
            "external.host=kafka,tlsSecret=tls,external.type=Ingress": "set it to LoadBalancer or NodePort",
            "external.host=kafka,tlsSecret=tls,external.type=NodePort": "set external.port",
            "linker.workers.replicas=1,linker.workers.secret=w,tlsSecret=": "set tlsSecret",
            "linker.workers.replicas=1,tlsSecret=tls": "set linker.workers.secret",
            "linker.workers.replicas=1,tlsSecret=tls,linker.workers.secret=s": "set linker.workers.secret",
            "backup.to=/backups": "set backup.to",
            "store=": "set it to s3:",
            "walStore=file:///tmp": "set it to s3:",
            "brokers.config.store=file:///tmp": "set it to s3:",
            "linker.config.store=file:///tmp": "set it to s3:",
            "sources.towpath.bootstrap=old:9092": "rename sources.towpath",
            "brokers.zones={a,b},brokers.replicas=101": "set brokers.replicas",
            f"linker.additional.{'x' * 33}.config.store=s3://b/x": "choose names",
            "linker.additional.my_shop.config.store=s3://b/x": "choose names",
            "linker.additional.shop.replicas=1": "set linker.additional.shop.config.store",
            "linker.additional.shop.config.store=s3://b/p/": "set linker.additional.shop.config.store",
        }
        errors = {values: f"fix: {fix}" for values, fix in fixes.items()}
        for values in ["tlssecret=tls", "brokers.replica=9", "linker.additional.shop.store=x", "brokers.config=null"]:
            errors[values] = "specifications of the schema"
        for values, error in errors.items():
            command = ["helm", "template", *HELM, f"--set={values}"]
            self.assertIn(error, subprocess.run(command, check=False, capture_output=True, text=True).stderr)

    def test_the_compose_file_starts_a_cluster_and_a_standby(self) -> None:
        project = yaml.safe_load(output("docker-compose", "--file=packaging/compose/compose.yaml", "config"))
        containers = [
            Container(name, service["command"], project["configs"][service["configs"][0]["source"]]["content"])
            for name, service in project["services"].items()
            if name != "worker"
        ]
        self.check(containers, dict.fromkeys([1, 2, 3]), "PLAINTEXT")


if __name__ == "__main__":
    unittest.main()
