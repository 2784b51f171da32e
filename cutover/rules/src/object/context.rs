//! Translates the context in which an object was created into the target's terms.
//!
//! A server stores the session's `sql_mode`, charset and collation with an object, and the default
//! collation of its database. They decide how its strings compare with columns, so they get the
//! same substitutes as the columns. No session can set the database's default. Instead, the
//! collation is written into each declaration to which the target would give another one.
//! `tests/cases/readiness/objects.rs` compares objects of random contexts in real servers.
//!
//! mysqldump instead runs ALTER DATABASE before and after each CREATE. DM does not, because others
//! may use the database meanwhile, and a crash would leave the wrong default. Dynamic SQL, and
//! variables that MariaDB's Oracle mode declares without DECLARE, are not inspected.
//!
//! `own` is the source's value throughout.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use dm_ddl::{
    Capabilities,
    table::{of_collation, standard_name},
};
use dm_model::Product;
use dm_translate::{Collations, Servers, charset_clause};

use super::Kind;
use crate::{
    definition::{Definition, Encoding},
    tokens::Tokens,
};

const STRING_TYPES: [&str; 9] =
    ["CHAR", "CHARACTER", "VARCHAR", "TINYTEXT", "TEXT", "MEDIUMTEXT", "LONGTEXT", "ENUM", "SET"];

/// From the collations of one server to those of another, or of the same one.
#[derive(Debug)]
pub struct Translation {
    servers: Servers,
    /// The default collation of each database of the target.
    databases: BTreeMap<String, String>,
    /// The collations that the target's migrated tables name.
    used: BTreeSet<String>,
}

/// The string type of a parameter, a result or a local variable.
struct Declaration {
    /// The bytes after the type that name its charset and collation. Empty if there are none.
    clause: Range<usize>,
    charset: Option<String>,
    collation: Option<String>,
    /// The attribute BINARY, which selects the charset's binary collation.
    is_binary: bool,
}

impl Translation {
    /// `databases` has the default collation of each database of the target, and `tables` the
    /// CREATE TABLE statements of its migrated tables.
    pub fn new(servers: Servers, databases: BTreeMap<String, String>, tables: &[&str]) -> Self {
        let words = tables.iter().flat_map(|sql| sql.split([' ', '=', ',', '\n']));
        let used = words.filter(|word| servers.target.collations.contains(*word));
        let used = used.map(str::to_owned).collect();

        Self { servers, databases, used }
    }

    /// The target's collation for one of the source. In a rollback, a substitute becomes the
    /// collation for which it stood, because the tables still have that.
    pub fn collation(&self, own: &str) -> String {
        let Servers { source, target } = &self.servers;
        let original = self.used.iter().find(|used| {
            !self.used.contains(own)
                && of_collation(used) == of_collation(own)
                && source.nearest_collation(used).as_deref() == Some(own)
        });

        original
            .cloned()
            .or_else(|| target.nearest_collation(own))
            .unwrap_or_else(|| own.to_owned())
    }

    /// The definition that behaves in the target's `database` as `own` does in the source.
    pub(super) fn apply(&self, kind: Kind, own: &Definition, database: &str) -> Definition {
        let Servers { source, target } = &self.servers;
        let default =
            self.databases.get(database).or_else(|| self.databases.get(&database.to_lowercase()));

        let mut translated = with_collations(kind, own, |declaration| {
            let wanted = declaration.collation_in(source, own.database_collation.as_ref())?;
            let inferred = declaration.collation_in(target, default);
            Some(self.collation(&wanted)).filter(|wanted| Some(wanted) != inferred.as_ref())
        });
        translated.database_collation = default.cloned();

        let encoding = &mut translated.encoding;
        encoding.collation = encoding.collation.as_deref().map(|name| self.collation(name));
        encoding.charset.take_if(|name| !target.charsets.contains_key(name.as_str()));

        // TiDB keeps only the charset of a view's literals. Its default collation is binary (TiDB
        // manual, "Character Set and Collation"), and only that of utf8mb4 can be changed.
        if target.product == Product::TiDb {
            *encoding = Encoding::default();
        }

        if source.product != target.product {
            translated.sql_mode = modes(own).into_iter().collect::<Vec<_>>().join(",");
        }

        translated
    }

