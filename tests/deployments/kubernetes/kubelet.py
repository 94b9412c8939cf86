"""Stands in for the kubelets of three zones, because a real one changes the machine's cgroups and kernel settings.

A pod runs the image as its user, with a read-only root, its volumes and a new IP address. Init containers, readiness
probes, restarts and SIGTERM work as in Kubernetes. Other probes, resource limits and seccomp profiles are not applied.
"""

import base64
import json
import os
import re
import signal
import socket
import ssl
import subprocess
import threading
import time
import urllib.request
from contextlib import suppress
from pathlib import Path
from urllib.error import HTTPError

from cluster import NAMESPACE, NODE, Cluster, Json, add_host, run

ZONES = ["a", "b", "c"]
# The kubelet does not verify the certificate of a probe either.
PROBE_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
PROBE_TLS.check_hostname, PROBE_TLS.verify_mode = False, ssl.CERT_NONE


def unpack(archive: Path) -> Json:
    """Extracts an image into the folder `image`, and returns its configuration."""
    run("mkdir", "-p", "layers", "image/etc/towpath")
    run("tar", "-xf", archive, "-C", "layers")
    (manifest,) = json.loads(Path("layers/manifest.json").read_text())
    for layer in manifest["Layers"]:
        run("tar", "-xf", f"layers/{layer}", "--numeric-owner", "-C", "image")
        os.remove(f"layers/{layer}")
    return json.loads(Path("layers", manifest["Config"]).read_text())["config"]


