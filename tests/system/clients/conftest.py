"""An ensemble of `quorate setup` with one application, and that application's sidecar."""

import pytest

from system.clients.relay import APP, Relay
from system.kit.setup_ensemble import SetupEnsemble


@pytest.fixture
def members(site) -> SetupEnsemble:
    return SetupEnsemble(site, APP)


@pytest.fixture
def relay(site, members) -> Relay:
    return Relay(site, members.bundle(APP))
