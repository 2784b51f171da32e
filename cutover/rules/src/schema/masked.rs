//! Finds the columns of a source whose definition may have a character that DM cannot read.
//!
//! MySQL prints `?` for an emoji in a member of an ENUM or SET, and no query shows the member.
//! MySQL 5.7 does the same for the default of a NOT NULL column, unless the table has a row. Source
//! and target then look equal, although new rows would get other values.

use dm_ddl::{
    SqlMode,
    masked_text::{self, Masked, Part},
    table::parse_create,
};
use dm_model::{Product, quoting::quote_identifier, server::Platform};

use super::SchemaDifference;

/// The charsets that have characters beyond U+FFFF.
const WIDE_CHARSETS: [&str; 5] = ["gb18030", "utf16", "utf16le", "utf32", "utf8mb4"];

/// One difference for each such column. `create_sql` is the table's definition in `source`.
pub fn undetermined(create_sql: &str, source: Platform) -> Vec<SchemaDifference> {
    if source.product != Product::MySql || !create_sql.contains('?') {
        return Vec::new();
    }
    let Ok((_, _, table)) = parse_create(create_sql, SqlMode::default()) else { return Vec::new() };

    let is_undetermined = |masked: &Masked| {
        let Some((idx, column)) = table.column(&masked.column) else { return false };
        let is_wide = table.column_charset(idx).is_none_or(|name| WIDE_CHARSETS.contains(&name));
        is_wide && (masked.part != Part::Default || (source.version.0 < 8 && !column.nullable))
    };
    let mut found: Vec<Masked> = masked_text::find(create_sql);
    found.retain(is_undetermined);
    found.dedup_by(|one, other| one.column == other.column);

    let difference = |masked: Masked| SchemaDifference {
        text: format!(
            "has `?` in the definition of {}, which MySQL also prints for an emoji that new rows \
             may need",
            quote_identifier(&masked.column)
        ),
        correction: Vec::new(),
    };
    found.into_iter().map(difference).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_no_query_shows_is_reported() {
        let sql = "CREATE TABLE t (e enum('a?','b?'), n char(1) NOT NULL DEFAULT '?', \
                   d char(1) DEFAULT '?', l set('?') CHARACTER SET latin1) CHARSET=utf8mb4";
        for (product, major, expected) in
            [(Product::MariaDb, 11, ""), (Product::MySql, 8, "e"), (Product::MySql, 5, "en")]
        {
            let found = undetermined(sql, Platform::new(product, (major, 7, 0)));
            let columns: String = found.iter().filter_map(|it| it.text.split('`').nth(3)).collect();
            assert_eq!(columns, expected);
        }
    }
}
