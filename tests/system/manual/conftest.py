"""The hosts of a case, and the check that the cases together run every command of `pages.PAGES`."""

import os
import re
import tempfile
from pathlib import Path

import pytest

from system.manual import pages
from system.manual.hosts import Network

CASES = {
    f"{file.stem}.{name}"
    for file in Path(__file__).parent.glob("test_*.py")
    for name in re.findall(r"^def (test_\w+)", file.read_text(), re.MULTILINE)
}
RUN_ID = os.environ.get("PYTEST_XDIST_TESTRUNUID", os.getpid())


@pytest.fixture
def network(site) -> Network:
    return Network(site)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    """Records the commands of a case that passes. The last of all cases fails if a command is left over."""
    pages.used.clear()
    yield

    # All workers append to this file. A name comes after its commands, so it is never read without them.
    record = Path(tempfile.gettempdir(), f"manual-{RUN_ID}")
    with record.open("a") as file:
        file.write("\n".join([*pages.used, f"{item.path.stem}.{item.originalname}\n"]))

    recorded = set(record.read_text().splitlines())
    if recorded >= CASES:
        unused = [command for command in pages.all_commands() if command not in recorded]
        assert not unused, "all cases have passed, but none runs:\n" + "\n".join(unused)
