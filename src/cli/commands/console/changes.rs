//! Deletes and undoes subtrees, in two calls: one shows a plan, the other applies it.
//!
//! Invariants:
//! * only the plan that was shown last can be applied, and only once;
//! * a plan with risks is applied only if the user has accepted them.
//!
//! See also: how a plan is made, and how it notices later changes (`subtree`).

use std::cell::{Cell, RefCell};

use quorate_base::text::counted;
use quorate_datadir::past::Moment;
use quorate_tools::discovery::Members;
use quorate_tools::names::escaped;
use serde::Deserialize;
use serde_json::{Value, json};

use super::api::{CallError, NodePath};
use super::ensemble::explain;
use super::session::Session;
use super::subtrees::unreadable_remark;
use super::undo_point::undone_top;
use crate::terminal::output::with_commas;
use quorate_tools::subtree::{Action, Change, Ensemble, Omissions, Plan, PlanSummary, Risks, is_within};

/// Number of changes that a preview lists.
const STEPS_MAX: usize = 200;

#[derive(Deserialize)]
pub struct UndoQuery {
    path: NodePath,
    /// A time or a zxid.
    to: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Confirmation {
    plan: u32,
    #[serde(default)]
    accepts_risks: bool,
}

/// The plan that waits for the user's confirmation.
#[derive(Default)]
pub struct PendingPlan {
    /// The number of the last preview.
    number: Cell<u32>,
    plan: RefCell<Option<Plan>>,
}

impl PendingPlan {
    pub async fn prepare_delete(&self, ensemble: &Ensemble, path: &str) -> Result<Value, CallError> {
        // The cursor begins on the root, so two keys would be enough to lose everything.
        if path == "/" || is_within(&ensemble.server_path(path), "/zookeeper") {
            return Err(CallError::Invalid(
                "the root and the nodes of /zookeeper cannot be deleted".to_owned(),
            ));
        }
        let mut plan = Plan::delete(ensemble, path, &mut |_| {}).await?;
        plan.check_deletes().await?;
        let bytes = format!("{} bytes of data", with_commas(plan.summary.deleted_bytes));
        self.preview(plan, &bytes)
    }

    pub async fn prepare_undo(
        &self,
        session: &Session,
        ensemble: &Ensemble,
        members: &Members,
        query: UndoQuery,
    ) -> Result<Value, CallError> {
        let moment: Moment = query.to.parse().map_err(CallError::Invalid)?;
        let top = undone_top(session, &query.path).await?;
        let past = members.subtree_at(moment, &ensemble.server_path(&top)).await.map_err(explain)?;
        let mut detail =
            format!("compared with zxid {}, for {}; {}", past.zxid, moment.describe(), past.reach);
        if top != *query.path {
            detail = format!("{} is gone, too, so all of it comes back. It is {detail}", escaped(&top));
        }
        let mut plan = Plan::undo(ensemble, members, &top, past, Omissions::default(), &mut |_| {}).await?;
        plan.check_deletes().await?;
        self.preview(plan, &detail)
    }

    /// Keeps a plan, and returns its description. One without changes gets no number.
    fn preview(&self, mut plan: Plan, detail: &str) -> Result<Value, CallError> {
        // The preview lists only the first changes. Its summary counts all of them.
        let steps = plan.changes()?.take(STEPS_MAX).map(|change| Ok(step_json(&change?)));
        let steps = steps.collect::<anyhow::Result<Vec<_>>>()?;

        let summary = &plan.summary;
        let ephemerals = [
            (summary.deleted_ephemerals, "ephemeral nodes, whose sessions still count on them"),
            (summary.omitted_ephemerals, "ephemeral nodes of that time, which stay as they are now"),
        ];
        let ephemerals = ephemerals
            .into_iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, text)| format!("{text}: {count}"));

        // The new number invalidates every earlier preview, such as one in another tab.
        self.number.set(self.number.get().wrapping_add(1));
        let reply = json!({
            "plan": (summary.total() > 0).then(|| self.number.get()),
            "summary": totals(summary, ["create", "update", "delete", "advance"]),
            "detail": detail,
            "warnings": Vec::from_iter(ephemerals.chain(unreadable_remark(&summary.unreadable))),
            "risks": summary.risks(),
            "omitted": summary.total() - steps.len(),
            "steps": steps,
        });
        self.plan.replace(Some(plan));
        Ok(reply)
    }

    pub async fn apply(&self, confirmation: Confirmation) -> Result<Value, CallError> {
        let plan = self.plan.borrow_mut().take_if(|_| confirmation.plan == self.number.get());
        let outdated = || CallError::Conflict("the preview is outdated, so nothing was written".to_owned());
        let mut plan = plan.ok_or_else(outdated)?;

        let risks = if confirmation.accepts_risks { Risks::Accept } else { Risks::Refuse };
        plan.apply(risks, &mut |_| {}).await?;
        Ok(json!({"summary": totals(&plan.summary, ["created", "updated", "deleted", "advanced"])}))
    }
}

fn step_json(change: &Change) -> Value {
    let action = match change.action {
        Action::Create(_) => "create",
        Action::Update => "update",
        Action::Delete => "delete",
    };
    json!({"action": action, "path": change.path, "detail": change.detail})
}

/// Formats the numbers of a plan with these verbs, as in `create 1 node, delete 2 nodes`.
fn totals(summary: &PlanSummary, verbs: [&str; 4]) -> String {
    let counts = [summary.creates, summary.updates, summary.deletes, summary.advances];
    let words = verbs.into_iter().zip(["node", "node", "node", "sequence counter"]);
    let part = |((verb, noun), count)| format!("{verb} {}", counted(count, noun));
    let parts: Vec<String> = words.zip(counts).filter(|(_, count)| *count > 0).map(part).collect();
    if parts.is_empty() { "no change".to_owned() } else { parts.join(", ") }
}
