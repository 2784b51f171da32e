//! The request of `dmctl prepare`, which creates the application's accounts, views and routines in
//! the target before a cutover, and can change its settings. After a cutover it prepares the former
//! source for a rollback, and that server is the target here. With several former sources, each is
//! a part.
//!
//! The request's passwords are in no proposal and no audit record, so they reach no disk.

use std::{collections::BTreeSet, sync::Arc};

use dm_config::db::Password;
use dm_cutover::{
    Inventory, Migration,
    checklist::{Adoption, Consent, Preparation, Preview, Recorded},
    write_block,
};
use dm_cutover_machine::{EventRefusal, Options, plan::Restriction, rollback::Method};
use dm_cutover_rules::rollback_plan::reverse_name;
use dm_model::TaskName;
use dm_proto::pb;
use dm_state::{Rejection, State, record::SubtaskFiles, verdicts};
use tokio::sync::watch;

use super::{existing_task, failed};
use crate::{
    api::ApiError,
    context::Context,
    cutover::{
        acceptances,
        evaluation::{self, LocalStatus, comparison},
        outdated, primaries, run, status,
    },
    leader_state::LeaderState,
};

/// The migration whose target is prepared.
struct Subject {
    task: TaskName,
    subtasks: Vec<SubtaskFiles>,
    /// After a cutover: the rollback that will follow.
    rollback: Option<Method>,
}

/// Shows the plan, or applies it and answers with what remains.
pub(crate) async fn prepare(
    context: &Context,
    leading: &Arc<LeaderState>,
    request: pb::PrepareRequest,
) -> Result<pb::PrepareResponse, ApiError> {
    let state = leading.read().await?;
    outdated::check(context, leading, &request.task).await?;

    let Subject { task, subtasks, rollback } =
        Box::pin(subject(context, &state, &request.task)).await?;
    let options = Options { accounts: request.accounts, rollback, ..Options::default() };
    let mut migration =
        run::migration(context, &task, &subtasks, options, watch::Sender::default())?;
    migration.options.accepted =
        acceptances::update(leading, &state, &migration, &BTreeSet::new()).await?;

    let adoption = if request.adopt { Adoption::Adopt } else { Adoption::Refuse };
    let parts = Box::pin(comparison::parts(context, &state, &migration)).await.map_err(failed)?;
    let (part_idx, mut preview) = Box::pin(next_part(&state, &parts, adoption)).await?;
    let part = &parts[part_idx];

    let own_locks = run::locked_accounts(&state, &part.target.address());
    let preparation = Preparation {
        migration: part,
        own_locks: &own_locks,
        adoption,
        recorded: &Recorded::default(),
    };

    // Reading the application's statements takes time, and matters only if a setting differs.
    let mut recorded = None;
    if !preview.settings.is_empty() {
        let status = LocalStatus { context, leading, task: &task };
        let inventory = Box::pin(Inventory::read(part)).await.map_err(failed)?;
        let last = leading.statements.last(&task);

        let throttles = evaluation::throttles(&state, &task);
        let proxied = leading.proxies.workloads(&state, &task).await;
        let check = dm_statement_check::checklist_item(
            part,
            &inventory,
            &status,
            throttles,
            proxied,
            last.as_deref(),
        );
        recorded = Some(Box::pin(check).await.1);
    }

    // A recording can miss a monthly job, so a setting is offered even if nothing has used it yet.
    let evidence = recorded.as_ref().map(dm_statement_check::recorded).unwrap_or_default();
    let evidence = Recorded { is_complete: false, ..evidence };
    let preparation = Preparation { recorded: &evidence, ..preparation };
    if request.dry_run {
        if recorded.is_some() {
            preview = Box::pin(preparation.preview()).await.map_err(failed)?;
        }
        return Ok(response(&migration, part, preview));
    }

    let administrator = Some(request.administrator).filter(|user| !user.is_empty());
    let consent = Consent {
        plan: request.plan,
        changes_settings: request.change_settings,
        administrator: administrator.map(|user| (user, Password(request.administrator_password))),
        passwords: request
            .passwords
            .into_iter()
            .map(|given| (given.account, Password(given.password)))
            .collect(),
    };

    // The record precedes the changes, because one that fails outdates the checklist too.
    leading.propose(verdicts::Preparation::Partial.to_command(&task)).await?;
    let remaining = Box::pin(apply(&state, preparation, &consent)).await.map_err(failed)?;
    // A *proof* records that an account has the same password on both sides. It is stored like an
    // accepted finding, so that the checklist knows it.
    if !remaining.proofs.is_empty() {
        migration.options.accepted.clone_from(&remaining.proofs);
        let state = leading.read().await?;
        acceptances::update(leading, &state, &migration, &BTreeSet::new()).await?;
    }

    // The result must not say that all is done while another former source is not.
    if migration.has_several_targets() && remaining.is_complete() {
        let (part_idx, next) = Box::pin(next_part(&state, &parts, adoption)).await?;
        if !next.is_complete() {
            return Ok(response(&migration, &parts[part_idx], next));
        }
    }

    if remaining.is_complete() {
        leading.propose(verdicts::Preparation::Complete.to_command(&task)).await?;
    }

    Ok(response(&migration, part, remaining))
}

