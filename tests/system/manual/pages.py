"""The commands and settings in the code blocks of the manual."""
import functools
import os
import re
import textwrap

import kit

PAGES = ("operate/migration", "operate/follow", "operate/go-back", "operate/backup", "operate/restore", "operate/recovery")

# The commands that this process has asked for, as `PAGE: COMMAND`.
used = set()


@functools.cache
def blocks(page):
    """Returns the language and the text of each code block."""
    with open(os.path.join(kit.ROOT, "docs", page + ".md")) as file:
        found = re.findall(r"^ *```(\w+)\n(.*?)^ *```", file.read(), re.DOTALL | re.MULTILINE)
    return [(language, textwrap.dedent(text)) for language, text in found]


def steps(page):
    """Returns each command of a page in order, with the output that the page shows: `…` in a block without outputs."""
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


def all_commands():
    return ["%s: %s" % (page, line) for page in PAGES for line in commands(page)]


def command(page, end):
    """Returns the only command of a page that ends like this."""
    found = [line for line in commands(page) if line.endswith(end)]
    assert len(found) == 1, "%d commands in %s.md end with %r" % (len(found), page, end)
    used.add("%s: %s" % (page, found[0]))
    return found[0]


def settings(page, part):
    """Returns the lines of the only block of settings that has this part."""
    text, = (text for language, text in blocks(page) if language == "properties" and part in text)
    return text.splitlines()
