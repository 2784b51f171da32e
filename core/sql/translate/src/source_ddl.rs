//! The read-only input of a translation: a statement and the source's table definition before and
//! after it. Its methods derive facts that several stages need, such as which columns change their
//! collation.
//!
//! `old` and `new` are a column's source definitions before and after the statement.

use dm_ddl::alter::Change;
use dm_ddl::table::{Column, DataType, Index, IndexKind, IndexOn, SchemaDefaults, Table};
use dm_ddl::{CollationPolicy, Piece, SqlMode};
use dm_model::TableName;

use crate::binary_columns::BinaryColumns;
use crate::collation::charset_of;
use crate::encryption::Plan;
use crate::index::{column_definitions, uses};
use crate::mapping::{Mapping, is_bytes};
use crate::refusal::Unsupported;
use crate::servers::Servers;

/// What is known about the table of a statement.
#[derive(Debug, Clone, Copy, Default)]
pub struct Subject<'a> {
    /// Its definition in the source before the statement.
    pub before: Option<&'a Table>,
    /// The defaults of its schema in the source.
    pub schema: Option<&'a SchemaDefaults>,
    /// Its name in the target; `None` if that is the source's name.
    pub target: Option<&'a TableName>,
}

/// A statement as the source executed it.
#[derive(Clone, Copy)]
pub(crate) struct SourceDdl<'a> {
    pub(crate) servers: &'a Servers,
    pub(crate) mapping: Mapping<'a>,
    pub(crate) piece: &'a Piece,
    /// The source's table definition before the statement, if it is known.
    pub(crate) before: Option<&'a Table>,
    /// The source's table definition after the statement, if it is known.
    pub(crate) after: Option<&'a Table>,
    pub(crate) encryption: Plan,
}

impl<'a> SourceDdl<'a> {
    pub(crate) fn new(
        servers: &'a Servers,
        policy: CollationPolicy,
        binary_columns: &'a BinaryColumns,
        piece: &'a Piece,
        before: Option<&'a Table>,
        after: Option<&'a Table>,
    ) -> Self {
        let mapping = Mapping::new(
            servers,
            policy,
            binary_columns,
            piece,
            after.and_then(Table::default_charset),
        );
        Self { servers, mapping, piece, before, after, encryption: Plan::NoOption }
    }

    pub(crate) fn sql_mode(&self) -> SqlMode {
        self.piece.statement().context().sql_mode
    }

    /// Whether the source ran the statement in strict mode, which ALTER IGNORE switches off.
    pub(crate) fn is_strict(&self) -> bool {
        self.sql_mode().is_strict() && !self.piece.is_alter_ignore()
    }

    /// Whether the target executes an ALTER IGNORE as it is. Only MariaDB can, and it deletes the
    /// same duplicates only if no column of a unique key has another collation there. For IGNORE,
    /// see the MariaDB manual, "ALTER TABLE".
    pub(crate) fn keeps_ignore(&self) -> bool {
        let has_other_key = |table: &Table| {
            let mut columns = table
                .columns
                .iter()
                .filter(|column| table.unique_keys().any(|key| uses(key, &column.name)));
            columns.any(|column| self.mapping.compares_otherwise(table, column))
        };
        self.piece.is_alter_ignore()
            && self.servers.is_to_mariadb()
            && !self.after.is_some_and(has_other_key)
    }

    /// Each column that the statement does not drop, before and after it.
    pub(crate) fn kept_columns(&self) -> impl Iterator<Item = (&'a Column, &'a Column)> {
        let old = self.before.into_iter().flat_map(|table| &table.columns);
        old.filter_map(|old| {
            Some((old, self.column_after(self.piece.column_name_after(&old.name)?)?))
        })
    }

    /// The source's collation of a text column of the table before the statement.
    pub(crate) fn collation_before(&self, column: &Column) -> Option<String> {
        self.mapping.column_collation(self.before, column)
    }

    /// The source's collation of a text column of the table after the statement.
    pub(crate) fn collation_after(&self, column: &Column) -> Option<String> {
        self.mapping.column_collation(self.after, column)
    }

