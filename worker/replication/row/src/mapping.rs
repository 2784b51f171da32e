//! A mapping describes how a source table's rows are written to its target table: which columns are
//! written, how each value is rendered, which key identifies a row in WHERE, and which changes
//! conflict. It is compiled once per pair of table definitions and used for every row.
//!
//! The *written columns* are those that DM's statements name: the source's columns that the target
//! has and does not generate, then the extracted columns, and for a shard any columns that it has
//! to fill. An index named `at` counts these, and not the columns of either table.
//!
//! Operators see error 36027 if the two definitions are incompatible, or if a row does not match
//! its definition.
//!
//! Statements for tables with ENUM or generated columns may run without strict SQL mode
//! (`Strictness`), because the source can hold values that it rejects.

mod capacity;
mod error;
pub(crate) mod fingerprint;
mod invalid_text;
mod non_strict;
mod plan;
mod shard;

use std::{borrow::Cow, ops::Range, sync::Arc};

use dm_binlog::Value;
use dm_ddl::table::DataType;
use dm_model::{
    TableName,
    quoting::{push_quoted, quote_identifier},
};

pub use self::error::{Error, USE_DATETIME};
use self::non_strict::Strictness;
pub use self::non_strict::holds_type;
pub(crate) use self::plan::Upsert;
pub use crate::mapping_spec::Spec;
pub use crate::mapping_spec::index_columns;
use crate::{
    agreement::Agreement,
    keys::RowKeys,
    keys::collation::{fold_of, push_folded},
    literal::{
        Dialect, LiteralPlan,
        charset::{Charset, CharsetName},
    },
    literal_row::{Edit, Identity, LiteralRow, RowKey},
};

/// A column that is written.
#[derive(Debug, Clone)]
pub struct MappedColumn {
    /// Its name in the target, quoted.
    pub(crate) quoted: String,
    pub from: ValueOrigin,
    pub(crate) equality: ColumnComparison,
    /// Set if the target's collation may treat values as equal that differ in the source's
    /// collation. A WHERE clause then needs an additional condition; see the `agreement` module.
    pub(crate) agreement: Option<Agreement>,
    /// The column is an ENUM or a SET in the target, and its values come from the source's rows.
    pub(crate) has_members: bool,
    /// The column is an ENUM or a SET with a member whose name is empty. `VALUES(column)` passes a
    /// value as text, and loses that member. An upsert therefore assigns a literal to such a
    /// column, and rows share an upsert only if they have the same literal.
    pub(crate) has_empty_member: bool,
}

/// How a value is compared when a row is found by all its columns.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ColumnComparison {
    Plain,
    /// A string whose collation may treat different bytes as equal. Its bytes are compared too, in
    /// the given charset.
    Collated(CharsetName),
    /// The literal needs a cast.
    Json,
    /// JSON that MariaDB holds as text, in which `1` may stand for `1.0`.
    JsonText,
}

impl ColumnComparison {
    fn of(spec: &Spec<'_>, source: Option<&DataType>, target: &dm_ddl::table::Column) -> Self {
        let is_mariadb = spec.dialect == Dialect::MariaDb;
        if target.data_type == DataType::Json && !is_mariadb {
            Self::Json
        } else if source == Some(&DataType::Json) && is_mariadb && spec.rewrites_json_doubles {
            Self::JsonText
        } else if plan::is_collated(spec.target_table_def, target, spec.dialect) {
            Self::Collated(
                Charset::of_column(spec.target_table_def, target, spec.dialect).for_comparison(),
            )
        } else {
            Self::Plain
        }
    }
}

/// Where a value comes from.
#[derive(Debug, Clone)]
pub enum ValueOrigin {
    Row { column: usize, plan: LiteralPlan },
    Constant { literal: Vec<u8> },
}

