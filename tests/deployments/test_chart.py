"""Renders the Helm chart for each cloud, and evaluates the decisions of its rollout."""

import json
import re
import subprocess
import unittest
from pathlib import Path
from typing import Any

import yaml

CHART = "packaging/helm/towpath"
Json = dict[str, Any]


def render(cloud: str, values: Json | None = None) -> list[Json]:
    options = [CHART, "--kube-version=1.28.0", f"--values=packaging/helm/{cloud}.yaml", "--values=-"]
    for command in (["lint", "--strict"], ["template", "t"]):
        done = subprocess.run(
            ["helm", *command, *options], input=json.dumps(values or {}), check=False, capture_output=True, text=True
        )
        if done.returncode != 0:
            raise ValueError(done.stdout + done.stderr)
    return list(yaml.safe_load_all(done.stdout))


def pods(objects: list[Json]) -> dict[str, Json]:
    """The template of each workload's pods, by the workload's name."""
    workloads = [it for it in objects if it["kind"] in {"StatefulSet", "Deployment", "CronJob"}]
    return {it["metadata"]["name"]: it["spec"].get("jobTemplate", it)["spec"]["template"] for it in workloads}


def only(objects: list[Json], kind: str, name: str) -> Json:
    (found,) = (it for it in objects if (it["kind"], it["metadata"]["name"]) == (kind, name))
    return found


ALL_WORKLOADS: Json = {"backup": {"to": "s3://far/p"}, "linker": {"workers": {"replicas": 1, "secret": "w"}}}
WITH_STORE = {"t-broker-0", "t-broker-1", "t-broker-2", "t-linker", "t-backup"}


class Clouds(unittest.TestCase):
    def test_only_the_pods_that_use_the_store_have_its_identity(self) -> None:
        for cloud in ["eks", "aks", "gke"]:
            objects = render(cloud, ALL_WORKLOADS)
            accounts = {name: pod["spec"]["serviceAccountName"] for name, pod in pods(objects).items()}
            self.assertEqual({name for name, account in accounts.items() if account == "t"}, WITH_STORE)
            only(objects, "ServiceAccount", "t")
        objects = render("aks", ALL_WORKLOADS)
        self.assertIn(
            "azure.workload.identity/client-id", only(objects, "ServiceAccount", "t")["metadata"]["annotations"]
        )
        labels = {
            name: pod["metadata"]["labels"].get("azure.workload.identity/use") for name, pod in pods(objects).items()
        }
        self.assertEqual({name for name, label in labels.items() if label == "true"}, WITH_STORE)

    def test_eks_needs_no_storage_class_and_no_zone_has_its_own_wal_store(self) -> None:
        objects = render("eks")
        self.assertNotIn("volumeClaimTemplates", only(objects, "StatefulSet", "t-linker")["spec"])
        self.assertIn({"name": "data", "emptyDir": {}}, pods(objects)["t-linker"]["spec"]["volumes"])
        arguments = [" ".join(pods(objects)[f"t-broker-{zone}"]["spec"]["containers"][0]["args"]) for zone in range(3)]
        self.assertEqual(
            [re.findall(r"--wal-store=\S*(az\d)", line) for line in arguments], [["az3"], ["az3"], ["az1"]]
        )
        for stores in [{"eu-west-1a": None}, {"euw1-az2": "s3://wal/p"}, {"eu-west-1a": "file:///wal"}]:
            with self.assertRaisesRegex(ValueError, "fix: "):
                render("eks", {"walStore": stores})

    def test_each_workload_takes_the_usual_settings_and_overrides_the_common_ones(self) -> None:
        own = {
            "podLabels": {"team": "data", "app.kubernetes.io/name": "other"},
            "podAnnotations": {"prometheus.io/scrape": True},
            "nodeSelector": {"pool": "own"},
            "tolerations": [{"key": "own"}],
            "podSecurityContext": {"runAsUser": 1234},
            "securityContext": {"readOnlyRootFilesystem": False},
            "extraVolumes": [{"name": "extra", "emptyDir": {}}],
            "extraVolumeMounts": [{"name": "extra", "mountPath": "/extra"}],
        }
        common = {
            "nodeSelector": {"pool": "common", "os": "linux"},
            "tolerations": [{"key": "common"}],
            "priorityClassName": "high",
        }
        linker = {**own, "workers": {**ALL_WORKLOADS["linker"]["workers"], **own}}
        values = {
            **common,
            "brokers": own,
            "backup": {**ALL_WORKLOADS["backup"], **own},
            "linker": linker,
            "rollout": own,
        }
        found = pods(render("aks", values))
        self.assertEqual(found.keys(), WITH_STORE | {"t-worker", "t-rollout"})
        for name, pod in found.items():
            with self.subTest(name):
                metadata, spec, container = pod["metadata"], pod["spec"], pod["spec"]["containers"][0]
                self.assertLessEqual(
                    {"team": "data", "app.kubernetes.io/name": "towpath"}.items(), metadata["labels"].items()
                )
                self.assertEqual(metadata["annotations"]["prometheus.io/scrape"], "true")
                self.assertLessEqual({"pool": "own", "os": "linux"}.items(), spec["nodeSelector"].items())
                self.assertEqual((spec["tolerations"], spec["priorityClassName"]), ([{"key": "own"}], "high"))
                self.assertEqual(
                    (spec["securityContext"]["runAsUser"], spec["securityContext"]["runAsNonRoot"]), (1234, True)
                )
                self.assertFalse(container["securityContext"]["readOnlyRootFilesystem"])
                self.assertIn(own["extraVolumes"][0], spec["volumes"])
                self.assertIn(own["extraVolumeMounts"][0], container["volumeMounts"])
        self.assertEqual(found["t-broker-1"]["spec"]["nodeSelector"]["topology.kubernetes.io/zone"], "westeurope-2")

    def test_the_service_has_a_disruption_budget_and_the_port_for_peers_can_be_closed(self) -> None:
        objects = render("gke")
        self.assertEqual(only(objects, "PodDisruptionBudget", "t-linker")["spec"]["minAvailable"], 0)
        self.assertNotIn("NetworkPolicy", [it["kind"] for it in objects])
        shop = [{"namespaceSelector": {"matchLabels": {"team": "shop"}}}]
        policy = only(render("gke", {"networkPolicy": {"enabled": True, "clients": shop}}), "NetworkPolicy", "t")
        sources = {
            port["port"]: rule.get("from") for rule in policy["spec"]["ingress"] for port in rule.get("ports", [])
        }
        self.assertEqual(sources, {9092: shop, 9094: None, 8088: None, 9644: None})


