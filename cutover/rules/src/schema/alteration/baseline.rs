//! The table definitions that both sides had at a cutover, as lines of text. Tenants and shards
//! have many equal tables, so a definition is stored once, under its hash.
//!
//! This baseline lets a rollback determine what the application has changed in the target since
//! then.

use std::collections::BTreeMap;

use dm_model::TableName;
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::tokens::Tokens;

/// Followed by a JSON array: a hash, and its [`body`].
const DEFINITION: &str = "definition ";
/// Followed by a JSON array: the database and name in the source, and the hashes of both sides.
const TABLE: &str = "table ";
const HASH_BYTES: usize = 16;

/// The parsed lines. Lines of other kinds are skipped.
#[derive(Debug, Default)]
pub struct Baseline {
    bodies: BTreeMap<String, String>,
    tables: BTreeMap<TableName, [String; 2]>,
}

impl Baseline {
    /// The lines for the source's `table`, given its [`body`] there and in the target.
    pub fn lines(table: &TableName, bodies: [&str; 2]) -> [String; 3] {
        let [one, two] = bodies.map(|body| hex::encode(&Sha256::digest(body)[..HASH_BYTES]));
        [
            format!("{DEFINITION}{}", json!([one, bodies[0]])),
            format!("{DEFINITION}{}", json!([two, bodies[1]])),
            format!("{TABLE}{}", json!([table.schema, table.table, one, two])),
        ]
    }

    pub fn parse<'a>(lines: impl IntoIterator<Item = &'a str>) -> Self {
        let mut this = Self::default();
        for line in lines {
            let fields = |prefix| -> Vec<String> {
                let text = line.strip_prefix(prefix);
                text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
            };

            if let Ok([hash, body]) = <[String; 2]>::try_from(fields(DEFINITION)) {
                this.bodies.insert(hash, body);
            } else if let Ok([schema, table, one, two]) = <[String; 4]>::try_from(fields(TABLE)) {
                this.tables.insert(TableName::new(schema, table), [one, two]);
            }
        }

        this
    }

    /// The bodies that the source's `table` had there and in the target.
    pub fn bodies(&self, table: &TableName) -> Option<[&str; 2]> {
        let [one, two] = self.tables.get(table)?;
        Some([self.bodies.get(one)?, self.bodies.get(two)?].map(String::as_str))
    }
}

/// A SHOW CREATE TABLE under a fixed name, and without the counters that change by themselves.
pub fn body(create_sql: &str) -> String {
    let tokens = Tokens::new(create_sql);
    let Some(open) = tokens.find(0, &["("]) else { return create_sql.to_owned() };
    let mut text = "CREATE TABLE `t` (".to_owned();
    let mut start = tokens.end(open).unwrap_or(0);

    for idx in tokens.group_end(open + 1)..tokens.len() {
        if tokens.is(idx, &["AUTO_INCREMENT", "="]) || tokens.is(idx, &["AUTO_RANDOM_BASE", "="]) {
            let end = tokens.end(idx).unwrap_or(start) - tokens.text(idx).len();
            text.push_str(create_sql[start..end].trim_end_matches(' '));
            start = tokens.end(idx + 2).unwrap_or(create_sql.len());
        }
    }

    // TiDB prints AUTO_RANDOM_BASE in a comment of its own, which is empty now.
    (text + &create_sql[start..]).replace(" /*T![auto_rand_base] */", "")
}
