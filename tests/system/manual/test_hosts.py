"""The hosts' `ssh`, `sudo` and `systemctl`, on which the cases of `quorate deploy` rely."""

from system.manual import ssh
from system.manual.production import CONFIG, Production


def test_systemctl_over_ssh(network):
    prod = Production(network, has_application=False)
    network.allow_ssh()
    desk, host = prod.desk, prod.members[0]
    desk.run("ssh zk1 'id -un; hostname; sudo id -un'", f"{ssh.USER}\nzk1\nroot\n")
    desk.run("ssh zk1 systemctl stop quorate", "Access denied", status=1)

    desk.run("ssh -tt zk1 sudo systemctl restart quorate")
    prod.wait_for_members()
    desk.run("ssh zk1 systemctl is-active quorate", "active")

    host.edit_config("tickTime=soon", file=CONFIG)
    desk.run("ssh zk1 sudo systemctl restart quorate", "failed", status=1)
    desk.run("ssh zk1 systemctl is-active quorate", "inactive", status=3)
    desk.run("ssh zk1 sudo systemctl reload quorate", "not active", status=1)


def test_sudo_with_a_password(network):
    network.allow_ssh(sudo_password="sesame")
    network.desk.run("ssh zk1 sudo true", "a password is required", status=1)
    network.desk.run("ssh zk1 sudo --stdin id -un", "root", typed="sesame\n")
