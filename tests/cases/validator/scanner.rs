//! The connection that reads chunks, against the client library.

use anyhow::{Result, ensure};
use dm_mysql::inspector::{Inspector, Scanner};

use crate::validator::fixture::{Records, mariadb_pair};

#[tokio::test]
async fn a_result_is_complete_or_an_error() -> Result<()> {
    let pair = mariadb_pair("").await?;
    pair.source.execute_as_root(&["SET GLOBAL max_allowed_packet = 33554432"]).await?;

    let config = Records::of(&pair)?.0.from;
    let mut inspector = Inspector::connect(&config).await?;
    let mut scanner = Scanner::connect(&config, inspector.facts(), &[]).await?;
    let owned = |row: &[Option<&[u8]>]| {
        row.iter().map(|value| value.map(<[u8]>::to_vec)).collect::<Vec<_>>()
    };

    for sql in [
        "SELECT REPEAT(x'ff', seq % 300), NULLIF(seq % 2, 0), 1 / 0 FROM app.seq_0_to_5000",
        "SELECT 1 FROM DUAL WHERE FALSE",
        "SELECT REPEAT(x'fe', 1 << 8 * seq) FROM app.seq_0_to_3",
    ] {
        let mut found = Vec::new();
        let mut expected = Vec::new();
        scanner.read_rows(sql, |row| found.push(owned(row))).await?;
        inspector.read_rows(sql, |row| expected.push(owned(row))).await?;
        ensure!(found == expected, "{sql}");
    }

    for (sql, number) in [
        ("SELECT REPEAT('a', 1 << 26)", None),
        ("SELECT EXP(seq) FROM app.seq_1_to_999", Some(1690)),
    ] {
        let mut scanner = Scanner::connect(&config, inspector.facts(), &[]).await?;
        ensure!(
            scanner.read_rows(sql, |_| ()).await.is_err_and(|error| error.number() == number),
            "{sql}"
        );
    }

    Ok(())
}
