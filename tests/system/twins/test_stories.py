"""Plays each story, and fails if Quorate is worse than before, or than ZooKeeper without a stated reason."""

import pytest

from system.kit.ensemble import Ensemble
from system.kit.programs import Product
from system.kit.summary import UNUSED_ALLOWANCE, report_repeat
from system.twins import results
from system.twins.stories import STORIES

# Short stories whose counts do not depend on timing.
IN_CI = {"stall-all-8s", "full-follower-5s", "crash-leader-1s", "reuse-drill", "wrong-line-new-leader"}


@pytest.mark.parametrize(
    "story", [pytest.param(one, id=one.name, marks=[pytest.mark.ci] * (one.name in IN_CI)) for one in STORIES]
)
def test_story(story, new_site, pytestconfig):
    products = [one for one in results.PRODUCTS if pytestconfig.option.product in (None, one)]
    plays = {product: [] for product in products}
    for product in products:
        results.save(story.name, product, [])

    def play():
        for product in products:
            with new_site(f"{product}/{len(plays[product]) + 1}") as site:
                running = Ensemble(site, product, **story.options)
                running.start()
                plays[product].append(story.run(running))
            print(product, plays[product][-1])
            results.save(story.name, product, plays[product])

    play()
    if Product.QUORATE not in products:
        return

    assert results.load(story.name, Product.ZOOKEEPER), "ZooKeeper has no figures; run without --product"

    # Clients reconnect after random delays, so the median of three plays decides about a difference.
    first = results.unexplained(story.name)
    if first and not pytestconfig.option.once:
        play()
        play()
    worse = results.unexplained(story.name)
    assert not worse, f"Quorate is worse: {', '.join(worse)}"

    if first:
        report_repeat(", ".join(first))
    for reason in results.unused_reasons(
        story.name, *(results.load(story.name, one) for one in results.PRODUCTS)
    ):
        print(f"{UNUSED_ALLOWANCE}{story.name} ({reason})")
