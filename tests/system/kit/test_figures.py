"""`tests/figures` fails for a missed floor, and only prints a missed goal."""

import runpy

import pytest

from system.kit.programs import TESTS

pytestmark = pytest.mark.ci

# Figures and ratios that a slow machine has measured.
SLOW = {
    ("locks", "1"): ("441/s", "1.8"),
    ("storms", "large-node: bystander's worst write"): ("104 ms", "3.5"),
    ("storms", "clickhouse: requests"): ("12,228/s", "3.4"),
    ("failover", "failover: survivors serve all their clients"): ("3.10 s", "-"),
    ("restart", "restart: start"): ("19.2 s", "-"),
    ("restart", "restart: refill"): ("22.4 s", "-"),
}


def judge(figures):
    """Judges all tables, with perfect rows except for these. Returns the failures and the missed goals."""
    script = runpy.run_path(str(TESTS / "figures"))
    for table, rows in script["ROWS"].items():
        script["judge"](table, {name: ["-", *figures.get((table, name), ("0", "100"))] for name in rows})
    return script["failures"], script["missed_goals"]


def test_missed_goals_are_no_failure():
    failures, missed_goals = judge(SLOW)

    assert failures == []
    assert len(missed_goals) == len(SLOW)
    assert "missed goal: locks, 1: 441/s, better by 1.8" in missed_goals[-1]


@pytest.mark.parametrize(
    ("row", "figure"),
    [(("failover", "failover: lost sessions"), ("1", "-")), (("ensemble", "sets, 1\u00d71"), ("9/s", "0.9"))],
)
def test_missed_floor_is_a_failure(row, figure):
    (failure,), _ = judge(SLOW | {row: figure})

    assert failure.startswith(", ".join(row))
