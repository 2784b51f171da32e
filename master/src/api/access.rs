//! Handles `dmctl access`, which changes and lists the access rules, and `dmctl audit`, which
//! searches the record of commands.

pub(crate) mod cutovers;

use dm_access::{
    Change, Digest, Policy, Role, RuleError,
    audit::{Outcome, Record},
    members, new_token,
};
use dm_model::TaskName;
use dm_proto::{
    cluster::AuditOutcome,
    pb::{self, AccessOp},
};
use dm_state::{Command, Rejection, State, command::ChangeAccess};

use super::{ApiError, StateView, backup, client_seq};
use crate::{
    authorization::members::with_certificates, context::Context, leader_state::LeaderState,
};

const DEFAULT_LIMIT: u32 = 50;

pub(crate) async fn change(
    context: &Context,
    leading: &LeaderState,
    request: pb::ChangeAccessRequest,
) -> Result<pb::ChangeAccessResponse, ApiError> {
    let token = if request.op() == AccessOp::CreateToken {
        new_token(rand::random())
    } else {
        String::new()
    };
    let change = parse(context, &request, &token).map_err(Rejection::from)?;
    let state = leading.read().await?;

    // Only the digest of a token is stored, so a repeated request could not return the token.
    let client = if token.is_empty() { client_seq(&request.request_id) } else { None };
    if client.as_ref().is_some_and(|client| state.has_carried_out(client)) {
        return Ok(pb::ChangeAccessResponse { result: true, ..Default::default() });
    }

    // Masters and workers authenticate with certificates too, so the plan must know theirs.
    let members = with_certificates(context, &state).await;
    let members::Plan { changes, mut notes } =
        members::plan(state.access_rules(), change, &members).map_err(Rejection::from)?;

    // The state adopts this as its signing key if it has no rules yet.
    let key = Digest::of(&new_token(rand::random()));
    let before = context.access.policy(&state);
    let rules = before.rules.changed(&changes, key).map_err(Rejection::from)?;
    let after = Policy { rules: &rules, ..before };
    after.keeps_members().map_err(Rejection::from)?;

    let command = Command::ChangeAccess(ChangeAccess { changes, key });
    leading.cluster.propose_once(leading.token, client, command).await?;

    let replaces_owner = before.admin_token().is_some() && after.admin_token().is_none();
    if replaces_owner || (before.is_open() && !after.is_open()) {
        notes.push(
            "Access control is now on: every client needs a token or a certificate with a role."
                .to_owned(),
        );
    }

    notes.extend(after.warning().map(str::to_owned));

    Ok(pb::ChangeAccessResponse { result: true, msg: String::new(), token, notes })
}

fn parse(
    context: &Context,
    request: &pb::ChangeAccessRequest,
    token: &str,
) -> Result<Change, RuleError> {
    match request.op() {
        AccessOp::CreateToken => parse_grant(request, Some(Digest::of(token))),
        AccessOp::GrantCertificate if context.is_encrypted => parse_grant(request, None),
        AccessOp::GrantCertificate => {
            Err(invalid("clients have no certificates without TLS; use create-token"))
        }
        AccessOp::RevokeAccess => Ok(Change::Revoke { name: request.name.clone() }),
        AccessOp::ClearAccess => Ok(Change::Clear),
        AccessOp::InvalidAccessOp => Err(invalid("the operation is missing")),
    }
}

/// The task of a proxy's rule need not exist: a proxy outlives its task.
fn parse_grant(
    request: &pb::ChangeAccessRequest,
    token: Option<Digest>,
) -> Result<Change, RuleError> {
    let name = request.name.clone();
    let role = Role::parse(&request.role).ok_or_else(|| {
        invalid("the roles are viewer, operator, admin, proxy, worker and master")
    })?;

    if request.proxy_task.is_empty() {
        return Ok(Change::Grant { name, role, token });
    }
    if role != Role::Proxy {
        return Err(invalid("only the proxy role is bound to a task"));
    }

    let task = TaskName::parse(request.proxy_task.as_str())
        .map_err(|error| invalid(&error.to_string()))?;

    Ok(Change::GrantProxy { name, task, token })
}

fn invalid(reason: &str) -> RuleError {
    RuleError::Invalid { reason: reason.to_owned() }
}

pub(crate) fn list(
    context: &Context,
    view: &StateView,
    _: pb::ListAccessRequest,
) -> Result<pb::ListAccessResponse, ApiError> {
    let policy = context.access.policy(view.state());
    let rules = policy.rules.grants().iter().map(|(name, grant)| pb::AccessRule {
        name: name.clone(),
        kind: if grant.token.is_some() { "token" } else { "certificate" }.to_owned(),
        role: grant.role.to_string(),
        task: grant.task.as_ref().map(ToString::to_string).unwrap_or_default(),
    });

    let admin_token = policy.admin_token().map(|_| {
        let token =
            if policy.settings.admin_token.is_some() { "DM_ADMIN_TOKEN" } else { "token file" };
        format!("Master {} accepts its {token} as an admin.", context.name)
    });
    let notes = admin_token.into_iter().chain(policy.warning().map(str::to_owned)).collect();

    Ok(pb::ListAccessResponse { result: true, msg: view.note(), rules: rules.collect(), notes })
}

pub(crate) fn audit(
    _: &Context,
    view: &StateView,
    request: pb::ListAuditRequest,
) -> Result<pb::ListAuditResponse, ApiError> {
    let found = view.state().audit_log().search(&request.task, &request.search);
    let total = u32::try_from(found.len()).unwrap_or(u32::MAX);
    let limit = if request.limit == 0 { DEFAULT_LIMIT } else { request.limit };
    let shown = found.into_iter().skip(request.offset as usize).take(limit as usize);
    let records = shown.map(|record| message(view.state(), record)).collect();
    Ok(pb::ListAuditResponse { result: true, msg: view.note(), records, total })
}

fn message(state: &State, record: &Record) -> pb::AuditRecord {
    let present = cutovers::present_outcome(state, record);
    let outcome = match present {
        Outcome::Started => AuditOutcome::Started,
        Outcome::Done => AuditOutcome::Done,
        Outcome::REFUSED => AuditOutcome::Refused,
        Outcome::UNDONE => AuditOutcome::Undone,
        Outcome::Failed(_) => AuditOutcome::Failed,
        Outcome::Denied => AuditOutcome::Denied,
    };

    pb::AuditRecord {
        time_ms: record.time.0,
        time: backup::time(record.time),
        caller: record.caller.clone(),
        role: record.role.map(|role| role.to_string()).unwrap_or_default(),
        address: record.address.clone(),
        interface: record.interface.as_str().to_owned(),
        command: record.command.clone(),
        task: record.task.clone(),
        outcome: outcome.into(),
        error_code: present.code(),
    }
}
