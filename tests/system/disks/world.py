"""The servers, ports and relays of one case. Cases run side by side, each in its own `World`."""
import contextlib
import functools
import glob
import http.client
import itertools
import os
import shutil
import socket
import subprocess
import threading

import kit

HOST = "127.0.0.1"
# Above the ports of the other suites, and below those of outgoing connections.
PORTS = range(29000, 32700)
TICK_MS, SYNC_LIMIT = 500, 8
SYNC_LIMIT_SECONDS = TICK_MS * SYNC_LIMIT / 1000
DEFAULTS = ("tickTime=%d" % TICK_MS, "initLimit=16", "syncLimit=%d" % SYNC_LIMIT, "maxSessionTimeout=60000", "preAllocSize=64",
            "maxClientCnxns=0", "4lw.commands.whitelist=*", "admin.serverAddress=" + HOST, "reconfigEnabled=true",
            "standaloneEnabled=false", kit.SUPER)

# Two runs at the same time begin at different ports.
port_offsets = itertools.count(os.getpid() * 997)
apache_lock, library_lock = threading.Lock(), threading.Lock()


class Skipped(Exception):
    """A case cannot run on this machine."""


def free_port():
    while True:
        port = PORTS[next(port_offsets) % len(PORTS)]
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind((HOST, port))
            return port


@functools.cache
def fault_library():
    """Compiles faults.c, and returns the library."""
    if not shutil.which("cc"):
        raise Skipped("no C compiler for the faults of a disk")
    library = os.path.join(kit.workdir("disks"), "faults.so")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, os.path.join(os.path.dirname(__file__), "faults.c"), "-ldl"], check=True)
    return library


@functools.cache
def apache_launcher():
    """Installs Java and Apache ZooKeeper, and returns its launcher."""
    setup = subprocess.run([os.path.join(kit.HERE, "setup"), "zookeeper"], env=kit.environment(), stdin=subprocess.DEVNULL)
    if setup.returncode == kit.SKIPPED:
        raise Skipped("Apache ZooKeeper needs Java, which cannot be installed")
    setup.check_returncode()
    return kit.launcher("zookeeper")


class Server:
    """The ports, directories and process of one server."""

    host = HOST

    def __init__(self, world, number):
        self.world, self.id, self.role, self.process = world, number, "participant", None
        self.port, self.quorum_port, self.election_port, self.admin_port = (free_port() for _ in range(4))
        self.dir = os.path.join(world.dir, "%d-%d" % (number, self.port))
        self.data_dir, self.log_dir, self.cfg, self.output = (os.path.join(self.dir, name) for name in ("data", "log", "zoo.cfg", "output"))
        self.command, self.env = [kit.BINARY, "server", "--config"], kit.environment()
        # Settings as arguments cannot be rewritten, so the membership is stored in dataDir, as on Kubernetes.
        self.has_read_only_config = False
        self.replace_disk()

    def __repr__(self):
        return "server %d" % self.id

    def line(self, role=None):
        return "server.%d=%s:%d:%d:%s;%s:%d" % (self.id, HOST, self.quorum_port, self.election_port, role or self.role, HOST, self.port)

    def configure(self, *lines):
        own = ["dataDir=" + self.data_dir, "dataLogDir=" + self.log_dir, "admin.serverPort=%d" % self.admin_port]
        kit.write_configuration(self.cfg, [*DEFAULTS, *own, *lines])

    def settings(self):
        with open(self.cfg) as file:
            return file.read().splitlines()

    def edit_config(self, *lines):
        """Sets keys in zoo.cfg, and keeps what the server has written there."""
        kit.write_configuration(self.cfg, [*self.settings(), *lines])

    def use_apache(self):
        with apache_lock:
            self.command = [apache_launcher(), "exec"]
        self.edit_config("admin.enableServer=false")

    def use_faulty_disk(self):
        """Enables `disk_fault` from the next start on."""
        with library_lock:
            self.env.update(LD_PRELOAD=fault_library(), DISK_HUNG=self.dir + "/hung", DISK_FULL=self.dir + "/full")

    @contextlib.contextmanager
    def disk_fault(self, name):
        """Makes the disk `hung` or `full` for the duration of a block."""
        path = os.path.join(self.dir, name)
        open(path, "w").close()
        yield
        os.remove(path)

    def replace_disk(self):
        for directory in self.data_dir, self.log_dir:
            shutil.rmtree(directory, ignore_errors=True)
            os.makedirs(directory)
        with open(os.path.join(self.data_dir, "myid"), "w") as file:
            file.write("%d\n" % self.id)

    def start(self):
        command = [*self.command[:-1], *self.settings()] if self.has_read_only_config else [*self.command, self.cfg]
        with self.world.lock, open(self.output, "ab") as output:
            assert not self.world.is_closed, "the run was interrupted"
            self.process = subprocess.Popen(command, env=self.env, stdin=subprocess.DEVNULL, stdout=output, stderr=output)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def has_exited(self):
        return self.process.poll() is not None

    def mode(self):
        """Returns the mode from `srvr`, or None if the server does not serve."""
        return kit.srvr("%s:%d" % (HOST, self.port))[0]

    def zxid(self):
        return kit.srvr("%s:%d" % (HOST, self.port))[1]

    def http(self, path, method="GET", seconds=10):
        """Returns the status and the body of a reply of the admin port."""
        with contextlib.closing(http.client.HTTPConnection(HOST, self.admin_port, timeout=seconds)) as connection:
            connection.request(method, path, headers={"Authorization": "digest super:test"} if method == "POST" else {})
            reply = connection.getresponse()
            return reply.status, reply.read().decode().strip()

    def readiness(self):
        """Returns the text of /readyz, which is empty without a reply."""
        try:
            return self.http("/readyz")[1]
        except OSError:
            return ""

    def logged(self):
        with open(self.output, errors="replace") as file:
            return file.read()

    def logs(self):
        return by_zxid(self.log_dir, "log.*")

    def snapshots(self):
        return by_zxid(self.data_dir, "snapshot.*")

    def files(self):
        """Returns all files of the disk, also those that were set aside."""
        return [os.path.join(parent, name) for top in (self.data_dir, self.log_dir) for parent, _, names in os.walk(top) for name in names]


