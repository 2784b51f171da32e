//! Reads from real servers which characters their collations call equal, and writes the file that
//! conflict keys use.
//!
//! `cargo run -p dm-tests --example collations` starts MySQL and MariaDB, reads all their
//! collations (some minutes) and says whether the file is still right; `-- write` writes it.
//! Addresses of running servers (`mysql://root@127.0.0.1:3306`) may follow, MySQL before MariaDB,
//! to compare other versions. `cases/servers/collations.rs` tests the file with texts on every run.

mod pack;
mod tokens;
mod weights;

use std::{collections::BTreeMap, path::Path};

use anyhow::{Context as _, Result, bail};
use dm_tests::{MariaDb, MySql};
use mysql_async::{Conn, Opts, prelude::Queryable};

use self::{
    pack::{File, Table},
    tokens::{Tokens, tokens},
    weights::{Contraction, Cut, Weights, contractions, prepare, weights},
};

const FILE: &str = "../core/sql/ddl/src/fold/classes.bin";
/// Beyond these planes nothing has a weight of its own. `classes.rs` knows the characters there
/// that have none at all.
const ASSIGNED: &str = "n < 0x30000";
const UNASSIGNED: u32 = 0x40000;

/// Letters that languages contract, and what stands between and above them.
const LETTERS: &str = "IN (39, 45, 183, 8217) OR {} BETWEEN 65 AND 90 OR {} BETWEEN 97 AND 122 OR \
                       {} BETWEEN 192 AND 383 OR {} BETWEEN 416 AND 432 OR {} BETWEEN 452 AND 501 \
                       OR {} BETWEEN 768 AND 808 OR {} BETWEEN 1024 AND 1119";

/// Vowels and marks that change what they stand beside: characters of one script lie together.
const NEIGHBOURS: &str = "y.n BETWEEN (x.n >> 8) << 8 AND ((x.n >> 8) << 8) + 255 AND \
                          (x.n BETWEEN 0x600 AND 0x6FF OR x.n BETWEEN 0x900 AND 0x1BFF OR x.n \
                          BETWEEN 0xAA80 AND 0xAADF OR x.n BETWEEN 0x11000 AND 0x119FF)";

/// No list of tokens says what is equal: Czech has several passes over a text, Thai changes the
/// order of vowels, and GB 18030 takes `WÜ` for `WüW`.
const WITHOUT_CLASSES: [&str; 4] =
    ["latin2_czech_cs", "cp1250_czech_cs", "tis620_thai_ci", "gb18030_chinese_ci"];

/// Its weights put characters of as many strokes into one class, but it compares by code.
const BIG5: &str = "big5_chinese_ci";

#[tokio::main]
async fn main() -> Result<()> {
    let mut arguments: Vec<String> = std::env::args().skip(1).collect();
    let write = arguments.first().is_some_and(|first| first == "write");
    if write {
        arguments.remove(0);
    }

    let mut file = File::default();
    if arguments.is_empty() {
        let mysql = MySql::start().await?;
        let mariadb = MariaDb::start().await?;
        let mut mysql = mysql.root().await?;
        let mut mariadb = mariadb.root().await?;
        let (of_mysql, of_mariadb) = tokio::try_join!(read(&mut mysql), read(&mut mariadb))?;
        of_mysql.into_iter().chain(of_mariadb).for_each(|(name, table)| file.add(&name, table));
    }

    for address in &arguments {
        let tables = read(&mut Conn::new(Opts::from_url(address)?).await?).await?;
        tables.into_iter().for_each(|(name, table)| file.add(&name, table));
    }

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(FILE);
    let bytes = file.bytes();
    println!("{} tables, {} bytes", file.n_tables(), bytes.len());

    if write {
        std::fs::write(path, bytes)?;
    } else if std::fs::read(path)? != bytes {
        bail!(
            "the servers compare in other ways than the file says: run this with `write`, \
             and look at what changed"
        );
    }

    Ok(())
}

async fn read(conn: &mut Conn) -> Result<Vec<(String, Table)>> {
    prepare(conn).await?;
    let is_mariadb = conn
        .query_first::<String, _>("SELECT VERSION()")
        .await?
        .is_some_and(|v| v.contains("Maria"));

    let sql = "SELECT IFNULL(character_set_name, 'utf8mb4'), collation_name \
               FROM information_schema.collations ORDER BY id";
    let sql = if is_mariadb {
        sql.to_owned()
    } else {
        sql.replace("ORDER BY id", "ORDER BY collation_name LIKE '%0900%', id")
    };

    let collations: Vec<(String, String)> = conn.query(sql).await?;
    let mut tables = Vec::new();
    let mut roots = BTreeMap::new();

    for (charset, collation) in collations {
        if !has_table(&charset, &collation) {
            continue;
        }

        let table = if charset == "utf8mb4" {
            unicode(conn, &collation, &mut roots).await?
        } else {
            other(conn, &charset, &collation).await?
        };
        eprintln!("{collation}: {} characters", table.tokens.len());
        tables.push((collation, table));
    }

    conn.query_drop("DROP DATABASE weights").await?;
    let big5 =
        tables.iter().find(|(name, _)| name == "big5_bin").map(|(_, table)| without_case(table));
    tables.extend(big5.map(|table| (BIG5.to_owned(), table)));

    Ok(tables)
}

