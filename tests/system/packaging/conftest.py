"""Fixtures of the cases that build a release."""

import os
import tempfile
from unittest import mock

import pytest


@pytest.fixture(autouse=True)
def _temporary_files_on_disk():
    """Builds are too large for the kit's disks in memory. Also undoes a case's changes of the environment."""
    with mock.patch.dict(os.environ), mock.patch.object(tempfile, "tempdir", None):
        del os.environ["TMPDIR"]
        yield
