//! Draws an application's schema and rows, and then the statements of a release.
//!
//! It keeps no model of the schema: each statement is drawn for the current [`Catalog`], and the
//! servers decide whether it is valid. The first letter of a column's name says which types and
//! values it can have, and every name has a number that is unique in its database.

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::catalog::{Catalog, Kind};

/// The defaults of databases and tables. TiDB has only the first as it is.
const COLLATIONS: [&str; 5] = [
    "CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci",
    "CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_520_ci",
    "CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_520_ci",
    "CHARACTER SET latin1 COLLATE latin1_swedish_ci",
    "CHARACTER SET utf8mb3 COLLATE utf8mb3_general_ci",
];
/// The only collation that a release names. DM substitutes it for none of the others, so a
/// definition in the target always shows that the release has chosen it.
const BINARY: &str = "CHARACTER SET utf8mb4 COLLATE utf8mb4_bin";

/// Integers, strings, TEXT, decimals, times, ENUM, JSON, and references to a table's `id`.
const FAMILIES: [char; 11] = ['i', 'i', 's', 's', 's', 'b', 'd', 't', 'e', 'j', 'r'];
/// A string with a collation of its own. A release does not redefine it, because it could not
/// repeat that collation in TiDB.
const OWN_COLLATION: char = 'x';
const GENERATED: char = 'g';
const INDEXABLE: &str = "isxdtr";

const ACTIONS: [&str; 4] =
    ["", " ON DELETE CASCADE", " ON DELETE SET NULL", " ON DELETE CASCADE ON UPDATE CASCADE"];
const PARTITIONINGS: [&str; 3] = [
    "RANGE (id) (PARTITION pa VALUES LESS THAN (4), PARTITION pb VALUES LESS THAN (100))",
    "RANGE COLUMNS (id) (PARTITION pa VALUES LESS THAN (3), PARTITION pb VALUES LESS THAN (100))",
    "HASH (id) PARTITIONS 2",
];
const N_ROWS: u32 = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    AddColumn,
    DropColumn,
    ModifyColumn,
    RenameColumn,
    Default,
    PrimaryKey,
    AddIndex,
    DropIndex,
    RenameIndex,
    AddCheck,
    DropCheck,
    AddForeignKey,
    DropForeignKey,
    TableOption,
    AddPartition,
    DropPartition,
    CreateTable,
    DropTable,
    RenameTable,
    Insert,
    Update,
    Delete,
}

/// Each change with its weight. Those that few tables allow weigh more.
pub(super) const CHANGES: [(Change, u32); 22] = [
    (Change::AddColumn, 4),
    (Change::DropColumn, 4),
    (Change::ModifyColumn, 6),
    (Change::RenameColumn, 2),
    (Change::Default, 2),
    (Change::PrimaryKey, 1),
    (Change::AddIndex, 3),
    (Change::DropIndex, 3),
    (Change::RenameIndex, 1),
    (Change::AddCheck, 3),
    (Change::DropCheck, 4),
    (Change::AddForeignKey, 5),
    (Change::DropForeignKey, 5),
    (Change::TableOption, 2),
    (Change::AddPartition, 6),
    (Change::DropPartition, 5),
    (Change::CreateTable, 2),
    (Change::DropTable, 1),
    (Change::RenameTable, 1),
    (Change::Insert, 6),
    (Change::Update, 4),
    (Change::Delete, 2),
];

/// What the target does differently from the source.
#[derive(Debug, Clone, Copy)]
pub(super) struct Target {
    pub(super) has_auto_random: bool,
    /// By default, TiDB discards them.
    pub(super) keeps_checks: bool,
}

/// One step of a release. The two spellings differ only in what one of the servers lacks.
#[derive(Debug, Clone)]
pub(super) struct Statement {
    pub(super) change: Change,
    pub(super) table: String,
    pub(super) in_copy: String,
    pub(super) in_target: String,
}

