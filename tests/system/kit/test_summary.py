"""A case that passed only on a repeat is named in pytest's summary."""

import subprocess
import sys

import pytest

CASES = """
from system.kit.summary import report_repeat

def test_steady():
    print("other output")

def test_flaky():
    report_repeat("a timeout")
"""


@pytest.mark.ci
@pytest.mark.parametrize("workers", ["0", "1"])
def test_repeat_is_named_before_the_last_line(tmp_path, workers):
    (tmp_path / "pytest.ini").touch()
    (tmp_path / "test_cases.py").write_text(CASES)
    command = [sys.executable, "-m", "pytest", "-p", "system.conftest", "-q", "--color=no", "-n", workers]

    *lines, last = subprocess.check_output(command, cwd=tmp_path, text=True).splitlines()

    assert "passed only when run again: test_cases.py::test_flaky (a timeout)" in lines
    assert "other output" not in lines
    assert last.startswith("2 passed")
