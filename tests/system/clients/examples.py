"""Builds the programs of the page with the dependencies that it names, and a driver around each."""

import dataclasses
import fcntl
import hashlib
import re
import shlex
import sys
from pathlib import Path

from system.kit.programs import BUILD, CACHE, JAVA, OUTPUT, TESTS, install_shell
from system.manual import pages

PAGE = "develop/connecting"
HERE = Path(__file__).parent
# In the order of the fields of `Example`.
PROGRAMS = ("driver", "hello", "plain", "steady")
# The examples without a bundle, where CLIENT stands for the cell of the page's table.
PLAIN = {
    "Java": """
        import org.apache.curator.framework.CuratorFrameworkFactory;
        import org.apache.curator.retry.ExponentialBackoffRetry;
        class Plain {
            public static void main(String[] args) throws Exception {
                try (var client = CLIENT) { client.start(); client.create().forPath("/hello"); }
            }
        }""",
    "Python": "from kazoo.client import KazooClient\nit = CLIENT\nit.start()\nit.create('/hello')\nit.stop()",
    "Go": """package main
        import ("time"; "github.com/go-zookeeper/zk")
        func main() { client, _, _ := CLIENT; client.Create("/hello", nil, 0, zk.WorldACL(zk.PermAll)) }""",
    "Rust": """use zookeeper_client::*;
        #[tokio::main]
        async fn main() -> Result<(), Error> {
            CLIENT.mkdir("/hello", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await
        }""",
}


@dataclasses.dataclass
class Example:
    """The commands of one library. They run in a directory that has the folder `bundle`."""

    # The time after its last request at which the library sends a ping.
    ping_seconds: float
    driver: list
    # The page's programs with and without a bundle. For C it has neither.
    hello: list | None = None
    plain: list | None = None
    # The program of `Steady`. Only some libraries have one.
    steady: list | None = None
    # The page's commands that write further files.
    preparation: str = ""


def block(language: str, part: str = "") -> str:
    """Returns the only code block in a language that has this part."""
    (text,) = (text for kind, text in pages.blocks(PAGE) if kind == language and part in text)
    return text


def java(version: str | None = None) -> Example:
    """Builds Curator with the page's version of ZooKeeper's client, or with another."""
    dependencies = block("xml", "curator")
    if version:
        dependencies = _replace(dependencies, r"(?<=zookeeper</artifactId><version>)[\d.]+", version)
        dependencies += block("xml", "netty") if version.startswith("3.10.") else ""
    files = {
        "pom.xml": f"""<project>
            <modelVersion>4.0.0</modelVersion>
            <groupId>hello</groupId><artifactId>hello</artifactId><version>1</version>
            <dependencies>{dependencies}</dependencies>
        </project>""",
        "Hello.java": block("java"),
        "Plain.java": _plain("Java"),
        "Driver.java": _driver("Driver.java"),
        "Steady.java": _driver("Steady.java"),
    }
    script = f""". {shlex.quote(str(TESTS / "system/kit/libraries/jars.sh"))}
        jars pom.xml "$PWD/jars"
        javac -proc:none -cp 'jars/*' ./*.java"""
    directory = _build("java", files, script)

    # Only the log shows why a connection fails.
    logger = [*CACHE.glob("zookeeper/logback-*.jar"), *CACHE.glob("zookeeper/slf4j-api-*.jar")]
    classpath = ":".join(map(str, [*logger, directory, directory / "jars/*", BUILD / "kit.jar"]))
    plain = [*JAVA, "-cp", classpath]
    secure = [*plain, *block("text", "-Dzookeeper").split()]
    # Curator's default session is long enough for the client's longest interval.
    return Example(10, [*secure, "Driver"], [*secure, "Hello"], [*plain, "Plain"], [*plain, "Steady"])


def python() -> Example:
    files = {
        "hello.py": block("python"),
        "plain.py": _plain("Python"),
        "driver.py": _driver("kazoo_driver.py"),
        "steady.py": _driver("kazoo_steady.py"),
        "pins.txt": (TESTS / "system/requirements.txt").read_text(),
    }
    script = f"""{shlex.quote(sys.executable)} -m venv --clear venv
        PIP_CONSTRAINT=pins.txt venv/bin/{block("sh", "pip install")}"""
    directory = _build("python", files, script)
    commands = ([directory / "venv/bin/python", directory / f"{name}.py"] for name in PROGRAMS)
    return Example(_number("python", r"timeout=(\d+)") / 3, *commands)


