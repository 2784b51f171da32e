//! `operate-source create|update|stop|show`, and the sample of a source file.

pub(super) mod batches;
pub(super) mod relay;

use anyhow::{Result, bail};
use dm_proto::pb::{OperateSourceRequest, OperateSourceResponse, SourceOp};

use super::CommandOutput;
use crate::{app::Globals, args::OperateSource, files, view::outcome};

pub(super) async fn run(globals: &Globals, args: OperateSource) -> Result<CommandOutput> {
    if args.print_sample_config {
        return Ok(CommandOutput::text(dm_config::source::SAMPLE.trim_end()));
    }
    let Some(operation) = args.operation else {
        bail!("operate-source needs an operation: create, update, stop or show");
    };

    let mut request =
        OperateSourceRequest { worker_name: args.worker, ..OperateSourceRequest::default() };

    match operation.as_str() {
        "create" => {
            if args.arguments.is_empty() {
                bail!("operate-source create should specify config-file(s)");
            }
            if !request.worker_name.is_empty() && args.arguments.len() > 1 {
                bail!("operate-source create with -w takes only one config-file");
            }

            request.set_op(SourceOp::StartSource);
            for file in &args.arguments {
                request.config.push(files::read_source(file)?);
            }
        }
        "update" => {
            if args.arguments.is_empty() {
                bail!("operate-source update should specify config-file(s)");
            }
            request.set_op(SourceOp::UpdateSource);
            for file in &args.arguments {
                request.config.push(files::read_source(file)?);
            }
        }
        "stop" => {
            if args.arguments.is_empty() {
                bail!("operate-source stop should specify config-file(s) or source-id(s)");
            }

            request.set_op(SourceOp::StopSource);
            request.source_id.clone_from(&globals.sources);

            for argument in &args.arguments {
                if std::path::Path::new(argument).is_file() {
                    request.config.push(files::read_config(argument)?);
                } else {
                    request.source_id.push(argument.clone());
                }
            }
        }
        "show" => {
            request.set_op(SourceOp::ShowSource);
            request.source_id.clone_from(&globals.sources);
            for file in &args.arguments {
                request.source_id.push(files::source_id(file)?);
            }
        }
        other => bail!("invalid operate '{other}' on worker"),
    }

    let response = batches::send(globals, request).await?;
    let json = CommandOutput::json(&response, "pb.OperateSourceResponse", response.result)?;

    Ok(json.or_view(globals, || view(&operation, &response)))
}

fn view(operation: &str, response: &OperateSourceResponse) -> String {
    let verb = match operation {
        "create" => "created",
        "update" => "updated",
        "stop" => "removed from the cluster",
        _ => return outcome::sources(response),
    };

    let done: Vec<String> =
        response.sources.iter().map(|it| format!("Source {} {verb}.", it.source)).collect();
    outcome::per_source(response.result, &response.msg, &response.sources, &done.join("\n"))
}
