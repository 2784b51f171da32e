//! Sort weights as a server gives them.

use std::collections::BTreeMap;

use anyhow::Result;
use mysql_async::{Conn, prelude::Queryable};

/// A weight that a server compares as a whole.
pub(crate) type Weight = Vec<u8>;
pub(crate) type Weights = BTreeMap<u32, Vec<Weight>>;

/// How a collation's weight strings are cut into weights.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cut {
    /// Two bytes each.
    Pairs,
    /// Unicode's algorithm: two bytes each, four for characters without a weight of their own. Only
    /// the first level counts.
    Uca,
    Bytes,
    /// One for each character.
    Whole,
}

/// Two characters that together weigh something else than one after the other.
#[derive(Debug)]
pub(crate) struct Contraction {
    pub(crate) first: u32,
    pub(crate) second: u32,
    pub(crate) weights: Vec<Weight>,
}

/// All characters of Unicode in a table `weights.characters`.
pub(crate) async fn prepare(conn: &mut Conn) -> Result<()> {
    conn.query_drop("SET NAMES utf8mb4").await?;
    conn.query_drop("CREATE DATABASE IF NOT EXISTS weights").await?;
    conn.query_drop(
        "CREATE TABLE weights.characters (n INT PRIMARY KEY, \
         c VARCHAR(1) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL)",
    )
    .await?;

    let all: Vec<u32> = (0..0x11_0000).filter(|n| char::from_u32(*n).is_some()).collect();
    for some in all.chunks(40_000) {
        let rows: Vec<String> = some
            .iter()
            .map(|n| format!("({n},CONVERT(_utf32 x'{n:08x}' USING utf8mb4))"))
            .collect();
        conn.query_drop(format!("INSERT INTO weights.characters VALUES {}", rows.join(",")))
            .await?;
    }

    Ok(())
}

/// The weights of the characters that `condition` names; `charset` is the collation's.
pub(crate) async fn weights(
    conn: &mut Conn,
    charset: &str,
    collation: &str,
    cut: Cut,
    condition: &str,
) -> Result<Weights> {
    let own = expression("c", charset, collation);
    let sql = format!("SELECT n, {own} FROM weights.characters WHERE {condition}");
    let rows: Vec<(u32, Option<Vec<u8>>)> = conn.query(sql).await?;
    Ok(rows.into_iter().map(|(n, weights)| (n, cut.apply(&weights.unwrap_or_default()))).collect())
}

/// Contractions between characters that `first` and `second` name, as conditions on `x` and `y`.
pub(crate) async fn contractions(
    conn: &mut Conn,
    charset: &str,
    collation: &str,
    cut: Cut,
    condition: &str,
) -> Result<Vec<Contraction>> {
    let of = |text: &str| expression(text, charset, collation);
    let both = of("CONCAT(x.c, y.c)");
    let first = of("x.c");
    let second = of("y.c");
    let sql = format!(
        "SELECT x.n, y.n, {both} FROM weights.characters x JOIN weights.characters y \
         ON {condition} WHERE {both} <> CONCAT({first}, {second})"
    );
    let rows: Vec<(u32, u32, Vec<u8>)> = conn.query(sql).await?;

    Ok(rows
        .into_iter()
        .map(|(first, second, weights)| Contraction { first, second, weights: cut.apply(&weights) })
        .collect())
}

fn expression(text: &str, charset: &str, collation: &str) -> String {
    format!("WEIGHT_STRING(CONVERT({text} USING {charset}) COLLATE {collation})")
}

impl Cut {
    fn apply(self, bytes: &[u8]) -> Vec<Weight> {
        match self {
            Self::Whole => vec![bytes.to_vec()],
            Self::Bytes => bytes.iter().map(|byte| vec![*byte]).collect(),
            Self::Pairs => bytes.chunks(2).map(<[u8]>::to_vec).collect(),
            Self::Uca => {
                let mut weights: Vec<Weight> = Vec::new();
                let mut units = bytes.chunks(2);
                while let Some(unit) = units.next().filter(|unit| *unit != [0, 0]) {
                    let implicit = unit[0] >= 0xFB && unit != [0xFF, 0xFD];
                    let rest = if implicit { units.next().unwrap_or_default() } else { &[] };
                    weights.push([unit, rest].concat());
                }

                weights
            }
        }
    }
}
