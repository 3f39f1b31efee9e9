"""Makes a release twice, compares the bytes, and uses its files as their users do.

The image serves in a root directory that has nothing else. The package is installed, upgraded, removed and
purged on a new Debian. RELEASE_ARCHITECTURES names fewer architectures; this machine's must be among them.
"""

import contextlib
import json
import os
import pathlib
import platform
import re
import shutil
import signal
import socket
import subprocess
import tarfile
import tempfile

import pytest

from system.kit.programs import TESTS, install_shell, last_release
from system.packaging.unit import try_unit

ROOT = TESTS.parent
CHOSEN = os.environ.get("RELEASE_ARCHITECTURES", "").split()
MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}
USER = "65532:65532"
# Emulated programs take some seconds to start.
TIMEOUT = 60
BESIDE_PROGRAM = [
    "LICENSE",
    "README.md",
    "man/quorate-server.1",
    "completions/quorate.bash",
    "systemd/quorate.service",
]


def run(*command, **options):
    """Runs a command, and returns its output."""
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False, **options)
    assert done.returncode == 0, f"{' '.join(map(str, command))}: status {done.returncode}\n{done.stdout}"
    return done.stdout


@contextlib.contextmanager
def network():
    """A network of its own, in which every port is free. Gives the words that run a command there."""
    name = f"quorate-release-{os.getpid()}"
    run("ip", "netns", "add", name)
    try:
        run("ip", "-n", name, "link", "set", "lo", "up")
        yield ["ip", "netns", "exec", name]
    finally:
        run("ip", "netns", "delete", name)


def make(place):
    """Makes the release of some architectures twice, and returns the directory of the first."""
    key = place / "key"
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
    first, second = place / "first", place / "second"
    for output in [first, second]:
        run(ROOT / "manifests" / "release", "--output", output, "--sign", key, *CHOSEN)
    assert {file.name for file in first.iterdir()} == {file.name for file in second.iterdir()}
    for file in first.iterdir():
        assert file.read_bytes() == (second / file.name).read_bytes(), f"{file.name} differs between two runs"
    shutil.rmtree(second)
    check_sums(first, key)
    return first


def check_sums(release, key):
    """Verifies the checksums and their signature as the manual says."""
    signers = release.parent / "signers"
    signers.write_text(f"release {key.with_suffix('.pub').read_text()}")
    run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=release)
    verify = f"ssh-keygen -Y verify -f {signers} -I release -n file -s SHA256SUMS.sig <SHA256SUMS"
    run("sh", "-c", verify, cwd=release)


def images(archive):
    """The architecture, configuration and layer of each image in an OCI archive."""
    with tarfile.open(archive) as tar:

        def blob(descriptor):
            return tar.extractfile("blobs/" + descriptor["digest"].replace(":", "/"))

        (top,) = json.load(tar.extractfile("index.json"))["manifests"]
        for entry in json.load(blob(top))["manifests"]:
            manifest = json.load(blob(entry))
            (layer,) = manifest["layers"]
            yield (
                entry["platform"]["architecture"],
                json.load(blob(manifest["config"]))["config"],
                blob(layer),
            )


def write_and_read(client):
    """Writes a node with the shell of a program, and reads it."""
    shell = [*client, "shell", "--server", "127.0.0.1:2181", "--wait-for-connection", "-e"]
    run(*shell, "create /greeting hello", timeout=TIMEOUT)
    assert "hello" in run(*shell, "get /greeting", timeout=TIMEOUT)


def try_image(architecture, root, inside):
    """Serves in `root`, which has only the program."""
    emulator = []
    if MACHINES[architecture] != platform.machine():
        name = f"qemu-{MACHINES[architecture]}-static"
        shutil.copy(
            shutil.which(name) or pytest.fail(f"{architecture}: {name} is missing"), root / "emulator"
        )
        emulator = ["/emulator"]
    (root / "data").mkdir()
    os.chown(root / "data", *map(int, USER.split(":")))
    program = [*inside, "chroot", f"--userspec={USER}", root, *emulator, "/quorate"]
    server = subprocess.Popen(
        [*program, "server", "dataDir=/data", "clientPort=2181", "admin.enableServer=false"]
    )
    try:
        write_and_read(program)
    finally:
        server.send_signal(signal.SIGTERM)
        status = server.wait(TIMEOUT)
    assert status == 0, f"{architecture}: the server ended with status {status}"


