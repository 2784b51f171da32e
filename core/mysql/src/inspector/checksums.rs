//! Reads a whole table for a comparison, chunk by chunk.

use dm_validation::{Checksums, Scan};

use super::Inspector;
use crate::Result;

impl Inspector {
    /// Adds every row to `checksums`, and calls `count` for it.
    pub async fn scan(&mut self, scan: &Scan, checksums: &mut Checksums, count: impl Fn()) -> Result<()> {
        let mut add = |row: &[Option<&[u8]>]| {
            scan.add_row(row, checksums);
            count();
        };
        let mut lower = None;
        while let Some(query) = scan.bound_query(lower.as_ref()) {
            let mut upper = None;
            self.read_rows(&query, |row| upper = row.first().and_then(|value| scan.bound((*value)?))).await?;
            // An empty chunk means that the bound did not survive the conversion to UTF-8.
            if upper.is_none()
                || self.read_rows(&scan.chunk_query(lower.as_ref(), upper.as_ref()), &mut add).await? == 0
            {
                break;
            }
            lower = upper;
        }
        self.read_rows(&scan.chunk_query(lower.as_ref(), None), &mut add).await.map(drop)
    }
}
