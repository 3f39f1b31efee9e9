"""A sample of the simulator's damage matrix: a file, its damage, and the order in which members return."""

import itertools
import random
import shutil
from typing import NamedTuple

import pytest

from system.disks.steps import (
    WATCH_SECONDS,
    all_files,
    are_serving,
    configure,
    configure_standbys,
    converge,
    force_promotion,
    needs_recovery,
    recover_ensemble,
    spawn,
    start,
    stored_paths,
    until,
    write,
)
from system.kit.clock import within
from system.kit.ensemble import kill, serve
from system.kit.writer import assert_served


def in_version_2(name):
    return lambda server: next(server.directory.glob(f"*/version-2/{name}"), None)


# Functions that return a file of a server.
FILES = {
    "last_log": lambda server: server.files("log")[-1],
    "first_log": lambda server: server.files("log")[0],
    "snapshot": lambda server: server.files("snapshot")[-1],
    "current_epoch": in_version_2("currentEpoch"),
    "accepted_epoch": in_version_2("acceptedEpoch"),
    "state": in_version_2("quorate-state"),
    "synced": in_version_2("quorate-synced"),
    "membership": lambda server: max(server.data_dir.glob("quorate.dynamic.*"), default=None),
}
DIRECTORIES = {
    "data_dir": lambda server: server.data_dir / "version-2",
    "log_dir": lambda server: server.log_dir / "version-2",
}


def middle(content):
    """Returns the middle of a file, without the space that a log allocates in advance."""
    return len(content.rstrip(b"\0")) // 2


def flip_bit(content, _):
    at = middle(content)
    return content[:at] + bytes([content[at] ^ 1]) + content[at + 1 :]


# Functions from the content of a file and its older copy to the damaged content. None removes the file.
DAMAGES = {
    "missing": lambda content, older: None,
    "empty": lambda content, older: b"",
    "cut": lambda content, older: content[: middle(content)],
    "flipped": flip_bit,
    "older": lambda content, older: older,
    "garbled": lambda content, older: random.Random(len(content)).randbytes(len(content)),
}


class Cell(NamedTuple):
    file: str
    damage: str
    # The number of damaged disks, of three.
    victims: int = 1
    would_win: bool = False
    peer_lags: bool = False
    third_is_late: bool = False
    on_standbys: bool = False

    def name(self):
        flags = [flag for flag in self._fields[3:] if getattr(self, flag)]
        return "-".join([self.file, self.damage, str(self.victims), *flags])


WORST_ORDER = {"would_win": True, "peer_lags": True, "third_is_late": True}
FIXED = [
    Cell("last_log", "cut", **WORST_ORDER),
    Cell("last_log", "older", peer_lags=True, third_is_late=True),
    Cell("first_log", "missing", would_win=True),
    Cell("snapshot", "flipped", **WORST_ORDER),
    Cell("current_epoch", "older", peer_lags=True, third_is_late=True),
    Cell("state", "garbled", would_win=True, peer_lags=True),
    Cell("membership", "cut", would_win=True, third_is_late=True),
    Cell("log_dir", "empty", victims=2, would_win=True),
    Cell("last_log", "flipped", victims=2, **WORST_ORDER),
    Cell("last_log", "missing", victims=3),
    Cell("last_log", "empty", on_standbys=True, **WORST_ORDER),
    Cell("snapshot", "missing", victims=3, on_standbys=True),
]


def every_damage():
    """Returns a cell for each damage of each file, on one to three members and standbys."""
    damages = [*itertools.product(FILES, DAMAGES), *itertools.product(DIRECTORIES, ("missing", "empty"))]
    orders = list(itertools.product((True, False), repeat=3))
    combinations = itertools.product(damages, (1, 2, 3), (False, True))
    # A damage has six combinations. The stride of three gives each of them all eight orders in turn.
    return [
        Cell(file, damage, victims, *orders[(number + number // 6 * 3) % len(orders)], on_standbys)
        for number, ((file, damage), victims, on_standbys) in enumerate(combinations)
        if not (on_standbys and file == "membership")
    ]


CELLS = [pytest.param(cell, marks=pytest.mark.ci) for cell in FIXED]
CELLS += [cell for cell in every_damage() if cell not in FIXED]


def read_files(servers):
    """Returns the content of each file of running servers."""
    return until(
        "the files are read",
        lambda: {file: file.read_bytes() for server in servers for file in all_files(server)},
    )


def apply_damage(cell, server, older_copies):
    if cell.file in DIRECTORIES:
        directory = DIRECTORIES[cell.file](server)
        shutil.rmtree(directory)
        if cell.damage == "empty":
            directory.mkdir()
        return

    file = FILES[cell.file](server)
    assert file, f"{server} has no file for {cell.file}"
    content = DAMAGES[cell.damage](file.read_bytes(), older_copies.get(file))
    if content is None:
        file.unlink()
    else:
        file.write_bytes(content)


def fill_disks(cell, source, servers, peer):
    """Writes in two epochs, and kills the servers. Returns all paths, the peer's, and older file contents."""
    start(source + servers)
    paths = write(peer, "first", 10)
    converge(servers)
    older_copies = read_files(servers)
    kill(source + servers)

    start(source + servers)
    paths += write(peer, "second", 10)
    converge(servers)
    older_copies = {**read_files(servers), **older_copies}

    running = [server for server in servers if not (cell.peer_lags and server is peer)]
    if cell.peer_lags:
        peer.kill()
    last_paths = write(running[0], "third", 10)
    converge(running)
    kill(running)
    return paths + last_paths, paths if cell.peer_lags else paths + last_paths, older_copies


@pytest.mark.parametrize("cell", CELLS, ids=Cell.name)
def test_matrix(site, cell):
    source = configure(site, "source", ids=[1]) if cell.on_standbys else []
    servers = configure_standbys(site, source) if cell.on_standbys else configure(site)
    if cell.file == "membership":
        for server in servers:
            server.has_read_only_config = True
    # Of equal disks, the highest id wins.
    first, peer, third = reversed(servers) if cell.would_win else servers
    paths, paths_of_peer, older_copies = fill_disks(cell, source, servers, peer)

    for victim in [first, third, peer][: cell.victims]:
        apply_damage(cell, victim, older_copies)
    surviving_paths = stored_paths(servers, paths)

    spawn([first, peer])
    if cell.third_is_late:
        until("two have started", lambda: first.has_started() and peer.has_started())
        if within(WATCH_SECONDS, lambda: are_serving([first, peer])):
            assert_served([first, peer], paths)
    third.start()

    if cell.on_standbys:
        # The source repairs them, so that they can do without it.
        serve(servers)
        assert_served(servers, paths)
        kill(source)
        force_promotion(servers)
    elif needs_recovery(servers):
        assert cell.victims == 3 or (cell.victims == 2 and cell.peer_lags), (
            "the members wait although a complete disk has every txn"
        )
        recover_ensemble(servers)
        lost = surviving_paths - stored_paths(servers, paths)
        assert not lost, f"the recovery has deleted the last copy of {sorted(lost)}"
        paths = paths_of_peer if cell.victims == 2 else []
    assert_served(servers, paths + write(first, "later", 1))