/// Before a rollback, the server may have the cutover's `super_read_only`, which refuses even an
/// administrator. That is off during the changes, while `read_only` and the account locks stay.
/// See `super_read_only` in the MySQL manual, "Server System Variables".
async fn apply(
    state: &State,
    preparation: Preparation<'_>,
    consent: &Consent,
) -> dm_cutover::Result<Preview> {
    let migration = preparation.migration;
    let mut session = migration.connect_target().await?;
    let imposed = run::restrictions_on(state, &migration.target.address());

    // It is already off if a reverse task writes to this server.
    let is_blocked =
        imposed.contains(&Restriction::SuperReadOnly) && session.is_on("super_read_only").await?;
    if !is_blocked {
        return Box::pin(preparation.apply(consent)).await;
    }

    Box::pin(write_block::lift(&mut session, &[Restriction::SuperReadOnly])).await?;
    let remaining = Box::pin(preparation.apply(consent)).await;
    Box::pin(write_block::reimpose(&mut session, &[Restriction::SuperReadOnly])).await?;

    remaining
}

/// The index and the plan of the target that this request is for. A plan is for one server, so of
/// several the first one that has changes is taken, or else the first that is not complete.
async fn next_part(
    state: &State,
    parts: &[Migration],
    adoption: Adoption,
) -> Result<(usize, Preview), ApiError> {
    let mut previews = Vec::new();
    for migration in parts {
        let own_locks = &run::locked_accounts(state, &migration.target.address());
        let recorded = &Recorded::default();
        let preparation = Preparation { migration, own_locks, adoption, recorded };
        previews.push(migration.located(Box::pin(preparation.preview())).await.map_err(failed)?);
    }

    let rank = |(_, preview): &(usize, Preview)| {
        let has_no_changes = preview.accounts.is_empty() && preview.objects.is_empty();
        (has_no_changes, preview.passwords.is_empty(), preview.is_complete())
    };
    let first = previews.into_iter().enumerate().min_by_key(rank);

    Ok(first.expect("invariant: a migration has a target"))
}

/// After a cutover the plan runs the other way, with the same files as the rollback.
async fn subject(context: &Context, state: &State, name: &str) -> Result<Subject, ApiError> {
    let opposite = reverse_name(name);
    let tasks: Vec<_> = [name, opposite.as_str()]
        .into_iter()
        .filter_map(|name| TaskName::parse(name).ok())
        .collect();

    // The accounts of both sides are in flux while a write block is imposed or lifted.
    if let Some(task) = tasks
        .iter()
        .find(|task| state.cutover(task).is_some_and(|record| !record.cutover.is_settled()))
    {
        return Err(Rejection::CutoverRefuses {
            task: task.clone(),
            refusal: EventRefusal::Unsettled,
        }
        .into());
    }

    let in_force = TaskName::parse(name).ok().and_then(|task| state.cutover_in_force(&task));
    let (task, rollback) = match (in_force, existing_task(state, &opposite).ok()) {
        (None, _) => (existing_task(state, name)?, None),
        (Some(_), Some(reverse_task)) => (reverse_task, Some(Method::Reverse)),
        (Some(record), None) => {
            let files =
                Box::pin(comparison::swapped_files(context, record)).await.map_err(failed)?;
            return Ok(Subject {
                task: record.opposite.clone(),
                subtasks: vec![files],
                rollback: Some(Method::Compare),
            });
        }
    };

    let subtasks = primaries::pin(context, run::files_of(context, state, &task)?).await?;
    Ok(Subject { task, subtasks, rollback })
}

/// `preview` is that of `part`, one of the targets of `migration`.
fn response(migration: &Migration, part: &Migration, mut preview: Preview) -> pb::PrepareResponse {
    preview.findings = part.locate(preview.findings);
    if migration.has_several_targets() && !preview.is_complete() {
        let note = "This is for one of several former sources. Repeat the command for the others.";
        preview.notes.push(note.to_owned());
    }

    let has_script = !preview.accounts.is_empty();
    pb::PrepareResponse {
        result: true,
        msg: String::new(),
        complete: preview.is_complete(),
        plan: preview.digest(),
        server: preview.server.to_string(),
        needs_administrator: preview.lacks_privileges,
        findings: preview.findings.iter().map(|finding| status::finding(finding, None)).collect(),
        scripts: has_script
            .then(|| pb::CutoverScript { name: part.file_name("accounts"), text: preview.script })
            .into_iter()
            .collect::<Vec<_>>(),
        account_changes: preview.accounts,
        object_changes: preview.objects,
        setting_changes: preview.settings,
        needed_passwords: preview.passwords,
        notes: preview.notes,
    }
}
