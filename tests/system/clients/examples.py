"""Builds the programs of the page with the dependencies that it names. Each function returns a command."""

import shlex
import sys
from pathlib import Path

from system.kit.programs import BUILD, CACHE, JAVA, OUTPUT, TESTS, install_shell
from system.manual import pages


def block(language: str, part: str = "") -> str:
    """Returns the only code block in a language that has this part."""
    (text,) = (text for kind, text in pages.blocks("develop/connecting") if kind == language and part in text)
    return text


def java() -> list:
    pom = f"""<project>
        <modelVersion>4.0.0</modelVersion>
        <groupId>hello</groupId><artifactId>hello</artifactId><version>1</version>
        <dependencies>{block("xml")}</dependencies>
    </project>"""
    script = f""". {shlex.quote(str(TESTS / "system/kit/libraries/jars.sh"))}
        jars pom.xml "$PWD/jars"
        javac -proc:none -cp 'jars/*' Hello.java"""
    directory = _build("java", {"pom.xml": pom, "Hello.java": block("java")}, script)
    # Only the log shows why a connection fails.
    logger = ":".join(map(str, [*CACHE.glob("zookeeper/logback-*.jar"), BUILD / "kit.jar"]))
    return [*JAVA, "-cp", f"{directory}:{directory}/jars/*:{logger}", "Hello"]


def python() -> list:
    files = {"hello.py": block("python"), "pins.txt": (TESTS / "system/requirements.txt").read_text()}
    script = f"""{shlex.quote(sys.executable)} -m venv --clear venv
        PIP_CONSTRAINT=pins.txt venv/bin/{block("sh", "pip install")}"""
    directory = _build("python", files, script)
    return [directory / "venv/bin/python", directory / "hello.py"]


def go() -> list:
    files = {
        "main.go": block("go"),
        "go.mod": "module hello\n\ngo 1.21\n",
        "go.sum": (TESTS / "system/refusals/drivers/go/go.sum").read_text(),
    }
    return [_build("go", files, f"need_go; {block('sh', 'go get')} go build -buildvcs=false") / "hello"]


def rust() -> list:
    # In a workspace of its own, the example has only the features that the page names.
    files = {
        "src/main.rs": block("rust"),
        "Cargo.toml": '[workspace]\n[package]\nname = "hello"\nedition = "2024"\n' + block("toml"),
        "Cargo.lock": (TESTS.parent / "Cargo.lock").read_text(),
    }
    script = "CARGO_PROFILE_DEV_DEBUG=false cargo build --target-dir target"
    return [_build("rust", files, script) / "target/debug/hello"]


def _build(name: str, files: dict[str, str], script: str) -> Path:
    directory = OUTPUT / "connecting" / name
    for file, text in files.items():
        (directory / file).parent.mkdir(parents=True, exist_ok=True)
        (directory / file).write_text(text)
    install_shell(f"cd {shlex.quote(str(directory))}; {script}")
    return directory
