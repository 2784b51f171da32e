//! `access` and `audit`.

use anyhow::Result;
use dm_proto::pb::{AccessOp, ChangeAccessRequest, ListAccessRequest, ListAuditRequest};

use super::{CommandOutput, ask, ask_idempotent};
use crate::{
    app::Globals,
    args::access::{AccessSubcommand, AuditArgs},
    client::retry,
    view,
};

pub(super) async fn run(globals: &Globals, command: AccessSubcommand) -> Result<CommandOutput> {
    let of = |op: AccessOp, name| ChangeAccessRequest {
        op: op.into(),
        name,
        ..ChangeAccessRequest::default()
    };

    let (done, request) = match command {
        AccessSubcommand::List => return list(globals).await,
        AccessSubcommand::CreateToken { name, role, task } => (
            format!("Created the {role} token {name}. Store it now; it cannot be shown again."),
            ChangeAccessRequest {
                role,
                proxy_task: task.unwrap_or_default(),
                ..of(AccessOp::CreateToken, name)
            },
        ),
        AccessSubcommand::Grant { name, role, task } => (
            format!("Certificate {name} has the {role} role."),
            ChangeAccessRequest {
                role,
                proxy_task: task.unwrap_or_default(),
                ..of(AccessOp::GrantCertificate, name)
            },
        ),
        AccessSubcommand::Revoke { name } => {
            (format!("Revoked {name}."), of(AccessOp::RevokeAccess, name))
        }
        AccessSubcommand::Disable { .. } => {
            ("Removed all rules.".to_owned(), of(AccessOp::ClearAccess, String::new()))
        }
    };

    // The masters store only the digest of a token, so they cannot return the token again.
    let response = if request.op() == AccessOp::CreateToken {
        ask(globals, request.clone(), async |master, request| master.change_access(request).await)
            .await?
    } else {
        let request = ChangeAccessRequest { request_id: retry::request_id(), ..request.clone() };
        ask_idempotent(globals, request, async |master, request| {
            master.change_access(request).await
        })
        .await?
    };

    let json = CommandOutput::json(&response, "pb.ChangeAccessResponse", response.result)?;
    Ok(json.or_view(globals, || view::access::change(&request, &response, &done)))
}

async fn list(globals: &Globals) -> Result<CommandOutput> {
    let request = ListAccessRequest {};
    let response =
        ask_idempotent(globals, request, async |master, request| master.list_access(request).await)
            .await?;
    let json = CommandOutput::json(&response, "pb.ListAccessResponse", response.result)?;
    Ok(json.or_view(globals, || view::access::rules(response)))
}

pub(super) async fn audit(
    globals: &Globals,
    AuditArgs { task, search, limit }: AuditArgs,
) -> Result<CommandOutput> {
    let request = ListAuditRequest {
        task: task.unwrap_or_default(),
        search: search.unwrap_or_default(),
        offset: 0,
        limit,
    };

    let response =
        ask_idempotent(globals, request, async |master, request| master.list_audit(request).await)
            .await?;
    let json = CommandOutput::json(&response, "pb.ListAuditResponse", response.result)?;
    Ok(json.or_view(globals, || view::access::audit(response)))
}
