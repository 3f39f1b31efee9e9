"""The ways to call the program. An action fails on a refusal, and otherwise returns the reply."""

import contextlib
import json
import threading
import urllib.parse
from collections.abc import Callable
from dataclasses import dataclass
from http.client import HTTPConnection

from system.growth import inventory
from system.growth.server_world import ADMINISTRATOR, ServerWorld
from system.growth.world import World
from system.kit import client
from system.kit.jute import boolean, frame, i32, ustr


@dataclass
class Action:
    # What it calls, by its name in `inventory`.
    subject: str
    title: str
    run: Callable[[World], str]

    def __call__(self, world: World) -> str:
        return self.run(world)


def tool(arguments: str, stop_at: str | None = None) -> Action:
    subject = inventory.command_of(arguments)
    return Action(subject, f"quorate {arguments}", lambda world: world.quorate(arguments, stop_at))


def shell(*lines: str) -> Action:
    """Returns a script of the shell, whose subject is its last line."""
    script = tool("shell" + "".join(f" -e '{line}'" for line in lines))
    return Action(f"shell {lines[-1].split()[0]}", f"shell {lines[-1]}", script.run)


def word(text: str) -> Action:
    def run(world: ServerWorld) -> str:
        reply = client.word(world.endpoint, text, 120)
        assert reply, "no reply"
        assert "is not executed" not in reply, reply
        return reply

    return Action(f"word {text}", f"word {text}", run)


def route(path: str, method: str = "GET", file: str | None = None) -> Action:
    """Returns a request to the admin port or for the metrics, with a file of the world as its body."""

    def run(world: ServerWorld) -> str:
        endpoint = world.metrics if path == "/metrics" else world.admin
        body = file and (world.directory / file).read_bytes()
        reply = _request(endpoint, method, world.fill(path), body, ADMINISTRATOR)
        # The status of a command that has failed is 200, too.
        assert not (path.startswith("/commands/") and reply.startswith("{") and json.loads(reply)["error"]), (
            reply
        )
        return reply

    return Action(path.partition("?")[0], f"{method} {path}", run)


def admin(command: str, method: str = "GET", file: str | None = None) -> Action:
    return route(f"/commands/{command}", method, file)


def console(name: str, **parameters) -> Action:
    """Returns a call of the console. It keeps the number of a plan, which is the parameter of `apply`."""

    def run(world: ServerWorld) -> str:
        url = urllib.parse.urlsplit(world.console)
        body = {"plan": world.values["plan"], "acceptsRisks": True} if name == "apply" else parameters
        headers = {"Origin": f"http://{url.netloc}"}
        reply = _request(url.netloc, "POST", f"{url.path}api/{name}", world.fill(json.dumps(body)), headers)
        if name.startswith("plan-"):
            world.values["plan"] = json.loads(reply)["plan"]
        return reply

    return Action(f"console {name}", " ".join(["console", name, *map(str, parameters.values())]), run)


def keeper(name: str, path: str, rest: bytes) -> Action:
    """Returns a request of ClickHouse Keeper. `rest` follows the path."""

    def run(world: ServerWorld) -> str:
        code = inventory.keeper_operations()[name]
        world.keeper.socket.sendall(frame(i32(1) + i32(code) + ustr(path) + rest))
        error, reply = world.keeper.receive()
        assert error == client.OK, f"{name} fails with {error}"
        return reply.rest().decode(errors="replace")

    return Action(f"keeper {name}", f"keeper {name} {path}", run)


def with_traffic(action: Action) -> Action:
    """Makes every session read its own node twice a second during an action."""

    def read(world: ServerWorld, has_ended: threading.Event) -> None:
        while not has_ended.wait(0.5):
            for session in world.sessions:
                session.send("exists", ustr(f"/live/{session.session}") + boolean(False))
            for session in world.sessions:
                session.receive()

    def run(world: ServerWorld) -> str:
        has_ended = threading.Event()
        readers = threading.Thread(target=read, args=(world, has_ended))
        readers.start()
        try:
            return action(world)
        finally:
            has_ended.set()
            readers.join()

    return Action(action.subject, action.title, run)


def _request(endpoint: str, method: str, path: str, body, headers: dict) -> str:
    with contextlib.closing(HTTPConnection(endpoint, timeout=120)) as connection:
        connection.request(method, path, body, headers)
        reply = connection.getresponse()
        text = reply.read().decode(errors="replace")
    assert reply.status == 200, f"{method} {path}: {reply.status} {text[:500]}"
    return text
