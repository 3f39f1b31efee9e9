"""Everything that an engineer on call could see: `status`, the metrics, the logs and the alerts."""

import contextlib
import functools
import json
import re
import ssl
from collections.abc import Iterator
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from time import monotonic as now

import yaml

from system.kit.clock import until
from system.kit.programs import TESTS, install
from system.signals.stage import ALL, Stage, repeating

LOG_LEVELS = {"ERROR": "Outage", "WARN": "Warning", "INFO": "Note"}


@dataclass(frozen=True)
class Sighting:
    """A condition that a signal has shown. `member` is the one that it is about, or 0."""

    source: str
    code: str
    member: int
    level: str
    time: float
    text: str


@dataclass(frozen=True)
class Sample:
    """A run of `status --json`."""

    began: float
    ended: float
    exit_status: int
    document: dict

    @property
    def conditions(self) -> list[dict]:
        return self.document.get("conditions", [])

    def sightings(self, conditions: list[dict] | None = None) -> Iterator[Sighting]:
        for one in self.conditions if conditions is None else conditions:
            reporters = [int(re.match(r"zk(\d)", address)[1]) for address in one["reportedBy"]]
            for member in [one["member"]] if one["member"] else reporters or [0]:
                yield Sighting("status", one["code"], member, one["level"], self.began, one["cause"])


@dataclass(frozen=True)
class LogLine:
    reporter: int
    time: float
    text: str

    @property
    def level(self) -> str:
        level = re.search(r"\b(ERROR|WARN|INFO|DEBUG|TRACE)\b", self.text)
        return LOG_LEVELS.get(level and level[1], "Note")

    @property
    def is_end(self) -> bool:
        return "condition ended" in self.text

    @property
    def sighting(self) -> Sighting | None:
        if not (found := re.search(r" code=([A-Z]\w+)(?: peer=(\d+))? (remedy|lasted)=", self.text)):
            return None
        member = int(found[2] or self.reporter)
        return Sighting(f"the log of {self.reporter}", found[1], member, self.level, self.time, self.text)


class Watch:
    """Takes samples from its creation until `close`."""

    def __init__(self, stage: Stage, prometheus: Prometheus | None):
        self.stage, self.began = stage, now()
        self.samples: list[Sample] = []
        # The series of `quorate_condition`: all that were seen, and those of each member's last scrape.
        self.series: list[Sighting] = []
        self.last_series: dict[int, list[Sighting]] = {}
        # The labels of pending and firing alerts, likewise.
        self.alerts: list[tuple[float, dict]] = []
        self.last_alerts: list[dict] = []
        self._lines: dict[int, list[LogLine]] = {member: [] for member in ALL}
        self._line_counts = dict.fromkeys(ALL, 0)

        threads = stage.site.enter_context(contextlib.ExitStack())
        self.close = threads.close
        for member in ALL:
            threads.enter_context(repeating(functools.partial(self._scrape, member), 2))
        if prometheus:
            threads.enter_context(repeating(lambda: self._query_alerts(prometheus), 2))
        threads.enter_context(repeating(self._run_status, 1))
        until("status ends", lambda: self.samples)

    def log(self, member: int) -> list[LogLine]:
        """Returns the lines about conditions, and all warnings and errors, since the server's first start."""
        new = self.stage.services[member].lines[self._line_counts[member] :]
        self._line_counts[member] += len(new)
        lines = (LogLine(member, time, text) for time, text in new)
        self._lines[member] += [line for line in lines if line.sighting or line.level != "Note"]
        return self._lines[member]

    def logged(self) -> list[Sighting]:
        """Returns the conditions whose beginning is in a log."""
        return [line.sighting for one in ALL for line in self.log(one) if line.sighting and not line.is_end]

    def unended(self) -> list[Sighting]:
        """Returns the conditions that a running process has logged, but not their end."""
        found = {}
        for member in ALL:
            for line in self.log(member):
                if (one := line.sighting) and line.time > self.stage.services[member].started_at:
                    found[member, one.code, one.member] = None if line.is_end else one
        return list(filter(None, found.values()))

    def present(self) -> list[Sighting]:
        """Returns the conditions that any signal shows now."""
        series = [one for member in ALL for one in self.last_series.get(member, [])]
        return [*self.samples[-1].sightings(), *series, *self.unended()]

    def history(self) -> list[Sighting]:
        """Returns the conditions that any signal has shown during the watch."""
        shown = [one for sample in self.samples for one in sample.sightings()]
        return [one for one in (*shown, *self.series, *self.logged()) if one.time >= self.began]

    def _run_status(self) -> None:
        began = now()
        exit_status, output = self.stage.status("--json")
        document = json.JSONDecoder().raw_decode(output, output.index("{"))[0]
        self.samples.append(Sample(began, now(), exit_status, document))

    def _scrape(self, member: int) -> None:
        # Unlike Prometheus, it also reads the metrics behind an expired certificate.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        link = HTTPSConnection(self.stage.host(member).address, 7000, timeout=3, context=tls)
        began, text, found = now(), "", []
        with contextlib.closing(link), contextlib.suppress(OSError, HTTPException):
            link.request("GET", "/metrics")
            text = link.getresponse().read().decode()

        for series in re.findall(r"^quorate_condition\{.*", text, re.MULTILINE):
            labels = dict(re.findall(r'(\w+)="(.*?)"', series))
            source, about = f"the metrics of {member}", int(labels.get("peer", member))
            found.append(Sighting(source, labels["code"], about, labels["level"], began, series))
        self.series += found
        self.last_series[member] = found

    def _query_alerts(self, prometheus: Prometheus) -> None:
        self.last_alerts = prometheus.alerts()
        self.alerts += [(now(), labels) for labels in self.last_alerts]


