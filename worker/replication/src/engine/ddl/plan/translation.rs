//! Translates a piece of a source DDL that passed the filters into steps: routed statements in the
//! target's dialect. Fails if the translation would depend on a guessed table definition or
//! charset.
//!
//! Each step is returned as a `Part`, with the server errors that count as success (`ignorable`).

use dm_ddl::{Piece, alter::Change};
use dm_model::TableName;
use dm_schema::ddl_findings::Uncertainty;
use dm_translate::{
    ComputedValues, Step, Subject, Translation, VALUE_FOUND, shard_column::ShardKeys,
};

use super::{DdlPlanner, rules::ignorable};
use crate::engine::{Config, Error, read::Part};

/// The server errors for DROP CONSTRAINT of a constraint that does not exist.
const NO_CONSTRAINT: &[u16] = &[1091, 3940];
/// Errors of a *check*, a query step that fails if the ALTER could compute different values in the
/// target: it has found such a value, or its column was renamed already. They are ignored if the
/// table is compared and repaired afterwards.
pub(super) const REPAIRABLE: &[u16] = &[VALUE_FOUND, 1054];

impl DdlPlanner<'_> {
    /// Fails if a fact that the translation needs could not be looked up. `Uncertainty::Result` is
    /// harmless here: it only leaves the table's definition after the DDL unknown.
    pub(super) fn refuse_guess(&self, table: &TableName) -> Result<(), Error> {
        match self.table_defs.found().uncertainties.get(table) {
            Some(Uncertainty::Translation(why)) => {
                Err(Error::DdlUndecided { table: table.clone(), why: why.clone() })
            }
            Some(Uncertainty::Result) | None => Ok(()),
        }
    }

    /// The routed steps of the piece. The warnings of its translation are added to `warnings`.
    pub(super) fn translated(
        &self,
        piece: &Piece,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Part>, Error> {
        let table = piece.target();
        table.as_ref().map_or(Ok(()), |table| self.refuse_guess(table))?;

        let target = table.as_ref().map(|table| self.target_of(table)).transpose()?.flatten();
        let before = table.as_ref().and_then(|table| self.projected_table(table));
        let subject = Subject {
            before: before.as_deref(),
            schema: table.as_ref().and_then(|table| self.table_defs.schema_defaults(&table.schema)),
            target: target.as_ref(),
        };
        if let (Some(table), Some(before)) = (&table, subject.before)
            && let Some(column) = before.columns.iter().find(|column| column.charset_guessed)
            && self.config.translator.needs_charsets(piece, before)
        {
            let why =
                format!("the source no longer shows which charset column `{}` had", column.name);
            return Err(Error::DdlUndecided { table: table.clone(), why });
        }

        let translation = match &table {
            Some(table) => translate(
                self.config,
                ShardKeys::of_source(&self.config.router, table),
                piece,
                subject,
            )?,
            None => self.config.translator.translate(piece, subject)?,
        };

        // Whether the table is compared with the source after the ALTER. It is not if checks alone
        // verify the new values (`Checked`), or if its rows are filtered, so that it differs
        // anyway.
        let is_compared = table.as_ref().is_some_and(|table| !self.config.filters_rows_of(table))
            && self
                .config
                .translator
                .computed_values(piece, subject.before)
                .is_some_and(|it| it != ComputedValues::Checked);
        let name = table.map_or_else(
            || piece.database().unwrap_or_default().to_owned(),
            |table| table.to_string(),
        );
        warnings.extend(translation.warnings.iter().map(|warning| format!("{name}: {warning}")));

        let part = |step: Step| {
            let mut part = Part {
                if_unsupported: step.if_unsupported,
                n_fallbacks: step.n_fallbacks,
                index_planner: step.index_planner,
                converts_charset: step.piece.converts_charset(),
                ..self.routed(&step.piece)?
            };
            if step.piece.statement().queried_table().is_some() {
                // This step is a check. If the ALTER has already renamed the column, the check
                // fails with the same error as the ALTER, so it ignores the same errors. A check
                // whose result is ignored is still sent, because progress is stored by step number.
                part.ignorable =
                    if step.is_repairable && is_compared { REPAIRABLE } else { ignorable(piece) };
            }

            if matches!(
                step.piece.clauses(),
                [only] if may_find_no_constraint(piece, &only.change)
            ) {
                part.ignorable = NO_CONSTRAINT;
            }

            Ok(part)
        };

        translation.steps.into_iter().map(part).collect()
    }
}

/// Translates a piece on a table, after adding the route's shard column to its keys.
pub(super) fn translate(
    config: &Config,
    keys: ShardKeys<'_>,
    piece: &Piece,
    subject: Subject<'_>,
) -> Result<Translation, Error> {
    // `cleanup` holds the statements that the shard column needs in addition. They run after the
    // piece, which may itself be reduced to nothing.
    let cleanup = keys.cleanup(piece, subject.before)?;
    let before = subject.before.map(|table| keys.table_before(piece, table));
    let (piece, warnings) = keys.statement(piece, subject.before)?;
    let subject = Subject { before: before.as_deref(), ..subject };
    let mut translation =
        piece.map(|it| config.translator.translate(&it, subject)).transpose()?.unwrap_or_default();
    translation.steps.extend(cleanup.into_iter().map(Step::of));
    translation.warnings.extend(warnings);

    Ok(translation)
}

/// Whether this DROP CONSTRAINT had IF EXISTS in the source. Tracked definitions do not show
/// whether a CHECK constraint exists, so the clause is sent and the target's error ignored.
fn may_find_no_constraint(piece: &Piece, change: &Change) -> bool {
    matches!(change, Change::DropConstraint { .. })
        && piece.clauses().iter().any(|it| it.is_guarded() && it.change == *change)
}
