"""A plugin that repeats some lines of passed cases in pytest's summary, where `tests/run` finds them.

The lines travel in the captured output of a case, which also arrives from the workers of xdist.
"""

import os

REPEAT, UNUSED_ALLOWANCE = "passed only when run again: ", "unused allowance: "


def report_repeat(detail: str) -> None:
    """Names the running case in the summary. `detail` says what has failed at first."""
    case = os.environ["PYTEST_CURRENT_TEST"].removesuffix(" (call)")
    print(f"{REPEAT}{case} ({detail})")


def pytest_terminal_summary(terminalreporter):
    for report in terminalreporter.getreports("passed"):
        for line in report.capstdout.splitlines():
            if line.startswith((REPEAT, UNUSED_ALLOWANCE)):
                terminalreporter.write_line(line)