def try_images(release, place, inside):
    """Tries the image of each architecture, whose program the archive for Linux has, too."""
    (archive,) = release.glob("*-image.tar")
    tried = []
    for architecture, config, layer in images(archive):
        started = config["Entrypoint"] + config["Cmd"], config["User"]
        assert started == (["/quorate", "server", "--container"], USER), f"{architecture}: {config}"
        root = place / architecture
        root.mkdir(mode=0o755)
        with tarfile.open(fileobj=layer, mode="r:gz") as files:
            programs = [entry.name for entry in files if entry.isfile()]
            assert programs == ["quorate"], f"{architecture}: the image has {programs}"
            files.extract("quorate", root, filter="tar")
        check_paths((root / "quorate").read_bytes())
        (packed,) = release.glob(f"*-linux-{architecture}.tar.gz")
        with tarfile.open(packed) as files:
            top, *names = files.getnames()
            assert {f"{top}/{name}" for name in BESIDE_PROGRAM} <= set(names), names
            same = files.extractfile(f"{top}/quorate").read() == (root / "quorate").read_bytes()
        assert same, f"{architecture}: the archive and the image have different programs"
        try_image(architecture, root, inside)
        tried.append(architecture)
    assert tried == (CHOSEN or list(MACHINES)), f"the archive has only {tried}"


def check_paths(program):
    """Checks that no directory of this machine is named in a program."""
    for path in {ROOT, pathlib.Path.home(), os.environ.get("CARGO_TARGET_DIR", ROOT)}:
        assert f"{path}/".encode() not in program, f"the program names {path}"


def check_libraries(release):
    """Checks that the list of libraries has those that are linked, and none that only tests use."""
    (bill,) = release.glob("*.cdx.json")
    names = {component["name"] for component in json.loads(bill.read_text())["components"]}
    assert {"musl", "tokio", "quorate-base"} <= names, names
    assert not {"proptest", "goldenfile", "syn"} & names, names


class Debian:
    """A Debian that runs in a container."""

    def __init__(self, root, init):
        self.root = root
        environment = ["env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND=noninteractive"]
        self.inside = ["nsenter", "--all", "--target", init, *environment]

    def run(self, *command):
        """Runs a command as root."""
        return run(*self.inside, *command)

    def starts(self):
        """How often the service was started, and whether it runs."""
        journal = self.run("journalctl", "--quiet", "--output=cat", "--unit=quorate")
        state = (
            subprocess.run(
                [*self.inside, "systemctl", "--quiet", "is-active", "quorate"], check=False
            ).returncode
            == 0
        )
        return journal.count("Started quorate.service"), state

    def greeting(self):
        """What the server has in the node that was written first."""
        return self.run("quorate", "shell", "--wait-for-connection", "-e", "get /greeting").strip()


@contextlib.contextmanager
def new_debian(root):
    """Installs Debian with systemd, and starts it in a container without a network."""
    release = dict(
        line.split("=", 1) for line in pathlib.Path("/etc/os-release").read_text().splitlines() if line
    )
    suite = release["VERSION_CODENAME"] if release["ID"] == "debian" else "stable"
    run("debootstrap", "--variant=minbase", "--include=adduser,dbus,systemd-sysv", suite, root)
    # Debian's installer writes this file, debootstrap does not.
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n::1 localhost\n")
    # The first two options let it run where systemd does not: in another container, for example.
    options = ["--register=no", "--keep-unit", "--notify-ready=yes", "--private-network", "--quiet"]
    address, nothing = f"{root}.socket", subprocess.DEVNULL
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notices:
        notices.bind(address)
        notices.settimeout(TIMEOUT)
        boot = ["systemd-nspawn", *options, "--boot", "-D", root]
        container = subprocess.Popen(
            boot, env={**os.environ, "NOTIFY_SOCKET": address}, stdin=nothing, stdout=nothing
        )
        try:
            notice = ""
            while "READY=1" not in notice:
                notice += notices.recv(4096).decode() + "\n"
            # Unread notices would fill the socket's queue, and block systemd-nspawn.
            notices.close()
            yield Debian(root, re.search("X_NSPAWN_LEADER_PID=(.*)", notice)[1])
        finally:
            container.terminate()
            container.wait(TIMEOUT)


