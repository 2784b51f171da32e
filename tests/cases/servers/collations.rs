//! Texts that are equal for a server have the same conflict key, in every collation of MySQL and
//! MariaDB.
//!
//! The server groups some thousand short texts by equality. All texts of a group must give the same
//! bytes for the key. In the most common collations, the same is checked for the weight of every
//! character.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::{Context as _, Result, ensure};
use dm_row::{
    keys::collation::{Fold, fold_of_collation, push_folded},
    literal::Dialect,
};
use dm_tests::{Server, ServerKind, ServerOptions};
use mysql_async::{Conn, prelude::Queryable};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

/// Each text uses characters from only one of these sets, so that many texts are equal. The sets
/// have accents, digits of other scripts, characters that expand or are ignored, character
/// sequences with a special order in one language, vowels that are sorted after the next consonant,
/// characters above U+FFFF, and characters that matter at the end of a text.
const ALPHABETS: [&str; 20] = [
    "aAàÀäÄåÅæÆeE\u{301}\u{308}",
    "sSßẞzſŠ",
    "0〇０①⓪٠1１",
    "cChHčČkK",
    "dDzZžŽsSðÐđ",
    "aAáåeyuüű",
    "lL·ljnNñŋǇǈ",
    "иИйЙ\u{306}ёеЕ\u{308}",
    "αΑάᾳ\u{345}ςσΣ",
    "中国國〇国\u{F967}不",
    "가각\u{1100}\u{1161}\u{11A8}",
    "เกไมก",
    "ひヒﾋびビ\u{3099}ー",
    "😀😃\u{1D400}\u{10400}\u{10428}",
    "a \t\u{A0}\u{3000}",
    "a\u{0}\u{1}\u{AD}\u{200D}-'",
    "vVwWüÜyY",
    "oOöÖøØœŒeE",
    "ا\u{653}آأ\u{654}",
    "gGyYiIİıİ",
];

fn texts(seed: u64) -> Vec<String> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut texts = BTreeSet::new();
    for alphabet in ALPHABETS {
        let letters: Vec<char> = alphabet.chars().collect();
        for _ in 0..150 {
            let n = random.random_range(1..=4);
            texts.insert((0..n).filter_map(|_| letters.choose(&mut random)).collect::<String>());
        }
    }

    texts.into_iter().collect()
}

/// Groups of texts that are equal for the server. Each text is given by its index in the list.
async fn groups(conn: &mut Conn, charset: &str, collation: &str) -> Result<Vec<Vec<usize>>> {
    let sql = format!(
        "SELECT GROUP_CONCAT(id) FROM texts.t \
         GROUP BY CONVERT(text USING {charset}) COLLATE {collation} HAVING COUNT(*) > 1"
    );
    let rows: Vec<String> = conn.query(sql).await.with_context(|| collation.to_owned())?;
    rows.iter().map(|row| row.split(',').map(|id| Ok(id.parse()?)).collect()).collect()
}

fn folded(fold: Fold, text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    push_folded(fold, text, &mut out);
    out
}

async fn compare(kind: ServerKind, dialect: Dialect) -> Result<()> {
    let seed = rand::random();
    println!("seed {seed}");

    let texts = texts(seed);
    let server = Server::start(kind, ServerOptions::default()).await?;
    let mut conn = server.root().await?;
    conn.query_drop("SET NAMES utf8mb4").await?;
    conn.query_drop("SET SESSION group_concat_max_len = 1000000, sql_mode = ''").await?;
    conn.query_drop("CREATE DATABASE texts").await?;
    conn.query_drop(
        "CREATE TABLE texts.t (id INT PRIMARY KEY, \
         text VARCHAR(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin)",
    )
    .await?;

    for (id, text) in texts.iter().enumerate() {
        conn.exec_drop("INSERT INTO texts.t VALUES (?, ?)", (id, text)).await?;
    }

    let sql = "SELECT IFNULL(character_set_name, 'utf8mb4'), collation_name \
               FROM information_schema.collations WHERE collation_name <> 'binary'";
    let collations: Vec<(String, String)> = conn.query(sql).await?;
    ensure!(collations.len() > 200, "{collations:?}");

    let mut wrong: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut unknown = BTreeSet::new();
    for (charset, collation) in collations {
        let fold = fold_of_collation(&collation, Some(&charset), dialect);
        if fold == Fold::Uncertain {
            unknown.insert(collation.clone());
        }

        for group in groups(&mut conn, &charset, &collation).await? {
            let members: Vec<&String> = group.iter().filter_map(|id| texts.get(*id)).collect();
            let classes: BTreeSet<Vec<u8>> =
                members.iter().map(|text| folded(fold, text)).collect();
            // Converting single bytes instead of characters is only correct if the server compares
            // bytes.
            if classes.len() > 1 && charset != "binary" {
                wrong.entry(collation.clone()).or_default().push(format!("{members:?}"));
            }
        }
    }

    let first: Vec<String> = wrong
        .iter()
        .map(|(name, groups)| format!("{name}: {} groups, as {}", groups.len(), groups[0]))
        .collect();
    ensure!(
        wrong.is_empty(),
        "seed {seed}: equal to the server and not to us:\n{}",
        first.join("\n")
    );

    let known =
        ["latin2_czech_cs", "cp1250_czech_cs", "tis620_thai", "gb18030_chinese_ci", "thai_520_w2"];
    unknown.retain(|name| !known.iter().any(|known| name.contains(known)));
    ensure!(unknown.is_empty(), "without classes: {unknown:?}");

    let newest =
        if kind == ServerKind::MySql { "utf8mb4_0900_ai_ci" } else { "utf8mb4_uca1400_ai_ci" };
    for collation in ["utf8mb4_general_ci", "utf8mb4_unicode_ci", "utf8mb4_unicode_520_ci", newest]
    {
        compare_all_characters(&mut conn, collation, dialect).await?;
    }

    Ok(())
}

/// Reads every code point of the planes in which Unicode has characters.
async fn compare_all_characters(conn: &mut Conn, collation: &str, dialect: Dialect) -> Result<()> {
    let sql = format!(
        "SELECT n, WEIGHT_STRING(CONVERT(CHAR(n USING utf32) USING utf8mb4) COLLATE {collation}) \
         FROM (SELECT plane.id * 65536 + high.id * 256 + low.id AS n \
         FROM texts.t plane, texts.t high, texts.t low WHERE plane.id IN (0, 1, 2, 3, 14) \
         AND high.id < 256 AND low.id < 256) AS numbers WHERE n NOT BETWEEN 55296 AND 57343"
    );
    let weights: Vec<(u32, Vec<u8>)> = conn.query(sql).await?;
    ensure!(weights.len() == 5 * 65_536 - 2_048, "{collation}: {} characters", weights.len());

    let fold = fold_of_collation(collation, Some("utf8mb4"), dialect);
    let key = |n: u32| char::from_u32(n).map(|c| folded(fold, &format!("a{c}a")));
    let mut first_by_weight = HashMap::new();
    for (n, weight) in weights {
        let first = *first_by_weight.entry(weight).or_insert(n);
        ensure!(
            first == n || key(first) == key(n),
            "{collation}: U+{first:X} and U+{n:X} are only equal to the server"
        );
    }

    Ok(())
}

#[tokio::test]
async fn what_mysql_calls_equal_shares_a_conflict_key() -> Result<()> {
    compare(ServerKind::MySql, Dialect::MySql).await
}

#[tokio::test]
async fn what_mariadb_calls_equal_shares_a_conflict_key() -> Result<()> {
    compare(ServerKind::MariaDb, Dialect::MariaDb).await
}
