//! The demo's data on real servers: after the writers, an exact copy compares as equal, and every
//! kind of difference is detected. The copy is made with plain statements, without masters or
//! workers.

use std::time::Duration;

use anyhow::{Context, Result};
use dm_demo::{
    environment::Environment,
    markers,
    shop::{self, SHARD_STRIDE, SHOPS},
    writer::Writer,
};
use dm_tests::rows::{
    Differences,
    read::{self, TableAt},
};
use mysql_async::{Conn, Row, Value, prelude::Queryable};

const N_SHARD_ROWS: u64 = 300;

async fn copy_table(source: &mut Conn, from: &str, target: &mut Conn, to: &str) {
    let create: Option<(String, String)> =
        source.query_first(format!("SHOW CREATE TABLE {from}")).await.unwrap();
    let (_, create) = create.unwrap();
    let (_, columns) = create.split_once('(').unwrap();
    target.query_drop(format!("CREATE TABLE IF NOT EXISTS {to} ({columns}")).await.unwrap();

    let rows: Vec<Row> = source.query(format!("SELECT * FROM {from}")).await.unwrap();
    for rows in rows.chunks(200) {
        let literal = |row: &Row| {
            let values: Vec<String> =
                (0..row.len()).map(|column| value_literal(row.as_ref(column).unwrap())).collect();
            format!("({})", values.join(","))
        };
        let rows: Vec<String> = rows.iter().map(literal).collect();
        target.query_drop(format!("INSERT INTO {to} VALUES {}", rows.join(","))).await.unwrap();
    }
}

fn value_literal(value: &Value) -> String {
    match value {
        Value::NULL => "NULL".to_owned(),
        // Text and not a hexadecimal literal, which would be a number in a column of numbers.
        Value::Bytes(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) => format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''")),
            Err(_) => {
                format!("x'{}'", bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
            }
        },
        other => panic!("the text protocol gave {other:?}"),
    }
}

/// Uses the test kit's comparison, on which the fault-injection tests rely.
async fn compare(env: &Environment) -> Result<Differences> {
    let target = |table| TableAt::new(env.target().root_opts(), "shop", table);
    let mut orders = Vec::new();
    let mut events = Vec::new();

    for shop in &SHOPS {
        let opts = env.source(shop)?.root_opts();
        orders.extend(
            shop.shards
                .map(|shard| TableAt::new(opts.clone(), shop.schema, format!("orders_{shard}"))),
        );

        if shop.has_events {
            events.push(TableAt::new(opts, shop.schema, "events"));
        }
    }

    let mut found =
        read::keyed(&orders, &target("orders"), "id").await.context("compare orders")?;
    found.add(read::keyless(&events, &target("events")).await.context("compare events")?);

    Ok(found)
}

#[tokio::test]
async fn an_exact_copy_is_equal_and_every_difference_is_found() {
    let env = Environment::start(dm_tests::Version::MARIADB_10_11).await.unwrap();
    let n_rows = env.fill(N_SHARD_ROWS).await.unwrap();
    let mut writers = Vec::new();
    for (shop, seed) in SHOPS.iter().zip(1..) {
        let opts = env.source(shop).unwrap().root_opts();
        writers.push(Writer::start(opts, shop, N_SHARD_ROWS, 2000, seed).await.unwrap());
    }

    tokio::time::sleep(Duration::from_millis(500)).await;
    for writer in writers {
        let counts = writer.stop().await.unwrap();
        assert!(counts.n_rows > 0 && counts.n_transactions > 0, "{counts}");
    }

    let ends = markers::write(&env).await.unwrap();
    assert_eq!(ends.len(), SHOPS.len());

    let mut target = shop::connect(env.target().root_opts()).await.unwrap();
    target.query_drop("CREATE DATABASE shop CHARACTER SET utf8mb4").await.unwrap();

    for shop in &SHOPS {
        let mut source = shop::connect(env.source(shop).unwrap().root_opts()).await.unwrap();
        for shard in shop.shards {
            copy_table(&mut source, &shop.orders(shard), &mut target, "shop.orders").await;
        }

        if shop.has_events {
            copy_table(&mut source, &format!("{}.events", shop.schema), &mut target, "shop.events")
                .await;
        }
    }

    markers::wait(&env, Duration::from_secs(1)).await.unwrap();
    let found = compare(&env).await.unwrap();
    assert!(found.is_equal(), "{found:#?}");
    assert_eq!(found.n_sources, found.n_target);
    assert!(found.n_sources > n_rows / 2, "{found:?}");

    let some_id = |shard: u64| shard * SHARD_STRIDE + 9_999_999;
    for sql in [
        format!("DELETE FROM shop.orders WHERE id = {}", some_id(1)),
        format!(
            "UPDATE shop.orders SET placed_at = placed_at + INTERVAL 1 MICROSECOND WHERE id = {}",
            some_id(5)
        ),
        format!("UPDATE shop.orders SET token = x'00' WHERE id = {}", some_id(8)),
        "INSERT INTO shop.orders SELECT 7, customer, note, amount, state, placed_at, changed_at, \
         attributes, weight, token FROM shop.orders LIMIT 1"
            .to_owned(),
        "INSERT INTO shop.events SELECT * FROM shop.events WHERE kind = -1".to_owned(),
        "DELETE FROM shop.events WHERE kind = 3 LIMIT 2".to_owned(),
    ] {
        target.query_drop(sql).await.unwrap();
    }

    let found = compare(&env).await.unwrap();
    assert_eq!((found.n_missing, found.n_different, found.n_doubled), (3, 2, 2), "{found:#?}");
    assert_eq!(found.n_lost(), 5);
    target.disconnect().await.unwrap();
}
