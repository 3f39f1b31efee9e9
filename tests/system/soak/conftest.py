"""Fixtures of this suite."""

import shutil

import pytest

from system.kit.programs import OUTPUT
from system.kit.site import Site


@pytest.fixture
def site(request):
    logs = OUTPUT / "logs" / request.node.name.replace("[", "/").removesuffix("]")
    shutil.rmtree(logs, ignore_errors=True)
    print("logs:", logs)
    with Site(logs) as site:
        yield site
