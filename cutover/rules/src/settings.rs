//! Compares the server settings that a new session of the application inherits.
//!
//! A setting differs only if the application's statements could fail or give other results. A
//! larger limit or a more lenient check is no difference.
//!
//! The cutover's checklist reports these differences. `self` and `own` are the source, and `other`
//! is the target.

mod application;
mod behaviour;
pub mod charsets;
mod timestamps;
mod variables;

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::table::standard_name;
use dm_model::{Product, quoting::definition_literal};

pub use self::{
    application::{ApplicationSql, Use},
    behaviour::TIME_ZONE_TABLES,
};

/// Modes that only refuse statements. The target may lack them.
const REFUSING_MODES: [&str; 4] =
    ["ONLY_FULL_GROUP_BY", "NO_ZERO_DATE", "NO_ZERO_IN_DATE", "ERROR_FOR_DIVISION_BY_ZERO"];

/// Modes that concern only DDL and GRANT. Any other mode may change the meaning of a statement.
const DDL_MODES: [&str; 3] = ["NO_AUTO_CREATE_USER", "NO_DIR_IN_CREATE", "NO_ENGINE_SUBSTITUTION"];
/// Modes that stand for several others, which the server lists, too.
const COMBINATION_MODES: [&str; 2] = ["ANSI", "TRADITIONAL"];

/// What one server gives a new session.
#[derive(Debug, Clone)]
pub struct Settings {
    pub product: Product,
    /// SHOW GLOBAL VARIABLES.
    pub variables: BTreeMap<String, String>,
    /// The offsets of `time_zone` from UTC, at times throughout a year that are the same for all
    /// servers.
    pub offsets_seconds: Vec<i64>,
    /// `collation_connection` after SET NAMES utf8mb4.
    pub connection_collation: String,
    /// The status variable `Max_used_connections`.
    pub n_peak_connections: u64,
    /// Those of [`ApplicationSql::test_conditions`] that are true.
    pub true_conditions: BTreeSet<String>,
    /// Those of the sources' [modes](Self::modes) that this server does not know.
    pub refused_modes: BTreeSet<String>,
}

/// A setting of the target that may break the application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettingDifference {
    pub variable: String,
    pub used: Use,
    /// What identifies the difference, if `text` omits a value or has one that changes by itself.
    pub values: Option<String>,
    /// Continues "in db2:3306/shop, …", which names the target.
    pub text: String,
    /// `variable = value`, if SET GLOBAL can remove the difference.
    pub assignment: Option<String>,
}

impl SettingDifference {
    fn new(variable: &str, text: impl Into<String>, assignment: Option<String>) -> Self {
        let variable = variable.to_owned();
        Self { variable, used: Use::Always, values: None, text: text.into(), assignment }
    }

    /// What the application would see, as a clause. `None` if `text` says it.
    pub fn consequence(&self) -> Option<&'static str> {
        Some(match self.variable.as_str() {
            "time_zone" => "NOW() and TIMESTAMP columns would show other times",
            "sql_mode" => "statements may fail, or store and return other values",
            "collation_connection" | "collation_server" => {
                "strings may compare and sort differently, or fail with error 1267"
            }
            "init_connect" => "new sessions would begin with other settings",
            "max_connections" => "connections may be refused",
            "lower_case_table_names" => "a table may not be found, or its name may change case",
            "explicit_defaults_for_timestamp" => "writing NULL there would fail",
            name => return variables::consequence(name),
        })
    }
}

/// What the migration shows about the settings on which the application depends.
#[derive(Default)]
pub struct Usage<'a> {
    pub sql: ApplicationSql<'a>,
    /// The collation of each text column: in the source, and in the target.
    pub collations: BTreeSet<(String, String)>,
    /// The name of a migrated table or database has a capital letter.
    pub has_capitals: bool,
    /// There are several sources, which may use `auto_increment_*` to keep their keys apart.
    pub is_merged: bool,
    /// This is a rollback: the application has run on the target before, and thus within its
    /// limits.
    pub is_return: bool,
}

