"""Two brokers with TLS, SCRAM and ACLs, and a linking service with HTTPS and a token."""

import os
import secrets
import signal
import ssl
import subprocess
import time
from pathlib import Path
from typing import Any

from daemon import BINARY, Daemon
from ports import free_address

Json = dict[str, Any]

USERS = ("admin", "towpath", "shop", "ranker")
# With their defaults, these intervals and caches would need about a day of this load to reach their steady state.
BROKER_STORAGE = {
    "segment_age_max_ms": 10_000,
    "maintenance_interval_ms": 10_000,
    "delete_grace_ms": 60_000,
    "producer_expiry_ms": 600_000,
    "compact_dirty_bytes_min": 16 << 10,
    "tail_cache_bytes_max": 8 << 20,
    "block_cache_bytes_max": 8 << 20,
    "wal_file_bytes": 16 << 20,
}
SERVICE_SETTINGS = {"limits": {"operations_kept_max": 50}, "discovery": {"interval_ms": 75_000}}


class Deployment:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.bootstrap = {"source": free_address(), "target": free_address()}
        self.daemons: dict[str, Daemon] = {}

    def start(self) -> None:
        self.create_credentials()
        sasl = {"mechanism": "SCRAM-SHA-512", "username": "towpath", "password": "file:towpath.password"}
        login = {"protocol": "SASL_SSL", "sasl": sasl, "tls": {"ca": "ca.pem"}}
        clusters = {side: {"bootstrap": address, "security": login} for side, address in self.bootstrap.items()}
        self.start_broker("source", {"producer_ids_from_zero": True})
        self.start_broker("target", {"sources": {"source": clusters["source"]}, "link_principals": ["User:towpath"]})
        tokens = [{"name": "soak", "role": "approver", "token": "file:token"}]
        self.start_daemon("service", "serve", {"clusters": clusters, "tokens": tokens, **SERVICE_SETTINGS})

    def create_credentials(self) -> None:
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30"
        for options in (
            "-subj /CN=authority -keyout ca.key -out ca.pem -addext keyUsage=keyCertSign",
            "-subj /CN=server -keyout server.key -out server.pem -CA ca.pem -CAkey ca.key"
            " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
        ):
            subprocess.run(f"{request} {options}".split(), cwd=self.folder, check=True, capture_output=True)
        for name in ("token", *(f"{user}.password" for user in USERS)):
            (self.folder / name).touch(0o600)
            (self.folder / name).write_text(secrets.token_hex(16))
        properties = "".join(f"{key}={value}\n" for key, value in self.login("admin").items())
        (self.folder / "admin.properties").write_text(properties)

    def start_broker(self, side: str, settings: Json) -> None:
        tls = {"certificate": "server.pem", "key": "server.key"}
        config = {
            "listeners": [{"name": "CLIENTS", "address": self.bootstrap[side], "protocol": "SASL_SSL", "tls": tls}],
            "users": {user: f"file:{user}.password" for user in USERS},
            "authorizer": "acls",
            "super_users": ["User:admin"],
            "groups": {"initial_rebalance_delay_ms": 0},
            "storage": BROKER_STORAGE,
        }
        self.start_daemon(side, "broker", config | settings)

    def start_daemon(self, name: str, command: str, config: Json) -> None:
        tls = {"certificate": "server.pem", "key": "server.key"}
        own: Json = {"data": f"{name}-data", "store": f"file://{self.folder}/{name}-store", "http_tls": tls}
        trust = ssl.create_default_context(cafile=self.folder / "ca.pem")
        self.daemons[name] = Daemon(self.folder, name, command, own | config, trust=trust)

    def restart(self, name: str, how: signal.Signals) -> float:
        """Returns the seconds from the start of the new process until it is ready."""
        self.daemons[name].stop(how)
        began = time.monotonic()
        self.daemons[name].start()
        return time.monotonic() - began

    def token(self) -> str:
        return (self.folder / "token").read_text()

    def close(self) -> None:
        for daemon in self.daemons.values():
            daemon.kill()

    def login(self, user: str) -> Json:
        return {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(self.folder / "ca.pem"),
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": user,
            "sasl.password": (self.folder / f"{user}.password").read_text(),
        }

    def client(self, side: str, user: str) -> Json:
        """The settings of a librdkafka client, which does not log the restarts of its broker."""
        quiet = {"log_level": 0, "error_cb": lambda _: None}
        return {"bootstrap.servers": self.bootstrap[side], "client.id": user} | self.login(user) | quiet

    def towpath(self, *words: str) -> None:
        service = {
            "TOWPATH_SERVICE": self.daemons["service"].url,
            "TOWPATH_CA": "ca.pem",
            "TOWPATH_TOKEN": self.token(),
        }
        done = subprocess.run(
            [BINARY, *words],
            input="",
            capture_output=True,
            text=True,
            env=os.environ | service,
            cwd=self.folder,
            timeout=600,
        )
        if done.returncode != 0:
            raise AssertionError(
                f"`towpath {' '.join(words)}` exited with code {done.returncode}\n{done.stdout}{done.stderr}"
            )
