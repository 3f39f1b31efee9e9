"""round_trips.py PORT: prints the requests and the time that three statements cost the standalone server at PORT."""
import re
import socket
import sys
import time
from pathlib import Path

from chdb.session import Session

port = int(sys.argv[1])
config = Path("round-trips-%d.cfg.xml" % port).resolve()
config.write_text("<clickhouse><zookeeper><node><host>127.0.0.1</host><port>%d</port></node></zookeeper>"
                  "<keeper_map_path_prefix>/keeper_map</keeper_map_path_prefix></clickhouse>" % port)
session = Session("%s?config-file=%s" % (Path("round-trips-%d" % port).resolve(), config))


def received():
    with socket.create_connection(("127.0.0.1", port)) as server:
        server.sendall(b"srvr")
        return int(re.search(r"Received: (\d+)", server.makefile().read()).group(1))


def measure(name, query):
    before, began = received(), time.monotonic()
    result = str(session.query(query)).strip()
    took = time.monotonic() - began
    # The second `srvr` counts as a request.
    print(name, received() - before - 1, "%.0f" % (took * 1000))
    return result


session.query("create database k")
session.query("create table k.m (k UInt64, v UInt64) engine = KeeperMap('/m') primary key k")
session.query("insert into k.m select number, number from numbers(1000)")
keys = ", ".join(map(str, range(1000)))
assert measure("read-of-1000-keys", "select sum(v) from k.m where k in (%s)" % keys) == "499500"
measure("drop-of-a-keeper-map", "drop table k.m sync")

session.query("create table k.r (x Int32) engine = ReplicatedMergeTree('/clickhouse/tables/r', '1') order by x")
measure("drop-of-a-replicated-table", "drop table k.r sync")
