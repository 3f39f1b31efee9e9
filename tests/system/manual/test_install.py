"""Repeated `quorate setup install` as root, and the owners of other data directories.

`tests/it/setup/install.rs` has the rules that need no users.
"""

from system.kit.clock import until
from system.kit.programs import QUORATE
from system.manual.reader import SUDO

INSTALL = "umask 077; sudo quorate setup install prod/zk1"
CHECK = "sudo -u quorate quorate server --check /etc/quorate/zoo.cfg"


def machine_with_folder(network):
    network.add_program("sudo", SUDO)
    host = network.old[0]
    host.path("/usr/bin/quorate").symlink_to(QUORATE)
    host.run("quorate setup new prod zk1 --app shop")
    return host


def test_repeated_install_touches_only_a_file_with_a_wrong_owner(network):
    host = machine_with_folder(network)
    host.run(f"{INSTALL} && sudo -u quorate touch /var/lib/quorate/initialize")
    host.start("sudo -u quorate quorate server /etc/quorate/zoo.cfg")
    host.run_until("quorate status", "leads")
    versions = "find /etc/quorate /etc/systemd/system/quorate* -printf '%p %i %C@\\n' | sort"
    before = host.run(versions)
    host.run(INSTALL, "nothing was changed")
    assert host.run(versions) == before

    for name, wrong, expected in [
        ("token", "quorate", "root:quorate 640"),
        ("apps/shop", ":root", "root:quorate 640"),
        ("member.json", "quorate:quorate", "root:root 644"),
    ]:
        host.run(f"chown {wrong} /etc/quorate/{name} && {INSTALL} --json", '"changed":true')
        host.run(f"stat -c '%U:%G %a' /etc/quorate/{name}", expected)
        host.run(f"{INSTALL} --json", '"changed":false')

    # The server looks at its certificates whenever it looks at its logins.
    host.run(f"quorate setup add-app prod/admin billing && {INSTALL}")
    host.run_until("QUORATE_CONTEXTS_FILE=prod/admin/apps/billing/contexts.json quorate whoami", "billing")
    assert "certificate replaced" not in host.output()
    host.run(f"quorate setup renew prod/admin && {INSTALL}")
    until("the server has the new certificate", lambda: "certificate replaced" in host.output())


def test_only_new_data_directories_are_given_to_the_server(network):
    host = machine_with_folder(network)
    host.run("printf '%s\\n' dataDir=/var/lib/disk/zk dataLogDir=/var/lib/ssd >>prod/zk1/zoo.cfg")
    host.run("sed -i '\\,^dataDir=/var/lib/quorate,d' prod/zk1/zoo.cfg && mkdir -m 755 /var/lib/ssd")
    host.run(INSTALL, "sudo chown quorate: /var/lib/ssd")
    for path, expected in {"disk": "root 755", "disk/zk": "quorate 750", "ssd": "root 755"}.items():
        host.run(f"stat -c '%U %a' /var/lib/{path}", expected)
    host.run(CHECK, "cannot write", status=3)

    assert "warning" not in host.run(f"sudo chown quorate: /var/lib/ssd && {INSTALL}")
    host.run(f"{CHECK} && test ! -e /var/lib/quorate")
