//! Converts between task objects, the JSON of the original DM's `/api/v1`, and the YAML task files
//! that the cluster stores.
//!
//! A file can say more than an object. What a round trip would change is listed in
//! `omitted_settings`, and such an object never becomes a file: a lost filter would replicate rows
//! that the user has excluded.

use std::collections::BTreeSet;

use dm_config::{
    TaskConfig,
    db::foreign_key_checks,
    duration::GoDuration,
    task::{Instance, OnDuplicate, TaskMode},
};
use serde_json::{Map, Value, json};

use super::{connection, non_empty, rules, without_nulls, yaml};
use crate::{
    Error,
    schema::{entries, items, text},
};

/// Each use of a named filter becomes a copy, so a small object could expand to gigabytes.
const MAX_FILTER_BYTES: usize = 1 << 20;

/// The object for a task, with its secrets.
pub fn from_config(task: &TaskConfig) -> Value {
    let mut object = describe(task);
    for (key, value) in task.throttle.changed_settings() {
        object["throttle"][key] = json!(value);
    }

    let mut omitted = omitted_settings(task, &object);

    // DM's object has no `validator`, so it appears only if the defaults do not apply.
    if omitted.iter().any(|name| name.starts_with("validate.")) {
        for (index, instance) in task.instances.iter().enumerate() {
            object["source_config"]["source_conf"][index]["validator"] =
                describe_validator(instance);
        }
        omitted = omitted_settings(task, &object);
    }

    if !omitted.is_empty() {
        object["omitted_settings"] = json!(omitted);
    }

    object
}

/// The names of the settings that change if `object` is converted to a file and parsed again. If
/// that fails, the error stands in their place.
fn omitted_settings(task: &TaskConfig, object: &Value) -> BTreeSet<String> {
    match to_file(object).and_then(|file| Ok(TaskConfig::parse(&file)?)) {
        Ok((copy, _)) => {
            settings(task).difference(&settings(&copy)).map(|(name, ..)| name.clone()).collect()
        }
        Err(error) => BTreeSet::from([error.to_string()]),
    }
}

/// Takes a missing `throttle` or `departed_shards`, and each missing `validator`, from `stored`.
/// Clients written for DM drop these fields.
pub fn with_stored_extensions(mut object: Value, stored: &Value) -> Value {
    for key in ["throttle", "departed_shards"] {
        if object[key].is_null()
            && let Some(value) = stored.get(key)
        {
            object[key] = value.clone();
        }
    }

    let stored = items(&stored["source_config"]["source_conf"]);
    for source in object["source_config"]["source_conf"].as_array_mut().into_iter().flatten() {
        let old = stored.iter().find(|it| it["source_name"] == source["source_name"]);
        if source["validator"].is_null()
            && let Some(validator) = old.and_then(|it| it.get("validator"))
        {
            source["validator"] = validator.clone();
        }
    }

    object
}

/// Checks that an object stands for its whole task.
///
/// # Errors
/// 61001 if it has `omitted_settings`.
pub fn require_complete(object: &Value) -> Result<(), Error> {
    let omitted: Vec<&str> = items(&object["omitted_settings"]).iter().map(text).collect();
    if omitted.is_empty() {
        Ok(())
    } else {
        Err(Error::OmittedSettings { settings: omitted.join(", ") })
    }
}

