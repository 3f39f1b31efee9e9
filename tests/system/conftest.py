"""Options and fixtures of all suites."""

import contextlib
import itertools
import shutil
import signal

import pytest

from system.kit.ensemble import Ensemble
from system.kit.network import enter_new_namespace
from system.kit.programs import OUTPUT, Product
from system.kit.site import Site

pytest_plugins = ["system.twins.table"]


def pytest_addoption(parser):
    parser.addoption("--product", choices=[*map(str, Product)], help="start only this product")
    parser.addoption("--once", action="store_true", help="do not replay a story that shows a difference")


def pytest_configure():
    # A run that is stopped still removes its cgroups.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


@pytest.fixture(scope="session", autouse=True)
def _worker_namespace():
    """Separates each worker from the other workers and from the machine's network."""
    enter_new_namespace()


@pytest.fixture
def products(request) -> list[Product]:
    """The products that this run may start."""
    return [product for product in Product if request.config.option.product in (None, product)]


@pytest.fixture
def ensemble(request):
    """`with ensemble(product, **options) as running` starts an `Ensemble` on a site of its own."""
    numbers = {product: itertools.count(1) for product in Product}
    case = request.node.name.replace("[", "/").removesuffix("]")

    @contextlib.contextmanager
    def start(product: Product, **options):
        logs, number = OUTPUT / "logs" / case / product, next(numbers[product])
        if number == 1:
            shutil.rmtree(logs, ignore_errors=True)
        print("logs:", logs / str(number))
        with Site(logs / str(number)) as site:
            running = Ensemble(site, product, **options)
            running.start()
            yield running

    return start
