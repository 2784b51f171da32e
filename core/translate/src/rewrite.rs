//! The state of one statement's translation, and the choice of collations, which all of its parts need.

use std::collections::BTreeSet;

use dm_model::TableName;

use super::capabilities::Servers;
use super::collation::{CollationPolicy, charset_of, describe, standard_name};
use super::{doubt::Doubt, editor::Editor, refusal::Refusal};
use crate::table::{Column, KeyChanges, Table, of_collation};
use crate::{Piece, table::SchemaDefaults};

/// What is known about the table of a statement.
#[derive(Debug, Clone, Copy, Default)]
pub struct Subject<'a> {
    /// Its structure in the source before the statement.
    pub before: Option<&'a Table>,
    /// The defaults of its schema in the source.
    pub schema: Option<&'a SchemaDefaults>,
    /// Its name in the target; `None` if that is the source's name.
    pub target: Option<&'a TableName>,
}

pub(super) struct Rewrite<'a> {
    pub(super) servers: &'a Servers,
    pub(super) policy: CollationPolicy,
    pub(super) piece: &'a Piece,
    /// The source's structure before the statement, if it is known.
    pub(super) before: Option<&'a Table>,
    /// The same after the statement.
    pub(super) after: Option<&'a Table>,
    /// What the source has done to the keys by itself.
    pub(super) keys: KeyChanges,
    pub(super) editor: Editor<'a>,
    pub(super) warnings: BTreeSet<String>,
    /// Names that were written into definitions of keys without one.
    pub(super) given_names: BTreeSet<&'a str>,
    /// Clauses that remove rows without logging them, where the target may remove others.
    pub(super) doubts: Vec<Doubt>,
}

impl<'a> Rewrite<'a> {
    pub(super) fn new(
        servers: &'a Servers,
        policy: CollationPolicy,
        piece: &'a Piece,
        before: Option<&'a Table>,
        after: Option<&'a Table>,
    ) -> Self {
        let (editor, warnings, given_names) = (Editor::new(piece), BTreeSet::new(), BTreeSet::new());
        let keys = KeyChanges::default();
        Self { servers, policy, piece, before, after, keys, editor, warnings, given_names, doubts: Vec::new() }
    }

    pub(super) fn warn(&mut self, text: impl Into<String>) {
        self.warnings.insert(text.into());
    }

    /// The collation that a charset and a collation mean in the source. `None` if both are missing.
    pub(super) fn resolve(&self, charset: Option<&str>, collation: Option<&str>) -> Option<String> {
        match collation.filter(|name| *name != "default") {
            Some(name) if of_collation(name).is_some() => Some(standard_name(name)),
            // MariaDB's `uca1400_ai_ci` belongs to the charset around it.
            Some(name) => {
                let charset = charset.or_else(|| self.after?.default_charset()).unwrap_or("utf8mb4");
                Some(standard_name(&format!("{charset}_{name}")))
            }
            None => self.servers.source.charsets.get(&standard_name(charset?)).cloned(),
        }
    }

    pub(super) fn table_collation(&self, table: &Table) -> Option<String> {
        self.resolve(table.charset.as_deref(), table.collation.as_deref())
    }

    /// The collation of a text column in the source.
    pub(super) fn column_collation(&self, table: Option<&Table>, column: &Column) -> Option<String> {
        let own = self.resolve(column.charset.as_deref(), column.collation.as_deref());
        own.or_else(|| self.table_collation(table?)).filter(|_| column.data_type.has_charset())
    }

    /// What the target gets for a collation. `old`: the source's collation of the same column or table until now.
    pub(super) fn in_target(&self, collation: &str, old: Option<&str>) -> String {
        let target = &self.servers.target;
        let changes_charset = old.is_some_and(|old| charset_of(old) != charset_of(collation));
        let chosen = match self.policy {
            CollationPolicy::Strict if target.collations.contains(collation) => None,
            // TiDB changes a charset only to utf8mb4.
            _ if self.servers.is_to_tidb() && changes_charset => target.substitute(collation, "utf8mb4"),
            CollationPolicy::Strict | CollationPolicy::Loose => target.nearest_collation(collation),
        };
        chosen.unwrap_or_else(|| collation.to_owned())
    }

    /// As [`in_target`](Self::in_target), with the warning or the refusal for a substitute.
    pub(super) fn choose(&mut self, collation: &str, old: Option<&str>) -> Result<String, Refusal> {
        let chosen = self.in_target(collation, old);
        match self.policy {
            _ if chosen == collation => {}
            CollationPolicy::Loose => self.warn(describe(collation, &chosen)),
            CollationPolicy::Strict => return Err(Refusal::Collation { name: collation.to_owned(), nearest: chosen }),
        }
        Ok(chosen)
    }

    /// The collation to write instead of a charset and a collation; `None` if they mean the same in the target.
    pub(super) fn collation_to_write(
        &mut self,
        (charset, collation): (Option<&str>, Option<&str>),
        old: Option<&str>,
    ) -> Result<Option<String>, Refusal> {
        let Some(meant) = self.resolve(charset, collation).filter(|name| name != "binary") else { return Ok(None) };
        let chosen = self.choose(&meant, old)?;
        let understood = match collation {
            Some(name) if of_collation(name).is_none() && self.servers.is_to_mariadb() => Some(meant),
            Some(name) => Some(standard_name(name)),
            // The default of utf8mb4 depends on the target's session.
            None if self.servers.is_to_tidb() || charset_of(&meant) == "utf8mb4" => None,
            None => self.servers.target.charsets.get(charset_of(&meant)).cloned(),
        };
        Ok(Some(chosen).filter(|chosen| understood.as_ref() != Some(chosen)))
    }
}

/// `CHARACTER SET … COLLATE …` for a collation. Older servers know utf8mb3 only as utf8.
pub(super) fn charset_clause(collation: &str) -> String {
    format!("CHARACTER SET {} COLLATE {collation}", charset_of(collation)).replace("utf8mb3", "utf8")
}
