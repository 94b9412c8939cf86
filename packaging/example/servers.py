"""The pipeline's HTTP servers: the ranker, and a stand-in for a schema registry."""

import json
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import urlsplit

from redis import Redis

# Gets the method, the segments of the path, and the body. Returns None for a 404.
Respond = Callable[[str, list[str], Any], Any]


def serve(respond: Respond) -> ThreadingHTTPServer:
    """Serves JSON on a free loopback port."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_GET(self) -> None:
            request = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "null")
            found = respond(self.command, urlsplit(self.path).path.split("/")[1:], request)
            body = json.dumps({"error_code": 404, "message": "not found"} if found is None else found).encode()
            self.send_response(404 if found is None else 200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_GET

        def log_message(self, format: str, *args: Any) -> None:
            pass

    class Server(ThreadingHTTPServer):
        # A client whose connection does not fit into the queue repeats its attempt only after a second.
        request_queue_size = 512

        def handle_error(self, request: Any, client_address: Any) -> None:
            """Clients that are killed at the end reset their connections."""

    server = Server(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server


def ranker(store: Redis) -> Respond:
    """`GET /rank/USER` recommends the product that the user has viewed last."""

    def respond(method: str, path: list[str], body: Any) -> Any:
        match method, path:
            case "GET", ["rank", user] if features := store.hgetall(f"session:{user}"):
                return {"products": [features["product"]], "features_as_of": int(features["event_time"])}
        return None

    return respond


def registry() -> Respond:
    """The routes of Confluent Schema Registry's API that the serializers and Towpath need here."""
    ids: dict[str, int] = {}
    subjects: set[str] = set()

    def respond(method: str, path: list[str], body: Any) -> Any:
        match method, path:
            case "POST", ["subjects", subject, "versions"]:
                subjects.add(subject)
                return {"id": ids.setdefault(body["schema"], len(ids) + 1)}
            case "GET", ["schemas", "ids", wanted]:
                return next(({"schema": text} for text, known in ids.items() if str(known) == wanted), None)
            case "GET", ["subjects"]:
                return sorted(subjects)
        return None

    return respond
