//! Shows that a member works after its change as it did before, and otherwise undoes the change.
//!
//! Invariants:
//! * only what worked before is required, so that a correction is not undone for the fault that it corrects;
//! * after an undone change the run ends.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail, ensure};
use quorate_api::condition::{Condition, ConditionCode, ConditionLevel};
use quorate_base::ServerId;
use quorate_tools::status::overview::{EnsembleOverview, Row};

use super::plan::undo_obstacle;
use super::probe::probe;
use super::run::{POLL_INTERVAL, Run, START_WAIT};
use crate::commands::setup::agent::protocol::{Baseline, MachineReport, OwnWord, Request};

/// How long a server may take to notice a reload or new certificates. It looks at its files once a second.
const RELOAD_WAIT: Duration = Duration::from_secs(2);
/// The least time that a member gets to join its leader.
const JOIN_WAIT_MIN: Duration = Duration::from_secs(20);
/// Number of probes of a member that serves, before the failure counts.
const PROBES_MAX: usize = 3;
/// The warnings that a rollout itself causes, or that the time of day does.
const INCIDENTAL: [ConditionCode; 6] = [
    ConditionCode::SettingsDiffer,
    ConditionCode::SourceSettingsDiffer,
    ConditionCode::LeaderChanges,
    ConditionCode::DiskSlow,
    ConditionCode::LogLinesDropped,
    ConditionCode::NonMemberFollows,
];

/// The leader and the epoch of a member, as far as it reports them, and since when it has had them.
struct Term {
    id: Option<(Option<i64>, u32)>,
    since: Instant,
    failed_probes: usize,
    is_probed: bool,
}

