"""The webhook to which the recovery daemon and Alertmanager send what a person would hear."""

import http.server
import json
import threading

from .lab import ADDRESS, Object

PORT = 9095
PAGER_URL = f"http://{ADDRESS}:{PORT}/page"


class Pager:
    def __init__(self) -> None:
        # The first message about each incident at each severity, since an escalation is a new page. Others update it.
        self.pages: dict[str, Object] = {}
        server = http.server.ThreadingHTTPServer((ADDRESS, PORT), handler_of(self))
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def receive(self, path: str, message: Object) -> None:
        for alert in message.get("alerts", []):
            if alert["status"] != "firing":
                continue
            if path == "/page":
                self.pages.setdefault(f"{alert['id']} {alert['severity']}", alert)
            elif path.startswith("/people"):
                page = {"cause": alert["labels"]["alertname"], "nodes": [], "summary": "through Alertmanager"}
                self.pages.setdefault(alert["fingerprint"], page)


def handler_of(pager: Pager) -> type[http.server.BaseHTTPRequestHandler]:
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            pager.receive(self.path, json.loads(self.rfile.read(int(self.headers["content-length"]))))
            self.send_response(204)
            self.end_headers()

        def log_message(self, format: str, *args: object) -> None:
            pass

    return Handler
