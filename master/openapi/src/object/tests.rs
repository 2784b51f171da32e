//! Conversions must keep which rows go where, and must not leak or mangle secrets.

use dm_config::{SourceConfig, TaskConfig, redact};
use dm_model::TableName;
use dm_rules::{CaseSensitivity, block_allow::BlockAllowList};
use serde_json::json;

use super::*;

fn rule(schema: &str, table: &str) -> Value {
    json!({"source": {"source_name": "s", "schema": schema, "table": table}})
}

fn task_object(rules: &[Value]) -> Value {
    let object = json!({
        "name": "t",
        "task_mode": "all",
        "on_duplicate": "replace",
        "table_migrate_rule": rules,
        "target_config": {"host": "h", "port": 1, "user": "u", "password": "secret"},
        "binlog_filter_rule": {
            "a": {"ignore_event": ["delete"]},
            "b": {"ignore_event": ["drop table"]},
        },
        "source_config": {"source_conf": [{"source_name": "s"}]},
    });

    parse("Task", object.to_string().as_bytes()).unwrap()
}

fn config(object: &Value) -> TaskConfig {
    TaskConfig::parse(&task::to_file(object).unwrap()).unwrap().0
}

fn selected(task: &TaskConfig) -> String {
    let list =
        BlockAllowList::compile(&task.instances[0].block_allow_list, CaseSensitivity::Sensitive)
            .unwrap();
    let is_allowed = |name: &&str| list.allows_table(&TableName::new(&name[..1], &name[2..]));
    ["a.x", "a.y", "b.x", "b.y"].into_iter().filter(is_allowed).collect::<Vec<_>>().join(" ")
}

fn of_file(instance: &str, sections: &str) -> TaskConfig {
    let head = "name: t\ntask-mode: all\ntarget-database: {host: h}";
    TaskConfig::parse(&format!(
        "{head}\nmysql-instances: [{{source-id: s, {instance}}}]\n{sections}"
    ))
    .unwrap()
    .0
}

#[test]
fn rules_select_what_they_name() {
    for (rules, expected) in [
        (vec![], "a.x a.y b.x b.y"),
        (vec![rule("a", "")], "a.x a.y"),
        (vec![rule("a", ""), rule("a", "x")], "a.x"),
        (vec![rule("a", ""), rule("b", "x")], "a.x a.y b.x"),
    ] {
        assert_eq!(selected(&config(&task_object(&rules))), expected);
    }
}

#[test]
fn reading_and_writing_back_changes_no_task_that_the_api_created() {
    let mut all = [
        rule("b", "x"),
        rule("a", ""),
        rule("a", "x"),
        rule("b", ""),
        rule("*", ""),
        rule("a", "*"),
    ];
    all[0]["target"] = json!({"schema": "c", "table": "z"});
    all[1]["target"] = json!({"schema": "c"});
    all[2]["binlog_filter_rule"] = json!(["a", "b"]);

    for subset in 0..1 << all.len() {
        let rules: Vec<_> = (0..all.len())
            .filter(|bit| subset >> bit & 1 == 1)
            .map(|bit| all[bit].clone())
            .collect();
        let created = config(&task_object(&rules));
        let read = parse("Task", task::from_config(&created).to_string().as_bytes()).unwrap();
        assert_eq!(config(&read), created);
    }

    assert_eq!(config(&task_object(&all)).instances[0].filters[0].events, ["delete", "drop table"]);
}

#[test]
fn reading_and_writing_back_keeps_row_by_row() {
    let object = task::from_config(&of_file("syncer: {row-by-row: true}", ""));
    let read = parse("Task", object.to_string().as_bytes()).unwrap();
    assert!(config(&read).instances[0].sync.row_by_row);
}

#[test]
fn an_object_selects_the_tables_of_its_file_or_is_marked_incomplete() {
    let route = "routes: {r: {schema-pattern: a, table-pattern: x, target-schema: c}}";
    for (list, is_complete) in [
        ("", true),
        ("do-dbs: [a]", true),
        ("do-dbs: [a, b], do-tables: [{db-name: a, tbl-name: x}]", true),
        ("do-dbs: [b]", false),
        ("do-dbs: [a], do-tables: [{db-name: '*', tbl-name: x}]", false),
        ("ignore-dbs: [b]", false),
    ] {
        let task = of_file(
            "route-rules: [r], block-allow-list: l",
            &format!("{route}\nblock-allow-list: {{l: {{{list}}}}}"),
        );
        let object = task::from_config(&task);
        if is_complete {
            assert_eq!(selected(&config(&object)), selected(&task), "{list}");
        } else {
            assert_eq!(object["omitted_settings"], json!(["block-allow-list"]), "{list}");
        }
    }
}

#[test]
fn settings_without_a_field_are_never_dropped() {
    for (instance, sections, omitted) in [
        (
            "filter-rules: [f]",
            "filters: {f: {schema-pattern: a, events: [insert], action: Do}}",
            "filters",
        ),
        (
            "expression-filters: [e]",
            "expression-filter: {e: {schema: a, table: x, insert-value-expr: c > 1}}",
            "expression-filters",
        ),
        ("mydumper: {where: c > 1}", "", "dump.condition"),
        ("", "case-sensitive: true", "case-sensitive"),
        (
            "",
            "ignore-columns: [{schema-pattern: a, table-pattern: x, columns: [c]}]",
            "ignore-columns",
        ),
    ] {
        let result = task::to_file(&task::from_config(&of_file(instance, sections)));
        assert!(
            matches!(&result, Err(Error::OmittedSettings { settings }) if settings == omitted),
            "{result:?}"
        );
    }
}

