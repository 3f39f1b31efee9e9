"""Compares Quorate's reading of generated JAAS files with Java's.

Whenever Java finds a password in a file, a server with that file must let the shell in with exactly this
password. The shell reads it from a JAAS file, too, in which it is written in the same way.
"""

import random
import subprocess

import pytest

from system.conformance.common import HERE, start_on_loopback
from system.kit.programs import JAVA, QUORATE, Product

FILES = 150
MODULE = "org.apache.zookeeper.server.auth.DigestLoginModule"
GAPS = [
    " ", " ", "\t", "\n", "\r\n", "\r", "\f", ' // user_bob="a";\n', " /* ; } */ ", "/**/",
    " // gr\udcfc\udcdfe\r",
]  # fmt: skip
IN_QUOTES = [
    "a", "Z9", " ", "é", "日本", "#", "//", "/*", "*/", ";", "{", "}", "=", "$", "${/}", "${{a}}",
    "${unset}", r"\\", r"\"", r"\t", r"\101", r"\7", r"\477", r"\q", r"\u0041", "'",
]  # fmt: skip
IN_WORDS = ["a", "Z9", "_", "-", ".", "$", "*", "é"]


def value(rng):
    if rng.random() < 0.2:
        return "p" + "".join(rng.choices(IN_WORDS, k=rng.randrange(4)))
    return '"p' + "".join(rng.choices(IN_QUOTES, k=rng.randrange(6))) + rng.choice(['"'] * 5 + ["\n"])


def section(rng, name, options):
    words = [name, "{", MODULE, rng.choice(["required", "REQUIRED", "optional"])]
    for key, text in options.items():
        words += [key, "=", text]
    return "".join(word + rng.choice(GAPS) for word in [*words, ";", "}", ";"])


def generate(rng, path):
    password = value(rng)
    sections = [
        section(rng, "Server", {"user_eve": value(rng), "user_bob": password}),
        section(rng, "Client", {"username": "bob", "password": password}),
    ]
    rng.shuffle(sections)
    path.write_bytes("".join(sections).encode(errors="surrogateescape"))


@pytest.mark.ci
def test_passwords_are_read_as_in_java(site, seed):
    rng, paths = random.Random(seed), [site.logs / f"{number}.conf" for number in range(FILES)]
    for path in paths:
        generate(rng, path)
    lines = subprocess.check_output([*JAVA, HERE / "Jaas.java", *paths], text=True).splitlines()
    accepted = {path: bytes.fromhex(line) for path, line in zip(paths, lines, strict=True) if line != "none"}
    assert len(accepted) > FILES / 2, "Java refuses most of the files"

    secret, config = site.directory / "password", site.directory / "client"
    logins = ["--sasl-user", "bob", "--sasl-password-file", secret], ["-client-configuration", config]
    for path, password in accepted.items():
        secret.write_bytes(password)
        config.write_text(f"java.security.auth.login.config={path}\n")
        (server,) = start_on_loopback(site, Product.QUORATE, {}, name=f"file{path.stem}-", size=1, jaas=path)
        for login in logins:
            command = [QUORATE, "shell", "--server", server.endpoint, *login, "-e", "whoami"]
            shell = subprocess.run(command, capture_output=True, text=True, check=False)
            assert "sasl: bob" in shell.stdout, f"{path}: no login with {login[0]}: {shell.stderr}"
        server.kill()
        server.wipe()