impl ValueOrigin {
    /// The likely length of the literal, so that a row's buffer rarely has to grow.
    fn estimate_bytes(&self, row: &[Value<'_>]) -> usize {
        match self {
            Self::Constant { literal } => literal.len(),
            Self::Row { column, .. } => match row.get(*column) {
                Some(Value::Bytes(bytes) | Value::Json(bytes)) => bytes.len() + 12,
                Some(Value::DateTime { .. } | Value::Timestamp { .. } | Value::Double(_)) => 28,
                Some(_) | None => 12,
            },
        }
    }
}

/// A unique key of the target whose columns are all written.
#[derive(Debug, Clone)]
pub struct UniqueKey {
    /// Indexes into the written columns, in the key's order.
    pub columns: Vec<usize>,
    /// All columns of the key are NOT NULL.
    pub not_null: bool,
}

/// The compiled rules for writing one source table's rows to its target table.
#[derive(Debug)]
pub struct Mapping {
    source: TableName,
    target: TableName,
    dialect: Dialect,
    source_columns: Vec<String>,
    /// For each source column, whether row images may omit it: it is generated, and the target
    /// generates or lacks it.
    may_be_omitted: Vec<bool>,
    columns: Vec<MappedColumn>,
    unique_keys: Vec<UniqueKey>,
    keys: RowKeys,
    /// The source columns on which the target's unique keys depend. `None` if they cannot be
    /// determined; every changed value is then assumed to change a key.
    key_columns: Option<Vec<usize>>,
    /// The columns of unique keys whose collation in the target may merge values of the source.
    merging_columns: Vec<String>,
    upsert: Upsert,
    /// The target's number of columns, if rows are [`reinsertable`](Self::reinsertable).
    pub(crate) n_reinserted_columns: Option<usize>,
    strictness: Strictness,
    /// The number of trailing `columns` that the shard lacks, written only because the target
    /// requires a value.
    n_filled: usize,
    /// Other source tables may write to the same target.
    is_shard: bool,
    /// The target is TiDB, and stores all new rows in the table's last region.
    has_rising_key: bool,
    /// Set if the table has no NOT NULL unique key, and a scan can find its rows by a hash of their
    /// values (`mapping/fingerprint.rs`).
    pub(crate) scan_plan: Option<Arc<fingerprint::ScanPlan>>,
}

impl Mapping {
    /// Compiles the mapping for the two tables of `spec`.
    ///
    /// # Errors
    /// The source table is system-versioned, its ignored columns are invalid, the target lacks a
    /// required source column or an extracted column, or no column can be written.
    pub fn build(spec: &Spec<'_>) -> Result<Arc<Self>, Error> {
        if spec.source_table_def.is_system_versioned() {
            return Err(Error::SystemVersioned { table: spec.source.clone() });
        }

        spec.ignored_columns.check_table(spec.source, spec.source_table_def)?;
        // From here on, the source's definition has its ignored columns masked, so that they are
        // not written.
        let masked = spec.ignored_columns.of(spec.source).masked(spec.source_table_def);
        let spec = &Spec { source_table_def: &masked, ..*spec };
        let mut columns = Vec::new();

        for (index, source) in spec.source_table_def.columns.iter().enumerate() {
            let Some((_, target)) = spec.target_table_def.column(&source.name) else {
                if source.is_optional_in_target() {
                    continue;
                }
                return Err(Error::ColumnMissing {
                    column: source.name.clone(),
                    source_table: spec.source.clone(),
                    target: spec.target.clone(),
                });
            };

            if target.generated.is_some() {
                continue;
            }

            let plan = LiteralPlan::new(spec.source_table_def, source, target, spec.dialect);
            let plan = plan.stored_in(spec.target_table_def, target, spec.dialect);
            let plan = plan.naming_members(source, target, |text, key| {
                push_folded(fold_of(spec.target_table_def, target, spec.dialect), text, key);
            });
            let plan = if spec.ends_in_2038 { plan.ending_in_2038() } else { plan };
            let members = match &target.data_type {
                DataType::Enum { members } | DataType::Set { members } => members.as_slice(),
                _ => &[],
            };

            columns.push(MappedColumn {
                quoted: quote_identifier(&target.name),
                from: ValueOrigin::Row { column: index, plan },
                equality: ColumnComparison::of(spec, Some(&source.data_type), target),
                has_members: !members.is_empty(),
                has_empty_member: members.iter().any(String::is_empty),
                agreement: Agreement::of_column(
                    spec.source_table_def,
                    spec.target_table_def,
                    &source.name,
                ),
            });
        }

        for (name, text) in spec.extracted {
            let target = spec.target_table_def.column(name).map(|(_, column)| column);
            let Some(target) = target.filter(|column| column.generated.is_none()) else {
                return Err(Error::ExtractedMissing {
                    column: name.clone(),
                    target: spec.target.clone(),
                });
            };

            let mut literal = Vec::new();
            push_quoted(&mut literal, text);
            columns.push(MappedColumn {
                quoted: quote_identifier(&target.name),
                from: ValueOrigin::Constant { literal },
                equality: ColumnComparison::of(spec, None, target),
                agreement: None,
                has_members: false,
                has_empty_member: false,
            });
        }

        if columns.is_empty() {
            return Err(Error::NothingToWrite {
                source_table: spec.source.clone(),
                target: spec.target.clone(),
            });
        }

        let unique_keys = plan::unique_keys(spec.target_table_def, &columns);
        let keys = RowKeys::new(spec);
        let merging_columns = plan::merging_columns(spec);
        let is_reinsertable =
            !spec.parent_keys && plan::writes_all(spec.target_table_def, &columns);

        Ok(Arc::new(Self {
            source: spec.source.clone(),
            target: spec.target.clone(),
            dialect: spec.dialect,
            source_columns: spec
                .source_table_def
                .columns
                .iter()
                .map(|column| column.name.clone())
                .collect(),
            may_be_omitted: spec
                .source_table_def
                .columns
                .iter()
                .map(|column| may_image_omit(spec, column))
                .collect(),
            key_columns: plan::key_columns(spec),
            n_reinserted_columns: is_reinsertable.then_some(spec.target_table_def.columns.len()),
            strictness: Strictness::of(spec, &columns),
            scan_plan: match unique_keys.first() {
                Some(key) if key.not_null => None,
                Some(_) | None => fingerprint::ScanPlan::new(spec, &columns).map(Arc::new),
            },
            n_filled: 0,
            is_shard: false,
            has_rising_key: spec.dialect == Dialect::TiDb
                && plan::has_rising_key(spec.target_table_def),
            merging_columns,
            upsert: Upsert::of(spec, &columns, &unique_keys),
            columns,
            unique_keys,
            keys,
        }))
    }

