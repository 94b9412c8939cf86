"""Kafka's messages, driven by the schemas in the kafka-clients jar, and so independent of the broker's library."""

import io
import json
import re
import struct
import zipfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Message = dict[str, Any]
FORMATS = {
    "bool": "?",
    "int8": "b",
    "int16": "h",
    "uint16": "H",
    "int32": "i",
    "int64": "q",
    "float64": "d",
    "uuid": "16s",
}
EMPTY = {"string": "", "bytes": b"", "records": b"", "uuid": bytes(16)}


def load_schemas(jar: Path) -> dict[str, Message]:
    with zipfile.ZipFile(jar) as archive:
        names = [name for name in archive.namelist() if re.fullmatch(r"common/message/.*\.json", name)]
        return {Path(name).stem: json.loads(re.sub(rb"(?m)^\s*//.*", b"", archive.read(name))) for name in names}


def uvarint(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + uvarint(value >> 7)


def read_uvarint(data: io.BytesIO) -> int:
    byte = data.read(1)[0]
    return byte if byte < 128 else byte & 127 | read_uvarint(data) << 7


def default_of(field: Message) -> Any:
    kind, default = field["type"], str(field.get("default", 0)).lower()
    if default == "null":
        return None
    if kind.startswith("[]"):
        return []
    if kind == "bool":
        return default == "true"
    return EMPTY[kind] if kind in EMPTY else int(default, 0)


@dataclass
class Codec:
    """One version of a message. Values for fields that the version lacks are ignored."""

    schema: Message
    version: int

    def within(self, versions: str) -> bool:
        bounds = versions.replace("+", "-32767").split("-")
        return versions != "none" and int(bounds[0]) <= self.version <= int(bounds[-1])

    @property
    def flexible(self) -> bool:
        return self.within(self.schema["flexibleVersions"])

    def members(self, kind: str, field: Message) -> list[Message]:
        if "fields" not in field:
            field = next(it for it in self.schema["commonStructs"] if it["name"] == kind)
        return [it for it in field["fields"] if self.within(it["versions"])]

    def encode(self, kind: str, field: Message, value: Any) -> bytes:
        if kind in FORMATS:
            return struct.pack(">" + FORMATS[kind], value)
        if kind in EMPTY or kind.startswith("[]"):
            value = value.encode() if isinstance(value, str) else value
            length = -1 if value is None else len(value)
            prefix = uvarint(length + 1) if self.flexible else struct.pack(">h" if kind == "string" else ">i", length)
            if kind in EMPTY:
                return prefix + (value or b"")
            return prefix + b"".join(self.encode(kind[2:], field, it) for it in value or [])
        members = [it for it in self.members(kind, field) if "tag" not in it]
        body = b"".join(self.encode(it["type"], it, value.get(it["name"], default_of(it))) for it in members)
        return body + b"\0" if self.flexible else body

    def decode(self, kind: str, field: Message, data: io.BytesIO) -> Any:
        if kind in FORMATS:
            layout = struct.Struct(">" + FORMATS[kind])
            return layout.unpack(data.read(layout.size))[0]
        if kind in EMPTY or kind.startswith("[]"):
            length_kind = "int16" if kind == "string" else "int32"
            length = read_uvarint(data) - 1 if self.flexible else self.decode(length_kind, field, data)
            if length < 0:
                return None
            if kind in EMPTY:
                return data.read(length).decode() if kind == "string" else data.read(length)
            return [self.decode(kind[2:], field, data) for _ in range(length)]
        members = self.members(kind, field)
        value = {it["name"]: self.decode(it["type"], it, data) for it in members if "tag" not in it}
        for _ in range(read_uvarint(data) if self.flexible else 0):
            tag = read_uvarint(data)
            content = io.BytesIO(data.read(read_uvarint(data)))
            value |= {it["name"]: self.decode(it["type"], it, content) for it in members if it.get("tag") == tag}
        return value
