"""`quorate deploy` for three minimal Debians, each with a real systemd, sshd and sudo, and without D-Bus."""

import subprocess
from pathlib import Path

import pytest

from system.kit.clock import LIMIT_SECONDS, until
from system.kit.programs import install_shell
from system.manual import ssh
from system.manual.machines import AS_SHOP, DEPLOY, RESTART_SETTING

# Prints the directory of that Debian, and installs it the first time.
BOOTSTRAP = """
    install_packages debootstrap systemd-container >&2
    root=$tools_home/debian-with-sshd
    bootstrap() {
      [ ! -d "$root" ] || return 0
      rm -rf "$root.new"
      debootstrap --variant=minbase --include=systemd-sysv,openssh-server,sudo bookworm "$root.new" >&2
      mv "$root.new" "$root"
    }
    locked debian bootstrap
    echo "$root" """

# The hierarchies in which systemd keeps its units, for either version of control groups.
HIERARCHIES = [Path("/sys/fs/cgroup", name) for name in ("", "unified", "systemd")]
ENTER_GROUPS = 'for group in $0; do echo $$ >"$group/cgroup.procs"; done; exec "$@"'


class Debian:
    """A container that boots in a network of the site."""

    def __init__(self, site, name, image):
        self.site, self.name, self.network = site, name, site.add_host()
        self.root = site.directory / f"debian-{name}"
        upper, work = (self.root.with_suffix(suffix) for suffix in (".upper", ".work"))
        for directory in self.root, upper, work:
            directory.mkdir()
        site.run(
            [
                "mount",
                "-t",
                "overlay",
                name,
                "-o",
                f"lowerdir={image},upperdir={upper},workdir={work}",
                self.root,
            ]
        )
        site.callback(subprocess.run, ["umount", "--lazy", self.root], check=True)
        roots = [root for root in HIERARCHIES if (root / "cgroup.procs").exists()]
        self._groups = [root / f"quorate-{site.directory.name}-{name}" for root in roots]

    def prepare(self, desk, hosts):
        files = {
            "etc/hostname": self.name,
            "etc/hosts": "\n".join(["127.0.0.1 localhost", *hosts]),
            "etc/ssh/sshd_config": "\n".join(ssh.SERVER_SETTINGS),
            "etc/ssh/host-key": desk.path("/etc/ssh/host-key").read_text(),
            "etc/ssh/authorized-keys": desk.path("/etc/ssh/user-key.pub").read_text(),
            "etc/sudoers.d/operator": f"{ssh.USER} ALL=(ALL) NOPASSWD: ALL",
        }
        for path, text in files.items():
            (self.root / path).write_text(text + "\n")
        (self.root / "etc/ssh/host-key").chmod(0o600)
        self.site.run(["chroot", self.root, "useradd", "--create-home", "--password", "*", ssh.USER])

    def boot(self, desk):
        # In a control group of its own, and with these options, it also boots where systemd does not run.
        options = ["--register=no", "--keep-unit", "--resolv-conf=off", "--quiet", f"--machine={self.name}"]
        for group in self._groups:
            group.mkdir()
        command = [*self.network.prefix, "sh", "-ec", ENTER_GROUPS, " ".join(map(str, self._groups))]
        self._container = self.site.spawn(
            self.name, [*command, "systemd-nspawn", *options, "--boot", "-D", self.root]
        )
        # This runs before the site kills systemd-nspawn, which would leave the container running.
        self.site.callback(self.shut_down)
        desk.run_until(
            f"ssh {self.name} sudo systemctl is-system-running --wait | grep -E 'running|degraded'"
        )

    def shut_down(self):
        if self._container.poll() is None:
            self._container.terminate()
            self._container.wait(LIMIT_SECONDS)
            self.site.run(["find", *self._groups, "-depth", "-type", "d", "-delete"])


@pytest.mark.timeout(1800)
def test_first_day_undo_backups_and_restore_with_the_default_waits(network):
    image, desk = Path(install_shell(BOOTSTRAP)), network.desk
    machines = [Debian(network.site, f"real{number}", image) for number in (1, 2, 3)]
    hosts = [f"{machine.network.address} {machine.name}" for machine in machines]
    desk.write("/etc/hosts", "127.0.0.1 localhost", *hosts)
    ssh.configure_client(desk)
    for machine in machines:
        machine.prepare(desk, hosts)
        machine.boot(desk)
    desk.run("ssh real1 test ! -e /run/dbus/system_bus_socket")

    def deploy(arguments="", *parts, status=0):
        process = desk.spawn(f"exec {DEPLOY} {arguments}", stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        output = process.communicate(timeout=5 * LIMIT_SECONDS)[0]
        assert process.returncode == status, output
        assert all(part in output for part in parts), output

    desk.run("quorate setup new prod real1 real2 real3 --app shop --memory 1G")
    deploy()
    desk.run(f"{AS_SHOP} create /before && quorate member transfer 3")

    desk.run("quorate setup set prod/admin metricsProvider.httpHost=192.0.2.1")
    deploy("", "real1 works as before", status=1)
    desk.run(f"quorate setup set prod/admin --unset metricsProvider.httpHost {RESTART_SETTING} --memory 900M")
    desk.run("quorate setup backup prod/admin /var/backups/quorate")
    deploy()
    desk.run("ssh real3 sudo systemctl show quorate", f"MemoryMax={900 << 20}")
    desk.run("ssh real2 sudo systemctl is-active quorate-backup.timer")
    desk.run("ssh real2 sudo systemctl start quorate-backup.service")
    desk.run("ssh real2 sudo sh -c \"'cat /var/backups/quorate/*.gz'\" >tree.gz")
    desk.run(f"{AS_SHOP} create /after")

    # The restore is interrupted, and a machine boots before it is repeated.
    restore = desk.spawn(f"exec {DEPLOY} --restore tree.gz --yes", stdout=subprocess.PIPE)
    assert any(line.startswith("wait for the longest") for line in restore.stdout)
    restore.kill()
    machines[0].shut_down()
    machines[0].boot(desk)
    desk.run("ssh real1 sudo systemctl is-active quorate", "inactive", status=3)
    desk.run("ssh real1 sudo systemctl start quorate", "Assertion failed", status=1)
    deploy("--restore tree.gz --yes")
    desk.run(f"{AS_SHOP} ls /", "[before]")

    desk.run("quorate setup backup prod/admin --off")
    deploy()
    desk.run("ssh real2 sudo systemctl is-active quorate-backup.timer", status=3)
    until("no warning is left", lambda: desk.attempt("quorate status --strict")[0] == 0)
