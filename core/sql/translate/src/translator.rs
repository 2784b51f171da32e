//! The entry points of the crate. Translates a piece into steps.
//!
//! The steps of an ALTER begin with pre-ALTER checks. A step may be followed by fallbacks, which
//! run only if the target rejects it.
//!
//! A table is *repairable* if the ALTER may run despite a failed check, because the table can then
//! be compared with the source and corrected (`reference/translation.md`, "Comparison and repair
//! after an ALTER").

pub(crate) mod check_names;
#[cfg(test)]
mod hostile_tests;
pub(crate) mod renamed_tables;
mod table_ids;
pub(crate) mod temporary_keys;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use dm_ddl::alter::{Change, PartitionChange};
use dm_ddl::lexer::without_comments;
use dm_ddl::statement::Body;
use dm_ddl::table::{Column, DataType, Table, parse_create};
use dm_ddl::{
    Capabilities, CollationPolicy, ParseContext, Piece, SqlMode, alter_for_index, pieces,
};
use dm_model::{Product, TableName};
use dm_rules::table_ids::TableIds;

use crate::advice::{copy_again, copy_or_accept};
use crate::alter::AlterPlanner;
use crate::alter::added_columns::with_final_columns;
use crate::alter::correction::needs_keys_added_again;
use crate::alter::target_indexes::IndexPlanner;
use crate::binary_columns::BinaryColumns;
use crate::check::computed::{self, ComputedValues};
use crate::check::conversion;
use crate::check::duplicates::Duplicates;
use crate::check::own_results::OwnResults;
use crate::check::pre_alter::{PreAlterCheck, StopsIf};
use crate::check::value_check::ValueCheck;
use crate::collation::{Collations, has_same_rules};
use crate::encryption::{self, Unencrypted};
use crate::expression::mentions;
use crate::implicit_keys::ImplicitKeys;
use crate::mapping::is_bytes;
use crate::refusal::{TranslationRefusal, Unsupported, VALUE_REFUSED, check_engines};
use crate::rewrite::Rewrite;
use crate::servers::Servers;
use crate::source_ddl::{SourceDdl, Subject};
use crate::text::{table_of, without_version_comments};

/// The translation compares an ALTER's clauses pairwise, and servers accept any number of redundant
/// ones. This is MySQL's limit for the columns of a table. See the MySQL manual, "Limits on Table
/// Column Count and Row Size".
const MAX_CLAUSES: usize = 4096;

/// What the target executes for one piece of DDL.
#[derive(Debug, Clone, Default)]
pub struct Translation {
    /// In execution order. Empty if the piece has no effect in the target.
    pub steps: Vec<Step>,
    /// How the target's table differs from the source's. Warnings name no table, so that a report
    /// can group tables by them.
    pub warnings: BTreeSet<String>,
}

/// One statement for the target. A DDL still has the source's table names.
#[derive(Debug, Clone)]
pub struct Step {
    pub piece: Piece,
    /// The error to report if the target rejects the statement as unsupported.
    pub if_unsupported: Option<Unsupported>,
    /// The number of following steps that form this step's fallback. They run only if the target
    /// rejects this step.
    pub n_fallbacks: u32,
    /// Whether this is a check whose failure may be ignored if the table is compared and repaired
    /// afterwards.
    pub is_repairable: bool,
    /// Adapts the statement to the target's indexes if TiDB rejects it and it has no fallback.
    pub index_planner: Option<IndexPlanner>,
}

/// Translates between two servers.
#[derive(Debug, Clone)]
pub struct Translator {
    pub servers: Servers,
    pub policy: CollationPolicy,
    pub binary_columns: BinaryColumns,
    pub table_ids: TableIds,
    pub unencrypted: Unencrypted,
}

impl Translator {
    pub fn new(source: Capabilities, target: Capabilities, policy: CollationPolicy) -> Self {
        Self {
            servers: Servers { source, target },
            policy,
            binary_columns: BinaryColumns::default(),
            table_ids: TableIds::default(),
            unencrypted: Unencrypted::default(),
        }
    }

    /// Applies the task's `binary-columns`.
    #[must_use]
    pub fn with_binary_columns(self, patterns: &[String]) -> Self {
        Self { binary_columns: BinaryColumns(patterns.to_vec()), ..self }
    }

    /// Applies the task's `table-ids`.
    #[must_use]
    pub fn with_table_ids(self, table_ids: &TableIds) -> Self {
        Self { table_ids: table_ids.clone(), ..self }
    }

