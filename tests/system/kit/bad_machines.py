"""Faults of one member that leave its votes intact, so that it can win elections. Links must have no TLS."""

import contextlib
import signal
import time
from collections.abc import Callable, Iterator, Sequence

from system.kit.clock import until
from system.kit.ensemble import Server
from system.kit.network import links, proxy, tcp_segment

# What a learner sends to a new leader, in this order.
FOLLOWERINFO, ACKEPOCH, ACK = 11, 18, 3
PACKET_BYTES_MAX = 1200
LARGE_NODE = bytes(5000)


@contextlib.contextmanager
def lost_large_packets(server: Server, peers: Sequence[Server]):
    """Drops the large packets from `server` to `peers` within a block, as a wrong MTU does."""
    outgoing = [(server.host, one.host) for one in peers]
    hosts = [one.host for one in peers]
    with (
        proxy(outgoing, None, is_delayed=lambda packet: len(packet) > PACKET_BYTES_MAX),
        # Otherwise chance decides whether the peers elect one of themselves before `server` has stepped down.
        proxy(links(hosts, hosts), 0.15, port=server.election_port),
    ):
        yield


def deaf_port(server: Server, peers: Sequence[Server]):
    """Lets the quorum port of `server` accept connections within a block, but drops the data of `peers`."""
    return _drop_at_quorum_port(server, peers, lambda packet: bool(tcp_segment(packet)[1]))


def flapping_port(server: Server, peers: Sequence[Server]):
    """Closes the quorum port of `server` for three of every four seconds within a block."""
    began = time.monotonic()
    return _drop_at_quorum_port(server, peers, lambda _: (time.monotonic() - began) % 4 < 3)


@contextlib.contextmanager
def frozen_winner(members: Sequence[Server], packet_type: int = FOLLOWERINFO) -> Iterator[Callable]:
    """Freezes the winner of the next election before it gets a packet of this type, until the block ends.

    Yields a function that waits for that, and returns the winner.
    """
    by_address = {one.address: one for one in members}
    joined, frozen = set(), []

    def inspect(packet: bytes) -> bool:
        server = by_address[".".join(map(str, packet[16:20]))]
        found = int.from_bytes(tcp_segment(packet)[1][:4])
        if found == FOLLOWERINFO:
            joined.add(server)
        if found == packet_type and server in joined and not frozen:
            server.process.send_signal(signal.SIGSTOP)
            frozen.append(server)
        return False

    hosts = [one.host for one in members]
    with proxy(links(hosts, hosts), None, port=members[0].quorum_port, is_delayed=inspect):
        yield lambda: until("a member wins the election", lambda: frozen)[0]
    frozen[0].process.send_signal(signal.SIGCONT)


def _drop_at_quorum_port(server: Server, peers: Sequence[Server], is_dropped: Callable[[bytes], bool]):
    incoming = [(one.host, server.host) for one in peers]
    return proxy(incoming, None, port=server.quorum_port, is_delayed=is_dropped)
