//! The answers of `access` and `audit`.

use dm_proto::{
    cluster::AuditOutcome,
    pb::{
        AuditRecord, ChangeAccessRequest, ChangeAccessResponse, ListAccessResponse,
        ListAuditResponse,
    },
};

use super::{
    layout::{bad, good, list, notable, page, table},
    outcome,
};

pub(crate) fn change(
    request: &ChangeAccessRequest,
    response: &ChangeAccessResponse,
    done: &str,
) -> String {
    let usage = match response.token.as_str() {
        "" => String::new(),
        token if !request.proxy_task.is_empty() => {
            format!("  {token}\n\ndm-proxy reads it from DM_PROXY_TOKEN or --token-file.")
        }
        token => format!(
            "  {token}\n\n\
             dmctl reads it from DM_TOKEN or --token-file, and the console asks for it."
        ),
    };

    page([
        outcome::plain(response.result, &response.msg, done),
        usage,
        list("Notes", &response.notes),
    ])
}

pub(crate) fn rules(response: ListAccessResponse) -> String {
    let rows = response.rules.into_iter().map(|rule| [rule.name, rule.kind, rule.role, rule.task]);
    page([table(["NAME", "KIND", "ROLE", "TASK"], rows), response.notes.join("\n"), response.msg])
}

pub(crate) fn audit(response: ListAuditResponse) -> String {
    let rest = match (response.records.len(), response.total as usize) {
        (_, 0) => "No records.".to_owned(),
        (shown, total) if shown < total => {
            format!("Showing {shown} of {total} records. Use --limit for more.")
        }
        _ => String::new(),
    };

    let header = ["TIME", "CALLER", "ROLE", "ADDRESS", "VIA", "RESULT", "COMMAND"];
    page([table(header, response.records.into_iter().map(row)), rest, response.msg])
}

fn row(record: AuditRecord) -> [String; 7] {
    let result = match (record.outcome(), record.error_code) {
        (Some(AuditOutcome::Done), _) => good(&record.outcome),
        (Some(AuditOutcome::Started), _) => notable(&record.outcome),
        (_, 0) => bad(&record.outcome),
        (_, code) => bad(format!("{} ({code})", record.outcome)),
    };

    [
        record.time,
        record.caller,
        record.role,
        record.address,
        record.interface,
        result,
        record.command,
    ]
}
