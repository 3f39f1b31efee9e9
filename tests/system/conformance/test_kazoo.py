"""kazoo's own test suite on three members. Every test that passes on Apache ZooKeeper must pass."""

import json

import pytest

from system.conformance import kazoo_suite
from system.conformance.common import CLICKHOUSE, IS_RECORDING

if IS_RECORDING:

    @pytest.mark.timeout(3600)
    def test_record(site, product):
        results = kazoo_suite.Runner(site, [product] * 3).run(["kazoo/tests"])
        statuses = {test: status for test, (status, _) in results.items()}
        kazoo_suite.BASELINE.write_text(json.dumps(statuses, indent=0, sort_keys=True) + "\n")

else:

    @pytest.mark.ci
    @pytest.mark.parametrize("file", kazoo_suite.passing_tests())
    def test_kazoo(site, product, file):
        kazoo_suite.check(site, [product] * 3, [file], arguments=CLICKHOUSE)

    @pytest.mark.parametrize("file", kazoo_suite.passing_tests())
    def test_kazoo_over_tls(site, product, file):
        kazoo_suite.check(site, [product] * 3, [file], arguments=CLICKHOUSE, client_tls=True)
