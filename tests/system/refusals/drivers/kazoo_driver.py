"""The driver of kazoo. `Library` in clients.py describes the protocol."""

import sys
import threading

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import ZookeeperError


def execute(op: str, path: str, data: bytes) -> int:
    match op:
        case "create":
            client.create(path, data)
        case "set":
            client.set(path, data)
        case "delete":
            client.delete(path, recursive=True)
        case "multi":
            multi = client.transaction()
            multi.check("/", -1)
            multi.create(path, data)
            multi.check("/", -1)
            # kazoo returns the errors of a multi. Those before the failed operation have the code 0.
            return next((result.code for result in multi.commit() if getattr(result, "code", 0)), 0)
        case "size":
            return len(client.get(path)[0])
        case "session":
            return client.client_id[0]
        case "acquire":
            locks[path] = client.Lock(path)
            threading.Thread(target=locks[path].acquire, daemon=True).start()
        case "holds":
            return int(locks[path].is_acquired)
        case "release":
            locks[path].release()
        case "suspensions":
            return states.count(KazooState.SUSPENDED)
        case _:
            raise ValueError(op)
    return 0


client = KazooClient(sys.argv[1], timeout=30)
locks, states = {}, []
client.add_listener(states.append)
client.start()
for op, path, size in map(str.split, sys.stdin):
    try:
        print(execute(op, path, bytes(int(size))), flush=True)
    except ZookeeperError as error:
        print(error.code, flush=True)
