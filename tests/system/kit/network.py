"""Hosts with their own addresses, and the proxy that delays or drops the packets between them.

Each host is a network namespace, and the test's namespace routes between them. So servers use their usual
ports, all have the same `server.N` lines, and TCP behaves in a partition as it does on a real network.
"""

import collections
import contextlib
import ctypes
import fcntl
import itertools
import os
import select
import struct
import subprocess
import threading
import time
import types
from collections.abc import Callable, Iterable
from pathlib import Path

SUBNET = "10.77.0"
ROUTER = f"{SUBNET}.254"
# The test's own namespace, in the place of a `Host`.
LOOPBACK = types.SimpleNamespace(address="127.0.0.1", prefix=())
CLONE_FS, CLONE_NEWNS, CLONE_NEWNET = 0x200, 0x20000, 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000


@contextlib.contextmanager
def new_namespace():
    """Moves this thread, and all that it starts within the block, to a network that has only loopback."""
    with open("/proc/thread-self/ns/net") as previous:
        _libc("unshare", CLONE_NEWNET)
        try:
            ip("link set lo up")
            yield
        finally:
            _libc("setns", previous.fileno(), CLONE_NEWNET)


@contextlib.contextmanager
def resolve_names(addresses: dict[str, str], file: Path):
    """Makes this thread, and all that it starts within the block, resolve names by a new hosts `file`."""
    lines = [f"{address} {name}\n" for name, address in addresses.items()]
    # The machine's own entries stay, since installers may need them.
    file.write_text("".join(lines) + Path("/etc/hosts").read_text())
    directory = os.getcwd()
    with open("/proc/thread-self/ns/mnt") as previous:
        _libc("unshare", CLONE_NEWNS)
        try:
            subprocess.run(["mount", "--make-rprivate", "/"], check=True)
            subprocess.run(["mount", "--bind", file, "/etc/hosts"], check=True)
            yield
        finally:
            # `setns` refuses a thread that shares its root with others, and resets the working directory.
            _libc("unshare", CLONE_FS)
            _libc("setns", previous.fileno(), CLONE_NEWNS)
            os.chdir(directory)


@contextlib.contextmanager
def dns_outage(file: Path):
    """Makes all lookups fail within a block. `file` is that of the surrounding `resolve_names`."""
    names, resolver = file.read_text(), file.with_name("resolv.conf")
    # Nothing listens there.
    resolver.write_text(f"nameserver {ROUTER}\n")
    subprocess.run(["mount", "--bind", resolver, "/etc/resolv.conf"], check=True)
    file.write_text("".join(line for line in names.splitlines(True) if not line.startswith(SUBNET)))
    try:
        yield
    finally:
        file.write_text(names)
        subprocess.run(["umount", "/etc/resolv.conf"], check=True)


def enable_routing() -> None:
    """Makes the current namespace forward packets, also those that return from the proxy."""
    for key, value in {"ip_forward": "1", "conf/all/rp_filter": "0", "conf/default/rp_filter": "0"}.items():
        with open(f"/proc/sys/net/ipv4/{key}", "w") as file:
            file.write(value)
    ip(f"address add {ROUTER}/32 dev lo")


class Host:
    """A namespace with one address. A command runs there if it begins with `prefix`."""

    def __init__(self, number: int):
        self.address, self.device = f"{SUBNET}.{number}", f"host{number}"
        with new_namespace():
            self._namespace = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        path = f"/proc/{os.getpid()}/fd/{self._namespace}"
        self.prefix = ["nsenter", f"--net={path}"]

        ip(
            f"link add {self.device} type veth peer name eth0 netns {path}",
            f"link set {self.device} up",
            f"route add {self.address} dev {self.device}",
        )
        ip(
            f"address add {self.address} peer {ROUTER} dev eth0",
            "link set eth0 up",
            f"route add {SUBNET}.0/24 via {ROUTER}",
            prefix=self.prefix,
        )

    def close(self) -> None:
        os.close(self._namespace)


