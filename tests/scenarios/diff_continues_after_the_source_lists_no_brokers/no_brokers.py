"""Stands in for a stopped broker, until the diff consumer has received a Metadata response without brokers."""

import socketserver
import struct
import sys
import threading

METADATA, FIND_COORDINATOR, API_VERSIONS, LEADER_NOT_AVAILABLE = 3, 10, 18, 5
HOST, PORT = sys.argv[1].split(":")
BROKER = struct.pack(f">ih{len(HOST)}si", 1, len(HOST), HOST.encode(), int(PORT))
RESPONSES = {
    # Version 3, which offers Metadata version 1 and FindCoordinator version 0.
    API_VERSIONS: struct.pack(">hb hhhb hhhb ib", 0, 3, METADATA, 1, 1, 0, FIND_COORDINATOR, 0, 0, 0, 0, 0),
    FIND_COORDINATOR: struct.pack(">h", 0) + BROKER,
    # librdkafka ignores a response that has neither brokers nor topics.
    METADATA: struct.pack(">iii hh5s?i", 0, -1, 1, LEADER_NOT_AVAILABLE, 5, b"views", False, 0),
}
LISTED = struct.pack(">i", 1) + BROKER + struct.pack(">h", -1) + RESPONSES[METADATA][4:]
has_listed, has_dropped = threading.Event(), threading.Event()


class Connection(socketserver.StreamRequestHandler):
    # An idle consumer requests metadata when it loses its connection to the coordinator.
    timeout = 1
    is_unlisted = False

    def handle(self) -> None:
        while size := self.rfile.read(4):
            request = self.rfile.read(int.from_bytes(size, "big"))
            key, _, correlation_id, name_length = struct.unpack_from(">hhih", request)
            if not request[10 : 10 + name_length].endswith(b"-diff"):
                return
            if key != API_VERSIONS:
                self.connection.settimeout(None)
            response = RESPONSES[key]
            # librdkafka drops its bootstrap address once a broker is listed, and drops that broker once it is not.
            if key == METADATA and not has_listed.is_set():
                has_listed.set()
                response = LISTED
            self.is_unlisted |= response == RESPONSES[METADATA]
            self.wfile.write(struct.pack(">ii", 4 + len(response), correlation_id) + response)

    def finish(self) -> None:
        if self.is_unlisted:
            has_dropped.set()


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


threading.Thread(target=Server((HOST, int(PORT)), Connection).serve_forever, daemon=True).start()
if not has_dropped.wait(60):
    sys.exit("the diff consumer did not drop the last broker")
