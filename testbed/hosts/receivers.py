"""The webhook and Alertmanager. Each keeps what it has accepted, and can refuse, hang or half work."""

import http.server
import json
import math
import threading
import time
from collections import Counter
from datetime import datetime
from typing import Any

from .host import DESK, seconds_since

WEBHOOK, ALERTMANAGER = "webhook", "Alertmanager"


def as_page(alert: dict[str, Any]) -> dict[str, Any]:
    """An alert for Alertmanager, with the fields of one for the webhook. Its times are judged by the true clock."""
    labels = alert["labels"]
    nodes = [labels["node"]] if "node" in labels else []

    if "endsAt" not in alert:
        status = "firing"
    elif "startsAt" in alert and datetime.fromisoformat(alert["startsAt"]) > datetime.fromisoformat(alert["endsAt"]):
        status = "refused"
    else:
        status = "firing" if seconds_since(alert["endsAt"]) < -60 else "resolved"
    present_severity = alert.get("annotations", {}).get("present_severity")
    return {**labels, "nodes": nodes, "status": status, "present_severity": present_severity}


class Receiver:
    def __init__(self, port: int) -> None:
        self.port = port
        # The alerts that it has accepted, each with its arrival (`at`) and `sender`. A page also has the chat's `text`.
        self.told: list[dict[str, Any]] = []
        # The advice of the last message as a whole. The alert rules quote the same words.
        self.next_step = ""
        # It accepts one in this many messages of each sender.
        self.accepts_one_in = 1
        self.messages: Counter[str] = Counter()
        # It answers 429 for this long from the next message on, and counts those answers by sender.
        self.pause_seconds = 0
        self.paused_until: float | None = None
        self.turned_away: Counter[str] = Counter()
        self.is_answering = threading.Event()
        self.is_answering.set()
        self.server: http.server.ThreadingHTTPServer | None = None

    def listen(self) -> None:
        self.server = http.server.ThreadingHTTPServer((DESK, self.port), handler_of(self))
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def close(self) -> None:
        if self.server:
            self.server.shutdown()
            self.server.server_close()

    def retry_after(self, sender: str) -> int:
        """The seconds for which the sender of a message is told to wait, or 0."""
        if not self.pause_seconds:
            return 0

        self.paused_until = self.paused_until or time.monotonic() + self.pause_seconds
        seconds = max(0, math.ceil(self.paused_until - time.monotonic()))
        if seconds:
            self.turned_away[sender] += 1
        return seconds

    def accept(self, sender: str, path: str, body: Any) -> bool:
        self.messages[sender] += 1
        if self.messages[sender] % self.accepts_one_in:
            return False

        arrival = {"at": time.monotonic(), "sender": sender}
        if path == "/page":
            self.next_step = body.get("next_step") or ""
            self.told.extend(page | arrival | {"text": body["text"]} for page in body["alerts"])
        else:
            self.told.extend(as_page(alert) | arrival for alert in body)
        return True


def handler_of(receiver: Receiver) -> type[http.server.BaseHTTPRequestHandler]:
    class Handler(http.server.BaseHTTPRequestHandler):
        def handle(self) -> None:
            if receiver.is_answering.is_set():
                super().handle()
            else:
                # What arrives while the receiver hangs is never read.
                receiver.is_answering.wait()

        def do_POST(self) -> None:
            body = json.loads(self.rfile.read(int(self.headers["content-length"])))
            if seconds := receiver.retry_after(self.client_address[0]):
                self.send_response(429)
                self.send_header("retry-after", str(seconds))
            else:
                self.send_response(204 if receiver.accept(self.client_address[0], self.path, body) else 503)
            self.end_headers()

        def log_message(self, format: str, *args: object) -> None:
            pass

    return Handler
