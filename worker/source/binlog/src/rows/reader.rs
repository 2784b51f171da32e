//! Decodes the rows of a binlog rows event one at a time. Each row has a before image, an after
//! image or both; an image is a NULL bitmap followed by the non-NULL values.
//!
//! `partial_json` means that after images may hold JSON diffs instead of documents.
//! `unpacked_bytes` limits the size of a decompressed value.

use super::{
    DecodePlan, Present, RowsKind, partial,
    plan::{bit, failed, read_value},
};
use crate::{Error, cursor::Cursor, value::Value};

/// Reads row after row into vectors that the caller keeps.
#[derive(Debug, Clone)]
pub struct RowReader<'r> {
    plan: &'r DecodePlan,
    kind: RowsKind,
    partial_json: bool,
    cursor: Cursor<'r>,
    unpacked_bytes: u64,
    /// Which columns the old and the new image have; `None` for all.
    partial: [Option<Present<'r>>; 2],
    typed_by_differences: Vec<usize>,
}

impl<'r> RowReader<'r> {
    pub(super) fn new(
        plan: &'r DecodePlan,
        kind: RowsKind,
        partial_json: bool,
        data: &'r [u8],
        unpacked_bytes: u64,
    ) -> Self {
        Self {
            plan,
            kind,
            partial_json,
            cursor: Cursor::new(data),
            unpacked_bytes,
            partial: [None, None],
            typed_by_differences: Vec::new(),
        }
    }

    pub(super) fn with_partial(self, partial: [Option<Present<'r>>; 2]) -> Self {
        Self { partial, ..self }
    }

    /// Reads the next row and says whether there was one. Both vectors are cleared first; `before`
    /// stays empty for inserts and `after` for deletes. After an error reading must not continue.
    pub fn next(
        &mut self,
        before: &mut Vec<Value<'r>>,
        after: &mut Vec<Value<'r>>,
    ) -> Result<bool, Error> {
        before.clear();
        after.clear();
        if self.cursor.is_empty() {
            return Ok(false);
        }

        let n_bytes_before = self.cursor.len();
        let [old, new] = self.partial;
        match self.kind {
            RowsKind::Insert => self.image(new, after)?,
            RowsKind::Delete => self.image(old, before)?,
            RowsKind::Update => {
                self.image(old, before)?;
                if self.partial_json {
                    partial::read_after_image(
                        self.plan,
                        &mut self.cursor,
                        before,
                        after,
                        &mut self.typed_by_differences,
                        self.unpacked_bytes,
                    )?;
                } else {
                    self.image(new, after)?;
                }
            }
        }

        // A row whose images lack all columns has no bytes, so the event would never end.
        if self.cursor.len() == n_bytes_before {
            return Err(Error::Corrupt { what: "a rows event has rows of no columns" });
        }

        Ok(true)
    }

    /// The indexes of the JSON columns into which a partial update among the rows read so far has
    /// put [SQL types](crate::json::has_sql_types). Its after image is a text, which hides them.
    pub fn typed_by_differences(&self) -> &[usize] {
        &self.typed_by_differences
    }

    /// Bytes of the rows not read yet.
    pub fn remaining_bytes(&self) -> usize {
        self.cursor.len()
    }

    #[inline]
    fn image(
        &mut self,
        partial: Option<Present<'r>>,
        values: &mut Vec<Value<'r>>,
    ) -> Result<(), Error> {
        if let Some(present) = partial {
            return self.partial_image(present, values);
        }

        let columns = self.plan.columns();
        if columns.is_empty() {
            return Err(Error::Corrupt { what: "a rows event has rows of no columns" });
        }

        let nulls = self.cursor.take(columns.len().div_ceil(8), "the NULL bits of a row")?;
        values.reserve(columns.len());

        // A local copy of the cursor stays in registers.
        let mut cursor = self.cursor;
        for (index, column) in columns.iter().enumerate() {
            let value = if bit(nulls, index) {
                Value::Null
            } else {
                read_value(*column, &mut cursor, self.unpacked_bytes)
                    .map_err(|reason| failed(index, reason))?
            };
            values.push(value);
        }

        self.cursor = cursor;

        Ok(())
    }
}

impl<'r> RowReader<'r> {
    /// An image that lacks columns: neither values nor NULL bits of them are there.
    #[cold]
    fn partial_image(
        &mut self,
        present: Present<'r>,
        values: &mut Vec<Value<'r>>,
    ) -> Result<(), Error> {
        let columns = self.plan.columns();
        let n_present = (0..columns.len()).filter(|column| present.contains(*column)).count();
        let nulls = self.cursor.take(n_present.div_ceil(8), "the NULL bits of a row")?;
        let mut nth = 0;

        for (index, column) in columns.iter().enumerate() {
            let is_there = present.contains(index);
            let is_null = !is_there || bit(nulls, nth);
            nth += usize::from(is_there);
            values.push(if is_null {
                Value::Null
            } else {
                read_value(*column, &mut self.cursor, self.unpacked_bytes)
                    .map_err(|reason| failed(index, reason))?
            });
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table_map::ColumnType;

    #[test]
    fn an_image_that_lacks_all_columns_is_corrupt() {
        let plan = DecodePlan::new(vec![ColumnType::Year]);
        let no_column = Present { bitmap: &[0], n_columns: 1 };
        let reader = RowReader::new(&plan, RowsKind::Insert, false, &[0, 1], 0);
        let mut reader = reader.with_partial([None, Some(no_column)]);

        let outcome = reader.next(&mut Vec::new(), &mut Vec::new());

        assert!(matches!(outcome, Err(Error::Corrupt { .. })), "{outcome:?}");
    }
}