pub(super) struct Generator {
    rng: StdRng,
    target: Target,
    n_names: u32,
    /// The application has been drawn, so further tables are created in the target.
    is_cut_over: bool,
}

impl Change {
    pub(super) fn is_ddl(self) -> bool {
        !matches!(self, Self::Insert | Self::Update | Self::Delete)
    }
}

impl Generator {
    pub(super) fn new(seed: u64, target: Target) -> Self {
        Self { rng: StdRng::seed_from_u64(seed), target, n_names: 0, is_cut_over: false }
    }

    /// The statements that create and select `database`, with three tables and their rows.
    pub(super) fn application(&mut self, database: &str) -> Vec<String> {
        let collation = self.one_of(&COLLATIONS);
        let mut statements =
            vec![format!("CREATE DATABASE {database} {collation}"), format!("USE {database}")];
        let mut parents = Vec::new();

        for _ in 0..3 {
            let table = self.name('t');
            let mut columns = self.new_columns();
            if self.rng.random_bool(0.3) {
                columns.push(self.name(OWN_COLLATION));
            }

            let mut create = self.create_table(&table, &columns, &parents);
            if self.rng.random_bool(0.25) {
                let options = format!(") {} COMMENT=", self.one_of(&COLLATIONS));
                create = create.replace(") COMMENT=", &options);
            }

            // A reference is an INT, and so must its parent's key be.
            let has_key = create.contains("(id INT") && create.contains("PRIMARY KEY");
            if has_key && !create.contains("PARTITION") {
                parents.push(table.clone());
            }

            let rows: Vec<String> = (1..=N_ROWS).map(|id| self.row(id, &columns)).collect();
            statements.push(create);
            statements.push(format!("INSERT INTO {table} VALUES {}", rows.join(", ")));
        }

        self.is_cut_over = true;
        statements
    }

    pub(super) fn release_length(&mut self) -> usize {
        self.rng.random_range(4..=10)
    }

    /// `None` if the table that was drawn has nothing to which the change applies.
    pub(super) fn statement(&mut self, catalog: &Catalog) -> Option<Statement> {
        let change = CHANGES.choose_weighted(&mut self.rng, |(_, weight)| *weight).ok()?.0;
        let tables = catalog.tables();
        let table = *tables.choose(&mut self.rng)?;

        let sql = match change {
            Change::CreateTable => {
                let name = self.name('t');
                let columns = self.new_columns();
                self.create_table(&name, &columns, &[table.to_owned()])
            }
            Change::DropTable => format!("DROP TABLE {table}"),
            Change::RenameTable => format!("RENAME TABLE {table} TO {}", self.name('t')),
            _ if change.is_ddl() => {
                format!("ALTER TABLE {table} {}", self.clause(change, catalog, table)?)
            }
            _ => self.dml(change, catalog, table)?,
        };

        let mut statement =
            Statement { change, table: table.to_owned(), in_copy: sql.clone(), in_target: sql };
        if self.target.has_auto_random && change == Change::CreateTable {
            statement.in_target =
                statement.in_copy.replace("BIGINT AUTO_INCREMENT", "BIGINT AUTO_RANDOM");
        }
        if !self.target.keeps_checks && change == Change::DropColumn {
            statement.in_copy += &drops_of_checks(&statement.in_target, catalog, table)?;
        }

        Some(statement)
    }