impl Usage<'_> {
    /// Another collation of the columns that had `own`, if a session with `other` would not match
    /// them. Comparing such a column with a user variable or a CAST then fails with error 1267.
    fn unmatched(&self, own: &str, other: &str) -> Option<&str> {
        self.collations
            .iter()
            .find(|(from, to)| from == own && to != other)
            .map(|(_, to)| to.as_str())
    }
}

impl Settings {
    /// How `target` differs from this source.
    pub fn differences(&self, target: &Self, usage: &Usage) -> Vec<SettingDifference> {
        let mut found: Vec<_> = self.time_zone(target).into_iter().collect();
        found.extend(self.sql_mode(target));
        found.extend(self.connection_collation(target, usage));
        found.extend(self.server_collation(target, usage));
        found.extend(self.init_connect(target));
        found.extend(target.optimistic_transactions());
        found.extend(target.variables.keys().filter_map(|name| self.variable(target, name, usage)));
        found.extend(self.failed_tests(target, &usage.sql));
        found.extend(self.null_timestamps(target, &usage.sql));
        found.retain(|difference| !usage.is_return || difference.used != Use::Undetermined);

        let limit = target.value("max_connections").and_then(|it| it.parse::<u64>().ok());
        if let Some(limit) = limit.filter(|limit| (1..self.n_peak_connections).contains(limit)) {
            let text = format!(
                "`max_connections` is {limit}, and the source has had {}",
                self.n_peak_connections
            );

            let own = self.value("max_connections").and_then(|it| it.parse().ok()).unwrap_or(0);
            let assignment =
                Some(format!("max_connections = {}", self.n_peak_connections.max(own)));
            found.push(SettingDifference {
                values: Some(limit.to_string()),
                ..SettingDifference::new("max_connections", text, assignment)
            });
        }

        // With 1, the source does not even show how the application spells its names.
        let case = [self, target].map(|it| it.value("lower_case_table_names").unwrap_or("0"));
        if matches!(case, ["1" | "2", "0"]) || (usage.has_capitals && case == ["0", "1"]) {
            let text = format!("`lower_case_table_names` is {} instead of {}", case[1], case[0]);
            found.push(SettingDifference::new("lower_case_table_names", text, None));
        }

        found
    }

    /// Those differences that explain why a statement behaves differently.
    pub fn session_differences(&self, target: &Self, usage: &Usage) -> Vec<SettingDifference> {
        let found = [
            self.time_zone(target),
            self.sql_mode(target),
            self.connection_collation(target, usage),
        ];
        found.into_iter().flatten().collect()
    }

    fn value(&self, name: &str) -> Option<&str> {
        let alias = match name {
            "transaction_isolation" => "tx_isolation",
            "tx_isolation" => "transaction_isolation",
            name => name,
        };
        self.variables.get(name).or_else(|| self.variables.get(alias)).map(String::as_str)
    }

    /// Reports TiDB's optimistic transactions, the default of clusters that were created before
    /// TiDB 3.0.8 (TiDB manual, "TiDB Pessimistic Transaction Mode").
    fn optimistic_transactions(&self) -> Option<SettingDifference> {
        self.value("tidb_txn_mode")
            .filter(|mode| mode.eq_ignore_ascii_case("optimistic") || mode.is_empty())?;
        Some(SettingDifference::new(
            "tidb_txn_mode",
            "transactions are optimistic: COMMIT fails where the source would wait for a lock",
            Some("tidb_txn_mode = 'pessimistic'".to_owned()),
        ))
    }

