"""A Kubernetes control plane with kube-proxy and CoreDNS, in the private namespaces of packaging/test-chart."""

import json
import os
import secrets
import ssl
import subprocess
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import waiting

Json = dict[str, Any]
NODE = "10.200.0.1"
SERVER = f"https://{NODE}:6443"
SERVICES = "10.96.0.0/24"
NAMESPACE = "kafka"
DNS_TTL_SECONDS = 10
RESOLVER = f"nameserver {NODE}\nsearch cluster.local\noptions ndots:3\n"


def run(*command: str | Path, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command} exited with code {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout


def succeeds(*command: str | Path) -> bool:
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def until(claim: str, condition: Callable[[], object], seconds: int = 90) -> None:
    waiting.until(claim, condition, seconds)
    print(f"ok    {claim}")


def add_host(name: str, address: str) -> None:
    """Creates a network namespace with a route only to the node."""
    node = [f"netns add {name}", f"link add {name} type veth peer name eth0 netns {name}"]
    node += [f"address add {NODE} peer {address} dev {name}", f"link set {name} up"]
    run("ip", "-batch", "-", stdin="\n".join(node))
    host = ["link set lo up", f"address add {address} peer {NODE} dev eth0", "link set eth0 up"]
    run("ip", "-n", name, "-batch", "-", stdin="\n".join(host))


class Cluster:
    """Keeps its files in the current folder."""

    def __init__(self) -> None:
        assert len(json.loads(run("ip", "-json", "link", "show", "up"))) == 1, "run this with packaging/test-chart"
        Path("resolv.conf").write_text(RESOLVER)
        run("mount", "--bind", "resolv.conf", "/etc/resolv.conf")
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        if not Path("/etc/resolv.conf").exists():
            # With systemd-resolved, the file is a link into /run.
            resolver = Path("/etc/resolv.conf").resolve()
            resolver.parent.mkdir(parents=True, exist_ok=True)
            resolver.write_text(RESOLVER)
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        add_host("outside", "10.200.0.2")
        run("ip", "route", "add", SERVICES, "dev", "outside")
        self.token = secrets.token_hex()
        self.create_certificates()
        self.tls = ssl.create_default_context(cafile="ca.crt")
        self.start_control_plane()

    def create_certificates(self) -> None:
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes".split()
        run(*new, *"-subj /CN=ca -addext keyUsage=keyCertSign -keyout ca.key -out ca.crt".split())
        domain = f"{NAMESPACE}.svc.cluster.local"
        names = f"subjectAltName=IP:{NODE},DNS:kubernetes.default.svc,DNS:*.{domain},DNS:*.t-brokers.{domain}"
        new += ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", names, "-addext", "basicConstraints=CA:FALSE"]
        run(*new, "-subj", "/CN=server", "-keyout", "tls.key", "-out", "tls.crt")

    def start_control_plane(self) -> None:
        Path("tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        config = {
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": "ca.crt"}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
            "current-context": "test",
        }
        Path("kubeconfig").write_text(json.dumps(config))
        os.environ["KUBECONFIG"] = os.path.abspath("kubeconfig")
        self.spawn("etcd --data-dir=/run/etcd")
        # No kubelet reports on the nodes, so nothing may taint them.
        self.spawn(f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address={NODE}
            --service-cluster-ip-range={SERVICES} --tls-cert-file=tls.crt --tls-private-key-file=tls.key
            --token-auth-file=tokens.csv --authorization-mode=RBAC --service-account-issuer={SERVER}
            --service-account-key-file=tls.crt --service-account-signing-key-file=tls.key
            --disable-admission-plugins=TaintNodesByCondition""")
        until("the API server is ready", lambda: succeeds("kubectl", "get", "--raw=/readyz"))
        common = "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0"
        self.spawn(f"""kube-controller-manager {common} --root-ca-file=ca.crt --controllers=*,-nodelifecycle
            --flex-volume-plugin-dir=/run/plugins""")
        self.spawn(f"kube-scheduler {common}")
        # The size of the connection table is a setting of the whole machine.
        self.spawn("""kube-proxy --kubeconfig=kubeconfig --hostname-override=a --conntrack-max-per-core=0
            --iptables-min-sync-period=0 --oom-score-adj=0""")
        zone = f"kubernetes cluster.local {{\nkubeconfig kubeconfig test\nttl {DNS_TTL_SECONDS}\n}}"
        Path("Corefile").write_text(f". {{\nbind {NODE}\n{zone}\ncache {DNS_TTL_SECONDS}\n}}\n")
        self.spawn("coredns")

    def spawn(self, command: str) -> None:
        """The process ends with the PID namespace."""
        words = command.split()
        with open(f"{Path(words[0]).name}.log", "w") as log:
            subprocess.Popen(words, stdout=log, stderr=log)

    def request(self, method: str, path: str, body: Json | None = None) -> Json:
        """A relative path names a core resource in the namespace of the release."""
        url = SERVER + (path if path.startswith("/") else f"/api/v1/namespaces/{NAMESPACE}/{path}")
        media = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": media}
        request = urllib.request.Request(url, json.dumps(body).encode() if body else None, headers, method=method)
        with urllib.request.urlopen(request, context=self.tls, timeout=30) as response:
            return json.load(response)
