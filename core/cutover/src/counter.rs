//! AUTO_INCREMENT and AUTO_RANDOM counters: what a table's counter is, and how it is raised in the target.
//!
//! Replication writes every id itself. So the target does not know ids of rows that were deleted before the copy, and
//! each tidb-server may have cached a range of ids that are in use by now.

use dm_model::TableName;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Counter {
    /// The next id of the column is `next` or more.
    Increment {
        column: String,
        next: u64,
    },
    Random,
}

impl Counter {
    /// Reads the text of SHOW CREATE TABLE; `information_schema` may be a day old in MySQL.
    pub fn parse(create_sql: &str) -> Option<Self> {
        if create_sql.contains("/*T![auto_rand] AUTO_RANDOM") {
            return Some(Self::Random);
        }
        let (_, _, table) = dm_ddl::table::parse_create(create_sql, dm_ddl::SqlMode::default()).ok()?;
        let column = table.columns.into_iter().find(|column| column.auto_increment)?.name;
        let options = create_sql.lines().find(|line| line.starts_with(')')).unwrap_or_default();
        let mut options = options.split(' ').take_while(|word| !word.starts_with("COMMENT="));
        let next = options.find_map(|word| word.strip_prefix("AUTO_INCREMENT=")?.parse().ok());
        Some(Self::Increment { column, next: next.unwrap_or(1) })
    }

    /// The next id, if this is the counter of that column.
    pub fn next_of(&self, name: &str) -> Option<u64> {
        match self {
            Self::Increment { column, next } => column.eq_ignore_ascii_case(name).then_some(*next),
            Self::Random => None,
        }
    }

    /// The statement after which the target gives out no id that it or a source has used. It never lowers a counter.
    /// TiDB always needs it, because it also empties the caches of all tidb-servers.
    pub fn raise(&self, table: &TableName, sources: &[Self], is_tidb: bool) -> Option<String> {
        match self {
            Self::Increment { column, next } => {
                let wanted = sources.iter().filter_map(|source| source.next_of(column)).fold(*next, u64::max);
                (is_tidb || wanted > *next).then(|| format!("ALTER TABLE {table} AUTO_INCREMENT = {wanted}"))
            }
            Self::Random => Some(format!("ALTER TABLE {table} AUTO_RANDOM_BASE = 0")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counter(options: &str) -> Counter {
        Counter::parse(&format!("CREATE TABLE t (\n  id INT AUTO_INCREMENT PRIMARY KEY\n) ENGINE=InnoDB {options}"))
            .unwrap()
    }

    #[test]
    fn the_highest_counter_of_all_shards_wins_and_none_is_lowered() {
        let table = TableName::new("s", "t");
        let sources = ["AUTO_INCREMENT=70", "AUTO_INCREMENT=9", "COMMENT='x AUTO_INCREMENT=99 y'"].map(counter);
        let raise = |options, is_tidb| counter(options).raise(&table, &sources, is_tidb);
        assert_eq!(raise("", false).unwrap(), "ALTER TABLE `s`.`t` AUTO_INCREMENT = 70");
        assert_eq!(raise("AUTO_INCREMENT=80", false), None);
        assert_eq!(raise("AUTO_INCREMENT=80", true).unwrap(), "ALTER TABLE `s`.`t` AUTO_INCREMENT = 80");
    }
}
