"""kazoo clients for the scripts. Import this module after `kit.in_venv()`."""
import logging

from kazoo.client import KazooClient

# kazoo logs each lost connection.
logging.getLogger("kazoo").setLevel(logging.CRITICAL)


def connect(hosts, timeout, retry_delay_max=0.5, **options):
    """Returns a connected client that reconnects quickly: kazoo's default delays grow to a minute, and outlast the session."""
    retry = {"max_tries": -1, "delay": retry_delay_max / 5, "max_delay": retry_delay_max}
    client = KazooClient(hosts, timeout=timeout, connection_retry=retry, **options)
    client.start(60)
    return client


def close(*clients):
    for client in clients:
        client.stop()
        client.close()


def sync_between_writes(client, path):
    """Sends syncs and writes of a node without waiting in between, and then waits for all replies.

    A learner of Apache ZooKeeper stops replying if it gets the reply to a sync out of order with the commits.
    """
    replies = []
    for _ in range(20):
        replies += [client.sync_async("/"), client.set_async(path, b"")]
    for reply in replies:
        reply.get(30)
