"""keeper.py SERVER PORT LEAD: a relay on loopback that makes a server look like ClickHouse Keeper.

Each cversion is LEAD above the sequence counter. It is 0 right after `clickhouse-keeper-converter`.
"""

import contextlib
import queue
import socket
import sys
import threading

from system.kit.client import NO_NODE
from system.kit.jute import NAME, OP, Reader, boolean, buf, frame, i32, ustr

HEADER_BYTES, STAT_BYTES = 16, 68
# A node with this data seems to be deleted just before a multiRead.
VANISHING = b"vanishing"


def frames(link: socket.socket):
    with contextlib.suppress(OSError), link.makefile("rb") as stream:
        while length := stream.read(4):
            yield stream.read(int.from_bytes(length))


def convert_stat(stat: bytes, lead: int) -> bytes:
    counter = (Reader(stat[36:]).i32() + Reader(stat[56:]).i32()) // 2
    return stat[:36] + ((counter + lead) % 2**32 if counter else 0).to_bytes(4) + stat[40:]


def convert_parts(parts: Reader, lead: int):
    """Yields the results of a multiRead. One that has failed keeps its type, and has no body."""
    while True:
        _, is_done, error = parts.i32(), parts.boolean(), parts.i32()
        if is_done:
            yield i32(-1) + boolean(True) + i32(-1)
            return
        yield i32(OP["getData"]) + boolean(False)
        if error:
            yield parts.take(4)
            continue
        data, stat = parts.buf(), convert_stat(parts.take(STAT_BYTES), lead)
        yield i32(NO_NODE) if data == VANISHING else i32(0) + buf(data) + stat


def convert(request: bytes, reply: bytes, lead: int) -> bytes:
    op = NAME.get(Reader(request[4:]).i32())
    if op == "exists" and request[8:-1] == ustr("/keeper/api_version"):
        return reply[:12] + i32(0) + bytes(STAT_BYTES)
    if Reader(reply).header()[2]:
        return reply
    if op in ("exists", "getData", "getACL", "getChildren2"):
        return reply[:-STAT_BYTES] + convert_stat(reply[-STAT_BYTES:], lead)
    if op == "multiRead":
        return reply[:HEADER_BYTES] + b"".join(convert_parts(Reader(reply[HEADER_BYTES:]), lead))
    return reply


def relay(client: socket.socket, endpoint: str, lead: int) -> None:
    server, requests = socket.create_connection(tuple(endpoint.split(":"))), queue.SimpleQueue()

    def forward():
        for request in frames(client):
            requests.put(request)
            server.sendall(frame(request))

    threading.Thread(target=forward).start()
    for index, reply in enumerate(frames(server)):
        request = requests.get()
        client.sendall(frame(convert(request, reply, lead) if index else reply))
    client.shutdown(socket.SHUT_RDWR)


if __name__ == "__main__":
    listener = socket.create_server(("127.0.0.1", int(sys.argv[2])))
    while True:
        threading.Thread(target=relay, args=(listener.accept()[0], sys.argv[1], int(sys.argv[3]))).start()