/// As Big5 is compared: everything by its code, but letters of ASCII without case, and two signs as
/// letters.
fn without_case(table: &Table) -> Table {
    let class = |(c, tokens): (&u32, &Vec<u32>)| {
        let letter = match char::from_u32(*c) {
            Some('`') => 'E',
            Some('~') => 'Y',
            Some(c @ 'a'..='z') => c.to_ascii_uppercase(),
            Some(_) | None => return (*c, tokens.clone()),
        };
        (*c, vec![u32::from(letter)])
    };
    Table { tokens: table.tokens.iter().map(class).collect(), outside: table.outside }
}

/// Collations that tell more apart (accents, case, trailing spaces) share the table of the one that
/// does not.
fn has_table(charset: &str, collation: &str) -> bool {
    let is_finer = collation.contains("nopad")
        || collation.ends_with("_ai_cs")
        || collation.contains("_as_c") && !collation.contains("_ja_")
        || collation.ends_with("_w2");
    let is_of_utf8mb4 =
        !["utf8", "utf8mb3", "ucs2", "utf16", "utf16le", "utf32", "binary"].contains(&charset);
    let is_bytes = charset == "utf8mb4" && collation.ends_with("_bin");

    is_of_utf8mb4
        && !is_finer
        && !is_bytes
        && !collation.ends_with("_ks")
        && collation != BIG5
        && !WITHOUT_CLASSES.contains(&collation)
}

async fn unicode(
    conn: &mut Conn,
    collation: &str,
    roots: &mut BTreeMap<&'static str, Root>,
) -> Result<Table> {
    let assigned = format!("{ASSIGNED} OR n = {UNASSIGNED}");
    if collation.contains("general") {
        let weights = weights(conn, "utf8mb4", collation, Cut::Pairs, &assigned).await?;
        return Ok(table(tokens(&weights, &[]), UNASSIGNED));
    }

    let (version, name) = [
        ("0900", "utf8mb4_0900_ai_ci"),
        ("uca1400", "uca1400_ai_ci"),
        ("520", "utf8mb4_unicode_520_ci"),
    ]
    .into_iter()
    .find(|(version, _)| collation.contains(version))
    .unwrap_or(("400", "utf8mb4_unicode_ci"));

    if !roots.contains_key(version) {
        let weights = weights(conn, "utf8mb4", name, Cut::Uca, &assigned).await?;

        // MySQL's and the older ones have none: they were asked, which takes long.
        let is_newest = version == "uca1400";
        let found = if is_newest {
            contractions(conn, "utf8mb4", name, Cut::Uca, NEIGHBOURS).await?
        } else {
            Vec::new()
        };
        let pairs = found.iter().map(|pair| format!("({},{})", pair.first, pair.second)).collect();
        roots.insert(version, Root { weights, pairs });
    }

    let root = roots.get(version).context("read above")?;
    let changed = format!(
        "({assigned}) AND WEIGHT_STRING(c COLLATE {collation}) <> WEIGHT_STRING(c COLLATE {name})"
    );
    let mut all = root.weights.clone();
    all.extend(weights(conn, "utf8mb4", collation, Cut::Uca, &changed).await?);

    let mut found = contractions(conn, "utf8mb4", collation, Cut::Uca, &letters()).await?;
    if !root.pairs.is_empty() {
        let condition = format!("(x.n, y.n) IN ({})", root.pairs.join(","));
        found.extend(contractions(conn, "utf8mb4", collation, Cut::Uca, &condition).await?);
    }

    Ok(table(tokens(&all, &found), UNASSIGNED))
}

/// What the languages of one version of Unicode's collation have in common.
struct Root {
    weights: Weights,
    /// Characters that contract.
    pairs: Vec<String>,
}

fn letters() -> String {
    let of = |n: &str| format!("({n} {})", LETTERS.replace("{}", n));
    format!("{} AND {}", of("x.n"), of("y.n"))
}

async fn other(conn: &mut Conn, charset: &str, collation: &str) -> Result<Table> {
    let n_bytes: u8 = conn
        .query_first(format!(
            "SELECT maxlen FROM information_schema.character_sets \
             WHERE character_set_name = '{charset}'"
        ))
        .await?
        .unwrap_or(1);
    let cut = match (n_bytes, collation.contains("unicode")) {
        (_, true) => Cut::Uca,
        (1, false) => Cut::Bytes,
        (_, false) => Cut::Whole,
    };

    // A server writes `?` for what the charset does not have.
    let condition = format!(
        "{ASSIGNED} AND (n = 63 OR CONVERT(c USING {charset}) <> CONVERT('?' USING {charset}))"
    );
    let weights = weights(conn, charset, collation, cut, &condition).await?;
    let mut found: Vec<Contraction> = Vec::new();

    if n_bytes == 1 {
        let numbers: Vec<String> = weights.keys().map(u32::to_string).collect();
        let all = numbers.join(",");
        found = contractions(
            conn,
            charset,
            collation,
            cut,
            &format!("x.n IN ({all}) AND y.n IN ({all})"),
        )
        .await?;
    }

    let tokens = tokens(&weights, &found);
    if charset == "gb18030" {
        return Ok(Table { tokens, outside: None });
    }

    Ok(table(tokens, u32::from('?')))
}

/// `example` is a character like all those that are not listed.
fn table(tokens: Tokens, example: u32) -> Table {
    let outside = match tokens.get(&example).map(Vec::as_slice) {
        Some([token]) if *token != example || example == u32::from('?') => Some(*token),
        _ => None,
    };
    let unlisted = |c: u32| [outside.unwrap_or(c)];

    Table {
        tokens: tokens.into_iter().filter(|(c, tokens)| *tokens != unlisted(*c)).collect(),
        outside,
    }
}
