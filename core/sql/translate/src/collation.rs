//! Chooses the substitute for a collation that the target lacks.
//!
//! A collation that ignores case gets the nearest one that does too, even if that makes other
//! strings equal: `a` and `ä` differ in `latin1_swedish_ci`, but not in `utf8mb4_general_ci`.
//! `dm_row::agreement` keeps such keys from replacing each other. Any other collation gets the same
//! rules or a binary one. `tests/cases/servers/substitutes.rs` checks the choices.
//!
//! A binary substitute would never merge keys, but `WHERE login = 'ALICE'` would find nothing, and
//! the same name could be registered twice. Users choose that for single columns with
//! `binary-columns`. It is a setting and not a command, because later DDL and copies must keep the
//! column binary.
//!
//! The rules of a collation are its name without the charset, such as `general_ci`. `own` is the
//! source's collation or charset, and `there` is the target's.

use std::collections::BTreeSet;

use dm_ddl::Capabilities;
use dm_ddl::fold::Fold;
use dm_ddl::table::{Table, is_no_pad, of_collation, standard_name};
use dm_model::{Flavor, Product, quoting::quote_identifier};

use crate::servers::Servers;

/// Languages with the same rules in MySQL's `0900` and MariaDB's `uca1400` collations, as each of
/// them names them. Swedish, Turkish and the others equate different letters in the two.
const LANGUAGES: [(&str, &str); 10] = [
    ("", ""),
    ("cs_", "czech_"),
    ("de_pb_", "german2_"),
    ("eo_", "esperanto_"),
    ("es_", "spanish_"),
    ("es_trad_", "spanish2_"),
    ("hr_", "croatian_"),
    ("is_", "icelandic_"),
    ("pl_", "polish_"),
    ("ro_", "romanian_"),
];

/// Charsets whose collations compare as the utf8mb4 collation of the same name does.
const UNICODE: [&str; 7] = ["utf8mb4", "utf8mb3", "ucs2", "utf16", "utf16le", "utf32", "ascii"];

pub(crate) fn charset_of(collation: &str) -> &str {
    of_collation(collation).unwrap_or("utf8mb4")
}

/// Chooses among the collations of a server.
pub trait Collations {
    /// The collation of a text column in a table of this server.
    fn collation_of(&self, table: &Table, column: &str) -> Option<String>;

    /// The collation itself if this server has it, otherwise its nearest substitute.
    fn nearest_collation(&self, collation: &str) -> Option<String>;

    /// The binary collation of the nearest substitute's charset.
    fn binary_collation(&self, collation: &str) -> Option<String>;

    /// The nearest collation of `charset` or of utf8mb4.
    fn substitute(&self, collation: &str, charset: &str) -> Option<String>;
}

impl Collations for Capabilities {
    fn collation_of(&self, table: &Table, column: &str) -> Option<String> {
        let (at, _) = table.column(column)?;
        let default = self.charsets.get(&standard_name(table.column_charset(at)?));
        table.column_collation(at).map(standard_name).or_else(|| default.cloned())
    }

    fn nearest_collation(&self, collation: &str) -> Option<String> {
        // TiDB's latin1 columns hold UTF-8, but its functions and key prefixes count their bytes.
        let is_usable = self.product != Product::TiDb || charset_of(collation) != "latin1";
        if is_usable && self.collations.contains(collation) {
            return Some(collation.to_owned());
        }
        self.substitute(collation, if is_usable { charset_of(collation) } else { "utf8mb4" })
    }

    fn binary_collation(&self, collation: &str) -> Option<String> {
        let nearest = self.nearest_collation(collation)?;
        let charset = charset_of(&nearest);
        self.substitute(
            &format!("{charset}_{}bin", if is_no_pad(collation) { "nopad_" } else { "" }),
            charset,
        )
    }

    fn substitute(&self, collation: &str, charset: &str) -> Option<String> {
        let (own, rules) = collation.split_once('_')?;
        let mut candidates = if UNICODE.contains(&own) { similar(rules) } else { Vec::new() };
        candidates.extend(ignoring_case(own, rules).into_iter().map(str::to_owned));
        candidates.extend(["bin", "nopad_bin", "0900_bin"].map(str::to_owned));

        // A PAD SPACE collation is the last choice for a NO PAD one, but MySQL 5.7 has only PAD
        // SPACE collations.
        candidates.sort_by_key(|candidate| is_no_pad(rules) && !is_no_pad(candidate));
        let mut names = candidates
            .iter()
            .flat_map(|rules| [format!("{charset}_{rules}"), format!("utf8mb4_{rules}")]);
        names.find(|name| self.collations.contains(name))
    }
}

