//! Words that one server takes as a name and another reserves: a DDL of the first is understood by
//! the second.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use dm_ddl::{ParseContext, pieces};
use dm_tests::{Server, ServerOptions, Version};
use futures::future::try_join_all;
use mysql_async::{Conn, prelude::Queryable};

/// Whether the server can read the statement.
async fn understands(conn: &mut Conn, sql: &str) -> Result<bool> {
    match conn.query_drop(format!("PREPARE s FROM '{sql}'")).await {
        Ok(()) => Ok(true),
        Err(mysql_async::Error::Server(error)) if error.code == 1064 => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// A server, and which of the words it takes as a column's name without quotes.
struct Asked {
    server: Server,
    free: BTreeSet<String>,
}

async fn ask(server: Server, words: &BTreeSet<String>) -> Result<Asked> {
    let mut conn = server.root().await?;
    let mut free = BTreeSet::new();
    for word in words {
        if understands(&mut conn, &bare(word)).await? {
            free.insert(word.clone());
        }
    }

    Ok(Asked { server, free })
}

fn bare(word: &str) -> String {
    format!("CREATE TABLE z.t (a INT, {word} INT)")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_without_quotes_is_a_name_to_every_server() -> Result<()> {
    let servers =
        try_join_all(Version::ALL.map(|version| Server::start(version, ServerOptions::default())))
            .await?;
    let mut words = BTreeSet::new();

    for server in &servers {
        server.execute_as_root(&["CREATE DATABASE z"]).await?;
        // MySQL 5.7 has no such list
        if server.version() != Version::MYSQL_5_7 {
            let known: Vec<String> =
                server.root().await?.query("SELECT word FROM information_schema.keywords").await?;
            words.extend(known.into_iter().map(|word| word.to_ascii_uppercase()));
        }
    }

    words.retain(|word| word.starts_with(|c: char| c.is_ascii_alphabetic()));
    let asked = try_join_all(servers.into_iter().map(|server| ask(server, &words))).await?;
    let mut wrong = Vec::new();
    for Asked { server, free } in &asked {
        let mut conn = server.root().await?;
        let of_others: BTreeSet<&String> = asked.iter().flat_map(|other| &other.free).collect();
        for word in of_others.into_iter().filter(|word| !free.contains(*word)) {
            let replicated =
                pieces(&bare(word), &ParseContext::default(), "z")?[0].rename(&Clone::clone);
            if !understands(&mut conn, &replicated).await? {
                wrong.push(format!("{word} on {}", server.version()));
            }
        }
    }

    ensure!(
        wrong.is_empty(),
        "reserved and not quoted, see core/sql/ddl/src/piece/reserved.rs: {wrong:?}"
    );

    Ok(())
}