    /// Applies the task's `accept-unencrypted-tables`.
    #[must_use]
    pub fn with_unencrypted(self, unencrypted: Unencrypted) -> Self {
        Self { unencrypted, ..self }
    }

    /// Translates a piece of the source's binlog.
    ///
    /// # Errors
    /// The target has nothing that gives the same rows, or the policy forbids a substitute.
    pub fn translate(
        &self,
        piece: &Piece,
        subject: Subject<'_>,
    ) -> Result<Translation, TranslationRefusal> {
        check_engines(piece, self.servers.target.product)?;
        match &piece.statement().body {
            Body::Database(_) | Body::CreateTable(_) => {
                self.definition(piece, subject.target, self.unencrypted)
            }
            Body::AlterTable(_) => self.alter(piece, subject),
            Body::CreateIndex { .. } => self.create_index(piece, subject),
            Body::DropIndex { name, .. }
                if self.servers.is_to_tidb() && name.eq_ignore_ascii_case("PRIMARY") =>
            {
                self.alter(
                    &piece.sibling(&format!("ALTER TABLE {} DROP PRIMARY KEY", table_of(piece)))?,
                    subject,
                )
            }
            Body::DropIndex { .. }
            | Body::DropTable { .. }
            | Body::RenameTable { .. }
            | Body::TruncateTable
            | Body::Head => Ok(Translation::of(Some(piece.clone()), BTreeSet::new())),
        }
    }

    /// Translates the source's SHOW CREATE output for an object of `schema`. Returns the statement
    /// and its warnings.
    ///
    /// # Errors
    /// As [`translate`](Self::translate).
    pub fn translate_create(
        &self,
        sql: &str,
        schema: &str,
    ) -> Result<(Piece, BTreeSet<String>), TranslationRefusal> {
        self.create(sql, schema, self.unencrypted)
    }

    fn create(
        &self,
        sql: &str,
        schema: &str,
        unencrypted: Unencrypted,
    ) -> Result<(Piece, BTreeSet<String>), TranslationRefusal> {
        let context = ParseContext {
            flavor: self.servers.source.product.flavor(),
            ..ParseContext::default()
        };
        let piece = pieces(&without_comments(sql, &context)?, &context, schema)?
            .pop()
            .ok_or(dm_ddl::Error::Empty)?;
        check_engines(&piece, self.servers.target.product)?;

        let Translation { steps, warnings } = self.definition(&piece, None, unencrypted)?;
        Ok((steps.into_iter().next().ok_or(dm_ddl::Error::Empty)?.piece, warnings))
    }

    /// The definition that the target gets for a table of the source; `None` if the translation is
    /// refused.
    pub fn table_def(&self, name: &TableName, table: &Table) -> Option<Table> {
        let sql = table.to_create_sql(name);
        let (piece, _) = self.create(&sql, &name.schema, Unencrypted::Accepted).ok()?;
        parse_create(piece.text(), SqlMode::default()).ok().map(|(_, _, table)| table)
    }

    /// Whether an ALTER could produce different rows or keys than in the source if it were
    /// translated without the source's definition. `target`: the table's definition in the target.
    pub fn needs_table_def(&self, piece: &Piece, target: &Table) -> bool {
        let has_unnamed = piece.added_foreign_keys().iter().any(|key| key.name.is_none());
        // TiDB would generate another foreign key name, or needs an index recreated that the ALTER
        // does not mention.
        (self.servers.is_to_tidb() && (has_unnamed || needs_keys_added_again(piece, target)))
            || target.leaves_key_names_open(piece)
            || self.needs_table_def_for_rows(piece, target)
    }

    /// Whether the source's definition is needed to get the same row values; indexes and their
    /// names are ignored.
    pub fn needs_table_def_for_rows(&self, piece: &Piece, target: &Table) -> bool {
        let values = ValueCheck::new(self.source_ddl(piece, None, None));

        // Under PAD_CHAR_TO_FULL_LENGTH, changing CHAR to VARCHAR keeps the padding, but only in
        // the source.
        let is_padded = |old: &str, new: &Column| {
            target.column(old).is_some_and(|(_, old)| values.padded_in_source(old, new).is_some())
        };
        let pads = |change: &Change| match change {
            Change::ModifyColumn { def, .. } => is_padded(&def.column.name, &def.column),
            Change::ChangeColumn { old, def, .. } => is_padded(old, &def.column),
            _ => false,
        };

        piece.alter_changes().any(pads)
            || self.depends_on_source(piece, target, |old, new| {
                !values.conversions_to_check(old, new).is_empty()
            })
    }

