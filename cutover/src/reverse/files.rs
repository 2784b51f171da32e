//! Writes the source file and the task file of a reverse task. Values are written as JSON, which is
//! YAML, too.

use dm_config::{SecretKey, SubtaskConfig, db::DbConfig, secret};
use dm_cutover_machine::plan::ReverseTask;
use dm_cutover_rules::{
    inverse::Inverse,
    rollback_plan::{HEADER, reverse_name, reverse_source_id},
};
use dm_model::{Location, SourceId};
use dm_rules::{CaseSensitivity, pattern::escape};
use serde_json::{Map, Value, json};

/// The file that starts `task` at `start`, a position in the target's binlog.
pub fn task_file(task: &ReverseTask, start: &Location) -> String {
    let gtid = start.gtid.as_ref().map(ToString::to_string).unwrap_or_default();
    let meta = json!({
        "binlog-name": start.position.file,
        "binlog-pos": start.position.offset,
        "binlog-gtid": gtid,
    });

    format!("{}    meta: {meta}\n", task.task_file)
}

/// The files of the reverse task for the subtask `task`. `inverse` has the block-allow list and the
/// routes that undo its rules. The task file ends within its only entry of `mysql-instances`, so
/// that [`task_file`] can append the position.
pub(crate) fn reverse_task(
    task: &SubtaskConfig,
    inverse: &Inverse,
    has_gtid: bool,
    key: Option<&SecretKey>,
) -> Result<ReverseTask, String> {
    let source_id = SourceId::parse(reverse_source_id(task.id.task.as_str()))
        .map_err(|error| error.to_string())?;

    // Session variables stay with their server, except for this one, which configures how a task
    // writes.
    let mut from = task.target.clone();
    let mut to = task.from.clone();
    to.session.remove("foreign_key_checks");
    to.session.extend(from.session.remove_entry("foreign_key_checks"));

    let source_file = json!({
        "source-id": source_id.as_str(),
        "enable-gtid": has_gtid,
        "from": login(&from, key),
    });

    let routes = numbered("route", inverse.coverage.routes.iter().map(|route| json!(route)));

    // The task's own filters are not inherited: the former source must follow every change of the
    // covered tables. The only filters stop the task at a DROP DATABASE that would also destroy
    // tables of the former source that were not migrated.
    let guard = |name: &String| {
        json!({
            "schema-pattern": escape(name),
            "events": ["drop database"],
            "action": "Error",
        })
    };

    let filters = numbered("keep-other-tables", inverse.partial_databases.iter().map(guard));
    let instance = [
        ("block-allow-list", json!("back")),
        ("route-rules", routes.keys().cloned().collect()),
        ("filter-rules", filters.keys().cloned().collect()),
        ("validator-config-name", json!("back")),
        ("syncer-thread", json!(task.sync.worker_count)),
    ];
    let settings = [
        ("name", json!(reverse_name(task.id.task.as_str()))),
        ("task-mode", json!("incremental")),
        ("meta-schema", json!(task.meta_schema)),
        ("case-sensitive", json!(inverse.coverage.case == CaseSensitivity::Sensitive)),
        ("timezone", json!(task.timezone.as_ref().map(|zone| zone.as_str()))),
        ("collation_compatible", json!(task.collation.as_str())),
        ("online-ddl", json!(task.online_ddl.enabled)),
        ("shadow-table-rules", json!(task.online_ddl.shadow_table_rules)),
        ("trash-table-rules", json!(task.online_ddl.trash_table_rules)),
        ("ignore-checking-items", json!(task.ignore_checking_items)),
        // The former source has had all rows already, with the encryption that it has.
        (
            "target-database",
            login(&DbConfig { accept_unencrypted_tables: true, ..to.clone() }, key),
        ),
        ("block-allow-list", json!({"back": inverse.coverage.list})),
        ("routes", routes.into()),
        ("filters", filters.into()),
        ("validators", json!({"back": {"mode": "full"}})),
    ];

    let task_file = format!(
        "{HEADER}\n{}mysql-instances:\n  - source-id: {}\n{}",
        lines("", &settings),
        json!(source_id.as_str()),
        lines("    ", &instance)
    );

    Ok(ReverseTask { source_id, source_file: source_file.to_string(), task_file })
}

fn lines(indent: &str, entries: &[(&str, Value)]) -> String {
    let given = entries.iter().filter(|(_, value)| !value.is_null());
    given.map(|(key, value)| format!("{indent}{key}: {value}\n")).collect()
}

fn numbered(prefix: &str, rules: impl Iterator<Item = Value>) -> Map<String, Value> {
    (1..).zip(rules).map(|(number, rule)| (format!("{prefix}-{number}"), rule)).collect()
}

/// The password is encrypted if the cluster has a key.
fn login(server: &DbConfig, key: Option<&SecretKey>) -> Value {
    let plain = server.password.0.as_str();
    let password = match key {
        Some(key) if !plain.is_empty() => secret::encrypt(key, rand::random(), plain),
        Some(_) | None => plain.to_owned(),
    };
    let mut login = json!({
        "host": server.host,
        "port": server.port,
        "user": server.user,
        "password": password,
    });

    if let Some((key, value)) = server.external_password.as_ref().map(|it| it.setting()) {
        login[key] = value.into();
    }
    if server.enable_cleartext_plugin {
        login["enable-cleartext-plugin"] = true.into();
    }

    if server.accept_invoker_functions {
        login["accept-invoker-functions"] = true.into();
    }
    if !server.session.is_empty() {
        login["session"] = json!(server.session);
    }

    if server.accept_unencrypted_tables {
        login["accept-unencrypted-tables"] = true.into();
    }

    if server.disables_tls {
        login["ssl-mode"] = "DISABLED".into();
    }
    if let Some(tls) = &server.tls {
        login["security"] = json!({
            "ssl-ca-bytes": tls.ca_pem,
            "ssl-cert-bytes": tls.cert_pem,
            "ssl-key-bytes": tls.key_pem,
            "cert-allowed-cn": tls.cert_allowed_cn,
            "ssl-verify-identity": tls.verify_identity,
            "ssl-skip-verify": tls.skip_verify,
        });
    }

    login
}