/// The task file for an object that matches the schema `Task`. [`TaskConfig::parse`] checks its
/// values.
///
/// # Errors
/// The object is incomplete, or a rule names a filter or a source that the object does not have.
pub fn to_file(object: &Value) -> Result<String, Error> {
    require_complete(object)?;
    check_rules(object)?;
    let full = &object["source_config"]["full_migrate_conf"];
    let incremental = &object["source_config"]["incr_migrate_conf"];

    // Clients must send `on_duplicate`, so `replace` is no consent to lose rows when shards
    // collide.
    let on_duplicate = full
        .get("on_duplicate_logical")
        .or(object.get("on_duplicate").filter(|it| *it != "replace"));
    let mut file = json!({
        "name": object["name"],
        "task-mode": object["task_mode"],
        "shard-mode": object["shard_mode"],
        "strict-optimistic-shard-mode":
            object.get("strict_optimistic_shard_mode").filter(|it| **it == true),
        "departed-shards": object["departed_shards"],
        "meta-schema": object["meta_schema"],
        "timezone": object["timezone"],
        "online-ddl": object["enhance_online_schema_change"],
        "ignore-checking-items": object["ignore_checking_items"],
        "target-database": connection::to_section(&object["target_config"]),
        "mysql-instances": [],
        "mydumpers": {
            "global": {
                "threads": full["export_threads"].as_u64().unwrap_or(4),
                "extra-args": non_empty(text(&full["consistency"]))
                    .map(|mode| format!("--consistency {mode}")),
            },
        },
        "loaders": {"global": {
            "pool-size": full["import_threads"].as_u64().unwrap_or(16),
            "dir": full["data_dir"],
            "import-mode": full["import_mode"],
            "on-duplicate-logical": on_duplicate,
        }},
        "syncers": {"global": {
            "worker-count": incremental["repl_threads"].as_u64().unwrap_or(16),
            "batch": incremental["repl_batch"],
            "row-by-row": incremental["row_by_row"],
            "safe-mode": incremental["safe_mode"],
            "safe-mode-duration": incremental["safe_mode_duration"],
        }},
    });

    let sources = items(&object["source_config"]["source_conf"]).iter();
    file["mysql-instances"] =
        sources.map(|source| instance(object, source, &mut file)).collect::<Result<_, _>>()?;

    let mut throttle = dm_config::task::throttle::Throttle::default();
    entries(&object["throttle"]).try_for_each(|(key, value)| throttle.set(key, text(value)))?;

    Ok(yaml::render(&file) + &throttle.to_yaml())
}

/// The names in `source_conf`.
pub fn sources(object: &Value) -> BTreeSet<&str> {
    items(&object["source_config"]["source_conf"])
        .iter()
        .map(|source| text(&source["source_name"]))
        .collect()
}

fn check_rules(object: &Value) -> Result<(), Error> {
    let sources = sources(object);
    let mut filter_bytes = 0;
    if sources.len() != items(&object["source_config"]["source_conf"]).len() {
        return Err(Error::Invalid("source_conf names a source twice".into()));
    }

    for rule in items(&object["table_migrate_rule"]) {
        // After a typing error here, the intended source would have no rules and migrate
        // everything.
        let source = text(&rule["source"]["source_name"]);
        if !sources.contains(source) {
            return Err(Error::Invalid(format!(
                "table_migrate_rule names source {source:?}, but source_conf does not"
            )));
        }

        for name in items(&rule["binlog_filter_rule"]) {
            filter_bytes += object["binlog_filter_rule"][text(name)].to_string().len();
            if filter_bytes > MAX_FILTER_BYTES {
                return Err(Error::Invalid(format!(
                    "the filters of all rules exceed {MAX_FILTER_BYTES} bytes"
                )));
            }
        }
    }

    Ok(())
}

/// An entry of `mysql-instances`. The sections that it names are added to `file`.
fn instance(object: &Value, source: &Value, file: &mut Value) -> Result<Value, Error> {
    let rules = rules::of_object(object, &source["source_name"])?;
    let mut add = |section: &str, prefix: &str, rule: Value| {
        let name = format!("{prefix}-{}", file[section].as_object().map_or(0, Map::len) + 1);
        file[section][&name] = rule;
        name
    };

    let list = (!rules.allow_list.do_dbs.is_empty())
        .then(|| add("block-allow-list", "tables", json!(rules.allow_list)));
    let routes: Vec<_> =
        rules.routes.iter().map(|route| add("routes", "route", json!(route))).collect();
    let filters: Vec<_> =
        rules.filters.iter().map(|filter| add("filters", "filter", json!(filter))).collect();

    let validator: Map<String, Value> = entries(&source["validator"])
        .map(|(key, value)| (key.replace('_', "-"), value.clone()))
        .collect();
    let validator =
        (!validator.is_empty()).then(|| add("validators", "validator", Value::Object(validator)));

    Ok(json!({
        "source-id": source["source_name"],
        "meta": {
            "binlog-name": source["binlog_name"],
            "binlog-pos": source["binlog_pos"],
            "binlog-gtid": source["binlog_gtid"],
        },
        "block-allow-list": list,
        "route-rules": routes,
        "filter-rules": filters,
        "mydumper-config-name": "global",
        "loader-config-name": "global",
        "syncer-config-name": "global",
        "validator-config-name": validator,
    }))
}

