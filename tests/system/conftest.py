"""Options and fixtures of all suites."""

import re
import signal

import pytest

from system.kit.ensemble import Ensemble
from system.kit.programs import OUTPUT, Product
from system.kit.site import Site

pytest_plugins = ["system.kit.summary", "system.twins.table"]


def pytest_addoption(parser):
    parser.addoption("--seed", type=int, help="the number from which random cases derive")
    parser.addoption("--product", choices=["zookeeper", "quorate"], help="start only this one of the twins")
    parser.addoption("--scale", type=float, default=1, help="multiplies the sizes of the inputs in growth/")
    parser.addoption("--once", action="store_true", help="do not replay a story that shows a difference")


def pytest_configure():
    # A run that is stopped still removes its cgroups.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # A run in the background ignores SIGINT, which the programs of a case must not inherit.
    signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_sessionfinish(session):
    """Makes `tests/run` name a part as skipped, and not as passed, if a case lacked a program."""
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    skipped = reporter.stats.get("skipped", []) if reporter else []
    if not session.exitstatus and any("cannot install: " in str(case.longrepr) for case in skipped):
        session.exitstatus = 77


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    try:
        return (yield)
    except Exception as error:
        if site := item.funcargs.get("site"):
            error.add_note("\n".join(server.describe() for server in site.servers))
        raise


@pytest.fixture
def seed(pytestconfig) -> int:
    return 1 if pytestconfig.option.seed is None else pytestconfig.option.seed


@pytest.fixture
def new_site(request):
    """`with new_site(name) as site` enters a further site, with logs below those of the case."""
    case = re.sub(r"[^\w.,=/-]", "_", request.node.name.replace("[", "/").removesuffix("]"))

    def create(name: str = "") -> Site:
        logs = OUTPUT / "logs" / request.path.parent.name / request.path.stem / case / name
        print("logs:", logs)
        return Site(logs)

    return create


@pytest.fixture
def site(new_site):
    with new_site() as site:
        yield site


@pytest.fixture
def ensemble(site):
    """`ensemble(product, **options)` returns a serving `Ensemble` on the site of the case."""

    def start(product=Product.QUORATE, *, highest_leads: bool = False, **options) -> Ensemble:
        running = Ensemble(site, product, **options)
        running.start(highest_leads)
        return running

    return start
