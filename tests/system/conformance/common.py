"""The baselines, and ensembles like those from which they were recorded."""

import os
from pathlib import Path

from system.kit.ensemble import OPEN, Ensemble

HERE = Path(__file__).parent
BASELINES = HERE / "baseline"
IS_RECORDING = os.environ.get("UPDATE_GOLDENFILES") == "1"
FIRST_PORT = 24000
# Arguments of Quorate. The extensions for ClickHouse must change nothing for other clients.
CLICKHOUSE = ["quorate.clickhouse=true"]


def start_on_loopback(site, product, settings: dict, **options) -> Ensemble:
    """Starts an ensemble whose highest id leads. Baselines, ACLs and principals contain 127.0.0.1."""
    options = {"first_port": FIRST_PORT, "has_client_addresses": True, **options}
    ensemble = Ensemble(site, product, settings=OPEN | settings, **options)
    ensemble.start(highest_leads=True)
    return ensemble
