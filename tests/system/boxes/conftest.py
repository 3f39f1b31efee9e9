"""Containers and their volumes."""

import functools

import pytest

from system.boxes.box import DOCKER, Box, open_directory


@pytest.fixture
def box(site):
    """`box(env, mounts)` returns a new container, which is not started yet."""
    return functools.partial(Box, site)


@pytest.fixture
def volume(site):
    """`volume(name, files)` returns the directory of a named volume, after adding these texts to it."""

    def create(name: str, files: dict[str, str] | None = None):
        directory = open_directory(site.directory / DOCKER.format(name))
        for path, text in (files or {}).items():
            (directory / path).parent.mkdir(parents=True, exist_ok=True)
            (directory / path).write_text(text)
        return directory

    return create