    /// Disables upserts, and the DELETE and INSERT that can stand in for an UPDATE. Both would
    /// insert a row that the target lacks, which is wrong if a row filter has omitted it on
    /// purpose. The mapping must not be shared yet.
    pub fn without_upserts(self: Arc<Self>) -> Arc<Self> {
        let built =
            Arc::into_inner(self).expect("invariant: a mapping that was just built is not shared");
        Arc::new(Self { upsert: Upsert::Never, n_reinserted_columns: None, ..built })
    }

    pub fn source(&self) -> &TableName {
        &self.source
    }

    pub fn target(&self) -> &TableName {
        &self.target
    }

    /// Whether the target is TiDB, and stores all new rows in the table's last region. See the TiDB
    /// manual, "Troubleshoot Hotspot Issues".
    pub fn has_rising_key(&self) -> bool {
        self.has_rising_key
    }

    pub fn dialect(&self) -> Dialect {
        self.dialect
    }

    /// The beginning of a statement that writes rows, such as `INSERT`, with the options that its
    /// values need.
    pub fn verb(&self, verb: &'static str) -> Cow<'static, str> {
        self.strictness.verb(verb)
    }

    /// Restores strict mode for the statement if the target might truncate this literal of the
    /// written column `at`. `sql` begins with [`verb`](Self::verb); `literal` is a byte range in
    /// it.
    pub fn guard_literal(&self, sql: &mut [u8], at: usize, literal: Range<usize>) {
        if !self.may_be_lenient(at, &sql[literal]) {
            self.strictness.make_strict(sql);
        }
    }

    /// Restores strict mode for a statement that begins with [`verb`](Self::verb).
    pub fn make_strict(&self, sql: &mut [u8]) {
        self.strictness.make_strict(sql);
    }

    /// Restores strict mode for the statement if the target might truncate any literal of the row.
    pub(crate) fn guard_row(&self, sql: &mut [u8], row: &LiteralRow) {
        if self.strictness != Strictness::Strict
            && !row.iter().enumerate().all(|(at, literal)| self.may_be_lenient(at, literal))
        {
            self.strictness.make_strict(sql);
        }
    }

    /// How many values a row of the source has.
    pub fn n_source_columns(&self) -> usize {
        self.source_columns.len()
    }

    /// Whether a row image may omit this source column. Columns beyond the definition, such as
    /// MariaDB's hidden hashes of long unique keys, are never needed.
    pub fn can_do_without(&self, column: usize) -> bool {
        self.may_be_omitted.get(column).copied().unwrap_or(true)
    }

    /// Names of the written columns, quoted, in the order of a change's literals.
    pub fn columns(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().map(|column| column.quoted.as_str())
    }

    /// The row's literals for the columns that have an empty member.
    pub(crate) fn upsert_literals<'a>(&self, row: &'a LiteralRow) -> Vec<&'a [u8]> {
        let values = self.columns.iter().zip(row.iter());
        values.filter_map(|(column, literal)| column.has_empty_member.then_some(literal)).collect()
    }

