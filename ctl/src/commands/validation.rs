//! `validation`: controls the validators of a task, and shows their results.

use anyhow::{Context, Result, ensure};
use dm_proto::{
    pb::{self, ValidationErrOp},
    validation::ShownVerdict,
};

use super::{CommandOutput, ask, ask_idempotent};
use crate::{
    app::Globals,
    args::validation::{
        DifferenceChoice, DifferenceFilter, RepairArgs, ReportArgs, ShowErrorArgs,
        StartValidationArgs, TableStageFilter, TaskChoice, UpdateValidationArgs,
        ValidationStatusArgs, ValidationSubcommand,
    },
    files,
    view::{self, outcome},
};

pub(super) async fn run(globals: &Globals, command: ValidationSubcommand) -> Result<CommandOutput> {
    let (op, args, done) = match command {
        ValidationSubcommand::Start(args) => return start(globals, args).await,
        ValidationSubcommand::Stop(args) => return stop(globals, args).await,
        ValidationSubcommand::Update(args) => return update(globals, args).await,
        ValidationSubcommand::Status(args) => return status(globals, args).await,
        ValidationSubcommand::ShowError(args) => return show_error(globals, args).await,
        ValidationSubcommand::Repair(args) => return repair(globals, args).await,
        ValidationSubcommand::Report(args) => return report(globals, args).await,
        ValidationSubcommand::IgnoreError(args) => {
            (ValidationErrOp::IgnoreErrOp, args, "Marked as ignored.")
        }
        ValidationSubcommand::ResolveError(args) => {
            (ValidationErrOp::ResolveErrOp, args, "Marked as resolved.")
        }
        ValidationSubcommand::ClearError(args) => (ValidationErrOp::ClearErrOp, args, "Cleared."),
    };

    operate(globals, op, args, done).await
}

async fn start(globals: &Globals, args: StartValidationArgs) -> Result<CommandOutput> {
    let request = pb::StartValidationRequest {
        task_name: chosen_task(args.which)?,
        sources: globals.sources.clone(),
        mode: args.mode.unwrap_or_default(),
        start_time: args.start_time.unwrap_or_default(),
        again: args.again,
    };

    let response =
        ask(globals, request, async |master, request| master.start_validation(request).await)
            .await?;
    let error = if response.result { "" } else { response.msg.as_str() };
    let json = CommandOutput::json(&response, "pb.StartValidationResponse", response.result)?;

    Ok(json.or_view(globals, || {
        outcome::per_source(response.result, error, &response.sources, "Validation started.")
    }))
}

async fn stop(globals: &Globals, args: TaskChoice) -> Result<CommandOutput> {
    let request = pb::StopValidationRequest {
        task_name: chosen_task(args)?,
        sources: globals.sources.clone(),
    };
    let response = ask_idempotent(globals, request, async |master, request| {
        master.stop_validation(request).await
    })
    .await?;

    let json = CommandOutput::json(&response, "pb.StopValidationResponse", response.result)?;
    Ok(json
        .or_view(globals, || outcome::plain(response.result, &response.msg, "Validation stopped.")))
}

/// An empty name stands for all tasks, so an unset shell variable must not produce it.
fn chosen_task(choice: TaskChoice) -> Result<String> {
    let name = choice.task.map(|task| files::task_name(&task)).transpose()?.unwrap_or_default();
    ensure!(
        choice.all_task || !name.is_empty(),
        "the task name is empty; for all tasks, use --all-task"
    );
    Ok(name)
}

async fn update(globals: &Globals, args: UpdateValidationArgs) -> Result<CommandOutput> {
    let request = pb::UpdateValidationRequest {
        task_name: files::task_name(&args.task)?,
        sources: globals.sources.clone(),
        binlog_pos: args.cutover_binlog_pos.unwrap_or_default(),
        binlog_gtid: args.cutover_binlog_gtid.unwrap_or_default(),
        budget: args.budget.unwrap_or_default(),
    };

    let response = ask_idempotent(globals, request, async |master, request| {
        master.update_validation(request).await
    })
    .await?;
    let json = CommandOutput::json(&response, "pb.UpdateValidationResponse", response.result)?;

    Ok(json
        .or_view(globals, || outcome::plain(response.result, &response.msg, "Validation updated.")))
}