    /// Compares `init_connect`, which can override every other setting. Only a plain SET is
    /// proposed, because a failure would refuse all logins.
    fn init_connect(&self, target: &Self) -> Option<SettingDifference> {
        let [own, other] = [self, target]
            .map(|it| it.value("init_connect").unwrap_or_default().trim().trim_end_matches(';'));
        let is_set = own.to_lowercase().starts_with("set ") && !own.contains([';', '(']);
        let text = "`init_connect` differs from the source's";
        let assignment = (is_set && other.is_empty())
            .then(|| format!("init_connect = {}", definition_literal(own)));

        (!own.eq_ignore_ascii_case(other)).then(|| SettingDifference {
            values: Some(format!("{own:?} {other:?}")),
            ..SettingDifference::new("init_connect", text, assignment)
        })
    }

    fn time_zone(&self, target: &Self) -> Option<SettingDifference> {
        let offset = |seconds: &i64| {
            format!(
                "{}{:02}:{:02}",
                if *seconds < 0 { '-' } else { '+' },
                seconds.abs() / 3600,
                seconds.abs() / 60 % 60
            )
        };

        let offsets = |settings: &Self| {
            settings
                .offsets_seconds
                .iter()
                .map(offset)
                .collect::<BTreeSet<_>>()
                .into_iter()
                .collect::<Vec<_>>()
        };
        let describe = |settings: &Self| {
            format!(
                "{} ({})",
                settings.value("time_zone").unwrap_or("?"),
                offsets(settings).join(", ")
            )
        };

        // The name of a SYSTEM zone with daylight saving time cannot be determined.
        let zone = match offsets(self).as_slice() {
            [fixed] => Some(fixed.clone()),
            _ => self.value("time_zone").filter(|it| *it != "SYSTEM").map(str::to_owned),
        };

        let text = format!("`time_zone` is {} instead of {}", describe(target), describe(self));
        let assignment = zone.map(|zone| format!("time_zone = {}", definition_literal(&zone)));
        (self.offsets_seconds != target.offsets_seconds)
            .then(|| SettingDifference::new("time_zone", text, assignment))
    }

    fn sql_mode(&self, target: &Self) -> Option<SettingDifference> {
        let own = self.modes();
        let other = target.modes();
        let changes_meaning = |mode: &&str| {
            // MySQL and MariaDB each have a mode to treat fractions of seconds as the other does
            // (MySQL manual, "Fractional Seconds in Time Values"; MDEV-16991).
            let is_imitation = mode.ends_with("_FRACTIONAL") && self.product != target.product;
            let others = [&REFUSING_MODES[..], &DDL_MODES, &COMBINATION_MODES];
            !is_imitation && !others.iter().any(|modes| modes.contains(mode))
        };
        let added = other
            .difference(&own)
            .copied()
            .filter(|it| changes_meaning(it) || REFUSING_MODES.contains(it));

        let added: Vec<&str> = added.collect();
        let lost: Vec<&str> = own.difference(&other).copied().filter(changes_meaning).collect();
        let parts =
            [("has", &added), ("lacks", &lost)].into_iter().filter(|(_, modes)| !modes.is_empty());
        let parts: Vec<String> =
            parts.map(|(verb, modes)| format!("{verb} {}", modes.join(", "))).collect();

        let kept = other.iter().filter(|it| !added.contains(it) && !COMBINATION_MODES.contains(it));
        let modes: Vec<&str> = kept.chain(&lost).copied().collect();
        let is_possible = !lost.iter().any(|mode| target.refused_modes.contains(*mode));

        let text = format!("`sql_mode` {}", parts.join(", and "));
        let assignment =
            is_possible.then(|| format!("sql_mode = {}", definition_literal(&modes.join(","))));
        (!parts.is_empty()).then(|| SettingDifference::new("sql_mode", text, assignment))
    }

    /// The parts of `sql_mode`. The target's tables are transactional, so both strict modes are the
    /// same.
    pub fn modes(&self) -> BTreeSet<&str> {
        let modes =
            self.value("sql_mode").unwrap_or_default().split(',').filter(|it| !it.is_empty());
        modes.map(|it| if it == "STRICT_ALL_TABLES" { "STRICT_TRANS_TABLES" } else { it }).collect()
    }

