//! A subtask's configuration under the TOML keys of the original DM, for
//! `GET /apis/v1alpha1/subtasks/{name}`.

use dm_config::{SubtaskConfig, db::DbConfig};
use dm_rules::CaseSensitivity;
use serde_json::{Value, json};

use crate::object::{MASK, source::flavor_name};

/// The settings that select, route and write rows, without secrets.
pub fn render(subtask: &SubtaskConfig) -> String {
    let db = |db: &DbConfig| {
        json!({
            "host": db.host,
            "port": db.port,
            "user": db.user,
            "password": MASK,
            "session": db.session,
        })
    };

    let meta = subtask.meta.as_ref().map(|meta| {
        json!({
            "binlog-name": meta.binlog_name,
            "binlog-pos": meta.binlog_pos,
            "binlog-gtid": meta.binlog_gtid,
        })
    });
    let keys = json!({
        "name": subtask.id.task.as_str(),
        "source-id": subtask.id.source.as_str(),
        "mode": subtask.mode,
        "is-sharding": subtask.is_sharded(),
        "shard-mode": subtask.shard_mode.map_or("", |mode| mode.as_str()),
        "online-ddl": subtask.online_ddl.enabled,
        "case-sensitive": subtask.case == CaseSensitivity::Sensitive,
        "ignore-checking-items": subtask.ignore_checking_items,
        "server-id": subtask.server_id,
        "flavor": subtask.flavor.map_or("", flavor_name),
        "meta-schema": subtask.meta_schema,
        "timezone": subtask.timezone.as_ref().map_or("", |zone| zone.as_str()),
        "threads": subtask.dump.threads,
        "where": subtask.dump.row_condition().unwrap_or_default(),
        "pool-size": subtask.load.pool_size,
        "worker-count": subtask.sync.worker_count,
        "batch": subtask.sync.batch,
        "row-by-row": subtask.sync.row_by_row,
        "safe-mode": subtask.sync.safe_mode,
        "enable-gtid": subtask.enable_gtid,
        "meta": meta,
        "from": db(&subtask.from),
        "to": db(&subtask.target),
        "route-rules": subtask.routes,
        "filter-rules": subtask.filters,
        "expression-filter": subtask.expression_filters,
        "ignore-columns": subtask.ignore_columns,
        "block-allow-list": subtask.block_allow_list,
    });

    table(&keys).to_string()
}

fn table(object: &Value) -> toml::Table {
    crate::schema::entries(object).filter_map(|(key, it)| Some((key.clone(), value(it)?))).collect()
}

/// TOML has no null.
fn value(json: &Value) -> Option<toml::Value> {
    Some(match json {
        Value::Null => return None,
        Value::Bool(flag) => (*flag).into(),
        Value::Number(number) => number.as_i64()?.into(),
        Value::String(text) => text.as_str().into(),
        Value::Array(elements) => toml::Value::Array(elements.iter().filter_map(value).collect()),
        Value::Object(_) => toml::Value::Table(table(json)),
    })
}