impl Servers {
    /// The charsets that the source's column may have if the target's has this charset and
    /// collation: the charset itself, and those for which it is the substitute.
    pub fn charsets_behind(&self, charset: &str, collation: Option<&str>) -> BTreeSet<String> {
        let charset = standard_name(charset);
        let target = &self.target;
        let there = collation.map(standard_name).or_else(|| target.charsets.get(&charset).cloned());
        let leads_there = |own: &&String| {
            let nearest = target.nearest_collation(own);
            // Whoever created the table may have preferred a binary substitute.
            let needs_substitute = nearest.as_ref() != Some(own);
            let binary = if needs_substitute { target.binary_collation(own) } else { None };
            there.is_some() && [nearest, binary].contains(&there)
        };

        let own =
            self.source.collations.iter().filter(leads_there).map(|own| charset_of(own).to_owned());
        own.chain([charset]).collect()
    }
}

/// The warning for a substitute.
pub(crate) fn describe(from: &str, to: &str) -> String {
    let mut text = format!("collation {from} becomes {to}");
    if to.ends_with("_bin") && !from.ends_with("_bin") {
        text.push_str(", which compares and sorts by code point ('a' and 'A' differ)");
    } else if to.ends_with("_ci") && !has_same_rules(from, to) {
        text.push_str(
            ", which ignores case too; unique values that are equal only there stop the table \
             (see `binary-columns`)",
        );
    }

    if is_no_pad(from) && !is_no_pad(to) {
        text.push_str("; keys that differ only in trailing spaces stop the task");
    }

    text
}

/// Whether a collation and its substitute compare alike, and differ at most in their charset.
pub fn has_same_rules(from: &str, to: &str) -> bool {
    let (Some((own, rules)), Some((_, other))) = (from.split_once('_'), to.split_once('_')) else {
        return from == to;
    };
    from == to || (UNICODE.contains(&own) && rules == other)
}

/// Case-insensitive rules to use if the target has nothing [`similar`], nearest first. Empty if
/// `rules` respect case.
fn ignoring_case(charset: &str, rules: &str) -> Vec<&'static str> {
    // `unicode_ci` and `general_ci` treat all characters beyond U+FFFF, such as emoji, as equal.
    let is_recent =
        ["520", "0900", "1400"].iter().any(|it| rules.contains(it)) || charset == "gb18030";

    // Only utf8mb4 has the `0900` collations, and a wider charset could make a key too long.
    let takes_0900 = is_no_pad(rules) || (is_recent && charset == "utf8mb4");
    let candidates = [
        ("0900_as_ci", takes_0900 && rules.ends_with("as_ci")),
        ("unicode_520_ci", is_recent),
        ("0900_ai_ci", takes_0900),
        ("uca1400_nopad_ai_ci", takes_0900),
        ("unicode_520_nopad_ci", takes_0900),
        ("unicode_ci", UNICODE.contains(&charset) && !rules.starts_with("general")),
        ("general_ci", true),
    ];

    candidates
        .into_iter()
        .filter(|(_, fits)| *fits && rules.ends_with("_ci"))
        .map(|(name, _)| name)
        .collect()
}

/// The rules of a Unicode collation (its name without the charset), and those that are like them,
/// nearest first.
fn similar(rules: &str) -> Vec<String> {
    let mut all = vec![rules.to_owned(), rules.replace("nopad_", "")];

    // Find the language and sensitivity of `rules`, and add MySQL's and MariaDB's names for that
    // combination.
    for (short, long) in LANGUAGES {
        for strength in ["ai_ci", "as_ci", "as_cs"] {
            let family = [
                format!("{short}0900_{strength}"),
                format!("uca1400_{long}nopad_{strength}"),
                format!("uca1400_{long}{strength}"),
            ];
            if !family.iter().any(|member| member == rules) {
                continue;
            }

            let has_older = short.is_empty() && strength == "ai_ci";
            all.extend(has_older.then(|| "unicode_520_ci".to_owned()));
            all.extend(family);
            all.extend(has_older.then(|| "unicode_520_nopad_ci".to_owned()));
        }
    }

    all
}

/// `CHARACTER SET … COLLATE …` for a collation. Older servers know utf8mb3 only as utf8.
pub fn charset_clause(collation: &str) -> String {
    format!("CHARACTER SET {} COLLATE {collation}", charset_of(collation))
        .replace("utf8mb3", "utf8")
}

/// The statement that gives a database this default collation.
pub fn alter_default_collation(database: &str, collation: &str) -> String {
    format!("ALTER DATABASE {} {}", quote_identifier(database), charset_clause(collation))
}

/// Whether ENUM or SET members are duplicates in this collation, which TiDB rejects.
pub(crate) fn has_equal_members(members: &[String], collation: &str) -> bool {
    let fold = fold_of(collation, Flavor::MySql);
    let keys: BTreeSet<Vec<u8>> = members.iter().map(|text| folded(fold, text)).collect();
    !collation.ends_with("_bin") && fold != Fold::Uncertain && keys.len() < members.len()
}

fn fold_of(collation: &str, flavor: Flavor) -> Fold {
    Fold::of_collation(collation, Some(charset_of(collation)), flavor)
}

/// The comparison key of an ENUM or SET member. Servers strip its trailing spaces.
fn folded(fold: Fold, text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    fold.push(text.trim_end_matches(' '), &mut bytes);
    bytes
}
