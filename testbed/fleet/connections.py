"""A simulated worker's HTTP client. It is minimal, because thousands of them share a machine with the nodes."""

import asyncio
import json
from typing import Any, NamedTuple


class Connection(NamedTuple):
    port: int
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter


class Answer(NamedTuple):
    status: int
    body: Any


def header(head: bytes, name: bytes) -> bytes:
    """The value of a header, or nothing. The nodes write header names in lower case."""
    rest = head.partition(b"\r\n" + name + b": ")[2]
    return rest.partition(b"\r\n")[0]


class Connections:
    """Like the real client, this follows the leader, and opens a connection only if all others are in use."""

    def __init__(self, ports: list[int]) -> None:
        self.ports = ports
        self.port = ports[0]
        self.unused: list[Connection] = []

    async def post(self, path: str, body: object, timeout_seconds: float) -> Answer | None:
        """Returns None if the node did not answer. The next call then goes to another node."""
        port = self.port
        try:
            async with asyncio.timeout(timeout_seconds):
                connection = await self.connect(port)
                return await self.exchange(connection, path, body)
        except (OSError, EOFError, ValueError):
            if self.port == port:
                following = self.ports.index(port) + 1
                self.port = self.ports[following % len(self.ports)]
            return None

    async def connect(self, port: int) -> Connection:
        while self.unused:
            connection = self.unused.pop()
            if connection.port == port and not connection.reader.at_eof():
                return connection
            connection.writer.close()

        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        return Connection(port, reader, writer)

    async def exchange(self, connection: Connection, path: str, body: object) -> Answer:
        content = json.dumps(body, separators=(",", ":"))
        request = (
            f"POST {path} HTTP/1.1\r\n"
            f"host: 127.0.0.1:{connection.port}\r\n"
            "content-type: application/json\r\n"
            f"content-length: {len(content)}\r\n\r\n{content}"
        )

        try:
            connection.writer.write(request.encode())
            head = await connection.reader.readuntil(b"\r\n\r\n")
            reply = await connection.reader.readexactly(int(header(head, b"content-length")))
        except BaseException:
            # The answer may still arrive, and the next call would take it for its own.
            connection.writer.close()
            raise
        self.unused.append(connection)

        if leader := header(head, b"x-holdfast-served-by"):
            self.port = int(leader.rpartition(b":")[2])
        return Answer(status=int(head.split(maxsplit=2)[1]), body=json.loads(reply))

    def close(self) -> None:
        while self.unused:
            self.unused.pop().writer.close()
