"""A pipelining client that remembers what was acknowledged. It costs far less CPU than the servers do."""

import collections
import random
import struct
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from system.kit import client, jute
from system.kit.client import OK, OPEN_ACL, THROTTLED
from system.kit.clock import LIMIT_SECONDS
from system.kit.ensemble import Server
from system.kit.limits import MIB

CREATE, DELETE, EXISTS, GET, SET, CHILDREN, SYNC = 1, 2, 3, 4, 5, 8, 9
EPHEMERAL, SEQUENTIAL = 1, 2
BATCH_BYTES, BATCH_REQUESTS = 4 * MIB, 250

_INT = struct.Struct(">i")
_OPEN_ACL = jute.vec(OPEN_ACL, jute.acl)
_RANDOM = random.Random(1)
_NOISE = memoryview(_RANDOM.randbytes(8 * MIB))


def noise(size: int) -> memoryview:
    """Returns data that cannot be compressed, without a copy."""
    start = _RANDOM.randrange(len(_NOISE) - size)
    return _NOISE[start : start + size]


class Request(NamedTuple):
    op: int
    path: str
    data: bytes | memoryview = b""
    # The mode of a create, or 1 for a read with a watch.
    flags: int = 0

    def encode(self) -> list:
        parts = [struct.pack(">iii", 1, self.op, len(self.path)), self.path.encode()]
        if self.op in (CREATE, SET):
            parts += [_INT.pack(len(self.data)), self.data]
        if self.op == CREATE:
            parts += [_OPEN_ACL, _INT.pack(self.flags)]
        elif self.op in (SET, DELETE):
            parts.append(_INT.pack(-1))
        elif self.op in (EXISTS, GET, CHILDREN):
            parts.append(bytes([self.flags]))
        return [_INT.pack(sum(map(len, parts))), *parts]


class Model:
    """The data and version of each persistent node, according to the acknowledged writes."""

    def __init__(self):
        self.nodes: dict[str, tuple[bytes | memoryview, int]] = {}
        self.written_bytes = self.write_count = 0

    def record(self, request: Request, reply: bytes) -> None:
        if request.op == CREATE and request.flags != EPHEMERAL:
            self.nodes[reply[4:].decode()] = (request.data, 0)
        elif request.op == SET:
            self.nodes[request.path] = (request.data, self.nodes[request.path][1] + 1)
        elif request.op == DELETE:
            del self.nodes[request.path]
        else:
            return
        self.written_bytes += len(request.data)
        self.write_count += 1

    def below(self, parent: str) -> list[str]:
        return [path for path in self.nodes if path.startswith(f"{parent}/")]


class Client(client.Client):
    """One session on one connection. A disconnect is an error."""

    def __init__(self, server: Server, model: Model, timeout_ms: int = 40_000):
        super().__init__(server, timeout_ms, LIMIT_SECONDS)
        self.model, self._reader = model, self.socket.makefile("rb")
        # The buffer saves two system calls for each small reply.
        self._read_up_to = self._reader.read

    def close(self) -> None:
        self.call("closeSession")
        self.disconnect()

    def disconnect(self) -> None:
        self._reader.close()
        super().disconnect()

    def run(self, requests: Iterable[Request], expected: int = OK) -> None:
        for request, code, _ in self._exchange(requests):
            assert code == expected, (
                f"{self.server} replies {code} to operation {request.op} on {request.path}, "
                f"after {self.model.written_bytes // MIB} MiB"
            )

    def is_refused(self, requests: Iterable[Request]) -> bool:
        """Sends all requests, and returns whether any was refused for want of space or memory."""
        codes = {code for _, code, _ in self._exchange(requests)}
        assert codes <= {OK, THROTTLED}, codes
        return THROTTLED in codes

    def verify(self) -> None:
        """Checks the data, version and number of children of each node of the model."""
        self.run([Request(SYNC, "/")])
        children = collections.Counter(path.rpartition("/")[0] for path in self.model.nodes)
        for request, code, reply in self._exchange(Request(GET, path) for path in self.model.nodes):
            assert code == OK, f"{self.server} replies {code} for {request.path}"
            data, version = self.model.nodes[request.path]
            found = (reply[4:-68] == bytes(data), *struct.unpack(">32xi20xi8x", reply[-68:]))
            assert found == (True, version, children[request.path]), (self.server, request.path, found)

    def _exchange(self, requests: Iterable[Request]) -> Iterator[tuple[Request, int, bytes]]:
        # The server works on one batch while the replies to the previous one are read.
        pending = []
        for batch in _batches(requests):
            self.socket.sendall(b"".join(part for request in batch for part in request.encode()))
            yield from map(self._complete, pending)
            pending = batch
        yield from map(self._complete, pending)

    def _complete(self, request: Request) -> tuple[Request, int, bytes]:
        code, body = self.receive()
        reply = body.rest()
        if code == OK:
            self.model.record(request, reply)
        return request, code, reply


def _batches(requests: Iterable[Request]) -> Iterator[list[Request]]:
    batch, size = [], 0
    for request in requests:
        batch.append(request)
        size += len(request.data)
        if size >= BATCH_BYTES or len(batch) == BATCH_REQUESTS:
            yield batch
            batch, size = [], 0
    yield batch