def go() -> Example:
    files = {
        "hello/main.go": block("go"),
        "plain/main.go": _plain("Go"),
        "driver/hello.go": _replace(block("go"), r"func main\(", "func hello("),
        "driver/main.go": _driver("driver.go"),
        "steady/main.go": _driver("steady.go"),
        "go.mod": "module hello\n\ngo 1.21\n",
        "go.sum": (TESTS / "system/refusals/drivers/go/go.sum").read_text(),
    }
    directory = _build(
        "go", files, f"need_go; {block('sh', 'go get')} go build -buildvcs=false -o bin/ ./..."
    )
    commands = ([directory / "bin" / name] for name in PROGRAMS)
    return Example(_number("go", r"(\d+)\*time.Second") / 3, *commands)


def rust() -> Example:
    # In a workspace of its own, the example has only the features that the page names.
    files = {
        "src/main.rs": block("rust"),
        "src/bin/plain.rs": _plain("Rust"),
        "src/bin/driver.rs": _driver("driver.rs"),
        "Cargo.toml": '[workspace]\n[package]\nname = "hello"\nedition = "2024"\n' + block("toml"),
        "Cargo.lock": (TESTS.parent / "Cargo.lock").read_text(),
    }
    # The libraries take minutes to build, so all versions of the page share them.
    script = """CARGO_PROFILE_DEV_DEBUG=false cargo build --target-dir ../rust-target
        cp ../rust-target/debug/{driver,hello,plain} ."""
    directory = _build("rust", files, script)
    commands = ([directory / name] for name in ("driver", "hello", "plain"))
    return Example(_number("rust", r"from_secs\((\d+)\)") * 3 / 20, *commands)


def c() -> Example:
    builder = HERE / "build-c-client"
    library = _build("c-client", {"recipe": builder.read_text()}, f"{shlex.quote(str(builder))} .")
    script = f"""library={shlex.quote(str(library))}
        cc -Wall -DTHREADED -DHAVE_OPENSSL_H -I"$library/include" -o driver driver.c \\
          -L"$library/lib" -lzookeeper -lhashtable -lssl -lcrypto -lm -pthread"""
    directory = _build("c", {"connect.c": block("c"), "driver.c": _driver("driver.c")}, script)
    ping_seconds = _number("c", r"(\d+)000,") / 3
    return Example(ping_seconds, [directory / "driver"], preparation=block("sh", "openssl"))


def _driver(name: str) -> str:
    return (HERE / "drivers" / name).read_text()


def _plain(language: str) -> str:
    page = (TESTS.parent / f"docs/{PAGE}.md").read_text()
    (cell,) = re.findall(rf"^\| {language} \| `(.*)` \|$", page, re.MULTILINE)
    return PLAIN[language].replace("CLIENT", cell)


def _number(language: str, pattern: str) -> int:
    (number,) = re.findall(pattern, block(language))
    return int(number)


def _replace(text: str, pattern: str, replacement: str) -> str:
    text, count = re.subn(pattern, replacement, text)
    assert count == 1, f"{count} matches of {pattern} in:\n{text}"
    return text


def _build(name: str, files: dict[str, str], script: str) -> Path:
    """Returns a directory with the files, in which the script has succeeded. Workers and runs share it."""
    digest = hashlib.sha256(repr((files, script)).encode()).hexdigest()[:12]
    directory = OUTPUT / "connecting" / f"{name}-{digest}"
    directory.mkdir(parents=True, exist_ok=True)
    with open(directory.with_name(f"{name}.lock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (directory / "done").exists():
            for file, text in files.items():
                (directory / file).parent.mkdir(parents=True, exist_ok=True)
                (directory / file).write_text(text)
            install_shell(f"cd {shlex.quote(str(directory))}; {script}")
            (directory / "done").touch()
    return directory
