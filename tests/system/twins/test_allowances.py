"""An allowance of `differences.py` expires when the stored figures no longer need it."""

import pytest

from system.twins import results
from system.twins.differences import DIFFERENCES


@pytest.mark.ci
def test_each_allowance_excuses_a_stored_figure():
    unused = []
    for story in sorted({story for stories in DIFFERENCES.values() for story in stories}):
        zookeeper, quorate = (results.stored(story, product) for product in results.PRODUCTS)
        assert zookeeper, f"{story} has an allowance, but no stored figures"
        unused += [f"{story} ({reason})" for reason in results.unused_reasons(story, zookeeper, quorate)]
    assert not unused, f"remove these allowances: {', '.join(unused)}"