    /// `definition`, which is the target's, with an explicit collation in every declaration. Two
    /// definitions can then be compared regardless of their databases' defaults.
    pub(super) fn spell_out(&self, kind: Kind, definition: &Definition) -> Definition {
        with_collations(kind, definition, |declaration| {
            declaration.collation_in(&self.servers.target, definition.database_collation.as_ref())
        })
    }

    /// Whether an object of the target has the session settings of the source's.
    pub(super) fn has_settings(&self, kind: Kind, own: &Definition, found: &Definition) -> bool {
        let counts = self.servers.target.product != Product::TiDb
            && (kind != Kind::View || own.has_strings());

        let collations = own.encoding.collation.as_ref().zip(found.encoding.collation.as_ref());
        let has_collation = !counts
            || collations.is_none_or(|(own, found)| {
                self.collation(own) == *found
                    || self.servers.source.nearest_collation(found).as_ref() == Some(own)
            });

        has_collation && modes(own) == modes(found) && own.time_zone == found.time_zone
    }
}

impl Declaration {
    /// `None` unless a string type begins at `idx`.
    fn parse(tokens: &Tokens<'_>, mut idx: usize) -> Option<Self> {
        STRING_TYPES.iter().find(|name| tokens.is(idx, &[**name]))?;
        idx += 1 + usize::from(tokens.is(idx + 1, &["VARYING"]));
        if tokens.is(idx, &["("]) {
            idx = tokens.group_end(idx + 1) + 1;
        }

        let start = tokens.end(idx - 1)?;
        let mut this =
            Self { clause: start..start, charset: None, collation: None, is_binary: false };
        let name = |idx| Some(standard_name(&tokens.unquoted(idx)));

        loop {
            match tokens.text(idx).to_ascii_uppercase().as_str() {
                "CHARSET" => (this.charset, idx) = (name(idx + 1), idx + 2),
                "CHARACTER" | "CHAR" => (this.charset, idx) = (name(idx + 2), idx + 3),
                "COLLATE" => (this.collation, idx) = (name(idx + 1), idx + 2),
                "BINARY" => (this.is_binary, idx) = (true, idx + 1),
                // These stand for the same collation in every server.
                "ASCII" | "UNICODE" | "BYTE" => return None,
                _ => return Some(this),
            }
            this.clause.end = tokens.end(idx - 1)?;
        }
    }

    /// The collation that `server` gives it in a database with this `default`.
    fn collation_in(&self, server: &Capabilities, default: Option<&String>) -> Option<String> {
        let charset = self.charset.as_deref().or_else(|| of_collation(default?));

        // MySQL ignores the attribute of a variable that names no charset.
        let obeys_binary = self.charset.is_some() || server.product == Product::MariaDb;

        match self.collation.as_deref() {
            Some("default") => server.charsets.get(charset?).cloned(),
            Some(name) if of_collation(name).is_some() => Some(name.to_owned()),
            // MariaDB's `uca1400_ai_ci` has no charset in its name.
            Some(name) => Some(format!("{}_{name}", charset?)),
            None if self.is_binary && obeys_binary => Some(format!("{}_bin", charset?)),
            None if self.charset.is_some() => server.charsets.get(charset?).cloned(),
            None => default.cloned(),
        }
    }
}

/// Gives each declaration the collation that `choose` returns for it, if any.
fn with_collations(
    kind: Kind,
    definition: &Definition,
    choose: impl Fn(&Declaration) -> Option<String>,
) -> Definition {
    let tokens = Tokens::in_context(&definition.sql, &definition.context());
    let is_word = |name: &String| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let mut sql = String::new();
    let mut n_copied = 0;

    for idx in type_idxs(kind, &tokens) {
        if let Some(declaration) = Declaration::parse(&tokens, idx)
            && let Some(collation) = choose(&declaration).filter(is_word)
            && let Some(before) = definition.sql.get(n_copied..declaration.clause.start)
        {
            sql.extend([before, " ", &charset_clause(&collation)]);
            n_copied = declaration.clause.end;

            // As in `CHAR(1)DEFAULT ''`.
            sql.extend(definition.sql[n_copied..].starts_with(char::is_alphabetic).then_some(' '));
        }
    }

    sql.push_str(&definition.sql[n_copied..]);
    Definition { sql, ..definition.clone() }
}

