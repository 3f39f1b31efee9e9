"""The figures of the stories: where they are kept, and when Quorate's are worse."""

import json
import statistics
from pathlib import Path

from system.kit.java_clients import RECIPES
from system.kit.programs import OUTPUT, Product
from system.twins.differences import Figures, reasons

PRODUCTS = (Product.ZOOKEEPER, Product.QUORATE)
# The figures that count if any play has them.
FAILURES = {"lost", "two_holders", "administrator", *(f"stuck_{recipe}" for recipe in RECIPES)}
# ZooKeeper's figures in the manual, for runs that have not played its half.
BASELINE = Path(__file__).with_name("zookeeper.json")


def worse_figures(zookeeper: Figures, quorate: Figures) -> set[str]:
    return {name for name, value in quorate.items() if value > _limit(name, zookeeper[name])}


def unexplained(story: str) -> list[str]:
    """Describes the figures of a played story in which Quorate is worse without a reason."""
    zookeeper, quorate = (load(story, product) for product in PRODUCTS)
    names = worse_figures(zookeeper, quorate) - reasons(story, quorate).keys()
    return [f"{name} {quorate[name]} against {zookeeper[name]}" for name in sorted(names)]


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
    """Returns the figures of the last run that has played this half."""
    path = _path(story, product)
    if path.exists() and (plays := json.loads(path.read_text())):
        return combine(plays)
    return json.loads(BASELINE.read_text()).get(story) if product is Product.ZOOKEEPER else None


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


def _path(story: str, product: Product) -> Path:
    return OUTPUT / "twins" / product / f"{story}.json"
