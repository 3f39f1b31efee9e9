"""The figures of the stories: where they are kept, and when Quorate's are worse."""

import json
import statistics
from pathlib import Path

from system.kit.programs import OUTPUT, Product

Figures = dict[str, float]

# ZooKeeper's figures in the manual, for runs that have not played its half.
PRODUCTS = (Product.ZOOKEEPER, Product.QUORATE)
BASELINE = Path(__file__).with_name("zookeeper.json")


def worse_figures(zookeeper: Figures, quorate: Figures) -> set[str]:
    return {name for name, value in quorate.items() if value > _limit(name, zookeeper[name])}


def combine(plays: list[Figures]) -> Figures:
    """Returns the medians. A lost write or a need for an administrator counts in any play."""
    return {
        name: (max if name in ("lost", "administrator") else statistics.median_high)(
            one[name] for one in plays
        )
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
        case "lost":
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
