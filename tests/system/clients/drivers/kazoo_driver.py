"""The driver of kazoo. `Driver` in driver.py describes the protocol."""

import logging
import queue
import sys
import threading

import hello
from kazoo.exceptions import KazooException

EVENT_NAMES = {"CHANGED": "changed", "DELETED": "deleted", "CHILD": "children"}

logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
client, events, locks = hello.new_client(), queue.Queue(), {}


def on_event(event):
    events.put(f"{EVENT_NAMES.get(event.type, event.type)} {event.path}")


def subscribe(path):
    """Watches a node by the recipe, since kazoo drops plain watches with their connection."""

    def on_data(_, stat):
        if stat.version == 0:
            return True
        events.put(f"changed {path}")
        return False

    client.DataWatch(path, on_data)


def pipeline(path):
    pairs = [(client.set_async(path, b"x"), client.get_async(path)) for _ in range(50)]
    for pair in pairs:
        for reply in pair:
            reply.get()


def lock(path):
    def acquire():
        try:
            events.put(f"locked {path}" if locks[path].acquire() else "error not acquired")
        except KazooException as error:
            events.put(f"error {error!r}")

    locks[path] = client.Lock(path)
    threading.Thread(target=acquire, daemon=True).start()


COMMANDS = {
    "create": client.create,
    "ephemeral": lambda path: client.create(path, ephemeral=True),
    "set": lambda path: client.set(path, b"x"),
    "delete": client.delete,
    "watch": lambda path: client.get(path, on_event),
    "watch-children": lambda path: client.get_children(path, on_event),
    "subscribe": subscribe,
    "pipeline": pipeline,
    "lock": lock,
    "unlock": lambda path: locks[path].release(),
}


def execute(op, path):
    if op == "event":
        return events.get()
    if op == "session":
        client.exists(path)
        return f"{client.client_id[0] % 2**64:x}"
    COMMANDS[op](path)
    return "ok"


client.start()
for line in sys.stdin:
    try:
        print(execute(*line.split()), flush=True)
    except KazooException as error:
        print(f"error {error!r}", flush=True)
client.stop()
