"""LAUNCHER COMMAND [ID...]: starts and stops the members of one ensemble on 127.0.0.1.

Without ids, a command applies to all members.

  start      deletes the data, writes each zoo.cfg, starts the members, and waits until they serve. The highest id leads
  up         starts members with their data and zoo.cfg, and does not wait
  wait       waits until members serve
  stop       sends SIGTERM, and SIGKILL after 15 s; `down` is the same
  kill       sends SIGKILL
  restart    stop, up, wait
  wipe       deletes the data of stopped members, except myid
  hosts      prints the connect string
  info       prints ports, paths and process ids as JSON
  version    prints the ZooKeeper release that the server is compatible with
  exec CFG   replaces this process by one server with that zoo.cfg

  CONF_DIR     directory of the ensemble; member i has m<i>/zoo.cfg, m<i>/data and m<i>/log
  CONF_N       number of members (3); 1 is a standalone server
  CONF_PORT    first port (24100). Member i has the ports from CONF_PORT + 10 * (i - 1): client, quorum, election, admin, TLS
  CONF_CFG     more lines for zoo.cfg; they override the launcher's
  CONF_PROPS   KEY=VALUE lines that ZooKeeper takes as system properties, and Quorate from zoo.cfg
  CONF_JAAS    JAAS file with a section `Server`
  CONF_SSL     directory that lib/mkcerts has filled; opens the TLS port
  CONF_STYLE   `old` writes clientPort instead of the client address in the server lines
  CONF_FRESH   0 makes `start` keep the data
  CONF_JVM     more options for the JVM
  CONF_START_TIMEOUT   seconds until members must serve (60)
"""
import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys

import kit

HOST = "127.0.0.1"
STOP_SECONDS = 15
START_ATTEMPTS = 4
# A member in read-only mode replies to `srvr` too, but has no quorum yet.
SERVING = ("standalone", "leader", "follower", "observer")
# The quick compiler and the serial collector start fast, and leave the cores to the other servers.
JAVA = ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dfile.encoding=UTF-8",
        "-Dlogback.configurationFile=" + os.path.join(kit.HERE, "lib/zookeeper/logback.xml")]


def setting(name, default=""):
    return os.environ.get(name) or default


def properties():
    """Returns KEY=VALUE for each system property."""
    jaas = ["java.security.auth.login.config=" + setting("CONF_JAAS")] if setting("CONF_JAAS") else []
    return [line.strip() for line in setting("CONF_PROPS").splitlines() if "=" in line] + jaas


class ZooKeeper:
    """The release of Apache ZooKeeper in lib/NAME/pom.xml, whose jars `setup` puts into $CONF_HOME/NAME."""

    def __init__(self, name):
        self.name = name

    def command(self, _, cfg):
        jars = os.path.join(kit.HOME, self.name)
        if not os.path.isdir(jars):
            sys.exit("no jars in %s; run tests/conformance/setup %s" % (jars, self.name))
        options = ["-Dzookeeper.jmx.log4j.disable=true", *("-D" + line for line in properties()), *setting("CONF_JVM").split()]
        return [*JAVA, *options, "-cp", jars + "/*", "org.apache.zookeeper.server.quorum.QuorumPeerMain", cfg]

    def version(self):
        with open(os.path.join(kit.HERE, "lib", self.name, "pom.xml")) as file:
            return re.search(r"<zookeeper.version>(.*?)<", file.read()).group(1)


def start_time(pid):
    """Returns when a process started, or None if it has ended. It tells a process from a later one with the same id."""
    try:
        with open("/proc/%d/stat" % pid) as file:
            fields = file.read().rsplit(")", 1)[1].split()
        # The first thread of a killed JVM is a zombie while the others still hold the ports.
        has_ended = fields[0] == "Z" and len(os.listdir("/proc/%d/task" % pid)) < 2
        return None if has_ended else fields[19]
    except (OSError, IndexError):
        return None