class Pod(threading.Thread):
    def __init__(self, cluster: Cluster, image: Json, pod: Json, number: int) -> None:
        super().__init__(name=pod["metadata"]["name"], daemon=True)
        self.cluster, self.image, self.metadata, self.spec = cluster, image, pod["metadata"], pod["spec"]
        self.network, self.address = f"pod{number}", f"10.244.0.{number}"
        self.deleted = threading.Event()
        self.is_ready = False
        self.misses_probes = False
        self.exit_codes: list[int] = []
        self.resolved_at_start: str | None = None

    def run(self) -> None:
        add_host(self.network, self.address)
        run("ip", "-n", self.network, "route", "add", "default", "via", NODE)
        self.volumes = {volume["name"]: self.create_volume(volume) for volume in self.spec["volumes"]}
        # A client looks the name up at the worst moment, just before the new address is published.
        self.resolve()
        self.report("Pending")
        for container in self.spec.get("initContainers", []):
            assert self.execute(container).wait() == 0, f"an init container of {self.name} failed"
        self.resolved_at_start = self.resolve()
        (container,) = self.spec["containers"]
        while not self.deleted.is_set():
            self.supervise(container)
            self.deleted.wait(2)
        run("ip", "link", "delete", self.network)
        self.update("DELETE", "", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.metadata["uid"]}})

    def resolve(self) -> str | None:
        with suppress(socket.gaierror):
            return socket.gethostbyname(f"{self.name}.{self.spec.get('subdomain')}.{NAMESPACE}.svc.cluster.local.")
        return None

    def supervise(self, container: Json) -> None:
        process = self.execute(container)
        self.report("Running")
        while process.poll() is None and not self.deleted.wait(1):
            if (is_ready := not self.misses_probes and self.probe(container)) != self.is_ready:
                self.is_ready = is_ready
                self.report("Running")
        self.is_ready = False
        if process.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(json.loads(Path(f"{self.network}.json").read_text())["child-pid"], signal.SIGTERM)
        self.report("Running")
        self.exit_codes.append(process.wait(self.spec["terminationGracePeriodSeconds"]))

    def probe(self, container: Json) -> bool:
        if "readinessProbe" not in container:
            return True
        get = container["readinessProbe"]["httpGet"]
        (port,) = (port["containerPort"] for port in container["ports"] if port["name"] == get["port"])
        url = f"{get['scheme']}://{self.address}:{port}{get['path']}"
        with suppress(OSError), urllib.request.urlopen(url, timeout=5, context=PROBE_TLS):
            return True
        return False

    def report(self, phase: str) -> None:
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        ready = {"type": "Ready", "status": str(self.is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "podIP": self.address, "podIPs": [{"ip": self.address}], "conditions": [ready]}
        self.update("PATCH", "/status", {"status": status})

    def update(self, method: str, subresource: str, body: Json) -> None:
        try:
            self.cluster.request(method, f"pods/{self.name}{subresource}", body)
        except HTTPError as error:
            raise AssertionError(f"{method} of {self.name}: {error.read().decode()}") from error

    def create_volume(self, volume: Json) -> Path:
        claim = volume.get("persistentVolumeClaim", {}).get("claimName")
        folder = Path("volumes", claim or f"{self.network}-{volume['name']}")
        folder.mkdir(parents=True, exist_ok=True)
        folder.chmod(0o777)
        files: dict[str, str] = {}
        if source := volume.get("configMap"):
            files = self.cluster.request("GET", f"configmaps/{source['name']}")["data"]
        elif source := volume.get("secret"):
            files = self.secret_files(source["secretName"])
        elif source := volume.get("projected"):
            # As in Kubernetes, a later source replaces the files of an earlier one.
            for projection in source["sources"]:
                files.update(self.projected_files(projection))
        for name, text in files.items():
            assert source
            (folder / name).write_text(text)
            (folder / name).chmod(source["defaultMode"])
            os.chown(folder / name, 0, self.spec["securityContext"].get("fsGroup", 0))
        return folder

    def secret_files(self, secret: str) -> dict[str, str]:
        data = self.cluster.request("GET", f"secrets/{secret}")["data"]
        return {name: base64.b64decode(value).decode() for name, value in data.items()}

    def projected_files(self, projection: Json) -> dict[str, str]:
        if source := projection.get("secret"):
            return self.secret_files(source["name"])
        if source := projection.get("downwardAPI"):
            return {item["path"]: self.field(item["fieldRef"]) for item in source["items"]}
        if source := projection.get("serviceAccountToken"):
            path = f"serviceaccounts/{self.spec['serviceAccountName']}/token"
            return {source["path"]: self.cluster.request("POST", path, {"spec": {}})["status"]["token"]}
        assert projection.get("configMap", {}).get("name") == "kube-root-ca.crt", f"cannot project {projection}"
        return {"ca.crt": Path("ca.crt").read_text()}

    def field(self, reference: Json) -> str:
        fields = {f"metadata.labels['{name}']": value for name, value in self.metadata["labels"].items()}
        fields["metadata.name"] = self.name
        fields["metadata.namespace"] = NAMESPACE
        return fields[reference["fieldPath"]]

    def execute(self, container: Json) -> subprocess.Popen[bytes]:
        env = dict(variable.split("=", 1) for variable in self.image["Env"])
        for variable in container.get("env", []):
            env[variable["name"]] = variable.get("value") or self.field(variable["valueFrom"]["fieldRef"])
        command = container.get("command", self.image["Entrypoint"]) + container.get("args", [])
        command = [re.sub(r"\$\((\w+)\)", lambda found: env.get(found[1], found[0]), word) for word in command]

        sandbox = f"""nsenter --net=/run/netns/{self.network} bwrap --unshare-pid --as-pid-1 --unshare-uts
            --hostname {self.name} --ro-bind image / --dev /dev --proc /proc --tmpfs /run
            --ro-bind resolv.conf /etc/resolv.conf --chdir {self.image["WorkingDir"]}""".split()
        for mount in container.get("volumeMounts", []):
            path = re.sub("^/var/run/", "/run/", mount["mountPath"])
            bind = "--ro-bind" if mount.get("readOnly") else "--bind"
            sandbox += ["--dir", path, bind, str(self.volumes[mount["name"]]), path]
        user, group = self.image["User"].split(":")
        unprivileged = f"setpriv --reuid={user} --regid={group} --clear-groups --inh-caps=-all --bounding-set=-all"
        with open(f"{self.name}.log", "a") as log, open(f"{self.network}.json", "w") as info:
            words = [*sandbox, "--info-fd", str(info.fileno()), *unprivileged.split(), *command]
            return subprocess.Popen(words, env=env, stdout=log, stderr=log, pass_fds=[info.fileno()])


class Kubelet(threading.Thread):
    def __init__(self, cluster: Cluster, image: Json) -> None:
        super().__init__(daemon=True)
        self.cluster, self.image = cluster, image
        self.pods: dict[str, Pod] = {}
        for zone in ZONES:
            labels = {"kubernetes.io/hostname": zone, "topology.kubernetes.io/zone": zone}
            status = {
                "capacity": {"cpu": "16", "memory": "64Gi", "pods": "20"},
                "addresses": [{"type": "InternalIP", "address": NODE}],
                "conditions": [{"type": "Ready", "status": "True"}],
            }
            cluster.request("POST", "/api/v1/nodes", {"metadata": {"name": zone, "labels": labels}, "status": status})
        for number in range(4):
            spec = {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}}
            cluster.request("POST", "/api/v1/persistentvolumes", {"metadata": {"name": f"v{number}"}, "spec": spec})

    def run(self) -> None:
        while True:
            for pod in self.cluster.request("GET", "pods?fieldSelector=spec.nodeName!=")["items"]:
                uid = pod["metadata"]["uid"]
                if uid not in self.pods:
                    self.pods[uid] = Pod(self.cluster, self.image, pod, len(self.pods) + 1)
                    self.pods[uid].start()
                if "deletionTimestamp" in pod["metadata"]:
                    self.pods[uid].deleted.set()
            time.sleep(0.5)

    def all(self, component: str) -> list[Pod]:
        """Includes the pods that have ended."""
        pods = list(self.pods.values())
        return [pod for pod in pods if pod.metadata["labels"]["app.kubernetes.io/component"] == component]

    def ready(self, component: str) -> set[Pod]:
        return {pod for pod in self.all(component) if pod.is_ready}
