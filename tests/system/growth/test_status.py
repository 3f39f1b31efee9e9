"""`quorate status` of a secure ensemble, from far away."""

import time

from system.kit.network import links, proxy
from system.kit.setup_ensemble import SetupEnsemble

ROUND_TRIP_SECONDS = 0.3
ROUND_TRIPS_MAX = 12
ROUNDS = 3


def test_status_needs_few_round_trips(site):
    ensemble = SetupEnsemble(site)

    def duration() -> float:
        start = time.monotonic()
        output = ensemble.quorate("status", "3 of 3 voters up")
        assert "HandshakesFail" not in output, output
        return time.monotonic() - start

    # The tool finds the members by itself, so their packets are delayed, also those of TCP's handshake.
    near = min(duration() for _ in range(ROUNDS))
    with proxy(links([ensemble.desk], ensemble.members), ROUND_TRIP_SECONDS / 2):
        far = min(duration() for _ in range(ROUNDS))

    round_trips = round((far - near) / ROUND_TRIP_SECONDS)
    print(f"status needs {round_trips} round trips")
    assert 0 < round_trips <= ROUND_TRIPS_MAX
