"""A webhook that writes one line for each firing alert."""

import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Pager(BaseHTTPRequestHandler):
    def do_POST(self):
        message = json.loads(self.rfile.read(int(self.headers["content-length"])))
        with open("/var/log/pages", "a") as pages:
            for alert in message["alerts"]:
                if alert["status"] == "firing":
                    print(alert.get("labels", alert), alert.get("annotations", {}).get("summary"), file=pages)
        self.send_response(200)
        self.end_headers()


ThreadingHTTPServer(("", 8099), Pager).serve_forever()