    fn clause(&mut self, change: Change, catalog: &Catalog, table: &str) -> Option<String> {
        let columns = names(catalog, table, Kind::Column);
        let any = |this: &mut Self, kind, initials: &str| {
            this.with_initial(&names(catalog, table, kind), initials)
        };

        Some(match change {
            Change::AddColumn if self.rng.random_bool(0.1) => {
                let base = any(self, Kind::Column, "i")?;
                format!("ADD {} BIGINT AS ({base} + 1)", self.name(GENERATED))
            }
            Change::AddColumn => {
                let family = self.one_of(&FAMILIES);
                let column = self.name(family);
                format!("ADD {}{}", self.column(&column), self.position(&columns))
            }
            Change::DropColumn => format!("DROP COLUMN {}", any(self, Kind::Column, "isxbdtejrg")?),
            Change::ModifyColumn => {
                let column = any(self, Kind::Column, "isbdte")?;
                format!("MODIFY {}{}", self.column(&column), self.position(&columns))
            }
            Change::RenameColumn => {
                let column = any(self, Kind::Column, "isxbdtejr")?;
                format!("RENAME COLUMN {column} TO {}", self.name(family(&column)))
            }
            Change::Default => {
                let column = any(self, Kind::Column, "isxdte")?;
                if self.rng.random_bool(0.3) {
                    format!("ALTER {column} DROP DEFAULT")
                } else {
                    format!("ALTER {column} SET DEFAULT {}", self.value(&column, 7))
                }
            }
            Change::PrimaryKey => primary_key_clause(catalog, table),
            Change::AddIndex => format!("ADD {}", self.index(&columns)?),
            Change::DropIndex => format!("DROP INDEX {}", any(self, Kind::Index, "kf")?),
            Change::RenameIndex => {
                format!("RENAME INDEX {} TO {}", any(self, Kind::Index, "k")?, self.name('k'))
            }
            Change::AddCheck if self.target.keeps_checks => {
                format!("ADD {}", self.check(&columns)?)
            }
            Change::DropCheck if self.target.keeps_checks => {
                format!("DROP CONSTRAINT {}", any(self, Kind::Check, "c")?)
            }
            Change::AddForeignKey => {
                let parent = self.one_of(&catalog.tables());
                format!("ADD {}", self.foreign_key(&columns, parent)?)
            }
            Change::DropForeignKey => {
                format!("DROP FOREIGN KEY {}", any(self, Kind::ForeignKey, "f")?)
            }
            Change::TableOption if self.rng.random_bool(0.4) => format!("DEFAULT {BINARY}"),
            Change::TableOption => format!("COMMENT '{}'", self.one_of(&["", "it''s new"])),
            Change::AddPartition => {
                let (_, last) = *catalog.objects(table, Kind::Partition).first()?;
                let name = self.name('p');
                if last.contains("HASH") {
                    "ADD PARTITION PARTITIONS 1".to_owned()
                } else {
                    let end = 100 + 2 * self.n_names;
                    format!("ADD PARTITION (PARTITION {name} VALUES LESS THAN ({end}))")
                }
            }
            Change::DropPartition => format!("DROP PARTITION {}", any(self, Kind::Partition, "p")?),
            _ => return None,
        })
    }

    /// Every value is a literal, so that both servers write the same rows.
    fn dml(&mut self, change: Change, catalog: &Catalog, table: &str) -> Option<String> {
        let mut columns = names(catalog, table, Kind::Column);
        columns.retain(|column| family(column) != GENERATED);
        let id = self.rng.random_range(1..=N_ROWS);

        Some(if change == Change::Insert {
            let id = self.rng.random_range(10..150);
            let list: String = columns.iter().flat_map(|column| [", ", column]).collect();
            format!("INSERT INTO {table} (id{list}) VALUES {}", self.row(id, &columns))
        } else if change == Change::Update {
            let column = columns.choose(&mut self.rng)?;
            let number = self.rng.random_range(200..900);
            format!("UPDATE {table} SET {column} = {} WHERE id = {id}", self.value(column, number))
        } else {
            format!("DELETE FROM {table} WHERE id = {id}")
        })
    }

