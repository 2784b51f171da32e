//! How many rows the source reads for each shape of key, according to its `Handler_read` counters.

use anyhow::{Result, ensure};
use dm_tests::{Server, ServerKind};
use mysql_async::prelude::Queryable;

use super::pair::Pair;

const N_ROWS: u64 = 10_000;
const DATES: &str =
    "ELT(1 + n % 5, '0000-00-00', '2024-00-00', '2024-02-29', '2024-02-30', '2024-03-01'), n";
const BY_DAY: &str = "PARTITION BY RANGE (TO_DAYS(a)) (PARTITION p0 VALUES LESS THAN \
                      (TO_DAYS('2024-03-01')), PARTITION p1 VALUES LESS THAN MAXVALUE)";

/// A name, the columns `a` and `b` with their key, their values in row number `n`, and the
/// partitioning.
type Shape = (&'static str, &'static str, &'static str, &'static str);

const SHAPES: [Shape; 16] = [
    ("integer", "a INT PRIMARY KEY, b INT", "n, n", ""),
    ("text", "a VARCHAR(40) PRIMARY KEY, b INT", "MD5(n), n", ""),
    ("binary", "a BINARY(16) PRIMARY KEY, b INT", "UNHEX(MD5(n)), n", ""),
    ("uuid", "a CHAR(36) NOT NULL UNIQUE, b INT", "UUID(), n", ""),
    ("decimal", "a DECIMAL(30,2) PRIMARY KEY, b INT", "n / 4, n", ""),
    ("composite", "a INT, b INT, PRIMARY KEY (a, b), KEY (b)", "n % 3, n", ""),
    ("enum_first", "a ENUM('z','y','x'), b INT, PRIMARY KEY (a, b)", "1 + n % 3, n", ""),
    ("set_first", "a SET('z','y','x'), b INT, PRIMARY KEY (a, b)", "n % 8, n", ""),
    ("bit_first", "a BIT(3), b INT, PRIMARY KEY (a, b)", "n % 3, n", ""),
    ("asc_desc", "a INT, b INT, PRIMARY KEY (a, b DESC)", "n % 3, n", ""),
    ("desc_asc", "a INT, b INT, PRIMARY KEY (a DESC, b)", "n % 3, n", ""),
    ("desc_desc", "a INT, b INT, PRIMARY KEY (a DESC, b DESC)", "n % 3, n", ""),
    ("prefix", "a TEXT, b INT, PRIMARY KEY (a(191))", "REPEAT(MD5(n), 7), n", ""),
    ("invalid_dates", "a DATE, b INT, PRIMARY KEY (a, b)", DATES, ""),
    ("partitioned_by_day", "a DATETIME, b INT, PRIMARY KEY (a, b)", DATES, BY_DAY),
    (
        "partitioned_by_key",
        "a VARCHAR(40) PRIMARY KEY, b INT",
        "MD5(n), n",
        "PARTITION BY KEY (a) PARTITIONS 8",
    ),
];

async fn handler_reads(server: &Server) -> Result<u64> {
    let mut conn = server.root().await?;
    let counters: Vec<(String, u64)> =
        conn.query("SHOW GLOBAL STATUS LIKE 'Handler_read%'").await?;
    conn.disconnect().await?;
    Ok(counters.iter().map(|(_, n_reads)| n_reads).sum())
}

/// Copies a table of `n_rows` in chunks of 500, until the target has `n_awaited`. Returns what the
/// source has read.
async fn reads(
    pair: &Pair,
    schema: &str,
    shape: Shape,
    n_rows: u64,
    n_awaited: u64,
) -> Result<u64> {
    let (_, columns, values, partitioning) = shape;
    pair.on_source(&[
        "SET SESSION sql_mode = 'ALLOW_INVALID_DATES'",
        &format!("CREATE DATABASE {schema} CHARSET utf8mb4 COLLATE utf8mb4_general_ci"),
        &format!("CREATE TABLE {schema}.t ({columns}) {partitioning}"),
        &format!(
            "INSERT INTO {schema}.t WITH RECURSIVE d AS \
             (SELECT 0 AS x UNION ALL SELECT x + 1 FROM d WHERE x < 99) SELECT {values} FROM \
             (SELECT p.x * 100 + q.x AS n FROM d p, d q) s WHERE n < {n_rows}"
        ),
        &format!("ANALYZE TABLE {schema}.t"),
    ])
    .await?;

    let before = handler_reads(&pair.source).await?;
    let run = pair.run(schema, 1, "rows: 500")?;
    if n_awaited == n_rows {
        pair.until_sync(&run).await?;
    } else {
        pair.until_copied(&run, schema, "t", n_awaited).await?;
    }

    run.drain().await?;
    let n_reads = handler_reads(&pair.source).await?.saturating_sub(before);

    if n_awaited == n_rows {
        pair.same(schema, "t", "CONCAT(a), b").await?;
    }
    pair.on_source(&[&format!("DROP DATABASE {schema}")]).await?;

    Ok(n_reads)
}

async fn splitting_is_linear_and_throttled(kind: ServerKind) -> Result<()> {
    let mut pair = Pair::start(kind).await?;
    // The counters include the queries of the catalog, which are all that the copy of one row
    // needs.
    let n_catalog_reads = reads(&pair, "one_row", SHAPES[0], 1, 1).await?;

    // With a limit, even a table that is not split is read in several pages.
    pair.lines = "throttle: {copy-rows-per-second: 40000}\n".to_owned();
    let mut unexpected = Vec::new();
    for shape in SHAPES {
        let n_reads = reads(&pair, &format!("by_{}", shape.0), shape, N_ROWS, N_ROWS).await?;
        let ratio = n_reads.saturating_sub(n_catalog_reads) as f64 / N_ROWS as f64;
        println!("{}: {}: the source read the table {ratio:.2} times", kind.as_str(), shape.0);
        // A much lower ratio would mean that the counters miss the copy.
        if !(0.5..=3.0).contains(&ratio) {
            unexpected.push((shape.0, ratio));
        }
    }
    ensure!(unexpected.is_empty(), "{unexpected:?}");

    pair.lines = "throttle: {copy-rows-per-second: 100}\n".to_owned();
    let n_reads =
        reads(&pair, "slowly", SHAPES[1], N_ROWS, 1).await?.saturating_sub(n_catalog_reads);
    println!(
        "{}: at 100 rows a second, the source read {n_reads} rows until the first had arrived",
        kind.as_str()
    );
    ensure!(n_reads < N_ROWS / 2, "{n_reads}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_reads_a_table_at_most_three_times() -> Result<()> {
    Box::pin(splitting_is_linear_and_throttled(ServerKind::MariaDb)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_reads_a_table_at_most_three_times() -> Result<()> {
    Box::pin(splitting_is_linear_and_throttled(ServerKind::MySql)).await
}