    /// Whether an ALTER could produce different rows than in the source if `table` has wrong
    /// charsets.
    pub fn needs_charsets(&self, piece: &Piece, table: &Table) -> bool {
        self.depends_on_source(piece, table, |_, _| false)
    }

    /// Whether, between different products, the ALTER converts or deletes rows in a way that the
    /// target's definition alone does not determine. `needs_check` selects further conversions,
    /// given the old and the new column.
    fn depends_on_source(
        &self,
        piece: &Piece,
        target: &Table,
        needs_check: impl Fn(&Column, &Column) -> bool,
    ) -> bool {
        let converts = |old: &str, new: &Column| {
            let is_address =
                matches!(new.data_type, DataType::Uuid | DataType::Inet4 | DataType::Inet6);
            let recodes =
                |text: &Column, bytes: &Column| text.data_type.has_charset() && is_bytes(bytes);
            let differs = |old| recodes(old, new) || recodes(new, old) || needs_check(old, new);
            is_address || target.column(old).is_some_and(|(_, old)| differs(old))
        };

        let partitioning = target.partitioning();
        let is_partitioned_by_text = mentions(&partitioning, "key")
            || target
                .columns
                .iter()
                .any(|it| it.data_type.has_charset() && mentions(&partitioning, &it.name));
        let needs = |change: &Change| match change {
            Change::ModifyColumn { def, .. } => converts(&def.column.name, &def.column),
            Change::ChangeColumn { old, def, .. } => converts(old, &def.column),
            // A LONGTEXT column of a MariaDB target may be JSON in the source.
            Change::ConvertCharset { .. } => {
                self.servers.is_to_mariadb()
                    && target.columns.iter().any(|column| column.data_type == DataType::LongText)
            }
            Change::Partition(PartitionChange::Drop { .. }) => is_partitioned_by_text,
            Change::Partition(change) => {
                change.removes_rows() && (self.servers.is_to_tidb() || is_partitioned_by_text)
            }
            _ => false,
        };

        self.servers.source.product != self.servers.target.product
            && (piece.is_alter_ignore() || piece.alter_changes().any(needs))
    }

    /// Whether the column distinguishes more strings in `target` than in `source`: it became
    /// binary, or respects case.
    pub fn compares_stricter(&self, source: &Table, target: &Table, column: &str) -> bool {
        let Servers { source: from, target: to } = &self.servers;
        let both = from.collation_of(source, column).zip(to.collation_of(target, column));
        both.is_some_and(|(own, there)| {
            (!own.ends_with("_bin") && there.ends_with("_bin"))
                || (own.ends_with("_ci") && !there.ends_with("_ci"))
        })
    }

    /// The source's collation of a column and the target's nearest one, if a plain `=` may compare
    /// differently there. `None` also if the nearest one is binary.
    pub fn comparison_of_key(
        &self,
        name: &TableName,
        table: &Table,
        column: &str,
    ) -> Option<(String, String)> {
        let own = self.servers.source.collation_of(table, column)?;
        let nearest =
            self.servers.target.nearest_collation(&own).filter(|it| !it.ends_with("_bin"))?;
        (!has_same_rules(&own, &nearest) || self.binary_columns.contains(name, column))
            .then_some((own, nearest))
    }

    /// How existing rows may get different values than in the source. Without `before`, only added
    /// columns are considered.
    pub fn computed_values(&self, piece: &Piece, before: Option<&Table>) -> Option<ComputedValues> {
        let Body::AlterTable(_) = piece.statement().body else { return None };
        let after = before.and_then(|_| piece.table_def_after(before, None));
        computed::values(self.source_ddl(piece, before, after.as_ref().map(|(table, _)| table)))
    }

