//! The task that copies during the faults, and its database `archive_k` in source `k`.
//!
//! Every table has a second unique key. `labels` has a text key, whose order only the source knows.
//! The `parcels` of all sources are merged without a mark, so `table copy` overwrites them.

use std::{net::SocketAddrV4, ops::RangeInclusive};

use dm_tests::config_text;
use fastrand::Rng;

use super::{META, N_SOURCES, source_id};

pub(crate) const TASK: &str = "archive";
pub(crate) const TABLES: [&str; 3] = ["letters", "labels", "parcels"];
/// The source whose first copy ends before the faults begin.
pub(crate) const EARLY_SOURCE: u64 = 2;
/// The source whose first copy begins with the faults.
pub(crate) const LATE_SOURCE: u64 = 1;
/// Half of these keys and unique values are in use at first.
const N_KEYS: u64 = 600;

pub(super) fn statements(k: u64) -> Vec<String> {
    let rows: Vec<String> =
        (0..N_KEYS).step_by(2).map(|n| format!("({0}, {0}, 0)", k * N_KEYS + n)).collect();
    let mut statements = vec![format!("CREATE DATABASE archive_{k} CHARACTER SET utf8mb4")];
    for (table, key) in TABLES.into_iter().zip(["INT", "VARCHAR(9)", "INT"]) {
        statements.push(format!(
            "CREATE TABLE archive_{k}.{table} (id {key} PRIMARY KEY, u INT UNIQUE, n INT)"
        ));
        statements.push(format!("INSERT INTO archive_{k}.{table} VALUES {}", rows.join(", ")));
    }

    statements
}

/// The database and name of each target table, and the sources that feed it.
pub(crate) fn targets() -> impl Iterator<Item = (String, &'static str, RangeInclusive<u64>)> {
    let [own @ .., merged] = TABLES;
    let own =
        (1..=N_SOURCES).flat_map(move |k| own.map(|table| (format!("archive_{k}"), table, k..=k)));
    own.chain([("archive".to_owned(), merged, 1..=N_SOURCES)])
}

/// Changes every table. Keys and unique values move between chunks.
pub(crate) fn transaction(k: u64, random: &mut Rng) -> String {
    let statements = TABLES.map(|table| {
        let [id, other] = [(); 2].map(|()| k * N_KEYS + random.u64(..N_KEYS));
        match random.u8(..4) {
            0 => format!("INSERT IGNORE INTO archive_{k}.{table} VALUES ({id}, {other}, 0)"),
            1 => format!("REPLACE INTO archive_{k}.{table} VALUES ({id}, {other}, 1)"),
            2 => format!(
                "UPDATE IGNORE archive_{k}.{table} SET id = {other}, n = n + 1 WHERE id = '{id}'"
            ),
            _ => format!("DELETE FROM archive_{k}.{table} WHERE id = '{id}'"),
        }
    });

    format!("BEGIN; {}; COMMIT", statements.join("; "))
}

/// A table takes three seconds, and so at least three rounds.
pub(crate) fn task_yaml(target: SocketAddrV4) -> String {
    let names = "route-rules: [it], block-allow-list: it, mydumper-config-name: it, \
                 loader-config-name: it, syncer-config-name: it";
    let instances: Vec<String> =
        (1..=N_SOURCES).map(|k| format!("{{source-id: {}, {names}}}", source_id(k))).collect();

    format!(
        "name: {TASK}\ntask-mode: all\nmeta-schema: {META}\nignore-checking-items: [all]\n\
         target-database: {}\nmysql-instances: [{}]\n\
         block-allow-list: {{it: {{do-dbs: ['archive_*']}}}}\n\
         routes: {{it: {{schema-pattern: 'archive_*', table-pattern: parcels, \
         target-schema: archive, target-table: parcels}}}}\n\
         mydumpers: {{it: {{threads: 2, rows: 120, max-view-age: 1s}}}}\n\
         loaders: {{it: {{pool-size: 2}}}}\n\
         syncers: {{it: {{worker-count: 2, batch: 20}}}}\n\
         throttle: {{copy-rows-per-second: 100}}\n",
        config_text::database_at(*target.ip(), target.port(), "dm"),
        instances.join(", ")
    )
}
