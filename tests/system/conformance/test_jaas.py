#!/usr/bin/env python3
"""jaas [SEED]: compares Quorate's reading of generated JAAS files with Java's.

Whenever Java finds a password in a file, a server with that file must let the shell in with exactly this password. The
shell reads it from a JAAS file, too, in which it is written in the same way.
"""
import pathlib
import random
import shutil
import subprocess
import sys

import kit

FILES = 150
MODULE = "org.apache.zookeeper.server.auth.DigestLoginModule"
GAPS = [" ", " ", "\t", "\n", "\r\n", "\r", "\f", " // user_bob=\"a\";\n", " /* ; } */ ", "/**/", " // gr\udcfc\udcdfe\r"]
IN_QUOTES = ["a", "Z9", " ", "é", "日本", "#", "//", "/*", "*/", ";", "{", "}", "=", "$", "${/}", "${{a}}", "${unset}",
             r"\\", r"\"", r"\t", r"\101", r"\7", r"\477", r"\q", r"\u0041", "'"]
IN_WORDS = ["a", "Z9", "_", "-", ".", "$", "*", "é"]


def value(rng):
    if rng.random() < 0.2:
        return "p" + "".join(rng.choices(IN_WORDS, k=rng.randrange(4)))
    return '"p' + "".join(rng.choices(IN_QUOTES, k=rng.randrange(6))) + rng.choice(['"'] * 5 + ["\n"])


def section(rng, name, options):
    words = [name, "{", MODULE, rng.choice(["required", "REQUIRED", "optional"])]
    for key, text in options.items():
        words += [key, "=", text]
    return "".join(word + rng.choice(GAPS) for word in words + [";", "}", ";"])


def generate(rng, path):
    password = value(rng)
    sections = [section(rng, "Server", {"user_eve": value(rng), "user_bob": password}),
                section(rng, "Client", {"username": "bob", "password": password})]
    rng.shuffle(sections)
    path.write_bytes("".join(sections).encode(errors="surrogateescape"))


def check(path, password, port):
    """Returns what went wrong with a server that has this file, or None."""
    work = path.with_suffix("")
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir()
    (work / "password").write_bytes(password)
    (work / "client").write_text("java.security.auth.login.config=%s\n" % path)
    (work / "zoo.cfg").write_text("dataDir=%s/data\nclientPort=%d\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n"
                                  "java.security.auth.login.config=%s\n" % (work, port, path))
    host = "127.0.0.1:%d" % port

    with open(work / "log", "w") as log:
        server = subprocess.Popen([kit.binary(), "server", work / "zoo.cfg"], stderr=log, stdout=log)
    try:
        kit.until("the server", 30, lambda: server.poll() is not None or kit.listens(host))
        if server.poll() is not None:
            return "%s: the server does not start" % path
        for login in (["--sasl-user", "bob", "--sasl-password-file", work / "password"], ["-client-configuration", work / "client"]):
            shell = subprocess.run([kit.binary(), "shell", "--server", host, *login, "-e", "whoami"], capture_output=True, text=True)
            if "sasl: bob" not in shell.stdout:
                return "%s: no login with %s: %s" % (path, login[0], shell.stderr)
    finally:
        server.kill()
        server.wait()


def main():
    seed, = kit.arguments(__doc__, ("1",))
    kit.setup()
    rng, work = random.Random(int(seed)), pathlib.Path(kit.workdir("jaas"))
    paths = [work / ("%d.conf" % number) for number in range(FILES)]
    for path in paths:
        generate(rng, path)

    lines = subprocess.check_output(["java", kit.HERE + "/lib/Jaas.java", *paths], text=True).splitlines()
    accepted = [(path, bytes.fromhex(line)) for path, line in zip(paths, lines, strict=True) if line != "none"]
    assert len(accepted) > FILES / 2, "Java refuses most of the files"
    failures = [check(path, password, kit.PORTS["exchange"]) for path, password in accepted]
    return kit.report("jaas", list(filter(None, failures)), "%d generated files have the same password as in Java" % len(accepted))


if __name__ == "__main__":
    sys.exit(main())
