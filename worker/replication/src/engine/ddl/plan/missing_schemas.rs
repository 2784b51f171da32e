//! Adds `CREATE DATABASE IF NOT EXISTS` when a route sends a new or renamed table to a different
//! target database. No statement of the source would create that database, so it is created with
//! the table, as in the full copy.
//!
//! For example, with a table route from `shop.t` to `dw.t`, `CREATE TABLE shop.t` first creates
//! `dw`.

use dm_ddl::{Piece, StatementKind, ZoneUse};
use dm_fence::DdlEffect;
use dm_model::quoting::quote_identifier;

use super::DdlPlanner;
use crate::engine::{Error, read::Part};

impl DdlPlanner<'_> {
    /// What has to run before `parts`, which the target executes for `pieces`.
    pub(super) fn missing_schemas(
        &self,
        pieces: &[Piece],
        parts: &[Part],
    ) -> Result<Vec<Part>, Error> {
        let mut missing = Vec::new();
        for piece in pieces {
            let new = if piece.kind() == StatementKind::CreateTable {
                piece.target()
            } else {
                piece.renamed_to()
            };
            let Some(new) = new else { continue };
            let Some(target) = self.target_of(&new)? else { continue };

            let is_moved = !self
                .config
                .router
                .route_schema(&new.schema)
                .is_ok_and(|schema| schema == target.schema);

            if is_moved && parts.iter().any(|part| part.targets.contains(&target)) {
                missing.push(Part {
                    sql: format!(
                        "CREATE DATABASE IF NOT EXISTS {}",
                        quote_identifier(&target.schema)
                    ),
                    // Declare only the new table as changed, so that rows of the database's other
                    // tables need not wait.
                    targets: vec![target],
                    target_schemas: Vec::new(),
                    effect: DdlEffect::Repeatable,
                    zone_use: ZoneUse::Nothing,
                    // 1007, "database exists", counts as success. The statement is not even sent if
                    // the database exists.
                    ignorable: &[1007],
                    if_unsupported: None,
                    n_fallbacks: 0,
                    converts_charset: false,
                    index_planner: None,
                    guard: None,
                });
            }
        }

        Ok(missing)
    }
}
