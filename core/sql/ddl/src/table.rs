//! A table's definition as a value: what SHOW CREATE TABLE says, parsed. Names keep their spelling;
//! lookups ignore ASCII case, as servers do for columns and indexes.

use dm_model::TableName;
use serde::{Deserialize, Serialize};

mod altered;
mod auto_increment;
mod build;
mod charset;
mod checks;
mod difference;
mod float_digits;
mod identity;
mod key_parts;
mod new_keys;
mod normalize;
mod parse;
mod partitioning;
pub mod print;
mod schema_defaults;
#[cfg(test)]
mod tests;

pub(crate) use altered::AlterContext;
pub use auto_increment::AutoIncrement;
pub use charset::{is_no_pad, max_bytes_per_char, of_collation, standard_name};
pub use checks::{Checks, check_names};
pub use difference::AmbiguousColumns;
pub use float_digits::FloatDigits;
pub use new_keys::{AddedForeignKey, KeyChanges};
pub use normalize::{DefaultValue, plain_words};
pub use parse::parse_create;
pub use schema_defaults::{SchemaDefaults, SourceCharsets};

/// The table's engine, unless it is known to have transactions, or the definition names none.
pub fn engine_without_transactions(table: &Table) -> Option<&str> {
    const TRANSACTIONAL: [&str; 3] = ["innodb", "rocksdb", "xtradb"];
    table
        .engine
        .as_deref()
        .filter(|engine| !TRANSACTIONAL.iter().any(|known| known.eq_ignore_ascii_case(engine)))
}

/// A clause whose effect on the table definition is not known: the definition must be read from the
/// server again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unknown;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Table {
    pub columns: Vec<Column>,
    pub indexes: Vec<Index>,
    pub foreign_keys: Vec<ForeignKey>,
    pub charset: Option<String>,
    pub collation: Option<String>,
    pub engine: Option<String>,
    pub comment: Option<String>,
    /// The text after the column list that is not modelled (partitions, row format, …), byte-exact.
    pub tail: String,
    /// Which kinds of CHECK constraints the table may have. Stored with the table definition and in
    /// the masters' state; omitted there if the table has none.
    #[serde(default, skip_serializing_if = "Checks::is_none")]
    pub checks: Checks,
    /// The names of its checks, only for a table that was read from the target ([`check_names`]).
    #[serde(skip)]
    pub check_names: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    pub name: String,
    pub data_type: DataType,
    pub unsigned: bool,
    pub zerofill: bool,
    pub nullable: bool,
    /// The default as written (a literal or an expression), `None` when there is none.
    pub default: Option<String>,
    pub on_update: Option<String>,
    pub charset: Option<String>,
    pub collation: Option<String>,
    pub generated: Option<Generated>,
    pub auto_increment: bool,
    pub invisible: bool,
    pub comment: Option<String>,
    /// An operator replaced or skipped the DDL that added this column, and the target did not get
    /// it. Its values are left out for as long as the target lacks it.
    #[serde(default)]
    pub left_out: bool,
    /// The definition is for a historical binlog position, and the column's charset at that
    /// position could not be determined. No row is decoded with such a definition. Persisted only
    /// as a marker in stored CREATE TABLE text.
    #[serde(skip)]
    pub charset_guessed: bool,
    #[serde(skip)]
    pub float_digits: FloatDigits,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generated {
    pub expression: String,
    pub stored: bool,
}

