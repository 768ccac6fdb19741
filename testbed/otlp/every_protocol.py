"""The collector of receiver.py, which also listens for gRPC, and for both protocols with mutual TLS.

The gRPC services are those of the official package `opentelemetry-proto`. It prints a line such as `grpc 4317` for each
port, and last `port N` for plain HTTP.

    every_protocol.py CA CERTIFICATE KEY
"""

import http.server
import ssl
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import receiver
from opentelemetry.proto.collector.logs.v1.logs_service_pb2_grpc import (
    add_LogsServiceServicer_to_server,
)
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2_grpc import (
    add_MetricsServiceServicer_to_server,
)
from opentelemetry.proto.collector.trace.v1.trace_service_pb2_grpc import (
    add_TraceServiceServicer_to_server,
)

SERVICES = {
    "/v1/traces": add_TraceServiceServicer_to_server,
    "/v1/metrics": add_MetricsServiceServicer_to_server,
    "/v1/logs": add_LogsServiceServicer_to_server,
}


class Service:
    """The gRPC service of the signal that has this path in HTTP."""

    def __init__(self, path):
        self.path = path

    def Export(self, message, context):
        authorization = dict(context.invocation_metadata()).get("authorization")
        if authorization == "wrong":
            context.abort(grpc.StatusCode.UNAUTHENTICATED, "unknown tenant")
        try:
            receiver.SEEN.take(self.path, message, {"grpc": self.path, "authorization": authorization})
        except ValueError as why:
            receiver.SEEN.fault(f"gRPC {self.path}: {why!r}")
        _, response = receiver.MESSAGES[self.path]
        return response()


def serve_grpc(ca, certificate, key):
    server = grpc.server(ThreadPoolExecutor(4))
    for path, add_to in SERVICES.items():
        add_to(Service(path), server)

    pair = (key.read_bytes(), certificate.read_bytes())
    credentials = grpc.ssl_server_credentials([pair], ca.read_bytes(), require_client_auth=True)
    print("grpc", server.add_insecure_port("127.0.0.1:0"))
    print("grpcs", server.add_secure_port("127.0.0.1:0", credentials))
    server.start()
    return server


def serve_https(ca, certificate, key):
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca)
    context.load_cert_chain(certificate, key)
    context.verify_mode = ssl.CERT_REQUIRED

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), receiver.Collector)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    print("https", server.server_address[1])
    threading.Thread(target=server.serve_forever, daemon=True).start()


def main():
    files = [Path(sys.argv.pop(1)) for _ in range(3)]
    grpc_server = serve_grpc(*files)
    serve_https(*files)
    receiver.main()
    grpc_server.stop(0)


if __name__ == "__main__":
    main()
