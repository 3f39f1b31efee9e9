"""Each case has its own servers, console and browser."""

import pytest

from system.console.browser import Browser
from system.console.world import World
from system.kit.ensemble import OPEN
from system.kit.programs import Product


@pytest.fixture
def product() -> Product:
    return Product.QUORATE


@pytest.fixture
def world(site, ensemble, product) -> World:
    size = 3 if product is Product.QUORATE else 1
    settings = OPEN | {"admin.enableServer": "true"}
    return World(site, ensemble(product, size=size, first_port=2181, settings=settings))


@pytest.fixture
def url(world) -> str:
    return world.console("--write")


@pytest.fixture
def browser(site):
    """A browser that must log no error. Its last screen is saved with the logs."""
    browser = Browser(site)
    yield browser
    browser.screenshot(site.logs / "screen.png")
    assert browser.errors() == []
