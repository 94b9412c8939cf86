"""Runs COMMAND while the group commits offsets without transactions, and exits with its code."""

import random
import socket
import struct
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

BOOTSTRAP, *COMMAND = sys.argv[1:]
OFFSET_COMMIT, FIND_COORDINATOR, CONNECTIONS = 8, 10, 16
all_commit, has_ended = threading.Barrier(CONNECTIONS + 1, timeout=60), threading.Event()


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def call(broker: socket.socket, api: int, version: int, body: bytes) -> bytes:
    request = struct.pack(">hhi", api, version, 0) + string("committing") + body
    broker.sendall(struct.pack(">i", len(request)) + request)
    return broker.recv(int.from_bytes(broker.recv(4, socket.MSG_WAITALL), "big"), socket.MSG_WAITALL)[4:]


def commit(coordinator: socket.socket, partition: int) -> None:
    began = time.monotonic()
    group = string("ranker") + struct.pack(">ihqi", -1, 0, -1, 1)
    offsets = string("views") + struct.pack(">iiqh", 1, partition, 1, 0)
    error = call(coordinator, OFFSET_COMMIT, 2, group + offsets)[-2:]
    assert error == b"\0\0", error
    # A commit of each partition is in flight for two thirds of the time.
    has_ended.wait((time.monotonic() - began) * random.random())


def keep_committing(partition: int) -> None:
    host, port = BOOTSTRAP.split(",")[0].split(":")
    found = call(socket.create_connection((host, int(port))), FIND_COORDINATOR, 0, string("ranker"))
    coordinator = socket.create_connection((host, int.from_bytes(found[-4:], "big")))
    commit(coordinator, partition)
    all_commit.wait()
    while not has_ended.is_set():
        commit(coordinator, partition)


with ThreadPoolExecutor(CONNECTIONS) as threads:
    results = threads.map(keep_committing, range(CONNECTIONS))
    try:
        all_commit.wait()
        code = subprocess.call(COMMAND)
    finally:
        has_ended.set()
        list(results)
sys.exit(code)
