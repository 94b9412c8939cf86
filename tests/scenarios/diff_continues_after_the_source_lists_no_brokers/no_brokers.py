"""Stands in for a stopped broker, until the diff consumer has lost all brokers and no longer connects."""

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
# A consumer that knows an address reconnects within a second.
SILENCE_S = 5
heard, has_unlisted = threading.Event(), threading.Event()


class Connection(socketserver.StreamRequestHandler):
    # An idle consumer requests metadata when it loses its connection to the coordinator.
    timeout = 1

    def handle(self) -> None:
        has_listed = False
        while size := self.rfile.read(4):
            request = self.rfile.read(int.from_bytes(size, "big"))
            key, _, correlation_id, name_length = struct.unpack_from(">hhih", request)
            if not request[10 : 10 + name_length].endswith(b"-diff"):
                return
            if key != API_VERSIONS:
                self.connection.settimeout(3)
                heard.set()
            response = RESPONSES[key]
            # librdkafka drops its bootstrap address once a broker is listed, and drops that broker once it is not.
            if key == METADATA and has_listed:
                has_unlisted.set()
            elif key == METADATA:
                has_listed, response = True, LISTED
            self.wfile.write(struct.pack(">ii", 4 + len(response), correlation_id) + response)


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


threading.Thread(target=Server((HOST, int(PORT)), Connection).serve_forever, daemon=True).start()
if not has_unlisted.wait(60):
    sys.exit("the diff consumer did not request metadata")
while heard.wait(SILENCE_S):
    heard.clear()