#[test]
fn any_password_survives_the_file_and_is_redacted_in_it() {
    for odd in ["", "\"\\'", "\nname: x", " # password: y", "\0\u{85}\u{2028}🔑"] {
        let mut object = task_object(&[]);
        let password = format!("007{odd}007");
        object["target_config"]["password"] = json!(password);
        assert_eq!(config(&object).target.password, Some(password));
        assert!(!redact::secrets(&task::to_file(&object).unwrap()).contains("007"), "{odd:?}");
    }
}

#[test]
fn masked_secrets_are_restored_only_for_the_same_target() {
    let mut stored = task_object(&[]);
    stored["target_config"]["security"] =
        json!({"ssl_ca_content": "ca", "ssl_key_content": "secret"});
    let masked = mask(stored.clone());
    assert!(!masked.to_string().contains("secret"));
    assert_eq!(unmask(masked.clone(), &stored).unwrap(), stored);

    for (key, value) in
        [("host", json!("elsewhere")), ("user", json!("root")), ("security", Value::Null)]
    {
        let mut changed = masked.clone();
        changed["target_config"][key] = value;
        assert!(matches!(unmask(changed, &stored), Err(Error::MaskedSecret)), "{key}");
    }
}

#[test]
fn a_source_keeps_the_keys_that_its_object_lacks() {
    let file = "source-id: 01\nserver-id: 7\ncase-sensitive: true\n\
                checker: {backoff-max: 9s, backoff-factor: 1.5}\n\
                filters: [{schema-pattern: 007, events: [delete], action: Ignore}]\n\
                enable-gtid: true\n\
                from: {host: 'h,i:2', port: 1, user: u, password: 00123, session: {a: b}, \
                security: {ssl-skip-verify: true}}";

    let parse = |file: &str| SourceConfig::parse(file).unwrap().0;
    let object = mask(source::from_config(&parse(file)));
    assert_eq!(parse(&source::update_file(file, object).unwrap()), parse(file));
    assert_eq!(
        parse(&source::with_enable(file, false).unwrap()),
        SourceConfig { enable: false, ..parse(file) }
    );
}

#[test]
fn validation_settings_survive_an_update() {
    let original =
        of_file("validator-config-name: v", "validators: {v: {mode: full, budget: 50%}}");
    let stored = parse("Task", task::from_config(&original).to_string().as_bytes()).unwrap();
    for given in [stored.clone(), task_object(&[])] {
        let updated = config(&task::with_stored_extensions(given, &stored));
        assert_eq!(updated.instances[0].validate, original.instances[0].validate);
    }
}

#[test]
fn departed_shards_survive_an_update() {
    for value in ["delete", "keep"] {
        let original = of_file(
            "route-rules: []",
            &format!("shard-mode: optimistic\ndeparted-shards: {value}"),
        );
        let stored = parse("Task", task::from_config(&original).to_string().as_bytes()).unwrap();
        let mut of_old_client = stored.clone();
        of_old_client.as_object_mut().unwrap().remove("departed_shards");

        for given in [stored.clone(), of_old_client] {
            let updated = config(&task::with_stored_extensions(given, &stored));
            assert_eq!(updated.departed_shards.as_str(), value);
        }
    }
}

#[test]
fn an_update_sets_keeps_and_replaces_an_external_password() {
    let mut file = "source-id: s\nfrom: {host: h, password: old}\n".to_owned();
    for (key, value, expected) in [
        ("password_file", "/run/a", ["", "", "/run/a"]),
        ("password", "******", ["", "", "/run/a"]),
        ("password_env", "A", ["", "A", ""]),
        ("password", "new", ["new", "", ""]),
    ] {
        file = source::update_file(&file, json!({"source_name": "s", "host": "h", key: value}))
            .unwrap();
        let from = dm_config::SourceConfig::parse(&file).unwrap().0.from;
        assert_eq!(
            [from.password, from.password_env, from.password_file].map(Option::unwrap_or_default),
            expected
        );
    }
}

#[test]
fn an_update_keeps_the_read_replica_unless_it_names_another() {
    let mut object = json!({"source_name": "s", "host": "a", "port": 3307, "user": "u"});
    object["read_replica"] = json!({"host": "b", "validate": true});

    let file = source::to_file(&object).unwrap();
    let mut updated = |replica| {
        object["read_replica"] = replica;
        let file = source::update_file(&file, object.clone()).unwrap();
        source::from_config(&dm_config::SourceConfig::parse(&file).unwrap().0)["read_replica"]
            .clone()
    };

    assert_eq!(updated(json!(null)), json!({"host": "b", "port": 3307, "validate": true}));
    assert_eq!(
        updated(json!({"host": "c", "port": 1})),
        json!({"host": "c", "port": 1, "validate": false})
    );
    assert_eq!(updated(json!({"host": ""})), json!(null));
}