    fn create_table(&mut self, table: &str, columns: &[String], parents: &[String]) -> String {
        let key = self.one_of(&[
            "id INT PRIMARY KEY",
            "id INT AUTO_INCREMENT PRIMARY KEY",
            "id INT AUTO_INCREMENT PRIMARY KEY",
            "id BIGINT AUTO_INCREMENT PRIMARY KEY",
            "id INT NOT NULL",
        ]);
        let mut parts = vec![key.to_owned()];
        parts.extend(columns.iter().map(|column| self.column(column)));

        // A partitioned table can have neither a foreign key, nor a unique key without `id`.
        let is_partitioned = self.rng.random_bool(0.25);
        for _ in 0..self.rng.random_range(0..=2) {
            let index = self.index(columns);
            parts.extend(index.filter(|index| !is_partitioned || !index.starts_with("UNIQUE")));
        }
        if !is_partitioned && let Some(parent) = parents.choose(&mut self.rng) {
            parts.extend(self.foreign_key(columns, parent));
        }

        // A CHECK that TiDB discards at once leaves no trace that a rollback could find.
        if self.rng.random_bool(0.6) && (self.target.keeps_checks || !self.is_cut_over) {
            parts.extend(self.check(columns));
        }

        let comment = self.one_of(&["", "", "the table''s comment"]);
        let create = format!("CREATE TABLE {table} ({}) COMMENT='{comment}'", parts.join(", "));
        if is_partitioned {
            format!("{create} PARTITION BY {}", self.one_of(&PARTITIONINGS))
        } else {
            create
        }
    }

    fn new_columns(&mut self) -> Vec<String> {
        let mut families = vec!['i', 's'];
        families.extend((0..self.rng.random_range(1..=3)).map(|_| self.one_of(&FAMILIES)));
        families.extend(self.rng.random_bool(0.5).then_some('r'));
        families.into_iter().map(|family| self.name(family)).collect()
    }

    /// A definition of the column `name`.
    fn column(&mut self, name: &str) -> String {
        let data_type = match family(name) {
            'i' => self.one_of(&["INT", "INT", "BIGINT", "SMALLINT", "INT UNSIGNED"]),
            's' | OWN_COLLATION => {
                self.one_of(&["VARCHAR(20)", "VARCHAR(40)", "VARCHAR(100)", "CHAR(20)"])
            }
            'b' => self.one_of(&["TEXT", "MEDIUMTEXT"]),
            'd' => self.one_of(&["DECIMAL(8,2)", "DECIMAL(12,4)"]),
            't' => self.one_of(&["DATE", "DATETIME", "DATETIME(3)"]),
            'e' => self.one_of(&["ENUM('a','b')", "ENUM('a','b','c')"]),
            'j' => return format!("{name} JSON"),
            _ => return format!("{name} INT"),
        };

        let mut words = vec![name.to_owned(), data_type.to_owned()];
        if family(name) == OWN_COLLATION {
            words.push(self.one_of(&COLLATIONS).to_owned());
        } else if family(name) == 's' && self.rng.random_bool(0.15) {
            words.push(BINARY.to_owned());
        }

        // The implicit default of a time is the zero date, which strict mode refuses.
        let is_required = self.rng.random_bool(0.4);
        let has_default = self.rng.random_bool(0.35) || (is_required && family(name) == 't');
        if is_required {
            words.push("NOT NULL".to_owned());
        }
        if has_default && family(name) != 'b' {
            words.push(format!("DEFAULT {}", self.value(name, 9)));
        }
        if self.rng.random_bool(0.2) {
            words.push(format!("COMMENT '{}'", self.one_of(&["née", "it''s"])));
        }

        words.join(" ")
    }

    fn position(&mut self, columns: &[String]) -> String {
        match columns.choose(&mut self.rng) {
            Some(column) if self.rng.random_bool(0.25) => format!(" AFTER {column}"),
            Some(_) | None => String::new(),
        }
    }

    fn index(&mut self, columns: &[String]) -> Option<String> {
        let first = self.with_initial(columns, INDEXABLE)?;
        let second = self.with_initial(columns, INDEXABLE)?;
        let is_unique = family(&first) != 'r' && self.rng.random_bool(0.35);

        let parts = if second != first && self.rng.random_bool(0.3) {
            format!("{first}, {second}")
        } else if family(&first) == 's' && self.rng.random_bool(0.3) {
            format!("{first}(10)")
        } else {
            first
        };

        Some(format!("{}KEY {} ({parts})", if is_unique { "UNIQUE " } else { "" }, self.name('k')))
    }

