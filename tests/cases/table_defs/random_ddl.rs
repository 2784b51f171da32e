//! Creates random DDL from a seed: definitions and changes of one table. The server accepts most of
//! them.

use dm_ddl::table::{DataType, IndexKind, Table};
use dm_tests::ServerKind;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

pub(crate) struct DdlGenerator {
    rng: StdRng,
    kind: ServerKind,
}

/// Character sets, each with two of its collations.
const CHARSETS: [(&str, &str, &str); 6] = [
    ("utf8mb4", "utf8mb4_general_ci", "utf8mb4_bin"),
    ("latin1", "latin1_swedish_ci", "latin1_bin"),
    ("utf8mb3", "utf8mb3_general_ci", "utf8mb3_bin"),
    ("ascii", "ascii_general_ci", "ascii_bin"),
    ("gbk", "gbk_chinese_ci", "gbk_bin"),
    ("cp1251", "cp1251_general_ci", "cp1251_bin"),
];

impl DdlGenerator {
    pub(crate) fn new(seed: u64, kind: ServerKind) -> Self {
        Self { rng: StdRng::seed_from_u64(seed), kind }
    }

    fn one_in(&mut self, n: u32) -> bool {
        self.rng.random_ratio(1, n)
    }

    fn any<'a>(&mut self, words: &[&'a str]) -> &'a str {
        words.choose(&mut self.rng).copied().unwrap_or_default()
    }

    pub(crate) fn charset(&mut self) -> &'static str {
        CHARSETS.choose(&mut self.rng).map_or("utf8mb4", |(charset, _, _)| charset)
    }

    /// A character set, a collation, both, or an empty text.
    fn charset_clause(&mut self) -> String {
        let (charset, general, bin) = CHARSETS[self.rng.random_range(0..CHARSETS.len())];
        let collation = if self.one_in(2) { general } else { bin };
        match self.rng.random_range(0..6) {
            0 => format!(" CHARACTER SET {charset}"),
            1 => format!(" COLLATE {collation}"),
            2 => format!(" CHARACTER SET {charset} COLLATE {collation}"),
            _ => String::new(),
        }
    }

    fn name(&mut self) -> String {
        format!("c{}", self.rng.random_range(0..12))
    }

    /// A type and possible default values.
    fn data_type(&mut self) -> (String, Vec<&'static str>) {
        let n = self.rng.random_range(1..40);
        let text =
            |sql: String, generator: &mut Self| format!("{sql}{}", generator.charset_clause());
        match self.rng.random_range(0..24) {
            0..=2 => (
                self.any(&["INT", "INT(5)", "INTEGER", "INT UNSIGNED"]).to_owned(),
                vec!["7", "'8'"],
            ),
            3 => (
                self.any(&["TINYINT", "BOOL", "SMALLINT UNSIGNED", "MEDIUMINT"]).to_owned(),
                vec!["1"],
            ),
            4 => (
                self.any(&["BIGINT", "BIGINT(20) UNSIGNED ZEROFILL", "INT4"]).to_owned(),
                vec!["0"],
            ),
            5 => (
                self.any(&["DECIMAL(10,3)", "NUMERIC(5)", "DEC", "FIXED(4,1)"]).to_owned(),
                vec!["1", "'2'"],
            ),
            6 => (
                self.any(&["FLOAT", "DOUBLE PRECISION", "REAL", "FLOAT(30)"]).to_owned(),
                vec!["1"],
            ),
            7 => (self.any(&["DATETIME", "DATETIME(3)"]).to_owned(), vec!["'2020-01-01 10:20:30'"]),
            8 => (self.any(&["TIMESTAMP NULL", "DATE", "YEAR", "TIME(2)"]).to_owned(), vec![]),
            9..=13 => (text(format!("VARCHAR({n})"), self), vec!["'x'", "''"]),
            14 => (text(format!("CHAR({n})"), self), vec!["'y'"]),
            15 | 16 => {
                let name = self.any(&[
                    "TINYTEXT",
                    "TEXT",
                    "MEDIUMTEXT",
                    "LONGTEXT",
                    "TEXT(60)",
                    "TEXT(300)",
                    "TEXT(20000)",
                ]);
                (text(name.to_owned(), self), vec![])
            }
            17 => (text("ENUM('a','B','c ')".to_owned(), self), vec!["'a'"]),
            18 => (text("SET('x','y')".to_owned(), self), vec!["'x,y'"]),
            19 => (format!("VARBINARY({n})"), vec!["'b'"]),
            20 => (
                self.any(&["BLOB", "BLOB(200)", "BLOB(70000)", "LONGBLOB", "BINARY(4)"]).to_owned(),
                vec![],
            ),
            21 => (self.any(&["BIT(9)", "BIT"]).to_owned(), vec![]),
            22 => ("JSON".to_owned(), vec![]),
            _ => (
                self.any(&["NCHAR(5)", "NATIONAL VARCHAR(6)", "CHAR(5) BINARY", "LONG"]).to_owned(),
                vec![],
            ),
        }
    }

    /// The definition that follows a column's name.
    fn definition(&mut self) -> String {
        let (mut sql, defaults) = self.data_type();
        if self.one_in(3) {
            sql += " NOT NULL";
        } else if self.one_in(6) && !sql.contains("NULL") {
            sql += " NULL";
        }

        if self.one_in(3)
            && let Some(default) = defaults.choose(&mut self.rng)
        {
            sql += &format!(" DEFAULT {default}");
        }

        if self.one_in(8) {
            sql += " COMMENT 'it''s'";
        }
        if self.one_in(9) {
            sql += " UNIQUE";
        }

        if self.one_in(14) {
            sql += " PRIMARY KEY";
        }
        if self.one_in(14) {
            sql += " INVISIBLE";
        }

        sql
    }

    /// The parts of a key over the table's columns.
    fn parts(&mut self, columns: &[String]) -> String {
        let n_parts = self.rng.random_range(1..=2.min(columns.len().max(1)));
        let chosen: Vec<String> = columns.sample(&mut self.rng, n_parts).cloned().collect();
        let parts: Vec<String> = chosen
            .into_iter()
            .map(|name| match self.rng.random_range(0..5) {
                0 => format!("{name}(3)"),
                1 => format!("{name} DESC"),
                _ => name,
            })
            .collect();

        format!("({})", parts.join(", "))
    }

    fn index(&mut self, columns: &[String]) -> String {
        let name = if self.one_in(2) {
            format!(" i{}", self.rng.random_range(0..5))
        } else {
            String::new()
        };

        let kind = self.any(&["INDEX", "KEY", "UNIQUE", "UNIQUE INDEX"]);
        if self.one_in(6) {
            return format!("PRIMARY KEY {}", self.parts(columns));
        }

        if self.one_in(8) {
            return format!(
                "CONSTRAINT k{} UNIQUE {}",
                self.rng.random_range(0..5),
                self.parts(columns)
            );
        }

        format!("{kind}{name} {}", self.parts(columns))
    }

    fn options(&mut self) -> String {
        let charset = self.charset_clause();
        let comment = if self.one_in(5) { " COMMENT = 'c'" } else { "" };
        let engine = if self.one_in(4) { " ENGINE = InnoDB" } else { "" };
        format!("{charset}{comment}{engine}")
    }

    pub(crate) fn create(&mut self, table: &str) -> String {
        let n_columns = self.rng.random_range(2..7);
        let columns: Vec<String> = (0..n_columns).map(|n| format!("c{n}")).collect();
        let mut lines: Vec<String> =
            columns.iter().map(|name| format!("{name} {}", self.definition())).collect();
        for _ in 0..self.rng.random_range(0..3) {
            lines.push(self.index(&columns));
        }

        format!("CREATE TABLE {table} ({}){}", lines.join(", "), self.options())
    }

    /// Mostly an ALTER, sometimes another statement.
    pub(crate) fn change(&mut self, name: &str, table: &Table) -> String {
        let columns: Vec<String> = table.columns.iter().map(|column| column.name.clone()).collect();
        match self.rng.random_range(0..16) {
            0 => {
                return format!(
                    "CREATE INDEX i{} ON {name} {}",
                    self.rng.random_range(0..5),
                    self.parts(&columns)
                );
            }
            1 if !table.indexes.is_empty() => {
                return format!("DROP INDEX {} ON {name}", self.quoted_index(table));
            }
            2 => return format!("RENAME TABLE {name} TO {}", if name == "t" { "u" } else { "t" }),
            _ => {}
        }

        let n_clauses = *[1, 1, 1, 2, 2, 3, 4].choose(&mut self.rng).unwrap_or(&1);

        // Each clause changes a column of its own, because servers differ if two clauses change the
        // same column.
        let own = columns.sample(&mut self.rng, n_clauses).cloned().collect::<Vec<_>>();
        let is_alone = own.len() == 1;
        let clauses: Vec<String> =
            own.into_iter().map(|old| self.clause(name, table, &columns, old, is_alone)).collect();

        format!("ALTER TABLE {name} {}", clauses.join(", "))
    }

    fn quoted_index(&mut self, table: &Table) -> String {
        let name = table
            .indexes
            .choose(&mut self.rng)
            .map(|index| index.name.as_str())
            .unwrap_or_default();
        format!("`{name}`")
    }

    fn place(&mut self, columns: &[String]) -> String {
        match self.rng.random_range(0..5) {
            0 => " FIRST".to_owned(),
            1 | 2 => {
                format!(" AFTER {}", columns.choose(&mut self.rng).map_or("c0", String::as_str))
            }
            _ => String::new(),
        }
    }

    fn clause(
        &mut self,
        table_name: &str,
        table: &Table,
        columns: &[String],
        old: String,
        is_alone: bool,
    ) -> String {
        match self.rng.random_range(0..26) {
            0..=4 => {
                format!("ADD COLUMN {} {}{}", self.name(), self.definition(), self.place(columns))
            }
            5 => format!(
                "ADD ({} {}, {} {})",
                self.name(),
                self.definition(),
                self.name(),
                self.definition()
            ),
            6..=8 => format!("MODIFY {old} {}{}", self.definition(), self.place(columns)),
            9 | 10 => {
                format!("CHANGE {old} {} {}{}", self.name(), self.definition(), self.place(columns))
            }
            11 => format!("RENAME COLUMN {old} TO {}", self.name()),
            12 | 13 => format!("DROP COLUMN {old}"),
            14..=16 => format!("ADD {}", self.index(columns)),
            17 if table.primary_key().is_some() => "DROP PRIMARY KEY".to_owned(),
            17 | 18 if !table.indexes.is_empty() => {
                format!("DROP INDEX {}", self.quoted_index(table))
            }
            19 if table.indexes.iter().any(|index| index.kind != IndexKind::Primary) => {
                format!(
                    "RENAME INDEX {} TO j{}",
                    self.quoted_index(table),
                    self.rng.random_range(0..5)
                )
            }
            // If the statement also contains a new definition of the column, servers apply this
            // clause either to the old or to the new one. A server writes the year 5 as 2005.
            20 if is_alone
                && table.column(&old).is_some_and(|(_, it)| it.data_type != DataType::Year) =>
            {
                format!(
                    "ALTER {old} {}",
                    self.any(&["DROP DEFAULT", "SET DEFAULT '5'", "SET DEFAULT NULL"])
                )
            }
            21 | 22 => {
                let options = self.options();
                if options.is_empty() {
                    "FORCE".to_owned()
                } else {
                    options.trim_start().to_owned()
                }
            }
            23 | 24 => {
                let (charset, general, bin) = CHARSETS[self.rng.random_range(0..CHARSETS.len())];
                let collation =
                    [String::new(), format!(" COLLATE {general}"), format!(" COLLATE {bin}")];
                format!(
                    "CONVERT TO CHARACTER SET {charset}{}",
                    collation[self.rng.random_range(0..3)]
                )
            }
            25 if self.kind == ServerKind::MariaDb => {
                format!("ADD COLUMN IF NOT EXISTS {} {}", self.name(), self.data_type().0)
            }
            25 => format!("RENAME TO {}", if table_name == "t" { "u" } else { "t" }),
            _ => format!("ADD COLUMN {} INT", self.name()),
        }
    }
}
