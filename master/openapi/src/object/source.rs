//! Converts between source objects, the JSON of `/api/v1`, and the YAML source files that the
//! cluster stores. An update keeps the file's keys for which the object has no field.

use dm_config::{SourceConfig, redact::url_credentials};
use dm_model::Flavor;
use serde_json::{Value, json};

use super::{MASK, connection, unmask, without_nulls, yaml};
use crate::{
    Error,
    schema::{entries, text},
};

/// The object for a source, with its secrets except those in `relay_dir`.
pub fn from_config(source: &SourceConfig) -> Value {
    let mut object = json!({
        "source_name": source.source_id.as_str(),
        "enable": source.enable,
        "enable_gtid": source.enable_gtid,
        "flavor": source.flavor.map(flavor_name),
        "read_replica": source.read_replica,
        "purge": {
            "interval": source.purge.interval_s,
            "expires": source.purge.expires_h,
            "remain_space": source.purge.remain_space_gib,
        },
        "relay_config": {
            "enable_relay": source.enable_relay,
            "relay_binlog_name": source.relay_binlog_name,
            "relay_binlog_gtid": source.relay_binlog_gtid,
            "relay_dir": url_credentials(&source.relay_dir),
        },
    });

    overlay(&mut object, &connection::from_section(&source.from, SourceConfig::DEFAULT_PORT));
    without_nulls(object)
}

/// The file of a new source.
///
/// # Errors
/// The object has a masked secret.
pub fn to_file(object: &Value) -> Result<String, Error> {
    Ok(yaml::render(&keys_of_object(&unmask(object.clone(), &Value::Null)?)?))
}

/// `file` with the settings of `object`. A missing or masked password keeps its value. Comments are
/// lost.
///
/// # Errors
/// As [`to_file`], or `file` is invalid.
pub fn update_file(file: &str, mut object: Value) -> Result<String, Error> {
    let (stored, _) = SourceConfig::parse(file)?;
    if object["password"].is_null() {
        object["password"] = MASK.into();
    }

    let shown = from_config(&stored);

    // Clients of the original DM do not know this field.
    if object["read_replica"].is_null() {
        object["read_replica"] = shown["read_replica"].clone();
    }

    // Tasks may depend on the relay log, so its omitted fields keep their values.
    let mut relay = shown["relay_config"].clone();
    overlay(&mut relay, &without_nulls(object["relay_config"].take()));
    if relay["relay_dir"] == shown["relay_config"]["relay_dir"] {
        relay["relay_dir"] = stored.relay_dir.as_str().into();
    }
    object["relay_config"] = relay;

    let object = unmask(object, &shown)?;
    let mut keys = keys_of_file(file, &stored)?;
    let mut changed = keys_of_object(&object)?;
    // `overlay` replaces `from` as a whole, so the settings that a source object lacks are carried
    // over.
    changed["from"]["session"] = keys["from"]["session"].clone();

    if object["security"].is_object() {
        for key in ["ssl-verify-identity", "ssl-skip-verify"] {
            changed["from"]["security"][key] = keys["from"]["security"][key].clone();
        }
    }

    overlay(&mut keys, &changed);

    Ok(yaml::render(&keys))
}

/// `file` with another value of `enable`. Comments are lost.
///
/// # Errors
/// `file` is invalid.
pub fn with_enable(file: &str, enable: bool) -> Result<String, Error> {
    let mut keys = keys_of_file(file, &SourceConfig::parse(file)?.0)?;
    keys["enable"] = enable.into();
    Ok(yaml::render(&keys))
}

pub(crate) fn flavor_name(flavor: Flavor) -> &'static str {
    match flavor {
        Flavor::MySql => "mysql",
        Flavor::MariaDb => "mariadb",
    }
}

/// The settings of an object, under the keys of a source file.
fn keys_of_object(object: &Value) -> Result<Value, Error> {
    let purge = &object["purge"];
    let relay = &object["relay_config"];
    let replica = &object["read_replica"];

    if text(&relay["relay_dir"]).contains(MASK) {
        return Err(Error::MaskedSecret);
    }

    // Default values stay out of the file.
    let given = |key: &str| {
        relay.get(key).filter(|value| **value != "" && **value != false && **value != "relay-dir")
    };
    let unless = |key: &str, default: i64| purge.get(key).filter(|value| **value != default);

    Ok(json!({
        "source-id": object["source_name"],
        "enable": object["enable"],
        "enable-gtid": object["enable_gtid"],
        "flavor": object["flavor"],
        "enable-relay": given("enable_relay"),
        "relay-binlog-name": given("relay_binlog_name"),
        "relay-binlog-gtid": given("relay_binlog_gtid"),
        "relay-dir": given("relay_dir"),
        "from": connection::to_section(object),
        "read-replica": (!text(&replica["host"]).is_empty()).then(|| {
            json!({
                "host": replica["host"],
                "port": replica["port"],
                "validate": replica["validate"],
            })
        }),
        "purge": {
            "interval": unless("interval", 3600),
            "expires": unless("expires", 0),
            "remain-space": unless("remain_space", 15),
        },
    }))
}

/// All keys of `file`, which `parsed` was parsed from.
fn keys_of_file(file: &str, parsed: &SourceConfig) -> Result<Value, Error> {
    // The parser's message may quote a password.
    let unreadable = |_| {
        Error::Invalid(
            "the source file cannot be rewritten; use `dmctl operate-source update`".into(),
        )
    };
    let mut keys = dm_config::yaml::parse(file).map_err(unreadable)?;

    // Untyped YAML would turn a password such as `00123` into a number.
    overlay(
        &mut keys,
        &json!({
            "source-id": parsed.source_id.as_str(),
            "from": parsed.from,
            "filters": parsed.filters,
        }),
    );

    Ok(keys)
}

/// Replaces the top-level keys of `base` with those of `changes`.
fn overlay(base: &mut Value, changes: &Value) {
    for (key, value) in entries(changes) {
        base[key] = value.clone();
    }
}