def newer(package):
    """A package with the same files and a newer version."""
    content, copy = package.with_suffix(".d"), package.with_name("newer.deb")
    run("dpkg-deb", "--raw-extract", package, content)
    control = content / "DEBIAN/control"
    control.write_text(control.read_text().replace("\nVersion: ", "\nVersion: 1:"))
    run("dpkg-deb", "--build", "-Znone", content, copy)
    return copy


def try_package(release, debian):
    """Installs, upgrades, removes and purges the package."""
    root = debian.root
    architecture = next(name for name, machine in MACHINES.items() if machine == platform.machine())
    (package,) = release.glob(f"*_{architecture}.deb")
    first = pathlib.Path(shutil.copy(package, root))
    second = newer(first)
    data, configuration = root / "var/lib/quorate", root / "etc/quorate/zoo.cfg"

    output = debian.run("apt-get", "-qy", "install", f"/{first.name}")
    assert "systemctl enable --now quorate" in output, output
    assert debian.starts() == (0, False), "a first installation starts nothing"
    debian.run("systemd-analyze", "verify", "--man=no", "quorate.service")
    debian.run("quorate", "server", "--check", "/etc/quorate/zoo.cfg")
    debian.run("systemctl", "enable", "--now", "quorate")
    write_and_read([*debian.inside, "quorate"])
    debian.run("systemctl", "reload", "quorate")

    configuration.write_text(configuration.read_text() + "tickTime=2000\n")
    debian.run("apt-get", "-qy", "install", f"/{second.name}")
    assert debian.starts() == (2, True), "an upgrade restarts a running server once"
    assert debian.greeting() == "hello"
    assert "tickTime" in configuration.read_text()
    debian.run("systemctl", "stop", "quorate")
    debian.run("apt-get", "-qy", "reinstall", f"/{second.name}")
    assert debian.starts() == (2, False), "a stopped server stays stopped"

    debian.run("systemctl", "start", "quorate")
    debian.run("apt-get", "-qy", "remove", "quorate")
    assert debian.starts() == (3, False)
    assert configuration.exists()
    debian.run("apt-get", "-qy", "install", f"/{first.name}")
    debian.run("systemctl", "start", "quorate")
    assert debian.greeting() == "hello", "a removed package leaves its data"
    try_unit(debian, last_release())

    output = debian.run("apt-get", "-qy", "purge", "quorate")
    assert "data in /var/lib/quorate stays" in output, output
    assert any((data / "version-2").glob("log.*")), output
    left = [configuration.parent, *root.glob("etc/systemd/system/*/quorate.service")]
    assert not any(path.exists() or path.is_symlink() for path in left), f"a purge leaves one of {left}"
    shutil.rmtree(data)
    debian.run("apt-get", "-qy", "install", f"/{first.name}")
    debian.run("apt-get", "-qy", "purge", "quorate")
    assert not data.exists(), "without data, nothing is left"


@pytest.mark.timeout(5400)
def test_release():
    install_shell(
        "install_packages debootstrap openssh-client python3-venv qemu-user-static systemd-container"
    )
    with tempfile.TemporaryDirectory() as place, network() as inside:
        place = pathlib.Path(place)
        place.chmod(0o755)
        release = make(place)
        check_libraries(release)
        try_images(release, place, inside)
        with new_debian(place / "debian") as debian:
            try_package(release, debian)