    pub(crate) fn column_after(&self, name: &str) -> Option<&'a Column> {
        self.after?.column(name).map(|(_, column)| column)
    }

    /// Whether a change of the column's type depends on bytes or rules that its substitute does not
    /// have. latin1 text that becomes a BLOB is an example: the target would keep the bytes of
    /// UTF-8.
    pub(crate) fn converts_otherwise(&self, old: &Column, new: &Column) -> bool {
        // A UUID or IP address type that the target stores as text.
        let is_address = |table, column: &Column| {
            matches!(column.data_type, DataType::Uuid | DataType::Inet4 | DataType::Inet6)
                && self.mapping.type_in_target(table, column) != column.data_type
        };
        let has_other_bytes = |table, column: &Column| {
            let is_converted = |name: String| {
                !["ascii", "utf8mb3"].contains(&charset_of(&name))
                    && charset_of(&self.mapping.in_target(&name, None)) != charset_of(&name)
            };
            is_address(table, column)
                || self.mapping.column_collation(table, column).is_some_and(is_converted)
        };

        (is_bytes(new) && has_other_bytes(self.before, old))
            || (is_bytes(old) && has_other_bytes(self.after, new))
            || (is_address(self.after, new) && old.data_type != new.data_type)
    }

    /// Whether the target would convert even pure ASCII values differently from the source.
    pub(crate) fn cannot_convert_any(&self, old: &Column, new: &Column) -> bool {
        let collation = self.collation_before(old).or_else(|| self.collation_after(new));
        let has_ascii = collation.is_some_and(|name| {
            !["ucs2", "utf16", "utf16le", "utf32", "swe7"].contains(&charset_of(&name))
        });
        self.converts_otherwise(old, new) && !(has_ascii && (is_bytes(old) || is_bytes(new)))
    }

    pub(crate) fn cannot_convert(&self, column: &str) -> Unsupported {
        let what = format!(
            "convert the values of column `{column}` as the source does: \
             it lacks their type or charset"
        );
        let page = "mysql-compatibility/#unsupported-features";
        Unsupported::cannot(self.servers.target.product, &what, page)
    }

    /// Whether TiDB rewrites every value for the new type, as for a shorter VARCHAR. It then also
    /// rebuilds the column's indexes, so they do not block a collation change. Always false for GBK
    /// and the other `gb` charsets. `tests/cases/servers/translation/together.txt` records how TiDB
    /// takes a shorter VARCHAR with a new collation.
    pub(crate) fn rewrites_values(&self, old: &Column, new: &Column) -> bool {
        let collations = [self.collation_before(old), self.collation_after(new)];
        let from = self.mapping.type_in_target(self.before, old);
        let to = self.mapping.type_in_target(self.after, new);
        let is_shorter =
            from.declared_length().zip(to.declared_length()).is_some_and(|(from, to)| to < from);
        let is_string = |it: &DataType| it.takes_prefix() || it.has_charset();
        let is_char = |it: &DataType| matches!(it, DataType::Char { .. } | DataType::Binary { .. });
        let is_long = to.is_blob() || to.max_text_bytes().is_some();

        (is_shorter
            || is_string(&from) != is_string(&to)
            || (is_char(&from) != is_char(&to) && !is_long))
            && !collations.iter().flatten().any(|name| name.starts_with("gb"))
    }

    /// Whether the column's collation changes in the target.
    pub(crate) fn gets_other_collation(&self, old: &Column, new: &Column) -> bool {
        let is_converted =
            self.piece.alter_changes().any(|it| matches!(it, Change::ConvertCharset { .. }));

        // A key collation overrides the nearest substitute. CONVERT TO gives it to all columns.
        let of_new_key = if is_converted {
            self.any_key_collation()
        } else {
            self.mapping.key_collation(self.after, new)
        };

        let of_old_key = self.mapping.key_collation(self.before, old);
        match (self.collation_before(old), self.collation_after(new)) {
            (Some(old), Some(new)) => {
                let rules = |name: String| name.replace("utf8mb3", "utf8mb4");
                rules(of_old_key.unwrap_or_else(|| self.mapping.in_target(&old, None)))
                    != rules(of_new_key.unwrap_or_else(|| self.mapping.in_target(&new, Some(&old))))
            }
            (None, None) => false,
            (Some(_), None) | (None, Some(_)) => true,
        }
    }

    /// Whether a clause drops the index explicitly, as opposed to dropping its columns.
    pub(crate) fn is_dropped(&self, key: &Index) -> bool {
        self.piece.alter_changes().any(|change| match change {
            Change::DropIndex { name, .. } => name.eq_ignore_ascii_case(&key.name),
            Change::DropConstraint { name } => {
                name.eq_ignore_ascii_case(&key.name)
                    && self.before.is_none_or(|table| table.key_of_constraint(name).is_some())
            }
            other => *other == Change::DropPrimaryKey && key.kind == IndexKind::Primary,
        })
    }

    /// Whether TiDB refuses a change of the key's columns while the key exists.
    /// `tests/cases/servers/translation/together.txt` records such refusals.
    pub(crate) fn blocks_column_change(&self, key: &Index, before: &Table, after: &Table) -> bool {
        let mut renamed = key.clone();
        let mut is_affected = false;
        for part in &mut renamed.parts {
            let IndexOn::Column(name) = &mut part.on else { continue };

            let Some((old, new)) =
                self.kept_columns().find(|(old, _)| old.name.eq_ignore_ascii_case(name))
            else {
                // A secondary index is dropped together with its only column.
                return key.parts.len() > 1 || key.kind == IndexKind::Primary;
            };

            let is_rebuilt = key.kind != IndexKind::Primary
                && self.rewrites_values(old, new)
                && !self
                    .piece
                    .alter_changes()
                    .any(|it| matches!(it, Change::ConvertCharset { .. }));
            is_affected |= new.data_type == DataType::Json
                || (self.gets_other_collation(old, new) && !is_rebuilt);
            name.clone_from(&new.name);
        }

        // An index also blocks a change that makes it exceed the target's key length limit
        // (`shortened`).
        is_affected
            || (self.mapping.shortened(after, &renamed).is_some()
                && self.mapping.shortened(before, key).is_none())
    }

    /// The primary and unique keys that the statement adds, or whose columns it changes.
    pub(crate) fn new_unique_keys(&self) -> Vec<&'a Index> {
        let (Some(before), Some(after)) = (self.before, self.after) else { return Vec::new() };

        let collations = |table, key| {
            column_definitions(table, key)
                .into_iter()
                .map(move |column| self.mapping.column_collation(Some(table), column))
        };

        let is_old = |key: &'a Index| {
            before.indexes.contains(key)
                && column_definitions(before, key) == column_definitions(after, key)
                && collations(before, key).eq(collations(after, key))
        };

        after.unique_keys().filter(|key| !is_old(key)).collect()
    }

    /// The key collation of the first column that needs one after the statement.
    pub(crate) fn any_key_collation(&self) -> Option<String> {
        self.after?.columns.iter().find_map(|column| self.mapping.key_collation(self.after, column))
    }
}
