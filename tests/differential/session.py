"""A connection to one broker, which records its normalized responses."""

import io
import socket
import struct
import time
from dataclasses import dataclass
from typing import Any

import batches
from brokers import HOST
from codec import Codec, Message
from waiting import until

IGNORED = {"ErrorMessage", "BatchIndexErrorMessage", "Documentation", "ThrottleTimeMs"}
GENERATED = {"TopicId", "ClusterId", "Port", "ProducerId", "MemberId", "Leader"}
# COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR, CONCURRENT_TRANSACTIONS
RETRIABLE = {14, 15, 16, 51}


@dataclass
class Exchange:
    label: str
    request: Message
    response: Message


def values_of(name: str, value: Any) -> list[Any]:
    """The values of a field at any depth, since fields move between versions."""
    if isinstance(value, dict):
        return ([value[name]] if name in value else []) + values_of(name, list(value.values()))
    return [found for it in value for found in values_of(name, it)] if isinstance(value, list) else []


def normalize(value: Any, name: str = "") -> Any:
    if name == "Records":
        return normalize(batches.describe(value or b""))
    if name == "Configs":
        return {it["Name"]: normalize(it) for it in value or []}
    if isinstance(value, dict):
        return {key: normalize(it, key) for key, it in value.items() if key not in IGNORED}
    if isinstance(value, list):
        return [normalize(it) for it in value]
    if name in GENERATED and value not in (None, "", -1, bytes(16)):
        return "generated"
    if "Time" in name and value >= batches.BASE_MS:
        return "now" if batches.STARTED_MS <= value <= time.time() * 1000 else f"base+{value - batches.BASE_MS}"
    return value


class Session:
    def __init__(self, port: int, schemas: dict[str, Message]) -> None:
        self.port = port
        self.schemas = schemas
        self.connection = self.connect()
        self.exchanges: list[Exchange] = []
        self.versions: dict[str, list[int]] = {}

    def connect(self) -> socket.socket:
        return socket.create_connection((HOST, self.port), timeout=60)

    def call(self, api: str, version: int, **fields: Any) -> Message:
        """Sends a request whose response is not compared."""
        request = Codec(self.schemas[f"{api}Request"], version)
        header = struct.pack(">hhih4s", request.schema["apiKey"], version, 0, 4, b"test")
        frame = header + (b"\0" if request.flexible else b"") + request.encode(api, request.schema, fields)
        self.connection.sendall(len(frame).to_bytes(4) + frame)
        with self.connection.makefile("rb") as stream:
            data = io.BytesIO(stream.read(int.from_bytes(stream.read(4))))
        if not data.read(5 if request.flexible and api != "ApiVersions" else 4):
            self.connection.close()
            self.connection = self.connect()
            return {"Disconnected": True}
        response = Codec(self.schemas[f"{api}Response"], version)
        decoded = response.decode(api, response.schema, data)
        assert not data.read(), f"the response to {api} v{version} has trailing bytes"
        return decoded

    def send(self, api: str, label: str, version: int | None = None, **fields: Any) -> Message:
        """Sends a request, by default in the newest common version, and records the response."""
        chosen = self.versions[api][-1] if version is None else version
        response: Message = {}

        def is_final() -> bool:
            nonlocal response
            response = self.call(api, chosen, **fields)
            return RETRIABLE.isdisjoint(values_of("ErrorCode", response) + values_of("PartitionErrorCode", response))

        until(f"{api} {label} has a final response", is_final, 20)
        self.exchanges.append(Exchange(f"{api} v{chosen} {label}", fields, normalize(response)))
        return response
