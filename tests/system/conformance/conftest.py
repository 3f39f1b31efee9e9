"""The choice of the server under test."""

import pytest

from system.conformance.common import IS_RECORDING
from system.kit.programs import Product


@pytest.fixture
def product(pytestconfig) -> Product:
    """Quorate, unless --product names another one or the baselines are being recorded."""
    return Product.ZOOKEEPER if IS_RECORDING else Product(pytestconfig.option.product or Product.QUORATE)