    pub fn column(&self, index: usize) -> Option<&MappedColumn> {
        self.columns.get(index)
    }

    /// Unique keys that can identify a row: the primary key, then other NOT NULL keys, then
    /// nullable ones.
    pub fn unique_keys(&self) -> &[UniqueKey] {
        &self.unique_keys
    }

    pub(crate) fn unique_key(&self, identity: Identity) -> Option<&UniqueKey> {
        match identity {
            Identity::Key(index) => self.unique_keys.get(usize::from(index)),
            Identity::AllColumns => None,
        }
    }

    pub(crate) fn upsert(&self) -> Upsert {
        self.upsert
    }

    /// True when deleting a row and inserting its new image has the same result as updating it: no
    /// column of the target gets its default, no foreign key acts, and no filter omits the row.
    pub(crate) fn reinsertable(&self) -> bool {
        self.n_reinserted_columns.is_some()
    }

    /// True when a DELETE and a following INSERT of the same key have the same result as one upsert
    /// of the new row, and that upsert can share a statement with any other upsert of the table.
    pub(crate) fn replaceable(&self) -> bool {
        self.reinsertable()
            && self.upsert == Upsert::Plain
            && !self.columns.iter().any(|column| column.has_empty_member)
    }

    /// Identifies the target table: changes with different scopes never conflict. `None` if the
    /// target checks foreign keys, and the table may be part of one.
    pub(crate) fn conflict_scope(&self) -> Option<u64> {
        self.keys.scope()
    }

    /// Whether two rows of the source may have one unique key in the target's collation. REPLACE,
    /// INSERT IGNORE and upserts would then lose a row: use
    /// [`delete_conflicting`](crate::sqlgen::delete_conflicting) and INSERT.
    pub fn may_merge_keys(&self) -> bool {
        !self.merging_columns.is_empty()
    }

    /// Extends the `workaround` of a duplicate key error. If the target's collation [may merge
    /// keys](Self::may_merge_keys), the advice for that case comes first.
    pub fn with_collation_hint(&self, workaround: &str) -> String {
        if !self.may_merge_keys() {
            return workaround.to_owned();
        }

        let pattern =
            |column: &String| format!("{}.{}.{column}", self.source.schema, self.source.table);
        let patterns: Vec<String> = self.merging_columns.iter().map(pattern).collect();

        format!(
            "If the two keys are equal only in the target's collation, \
             add `binary-columns: {patterns:?}` to the task file and run \
             `dmctl config task update FILE`, which copies the table again. Otherwise: {workaround}"
        )
    }

    /// True when rows are always found by a NOT NULL key.
    pub fn has_row_key(&self) -> bool {
        self.unique_keys.first().is_some_and(|key| key.not_null)
    }

