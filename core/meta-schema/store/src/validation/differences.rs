//! Reads stored differences and changes their state.
//!
//! A difference is open until a later comparison or an operator resolves it, an operator ignores
//! it, or the validator repairs it.

use std::collections::BTreeMap;

use dm_model::{TableName, UnixMillis, quoting::literal};
use dm_mysql::{Error, Result};
use dm_runtime::clock;
use dm_validation::record::{
    DifferenceCounts, DifferenceState, RepairRequest, Requester, StoredDifference,
};

use super::{RecordScope, ValidationStore, decode};
use crate::{error::StoreError, fence::tables::DIFFERENCE};

/// Selects the differences that meet all given conditions. The default selects all of a subtask.
#[derive(Debug, Clone, Copy, Default)]
pub struct Selection<'a> {
    pub ids: Option<&'a [u64]>,
    pub states: Option<&'a [DifferenceState]>,
    /// A source table.
    pub table: Option<&'a TableName>,
    /// For paging: only greater ids.
    pub after_id: u64,
}

impl ValidationStore {
    /// At most `limit` differences, ordered by id.
    pub async fn differences(
        &mut self,
        selection: Selection<'_>,
        limit: usize,
    ) -> Result<Vec<StoredDifference>> {
        let rest = format!("{} ORDER BY id LIMIT {limit}", selection.to_sql());
        let rows = self.select("id, state, changed_at, note, detail", DIFFERENCE, &rest).await?;
        let read = |(id, state, changed_at, note, detail): (u64, String, i64, String, String)| {
            let difference = decode(DIFFERENCE, "detail", &detail)?;
            let state = parse_state(state)?;
            let is_requested = state == DifferenceState::RepairRequested;
            let request = if is_requested { RepairRequest::parse(&note) } else { None };

            Ok(StoredDifference {
                id,
                state,
                request,
                changed_at: UnixMillis(changed_at),
                note,
                difference,
            })
        };

        rows.into_iter().map(read).collect()
    }

    /// The source tables that have a difference in one of these states.
    ///
    /// # Errors
    /// The target does not answer.
    pub async fn tables_with(&mut self, states: &[DifferenceState]) -> Result<Vec<TableName>> {
        let selection = Selection { states: Some(states), ..Selection::default() };
        let rows =
            self.select("DISTINCT src_schema, src_table", DIFFERENCE, &selection.to_sql()).await?;
        Ok(rows.into_iter().map(|(schema, table)| TableName { schema, table }).collect())
    }

    /// When a row of each source table was last repaired.
    ///
    /// # Errors
    /// The target does not answer.
    pub async fn last_repairs(&mut self) -> Result<BTreeMap<TableName, UnixMillis>> {
        let repaired =
            Selection { states: Some(&[DifferenceState::Repaired]), ..Selection::default() };
        let rest = format!("{} GROUP BY src_schema, src_table", repaired.to_sql());
        let rows = self.select("src_schema, src_table, MAX(changed_at)", DIFFERENCE, &rest).await?;

        let entry = |(schema, table, time)| (TableName { schema, table }, UnixMillis(time));
        Ok(rows.into_iter().map(entry).collect())
    }

    pub async fn difference_counts(&mut self) -> Result<DifferenceCounts> {
        let mut counts = DifferenceCounts::default();
        for (state, count) in
            self.select::<(String, u64)>("state, COUNT(*)", DIFFERENCE, "GROUP BY state").await?
        {
            counts.count(parse_state(state)?, count);
        }

        Ok(counts)
    }

    /// Changes the state of differences, and returns their number. `note` says why or by whom.
    pub async fn mark(
        &mut self,
        selection: Selection<'_>,
        state: DifferenceState,
        note: &str,
    ) -> Result<u64> {
        let sql = self.scope.mark_sql(selection, state, note);
        self.write(&sql).await
    }

    /// Opens differences again that a repair has not corrected. No cascade explains them any more,
    /// so they stop a sweep.
    ///
    /// # Errors
    /// The target does not answer.
    pub async fn reopen(&mut self, selection: Selection<'_>, note: &str) -> Result<()> {
        let sql = format!(
            "UPDATE {} SET detail = JSON_REMOVE(detail, '$.is_left_by_cascade') WHERE {} {} \
             AND JSON_CONTAINS_PATH(detail, 'one', '$.is_left_by_cascade')",
            self.scope.table(DIFFERENCE),
            self.scope.condition(),
            selection.to_sql()
        );
        self.write(&sql).await?;
        self.mark(selection, DifferenceState::Open, note).await.map(drop)
    }

    /// Asks the validator to repair differences, and returns their number.
    ///
    /// # Errors
    /// The target does not answer.
    pub async fn request_repair(
        &mut self,
        selection: Selection<'_>,
        requester: Requester,
    ) -> Result<u64> {
        let sql = self.scope.request_sql(selection, RepairRequest::pending(requester));
        self.write(&sql).await
    }

    /// Deletes differences, and returns their number.
    pub async fn clear(&mut self, selection: Selection<'_>) -> Result<u64> {
        let table = self.scope.table(DIFFERENCE);
        let own = self.scope.condition();
        self.write(&format!("DELETE FROM {table} WHERE {own} {}", selection.to_sql())).await
    }
}

impl RecordScope {
    /// The statement that stores a request, for use in a transaction that repairs the rows.
    pub fn request_sql(&self, selection: Selection<'_>, request: RepairRequest) -> String {
        self.mark_sql(selection, DifferenceState::RepairRequested, &request.to_string())
    }

    pub(super) fn mark_sql(
        &self,
        selection: Selection<'_>,
        state: DifferenceState,
        note: &str,
    ) -> String {
        format!(
            "UPDATE {} SET state = '{}', changed_at = {}, note = {} WHERE {} {}",
            self.table(DIFFERENCE),
            state.as_str(),
            clock::wall(),
            literal(note),
            self.condition(),
            selection.to_sql()
        )
    }
}

impl Selection<'_> {
    pub(super) fn to_sql(self) -> String {
        let one_of = |column: &str, values: Vec<String>| {
            if values.is_empty() {
                " AND FALSE".to_owned()
            } else {
                format!(" AND {column} IN ({})", values.join(","))
            }
        };

        let mut sql = format!("AND id > {}", self.after_id);
        sql.extend(self.ids.map(|ids| one_of("id", ids.iter().map(u64::to_string).collect())));
        sql.extend(self.states.map(|states| {
            one_of("state", states.iter().map(|state| literal(state.as_str())).collect())
        }));

        sql.extend(self.table.map(|table| {
            format!(
                " AND src_schema = {} AND src_table = {}",
                literal(&table.schema),
                literal(&table.table)
            )
        }));

        sql
    }
}

pub(super) fn parse_state(text: String) -> Result<DifferenceState> {
    DifferenceState::parse(&text).ok_or_else(|| {
        Error::from(StoreError::CorruptMeta { table: DIFFERENCE, column: "state", text })
    })
}