def by_zxid(directory, pattern):
    paths = glob.glob(os.path.join(glob.escape(directory), "version-2", pattern))
    return sorted((path for path in paths if not path.endswith(".tmp")), key=lambda path: int(os.path.basename(path).split(".")[1], 16))


class Relay:
    """Forwards a port. Once it is cut it forwards nothing and closes nothing, like a network that drops packets."""

    def __init__(self, target):
        self.target, self.port, self.is_cut = target, free_port(), False
        self.sockets = [socket.create_server((HOST, self.port))]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                near = self.sockets[0].accept()[0]
                self.sockets.append(near)
                if not self.is_cut:
                    self.connect(near)

    def connect(self, near):
        try:
            far = socket.create_connection((HOST, self.target))
        except OSError:
            return near.close()
        self.sockets.append(far)
        for source, sink in (near, far), (far, near):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self.forward, args=(source, sink), daemon=True).start()

    def forward(self, source, sink):
        with contextlib.suppress(OSError):
            while (data := source.recv(65536)) and not self.is_cut:
                sink.sendall(data)
        if not self.is_cut:
            shut_down(sink)

    def close(self):
        for connection in self.sockets:
            shut_down(connection)
            connection.close()


def shut_down(connection):
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)


class World:
    def __init__(self, name):
        self.dir = kit.workdir(os.path.join("disks", name))
        self.servers, self.relays, self.lock, self.is_closed = [], [], threading.Lock(), False
        self.delete()

    def server(self, number):
        """Returns a server that is not configured yet."""
        self.servers.append(Server(self, number))
        return self.servers[-1]

    def ensemble(self, *lines, ids=(1, 2, 3), observers=()):
        """Returns configured members that do not run yet. `lines` override the default settings."""
        servers = [self.server(number) for number in (*ids, *observers)]
        for server in servers[len(ids):]:
            server.role = "observer"
        for server in servers:
            server.configure(*(member.line() for member in servers), *lines)
        return servers

    def standbys(self, source):
        return self.ensemble(*follow(source), ids=(100, 101, 102))

    def relay_links(self, servers):
        """Makes the members reach each other through relays, for `cut_off`. Each then has its own, static membership."""
        for server, peer in itertools.permutations(servers, 2):
            quorum, election = Relay(peer.quorum_port), Relay(peer.election_port)
            self.relays += [((server, peer), quorum), ((server, peer), election)]
            line = "server.%d=%s:%d:%d;%s:%d" % (peer.id, HOST, quorum.port, election.port, HOST, peer.port)
            server.edit_config("reconfigEnabled=false", line)

    def cut_off(self, server):
        for ends, relay in self.relays:
            relay.is_cut |= server in ends

    def describe(self):
        """Returns the state of each server, for the report of a failure."""
        def state(server):
            if not server.process or server.has_exited():
                return "status %s" % (server.process and server.process.returncode)
            return "%s; /readyz: %s" % (server.mode(), server.readiness())
        return "".join("  %s: %s\n" % (server, state(server)) for server in self.servers) + "  see " + self.dir

    def close(self):
        with self.lock:
            self.is_closed = True
        for server in self.servers:
            server.kill()
        for _, relay in self.relays:
            relay.close()

    def delete(self):
        shutil.rmtree(self.dir)


def follow(source):
    """Returns the settings of a standby of these servers."""
    return ("quorate.follow=" + ",".join("%s:%d" % (HOST, server.quorum_port) for server in source),
            "quorate.follow.clients=" + ",".join("%s:%d" % (HOST, server.port) for server in source))
