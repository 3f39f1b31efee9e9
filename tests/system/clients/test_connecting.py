"""The examples write nothing with a wrong password or to a server with another name, and work locally."""

import json
import re
from subprocess import PIPE

import pytest

from system.clients import examples
from system.clients.driver import APP, Application
from system.kit.clock import LIMIT_SECONDS
from system.kit.programs import QUORATE, WITHOUT_CAPABILITIES
from system.kit.setup_ensemble import SetupEnsemble

BUILDERS = {"Java": examples.java, "Python": examples.python, "Go": examples.go, "Rust": examples.rust}


@pytest.mark.parametrize(
    ("language", "wrong_password", "wrong_name"),
    [
        pytest.param("Java", "AuthFailed|AUTH_FAILED", "Failed to verify", id="Java"),
        pytest.param("Python", "SessionClosedRequireSaslError", "Hostname mismatch", id="Python"),
        pytest.param("Go", "unknown error: -124", r"valid for zk\d.*, not other\d", id="Go"),
        pytest.param("Rust", "AuthFailed", "Timeout", id="Rust"),
    ],
)
def test_wrong_password_and_wrong_name(site, language, wrong_password, wrong_name):
    example = BUILDERS[language]()
    members = SetupEnsemble(site, APP)
    application = Application(members, example)
    with open(site.directory / "hosts", "a") as hosts:
        hosts.writelines(f"{member.address} other{member.name[-1]}\n" for member in members.members)
    password = (application.bundle / "password").read_text()

    for log, files, old, new, reason in [
        ("wrong-password", ["password", "jaas.conf"], password, "wrong", wrong_password),
        ("wrong-name", ["secureConnectString"], "zk", "other", wrong_name),
    ]:
        originals = {path: path.read_text() for path in map(application.bundle.joinpath, files)}
        for path, text in originals.items():
            path.write_text(text.replace(old, new))
        status, output = application.run(log, example.hello)
        assert status != 0, output
        assert re.search(reason, output), output
        assert "hello" not in members.read(f"ls /{APP}")
        for path, text in originals.items():
            path.write_text(text)

    status, output = application.run("hello", example.hello)
    assert status == 0, output
    assert members.read(f"get /{APP}/hello") == language


@pytest.mark.parametrize("language", BUILDERS)
def test_bundle_of_a_local_ensemble(site, language):
    example = BUILDERS[language]()
    bundle = site.directory / "bundle"
    bundle.symlink_to(_start_local(site, "--secure")["appDir"])

    site.run(example.hello, cwd=site.directory)
    context = f"QUORATE_CONTEXTS_FILE={bundle}/contexts.json"
    assert (
        site.run(["env", context, QUORATE, "shell", "-e", "sync /", "-e", "get /hello"]).split()[-1]
        == language
    )


@pytest.mark.parametrize("language", BUILDERS)
def test_without_a_bundle(site, language):
    example = BUILDERS[language]()
    _start_local(site, "--base-port", "2181")

    site.run(example.plain)
    site.run([QUORATE, "shell", "-e", "sync /", "-e", "stat /hello"])


def _start_local(site, *options: str) -> dict:
    local = site.spawn("local", [*WITHOUT_CAPABILITIES, QUORATE, "local", "--json", *options], stdout=PIPE)
    # Its members end with it only if it may clean up.
    site.callback(local.wait, LIMIT_SECONDS)
    site.callback(local.terminate)
    return json.loads(local.stdout.readline())
