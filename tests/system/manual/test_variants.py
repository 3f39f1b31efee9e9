"""The parts of the guides that need an ensemble of their own, or the last release."""

from system.kit.programs import QUORATE, last_release
from system.manual import pages
from system.manual.procedures import schedule_backups
from system.manual.production import DeployedProduction, Guide, systemctl
from system.manual.reader import SUDO, SYSTEMCTL, assert_shown

LOG_DIR = "/var/lib/fast/quorate"


def test_options_of_the_first_day_take_effect(network):
    network.add_program("systemctl", SYSTEMCTL)
    network.add_program("sudo", SUDO)
    network.allow_ssh(network.old)
    desk, guide = network.desk, Guide("install", network.desk)
    desk.run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=company -days 900"
        " -keyout ca.key -out chain.pem"
    )

    starts = "--memory", "--log-dir", "--name", "--ca-cert"
    options = " ".join(pages.quotes(guide.page, start)[0] for start in starts)
    # The hosts share /mnt.
    desk.run(f"{guide.command('--app shop')} {options}".replace("/mnt/fast/quorate", LOG_DIR))
    guide.run("deploy")
    guide.run_as_shown("create /welcome world")

    for host in network.old:
        host.run(f"ls {LOG_DIR}/version-2", "log.")
        host.run("systemctl show quorate", f"MemoryMax={4 << 30}")
        by_name = f"--resolve zk.example.com:8080:{host.address} https://zk.example.com:8080/readyz"
        desk.run(f"curl --silent --show-error --fail --cacert chain.pem {by_name}")


def test_bad_setting_is_undone_and_corrected(network):
    prod = DeployedProduction(network)
    guide = Guide("members", prod.desk)
    prod.make_leader(prod.members[2])
    (setting,) = pages.quotes(guide.page, "jute.maxbuffer")
    (shown,) = (text for language, text in pages.blocks(guide.page) if language == "text")

    prod.desk.run(f"quorate setup set prod/admin {setting}")
    assert_shown(shown, guide.run("deploy", status=1))
    for host in prod.members:
        host.run("grep jute.maxbuffer /etc/quorate/zoo.cfg", status=1)
    prod.check()

    prod.desk.run("quorate setup set prod/admin --unset jute.maxbuffer")
    guide.run("deploy")
    prod.check()


def test_skipped_machine_is_named_until_it_has_the_change(network):
    prod = DeployedProduction(network, has_application=False)
    desk, guide, (*others, down) = prod.desk, Guide("members", prod.desk), prod.members
    systemctl("stop", down)
    desk.run_until("quorate status", "2 of 3 voters up", "leads")
    desk.run("quorate setup set prod/admin maxClientCnxns=300")
    guide.run("--skip zk3", "left out: zk3")
    prod.wait_for_connection_limit(300, others)

    systemctl("start", down)
    desk.run("quorate status --wait", "zk3 has missed a deployment")
    guide.run("deploy")
    prod.wait_for_connection_limit(300, [down])
    assert "missed" not in desk.run("quorate status")


def test_observer_gets_its_vote_later(network):
    prod = DeployedProduction(network, has_application=False)
    guide, added = Guide("members", prod.desk), network.add_host("zk4")
    guide.run("add-member prod/admin zk4", own={"zk4": "zk4 --observer"})
    guide.run("deploy --start")
    prod.desk.run("quorate member list", "4   observer", "3 voters")

    guide.run("add-member prod/admin zk4")
    guide.run("deploy --start")
    prod.members.append(added)
    prod.wait_for_members()


def test_rehearsal_of_a_restore_leaves_the_ensemble_alone(network):
    prod = DeployedProduction(network)
    guide = Guide("backup", prod.desk)
    schedule_backups(prod, guide)

    network.add_host("spare")
    guide.run("drill spare")
    guide.run("--restore s3://backups/prod", own={"--restore": "--yes --restore"})
    guide.run("--context drill", "welcome")
    guide.run("use prod")
    prod.check()


def test_rollback_to_the_last_release_and_upgrade_keep_the_lock(network):
    prod, earlier = DeployedProduction(network), last_release()
    guide = Guide("upgrading", prod.desk)
    prod.desk.run(f"cp {earlier} quorate-0.6.0")

    for end, program in ("./quorate-0.6.0", earlier), ("--upgrade", QUORATE):
        guide.run(end)
        for host in prod.members:
            host.run(f"cmp /usr/bin/quorate {program}")
        assert prod.lost_writes() == 0
    prod.check()
