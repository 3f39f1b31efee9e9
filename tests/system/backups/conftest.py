"""The server whose backups the cases take."""

import pytest

from system.backups.program import CLIENT_PORT, SETTINGS


@pytest.fixture(autouse=True)
def server(ensemble):
    return ensemble(size=1, first_port=CLIENT_PORT, settings=SETTINGS).members[0]
