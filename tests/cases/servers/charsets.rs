//! Text arrives in every charset of the sources and in every kind of target, wherever its charset
//! was said.

use std::{collections::BTreeMap, fmt::Write as _};

use anyhow::{Result, ensure};
use dm_model::quoting::push_quoted;
use dm_row::literal::{Dialect, charset::Charset};
use dm_tests::{Pair, Server, ServerKind, ServerOptions, Version};
use mysql_async::{Conn, prelude::Queryable};

/// A column keeps the characters that its charset has, and `?` for the others.
const TEXT: &str = "Zürich € ğčėåж αשعกა Ա 中文 ～〜ｶ 한 [~] 😀";

async fn charsets(conn: &mut Conn) -> Result<Vec<(String, u32)>> {
    let sql = "SELECT character_set_name, maxlen FROM information_schema.character_sets \
               WHERE character_set_name <> 'binary' ORDER BY 1";
    Ok(conn.query(sql).await?)
}

async fn text_arrives(source: Version, target: Version) -> Result<()> {
    let mut pair = Pair::start(source, target, true).await?;
    pair.mode = "all";
    let mut conn = pair.source.session().await?;
    let names: Vec<String> = charsets(&mut conn).await?.into_iter().map(|(name, _)| name).collect();

    // The tables have no key, so an UPDATE has to find its row by the text.
    let create = |table: String, charset: &str, options: &str| {
        let columns = format!("id INT, inherited VARCHAR(60), own TEXT CHARSET {charset}");
        [
            format!("CREATE TABLE {table} ({columns}) {options}"),
            format!("INSERT INTO {table} VALUES (1, '{TEXT}', '{TEXT}')"),
        ]
    };

    let mut before = Vec::new();
    let mut after = Vec::new();
    let mut schemas = Vec::new();

    for (name, other) in names.iter().zip(names.iter().cycle().skip(1)) {
        before.push(format!("CREATE DATABASE schema_{name} CHARSET {name}"));
        before.extend(create(format!("schema_{name}.copied"), other, ""));
        after.push(format!("UPDATE schema_{name}.copied SET id = 2"));
        after.extend(create(format!("schema_{name}.by_schema"), other, ""));
        after.extend(create(format!("schema_{other}.by_table"), other, &format!("CHARSET {name}")));

        after.extend([
            format!("SET character_set_server = {name}"),
            format!("CREATE DATABASE server_{name}"),
        ]);
        after.extend(create(format!("server_{name}.by_server"), other, ""));
        schemas.extend([format!("schema_{name}"), format!("server_{name}")]);
    }

    pair.on_source(&before.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    let run = pair.begin().await?;
    pair.on_source(&after.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    pair.settle_same(&run, &schemas.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    run.drain().await?;

    // A table gets the charset that its schema had at that place of the log, not the one that it
    // has today.
    pair.on_source(&["CREATE DATABASE IF NOT EXISTS schema_latin1 CHARSET cp1251"]).await?;
    for schema in ["schema_latin1", "server_latin1"] {
        let [table, row] = create(format!("{schema}.late"), "ascii", "");
        pair.on_source(&[&table, &row, &format!("ALTER DATABASE {schema} CHARSET koi8r")]).await?;
    }

    let run = pair.begin().await?;
    pair.settle_same(&run, &["schema_latin1", "server_latin1"]).await?;
    run.drain().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn text_arrives_in_mariadb() -> Result<()> {
    text_arrives(Version::newest_mysql(), Version::MARIADB_10_11).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn text_arrives_in_mysql() -> Result<()> {
    text_arrives(Version::MARIADB_10_11, Version::MYSQL_9_7).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn text_arrives_in_tidb() -> Result<()> {
    text_arrives(Version::MYSQL_9_7, Version::TIDB).await?;
    text_arrives(Version::MARIADB_10_11, Version::TIDB).await
}

/// The full copy gets text from the source in UTF-8, and replication decodes it itself. Both have
/// to agree.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_character_is_decoded_as_the_servers_do() -> Result<()> {
    let mut wrong: BTreeMap<(String, u32), u32> = BTreeMap::new();
    for kind in ServerKind::ALL {
        let server = Server::start(kind, ServerOptions::default()).await?;
        let bytes: Vec<String> = (0..256).map(|byte| format!("({byte})")).collect();
        server
            .execute(&[
                "CREATE DATABASE z",
                "CREATE TABLE z.b (n BIGINT)",
                &format!("INSERT z.b VALUES {}", bytes.join(",")),
            ])
            .await?;

        let mut conn = server.session().await?;
        for (name, n_bytes) in charsets(&mut conn)
            .await?
            .into_iter()
            .filter(|(name, _)| !name.starts_with("utf") && name != "ucs2")
        {
            for (code, text) in characters(&mut conn, &name, n_bytes).await? {
                let bytes = &code.to_be_bytes()[(code.leading_zeros() as usize / 8).min(3)..];
                let mut ours = Vec::new();
                let mut theirs = Vec::new();
                Charset::parse(&name, Dialect::TiDb)
                    .write(&[bytes, b"a", bytes].concat(), &mut ours);
                push_quoted(&mut theirs, &format!("{text}a{text}"));

                if ours != theirs {
                    wrong.extend(text.chars().map(|it| ((name.clone(), code), it.into())));
                }
            }
        }
    }

    let wrong: Vec<_> = wrong.into_iter().collect();
    let mut lines = String::new();
    for run in wrong.chunk_by(|(a, x), (b, y)| a.0 == b.0 && a.1 + 1 == b.1 && x + 1 == *y) {
        let ((name, code), character) = &run[0];
        writeln!(lines, "{name} {code:x} {character:x} {:x}", run.len())?;
    }

    ensure!(
        wrong.is_empty(),
        "worker/replication/row/src/literal/charset/differences.txt lacks:\n{lines}"
    );

    Ok(())
}

/// The codes of a charset that the server has a Unicode character for. Those of gb18030 beyond
/// U+FFFF follow a formula.
async fn characters(conn: &mut Conn, charset: &str, n_bytes: u32) -> Result<Vec<(u32, String)>> {
    let codes = [
        "SELECT n FROM z.b",
        "SELECT x.n * 256 + y.n FROM z.b x, z.b y WHERE x.n > 128 AND y.n >= 64",
        "SELECT 143 * 65536 + x.n * 256 + y.n FROM z.b x, z.b y WHERE x.n > 160 AND y.n > 160",
        "SELECT ((w.n * 256 + x.n) * 256 + y.n) * 256 + z.n FROM z.b w, z.b x, z.b y, z.b z WHERE \
         w.n BETWEEN 129 AND 132 AND x.n BETWEEN 48 AND 57 AND y.n > 128 AND z.n BETWEEN 48 AND 57",
    ];
    let codes = codes[..n_bytes as usize].join(" UNION ALL ");

    // The space behind a code shows that the code is one whole character.
    let text = format!("CONVERT(CHAR(n, 32 USING {charset}) USING utf8mb4)");
    let sql = format!(
        "SELECT n, LEFT({text}, 1) AS c FROM ({codes}) codes \
         WHERE HEX(SUBSTRING({text}, 2)) = '20' HAVING HEX(c) <> '3F'"
    );
    let mut found: Vec<(u32, String)> = conn.query(sql).await?;

    // In Shift JIS, these first bytes are whole characters.
    found.retain(|(code, _)| {
        !["sjis", "cp932"].contains(&charset) || !(0xa100..0xe000).contains(code)
    });
    ensure!(found.len() > 120, "{charset} has only {} characters", found.len());

    Ok(found)
}

const UNMAPPED_BYTES: [&str; 3] = [
    "CREATE DATABASE app",
    "CREATE TABLE app.t (id INT PRIMARY KEY, a TEXT CHARSET cp1251, b CHAR(3) CHARSET gbk, \
     c CHAR(3) CHARSET cp932)",
    "INSERT INTO app.t VALUES (1, x'E698', x'A140', x'8790'), (2, 'ж?', '中', '≒'), \
     (3, NULL, '', NULL)",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_copy_keeps_bytes_that_are_no_character() -> Result<()> {
    let mut pair = Pair::start(Version::MARIADB_10_11, Version::newest_mysql(), true).await?;
    pair.mode = "all";
    pair.on_source(&UNMAPPED_BYTES).await?;

    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await?;
    ensure!(
        pair.number_on_target(
            "SELECT id FROM app.t WHERE CONCAT(HEX(a), HEX(b), HEX(c)) = 'E698A1408790'"
        )
        .await?
            == 1
    );

    run.drain().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn tidb_takes_no_bytes_without_a_character() -> Result<()> {
    let mut pair = Pair::start(Version::MARIADB_10_11, Version::TIDB, true).await?;
    pair.mode = "all";
    pair.on_source(&UNMAPPED_BYTES).await?;
    let report = pair.spawn().await?.failure().await?.report;
    ensure!(report.to_string().contains("USING utf8mb4"), "{report}");

    pair.on_source(&[
        "UPDATE app.t SET a = CONVERT(a USING utf8mb4), b = CONVERT(b USING utf8mb4)",
    ])
    .await?;

    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await?;
    run.drain().await
}
