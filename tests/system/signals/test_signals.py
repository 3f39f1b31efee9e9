"""Plays each situation, and compares what Quorate says with what happens."""

import contextlib
import re
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from time import monotonic as now

import pytest

from system.kit.clock import within
from system.signals.situations import SITUATIONS, Situation, parse
from system.signals.stage import ALL, Stage, Write
from system.signals.watch import Prometheus, Sighting, Watch

DIAGNOSIS_SECONDS = 60
# The longest windows over which a condition and an alert count events, and half a minute.
CONDITION_END_SECONDS, ALERT_END_SECONDS = 150, 330
# How long before and after a member's downtime a signal may call it down. A sample takes time, too.
DOWNTIME_SLACK_SECONDS = 5
# The codes, and the alerts, for a member that is down.
ABSENCE = ("MemberDown", "PeerUnreachable")

# kazoo's thread ends with an exception after a wrong password.
pytestmark = pytest.mark.filterwarnings("ignore:.*zk_loop:pytest.PytestUnhandledThreadExceptionWarning")


@pytest.mark.parametrize("situation", SITUATIONS, ids=lambda one: one.name)
def test_with_alerts(situation, new_site):
    Prometheus.program()
    with new_site() as site:
        stage = Stage(site, situation.settings, situation.memory_mib)
        # Long enough for every delayed condition, so that a false one shows.
        Judge(situation, stage, Prometheus(stage)).play(seconds=30)


@pytest.mark.ci
@pytest.mark.parametrize("situation", [one for one in SITUATIONS if one.is_in_ci], ids=lambda one: one.name)
def test_briefly(situation, site):
    Judge(situation, Stage(site, situation.settings, situation.memory_mib), None).play(seconds=8)


def matching(sightings: Iterable[Sighting], conditions: set) -> list[Sighting]:
    return [one for one in sightings if {(one.code, one.member), (one.code, None)} & conditions]


