"""A relay that counts the bytes and the round trips of its clients."""

import contextlib
import queue
import socket
import socketserver
import threading
import time

from system.backups.mock_store import serve_in_background

# Replies wait this long, so that a client can send all requests that do not depend on them.
DELAY_SECONDS = 0.005


class Link:
    """Counts the longest chain of requests in which each follows the reply to the one before.

    So requests that are pipelined, or sent on several connections at once, share a round trip. The handshake
    of TCP does not count.
    """

    def __init__(self, site):
        self.site, self.lock = site, threading.Lock()
        self.bytes = self.round_trips = 0

    def to(self, port: int, host: str = "127.0.0.1", entrance: tuple[str, int] = ("127.0.0.1", 0)) -> str:
        """Returns a new endpoint at `entrance` that leads to a port of `host`."""
        server = _Listener(entrance, lambda client, *_: self._relay(client, (host, port)))
        serve_in_background(self.site, server)
        return "{}:{}".format(*server.server_address)

    def _relay(self, client: socket.socket, target: tuple[str, int]) -> None:
        replies, trip = queue.SimpleQueue(), 0

        def forward_requests():
            nonlocal trip
            with contextlib.suppress(OSError):
                while data := self._receive(client):
                    trip = self.round_trips + 1
                    server.sendall(data)
            with contextlib.suppress(OSError):
                server.shutdown(socket.SHUT_WR)

        def queue_replies():
            with contextlib.suppress(OSError):
                while data := self._receive(server):
                    replies.put((time.monotonic() + DELAY_SECONDS, trip, data))
            replies.put(None)

        with contextlib.suppress(OSError), socket.create_connection(target) as server:
            for end, work in (client, forward_requests), (server, queue_replies):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=work, daemon=True).start()
            for due, ended_trip, data in iter(replies.get, None):
                time.sleep(max(0, due - time.monotonic()))
                with self.lock:
                    self.round_trips = max(self.round_trips, ended_trip)
                client.sendall(data)

    def _receive(self, source: socket.socket) -> bytes:
        data = source.recv(1 << 20)
        with self.lock:
            self.bytes += len(data)
        return data


class _Listener(socketserver.ThreadingTCPServer):
    daemon_threads, request_queue_size = True, 128