class Prometheus:
    """A real Prometheus with the manual's job and the shipped alerts, once it has scraped all members."""

    def __init__(self, stage: Stage):
        page = (TESTS.parent / "docs/operate/monitoring.md").read_text()
        blocks = map(yaml.safe_load, re.findall(r"```yaml\n(.*?)```", page, re.DOTALL))
        (jobs,) = [block["scrape_configs"] for block in blocks if "scrape_configs" in block]
        jobs[0]["tls_config"]["ca_file"] = str(stage.admin_folder / "ca.crt")
        config = {
            "global": {"scrape_interval": "5s", "evaluation_interval": "2s"},
            "rule_files": [str(TESTS.parent / "charts/quorate/files/alerts.yaml")],
            "scrape_configs": jobs,
        }
        directory = stage.site.directory
        (directory / "prometheus.yml").write_text(yaml.safe_dump(config))
        command = [self.program(), "--web.listen-address=127.0.0.1:9090"]
        stage.site.spawn("prometheus", command, cwd=directory)

        def has_all_targets() -> bool:
            with contextlib.suppress(OSError, ValueError):
                return len(self._get("query?query=up==1")["result"]) == len(ALL)
            return False

        until("Prometheus scrapes all members", has_all_targets)

    @staticmethod
    def program() -> str:
        return install(Path(__file__).with_name("prometheus") / "build")

    def alerts(self) -> list[dict]:
        """Returns the labels of the pending and the firing alerts. No rule may fail."""
        rules = [rule for group in self._get("rules")["groups"] for rule in group["rules"]]
        assert rules, "Prometheus has no rules"
        assert not (errors := {one["name"]: one["lastError"] for one in rules if one["health"] == "err"}), (
            errors
        )
        return [alert["labels"] for rule in rules for alert in rule.get("alerts", [])]

    @staticmethod
    def _get(path: str) -> dict:
        with contextlib.closing(HTTPConnection("127.0.0.1", 9090, timeout=30)) as link:
            link.request("GET", f"/api/v1/{path}")
            return json.load(link.getresponse())["data"]