    /// All values of the generator satisfy it.
    fn check(&mut self, columns: &[String]) -> Option<String> {
        let first = self.with_initial(columns, "is")?;
        let second = self.with_initial(columns, "id")?;
        let condition = match family(&first) {
            's' => format!("{first} <> 'forbidden'"),
            _ if first == second => format!("{first} >= 0"),
            _ => format!("{first} <= {second} + 1000"),
        };

        Some(format!("CONSTRAINT {} CHECK ({condition})", self.name('c')))
    }

    fn foreign_key(&mut self, columns: &[String], parent: &str) -> Option<String> {
        let column = self.with_initial(columns, "r")?;
        let name = self.name('f');
        let action = self.one_of(&ACTIONS);
        Some(format!("CONSTRAINT {name} FOREIGN KEY ({column}) REFERENCES {parent} (id){action}"))
    }

    fn row(&mut self, id: u32, columns: &[String]) -> String {
        let mut values = vec![id.to_string()];
        values.extend(columns.iter().map(|column| self.value(column, id)));
        format!("({})", values.join(", "))
    }

    /// A literal that every type of the column's family and every character set can hold. Where a
    /// unique key is possible, it differs for each `number`.
    fn value(&mut self, column: &str, number: u32) -> String {
        match family(column) {
            'i' => number.to_string(),
            'd' => format!("{number}.25"),
            't' => format!("'{}-02-03'", 2000 + number),
            'e' => self.one_of(&["'a'", "'b'"]).to_owned(),
            'j' => format!("'{{\"n\": [{number}, \"é\"]}}'"),
            'r' => self.one_of(&["NULL", "1", "2", "3"]).to_owned(),
            _ => format!("'{number} {}'", self.one_of(&["Köln", "café", "it''s"])),
        }
    }

    fn name(&mut self, initial: char) -> String {
        self.n_names += 1;
        format!("{initial}{}", self.n_names)
    }

    fn with_initial(&mut self, names: &[String], initials: &str) -> Option<String> {
        let eligible: Vec<&String> =
            names.iter().filter(|name| initials.contains(family(name))).collect();
        eligible.choose(&mut self.rng).map(|name| (*name).clone())
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.random_range(0..choices.len())]
    }
}

fn family(name: &str) -> char {
    char::from(name.as_bytes()[0])
}

/// Without the column `id`.
fn names(catalog: &Catalog, table: &str, kind: Kind) -> Vec<String> {
    let all = catalog.objects(table, kind).into_iter().map(|(name, _)| name.to_owned());
    all.filter(|name| name != "id").collect()
}

/// Adds the primary key, or widens it.
fn primary_key_clause(catalog: &Catalog, table: &str) -> String {
    let has_key = catalog.objects(table, Kind::Index).iter().any(|(name, _)| *name == "PRIMARY");
    let columns = catalog.objects(table, Kind::Column);

    if !has_key {
        "ADD PRIMARY KEY (id)".to_owned()
    } else if columns.iter().any(|(_, attributes)| attributes.contains("auto_increment")) {
        "MODIFY id BIGINT NOT NULL AUTO_INCREMENT".to_owned()
    } else {
        "MODIFY id BIGINT NOT NULL".to_owned()
    }
}

/// The clauses with which the author of `drop_column` would have dropped the column's CHECK
/// constraints, if the target had them.
fn drops_of_checks(drop_column: &str, catalog: &Catalog, table: &str) -> Option<String> {
    let column = format!("`{}`", drop_column.rsplit(' ').next()?);
    let mut checks = catalog.objects(table, Kind::Check);
    checks.retain(|(name, condition)| family(name) == 'c' && condition.contains(&column));
    Some(checks.iter().flat_map(|(name, _)| [", DROP CONSTRAINT ", name]).collect())
}
