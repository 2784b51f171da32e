//! Keys of DM that are accepted but have no effect here, each with the reason. A warning is given only if the value
//! asks for something else than what happens anyway.

use super::{raw, unit};
use crate::Warning;

const COPY_IN_MEMORY: &str = "the full copy writes no files";
const ALWAYS_COMMITTED: &str = "the position is committed with every transaction";

/// One warning per key that has no effect.
pub(super) fn of(raw: &raw::Task) -> Vec<Warning> {
    let instances = || raw.mysql_instances.iter().flatten().flatten();
    let named = raw.syncers.iter().flat_map(|syncers| syncers.values().flatten());
    let syncers: Vec<&raw::Sync> = named.chain(instances().filter_map(|one| one.syncer.as_ref())).collect();
    let named = raw.loaders.iter().flat_map(|loaders| loaders.values().flatten());
    let loaders: Vec<&raw::Load> = named.chain(instances().filter_map(|one| one.loader.as_ref())).collect();
    let syncer = |given: fn(&raw::Sync) -> bool| syncers.iter().any(|syncer| given(syncer));
    let is_s3 = |loader: &&raw::Load| loader.dir.as_deref().is_some_and(unit::is_s3);
    let flushes_later = raw.experimental.as_ref().is_some_and(|raw| raw.async_checkpoint_flush == Some(true));
    let is_strict = raw.collation_compatible.as_deref() == Some("strict");
    let has_zone = raw.timezone.as_deref().is_some_and(|zone| !zone.is_empty());
    let mut warnings: Vec<Warning> = [
        ("clean-dump-file: false", raw.clean_dump_file == Some(false), COPY_IN_MEMORY),
        ("dir: s3://…", loaders.iter().any(is_s3), COPY_IN_MEMORY),
        ("queue-size", syncer(|raw| raw.queue_size.is_some()), "memory limits how far replication reads ahead"),
        ("async-checkpoint-flush", flushes_later, ALWAYS_COMMITTED),
        (
            "safe-mode-duration",
            syncer(|raw| raw.safe_mode_duration.is_some()),
            "no change is repeated after a start; if the target has rows already, set `safe-mode: true`",
        ),
        ("collation_compatible: strict", is_strict, "a DDL keeps the collations that it was written with"),
        ("timezone", has_zone, "sessions work in UTC, in which every TIMESTAMP keeps its value"),
    ]
    .into_iter()
    .filter(|(_, given, _)| *given)
    .map(|(key, _, why)| Warning::no_effect(key, why))
    .collect();
    let session = raw.target_database.iter().filter_map(|target| target.session.as_ref()).flat_map(|map| map.keys());
    let ours = session.filter(|name| ["time_zone", "sql_mode", "autocommit"].contains(&name.to_lowercase().as_str()));
    warnings.extend(ours.map(|name| {
        Warning::no_effect(
            &format!("{name} in `session`"),
            "sessions need a value of their own to keep every row as it is",
        )
    }));
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_without_effect_is_told_once_and_with_its_reason() {
        let told = |text: &str| -> Vec<String> {
            let raw: raw::Task = crate::yaml::parse(text).unwrap();
            of(&raw).into_iter().map(|warning| warning.0).collect()
        };
        assert_eq!(told("clean-dump-file: true\ncollation_compatible: loose\ntimezone: ''\n"), [""; 0]);
        let all = told(
            "clean-dump-file: false\ncollation_compatible: strict\ntimezone: '+08:00'\n\
             experimental: {async-checkpoint-flush: true}\ntarget-database: {session: {SQL_MODE: '', wait_timeout: '9'}}\n\
             loaders: {a: {dir: 's3://b/c'}}\n\
             syncers: {a: {queue-size: 9, checkpoint-flush-interval: 9}, b: {queue-size: 8, safe-mode-duration: 1s}}\n",
        );
        assert_eq!(all.len(), 8, "{all:?}");
        assert!(all.iter().all(|text| text.contains("has no effect here: ")), "{all:?}");
    }
}
