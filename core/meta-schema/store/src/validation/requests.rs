//! What a cutover asks of the validator for single tables. The requests count only while the
//! validator is urgent.

use std::collections::BTreeSet;

use dm_model::{TableName, quoting::literal};
use dm_mysql::{Result, change_log::Change};
use dm_validation::record::Rescan;

use super::{ValidationStore, decode, encode};
use crate::fence::{ensure_meta_tables, tables::VALIDATION};

/// The table of an earlier release lacks the columns.
const ER_BAD_FIELD_ERROR: u16 = 1054;

/// The requests of a cutover.
#[derive(Debug, Default)]
pub struct Requests {
    /// The source tables whose changes the validator counts, but does not compare (see
    /// `dm_cutover::proof::unindexed`). This is unrelated to replication's postponed transactions.
    pub postponed: BTreeSet<TableName>,
    /// The scans to run, in this order.
    pub rescans: Vec<Rescan>,
}

impl ValidationStore {
    /// It takes one round trip, because the validator calls it in the outage.
    pub async fn requests(&mut self) -> Result<Requests> {
        let columns = "COALESCE(postponed, '[]'), COALESCE(rescans, '[]')";
        let row = match self.select::<(String, String)>(columns, VALIDATION, "").await {
            Err(error) if error.number() == Some(ER_BAD_FIELD_ERROR) => None,
            rows => rows?.pop(),
        };
        let Some((postponed, rescans)) = row else { return Ok(Requests::default()) };

        Ok(Requests {
            postponed: decode(VALIDATION, "postponed", &postponed)?,
            rescans: decode(VALIDATION, "rescans", &rescans)?,
        })
    }

    /// Replaces [`Requests::postponed`]. The validator then compares what it has postponed of other
    /// tables.
    pub async fn postpone(&mut self, tables: &BTreeSet<TableName>) -> Result<()> {
        if self.requests().await?.postponed == *tables {
            return Ok(());
        }

        ensure_meta_tables(&mut self.conn, &self.scope.meta_schema).await?;

        let sql = format!(
            "UPDATE {} SET postponed = {} WHERE {}",
            self.scope.table(VALIDATION),
            literal(&encode(tables)),
            self.scope.condition()
        );
        Change::begin(&self.conn, &sql).end(self.write(&sql).await).map(drop)
    }
}
