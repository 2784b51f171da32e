//! A subtask's progress according to the target: its progress rows in
//! `dm_meta.dm_applier_progress`.
//!
//! The rows are written in the same transactions as the data, so they are never ahead of it.

use anyhow::{Context, Result};
use mysql_async::{Conn, Row, prelude::Queryable};

const NO_SUCH_SCHEMA: u16 = 1049;
const NO_SUCH_TABLE: u16 = 1146;

/// All appliers of a source's main stream together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Appliers {
    pub epoch: u64,
    /// Transactions of all appliers.
    pub n_transactions: u64,
    /// All transactions up to this sequence number are committed.
    pub low_watermark: u64,
    pub low_watermark_file: String,
    pub low_watermark_offset: u64,
}

/// Epoch, transactions, the low watermark and its place; NULL without a row.
type Columns = (Option<u64>, Option<f64>, Option<u64>, Option<String>, Option<u64>);

/// `None`: the subtask has not come to the target yet.
///
/// # Errors
/// The target does not answer.
pub async fn read(conn: &mut Conn, task: &str, source: &str) -> Result<Option<Appliers>> {
    let answer = conn
        .query_first(format!(
            "SELECT MAX(epoch), SUM(row_version) + 0e0, MAX(low_watermark), \
             SUBSTRING(MAX(CONCAT(LPAD(low_watermark, 20, '0'), COALESCE(low_watermark_file, \
             ''))), 21), CAST(SUBSTRING(MAX(CONCAT(LPAD(low_watermark, 20, '0'), \
             LPAD(COALESCE(low_watermark_off, 0), 20, '0'))), 21) AS UNSIGNED) \
             FROM dm_meta.dm_applier_progress WHERE task = '{task}' AND source = '{source}' \
             AND stream = 0"
        ))
        .await;

    let row: Option<Row> = match answer {
        Err(mysql_async::Error::Server(error))
            if matches!(error.code, NO_SUCH_SCHEMA | NO_SUCH_TABLE) =>
        {
            return Ok(None);
        }
        answer => answer?,
    };
    let Some(row) = row else { return Ok(None) };
    let (epoch, row_versions, low_watermark, low_watermark_file, low_watermark_offset) =
        mysql_async::from_row_opt::<Columns>(row).ok().context("read progress rows")?;
    let Some(epoch) = epoch else { return Ok(None) };

    Ok(Some(Appliers {
        epoch,
        n_transactions: row_versions.unwrap_or_default() as u64,
        low_watermark: low_watermark.unwrap_or_default(),
        low_watermark_file: low_watermark_file.unwrap_or_default(),
        low_watermark_offset: low_watermark_offset.unwrap_or_default(),
    }))
}
