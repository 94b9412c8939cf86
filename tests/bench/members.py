"""One member for each of thousands of consumer groups, in one thread. They join and send heartbeats, but do not fetch.

A librdkafka consumer has several threads, so thousands of them would need more of the machine than the service does.
"""

import asyncio
import resource
import struct
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass

JOIN_GROUP, HEARTBEAT, SYNC_GROUP = 11, 12, 14
VERSIONS = {JOIN_GROUP: 2, HEARTBEAT: 1, SYNC_GROUP: 1}
UNKNOWN_MEMBER_ID = 25
# The defaults of Kafka's consumer.
HEARTBEAT_INTERVAL_S = 3
SESSION_TIMEOUT_MS = 45_000
REBALANCE_TIMEOUT_MS = 300_000
RETRY_BACKOFF_S = 0.1
# Spreads the connections and the heartbeats.
START_INTERVAL_S = 0.005


def int32(*values: int) -> bytes:
    return struct.pack(f">{len(values)}i", *values)


def string(text: str) -> bytes:
    return struct.pack(">h", len(text.encode())) + text.encode()


def sized(data: bytes) -> bytes:
    return int32(len(data)) + data


def read_strings(data: bytes, count: int) -> list[str]:
    strings = []
    for _ in range(count):
        end = 2 + struct.unpack_from(">h", data)[0]
        strings.append(data[2:end].decode())
        data = data[end:]
    return strings


class GroupError(Exception):
    """An error code of the group coordinator."""


@dataclass
class Member:
    """The only consumer of its group, on a cluster of one broker."""

    group: str
    topic: str
    partitions: int
    member_id: str = ""

    async def run(self, port: int) -> None:
        while True:
            with suppress(OSError, EOFError):
                self.reader, self.writer = await asyncio.open_connection("127.0.0.1", port)
                with closing(self.writer):
                    await self.stay_in_group()
            await asyncio.sleep(HEARTBEAT_INTERVAL_S)

    async def stay_in_group(self) -> None:
        while True:
            with suppress(GroupError):
                generation = await self.join()
                while True:
                    await asyncio.sleep(HEARTBEAT_INTERVAL_S)
                    await self.request(HEARTBEAT, int32(generation) + string(self.member_id))
            await asyncio.sleep(RETRY_BACKOFF_S)

    async def join(self) -> int:
        """Returns the generation."""
        # Version 0 of the subscription and of the assignment begin alike.
        topics = struct.pack(">hi", 0, 1) + string(self.topic)
        user_data = sized(b"")
        protocols = string("consumer") + int32(1) + string("range") + sized(topics + user_data)
        timeouts = int32(SESSION_TIMEOUT_MS, REBALANCE_TIMEOUT_MS)
        joined = await self.request(JOIN_GROUP, timeouts + string(self.member_id) + protocols)
        (generation,) = struct.unpack_from(">i", joined)
        _protocol, leader, self.member_id = read_strings(joined[4:], 3)
        assignments = int32(0)
        if leader == self.member_id:
            assignment = topics + int32(self.partitions, *range(self.partitions)) + user_data
            assignments = int32(1) + string(self.member_id) + sized(assignment)
        await self.request(SYNC_GROUP, int32(generation) + string(self.member_id) + assignments)
        return generation

    async def request(self, api: int, fields: bytes) -> bytes:
        """Takes the fields after the group ID, and returns those after the error code."""
        header = struct.pack(">hhi", api, VERSIONS[api], 0) + string(f"consumer-{self.group}-1")
        self.writer.write(sized(header + string(self.group) + fields))
        size, _correlation_id = struct.unpack(">ii", await self.reader.readexactly(8))
        response = await self.reader.readexactly(size - 4)
        _throttle_time_ms, error = struct.unpack_from(">ih", response)
        if error == UNKNOWN_MEMBER_ID:
            self.member_id = ""
        if error:
            raise GroupError(error)
        return response[6:]


@contextmanager
def running(members: list[Member], port: int) -> Iterator[None]:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    stop = threading.Event()

    async def run_all() -> None:
        # The event loop keeps only weak references to its tasks.
        tasks = []
        for member in members:
            tasks.append(asyncio.create_task(member.run(port)))
            await asyncio.sleep(START_INTERVAL_S)
        await asyncio.to_thread(stop.wait)

    thread = threading.Thread(target=asyncio.run, args=(run_all(),))
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