/// A column type with what decoding and comparing values needs. Lengths are in characters for text,
/// bytes for binary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DataType {
    TinyInt,
    SmallInt,
    MediumInt,
    Int,
    BigInt,
    /// Single precision. `FLOAT(p)` with `p` above 24 is `Double`.
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    Bit {
        n_bits: u8,
    },
    Date,
    Time {
        fsp: u8,
    },
    DateTime {
        fsp: u8,
    },
    Timestamp {
        fsp: u8,
    },
    Year,
    Char {
        n_chars: u32,
    },
    VarChar {
        n_chars: u32,
    },
    Binary {
        n_bytes: u32,
    },
    VarBinary {
        n_bytes: u32,
    },
    TinyText,
    Text,
    MediumText,
    LongText,
    TinyBlob,
    Blob,
    MediumBlob,
    LongBlob,
    Enum {
        members: Vec<String>,
    },
    Set {
        members: Vec<String>,
    },
    Json,
    /// `GEOMETRY`, `POINT`, … in lower case.
    Geometry {
        kind: String,
    },
    Vector {
        dimensions: Option<u32>,
    },
    Uuid,
    Inet4,
    Inet6,
    /// A type this crate does not know; the text as written. Nothing is guessed about its values.
    Other {
        text: String,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexKind {
    Primary,
    Unique,
    Key,
    Fulltext,
    Spatial,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// `PRIMARY` for the primary key.
    pub name: String,
    pub kind: IndexKind,
    pub parts: Vec<IndexPart>,
    pub invisible: bool,
    /// The server is known to have created this index for a foreign key. Persisted only as a marker
    /// in stored CREATE TABLE text.
    #[serde(skip)]
    pub implicit: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexPart {
    pub on: IndexOn,
    /// `col(10)`: characters for text, bytes for binary.
    pub prefix: Option<u32>,
    pub descending: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexOn {
    Column(String),
    /// A functional key part, the expression as written.
    Expression(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKey {
    pub name: Option<String>,
    /// The index name after `FOREIGN KEY`, used for the implicit index. Set only in statements, not
    /// in table definitions.
    #[serde(skip)]
    pub index_name: Option<String>,
    /// MariaDB's IF NOT EXISTS. Set only in statements, not in table definitions.
    #[serde(skip)]
    pub if_not_exists: bool,
    pub columns: Vec<String>,
    /// `None` when the parent is in the table's own schema.
    pub parent_schema: Option<String>,
    pub parent_table: String,
    pub parent_columns: Vec<String>,
    pub on_delete: ReferentialAction,
    pub on_update: ReferentialAction,
}

/// What happens to child rows when their parent row is deleted or its key is updated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum ReferentialAction {
    /// The parent's change is refused: RESTRICT, NO ACTION, or nothing written.
    #[default]
    Restrict,
    Cascade,
    SetNull,
    SetDefault,
}

impl ForeignKey {
    /// The table that this key of `child` refers to.
    pub fn parent(&self, child: &TableName) -> TableName {
        TableName::new(
            self.parent_schema.as_deref().unwrap_or(&child.schema),
            self.parent_table.as_str(),
        )
    }

    /// Makes this key of `child` refer to `parent`.
    pub fn set_parent(&mut self, child: &TableName, parent: &TableName) {
        self.parent_schema = (parent.schema != child.schema).then(|| parent.schema.clone());
        self.parent_table.clone_from(&parent.table);
    }

    /// Updates a generated name (`<table>_ibfk_<n>`) when the table is renamed, as the server does.
    /// See the MySQL manual, "RENAME TABLE Statement".
    pub fn follow_table(&mut self, from: &str, to: &str) {
        if let Some(suffix) = self.name_suffix(from) {
            self.name = Some(Self::generated_name(to, suffix));
        }
    }

    pub(crate) fn generated_name(table: &str, suffix: &str) -> String {
        format!("{table}_ibfk_{suffix}")
    }

    /// The end of a [generated name](Self::generated_name).
    pub(crate) fn name_suffix(&self, table: &str) -> Option<&str> {
        self.name.as_deref()?.strip_prefix(table)?.strip_prefix("_ibfk_")
    }

    /// Whether the index `key` begins with the columns of this foreign key.
    pub fn is_served_by(&self, key: &Index) -> bool {
        key.begins_with(&Index::on_columns(IndexKind::Key, &self.columns))
    }

    /// Whether a change of the parent changes the child's rows. A server logs no such change. See
    /// the MySQL manual, "InnoDB and MySQL Replication".
    pub fn changes_rows(&self) -> bool {
        [self.on_delete, self.on_update].iter().any(|action| *action != ReferentialAction::Restrict)
    }
}

/// Whether a definition has `WITH SYSTEM VERSIONING` or `ADD SYSTEM VERSIONING`, outside of string
/// literals.
pub(crate) fn says_system_versioning(text: &str, sql_mode: crate::SqlMode) -> bool {
    let is_it = |words: &[String]| {
        ["with", "add"].contains(&words[0].as_str()) && words[1..] == ["system", "versioning"]
    };
    plain_words(text, sql_mode).windows(3).any(is_it)
}

impl Table {
    /// Whether MariaDB keeps the old versions of its rows. The binlog then shows a DELETE as an
    /// UPDATE, and has an INSERT for each old version.
    pub fn is_system_versioned(&self) -> bool {
        says_system_versioning(&self.tail, crate::SqlMode::default())
    }

    pub fn column(&self, name: &str) -> Option<(usize, &Column)> {
        self.columns.iter().enumerate().find(|(_, c)| c.name.eq_ignore_ascii_case(name))
    }

    /// Whether cascades can change the table's rows. Engines other than InnoDB accept foreign keys
    /// but ignore them. See the MySQL manual, "FOREIGN KEY Constraint Differences".
    pub fn has_cascades(&self) -> bool {
        self.foreign_keys.iter().any(ForeignKey::changes_rows)
            && self.engine.as_deref().is_none_or(|engine| engine.eq_ignore_ascii_case("InnoDB"))
    }

    pub fn primary_key(&self) -> Option<&Index> {
        self.indexes.iter().find(|i| i.kind == IndexKind::Primary)
    }

    /// The primary key first, then unique keys in order of definition.
    pub fn unique_keys(&self) -> impl Iterator<Item = &Index> {
        self.primary_key()
            .into_iter()
            .chain(self.indexes.iter().filter(|i| i.kind == IndexKind::Unique))
    }

    /// The key that DROP CONSTRAINT removes. Only a unique key is a constraint, and a foreign key
    /// of that name takes precedence.
    pub fn key_of_constraint(&self, name: &str) -> Option<&Index> {
        let is_named = |key: &&Index| key.name.eq_ignore_ascii_case(name);
        if self.foreign_key(name).is_some() { None } else { self.unique_keys().find(is_named) }
    }

    /// Clears the `implicit` flag of all indexes, which SHOW CREATE TABLE does not report.
    pub fn forget_implicit_keys(&mut self) {
        self.indexes.iter_mut().for_each(|key| key.implicit = false);
    }

    /// The index of that name, ignoring case.
    pub fn index(&self, name: &str) -> Option<&Index> {
        self.indexes.iter().find(|i| i.name.eq_ignore_ascii_case(name))
    }
}
