//! Recognizes the statements by which a client session asks for a behaviour that some targets lack.
//!
//! A workload keeps only the outline of an unusual SET, because such text can contain a secret. A
//! [`SessionMode`] has a constant text, which the workload can keep instead.

use dm_ddl::ParseContext;

use crate::sample::Sample;

/// A behaviour that a session has switched on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SessionMode {
    SafeUpdates,
    AutoIsNull,
    ReadOnly,
    Serializable,
    ReadUncommitted,
}

impl SessionMode {
    /// The session modes of a request that begins with SET or START TRANSACTION, sorted and without
    /// repetitions.
    pub fn of(sample: &Sample) -> Vec<Self> {
        let sql = sample.sql.reveal();
        let context = sample.settings.context(&ParseContext::default());
        let tokens = sample.sql.tokens(&context);

        let mut words = tokens.iter().map(|token| {
            let text = &sql[token.span.start..token.span.end];
            text.trim_matches(['`', '\'', '"']).to_ascii_lowercase()
        });
        let Some(verb) = words.next().filter(|verb| verb == "set" || verb == "start") else {
            return Vec::new();
        };

        let words: Vec<_> = std::iter::once(verb).chain(words).collect();
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        let mut session_modes: Vec<_> =
            words.split(|word| *word == ";").flat_map(Self::of_statement).collect();
        session_modes.sort_unstable();
        session_modes.dedup();

        session_modes
    }

    /// A statement that sets this mode.
    pub(crate) fn sql(self) -> &'static str {
        match self {
            Self::SafeUpdates => "SET sql_safe_updates = ON",
            Self::AutoIsNull => "SET sql_auto_is_null = ON",
            Self::ReadOnly => "SET TRANSACTION READ ONLY",
            Self::Serializable => "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE",
            Self::ReadUncommitted => "SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED",
        }
    }

    fn of_statement(words: &[&str]) -> Vec<Self> {
        let is_for_session = match words {
            ["set", "statement" | "global" | "persist" | "persist_only", ..] => false,
            ["set", ..] | ["start", "transaction", ..] => true,
            _ => false,
        };
        if !is_for_session {
            return Vec::new();
        }

        words.split(|word| *word == ",").filter_map(Self::of_clause).collect()
    }

    fn of_clause(words: &[&str]) -> Option<Self> {
        match words {
            [.., "read", "only"] => Some(Self::ReadOnly),
            [.., "level", "serializable"] => Some(Self::Serializable),
            [.., "read", "uncommitted"] => Some(Self::ReadUncommitted),
            // A user variable, or a global one.
            ["set", "@", _, "=", _]
            | ["@", _, "=", _]
            | [.., "global", ".", _, "=", _]
            | ["global", ..] => None,
            [.., name, "=", value] => match (*name, *value) {
                ("sql_safe_updates", "1" | "on" | "true") => Some(Self::SafeUpdates),
                ("sql_auto_is_null", "1" | "on" | "true") => Some(Self::AutoIsNull),
                ("transaction_read_only" | "tx_read_only", "1" | "on" | "true") => {
                    Some(Self::ReadOnly)
                }
                ("transaction_isolation" | "tx_isolation", "serializable") => {
                    Some(Self::Serializable)
                }
                ("transaction_isolation" | "tx_isolation", "read-uncommitted") => {
                    Some(Self::ReadUncommitted)
                }
                _ => None,
            },
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Form, Settings, Sql, Workload};

    /// The session modes that a workload still shows.
    fn recorded(sql: &str) -> Vec<SessionMode> {
        let mut workload = Workload::default();
        let mut merged = Workload::default();
        workload.record(
            "shop",
            Sample { sql: Sql::new(sql), form: Form::Complete, settings: Settings::default() },
            1,
        );
        merged.merge(&workload);

        let kinds = merged.kinds();
        let sample = &kinds[0].samples[0];
        assert!(!sample.sql.reveal().contains("secret"), "{sql}");

        SessionMode::of(sample)
    }

    #[test]
    fn a_workload_keeps_the_session_modes_and_nothing_else() {
        use SessionMode::{ReadOnly, ReadUncommitted, SafeUpdates, Serializable};

        for (sql, expected) in [
            (
                "SET @p = 'secret', @@session.SQL_SAFE_UPDATES=1, sql_select_limit=1000",
                vec![SafeUpdates],
            ),
            (
                "SET SESSION TRANSACTION READ ONLY, ISOLATION LEVEL SERIALIZABLE",
                vec![ReadOnly, Serializable],
            ),
            ("START TRANSACTION READ ONLY", vec![ReadOnly]),
            ("SET tx_isolation = 'READ-UNCOMMITTED'", vec![ReadUncommitted]),
            ("SET sql_safe_updates = 0, sql_auto_is_null = 0", vec![]),
            ("SET GLOBAL sql_safe_updates = 1", vec![]),
            ("SET @@global.sql_safe_updates = 1, @sql_safe_updates = 1", vec![]),
            ("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE", vec![]),
            ("UPDATE t SET sql_safe_updates = 1", vec![]),
        ] {
            assert_eq!(recorded(sql), expected, "{sql}");
        }
    }
}