class Judge:
    """Collects all complaints about a situation, since the first one often hides the worst."""

    def __init__(self, situation: Situation, stage: Stage, prometheus: Prometheus | None):
        self.situation, self.stage, self.has_alerts = situation, stage, prometheus is not None
        self.cause = parse(situation.cause)
        self.logged = self.cause if situation.logged is None else parse(situation.logged)
        self.is_fault = bool(self.cause) and not situation.is_note
        self.allowed = parse(situation.effects) | (self.cause | self.logged if self.is_fault else set())
        self.complaints: dict[str, str] = {}
        self.watch = Watch(stage, prometheus)

    def play(self, seconds: float) -> None:
        """Lets the situation last for at least `seconds`."""
        action, *arguments = self.situation.action
        try:
            self.check_end("at first")
            self.watch.began = now()
            with contextlib.contextmanager(action)(self.stage, *arguments):
                began = now()
                self.check_diagnosis(began + DIAGNOSIS_SECONDS)
                self.check_clients(self.situation.write, self.situation.closed)
                time.sleep(max(0, began + seconds - now()))
                self.check_text()
            self.check_end("afterwards")
            self.check_clients(Write.SUCCEEDS, closed="")
            self.watch.close()
            self.check_conditions()
            self.check_samples()
            self.check_logs()
            self.check_alerts()
        finally:
            # An action that fails, as for a lack of advice, must not hide them.
            print(*(f"{what}: {detail}" for what, detail in self.complaints.items()), sep="\n")
        if self.complaints:
            pytest.fail("; ".join(self.complaints), pytrace=False)

    def expect(self, is_met, complaint: str, detail: object = "") -> None:
        if not is_met:
            self.complaints.setdefault(complaint, str(detail))

    def missing(self, conditions: set, sightings: Iterable[Sighting]) -> list:
        """Returns the conditions that are not among `sightings` with the level of the situation."""
        sightings = [one for one in sightings if (one.level != "Note") == self.is_fault]
        return [condition for condition in sorted(conditions) if not matching(sightings, {condition})]

    def check_diagnosis(self, deadline: float) -> None:
        watch = self.watch

        def wait(what: str, conditions: set, sightings) -> None:
            within(deadline - now(), lambda: not self.missing(conditions, sightings()))
            self.expect(not (lacks := self.missing(conditions, sightings())), f"{what} lacks {lacks}")

        def has_alert() -> bool:
            name = "Quorate" + self.situation.alerts.split()[0]
            return any(labels["alertname"] == name for _, labels in watch.alerts)

        wait("status", self.cause, lambda: watch.samples[-1].sightings())
        wait("quorate_condition", self.logged, lambda: watch.series)
        if self.has_alerts and self.situation.alerts:
            self.expect(within(deadline - now(), has_alert), "the alert is not pending", watch.last_alerts)
        print("alerts:", watch.last_alerts)

    def check_clients(self, expected: Write, closed: str) -> None:
        stage = self.stage

        def check(member: int | None) -> None:
            wanted = Write.GETS_NO_REPLY if str(member) in closed else expected
            is_silent = wanted is Write.GETS_NO_REPLY
            seconds = 3 if is_silent else 20

            def write() -> Write:
                if member is None:
                    return stage.write(stage.application, seconds=seconds)
                return stage.write_as_new_client(member, seconds=seconds)

            # A client repeats a write that meets an election.
            is_met = within(0 if is_silent else 30, lambda: write() is wanted)
            who = f"a new client of {member}" if member else "the application"
            self.expect(is_met, f"it is not so that a write of {who} {wanted.name}")

        with ThreadPoolExecutor() as pool:
            list(pool.map(check, [None, *ALL]))

    def check_text(self) -> None:
        """Checks what a reader of `status` gets once the situation has settled."""
        situation, stage = self.situation, self.stage

        def judge_once() -> dict[str, bool]:
            nonlocal text
            sample, (exit_status, text) = self.watch.samples[-1], stage.status()
            advice = [one for one in sample.conditions if one["remedy"]]
            if self.is_fault:
                advice = [one for one in advice if one["level"] != "Note"][:1]
            advice = [one for one in advice if matching(sample.sightings([one]), self.cause)]
            stage.remedy = advice[0]["remedy"] if advice else ""
            last_line = text.splitlines()[-1]
            step = last_line if self.is_fault else stage.remedy
            return {
                "status has the wrong exit status": exit_status == situation.exit_status,
                "status --strict has the wrong exit status": stage.status("--strict")[0] == self.is_fault,
                "the text lacks a code": all(code in text for code, _ in self.cause),
                f"the text lacks '{situation.says}'": situation.says in text,
                "the text denies the quorum": "no quorum" not in text
                or situation.write is Write.GETS_NO_REPLY,
                "the text has a hole": ("not isolated" in text) == situation.has_hole,
                "only a fault has a next step": last_line.startswith("next step: ") == self.is_fault,
                "the first remedy is not that of the cause": bool(advice) or not self.cause,
                f"the next step lacks '{situation.step}'": bool(re.search(situation.step, step)),
            }

        # While a member is stopped or frozen, that may be the first thing to say.
        text, deadline = "", now() + (30 if situation.restarts and self.is_fault else 0)
        while not all((results := judge_once()).values()) and now() < deadline:
            time.sleep(1)
        print(text)
        for complaint, is_met in results.items():
            self.expect(is_met, complaint)

    def check_end(self, when: str) -> None:
        """Waits until no signal shows a warning. Afterwards, the situation's note must be gone, too."""
        watch, began = self.watch, now()
        notes = self.cause if when == "afterwards" else set()

        def remaining() -> list[Sighting]:
            return [one for one in watch.present() if one.level != "Note" or matching([one], notes)]

        def is_clear() -> bool:
            return watch.samples[-1].began > began and not watch.samples[-1].exit_status and not remaining()

        self.expect(within(CONDITION_END_SECONDS, is_clear), f"conditions remain {when}", remaining())
        exit_status, text = self.stage.status("--strict")
        self.expect(exit_status == 0, f"status --strict fails {when}", text)
        limit = ALERT_END_SECONDS if when == "afterwards" else 10
        is_quiet = within(began + limit - now(), lambda: not watch.last_alerts)
        self.expect(is_quiet, f"alerts remain {when}", watch.last_alerts)

    def is_true(self, one: Sighting) -> bool:
        if one.level == "Note" or matching([one], self.allowed):
            return True
        if one.code not in ABSENCE or str(one.member) not in self.situation.restarts:
            return False
        downtimes, slack = self.stage.services[one.member].downtimes, DOWNTIME_SLACK_SECONDS
        return any(since - slack < one.time < to + slack for since, to in downtimes)

    def check_conditions(self) -> None:
        for one in self.watch.history():
            detail = f"after {one.time - self.watch.began:.0f} s, {one.source}: {one.text}"
            self.expect(self.is_true(one), f"false {one.code} about {one.member}", detail)

    def check_samples(self) -> None:
        for sample in self.watch.samples:
            document = sample.document
            detail = (
                f"after {sample.began - self.watch.began:.0f} s: {document['problems']} {sample.conditions}"
            )
            holes = (document.get("isolation") or {}).get("holes")
            self.expect(self.situation.has_hole or not holes, "status reports a hole", holes)
            self.expect(document["healthy"] == (sample.exit_status == 0), "healthy is not the exit status")
            has_advice = document["problems"] or document["nextStep"]
            self.expect(not (document["healthy"] and has_advice), "a healthy status has problems", detail)

            if self.stage.was_served(sample.began, sample.ended):
                denies = "no quorum" in str(document["problems"])
                self.expect(not denies, "status denies the quorum while clients are served", detail)
                is_right = sample.exit_status in (0, self.situation.exit_status)
                self.expect(is_right, "status fails while clients are served", detail)

    def check_logs(self) -> None:
        """`check_end` has looked for the lines at the end. Those of a stalled reader are only here by now."""
        self.expect(not (lacks := self.missing(self.logged, self.watch.logged())), f"the logs lack {lacks}")
        if self.is_fault:
            return
        for member in ALL:
            for line in self.watch.log(member):
                if line.time >= self.watch.began and not line.sighting:
                    kind = re.sub(r"\d+", "", line.text)[:70]
                    self.expect(line.level == "Note", f"a healthy member logs '{kind}'", line.text)

    def check_alerts(self) -> None:
        """Their codes are those of the metric, which `check_conditions` has judged."""
        allowed = [*self.situation.alerts.split(), *(ABSENCE if self.situation.restarts else ())]
        for at, labels in self.watch.alerts:
            name, detail = labels["alertname"], f"after {at - self.watch.began:.0f} s: {labels}"
            is_true = name.removeprefix("Quorate") in allowed or at < self.watch.began
            self.expect(is_true, f"false alert {name}", detail)
