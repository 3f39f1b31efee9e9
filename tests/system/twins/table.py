"""Writes the tables of the kept results to target/system/twins.md, as a plugin or as a program.

With UPDATE_GOLDENFILES=1 it also writes them into README.md, and renews the stored figures. It does so even
if stories have failed, and shows that in their rows, so only those have to be played again.
"""

import os
import sys
from pathlib import Path

from system.kit.java_clients import RECIPES
from system.kit.programs import OUTPUT
from system.twins import results
from system.twins.differences import Figures, reasons
from system.twins.stories import SECTIONS, STORIES, Story

PAGE = Path(__file__).with_name("README.md")
REASONS = "../../../docs/reference/limits.md"
MARKER = "<!-- `UPDATE_GOLDENFILES=1 tests/system/run twins` writes the rest of this page. -->\n"
NO_REASON, NO_RESULT = "**none**", "**no result**"
# The figures that share the column of the recipes, and the text for each.
RECIPE_FAILURES = {f"stuck_{recipe}": f"{recipe} stuck" for recipe in RECIPES} | {
    "two_holders": "two holders"
}
COLUMNS = {
    "Lost writes": ["lost"],
    "Expired": ["expired"],
    "Disconnected": ["disconnected"],
    "Longest write, s": ["write_wait"],
    "Longest read, s": ["read_wait"],
    "Suspended": ["suspended"],
    "Recipes": list(RECIPE_FAILURES),
    "Administrator": ["administrator"],
    "p50, ms": ["median_ms"],
}

_reported_files = set()


def pytest_runtest_logreport(report):
    _reported_files.add(report.nodeid.partition("::")[0])


def pytest_sessionfinish(session):
    has_played = "twins/test_stories.py" in _reported_files
    if has_played and not hasattr(session.config, "workerinput") and not write_tables():
        session.exitstatus = session.exitstatus or 1


def write_tables() -> bool:
    """Returns False if it has written rows into the README that must not stay there, and names them."""
    is_update = os.environ.get("UPDATE_GOLDENFILES") == "1"
    text = "".join(_table(title, stories) for title, stories in SECTIONS.items())
    (OUTPUT / "twins.md").write_text(text)
    if not is_update:
        return True

    # Compares with Quorate's stored figures before they are replaced.
    problems = {
        one.name: results.unexplained(one.name) if _is_played(one) else ["no result"] for one in STORIES
    }
    PAGE.write_text(PAGE.read_text().partition(MARKER)[0] + MARKER + text)
    for product in results.PRODUCTS:
        results.store([one.name for one in STORIES], product)

    report = "".join(f"\n  {name}: {', '.join(found)}" for name, found in problems.items() if found)
    if report:
        print(f"\n{PAGE.name} is written, but these stories have not passed:{report}")
    return not report


def _is_played(story: Story) -> bool:
    return all(results.load(story.name, product) for product in results.PRODUCTS)


def _table(title: str, stories: list[Story]) -> str:
    rows = [_row(one) if _is_played(one) else {"Story": one.title, "Reason": NO_RESULT} for one in stories]
    headings = max(rows, key=len).keys()
    lines = [headings, ["---"] * len(headings), *([row.get(one, "") for one in headings] for row in rows)]
    return f"\n### {title}\n\n" + "".join(f"| {' | '.join(cells)} |\n" for cells in lines)


def _row(story: Story) -> dict[str, str]:
    zookeeper, quorate = (results.load(story.name, product) for product in results.PRODUCTS)
    worse = results.worse_figures(zookeeper, quorate)
    row = {"Story": story.title}
    for heading, names in COLUMNS.items():
        if names[0] in quorate:
            theirs, ours = _cell(heading, zookeeper), _cell(heading, quorate)
            row[heading] = f"{theirs} / **{ours}**" if worse & set(names) else f"{theirs} / {ours}"
    row["Reason"] = ", ".join(sorted({_link(reasons(story.name, quorate).get(name)) for name in worse}))
    return row


def _cell(heading: str, figures: Figures) -> str:
    match heading:
        case "Recipes":
            return ", ".join(text for name, text in RECIPE_FAILURES.items() if figures[name]) or "work"
        case "Administrator":
            return "yes" if figures["administrator"] else "no"
        case _:
            return str(figures[COLUMNS[heading][0]])


def _link(reason: str | None) -> str:
    return f"[{reason}]({REASONS}#{reason.replace(' ', '-')})" if reason else NO_REASON


if __name__ == "__main__":
    sys.exit(not write_tables())
