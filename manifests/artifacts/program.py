"""The static program for each architecture, built by pinned compilers."""

import os
import pathlib
import platform
import re
import subprocess
import venv

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
VERSION = re.search(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)[1]
TARGET_DIR = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
# The same compilers for everybody: others give other bytes.
RUST = "1.100.1"
PACKAGES = ["cargo-zigbuild==0.24.1", "ziglang==0.17.1"]
TARGETS = {"amd64": "x86_64-unknown-linux-musl", "arm64": "aarch64-unknown-linux-musl"}
MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}


def compilers():
    """The virtual environment with cargo-zigbuild and a compiler for C, which is made if it is missing."""
    cache = pathlib.Path(os.environ.get("XDG_CACHE_HOME", pathlib.Path.home() / ".cache"))
    place = cache / "quorate-tools" / "-".join(["zig", *(package.partition("==")[2] for package in PACKAGES)])
    if not (place / "bin" / "cargo-zigbuild").exists():
        venv.create(place, with_pip=True)
        subprocess.run([place / "bin" / "pip", "install", "--quiet", *PACKAGES], check=True)
    return place


def compiler():
    """The directory of the pinned compiler for Rust, and the name that its own libraries have for their source."""
    rustc = ["rustup", "run", RUST, "rustc"]
    sysroot = pathlib.Path(subprocess.check_output([*rustc, "--print", "sysroot"], text=True).strip()).resolve()
    commit = re.search("commit-hash: (.*)", subprocess.check_output([*rustc, "-vV"], text=True))[1]
    return sysroot, f"/rustc/{commit}"


def build(architecture):
    """Builds the program for an architecture, and returns its path."""
    target, target_dir = TARGETS[architecture], TARGET_DIR / "image"
    subprocess.run(["rustup", "target", "add", "--toolchain", RUST, target], check=True)
    sysroot, source = compiler()
    home = pathlib.Path(os.environ.get("CARGO_HOME", pathlib.Path.home() / ".cargo"))
    # Paths of this machine stand in messages otherwise. Those of Rust's libraries do so only if their source is installed.
    paths = {target_dir: "/target", home: "/cargo", ROOT: "/src", sysroot / "lib/rustlib/src/rust": source}
    env = dict(
        os.environ,
        PATH=f"{compilers() / 'bin'}{os.pathsep}{os.environ['PATH']}",
        CARGO_TARGET_DIR=str(target_dir),
        RUSTUP_TOOLCHAIN=RUST,
        CARGO_ENCODED_RUSTFLAGS="\x1f".join(f"--remap-path-prefix={path}={name}" for path, name in paths.items()),
        CFLAGS=" ".join(f"-ffile-prefix-map={path}={name}" for path, name in paths.items()),
        SOURCE_DATE_EPOCH="0",
    )
    command = ["cargo", "zigbuild", "--locked", "--profile", "dist", "--package", "quorate", "--target", target]
    subprocess.run(command, check=True, env=env, cwd=ROOT)
    built = target_dir / target / "dist" / "quorate"
    # Debug information names directories of the compilers. Rust's own tool removes it for all architectures.
    released = built.with_name("quorate-released")
    (objcopy,) = sysroot.glob("lib/rustlib/*/bin/rust-objcopy")
    libraries = {"LD_LIBRARY_PATH": str(sysroot / "lib")}
    subprocess.run([objcopy, "--strip-debug", built, released], check=True, env=env | libraries)
    return released


def own_architecture():
    """The architecture whose program runs on this machine."""
    return next(name for name, machine in MACHINES.items() if machine == platform.machine())


def architectures(parser, names):
    """The architectures of a command line: both if it names none."""
    unknown = [name for name in names if name not in TARGETS]
    if unknown:
        parser.error(f"unknown architecture {unknown[0]}: expected {' or '.join(TARGETS)}")
    return names or list(TARGETS)