impl Run<'_> {
    /// Returns what works through member `id` now.
    pub(super) fn baseline(&mut self, id: u8) -> Baseline {
        let row = row_of(&self.overview, id);
        let (served, warnings) = (row.is_some_and(Row::serves), warnings(row).into_keys().collect());

        // The member may not have noticed a new password yet.
        let mut wrote = self.probe(id).is_ok();
        for _ in 1..PROBES_MAX {
            if served && !wrote {
                sleep(RELOAD_WAIT / 2);
                wrote = self.probe(id).is_ok();
            }
        }
        Baseline { served: served || wrote, wrote, warnings }
    }

    pub(super) fn probe(&self, id: u8) -> anyhow::Result<()> {
        let known = row_of(&self.overview, id).map(|row| row.answer.address.clone());
        probe(&self.source, &known.unwrap_or_else(|| self.source.address(self.goal.host(id))))
    }

    /// Keeps the change that member `id` has on trial, or undoes it and fails.
    pub(super) fn prove(&mut self, id: u8) -> anyhow::Result<()> {
        let trial = self.facts.report(id).and_then(|report| report.trial.clone()).unwrap_or_default();
        let settle = if trial.has_restarted { self.args.settle } else { self.args.settle.min(RELOAD_WAIT) };
        match self.await_baseline(id, &trial.baseline, settle)? {
            Ok(()) => {
                self.facts.progress.has_unproven_change |= !trial.baseline.wrote;
                self.fleet.call(id, &Request::Keep)
            }
            Err(flaw) => Err(self.undo(id, &flaw)),
        }
    }

    /// Undoes the change of member `id`, which has this `flaw`. Returns the error that ends the run.
    pub(super) fn undo(&mut self, id: u8, flaw: &anyhow::Error) -> anyhow::Error {
        let host = self.goal.host(id).to_owned();
        match self.try_undo(id, &host) {
            Ok(None) => anyhow!("{flaw:#}"),
            Ok(Some(())) => anyhow!(
                "{flaw:#}. The change is undone, and {host} works as before. Correct the cause before you deploy again"
            ),
            Err(error) => anyhow!("{flaw:#}. Undoing the change has not helped: {error:#}"),
        }
    }

    /// Returns `None` if there is no change to undo.
    fn try_undo(&mut self, id: u8, host: &str) -> anyhow::Result<Option<()>> {
        self.observe()?;
        let Some(trial) = self.facts.report(id).and_then(|report| report.trial.clone()) else {
            return Ok(None);
        };
        self.say(&format!("{host}: undo the change"));
        self.wait_for(|run| undo_obstacle(&run.goal, &run.facts, id))?;
        self.fleet.call::<()>(id, &Request::Undo)?;
        self.await_baseline(id, &trial.baseline, self.args.settle.min(RELOAD_WAIT))?.map(Some)
    }

    /// Waits until member `id` has worked as in its `baseline` for the time `settle`. The inner error says why it does not.
    /// The outer one is no verdict on the member.
    fn await_baseline(
        &mut self,
        id: u8,
        baseline: &Baseline,
        settle: Duration,
    ) -> anyhow::Result<anyhow::Result<()>> {
        let (mut deadline, mut term) = (Instant::now() + START_WAIT + settle, None);
        loop {
            self.observe()?;
            let report = self.facts.machines[&id].clone().map_err(anyhow::Error::msg)?;
            let has_replied = report.own_word != OwnWord::Silent
                || row_of(&self.overview, id).is_some_and(|it| it.answer.has_replied());

            // Loading the data may take minutes. Joining the leader after that takes at most `initLimit`.
            if has_replied {
                deadline = deadline.min(Instant::now() + settle + JOIN_WAIT_MIN.max(2 * report.init_limit()));
            }
            let flaw = match self.judge(id, &report, baseline, settle, &mut term) {
                Err(failure) => return Ok(Err(failure)),
                Ok(None) if has_replied => return Ok(Ok(())),
                Ok(flaw) => flaw.unwrap_or_else(|| "the server does not reply".to_owned()),
            };
            if Instant::now() > deadline {
                return Ok(Err(anyhow!(flaw)));
            }
            sleep(POLL_INTERVAL);
        }
    }

    /// Returns what member `id` still lacks. Fails if waiting will not help.
    fn judge(
        &self,
        id: u8,
        report: &MachineReport,
        baseline: &Baseline,
        settle: Duration,
        term: &mut Option<Term>,
    ) -> anyhow::Result<Option<String>> {
        ensure!(report.service.is_active(), "the server has exited; see `journalctl --unit quorate`");
        let row = row_of(&self.overview, id);
        let mut new_warnings = warnings(row);
        new_warnings.retain(|code, _| !baseline.warnings.contains(code) && !self.args.accept.contains(code));
        if !baseline.served {
            return Ok(None);
        }
        let Some(row) = row.filter(|row| row.serves()) else {
            *term = None;
            let fault = row.and_then(|row| row.answer.fault.as_ref()).map(ToString::to_string);
            let reason = new_warnings.into_values().next().map(|it| it.cause.clone()).or(fault);
            return Ok(Some(format!("the member does not serve: {}", reason.unwrap_or_default())));
        };

        let current = row.answer.info.report.as_ref().map(|report| (report.leader_id, report.epoch));
        term.take_if(|term| term.id != current);
        let term = term.get_or_insert(Term {
            id: current,
            since: Instant::now(),
            failed_probes: 0,
            is_probed: false,
        });
        let has_settled = term.since.elapsed() >= settle;

        // The first probe ends a bad change early, and the last one counts.
        if baseline.wrote && (has_settled || !term.is_probed) {
            term.is_probed = match self.probe(id) {
                Ok(()) => true,
                Err(error) if term.failed_probes + 1 == PROBES_MAX => return Err(error),
                Err(error) => {
                    (term.failed_probes, term.is_probed) = (term.failed_probes + 1, false);
                    return Ok(Some(format!("{error:#}")));
                }
            };
        }
        if let Some((code, condition)) = new_warnings.first_key_value() {
            let flaw =
                format!("new warning {code}: {}; if you expect it, pass --accept {code}", condition.cause);
            if term.since.elapsed() >= settle + JOIN_WAIT_MIN / 2 {
                bail!(flaw);
            }
            return Ok(Some(flaw));
        }
        Ok((!has_settled).then(|| "the member does not keep its leader".to_owned()))
    }
}

fn row_of(overview: &EnsembleOverview, id: u8) -> Option<&Row> {
    overview.rows.iter().find(|row| row.id == Some(ServerId(id.into())))
}

/// Returns the warnings that a member reports about itself, by their codes.
fn warnings(row: Option<&Row>) -> BTreeMap<String, &Condition> {
    let conditions = row.and_then(|row| row.answer.info.report.as_ref()?.conditions.as_ref());
    let counts = |it: &&Condition| {
        it.level != ConditionLevel::Note && it.peer.is_none() && !INCIDENTAL.contains(&it.code)
    };
    conditions.into_iter().flatten().filter(counts).map(|it| (it.code.to_string(), it)).collect()
}