    /// Renders a change from its row images. Also returns its conflict hashes, sorted and without
    /// duplicates.
    pub fn edit(
        &self,
        before: Option<&[Value<'_>]>,
        after: Option<&[Value<'_>]>,
    ) -> Result<(Edit, Vec<u64>), Error> {
        let mut keys = Vec::with_capacity(4);
        let mut scratch = Vec::new();
        for row in [before, after].into_iter().flatten() {
            if row.len() != self.source_columns.len() {
                return Err(Error::ColumnCount {
                    table: self.source.clone(),
                    n_values: row.len(),
                    n_columns: self.source_columns.len(),
                });
            }

            let keyless = self.identity(row) == Identity::AllColumns;
            self.keys
                .hash(row, keyless, &mut scratch, &mut keys)
                .map_err(|(column, error)| self.value_error(column, error))?;
        }

        keys.sort_unstable();
        keys.dedup();

        let edit = match (before, after) {
            (None, Some(after)) => Edit::Insert { after: self.render(after)? },
            (Some(before), None) => Edit::Delete { before: self.row_key(before)? },
            (Some(before), Some(after)) => Edit::Update {
                moves_key: self.moves_key(before, after),
                changes_row: self.columns.iter().any(|column| match &column.from {
                    ValueOrigin::Row { column, .. } => before.get(*column) != after.get(*column),
                    ValueOrigin::Constant { .. } => false,
                }),
                before: self.row_key(before)?,
                after: self.render(after)?,
            },
            (None, None) => return Err(Error::NoImage { table: self.source.clone() }),
        };

        Ok((edit, keys))
    }

    /// Whether an UPDATE may change the value of any unique key of the target.
    fn moves_key(&self, before: &[Value<'_>], after: &[Value<'_>]) -> bool {
        match &self.key_columns {
            Some(columns) => columns.iter().any(|column| before.get(*column) != after.get(*column)),
            None => before != after,
        }
    }

    /// How WHERE finds this row: by the first unique key in which it has no NULL, or else by all
    /// columns.
    fn identity(&self, row: &[Value<'_>]) -> Identity {
        let has_value = |column: &usize| match self.columns.get(*column).map(|column| &column.from)
        {
            Some(ValueOrigin::Row { column, .. }) => {
                row.get(*column).is_some_and(|value| *value != Value::Null)
            }
            Some(ValueOrigin::Constant { .. }) => true,
            None => false,
        };

        let found = self.unique_keys.iter().position(|key| key.columns.iter().all(has_value));
        match found.map(u16::try_from) {
            Some(Ok(index)) => Identity::Key(index),
            Some(Err(_)) | None => Identity::AllColumns,
        }
    }

    /// Renders the values by which WHERE finds the row. Without a usable key these are all written
    /// columns, except those that a shard fills with a default, because its rows have no value for
    /// them.
    fn row_key(&self, row: &[Value<'_>]) -> Result<RowKey, Error> {
        let identity = self.identity(row);
        let literals = match self.unique_key(identity) {
            Some(key) => self.render_columns(row, key.columns.iter().copied())?,
            None => self.render_columns(row, 0..self.columns.len() - self.n_filled)?,
        };
        Ok(RowKey { identity, literals })
    }

    fn render(&self, row: &[Value<'_>]) -> Result<LiteralRow, Error> {
        self.render_columns(row, 0..self.columns.len())
    }

    fn render_columns(
        &self,
        row: &[Value<'_>],
        columns: impl ExactSizeIterator<Item = usize> + Clone,
    ) -> Result<LiteralRow, Error> {
        let n_columns = columns.len();
        let columns = columns.filter_map(|column| self.columns.get(column));
        let n_bytes = columns.clone().map(|column| column.from.estimate_bytes(row)).sum();
        let mut literals = LiteralRow::with_capacity(n_columns, n_bytes);

        for column in columns {
            match &column.from {
                ValueOrigin::Row { column, plan } => {
                    let value = row.get(*column).unwrap_or(&Value::Null);
                    literals
                        .push(|out| plan.write(value, out))
                        .map_err(|error| self.value_error(*column, error))?;
                }
                ValueOrigin::Constant { literal, .. } => literals.push_literal(literal),
            }
        }

        literals.trim();

        Ok(literals)
    }

    fn value_error(&self, column: usize, error: crate::literal::Error) -> Error {
        let column = self.source_columns.get(column).cloned().unwrap_or_default();
        Error::Value { table: self.source.clone(), column, cause: error }
    }
}

fn may_image_omit(spec: &Spec<'_>, source: &dm_ddl::table::Column) -> bool {
    let target = spec.target_table_def.column(&source.name);
    !spec.logs_generated
        && source.generated.is_some()
        && target.is_none_or(|(_, target)| target.generated.is_some())
}

#[cfg(test)]
pub(crate) mod sample;
#[cfg(test)]
mod tests;
