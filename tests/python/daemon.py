"""A `towpath broker` or `towpath serve` process, which can be restarted on its data."""

import json
import os
import signal
import ssl
import subprocess
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ports import free_port
from waiting import until

BINARY = Path(os.environ.get("TOWPATH_BIN_DIR", "target/debug"), "towpath").absolute()
STOP_MAX_S = 120


class Daemon:
    """Starts in `folder`, with the files NAME.yaml and NAME.log and the data folder NAME, and waits until it is ready.

    `trust` verifies the certificate of a daemon with `http_tls`.
    """

    def __init__(
        self,
        folder: str | Path,
        name: str,
        command: str,
        config: dict[str, Any],
        program: Sequence[str | Path] = (BINARY,),
        trust: ssl.SSLContext | None = None,
    ) -> None:
        self.folder = Path(folder).absolute()
        self.name = name
        self.trust = trust
        self.port = free_port()
        self.url = f"{'https' if trust else 'http'}://127.0.0.1:{self.port}"
        self.log = self.folder / f"{name}.log"
        self.config = self.folder / f"{name}.yaml"
        self.arguments = [*program, command, "--config", self.config]
        self.config.write_text(json.dumps({"data": f"{self.folder}/{name}", "http": f"127.0.0.1:{self.port}"} | config))
        self.start()

    def start(self, path: str = "/readyz") -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.arguments, stdout=log, stderr=log, cwd=self.folder)

        def responds() -> str:
            self.check_running()
            return self.get(path)

        try:
            until(f"{self.name} is ready", responds, explain=self.end_of_log)
        except BaseException:
            self.kill()
            raise

    def check_running(self) -> None:
        code = self.process.poll()
        assert code is None, f"{self.name} exited with code {code}{self.end_of_log()}"

    def end_of_log(self) -> str:
        return f"\n--- {self.log}\n{self.log.read_text()[-2000:]}"

    def get(self, path: str, token: str | None = None) -> str:
        request = urllib.request.Request(self.url + path, headers={"Authorization": f"Bearer {token}"} if token else {})
        handlers = [urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.trust)]
        with urllib.request.build_opener(*handlers).open(request, timeout=10) as response:
            return response.read().decode()

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        self.process.send_signal(how)
        try:
            self.process.wait(STOP_MAX_S)
        finally:
            self.kill()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