    fn source_ddl<'a>(
        &'a self,
        piece: &'a Piece,
        before: Option<&'a Table>,
        after: Option<&'a Table>,
    ) -> SourceDdl<'a> {
        SourceDdl::new(&self.servers, self.policy, &self.binary_columns, piece, before, after)
    }

    /// Translates CREATE TABLE or database DDL. `target` is the new table's name in the target, if
    /// it differs.
    fn definition(
        &self,
        piece: &Piece,
        target: Option<&TableName>,
        unencrypted: Unencrypted,
    ) -> Result<Translation, TranslationRefusal> {
        let piece = without_version_comments(piece, self.servers.target.product)?;
        let (after, keys) = piece.table_def_after(None, None).unzip();
        let encryption = encryption::plan(&self.servers, unencrypted, &piece)?;
        let ddl = SourceDdl { encryption, ..self.source_ddl(&piece, None, after.as_ref()) };
        let keys = ImplicitKeys::new(keys.unwrap_or_default());

        let mut warnings = BTreeSet::new();
        let mut rewrite = Rewrite::new(ddl, &mut warnings);
        let text = match &piece.statement().body {
            Body::Database(database) => rewrite.database(database)?,
            Body::CreateTable(create) => Some(rewrite.create_table(create)?),
            _ => Some(piece.text().to_owned()),
        };
        let Some(plain) = text.map(|text| piece.sibling(&text)).transpose()? else {
            return Ok(Translation::of(None, warnings));
        };

        // `named` spells out the names and indexes that the source generated for foreign keys.
        let steps = match keys.with_foreign_keys(ddl, &mut warnings, &plain, target)? {
            named if self.servers.is_to_tidb() => {
                vec![Step::of(table_ids::with_attributes(named.unwrap_or(plain), &self.table_ids)?)]
            }
            None => vec![Step::of(plain)],
            // In MySQL and MariaDB, another table of the schema may have a foreign key with this
            // name.
            Some(named) => vec![Step { n_fallbacks: 1, ..Step::of(named) }, Step::of(plain)],
        };

        Ok(Translation { steps: self.with_unnamed_checks(steps), warnings })
    }

    /// CREATE INDEX is translated as the ALTER that means the same. If that needs no change, it
    /// stays as it is.
    fn create_index(
        &self,
        piece: &Piece,
        subject: Subject<'_>,
    ) -> Result<Translation, TranslationRefusal> {
        let plain = without_version_comments(piece, self.servers.target.product)?;
        let (text, is_portable) = alter_for_index(&plain);
        let translation = self.alter(&piece.sibling(&text)?, subject)?;
        let is_same = matches!(translation.steps.as_slice(), [step] if step.piece.text() == text);
        if is_same && (is_portable || self.servers.source.product == self.servers.target.product) {
            let index_planner = translation.steps.into_iter().find_map(|step| step.index_planner);
            let steps = vec![Step { index_planner, ..Step::of(plain) }];
            return Ok(Translation { steps, warnings: translation.warnings });
        }

        Ok(translation)
    }

    /// Normalizes the ALTER, plans its statements, and puts the checks before them. Steps that the
    /// target may reject carry the reason, and advice for the operator.
    fn alter(
        &self,
        piece: &Piece,
        subject: Subject<'_>,
    ) -> Result<Translation, TranslationRefusal> {
        let n_clauses = |change: &Change| {
            if let Change::AddList { elements, .. } = change { elements.len() } else { 1 }
        };
        if piece.alter_changes().map(n_clauses).sum::<usize>() > MAX_CLAUSES {
            let message = format!(
                "DM does not translate an ALTER TABLE with more than {MAX_CLAUSES} clauses"
            );
            return Err(TranslationRefusal::Unsupported(Unsupported {
                message,
                advice: copy_again(piece),
                own_errors: &[],
            }));
        }

        // Resolve MariaDB's IF EXISTS and IF NOT EXISTS (*guards*) for other targets, which may
        // leave no clause. `with_final_columns` merges clauses such as
        // `ADD c INT, ALTER c SET DEFAULT 1`.
        let piece = match self.servers.target.product {
            Product::MariaDb => Some(piece.clone()),
            Product::MySql | Product::TiDb if self.servers.leaves_mariadb() => {
                piece.without_guards(subject.before)?.map(with_final_columns).transpose()?
            }
            Product::MySql | Product::TiDb => piece.without_guards(subject.before)?,
        };
        let Some(piece) = piece else { return Ok(Translation::default()) };

        let piece = without_version_comments(&piece, self.servers.target.product)?;
        let (after, keys) = piece.table_def_after(subject.before, subject.schema).unzip();
        let mut keys = ImplicitKeys::new(keys.unwrap_or_default());
        let mut before = subject.before.cloned();

        // The source silently drops a foreign key's implicit index when another replaces it. TiDB
        // does not, so the old index is renamed first if its name is reused. See the test
        // `implicit_keys_and_default_collations_follow_the_source`.
        let temporary_renames = match (&mut before, &after) {
            (Some(before), Some(after)) if self.servers.is_to_tidb() => {
                keys.free_names(before, after)
            }
            _ => Vec::new(),
        };

        let encryption = encryption::plan(&self.servers, self.unencrypted, &piece)?;
        let ddl =
            SourceDdl { encryption, ..self.source_ddl(&piece, before.as_ref(), after.as_ref()) };
        let with_copy = |reason| Unsupported { advice: copy_again(&piece), ..reason };
        let table = table_of(&piece);

        let mut warnings = BTreeSet::new();
        let mut checks = Vec::new();
        let planned = AlterPlanner::new(ddl, &keys, &mut warnings, &mut checks)
            .alter_table(subject.target, temporary_renames);
        // The planner's checks are about rows that the source removed without logging them, and
        // `last_check` below is about conversions between text and bytes. A failure of either
        // always stops the ALTER; only that of the `ValueCheck` may be ignored for a repairable
        // table.
        let has_other_checks = !checks.is_empty();
        let checks: Vec<PreAlterCheck> =
            ValueCheck::new(ddl).combined().into_iter().chain(checks).collect();

        let (texts, last_check) = match planned {
            Ok(texts) => (texts, conversion::check(ddl)),
            Err(TranslationRefusal::Unsupported(reason)) => {
                return Err(TranslationRefusal::Unsupported(with_copy(reason)));
            }
            Err(other) => return Err(other),
        };

        let is_repairable =
            !has_other_checks && last_check.is_none() && computed::is_repairable(ddl);
        let step = |(text, n_fallbacks): &(String, u32)| {
            piece.sibling(text).map(|piece| Step { n_fallbacks: *n_fallbacks, ..Step::of(piece) })
        };
        let changes = self.with_unnamed_checks(texts.iter().map(step).collect::<Result<_, _>>()?);

        // `binlog replace` runs every statement that it is given, so offer the fallbacks without
        // the attempts before them. `OwnResults` predicts whether the target could run them with
        // its own conversions.
        let offered = changes.iter().filter(|step| step.n_fallbacks == 0).map(|step| &step.piece);
        let advice = if OwnResults::new(ddl).can_be_offered() {
            copy_or_accept(&piece, offered)
        } else {
            copy_again(&piece)
        };

        // For a repairable table a failed check may be ignored. Strict mode may then reject the
        // ALTER itself, which should report the same reason and advice.
        let of_values = match checks.first() {
            Some(check) if is_repairable && OwnResults::new(ddl).may_be_rejected() => {
                Some(Unsupported {
                    advice: advice.clone(),
                    own_errors: &VALUE_REFUSED,
                    ..check.reason.clone()
                })
            }
            _ => None,
        };

        let mut steps = Vec::new();
        let mut check = |stops_if: StopsIf, reason| {
            let query = piece.sibling(&stops_if.query(subject.target.unwrap_or(&table)))?;
            steps.push(Step { if_unsupported: Some(reason), is_repairable, ..Step::of(query) });
            Ok::<(), TranslationRefusal>(())
        };
        for PreAlterCheck { reason, stops_if } in checks {
            check(stops_if, Unsupported { advice: advice.clone(), ..reason })?;
        }

        if let Some(PreAlterCheck { reason, stops_if }) = last_check {
            check(stops_if, with_copy(reason))?;
        }

        // Unless a DELETE step emulates ALTER IGNORE, the target may fail on rows that the source
        // deleted.
        let has_deleted =
            changes.iter().any(|step| step.piece.statement().written_table().is_some());
        let of_rows = if has_deleted {
            of_values
        } else {
            Duplicates::new(ddl).refused_by_ignore().or(of_values)
        };

        for step in changes {
            let in_tidb = || {
                self.servers
                    .is_to_tidb()
                    .then(|| with_copy(Unsupported::in_tidb(&step.piece, subject.before)))
            };
            let if_unsupported = of_rows.clone().or_else(in_tidb);
            let index_planner = if step.n_fallbacks == 0 { IndexPlanner::of(ddl) } else { None };
            steps.push(Step { if_unsupported, index_planner, ..step });
        }

        Ok(Translation { steps, warnings })
    }
}

impl Translation {
    fn of(piece: Option<Piece>, warnings: BTreeSet<String>) -> Self {
        Self { steps: piece.into_iter().map(Step::of).collect(), warnings }
    }
}

impl Step {
    /// A statement without a fallback.
    pub fn of(piece: Piece) -> Self {
        Self {
            piece,
            if_unsupported: None,
            n_fallbacks: 0,
            is_repairable: false,
            index_planner: None,
        }
    }
}