async fn status(globals: &Globals, args: ValidationStatusArgs) -> Result<CommandOutput> {
    let stage = match args.table_stage {
        // In a request, the invalid value means that there is no filter.
        None => pb::Stage::InvalidStage,
        Some(TableStageFilter::Running) => pb::Stage::Running,
        Some(TableStageFilter::Stopped) => pb::Stage::Stopped,
    };

    let request = pb::GetValidationStatusRequest {
        task_name: files::task_name(&args.task)?,
        sources: globals.sources.clone(),
        filter_status: stage.into(),
    };

    let response = ask_idempotent(globals, request, async |master, request| {
        master.get_validation_status(request).await
    })
    .await?;
    let json = CommandOutput::json(&response, "pb.GetValidationStatusResponse", response.result)?;

    Ok(json.or_view(globals, || view::validation::status(&response)))
}

async fn show_error(globals: &Globals, args: ShowErrorArgs) -> Result<CommandOutput> {
    let state = match args.error {
        // In a request, the invalid value means that there is no filter.
        DifferenceFilter::All => pb::ValidateErrorState::InvalidErr,
        DifferenceFilter::Ignored => pb::ValidateErrorState::IgnoredErr,
        DifferenceFilter::Unprocessed => pb::ValidateErrorState::NewErr,
    };

    let request = pb::GetValidationErrorRequest {
        task_name: files::task_name(&args.task)?,
        sources: globals.sources.clone(),
        err_state: state.into(),
    };

    let response = ask_idempotent(globals, request, async |master, request| {
        master.get_validation_error(request).await
    })
    .await?;
    let json = CommandOutput::json(&response, "pb.GetValidationErrorResponse", response.result)?;

    Ok(json.or_view(globals, || view::validation::differences(&args.task, &response)))
}

async fn operate(
    globals: &Globals,
    op: ValidationErrOp,
    args: DifferenceChoice,
    done: &str,
) -> Result<CommandOutput> {
    let request = pb::OperateValidationErrorRequest {
        task_name: files::task_name(&args.task)?,
        sources: globals.sources.clone(),
        op: op.into(),
        is_all_error: args.all,
        err_id: args.id.unwrap_or_default(),
    };

    let response = ask_idempotent(globals, request, async |master, request| {
        master.operate_validation_error(request).await
    })
    .await?;
    let json =
        CommandOutput::json(&response, "pb.OperateValidationErrorResponse", response.result)?;

    Ok(json.or_view(globals, || outcome::plain(response.result, &response.msg, done)))
}

async fn repair(globals: &Globals, args: RepairArgs) -> Result<CommandOutput> {
    let request = pb::RepairValidationRequest {
        task_name: files::task_name(&args.task)?,
        sources: globals.sources.clone(),
        // A dry run without IDs previews all repairs.
        all: args.all || (args.dry_run && args.ids.is_empty()),
        ids: args.ids,
        delete_leftovers: args.delete_leftovers,
        lose: args.lose,
        dry_run: args.dry_run,
    };

    let response = ask(globals, request.clone(), async |master, request| {
        master.repair_validation(request).await
    })
    .await?;
    let json = CommandOutput::json(&response, "pb.RepairValidationResponse", response.result)?;

    Ok(json.or_view(globals, || view::validation::repairs(&request, &response)))
}

async fn report(globals: &Globals, args: ReportArgs) -> Result<CommandOutput> {
    ensure!(globals.sources.is_empty(), "a report covers all sources of its task; omit --source");
    let request = pb::ValidationReportRequest { task_name: files::task_name(&args.task)? };
    let response = ask_idempotent(globals, request, async |master, request| {
        master.validation_report(request).await
    })
    .await?;

    if let Some(path) = &args.html {
        ensure!(response.result, "{}", response.msg);
        std::fs::write(path, view::report::html(&response))
            .with_context(|| format!("write {}", path.display()))?;
    }

    let json = CommandOutput::json(
        &response,
        "pb.ValidationReportResponse",
        response.verdict() == Some(ShownVerdict::Valid),
    )?;

    Ok(json.or_view(globals, || view::report::text(&response)))
}
