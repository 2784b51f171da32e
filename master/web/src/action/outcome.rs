//! The responses to all actions in one form.

use dm_proto::pb;

use super::Action;
use crate::format;

/// What an action has done, or would do. A command can succeed on some sources and fail on others.
#[derive(Debug, Clone, Default)]
pub struct Outcome {
    /// In DM's text form; empty after success.
    pub errors: Vec<String>,
    pub details: Vec<String>,
    /// What stops because of the action.
    pub warning: Option<String>,
    /// The actions that the user may want next.
    pub sequels: Vec<Action>,
    /// The plan of `prepare` without its script, from which the confirmation takes its further
    /// fields.
    pub plan: Option<Box<pb::PrepareResponse>>,
    /// The dry run of a rollback by comparison, without its scripts.
    pub comparison: Option<Box<pb::CheckCutoverResponse>>,
    /// The rows that a repair or a table copy destroys in a former primary.
    pub loss: Option<Box<pb::RowLoss>>,
}

impl Outcome {
    /// From the fields `result` and `msg` of a response.
    pub fn new(is_success: bool, msg: String) -> Self {
        match (is_success, msg.is_empty()) {
            (true, true) => Self::default(),
            (true, false) => Self { details: vec![msg], ..Self::default() },
            (false, _) => Self { errors: vec![msg], ..Self::default() },
        }
    }

    /// From the answer to `prepare`. It is an error if changes or findings remain after the plan
    /// `was_applied`.
    pub fn of_preparation(response: pb::PrepareResponse, was_applied: bool) -> Self {
        if !response.result {
            return Self::new(false, response.msg);
        }

        let plan = pb::PrepareResponse { scripts: Vec::new(), ..response };
        let settings =
            plan.setting_changes.iter().map(|sql| format!("Only with --change-settings: {sql}"));
        let findings = plan
            .findings
            .iter()
            .map(|finding| format!("{}: {}. {}", finding.severity, finding.msg, finding.fix));

        let changes = plan.account_changes.iter().chain(&plan.object_changes).cloned();
        let details =
            changes.chain(settings).chain(findings).chain(plan.notes.iter().cloned()).collect();
        let remainder = (was_applied && !plan.complete)
            .then(|| format!("The following remains on {}.", plan.server));

        Self {
            errors: remainder.into_iter().collect::<Vec<_>>(),
            details,
            plan: Some(Box::new(plan)),
            ..Self::default()
        }
    }

    /// Adds the dry run of a rollback by comparison to its description.
    #[must_use]
    pub fn with_comparison(self, checked: pb::CheckCutoverResponse) -> Self {
        if !checked.result {
            return Self::new(false, checked.msg);
        }

        let checked = pb::CheckCutoverResponse { scripts: Vec::new(), ..checked };
        Self { comparison: Some(Box::new(checked)), ..self }
    }

    fn with_sources(mut self, sources: Vec<pb::CommonWorkerResponse>) -> Self {
        for it in sources.into_iter().filter(|it| !it.result || !it.msg.is_empty()) {
            let list = if it.result { &mut self.details } else { &mut self.errors };
            // A failed response without a `msg` has left an empty error, which this line replaces.
            list.retain(|text| !text.is_empty());
            list.push(format!("Source {}: {}", it.source, it.msg));
        }
        self
    }

    /// Inserts `details` before the existing ones.
    fn with_details(mut self, details: impl IntoIterator<Item = String>) -> Self {
        self.details.splice(..0, details);
        self
    }
}

macro_rules! outcomes {
    ($($response:ident $(.$method:ident($field:ident))?;)*) => {$(
        impl From<pb::$response> for Outcome {
            fn from(response: pb::$response) -> Self {
                Self::new(response.result, response.msg)$(.$method(response.$field))?
            }
        }
    )*};
}

outcomes! {
    OperateTaskResponse.with_sources(sources);
    HandleErrorResponse.with_sources(sources);
    OperateSchemaResponse.with_sources(sources);
    StartValidationResponse.with_sources(sources);
    UnlockDdlLockResponse.with_details(changes);
    OperateValidationErrorResponse;
    CutoverResponse;
    StatementCheckResponse;
    MirrorResponse;
    OperateSourceResponse.with_sources(sources);
    TransferSourceResponse;
    OfflineMemberResponse;
}

impl From<pb::DrainWorkerResponse> for Outcome {
    fn from(response: pb::DrainWorkerResponse) -> Self {
        let mut outcome = Self::new(response.result, response.msg);
        outcome.warning = outcome.details.pop();
        outcome
    }
}

impl From<pb::TransferLeaderResponse> for Outcome {
    fn from(response: pb::TransferLeaderResponse) -> Self {
        let report = response.report();
        Self::new(response.result, response.msg).with_details(report)
    }
}

impl From<pb::OperateTableResponse> for Outcome {
    fn from(response: pb::OperateTableResponse) -> Self {
        let outcome = Self::new(response.result, response.msg).with_sources(response.sources);
        Self { loss: response.loss.map(Box::new), ..outcome }
    }
}

impl From<pb::RepairValidationResponse> for Outcome {
    fn from(response: pb::RepairValidationResponse) -> Self {
        let copies = response
            .table_copies
            .iter()
            .map(|it| format!("{} needs a new copy: {}", it.table, it.reason));
        let repairs = response.repairs.iter().map(|repair| {
            let columns = if repair.columns.is_empty() {
                String::new()
            } else {
                format!(" ({})", repair.columns.join(", "))
            };
            format!(
                "{} {}{columns}, row {}",
                repair.action,
                format::table(&repair.table),
                repair.key
            )
        });

        let leftovers = response
            .leftovers
            .iter()
            .map(|table| format!("Rows left by a DROP or TRUNCATE stay in {}", table.describe()));
        let advice = [response.leftover_warning, response.leftover_command];
        let advice = advice.into_iter().filter(|text| !text.is_empty());

        let outcome = Self::new(response.result, response.msg)
            .with_details(copies.chain(leftovers).chain(advice).chain(repairs));
        Self { loss: response.loss.map(Box::new), ..outcome }
    }
}

impl From<pb::ThrottleResponse> for Outcome {
    fn from(response: pb::ThrottleResponse) -> Self {
        let groups = response.groups.into_iter().map(|mut group| {
            // 0 means that the limit is off.
            group.settings.retain(|setting| !setting.ends_with("=0"));
            let limits = if group.settings.is_empty() {
                "none".to_owned()
            } else {
                group.settings.join(", ")
            };
            format!("Limits on {}: {limits}", group.sources.join(", "))
        });
        Self::new(response.result, response.msg).with_details(groups)
    }
}

impl From<pb::ShowRefusedRowsResponse> for Outcome {
    fn from(response: pb::ShowRefusedRowsResponse) -> Self {
        let list = |values: &[pb::RefusedValue]| {
            values
                .iter()
                .map(|column| format!("{} = {}", column.column.trim_matches('`'), column.value))
                .collect::<Vec<_>>()
                .join(", ")
        };

        let rows = response.rows.iter().map(|row| {
            let key = list(&row.key);
            let values = list(&row.values);

            format!(
                "{} in {}: {}\nKey: {key}\nValues: {values}",
                row.operation,
                format::table(&row.target_table),
                row.error
            )
        });

        let none = response
            .rows
            .is_empty()
            .then(|| "No worker has a refused row of this task.".to_owned());

        Self::new(response.result, response.msg).with_details(rows.chain(none))
    }
}