    fn connection_collation(&self, target: &Self, usage: &Usage) -> Option<SettingDifference> {
        let own = &self.connection_collation;
        let other = &target.connection_collation;

        // The connection's collation also decides how literals and the results of functions
        // compare.
        let changes_case = own.ends_with("_ci") != other.ends_with("_ci");
        let unmatched = if own == other { None } else { usage.unmatched(own, other) };
        let wanted = unmatched.or(changes_case.then_some(own))?;
        let has = |name| target.variables.contains_key(name);
        let assignment = match wanted {
            // `default_collation_for_utf8mb4` accepts only these two.
            "utf8mb4_general_ci" | "utf8mb4_0900_ai_ci" if has("default_collation_for_utf8mb4") => {
                Some(format!("default_collation_for_utf8mb4 = '{wanted}'"))
            }
            _ if has("character_set_collations") => {
                Some(format!("character_set_collations = 'utf8mb4={wanted}'"))
            }
            _ => None,
        };

        let text = format!("a utf8mb4 connection gets the collation {other} instead of {wanted}");
        Some(SettingDifference::new("collation_connection", text, assignment))
    }

    /// Compares `collation_server`. Some drivers adopt it for their connections, with its charset.
    fn server_collation(&self, target: &Self, usage: &Usage) -> Option<SettingDifference> {
        let [own, other] = [self, target]
            .map(|it| standard_name(it.value("collation_server").unwrap_or_default()));
        if own == other {
            return None;
        }

        let wanted = usage.unmatched(&own, &other)?;
        let text = format!("`collation_server` is {other} instead of {wanted}");
        let literal = definition_literal(&wanted.replace("utf8mb3", "utf8"));
        let assignment = format!("collation_server = {literal}");
        Some(SettingDifference::new("collation_server", text, Some(assignment)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(variables: &str) -> Settings {
        let pairs = variables.split(' ').filter_map(|it| it.split_once('='));
        Settings {
            product: Product::MySql,
            variables: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            offsets_seconds: vec![0, 0],
            connection_collation: "utf8mb4_general_ci".to_owned(),
            n_peak_connections: 100,
            true_conditions: BTreeSet::new(),
            refused_modes: ["ORACLE".to_owned()].into(),
        }
    }

    /// `-` stands for a difference without an assignment.
    fn fixes(source: &Settings, target: &Settings) -> String {
        fixes_for(source, target, &Usage::default())
    }

    fn fixes_for(source: &Settings, target: &Settings, usage: &Usage) -> String {
        let found = source.differences(target, usage);
        found
            .iter()
            .map(|it| it.assignment.as_deref().unwrap_or("-"))
            .collect::<Vec<_>>()
            .join("; ")
    }

    #[test]
    fn only_what_the_application_notices_differs() {
        for (source, target, expected) in [
            (
                "sql_mode=ONLY_FULL_GROUP_BY,STRICT_ALL_TABLES",
                "sql_mode=STRICT_TRANS_TABLES,NO_AUTO_CREATE_USER",
                "",
            ),
            (
                "sql_mode=ANSI_QUOTES",
                "sql_mode=NO_ZERO_DATE,STRICT_ALL_TABLES,TRADITIONAL",
                "sql_mode = 'ANSI_QUOTES'",
            ),
            ("sql_mode=ORACLE", "sql_mode=", "-"),
            ("wait_timeout=10 max_execution_time=5", "wait_timeout=20 max_execution_time=0", ""),
            (
                "wait_timeout=20 max_execution_time=0",
                "wait_timeout=9 max_execution_time=5",
                "max_execution_time = 0; wait_timeout = 20",
            ),
            (
                "tx_isolation=READ-COMMITTED",
                "tx_isolation=X transaction_isolation=X",
                "transaction_isolation = 'READ-COMMITTED'",
            ),
            ("max_connections=500", "max_connections=151", ""),
            ("max_connections=500", "max_connections=99", "max_connections = 500"),
            ("lower_case_table_names=0", "lower_case_table_names=1", ""),
            ("lower_case_table_names=1", "lower_case_table_names=0", "-"),
        ] {
            assert_eq!(fixes(&server(source), &server(target)), expected, "{source}");
        }
    }

    #[test]
    fn a_variable_without_a_rule_is_named_unless_it_is_harmless_or_more_lenient() {
        let source = server("new_thing=A innodb_strict_mode=OFF max_a=5 max_b=5 port=1 old=OFF");
        let target = server("new_thing=B innodb_strict_mode=ON max_a=4 max_b=6 port=2 old=0 own=1");
        assert_eq!(
            source.unknown_differences(&target),
            ["innodb_strict_mode", "max_a", "new_thing"]
        );
    }

    #[test]
    fn a_known_difference_is_judged_by_its_use() {
        let uses = |statement: &str, is_complete| {
            let mut sql = ApplicationSql::new(&[statement], is_complete);
            let table = dm_model::TableName::new("shop", "t");
            sql.add_table(&table, "CREATE TABLE `t` (`id` int, `at` timestamp NOT NULL)");

            let source = Settings {
                product: Product::MariaDb,
                true_conditions: sql.test_conditions().into_iter().collect(),
                ..server("group_concat_max_len=9")
            };
            let usage = Usage { sql, ..Usage::default() };
            let found = source.differences(&server("group_concat_max_len=4"), &usage);
            found.into_iter().map(|difference| difference.used).collect::<Vec<_>>()
        };

        for sql in [
            "SELECT GROUP_CONCAT(id) FROM t",
            "SELECT CONVERT_TZ(IF(a, b, c), '+00:00', _utf8mb4'Asia/Tokyo')",
            "SELECT `CONVERT_TZ` ( `at` , ?, ... )",
            "LOAD DATA LOCAL INFILE 'a' INTO TABLE u",
            "INSERT INTO shop.t VALUES (1, NOW()), (IF(a, b, c), NULL)",
            "REPLACE `t` (`at`, id) VALUE (NULL, 1)",
            "UPDATE t SET id = 1, t.at = NULL",
        ] {
            assert!(matches!(uses(sql, true)[..], [Use::By(_)]), "{sql}");
        }

        for sql in ["INSERT INTO t VALUES (...)", "INSERT t SELECT * FROM u", "UPDATE t SET at = ?"]
        {
            assert_eq!(uses(sql, true), [Use::Undetermined], "{sql}");
        }

        for sql in [
            "SELECT CONVERT_TZ(at, @@session.time_zone, '+00:00')",
            "SELECT 'group_concat(', CONVERT_TZ(at, '+00:00', '+01:00') FROM t WHERE at = NULL",
            "INSERT INTO t VALUES (NULL, '2020-01-01')",
            "INSERT INTO t (id) VALUES (NULL)",
            "UPDATE u SET at = NULL",
        ] {
            assert_eq!(uses(sql, true), [], "{sql}");
            assert_eq!(uses(sql, false), vec![Use::Undetermined; 3], "{sql}");
        }
    }

    #[test]
    fn only_a_complete_recording_shows_that_a_table_is_unused() {
        let statements = ["SELECT * FROM `Orders`"];
        let complete = ApplicationSql::new(&statements, true);
        assert!(complete.may_use_table("orders") && !complete.may_use_table("users"));
        assert!(ApplicationSql::new(&statements, false).may_use_table("users"));
    }

    #[test]
    fn a_value_that_tidb_ignores_differs_even_if_tidb_shows_it() {
        for (source, target, expected) in [
            ("sql_safe_updates=ON", "sql_safe_updates=ON", "-"),
            ("sql_safe_updates=ON", "sql_safe_updates=OFF", "-"),
            ("sql_safe_updates=OFF", "sql_safe_updates=OFF tidb_txn_mode=pessimistic", ""),
            ("tx_isolation=SERIALIZABLE", "transaction_isolation=SERIALIZABLE", "-"),
            (
                "tx_isolation=READ-COMMITTED",
                "transaction_isolation=X",
                "transaction_isolation = 'READ-COMMITTED'",
            ),
            ("", "tidb_txn_mode=optimistic", "tidb_txn_mode = 'pessimistic'"),
        ] {
            let target = Settings { product: Product::TiDb, ..server(target) };
            assert_eq!(fixes(&server(source), &target), expected, "{source}");
        }
    }

    #[test]
    fn a_collation_counts_if_it_no_longer_matches_the_columns() {
        let source = server("collation_server=utf8mb4_general_ci");
        let target = |name: &str| Settings {
            connection_collation: name.to_owned(),
            ..server(&format!("collation_server={name} default_collation_for_utf8mb4={name}"))
        };

        let columns = |name: &str| Usage {
            collations: [(name.to_owned(), name.to_owned())].into(),
            ..Usage::default()
        };
        let connection = "default_collation_for_utf8mb4 = 'utf8mb4_general_ci'";
        assert_eq!(
            fixes_for(&source, &target("utf8mb4_0900_ai_ci"), &columns("utf8mb4_general_ci")),
            format!("{connection}; collation_server = 'utf8mb4_general_ci'")
        );

        assert_eq!(
            fixes_for(&source, &target("utf8mb4_0900_ai_ci"), &columns("utf8mb4_unicode_ci")),
            ""
        );
        assert_eq!(
            fixes_for(&source, &target("utf8mb4_bin"), &columns("utf8mb4_unicode_ci")),
            connection
        );
    }

    #[test]
    fn a_merge_and_a_rollback_tolerate_their_differences() {
        let source = server("auto_increment_offset=2 max_allowed_packet=64");
        let target = server("auto_increment_offset=1 max_allowed_packet=16");
        assert_eq!(
            fixes_for(&source, &target, &Usage { is_merged: true, ..Usage::default() }),
            "max_allowed_packet = 64"
        );
        assert_eq!(
            fixes_for(&source, &target, &Usage { is_return: true, ..Usage::default() }),
            "auto_increment_offset = 2"
        );
    }

    #[test]
    fn init_connect_is_compared_and_only_a_set_is_proposed() {
        let with = |sql: &str| Settings {
            variables: [("init_connect".to_owned(), sql.to_owned())].into(),
            ..server("")
        };
        assert_eq!(fixes(&with("SET NAMES utf8;"), &with("set names utf8")), "");
        assert_eq!(fixes(&with("SET NAMES utf8"), &with("")), "init_connect = 'SET NAMES utf8'");
        assert_eq!(fixes(&with("CALL audit.login"), &with("")), "-");
        assert_eq!(fixes(&with(""), &with("SET autocommit = 0")), "-");
    }

    #[test]
    fn the_values_of_a_difference_have_no_counter_and_omit_nothing() {
        let values = |source: &Settings, target| {
            source.differences(&server(target), &Usage::default()).remove(0).values
        };

        let source = server("");
        let busier = Settings { n_peak_connections: 120, ..server("") };
        assert_eq!(values(&source, "max_connections=99"), Some("99".to_owned()));
        assert_eq!(values(&busier, "max_connections=99"), Some("99".to_owned()));
        assert_ne!(values(&source, "init_connect=a"), values(&source, "init_connect=b"));
    }

    #[test]
    fn time_zones_are_compared_by_their_offsets() {
        let zone = |name: &str, offsets: [i64; 2]| Settings {
            offsets_seconds: offsets.into(),
            ..server(&format!("time_zone={name}"))
        };
        let utc = zone("SYSTEM", [0, 0]);
        assert_eq!(fixes(&zone("+00:00", [0, 0]), &utc), "");
        assert_eq!(fixes(&zone("SYSTEM", [-12_600, -12_600]), &utc), "time_zone = '-03:30'");
        assert_eq!(fixes(&zone("Europe/London", [0, 3600]), &utc), "time_zone = 'Europe/London'");
        assert_eq!(fixes(&zone("SYSTEM", [0, 3600]), &utc), "-");
    }
}
