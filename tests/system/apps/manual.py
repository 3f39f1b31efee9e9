"""Compares the settings and versions in docs/develop/systems.md with those that a system ran with."""

import re

from system.kit.programs import TESTS

APPS = TESTS / "apps"
PAGE = TESTS.parent / "docs/develop/systems.md"
# Systems that few people still run have their sections here instead.
OLD_SYSTEMS = APPS / "README.md"
# The section with the settings of the ensemble.
SERVERS = "server settings"
# The sections of the systems whose names are not titles.
SECTION_OF = {"chdb": "clickhouse", "tutorial": "tutorial programs"}
# The files in a system's folder that pin its versions.
PACKAGE_LISTS = ("pom.xml", "requirements.txt", "debian.txt")
CONFIGURATION_SUFFIXES = (".conf", ".properties", ".xml", ".yaml", ".yml")
# The subsection with a system's settings for the secure ensemble.
AS_TENANT = re.compile(r"^### (\w+) as a tenant\n(.*?)(?=^##|\Z)", re.MULTILINE | re.DOTALL)


class Section:
    """A section of the page: the lines of its code blocks, except commands, and the tested versions."""

    def __init__(self, text):
        self.name = text.partition("\n")[0].strip("` ").lower()
        blocks = re.findall(r"^```(?!sh\n)\w+\n(.*?)^```", text, re.MULTILINE | re.DOTALL)
        self.settings = [line.strip() for block in blocks for line in block.splitlines() if line.strip()]
        tested = re.search(r"^Tested versions?: (.*)", text, re.MULTILINE)
        self.versions = re.findall(r"\d+(?:\.\d+)+", tested.group(1)) if tested else []


def server_settings():
    """Returns the lines that the page adds to zoo.cfg."""
    return sections()[SERVERS].settings


def tenant_settings():
    """Returns the code blocks for the secure ensemble by their language, for each system in lower case."""
    return {
        name.lower(): dict(re.findall(r"^```(\w+)\n(.*?)^```", text, re.MULTILINE | re.DOTALL))
        for name, text in AS_TENANT.findall(PAGE.read_text())
    }


def write_tenant_settings(tenant, bundle, directory):
    """Writes each code block of a tenant to tenant.LANGUAGE, with the path and the password of its bundle."""
    password = (bundle / "password").read_text().strip()
    for language, text in tenant_settings()[tenant].items():
        text = re.sub(r"/etc/[\w-]+/bundle", str(bundle), text).replace(":PASSWORD<", f":{password}<")
        (directory / f"tenant.{language}").write_text(text)


def without_script(systems):
    """Returns the sections that have settings or versions, but describe none of these systems."""
    return [
        name
        for name, section in sections().items()
        if (section.settings or section.versions) and name not in (SERVERS, *systems, *SECTION_OF.values())
    ]


def unused(system, directory, hosts):
    """Returns the settings of a system's section that its run lacks, and the versions that are not pinned."""
    name = SECTION_OF.get(system, system)
    section = sections().get(name)
    if not section:
        raise AssertionError("docs/develop/systems.md has no section for " + system)

    files = [
        path
        for path in (*directory.glob("*"), *directory.glob("*/*"))
        if path.suffix in CONFIGURATION_SUFFIXES
    ]
    configuration = "\n".join(compact(path.read_text()) for path in files)
    settings = [
        line for line in section.settings if not contains(configuration, compact(with_hosts(line, hosts)))
    ]

    folders = [name] + [other for other in SECTION_OF if SECTION_OF[other] == name]
    lists = [APPS / folder / file for folder in folders for file in PACKAGE_LISTS]
    pinned = "\n".join(path.read_text() for path in lists if path.exists())
    versions = [
        version for version in section.versions if not re.search(rf"[>=]{re.escape(version)}\b", pinned)
    ]
    return settings + ["version " + version for version in versions]


def sections():
    """Returns the sections of both pages by their titles in lower case."""
    pages = (AS_TENANT.sub("", page.read_text()) for page in (PAGE, OLD_SYSTEMS))
    texts = (text for page in pages for text in re.split(r"^## ", page, flags=re.MULTILINE)[1:])
    return {section.name: section for section in map(Section, texts)}


def compact(text):
    """Removes spaces, which have no meaning within a line of any of the formats."""
    return re.sub(r"[^\S\n]+", "", text)


def with_hosts(line, hosts):
    """Replaces the page's addresses, such as `zk1:2181`, by those of the ensemble."""

    def address(found):
        host, port = hosts[int(found.group(1)) - 1].split(":")
        return host + found.group(2) + port

    return re.sub(r"\bzk([123])(\D+)2181\b", address, line)


def contains(configuration, setting):
    """Returns whether a configuration has a setting, and not only as the beginning of a longer value."""
    return re.search(re.escape(setting) + r"(?![\w.])", configuration) is not None
