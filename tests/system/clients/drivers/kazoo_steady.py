"""kazoo with a lock, and a writer that watches its node. `Steady` in steady.py describes the protocol."""

import select
import sys
import time

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import KazooException

client, states, events = KazooClient(sys.argv[1]), [], []
client.add_listener(states.append)
client.start()
lock = client.Lock("/kazoo-lock")
lock.acquire()
client.create("/kazoo")
print("ready", flush=True)

writes = failures = 0
while not select.select([sys.stdin], [], [], 0.002)[0]:
    try:
        client.get("/kazoo", events.append)
        client.set("/kazoo", b"x")
        writes += 1
    except KazooException:
        failures += 1

version = client.exists("/kazoo").version
time.sleep(0.5)  # another thread calls the watchers
disconnections, is_intact = states.count(KazooState.SUSPENDED), len(lock.contenders()) == 1
print(f"{writes=} {version=} events={len(events)} {failures=} {disconnections=} intact={is_intact:d}")
