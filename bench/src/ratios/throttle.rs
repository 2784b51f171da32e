//! How closely the rate limits are kept, and how well the back-off protects an application on the
//! source.

pub mod application;
pub mod limits;

use anyhow::Result;
use dm_tests::{Pair, ServerKind};

use super::data;

/// The length of the only large column.
const ROW_BYTES: u64 = 200;

/// A source with the table `app.t`, an empty target, and a task without validation.
async fn filled_pair(n_rows: u64) -> Result<Pair> {
    let server = |id| (ServerKind::MariaDb, data::options(id, 2));
    let mut pair = Pair::start_both(server(1), server(2)).await?;
    (pair.mode, pair.syncer) = ("all", String::new());
    pair.set_validator("mode: none, budget: 100%");

    let statements = [
        "CREATE DATABASE app",
        "CREATE TABLE app.t (id INT PRIMARY KEY, name VARCHAR(255))",
        "SET sql_log_bin = 0, unique_checks = 0, foreign_key_checks = 0",
        &format!(
            "INSERT INTO app.t SELECT seq, RPAD(seq, {ROW_BYTES}, 'x') FROM app.seq_1_to_{n_rows}"
        ),
        "ANALYZE TABLE app.t",
    ];
    pair.source.execute_as_root(&statements).await?;

    Ok(pair)
}