def links(hosts: Iterable[Host], peers: Iterable[Host]) -> set[tuple[Host, Host]]:
    """Returns both directions between each host and each peer."""
    pairs = {(host, peer) for host, peer in itertools.product(hosts, peers) if host is not peer}
    return pairs | {pair[::-1] for pair in pairs}


@contextlib.contextmanager
def proxy(
    directions: Iterable[tuple[Host, Host]],
    delay_seconds: float | None,
    port: int | None = None,
    is_delayed: Callable[[bytes], bool] = lambda _: True,
):
    """Delays the packets from the first to the second host of each pair. A delay of None drops them.

    That can be limited to the packets to a TCP `port`, and to those for which `is_delayed` is true.
    """
    with open("/dev/net/tun", "r+b", buffering=0) as tunnel:
        table = 1000 + tunnel.fileno()
        device = f"proxy{table}"
        fcntl.ioctl(tunnel, TUNSETIFF, struct.pack("16sH22x", device.encode(), IFF_TUN | IFF_NO_PI))
        ip(f"link set {device} txqueuelen 10000 up", f"route add default dev {device} table {table}")

        selector = f"ipproto tcp dport {port}" if port else ""
        rules = [f"iif {one.device} to {sink.address} {selector} table {table}" for one, sink in directions]
        ip(*(f"rule add {rule}" for rule in rules))
        forwarder = _Forwarder(tunnel, delay_seconds, is_delayed)
        forwarder.start()
        try:
            yield
        finally:
            ip(*(f"rule delete {rule}" for rule in rules))
            forwarder.is_closing = True
            forwarder.join()
        assert forwarder.packet_count, "no packet has passed the proxy"


@contextlib.contextmanager
def refusal(host: Host, port: int):
    """Makes a TCP port reset all connections within a block, also open ones."""
    rule = f"INPUT --protocol tcp --dport {port} --jump REJECT --reject-with tcp-reset".split()
    subprocess.run([*host.prefix, "iptables", "--append", *rule], check=True)
    yield
    subprocess.run([*host.prefix, "iptables", "--delete", *rule], check=True)


@contextlib.contextmanager
def limited_speed(host: Host, bytes_per_second: int):
    """Limits the traffic to a host within a block."""
    queue = ["dev", host.device, "root"]
    limit = ["tbf", "rate", f"{bytes_per_second}bps", "burst", "10kb", "latency", "200ms"]
    subprocess.run(["tc", "qdisc", "add", *queue, *limit], check=True)
    yield
    subprocess.run(["tc", "qdisc", "delete", *queue], check=True)


def tcp_segment(packet: bytes) -> tuple[int, bytes]:
    """Returns the flags and the data of a TCP segment in an IPv4 packet."""
    segment = packet[4 * (packet[0] & 0xF) :]
    return segment[13], segment[4 * (segment[12] >> 4) :]


class _Forwarder(threading.Thread):
    def __init__(self, tunnel, delay_seconds: float | None, is_delayed: Callable[[bytes], bool]):
        super().__init__(daemon=True)
        self.tunnel, self.delay_seconds, self.is_delayed = tunnel, delay_seconds, is_delayed
        self.is_closing, self.packet_count = False, 0

    def run(self) -> None:
        queue = collections.deque()
        while queue or not self.is_closing:
            timeout = queue[0][0] - time.monotonic() if queue else 0.1
            if timeout <= 0:
                self.tunnel.write(queue.popleft()[1])
            elif select.select([self.tunnel], [], [], timeout)[0]:
                packet = self.tunnel.read(65536)
                # The kernel sends IPv6 packets of its own on a new device.
                if packet[0] >> 4 != 4:
                    continue
                self.packet_count += 1
                if not self.is_delayed(packet):
                    self.tunnel.write(packet)
                elif self.delay_seconds is not None:
                    queue.append((time.monotonic() + self.delay_seconds, packet))


def ip(*lines: str, prefix: Iterable[str] = ()) -> None:
    subprocess.run([*prefix, "ip", "-batch", "-"], input="\n".join(lines), text=True, check=True)


def _libc(function: str, *arguments: int) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments):
        raise OSError(ctypes.get_errno(), f"cannot call {function}")
