"""No command or route grows faster than its input. The figures go to growth.md in the output folder."""

import time

import pytest

from system.growth import cases, cluster_world, ensemble_world, inventory, machines_world
from system.growth.cases import Case
from system.growth.cost import CONSTANT, FACTOR, LINEAR, Cost, excesses, least
from system.growth.world import World
from system.kit.programs import OUTPUT
from system.kit.site import Site

TABLE = [*cases.TABLE, *ensemble_world.TABLE, *machines_world.TABLE, *cluster_world.TABLE]
# A case is measured again while it exceeds a limit, because the cause may be noise.
ROUNDS_MIN, ROUNDS_MAX = 2, 5
# The pause before such a round, in which the server can finish the work that an input has left.
PAUSE_SECONDS = 1
SIZE_MIN = 5


@pytest.fixture(scope="module")
def report():
    """Returns a function that appends a row to the table of figures."""
    with open(OUTPUT / "growth.md", "w") as file:

        def add(*cells: str) -> None:
            print("|", " | ".join(cells), "|", file=file, flush=True)

        header = ["input", "action", *Cost._fields, "flagged"]
        add(*header)
        add(*["---"] * len(header))
        yield add


@pytest.fixture(scope="module")
def worlds(request, pytestconfig):
    """Returns a world with the usual size of an input, and one with the large size."""
    fill, size, _, new_world = request.param
    size = max(SIZE_MIN, round(size * pytestconfig.option.scale))
    with Site(OUTPUT / "logs/growth" / fill.__name__) as site:
        pair = new_world(site, size), new_world(site, FACTOR * size)
        for world in pair:
            fill(world)
        yield fill.__name__, pair


def measure(world: World, case: Case) -> Cost:
    case.prepare(world)
    cost, output = world.measure(case.action)
    if world.fill(case.expected) not in output:
        pytest.fail(f"the output lacks {case.expected}:\n{output[:1000]}", pytrace=False)
    return cost


@pytest.mark.parametrize(
    ("worlds", "case"),
    [
        pytest.param(row, case, id=f"{row.fill.__name__}: {case.action.title}")
        for row in TABLE
        for case in row.cases
    ],
    indirect=["worlds"],
    scope="module",
)
def test_growth(worlds, case, report):
    name, pair = worlds
    usual, large = [], []
    for rounds in range(1, ROUNDS_MAX + 1):
        if rounds > ROUNDS_MIN:
            time.sleep(PAUSE_SECONDS)

        # The sizes take turns, so that both see the same machine.
        for world, costs in zip(pair, (usual, large), strict=True):
            costs.append(measure(world, case))
        flagged = excesses(least(usual), least(large), case.growth)
        if rounds >= ROUNDS_MIN and not flagged:
            break

    sizes = f"{name}: {pair[0].size:,} → {pair[1].size:,}"
    figures = [f"{one:,.0f} → {other:,.0f}" for one, other in zip(least(usual), least(large), strict=True)]
    report(sizes, f"`{case.action.title}`", *figures, ", ".join(text.split()[0] for text in flagged))
    if flagged:
        pytest.fail("; ".join(flagged), pytrace=False)


def test_every_command_and_route_has_a_case(ensemble):
    subjects = inventory.subjects(ensemble(size=1)[1].http("/commands")[1])
    measured = {case.action.subject for row in TABLE for case in row.cases}
    excused = inventory.SIZELESS.union(*inventory.UNMEASURED.values())
    matches = {name: {one for one in subjects if f"{one} ".startswith(f"{name} ")} for name in excused}

    assert sorted(subjects.difference(measured, *matches.values())) == [], "add them to cases.py"
    assert sorted(measured - subjects) == [], "the inventory misses them"
    assert [name for name, found in matches.items() if not found or found & measured] == [], (
        "needless excuses"
    )


@pytest.mark.parametrize("part", Cost._fields)
def test_faster_growth_is_flagged(part):
    usual = Cost(20, 20, 10**6, 10**6, 20)

    def flagged(factor: int, growth: Cost) -> list[str]:
        large = usual._replace(**{part: factor * getattr(usual, part)})
        return [text.split()[0] for text in excesses(usual, large, growth)]

    assert flagged(1, CONSTANT) == flagged(FACTOR, LINEAR) == []
    assert flagged(FACTOR, CONSTANT) == flagged(FACTOR**2, LINEAR) == [part]
