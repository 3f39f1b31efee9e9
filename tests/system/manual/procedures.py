"""The ensembles that the manual assumes, and the steps that several cases take."""

import base64
import hashlib
import re

from system.backups.seaweed import Seaweed
from system.kit.network import ROUTER
from system.manual import pages
from system.manual.hosts import CONFIG, serve

# The manual's stand-in is the real password here.
PASSWORD = "PASSWORD"
DIGEST = base64.b64encode(hashlib.sha1(f"super:{PASSWORD}".encode()).digest()).decode()
SUPER = f"DigestAuthenticationProvider.superDigest=super:{DIGEST}"
BASICS = (
    "dataDir=/var/lib/zookeeper",
    "tickTime=2000",
    "initLimit=10",
    "syncLimit=5",
    "preAllocSize=64",
    SUPER,
)


def server_lines(hosts, first=1, role=""):
    return [f"server.{number}={host}:2888:3888{role};2181" for number, host in enumerate(hosts, first)]


def start_ensemble(network, *lines, is_apache=False):
    """Starts zk1 to zk3, and gives the desk the password of super."""
    network.desk.write("super", "digest super:" + PASSWORD)
    for number, host in enumerate(network.old, 1):
        host.configure(number, *BASICS, *server_lines(network.old), *lines)
        host.start_apache() if is_apache else host.start()
    serve(network.old)
    return network.old


def start_tls_ensemble(network, *lines):
    """Starts zk1 to zk3, whose only client port, 2281, requires a certificate. Returns the flags for that."""
    key, certificate, store = (network.desk.directory / f"{name}.pem" for name in ("key", "cert", "store"))
    network.desk.run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=zk"
        " -addext subjectAltName=DNS:zk1,DNS:zk2,DNS:zk3 -addext basicConstraints=critical,CA:FALSE"
        " -keyout key.pem -out cert.pem && cat key.pem cert.pem >store.pem"
    )

    stores = f"ssl.keyStore.location={store}", f"ssl.trustStore.location={certificate}"
    tls = "secureClientPort=2281", "admin.serverAddress=127.0.0.1", *stores
    members = [line.partition(";")[0] for line in server_lines(network.old)]
    for number, host in enumerate(network.old, 1):
        host.configure(number, *BASICS, *members, *tls, *lines)
        host.start()
    flags = f" --tls-ca {certificate} --tls-cert {certificate} --tls-key {key}"
    network.desk.run_until("quorate status zk1:2281,zk2:2281,zk3:2281" + flags, "leader")
    return flags


def start_standalone(network, is_apache=False):
    host = network.old[0]
    network.desk.write("super", "digest super:" + PASSWORD)
    host.configure(None, *BASICS, "clientPort=2181")
    host.start_apache() if is_apache else host.start()
    serve([host])
    return host


def configure_standbys(network, *lines):
    network.desk.write("token", "sesame")
    for number, host in enumerate(network.new, 100):
        host.write("/etc/quorate/token", "sesame")
        host.configure(
            number, *pages.settings("migrate/new-servers", "server.100="), "preAllocSize=64", *lines
        )
    return network.new


def start_standbys(network, *lines):
    for host in configure_standbys(network, *lines):
        host.start()
    network.desk.run_until(
        pages.command("migrate/new-servers", "status new1:2181"), "3 of 3 running, 3 serving"
    )
    return network.new


def save(end=None):
    """Returns the command for a reader who has no context, or one of `backup-rules.md` with its flags."""
    flags = " --admin zk1:8080 --auth-file super"
    if end:
        return pages.command("reference/backup-rules", end) + flags
    return pages.command("migrate/own-configuration", "save tree.gz" + flags)


def as_migrated(command):
    """Adapts a command to a server that has kept ZooKeeper's paths, and runs as root."""
    command = command.removeprefix("sudo -u quorate ").replace("/etc/quorate/zoo.cfg", CONFIG)
    return command.replace("/var/lib/quorate", "/var/lib/zookeeper")


def promote(*flags):
    """Returns the manual's command for a promotion, with more flags."""
    return " ".join([pages.command("migrate/new-servers", "--auth-file token"), *flags])


def printed(output, start):
    """Returns the indented lines of an output that begin like this."""
    return re.findall(rf"^ +({re.escape(start)}.*)$", output, re.MULTILINE)


def give_votes(host, steps, options=""):
    """Takes the last of the steps that a recovery has printed."""
    commands = printed(steps, "quorate member promote")
    assert commands, steps
    for command in commands:
        host.run(f"{command} {options}", "is a voter")


def change_standbys(desk, output):
    """Runs the commands that `quorate setup` has printed for the standbys' folder, but deploys nothing."""
    (step,) = (part for part in output.split("\n\n") if "If you have standbys" in part)
    *commands, deploy = printed(step, "")
    assert deploy == "quorate deploy --folder standby/admin"
    for command in commands:
        desk.run(command)


def schedule_backups(prod, guide):
    """Schedules backups to a new store as `backup.md` does, and runs each member's job as its timer would."""
    desk, variables = prod.desk, Seaweed(prod.network.site, ROUTER).variables
    example = dict(line.split("=") for line in pages.settings(guide.page, "AWS_"))
    desk.write("s3.env", *(f"{name}={value}" for name, value in (example | variables).items()))
    guide.run_as_shown("--env-file s3.env")
    guide.run_as_shown("deploy")

    unit = "/etc/systemd/system/quorate-backup.service"
    job = f"sudo -u quorate env -i HOME=/var/lib/quorate $(sed -n 's/^ExecStart=//p' {unit})"
    urls = [re.search(r"this period is (\S+)", host.run(job))[1] for host in prod.members]
    desk.env |= variables
    guide.run("list s3://backups/prod", *urls)


def stop_for_good(hosts, output):
    """Takes the steps that a promotion has printed."""
    (stop,), (rename,) = printed(output, "systemctl"), printed(output, "mv ")
    for host in hosts:
        host.run(stop)
        host.run(f"cd {host.data_dir} && {rename}")