class Rollout(unittest.TestCase):
    @staticmethod
    def pod(index: int, revision: str, unready_since: str | None, node: str | None = "node") -> Json:
        labels = {"controller-revision-hash": revision, "apps.kubernetes.io/pod-index": str(index)}
        ready = {"type": "Ready", "status": "False" if unready_since else "True", "lastTransitionTime": unready_since}
        return {
            "metadata": {"name": f"broker-{index}", "labels": labels},
            "spec": {"nodeName": node},
            "status": {"conditions": [ready] if node else []},
        }

    def state(self, *found: Json) -> str:
        program = Path(CHART, "files/rollout.sh").read_text().split("decide='")[1].split("'")[0]
        sets = [{"metadata": {}, "spec": {"replicas": 3}, "status": {"updateRevision": "new"}}]
        documents = json.dumps({"items": sets}) + json.dumps({"items": found})
        done = subprocess.run(
            ["jq", "--slurp", "-r", program], input=documents, check=True, capture_output=True, text=True
        )
        return done.stdout.splitlines()[0]

    def test_a_pod_without_a_node_does_not_keep_a_broken_broker_from_its_update(self) -> None:
        pending, healthy = self.pod(1, "new", None, node=None), self.pod(3, "old", None)
        broken, flapping = (self.pod(2, "old", f"{year}-01-01T00:00:00Z") for year in (2000, 2999))
        self.assertEqual(self.state(pending, broken, healthy), "replacing broker-2")
        self.assertEqual(self.state(pending, flapping, healthy), "waiting for broker-1, broker-2")
        failing = self.pod(1, "new", "2000-01-01T00:00:00Z")
        self.assertEqual(self.state(failing, broken, healthy), "waiting for broker-1, broker-2")


if __name__ == "__main__":
    unittest.main()
