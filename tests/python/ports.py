"""Reserves TCP ports with the same lock files as tests/src/ports.rs, so that concurrent tests never share one."""

import fcntl
import os
import random
import socket
import tempfile
from pathlib import Path

PORTS = range(22_000, 32_000)


def free_port() -> int:
    """The port stays reserved until this process ends."""
    folder = Path(tempfile.gettempdir(), "towpath-test-ports")
    folder.mkdir(exist_ok=True)
    for port in random.Random().sample(PORTS, len(PORTS)):
        lock = os.open(folder / str(port), os.O_CREAT | os.O_WRONLY, 0o666)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            socket.create_server(("127.0.0.1", port)).close()
            return port
        except OSError:
            os.close(lock)
    raise AssertionError(f"all ports from {PORTS.start} on are taken")


def free_address() -> str:
    return f"127.0.0.1:{free_port()}"
