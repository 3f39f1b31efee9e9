"""The libraries in the program: a list in the format of CycloneDX, and the texts of their licences."""

import json
import pathlib
import re
import subprocess
import tomllib

from artifacts.program import ROOT, RUST, TARGETS, VERSION, compilers

LICENCE_FILES = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)([-._].*)?", re.IGNORECASE)


def cargo(*arguments):
    """The output of a command of cargo about this project."""
    command = ["cargo", f"+{RUST}", *arguments, "--locked"]
    return subprocess.run(command, check=True, cwd=ROOT, capture_output=True, text=True).stdout


def linked():
    """The names and versions of the crates in the program, each with those that it uses.

    Macros, build scripts and tests are left out: only their results are in the program, or nothing.
    """
    targets = [word for target in TARGETS.values() for word in ("--target", target)]
    tree = cargo("tree", "--package", "quorate", "--edges", "normal,no-proc-macro", "--prefix", "depth", *targets)
    crates, above = {}, []
    for depth, name, version in re.findall(r"^(\d+)(\S+) v(\S+)", tree, re.MULTILINE):
        crate = name, version
        crates.setdefault(crate, set())
        above[int(depth) :] = [crate]
        if len(above) > 1:
            crates[above[-2]].add(crate)
    return crates


def musl():
    """The directory of the C library that the linker adds."""
    return next(compilers().glob("lib/python*/site-packages/ziglang/lib/libc/musl"))


def expression(licence):
    """A licence as an SPDX expression. Older crates separate alternatives by a slash."""
    return re.sub(" ?/ ?", " OR ", licence)


class Libraries:
    """What is linked into the program, without the crates of the project itself."""

    def __init__(self):
        self.crates = linked()
        packages = json.loads(cargo("metadata", "--format-version", "1"))["packages"]
        self.packages = {(package["name"], package["version"]): package for package in packages}
        lock = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
        self.checksums = {(package["name"], package["version"]): package.get("checksum") for package in lock}
        self.foreign = sorted(crate for crate in self.crates if self.checksums[crate])

    def reference(self, crate):
        """The identifier of a crate. Those of the project are in no registry, and have no URL."""
        name, version = crate
        return f"pkg:cargo/{name}@{version}" if self.checksums[crate] else f"{name}@{version}"

    def component(self, crate):
        """The entry of a crate."""
        name, version = crate
        about = {"type": "library", "bom-ref": self.reference(crate), "name": name, "version": version}
        about["licenses"] = [{"expression": expression(self.packages[crate]["license"])}]
        if self.checksums[crate]:
            about["purl"] = self.reference(crate)
            about["hashes"] = [{"alg": "SHA-256", "content": self.checksums[crate]}]
        return about

    def bill_of_materials(self, time):
        """The list in JSON, dated with a time in ISO 8601."""
        program = "quorate", VERSION
        version = re.search('"(.*)"', (musl() / "src" / "internal" / "version.h").read_text())[1]
        outside = [("Rust's standard library", RUST, "MIT OR Apache-2.0"), ("musl", version, "MIT")]
        components = [self.component(crate) for crate in sorted(self.crates) if crate != program]
        for name, version, licence in outside:
            about = {"type": "library", "bom-ref": f"{name}@{version}", "name": name, "version": version}
            components.append({**about, "licenses": [{"expression": licence}]})
        uses = {self.reference(crate): sorted(map(self.reference, used)) for crate, used in self.crates.items()}
        uses[self.reference(program)] += [f"{name}@{version}" for name, version, _ in outside]
        bill = {
            "bomFormat": "CycloneDX",
            "specVersion": "1.6",
            "version": 1,
            "metadata": {"timestamp": time, "component": {**self.component(program), "type": "application"}},
            "components": components,
            "dependencies": [{"ref": reference, "dependsOn": used} for reference, used in sorted(uses.items())],
        }
        return json.dumps(bill, indent=1).encode() + b"\n"

    def licences(self):
        """The texts of all licences, each once, below the names of the libraries that have it."""
        texts, without = {(musl() / "COPYRIGHT").read_text().strip(): ["musl"]}, []
        for crate in self.foreign:
            folder = pathlib.Path(self.packages[crate]["manifest_path"]).parent
            files = [file for file in folder.rglob("*") if LICENCE_FILES.fullmatch(file.name) and file.is_file()]
            for text in sorted({file.read_text(errors="replace").strip() for file in files}):
                texts.setdefault(text, []).append(" ".join(crate))
            if not files:
                without.append(f"{' '.join(crate)}: {expression(self.packages[crate]['license'])}")
        parts = [f"{', '.join(names)}\n{'-' * 80}\n{text}\n" for text, names in texts.items()]
        last = "\n".join(["These come without a text:", *without, ""])
        return "\n\n".join(["The program contains these libraries.", *parts, last]).encode()
