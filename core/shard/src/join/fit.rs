//! Decides whether a new shard has the definition of a member, so that its merged table need not
//! change for it.
//!
//! Only what limits or changes rows counts: columns, unique keys and foreign keys. Their order, the
//! names of keys and of parent tables, defaults, comments and other indexes may differ.
//!
//! A worker calls this before it admits a candidate to a merged table. The candidate waits while it
//! fits none of the members.

use dm_ddl::table::{ForeignKey, Index, IndexKind, Table, print};
use dm_model::quoting::quote_identifier;

use crate::column::covers;
use crate::element::is_same_key;

/// How a new shard differs from a member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TableMismatch {
    /// Phrases whose subject is the new shard, such as "lacks `note` text".
    pub differences: Vec<String>,
    /// The clauses of an ALTER TABLE that makes the new shard fit.
    pub clauses: Vec<String>,
}

impl TableMismatch {
    /// `None` if `new` fits.
    pub fn of(new: &Table, member: &Table) -> Option<Self> {
        let mut mismatch = Self::default();
        // The clauses first drop the extra keys, then change the columns, and then add the missing
        // keys, which may use new columns.
        for key in foreign_keys_only_in(new, member) {
            let name = quote_identifier(key.name.as_deref().unwrap_or_default());
            mismatch.has(&print::foreign_key(key), &format!("FOREIGN KEY {name}"));
        }
        for key in unique_keys_only_in(new, member) {
            let name = if key.kind == IndexKind::Primary { "PRIMARY" } else { &key.name };
            mismatch.has(&print::index(key), &format!("INDEX {}", quote_identifier(name)));
        }

        mismatch.compare_columns(new, member);

        for key in unique_keys_only_in(member, new) {
            mismatch.lacks(&print::index(key));
        }
        for key in foreign_keys_only_in(member, new) {
            mismatch.lacks(&print::foreign_key(&ForeignKey { name: None, ..key.clone() }));
        }

        (!mismatch.differences.is_empty()).then_some(mismatch)
    }

    fn compare_columns(&mut self, new: &Table, member: &Table) {
        for column in new.columns.iter().filter(|it| member.column(&it.name).is_none()) {
            let name = quote_identifier(&column.name);
            self.has(&print::column(column), &format!("COLUMN {name}"));
        }

        // `written_out` adds the charset and collation that a column inherits from its table.
        for wanted in (0..member.columns.len()).map(|at| member.written_out(at)) {
            let definition = print::column(&wanted);
            let Some(own) = new.column(&wanted.name).map(|(at, _)| new.written_out(at)) else {
                self.lacks(&definition);
                continue;
            };

            // `covers(a, b)` means that `a` accepts all values of `b`, so both directions must
            // hold.
            if !(covers(&own, &wanted) && covers(&wanted, &own)) {
                let own = print::column(&own);
                self.differences.push(format!("has {own} instead of {definition}"));
                self.clauses.push(format!("MODIFY {definition}"));
            }
        }
    }

    /// Records something that only the new shard has. `object` names it in a DROP clause.
    fn has(&mut self, definition: &str, object: &str) {
        self.differences.push(format!("also has {definition}"));
        self.clauses.push(format!("DROP {object}"));
    }

    /// Records something that only the member has.
    fn lacks(&mut self, definition: &str) {
        self.differences.push(format!("lacks {definition}"));
        self.clauses.push(format!("ADD {definition}"));
    }
}

fn unique_keys_only_in<'a>(table: &'a Table, other: &'a Table) -> impl Iterator<Item = &'a Index> {
    table
        .unique_keys()
        .filter(|key| !other.unique_keys().any(|other_key| is_same_key(other_key, key)))
}

fn foreign_keys_only_in<'a>(
    table: &'a Table,
    other: &'a Table,
) -> impl Iterator<Item = &'a ForeignKey> {
    let effect =
        |key: &ForeignKey| (key.columns.join(",").to_lowercase(), key.on_delete, key.on_update);
    let is_shared =
        move |key| other.foreign_keys.iter().any(|other_key| effect(other_key) == effect(key));
    table.foreign_keys.iter().filter(move |key| !is_shared(*key))
}

#[cfg(test)]
mod tests {
    use dm_ddl::{ParseContext, tracker::Tracker};
    use dm_model::TableName;

    use super::*;

    const MEMBER: &str = "CREATE TABLE t (id INT PRIMARY KEY, o INT, p DOUBLE, UNIQUE u (o, p), \
                          CONSTRAINT f FOREIGN KEY (o) REFERENCES o (id) ON DELETE CASCADE)";

    fn after(statements: &[&str]) -> Table {
        let mut tracker = Tracker::new(true);
        for sql in statements {
            for piece in dm_ddl::pieces(sql, &ParseContext::default(), "s").unwrap() {
                tracker.apply(&piece);
            }
        }
        tracker.table(&TableName::new("s", "t")).unwrap().clone()
    }

    #[test]
    fn order_names_defaults_and_plain_indexes_may_differ() {
        let new = "CREATE TABLE t (p DOUBLE DEFAULT 4 COMMENT 'x', o INT, id INT PRIMARY KEY, \
                   KEY (p), UNIQUE v (o, p), FOREIGN KEY (o) REFERENCES o4 (id) ON DELETE CASCADE)";
        assert_eq!(TableMismatch::of(&after(&[new]), &after(&[MEMBER])), None);
    }

    #[test]
    fn the_clauses_make_a_differing_shard_fit() {
        let member = after(&[MEMBER]);
        for change in [
            "ADD note TEXT",
            "DROP INDEX u, ADD KEY (o), DROP p",
            "MODIFY p DECIMAL(10,2)",
            "MODIFY p DOUBLE NOT NULL",
            "MODIFY id BIGINT NOT NULL",
            "ADD UNIQUE w (p)",
            "DROP PRIMARY KEY, ADD PRIMARY KEY (id, o)",
            "DROP FOREIGN KEY f",
            "DROP FOREIGN KEY f, ADD CONSTRAINT g FOREIGN KEY (o) REFERENCES o (id)",
        ] {
            let change = format!("ALTER TABLE t {change}");
            let mismatch = TableMismatch::of(&after(&[MEMBER, &change]), &member).expect(&change);

            let fix = format!("ALTER TABLE t {}", mismatch.clauses.join(", "));
            assert_eq!(TableMismatch::of(&after(&[MEMBER, &change, &fix]), &member), None, "{fix}");
        }
    }
}
