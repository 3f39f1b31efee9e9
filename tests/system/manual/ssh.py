"""Debian's `sshd` and `sudo` on the hosts, with keys of the case's own."""

import os
import shlex

# The administrator's login on every host, which is unprivileged but for `sudo`.
USER = "operator1"
HOME = f"/var/lib/{USER}"

SERVER_SETTINGS = (
    "HostKey /etc/ssh/host-key",
    "AuthorizedKeysFile /etc/ssh/authorized-keys",
    "AuthenticationMethods publickey",
    "PermitRootLogin no",
    "Subsystem sftp internal-sftp",
    # The default costs a tenth of a second for each connection.
    "KexAlgorithms curve25519-sha256",
)
CLIENT_SETTINGS = (
    f"User {USER}",
    "IdentityFile /etc/ssh/user-key",
    "GlobalKnownHostsFile /etc/ssh/known-hosts",
    "StrictHostKeyChecking yes",
)


def configure_client(desk):
    """Makes the keys, and hides the machine's own keys and settings from the desk."""
    desk.run(
        "mount -t tmpfs -o mode=755 ssh /etc/ssh && cd /etc/ssh"
        " && ssh-keygen -q -t ed25519 -N '' -f user-key && ssh-keygen -q -t ed25519 -N '' -f host-key"
        ' && echo "* $(cat host-key.pub)" >known-hosts'
        # `ssh` finds ~/.ssh by this file, not by $HOME.
        " && sed -i '/^root:/s|:/root:|:/var/lib/root:|' /etc/passwd"
    )
    desk.write("/etc/ssh/ssh_config", *CLIENT_SETTINGS)


def start_server(host, desk, sudo_password):
    """Lets the desk log in on a host. Without a password, `sudo` asks for none."""
    host.run("mount -t tmpfs -o mode=755 ssh /etc/ssh")
    host.write("/etc/ssh/sshd_config", *SERVER_SETTINGS)
    host.write("/etc/ssh/host-key", desk.path("/etc/ssh/host-key").read_text())
    host.write("/etc/ssh/authorized-keys", desk.path("/etc/ssh/user-key.pub").read_text())
    host.write(
        "/etc/sudoers",
        "Defaults env_reset, use_pty, secure_path=/usr/sbin:/usr/bin",
        f"{USER} ALL=(ALL:ALL) {'' if sudo_password else 'NOPASSWD:'} ALL",
    )

    hashed = f'"$(echo {shlex.quote(sudo_password)} | openssl passwd -6 -stdin)"' if sudo_password else "'*'"
    host.run(
        "chmod 600 /etc/ssh/host-key && mkdir /run/sshd && PATH=$PATH:/usr/sbin"
        " && { id sshd || useradd --system sshd; }"
        f" && useradd --create-home --home-dir {HOME} --shell /bin/bash --password {hashed} {USER}"
        f" && {os.environ['SSHD']} -E {host.site.logs}/{host}-sshd.log"
    )