class Member:
    """The ports, files and process of one member."""

    def __init__(self, i):
        self.id = i
        first = int(setting("CONF_PORT", "24100")) + 10 * (i - 1)
        self.client, self.quorum, self.election, self.admin, self.secure = range(first, first + 5)
        self.host = "%s:%d" % (HOST, self.client)
        self.dir = os.path.join(os.path.abspath(setting("CONF_DIR") or sys.exit("CONF_DIR is not set")), "m%d" % i)
        self.data, self.cfg, self.log, self.pidfile = (os.path.join(self.dir, name) for name in ("data", "zoo.cfg", "log", "pid"))

    def configure(self, members):
        os.makedirs(self.data, exist_ok=True)
        is_old_style = setting("CONF_STYLE") == "old"
        lines = ["tickTime=2000", "initLimit=10", "syncLimit=5", "dataDir=" + self.data, "maxClientCnxns=0",
                 "admin.serverAddress=" + HOST, "admin.serverPort=%d" % self.admin, "4lw.commands.whitelist=*"]
        if len(members) == 1 or is_old_style:
            lines += ["clientPortAddress=" + HOST, "clientPort=%d" % self.client]
        if setting("CONF_SSL"):
            certificates = os.path.abspath(setting("CONF_SSL"))
            lines += ["secureClientPortAddress=" + HOST, "secureClientPort=%d" % self.secure,
                      "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
                      "ssl.keyStore.type=PEM", "ssl.keyStore.location=%s/server.pem" % certificates,
                      "ssl.trustStore.type=PEM", "ssl.trustStore.location=%s/ca.pem" % certificates]
        if len(members) > 1:
            lines += ["server.%d=%s:%d:%d:participant%s" % (m.id, HOST, m.quorum, m.election, "" if is_old_style else ";" + m.host)
                      for m in members]
            lines += ["peerType=participant"] if is_old_style else []
            with open(os.path.join(self.data, "myid"), "w") as file:
                file.write("%d\n" % self.id)
        kit.write_configuration(self.cfg, [*lines, setting("CONF_CFG"), *properties()])

    def pid(self):
        """Returns the id of the member's process, or None if it does not run."""
        try:
            with open(self.pidfile) as file:
                pid, started = file.read().split()
        except (OSError, ValueError):
            return None
        return int(pid) if start_time(int(pid)) == started else None

    def spawn(self, product):
        if self.pid():
            return
        # Otherwise the tests would talk to that server, and might pass.
        if kit.listens(self.host):
            sys.exit("cannot start member %d: another process listens on %s" % (self.id, self.host))
        with open(self.log, "ab") as log:
            process = subprocess.Popen(product.command(self.id, self.cfg), cwd=self.dir, env=kit.environment(),
                                       stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
        with open(self.pidfile, "w") as file:
            file.write("%d %s" % (process.pid, start_time(process.pid)))

    def signal(self, number):
        with contextlib.suppress(ProcessLookupError):
            if pid := self.pid():
                os.kill(pid, number)

    def wait(self, what, condition):
        """Waits for a condition. Fails at once if the member exits."""
        kit.until("member %d %s (see %s)" % (self.id, what, self.log), float(setting("CONF_START_TIMEOUT", "60")),
                  lambda: condition() if self.pid() else sys.exit("member %d has exited; see %s" % (self.id, self.log)))


def stop(members, number):
    for member in members:
        member.signal(number)
    for member in members:
        if not kit.poll(STOP_SECONDS, lambda: not member.pid()):
            member.signal(signal.SIGKILL)
            kit.until("member %d exits" % member.id, 60, lambda: not member.pid())


def start_fresh(product, members):
    # On a busy machine the others may have elected one of themselves before the vote of the highest id reaches them.
    for _ in range(START_ATTEMPTS):
        stop(members, signal.SIGKILL)
        for member in members:
            shutil.rmtree(member.dir, ignore_errors=True)
        start(product, members)
        wait_for_service(members)
        if kit.srvr(members[-1].host)[0] != "follower":
            return
    sys.exit("the highest id did not lead after %d starts" % START_ATTEMPTS)


def wait_for_service(members):
    for member in members:
        member.wait("serves", lambda: kit.srvr(member.host)[0] in SERVING)


def start(product, members):
    # The highest id starts first, so that it wins the election even if it starts more slowly than the others.
    for member in reversed(members):
        if not member.pid():
            member.configure(members)
            member.spawn(product)
        if len(members) > 1 and member is members[-1]:
            member.wait("opens its election port", lambda: kit.listens("%s:%d" % (HOST, member.election)))


def main(product):
    """Runs the command in sys.argv. `product` has `command(id, cfg)`, the command line of a member, and `version()`."""
    command, *arguments = sys.argv[1:] or ["--help"]
    if command == "version":
        return print(product.version())
    if command == "exec":
        argv = product.command(1, os.path.abspath(arguments[0]))
        os.execvp(argv[0], argv)
    if command not in ("start", "up", "wait", "stop", "down", "kill", "restart", "wipe", "hosts", "info"):
        sys.exit(__doc__)

    members = [Member(i + 1) for i in range(int(setting("CONF_N", "3")))]
    chosen = [members[int(i) - 1] for i in arguments] or members
    if command == "start":
        (start if setting("CONF_FRESH") == "0" else start_fresh)(product, members)
    if command in ("stop", "down", "restart", "kill"):
        stop(chosen, signal.SIGKILL if command == "kill" else signal.SIGTERM)
    if command in ("up", "restart"):
        for member in chosen:
            if not os.path.exists(member.cfg):
                member.configure(members)
            member.spawn(product)
    if command in ("start", "restart", "wait"):
        wait_for_service(chosen)
    if command == "wipe":
        for member in chosen:
            shutil.rmtree(member.data, ignore_errors=True)
            member.configure(members)
    if command == "hosts":
        print(",".join(member.host for member in chosen))
    if command == "info":
        print(json.dumps([dict(vars(member), pid=member.pid()) for member in chosen], indent=1))
