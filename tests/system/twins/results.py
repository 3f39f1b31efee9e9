"""The figures of the stories: where they are kept, and when Quorate's are worse."""

import json
import math
import statistics
from pathlib import Path

from system.kit.java_clients import RECIPES
from system.kit.programs import OUTPUT, Product
from system.twins.differences import DIFFERENCES, Figures, reasons

PRODUCTS = (Product.ZOOKEEPER, Product.QUORATE)
# The figures that count if any play has them.
FAILURES = {"lost", "two_holders", "administrator", *(f"stuck_{recipe}" for recipe in RECIPES)}
# The names of the figures of a story about a fault, and of one about latency.
FIGURE_SETS = (FAILURES | {"expired", "disconnected", "suspended", "write_wait", "read_wait"}, {"median_ms"})
# The figures that vary too much for a comparison with Quorate's stored ones.
RANDOM_FIGURES = {
    # The clients' random delays decide which sessions are resumed in time.
    ("partition-all-14s", "expired"),
    # The followers are back at about the time when the leader closes the connections that it has kept.
    ("crash-followers-1s", "disconnected"),
}


def worse_figures(zookeeper: Figures, quorate: Figures) -> set[str]:
    return {name for name, value in quorate.items() if value > _limit(name, zookeeper[name])}


def unexplained(story: str) -> list[str]:
    """Describes the figures of a played story that have regressed, or are worse without a reason."""
    zookeeper, quorate = (load(story, product) for product in PRODUCTS)
    names = worse_figures(zookeeper, quorate) - reasons(story, quorate).keys()
    found = [f"{name} {quorate[name]} against ZooKeeper's {zookeeper[name]}" for name in sorted(names)]

    # A new story has no stored figures yet.
    for name, last in (stored(story, Product.QUORATE) or {}).items():
        if quorate[name] > _regression_limit(story, name, last):
            found.append(f"{name} {quorate[name]} against its stored {last}")
    return found


def unused_reasons(story: str, zookeeper: Figures, quorate: Figures) -> list[str]:
    """Returns the reasons whose allowance for the story excuses none of these figures."""
    worse = worse_figures(zookeeper, quorate)
    return [
        one for one, stories in DIFFERENCES.items() if story in stories and not worse & set(stories[story])
    ]


def combine(plays: list[Figures]) -> Figures:
    """Returns the medians, and the worst of the `FAILURES`."""
    return {
        name: (max if name in FAILURES else statistics.median_high)(one[name] for one in plays)
        for name in plays[0]
    }


def save(story: str, product: Product, plays: list[Figures]) -> None:
    _path(story, product).parent.mkdir(parents=True, exist_ok=True)
    _path(story, product).write_text(json.dumps(plays) + "\n")


def load(story: str, product: Product) -> Figures | None:
    """Returns the figures of the last run that has played this half, or else ZooKeeper's stored ones."""
    path = _path(story, product)
    plays = json.loads(path.read_text()) if path.exists() else []
    # A run of another commit may have left other figures.
    if plays and set(plays[0]) in FIGURE_SETS:
        return combine(plays)
    return stored(story, product) if product is Product.ZOOKEEPER else None


def stored(story: str, product: Product) -> Figures | None:
    """Returns the figures in the repository, which are those of the manual."""
    return json.loads(_stored_path(product).read_text()).get(story)


def store(stories: list[str], product: Product) -> None:
    """Replaces the stored figures of those stories that have results."""
    figures = {story: load(story, product) or stored(story, product) for story in stories}
    lines = [f'"{story}": {json.dumps(one)}' for story, one in figures.items() if one]
    _stored_path(product).write_text("{\n" + ",\n".join(lines) + "\n}\n")


def _limit(name: str, zookeeper: float) -> float:
    match name:
        case "lost" | "two_holders":
            return 0
        case "write_wait" | "read_wait":
            return round(2 * zookeeper + 1, 1)
        case "median_ms":
            # The floor is ZooKeeper's figure. The margin is for the noise of the stories that run beside.
            return 1.1 * zookeeper + 1
        case _:
            return zookeeper


def _regression_limit(story: str, name: str, last: float) -> float:
    """Returns the limit that Quorate's stored figure sets. The margins are for chance and busy machines."""
    if (story, name) in RANDOM_FIGURES:
        return math.inf

    match name:
        case "write_wait" | "read_wait":
            # Java's client backs off for up to 4 s in a round of the servers.
            return round(1.5 * last + 4, 1)
        case "expired":
            # Less than the short sessions of one member.
            return last + 3
        case "disconnected":
            # Less than the clients of one member.
            return last + 5
        case "suspended":
            return last + 1
        case _:
            return math.inf


def _stored_path(product: Product) -> Path:
    return Path(__file__).with_name(f"{product}.json")


def _path(story: str, product: Product) -> Path:
    return OUTPUT / "twins" / product / f"{story}.json"
