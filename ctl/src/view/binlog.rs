//! The answers of `binlog list` and `binlog-schema list`. As in DM, a list is a JSON array in each
//! source's message.

use dm_proto::pb::CommonWorkerResponse;
use serde_json::Value;

use super::{
    error,
    layout::{list, page},
};

/// `noun` names what is listed, in the plural.
pub(crate) fn listing(
    is_accepted: bool,
    msg: &str,
    sources: &[CommonWorkerResponse],
    noun: &str,
) -> String {
    if !is_accepted {
        return error::failure(msg);
    }
    page(sources.iter().map(|one| match serde_json::from_str::<Vec<Value>>(&one.msg) {
        _ if !one.result => error::failure(&format!("source {}: {}", one.source, one.msg)),
        Ok(items) if items.is_empty() => format!("Source {} has no {noun}.", one.source),
        Ok(items) => list(&format!("Source {}: {noun}", one.source), items.iter().map(item)),
        Err(_) => format!("-- source {}\n{}", one.source, one.msg),
    }))
}

/// A name, or an operation with its statements.
fn item(item: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let Some(statements) = item["sqls"].as_array() else { return text(item) };
    let first = format!("{} at {}", text(&item["op"]), text(&item["binlogPos"]));
    [first].into_iter().chain(statements.iter().map(text)).collect::<Vec<_>>().join("\n")
}