/// Where the types of parameters, of a result and of local variables begin.
fn type_idxs(kind: Kind, tokens: &Tokens<'_>) -> BTreeSet<usize> {
    let mut idxs = BTreeSet::new();

    if let (Kind::Function | Kind::Procedure, Some(open)) = (kind, tokens.find(0, &["("])) {
        let is_mode =
            |idx: &usize| ["IN", "OUT", "INOUT"].iter().any(|mode| tokens.is(*idx, &[*mode]));
        let parameters = tokens.list(open + 1..tokens.len()).into_iter();
        idxs.extend(parameters.filter_map(|run| run.filter(|idx| !is_mode(idx)).nth(1)));
        idxs.extend((kind == Kind::Function).then(|| tokens.group_end(open + 1) + 2));
    }

    for idx in 1..tokens.len() {
        if tokens.is(idx, &["DECLARE"]) && ![".", "@"].contains(&tokens.text(idx - 1)) {
            idxs.extend((idx + 2..tokens.len()).step_by(2).find(|idx| !tokens.is(*idx, &[","])));
        }
    }

    idxs
}

/// The modes that mean the same in every server. A combination is stored together with its members,
/// and has others elsewhere: only MySQL's ANSI includes ONLY_FULL_GROUP_BY (MySQL manual, "Server
/// SQL Modes").
pub(super) fn modes(definition: &Definition) -> BTreeSet<&str> {
    let all = definition.sql_mode.split(',');
    all.filter(|mode| !["", "ANSI", "TRADITIONAL", "NO_AUTO_CREATE_USER"].contains(mode)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first collation is the default of utf8mb4.
    fn server(product: Product, collations: &[&str]) -> Capabilities {
        Capabilities {
            charsets: [("utf8mb4".to_owned(), format!("utf8mb4_{}", collations[0]))].into(),
            collations: collations.iter().map(|rules| format!("utf8mb4_{rules}")).collect(),
            ..Capabilities::new(product)
        }
    }

    fn to_mariadb(default: &str, tables: &[&str]) -> Translation {
        let source = server(Product::MySql, &["0900_ai_ci", "unicode_520_ci", "bin"]);
        let target = server(
            Product::MariaDb,
            &["general_ci", "unicode_520_ci", "uca1400_ai_ci", "uca1400_nopad_ai_ci", "bin"],
        );
        let databases = [("d".to_owned(), default.to_owned())].into();

        Translation::new(Servers { source, target }, databases, tables)
    }

    #[test]
    fn a_declaration_names_its_collation_only_if_the_target_would_infer_another() {
        let sql = "CREATE FUNCTION f(text TEXT<db>, n INT, IN e ENUM('a', ')')<db>) \
                   RETURNS char(1)<charset> BEGIN DECLARE a, b VARCHAR(2)<db> DEFAULT ''; \
                   DECLARE c TEXT BINARY; DECLARE d CHAR ASCII; RETURN CAST(n AS CHAR); END";
        let own = Definition {
            sql: sql.replace("<db>", "").replace("<charset>", " CHARSET utf8mb4"),
            database_collation: Some("utf8mb4_bin".to_owned()),
            ..Definition::default()
        };

        let translated = |default| to_mariadb(default, &[]).apply(Kind::Function, &own, "d").sql;
        let clause = |rules| format!(" CHARACTER SET utf8mb4 COLLATE utf8mb4_{rules}");
        let sql = sql.replace("<charset>", &clause("uca1400_nopad_ai_ci"));

        assert_eq!(translated("utf8mb4_bin"), sql.replace("<db>", ""));
        assert_eq!(translated("utf8mb4_general_ci"), sql.replace("<db>", &clause("bin")));
    }

    #[test]
    fn a_substitute_returns_to_the_collation_of_the_tables() {
        let back = |table| to_mariadb("", &[table]).collation("utf8mb4_unicode_520_ci");

        assert_eq!(back(") COLLATE=utf8mb4_uca1400_ai_ci"), "utf8mb4_uca1400_ai_ci");
        assert_eq!(back(") COLLATE=utf8mb4_general_ci"), "utf8mb4_unicode_520_ci");
    }
}
