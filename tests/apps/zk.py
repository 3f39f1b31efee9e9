"""zk.py HOSTS get|ls PATH: prints the data of a node, or its children, one on each line. Retries if the connection is lost.

If BUNDLE names a tenant's folder, it connects with TLS and that login. PATH then still begins with the tenant's path.
"""
import logging
import os
import sys
from pathlib import Path

from kazoo.client import KazooClient
from kazoo.exceptions import NoNodeError

# kazoo warns of each lost connection, which is expected here.
logging.getLogger("kazoo").setLevel(logging.ERROR)

hosts, command, path = sys.argv[1:]
options = {}
if bundle := os.environ.get("BUNDLE"):
    login = {key: Path(bundle, key).read_text().strip() for key in ("username", "password")}
    options = {"use_ssl": True, "ca": f"{bundle}/ca.crt", "sasl_options": {"mechanism": "DIGEST-MD5", **login}}
client = KazooClient(hosts, command_retry={"max_tries": 8}, **options)
client.start(20)
try:
    if command == "get":
        print(client.retry(client.get, path)[0].decode(errors="replace"))
    else:
        for child in sorted(client.retry(client.get_children, path)):
            print(child)
except NoNodeError:
    # `is_absent` in lib.sh knows this status.
    sys.exit(3)
finally:
    client.stop()
