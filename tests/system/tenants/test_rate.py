"""With 1,000 tenants, reads keep 90 % of their rate. Needs an idle machine; `-s` shows the figures."""

import json
import statistics

from system.kit import security
from system.kit.client import NO_AUTH, OK, Client
from system.kit.ensemble import OPEN
from system.kit.programs import QUORATE
from system.tenants.entries import TENANTS_ON, add_tenant, tenants

PATHS = [f"/tenants/team-{number // 10}/app-{number % 10}" for number in range(1000)]
OWN_PATH = PATHS[500]
# Single pairs scatter by a fifth, and the median of 14 by five points: enough to miss the limit by chance.
PAIRS = 50


def test_reads_keep_their_rate_among_1000_tenants(site, ensemble):
    user, password = security.OWNER
    jaas, password_file = site.directory / "jaas.conf", site.directory / "password"
    jaas.write_text(security.JAAS)
    password_file.write_text(password)
    (on,) = ensemble(name="on", size=1, first_port=25300, jaas=jaas, settings=TENANTS_ON)
    (off,) = ensemble(name="off", size=1, first_port=25400, jaas=jaas, settings=OPEN)

    # Both servers have the same paths, and the same login reads them.
    for number, path in enumerate(PATHS):
        add_tenant(on, user if path == OWN_PATH else f"user-{number}", path)
    assert len(tenants(on)) == len(PATHS)
    with Client(on) as stranger, Client(off) as client:
        assert stranger.set(OWN_PATH, b"") == NO_AUTH
        for path in sorted({"/tenants", *PATHS, *(path.rpartition("/")[0] for path in PATHS)}):
            assert client.create(path) == OK

    def rate(server) -> float:
        load = ["bench", "--context=none", "--json", "--warm-up=0", "--duration=1s", "--keys=100"]
        login = ["--sasl-user", user, "--sasl-password-file", password_file]
        result = json.loads(
            site.run([QUORATE, *load, *login, "--server", server.endpoint + OWN_PATH], stderr=None)
        )
        assert not result["errors"]
        return result["operationsPerSecond"]

    # The order alternates, so that a drift of the machine favours neither.
    ratios = []
    for pair in range(PAIRS):
        rates = {server: rate(server) for server in ((on, off) if pair % 2 else (off, on))}
        ratios.append(rates[on] / rates[off])
        print(f"reads/s: {rates[on]:,.0f} with tenants, {rates[off]:,.0f} without")
    print(f"median {statistics.median(ratios):.1%}, from {min(ratios):.1%} to {max(ratios):.1%}")
    assert statistics.median(ratios) >= 0.9
