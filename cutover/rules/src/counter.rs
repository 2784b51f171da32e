//! AUTO_INCREMENT and AUTO_RANDOM counters: what a table's counter is, and how it is raised in the target.
//!
//! Replication writes every id itself. So the target does not know ids of rows that were deleted before the copy, and
//! each tidb-server may have cached a range of ids that are in use by now.

use dm_model::TableName;

/// The time until the outage may be this many times as long as that in which a counter's growth was measured.
const MARGIN_FACTOR: u64 = 10;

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

    /// The statement after which the target gives out no ID below `next`, nor one that it had given out when this counter
    /// was read. In TiDB it also empties the caches of all tidb-servers.
    pub fn raise(&self, table: &TableName, next: u64) -> String {
        match self {
            Self::Increment { next: own, .. } => format!("ALTER TABLE {table} AUTO_INCREMENT = {}", next.max(*own)),
            Self::Random => format!("ALTER TABLE {table} AUTO_RANDOM_BASE = 0"),
        }
    }
}

/// Whether TiDB's counter of this table may be set below the end of its cached IDs. Without a clustered index, the same
/// counter numbers the hidden `_tidb_rowid`, which must not repeat.
pub fn can_be_forced(create_sql: &str) -> bool {
    create_sql.contains("/*T![clustered_index] CLUSTERED */")
}

/// The statement after which TiDB gives out `next`, which must be above every ID in the table. [`Counter::raise`] would
/// continue after the 30,000 IDs that replication has made a tidb-server cache, which overflows a small integer type.
pub fn force(table: &TableName, next: u64) -> String {
    format!("ALTER TABLE {table} FORCE AUTO_INCREMENT = {next}")
}

/// A value that a counter at `next` will probably not reach before the outage, if it has advanced by `growth` during the
/// cutover's preparation. The margin is at most a quarter of what is left in any integer type that can hold `next`.
pub fn with_margin(next: u64, growth: u64) -> u64 {
    let maxima = [7, 8, 15, 16, 23, 24, 31, 32, 63, 64].map(|n_bits| u64::MAX >> (64 - n_bits));
    let room = maxima.into_iter().find_map(|max| max.checked_sub(next)).unwrap_or_default();
    next + growth.saturating_mul(MARGIN_FACTOR).min(room / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counter(options: &str) -> Counter {
        Counter::parse(&format!("CREATE TABLE t (\n  id INT AUTO_INCREMENT PRIMARY KEY\n) ENGINE=InnoDB {options}"))
            .unwrap()
    }

    #[test]
    fn a_counter_is_never_lowered() {
        let raise = |options, next| counter(options).raise(&TableName::new("s", "t"), next);
        assert_eq!(raise("COMMENT='x AUTO_INCREMENT=99 y'", 70), "ALTER TABLE `s`.`t` AUTO_INCREMENT = 70");
        assert_eq!(raise("AUTO_INCREMENT=80", 70), "ALTER TABLE `s`.`t` AUTO_INCREMENT = 80");
    }

    #[test]
    fn only_a_moving_counter_gets_a_margin_and_it_fits_every_type() {
        assert_eq!(with_margin(1_000_000, 0), 1_000_000);
        assert_eq!(with_margin(1_000_000, 30), 1_000_300);
        assert_eq!(with_margin(119, 30), 121);
        assert_eq!(with_margin(2_147_483_647, 30), 2_147_483_647);
        assert_eq!(with_margin(u64::MAX - 4, u64::MAX), u64::MAX - 3);
    }
}
