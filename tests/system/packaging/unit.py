"""Checks of the systemd unit, on a Debian that has the program, the unit and the sample configuration."""

import shutil
import subprocess

from system.kit.clock import until


def try_unit(debian, last_release):
    """Starts the service with good and bad settings, and with the last release. Leaves it stopped."""
    configuration, program = debian.root / "etc/quorate/zoo.cfg", debian.root / "usr/bin/quorate"
    sample = configuration.read_text()

    def starts(*lines):
        debian.run("systemctl", "stop", "quorate")
        configuration.write_text(sample + "".join(f"{line}\n" for line in lines))
        start = [*debian.inside, "systemctl", "start", "quorate"]
        return subprocess.run(start, check=False, timeout=60).returncode == 0

    def assert_serves(*lines):
        assert starts(*lines), lines
        debian.run("quorate", "shell", "--wait-for-connection", "-e", "ls /")

    def assert_logged(priority, text):
        journal = ["journalctl", "--output=cat", "--identifier=quorate", f"--priority={priority}..{priority}"]
        until(f"the journal has {text} as {priority}", lambda: text in debian.run(*journal))

    # `--check` refuses an unknown key, but the server does not.
    assert_serves("noSuchKey=1")
    assert_logged("warning", "noSuchKey")
    assert_logged("info", "listening")
    assert not starts("tickTime=soon")
    assert_logged("err", "tickTime=soon")
    assert "ActiveState=failed" in debian.run("systemctl", "show", "quorate"), "it is not restarted"

    for parent in "/usr/local", "/opt", "/srv", "/home", "/etc":
        debian.run("install", "-d", "-o", "quorate", f"{parent}/zookeeper")
        if parent != "/etc":
            assert_serves(f"dataDir={parent}/zookeeper")
    assert not starts("dataDir=/etc/zookeeper")
    remedy = 'ReadWritePaths="/etc/zookeeper"'
    assert_logged("err", remedy)
    override = debian.root / "etc/systemd/system/quorate.service.d/override.conf"
    override.parent.mkdir()
    override.write_text(f"[Service]\n{remedy}\n")
    debian.run("systemctl", "daemon-reload")
    assert_serves("dataDir=/etc/zookeeper")
    shutil.rmtree(override.parent)
    debian.run("systemctl", "daemon-reload")

    # Reading a pipe without a writer takes forever.
    debian.run("mkfifo", "/srv/slow")
    assert starts("quorate.adminTokenFile=/srv/slow")

    current = program.rename(program.with_suffix(".current"))
    shutil.copy(last_release, program)
    assert_serves("dataDir=/srv/zookeeper")
    assert not starts("tickTime=soon")
    current.rename(program)
    debian.run("systemctl", "stop", "quorate")
    configuration.write_text(sample)
