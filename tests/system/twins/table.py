"""A plugin that writes the tables of the results to target/system/twins.md.

With UPDATE_GOLDENFILES=1, a run that passes also writes them into the manual, and renews the baseline.
"""

import json
import os
from pathlib import Path

import pytest

from system.kit.programs import OUTPUT, Product
from system.twins import results
from system.twins.differences import reasons
from system.twins.stories import SECTIONS, STORIES, Story

PAGE = Path(__file__).parents[3] / "docs/reference/faults.md"
MARKER = "<!-- `UPDATE_GOLDENFILES=1 tests/system/run twins` writes the rest of this page. -->\n"
NO_REASON = "**none**"
HEADINGS = {
    "lost": "Lost writes",
    "expired": "Expired",
    "disconnected": "Disconnected",
    "write_wait": "Longest write, s",
    "read_wait": "Longest read, s",
    "administrator": "Administrator",
    "median_ms": "p50, ms",
}


_reported_suites = set()


def pytest_runtest_logreport(report):
    _reported_suites.add(report.nodeid.partition("/")[0])


def pytest_sessionfinish(session, exitstatus):
    if hasattr(session.config, "workerinput") or "twins" not in _reported_suites:
        return
    played = [
        story for story in STORIES if all(results.load(story.name, product) for product in results.PRODUCTS)
    ]
    text = "".join(
        _table(title, [one for one in stories if one in played]) for title, stories in SECTIONS.items()
    )
    (OUTPUT / "twins.md").write_text(text)

    if os.environ.get("UPDATE_GOLDENFILES") == "1" and exitstatus == 0:
        if played != STORIES or NO_REASON in text:
            pytest.exit("cannot update the manual: some stories have failed or have no results", 1)
        PAGE.write_text(PAGE.read_text().partition(MARKER)[0] + MARKER + text)
        lines = [f'"{one.name}": {json.dumps(results.load(one.name, Product.ZOOKEEPER))}' for one in STORIES]
        results.BASELINE.write_text("{\n" + ",\n".join(lines) + "\n}\n")


def _table(title: str, stories: list[Story]) -> str:
    if not stories:
        return ""
    rows = [_row(story) for story in stories]
    lines = [rows[0].keys(), ["---"] * len(rows[0]), *(row.values() for row in rows)]
    return f"\n### {title}\n\n" + "".join(f"| {' | '.join(cells)} |\n" for cells in lines)


def _row(story: Story) -> dict[str, str]:
    zookeeper, quorate = (results.load(story.name, product) for product in results.PRODUCTS)
    worse = results.worse_figures(zookeeper, quorate)
    row = {"Story": story.title}
    for name in quorate:
        theirs, ours = (
            ["no", "yes"][one[name]] if name == "administrator" else one[name] for one in (zookeeper, quorate)
        )
        row[HEADINGS[name]] = f"{theirs} / **{ours}**" if name in worse else f"{theirs} / {ours}"
    row["Reason"] = ", ".join(sorted({_link(reasons(story.name, quorate).get(name)) for name in worse}))
    return row


def _link(reason: str | None) -> str:
    return f"[{reason}](#{reason.replace(' ', '-')})" if reason else NO_REASON
