"""The commands and settings in the code blocks of the manual."""

import difflib
import functools
import re
import textwrap

from system.kit.programs import TESTS

# The pages of which some case must run each command. `test_guides.py` checks the same for `docs/operate`.
PAGES = [
    "migrate/in-place",
    "migrate/new-servers",
    "operate/backup",
    "operate/by-hand",
    "operate/members",
    "operate/upgrading",
    "reference/backup-rules",
]

# The commands that the current case has asked for, in that order, as `PAGE: COMMAND`.
used = []


@functools.cache
def blocks(page):
    """Returns the language and the text of each code block."""
    text = (TESTS.parent / f"docs/{page}.md").read_text()
    found = re.findall(r"^ *```(\w+)\n(.*?)^ *```", text, re.DOTALL | re.MULTILINE)
    return [(language, textwrap.dedent(text)) for language, text in found]


def steps(page):
    """Returns each command of a page in order, with the output shown: `…` in a block without outputs."""
    found = []
    for language, text in blocks(page):
        text = text.replace("\\\n", "")
        if language == "sh":
            found += [(line, "…") for line in text.splitlines()]
        elif language == "console":
            found += re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", text, re.MULTILINE)
    return found


def commands(page):
    return list(dict.fromkeys(command for command, _ in steps(page)))


def guides():
    """Returns the pages of `docs/operate` in the order in which the index's tables list them."""
    index = (TESTS.parent / "docs/README.md").read_text()
    return re.findall(r"\((operate/[\w-]+)\.md\) \|", index)


def all_commands():
    """Returns the commands of `PAGES`, but not those for Kubernetes, which `tests/e2e` runs."""
    return [
        f"{page}: {line}"
        for page in PAGES
        for line in commands(page)
        if not line.startswith(("kubectl", "helm", "quorate crds", " "))
    ]


def command(page, end):
    """Returns the only command of a page that ends like this."""
    found = [line for line in commands(page) if line.endswith(end)]
    assert len(found) == 1, f"{len(found)} commands in {page}.md end with {end!r}"
    used.append(f"{page}: {found[0]}")
    return found[0]


def assert_used_in_order(names, elsewhere=()):
    """Checks that the case has run each command of these pages, and first after all that precede it.

    `elsewhere` has patterns of `PAGE: COMMAND` for the commands that it leaves to other cases.
    """
    lines = [f"{page}: {line}" for page in names for line in commands(page)]
    expected = [line for line in lines if not any(re.search(pattern, line) for pattern in elsewhere)]
    found = [line for line in dict.fromkeys(used) if line in expected]
    assert found == expected, "\n".join(difflib.unified_diff(expected, found, "the pages", "the case"))


def quotes(page, start):
    """Returns the messages that the text of a page quotes, and that begin like this."""
    found = re.findall(f"`({re.escape(start)}[^`]*)`", (TESTS.parent / f"docs/{page}.md").read_text())
    assert found, f"{page}.md does not quote {start!r}"
    return found


def settings(page, part, without=None):
    """Returns the lines of the only block of settings that has `part`, and lacks `without`."""
    texts = (text for language, text in blocks(page) if language == "properties" and part in text)
    (text,) = (text for text in texts if not without or without not in text)
    return text.splitlines()
