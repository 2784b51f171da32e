//! What `ON DELETE CASCADE` costs: the same backlog with foreign keys, and with an application that
//! deletes the children itself. One transaction in a hundred deletes a parent, with children and
//! grandchildren.

use std::{io::Write, time::Instant};

use anyhow::Result;
use dm_tests::{Pair, ServerKind};

use super::{
    Options, data,
    measurements::{Goal, Series, Verdicts},
};

/// Who deletes the children in the source.
#[derive(Debug, Clone, Copy)]
enum Deleter {
    ForeignKeys,
    Application,
}

/// # Errors
/// A server fails, or the target ends with other rows than the source.
pub async fn run(options: &Options, out: &mut dyn Write, verdicts: &mut Verdicts) -> Result<()> {
    let n_transactions = if options.quick { 40_000 } else { 100_000 };
    writeln!(out, "cascades: {n_transactions} transactions, one in a hundred deletes a parent")?;

    let mut ratios = Series::default();
    for repetition in 1..=options.n_repetitions() {
        let with = rate(Deleter::ForeignKeys, n_transactions).await?;
        let without = rate(Deleter::Application, n_transactions).await?;
        writeln!(
            out,
            "  repetition {repetition}: {with:.0} transactions/s with cascades, \
             {without:.0} without"
        )?;
        ratios.push(with / without);
    }

    verdicts.add(
        "cascades: speed over that without foreign keys".to_owned(),
        Goal::AtLeast(0.5),
        "×",
        ratios,
    );

    Ok(())
}

/// Transactions per second while the worker catches up.
async fn rate(deleter: Deleter, n_transactions: u32) -> Result<f64> {
    let server = |flush| (ServerKind::MariaDb, data::options(1, flush));
    let mut pair = Pair::start_both(server(0), server(1)).await?;
    (pair.mode, pair.syncer) = ("all", String::new());
    pair.set_validator("mode: none");

    let child = |name: &str, parent: &str| {
        let key = match deleter {
            Deleter::ForeignKeys => {
                format!("FOREIGN KEY (up) REFERENCES app.{parent} (id) ON DELETE CASCADE")
            }
            Deleter::Application => "KEY (up)".to_owned(),
        };
        format!("CREATE TABLE app.{name} (id INT PRIMARY KEY, up INT, note CHAR(32), {key})")
    };

    let orders = "CREATE TABLE app.orders (id INT PRIMARY KEY)";
    pair.on_source(&[
        "CREATE DATABASE app",
        orders,
        &child("line", "orders"),
        &child("note", "line"),
    ])
    .await?;
    pair.begin().await?.drain().await?;

    let delete_children = match deleter {
        Deleter::ForeignKeys => "",
        Deleter::Application => {
            "DELETE FROM app.note WHERE up = n - 50; DELETE FROM app.line WHERE up = n - 50;"
        }
    };

    let backlog = format!(
        "FOR n IN 1..{n_transactions} DO START TRANSACTION; INSERT INTO app.orders VALUES (n); \
         INSERT INTO app.line VALUES (n, n, MD5(n)), (-n, n, MD5(-n)); \
         INSERT INTO app.note VALUES (n, n, MD5(n)); \
         IF n % 100 = 0 THEN {delete_children} DELETE FROM app.orders WHERE id = n - 50; END IF; \
         COMMIT; END FOR"
    );
    pair.on_source(&[&backlog]).await?;

    let begun = Instant::now();
    let run = pair.spawn().await?;
    pair.settle(&run).await?;

    let seconds = begun.elapsed().as_secs_f64();
    run.drain().await?;
    pair.same(&["app"]).await?;

    Ok(f64::from(n_transactions) / seconds)
}
