"""Builds good and faulty record batches, and describes fetched ones."""

import gzip
import struct
import time
import zlib
from collections.abc import Callable

from codec import Message, uvarint

HOUR_MS = 3_600_000
STARTED_MS = int(time.time() * 1000)
BASE_MS = STARTED_MS - HOUR_MS
GZIP, SNAPPY, LZ4, ZSTD, LOG_APPEND_TIME, TRANSACTIONAL, CONTROL = 1, 2, 3, 4, 8, 16, 32
HEADER = struct.Struct(">qiibIhiqqqhii")
HEADER_FIELDS = (
    "Offset Size LeaderEpoch Magic Crc Attributes LastDelta BaseTimestamp MaxTimestamp ProducerId Epoch Sequence Count"
)
# Apart from gzip, each codec gets a frame with one literal block, which needs no library.
COMPRESS: dict[int, Callable[[bytes], bytes]] = {
    0: bytes,
    GZIP: lambda data: gzip.compress(data, mtime=0),
    SNAPPY: lambda data: uvarint(len(data)) + b"\xf4" + struct.pack("<H", len(data) - 1) + data,
    LZ4: lambda data: bytes.fromhex("04224d18604082") + struct.pack("<I", len(data) | 1 << 31) + data + bytes(4),
    ZSTD: lambda data: bytes.fromhex("28b52ffd0038") + (len(data) << 3 | 1).to_bytes(3, "little") + data,
}


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def varint(value: int) -> bytes:
    return uvarint(value << 1 ^ value >> 63)


def sized(data: bytes | None) -> bytes:
    return varint(-1) if data is None else varint(len(data)) + data


def record(delta: int, key: bytes | None = b"k", value: bytes = b"v", headers: bytes = b"\0") -> bytes:
    return sized(b"\0" + varint(delta) + varint(delta) + sized(key) + sized(value) + headers)


def batch(records: list[bytes], codec: int = 0, cut: int = 0, **overrides: int) -> bytes:
    """`cut` removes bytes from the end of the payload, and `overrides` replace fields of the header."""
    payload = COMPRESS[codec](b"".join(records))
    payload = payload[: len(payload) - cut]
    last, base = len(records) - 1, overrides.get("BaseTimestamp", BASE_MS)
    values = [0, HEADER.size - 12 + len(payload), -1, 2, 0, 0, last, base, base + last, -1, -1, -1, len(records)]
    header = dict(zip(HEADER_FIELDS.split(), values, strict=True)) | overrides
    header["Attributes"] |= codec
    header["Crc"] ^= crc32c(HEADER.pack(*header.values())[21:] + payload)
    return HEADER.pack(*header.values()) + payload


def old_message(magic: int, codec: int = 0) -> bytes:
    value = COMPRESS[codec](old_message(magic)) if codec else b"v"
    body = bytes([magic, codec]) + (BASE_MS.to_bytes(8) if magic else b"") + struct.pack(">ii", -1, len(value)) + value
    return struct.pack(">qiI", 0, len(body) + 4, zlib.crc32(body)) + body


def samples(codec: int) -> dict[str, bytes]:
    three = [record(delta) for delta in range(3)]
    return {
        "good": batch(three, codec),
        "max timestamp -1": batch(three, codec, MaxTimestamp=-1),
        "max timestamp high": batch(three, codec, MaxTimestamp=BASE_MS + 99),
        "no timestamp": batch(three[:1], codec, BaseTimestamp=-1),
        "dated ahead": batch(three, codec, BaseTimestamp=BASE_MS + 99 * HOUR_MS),
        "truncated payload": batch(three, codec, cut=12),
        "count low": batch(three, codec, Count=2, LastDelta=1),
        "count high": batch(three, codec, Count=4, LastDelta=3),
        "count zero": batch(three, codec, Count=0, LastDelta=-1),
        "last delta": batch(three, codec, LastDelta=7),
        "offset deltas": batch([record(0), record(0), record(2)], codec),
        "base offset": batch(three, codec, Offset=5),
        "trailing bytes": batch([record(0) + b"\0"], codec),
        "header count negative": batch([record(0, headers=varint(-1))], codec),
        "header count high": batch([record(0, headers=varint(5))], codec),
        "null header key": batch([record(0, headers=varint(1) + sized(None) + sized(b"v"))], codec),
        "no key": batch([record(0, key=None)], codec),
        "append time flag": batch(three, codec, Attributes=LOG_APPEND_TIME),
        "control flag": batch(three, codec, Attributes=CONTROL),
        "no sequence": batch(three, codec, ProducerId=99_999, Epoch=0),
        "checksum": batch(three, codec, Crc=1),
        "two batches": batch(three, codec) * 2,
        "no batch": b"",
    }


def describe(data: bytes) -> list[Message]:
    described = []
    while len(data) >= HEADER.size:
        header = dict(zip(HEADER_FIELDS.split(), HEADER.unpack_from(data), strict=True))
        end = 12 + header.pop("Size")
        del header["Crc"]
        payload, data = data[HEADER.size : end], data[end:]
        if header["Attributes"] & 7 == GZIP:
            payload = zlib.decompressobj(wbits=31).decompress(payload)
        described.append(header | {"Payload": payload.hex()})
    return described
