"""Adds tenants through the admin port, as the operator does."""

import json

from system.kit.ensemble import OPEN, Server

TENANTS_ON = OPEN | {"quorate.tenants": "true"}
SUPER = {"Authorization": "digest super:test", "Content-Type": "application/json"}


def add_tenant(server: Server, user: str, path: str) -> None:
    spec = {"path": path, "writers": [f"sasl:{user}"], "quota": {"nodes": 100_000, "bytes": 256 << 20}}
    status, reply = server.http(f"/v1/tenants/{user}", "PUT", headers=SUPER, body=json.dumps({"spec": spec}))
    assert status == 200, reply


def tenants(server: Server) -> dict[str, dict]:
    """Returns the reports of the tenants by name."""
    status, reply = server.http("/v1/tenants", headers=SUPER)
    assert status == 200, reply
    return {tenant["name"]: tenant for tenant in json.loads(reply)["tenants"]}