/// The fields of the object, except `throttle` and `validator`.
fn describe(task: &TaskConfig) -> Value {
    let mut target = connection::from_section(&task.target, TaskConfig::DEFAULT_PORT);
    if task
        .target
        .session
        .iter()
        .flatten()
        .any(|(name, _)| name.eq_ignore_ascii_case("foreign_key_checks"))
    {
        let is_on =
            task.target_database(None).is_ok_and(|db| foreign_key_checks(&db.session).is_some());
        target["session"] = json!({"foreign_key_checks": if is_on { "1" } else { "0" }});
    }

    let mut filters = Map::new();
    let rules: Vec<_> =
        task.instances.iter().flat_map(|it| rules::of_instance(it, &mut filters)).collect();
    let first = task.instances.first();
    let mut source_config = first.map(describe_units).unwrap_or_default();
    source_config["source_conf"] = task.instances.iter().map(describe_source).collect();

    let on_duplicate =
        first.map(|it| it.load.on_duplicate_logical).filter(|it| *it != OnDuplicate::Auto);

    without_nulls(json!({
        "name": task.name.as_str(),
        "task_mode": if task.mode == TaskMode::LoadAndSync { TaskMode::Load } else { task.mode },
        "shard_mode": task.shard_mode,
        "strict_optimistic_shard_mode": task.strict_optimistic_shard_mode,
        "departed_shards": (!task.departed_shards.is_unset()).then_some(task.departed_shards),
        "meta_schema": task.meta_schema,
        "timezone": task.timezone.as_ref().map(|zone| zone.as_str()),
        "enhance_online_schema_change": task.online_ddl.enabled,
        "on_duplicate": on_duplicate.unwrap_or(OnDuplicate::Replace),
        "target_config": target,
        "binlog_filter_rule": (!filters.is_empty()).then_some(filters),
        "table_migrate_rule": rules,
        "source_config": source_config,
        "ignore_checking_items":
            Some(&task.ignore_checking_items).filter(|items| !items.is_empty()),
    }))
}

fn describe_units(Instance { dump, load, sync, .. }: &Instance) -> Value {
    json!({
        "full_migrate_conf": {
            "export_threads": dump.threads,
            "import_threads": load.pool_size,
            "consistency":
                dump.extra_args.strip_prefix("--consistency ").filter(|mode| !mode.contains(' ')),
            "data_dir": load.dir,
            "import_mode": load.import_mode,
            "on_duplicate_logical":
                Some(load.on_duplicate_logical).filter(|it| *it == OnDuplicate::Replace),
        },
        "incr_migrate_conf": {
            "repl_threads": sync.worker_count,
            "repl_batch": sync.batch,
            "row_by_row": sync.row_by_row.then_some(true),
            "safe_mode": sync.safe_mode,
            "safe_mode_duration": (!sync.safe_mode_duration.is_zero())
                .then(|| GoDuration(sync.safe_mode_duration).to_string()),
        },
    })
}

fn describe_validator(Instance { validate, .. }: &Instance) -> Value {
    json!({
        "mode": validate.mode,
        "budget": validate.budget_percent.map(|percent| format!("{percent}%")),
        "extra_rows": if validate.ignores_extra_rows { "ignore" } else { "report" },
        "worker_count": validate.worker_count,
        "validate_interval": GoDuration(validate.validate_interval).to_string(),
        "batch_query_size": validate.batch_query_size,
    })
}

fn describe_source(instance: &Instance) -> Value {
    let mut source = json!(instance.meta);
    source["source_name"] = instance.source_id.as_str().into();
    source
}

/// Every setting as its name, its source and a comparable value. New fields of [`TaskConfig`] are
/// included by default.
fn settings(task: &TaskConfig) -> BTreeSet<(String, String, String)> {
    let mut top = json!(task);
    top["instances"] = Value::Null;
    top["target"] = json!(task.target_database(None).ok());

    let mut scopes = vec![("", top)];
    for instance in &task.instances {
        let mut fields = json!(instance);
        fields["block_allow_list"] = rules::selection(&instance.block_allow_list);
        // The folder only matters for a task that writes or reads a dump.
        if task.mode != TaskMode::Dump && !task.mode.reads_dump() {
            fields["load"]["dir"] = Value::Null;
        }

        for unordered in ["routes", "filters"] {
            fields[unordered] = json!(
                items(&fields[unordered]).iter().map(Value::to_string).collect::<BTreeSet<_>>()
            );
        }

        scopes.push((instance.source_id.as_str(), fields));
    }

    let mut all = BTreeSet::new();
    for (source, fields) in &scopes {
        let mut add = |name: &str, value: &Value| {
            all.insert((name.replace('_', "-"), source.to_string(), value.to_string()))
        };
        for (name, value) in entries(fields) {
            if !value.is_object() {
                add(name, value);
            }
            for (key, value) in entries(value) {
                add(&format!("{name}.{key}"), value);
            }
        }
    }

    all
}
