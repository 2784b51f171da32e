//! Names the cause and the fix of a refusal or a different answer.
//!
//! Servers quote values in their messages, so a [`Cause`] derives only from error numbers, table
//! definitions, settings and the statement's text without values.
//!
//! `dmctl check-statements` and dm-proxy's mirror call this after they have tried an application's
//! statement in the target. A `Cause` becomes a finding of the report, whereas `Unchecked` means
//! that the attempt has shown nothing. To align a variable is to give the target the source's
//! global value.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::table::{Column, DataType, of_collation, print, standard_name};

use crate::verdict::{
    Cause, Effect, OperationalError, Outcome, TablePair, TiDb, Unchecked,
    answer::{Aspect, Difference},
    driver,
    report::words,
    table_pair::ColumnPair,
    tidb::NOT_SUPPORTED,
};

/// The first words of the statements that change only the session.
const SESSION_VERBS: [&str; 7] =
    ["set", "start", "begin", "commit", "rollback", "savepoint", "release"];
/// The errors for syntax or functions that a server lacks.
const UNSUPPORTED: [u16; 6] = [1064, 1105, 1191, 1214, 1235, 8108];
/// The errors for a missing privilege, and for a read-only server or session.
const DENIED: [u16; 10] = [1044, 1142, 1143, 1227, 1290, 1345, 1370, 1792, 1836, 8121];

/// Features that some targets lack: the keyword, the name, and the fix.
const FEATURES: [(&str, &str, &str); 3] = [
    (
        "against",
        "MATCH … AGAINST",
        "Add the FULLTEXT index if the target has such; in TiDB, search with LIKE or a \
         search engine.",
    ),
    (
        "returning",
        "RETURNING",
        "Use LAST_INSERT_ID() or a separate SELECT. Django does so by itself after a restart.",
    ),
    ("share", "this form of shared lock", "Use FOR UPDATE."),
];

/// A server's error. The message may quote values.
#[derive(Clone)]
pub struct ErrorReply {
    pub number: u16,
    pub message: String,
}

/// What is known about the target, compared with one source.
#[derive(Debug, Clone, Default)]
pub struct Target {
    /// The global variables that differ, each with the statement that aligns it, if there is one.
    pub settings: BTreeMap<String, Option<String>>,
    pub collations: BTreeSet<String>,
    /// `None` for other products.
    pub tidb: Option<TiDb>,
}

/// The circumstances of one statement.
pub struct Diagnosis<'a> {
    /// Without values.
    pub text: &'a str,
    /// The identifiers and keywords of the statement and its views, in lower case.
    pub names: &'a BTreeSet<String>,
    pub tables: Vec<&'a TablePair>,
    pub target: &'a Target,
    /// The variables that the application's session sets, so that their global values have no
    /// effect.
    pub own_settings: Vec<&'a str>,
}

impl ErrorReply {
    /// See [`OperationalError::of`].
    pub fn operational_error(&self) -> Option<OperationalError> {
        OperationalError::of(self.number, &self.message)
    }

    /// Why the error says nothing about the application's statement, if so.
    pub fn unchecked_reason(&self) -> Option<Unchecked> {
        if DENIED.contains(&self.number) {
            return Some(Unchecked::Denied);
        }

        self.operational_error().map(|operational_error| match operational_error {
            OperationalError::Timeout | OperationalError::Limit => Unchecked::OverLimit,
            OperationalError::Busy | OperationalError::Disconnect => Unchecked::Busy,
            OperationalError::ConcurrentDdl => Unchecked::Unstable,
        })
    }

    /// The finding for a session setting of the application that the target refuses.
    pub fn of_setting(&self, sql: &str) -> Cause {
        let text = format!("The target refuses the application's `{sql}` (error {})", self.number);
        Cause::new(
            Effect::Refused,
            text,
            "Configure the application with a value that the target knows.",
        )
    }

    /// Judges the target's error for the session statement `sql`. `source` is the source's error
    /// for it.
    pub fn of_session_statement(&self, sql: &str, source: Option<&Self>) -> Outcome {
        let refused_by_source =
            source.map(|error| error.unchecked_reason().unwrap_or(Unchecked::RefusedBySource));
        self.unchecked_reason()
            .or(refused_by_source)
            .map_or_else(|| Outcome::Found(self.of_setting(sql)), Into::into)
    }

    /// The finding for a statement that has succeeded in the source, and that a mirror has sent to
    /// the target as the application's account `user`. `text` has no values. `None` if the error
    /// says nothing about the statement.
    pub fn of_mirrored(&self, text: &str, user: &str) -> Option<Cause> {
        let cause = |text: &str, fix: &str| {
            Cause::new(Effect::Refused, format!("{text} (error {})", self.number), fix)
        };
        let names: BTreeSet<String> = words(text).map(str::to_lowercase).collect();
        let target = Target { tidb: TiDb::of_error(&self.message), ..Target::default() };
        let verb = words(text).next().unwrap_or_default().to_lowercase();

        Some(match self.unchecked_reason() {
            // These come from a read-only server or session, which a cutover opens.
            Some(_) if matches!(self.number, 1290 | 1792 | 1836) => return None,
            Some(Unchecked::Denied) => cause(
                &format!("The account `{user}` lacks a privilege in the target"),
                "`dmctl prepare TASK` copies the privileges on data. \
                 Grant any other that the error names.",
            ),
            Some(_) => return None,
            None if SESSION_VERBS.contains(&verb.as_str()) => cause(
                "The target refuses a SET or transaction statement",
                "Configure the application or its driver with a value that the target knows.",
            ),
            None if matches!(self.number, 1049 | 1146) => cause(
                "The target lacks a database, table or view",
                "`dmctl prepare TASK` creates the views. For a table, check the task's \
                 filters and routes.",
            ),
            None => Diagnosis {
                text,
                names: &names,
                tables: Vec::new(),
                target: &target,
                own_settings: Vec::new(),
            }
            .of_error(self.number),
        })
    }

    /// For an [`Example`](crate::verdict::Example).
    pub fn observation(&self) -> String {
        format!("error {}: {}", self.number, self.message)
    }
}

impl Diagnosis<'_> {
    /// Judges the target's error. `source` is the source's error for the same statement.
    pub fn refusal(&self, target: &ErrorReply, source: Option<&ErrorReply>) -> Outcome {
        // DM's account usually lacks the privileges to prepare writes in the source. The source
        // checks privileges only after the syntax, so its denial is treated as acceptance, unless
        // the target's error could also come from an outdated statement (`is_incompatible`).
        let source = source.filter(|answer| {
            answer.unchecked_reason() != Some(Unchecked::Denied) || !self.is_incompatible(target)
        });
        match (target.unchecked_reason(), source) {
            (Some(unchecked_reason), _) => unchecked_reason.into(),
            (None, Some(source)) if source.unchecked_reason().is_none() => {
                Unchecked::RefusedBySource.into()
            }
            // Unknown database, or unknown table.
            (None, _) if matches!(target.number, 1049 | 1146) => Unchecked::MissingObject.into(),
            (None, source) => source
                .and_then(ErrorReply::unchecked_reason)
                .map_or_else(|| Outcome::Found(self.of_error(target.number)), Into::into),
        }
    }

    /// Judges a different answer. What equal servers might show too is a finding only if it has a
    /// known cause.
    pub fn difference(&self, difference: &Difference) -> Outcome {
        match self.likely_cause(difference) {
            Some(cause) => Outcome::Found(cause),
            None if difference.may_be_tie => Unchecked::Ties.into(),
            None => Outcome::Found(Cause::new(
                Effect::DifferentAnswer,
                "The target answers differently, for a reason that DM cannot determine",
                "Run the example on both servers. The cutover's checklist shows whether rows or \
                 settings differ.",
            )),
        }
    }

    /// Guesses the cause from the statement's words: the first that names a column with another
    /// type or collation in the target, or that depends on a time zone which differs.
    fn likely_cause(&self, difference: &Difference) -> Option<Cause> {
        let cause = |text: &str, fix| Cause::new(Effect::DifferentAnswer, text, fix);
        if difference.aspect == Aspect::FoundRows {
            let Outcome::Ignored(known) = self.target.tidb.as_ref()?.of_statement(self.text)?
            else {
                return None;
            };
            return Some(known);
        }

        if difference.aspect == Aspect::ColumnCount {
            return Some(cause(
                "The tables have different columns in the target",
                "Name the columns instead of `*`.",
            ));
        }

        let time_zone = self.differs("time_zone").then(|| {
            let fix =
                "Give the target the source's time_zone, or set it in the application's sessions.";
            self.aligning(
                "time_zone",
                cause("The target reads TIMESTAMP values in another time zone", fix),
            )
        });

        // Conditions and ORDER BY come last, and are more likely to matter than the select list.
        let of_word = |word: &str| {
            let mut columns =
                self.columns().filter(|column| column.source.name.eq_ignore_ascii_case(word));
            let of_column = columns.find_map(|column| match column.source.data_type {
                DataType::Timestamp { .. } => time_zone.clone(),
                _ => self.of_column(&column),
            });
            let is_unix_time = word.to_lowercase().contains("unix");
            if of_column.is_none() && is_unix_time { time_zone.clone() } else { of_column }
        };

        let clause = if difference.aspect >= Aspect::SortKeys { "order" } else { "where" };
        let mut suspects = words(self.text)
            .skip_while(|it| !it.eq_ignore_ascii_case(clause))
            .chain(self.names.iter().map(String::as_str));

        if difference.is_timestamp && time_zone.is_some() {
            return time_zone.clone();
        }

        suspects.find_map(of_word)
    }

    /// Whether the target's error shows a real difference between the servers. An unknown column
    /// (1054) or a wrong column count (1136) does so only if the target lacks columns: a statement
    /// that was recorded before a schema change gets these errors from the source, too.
    fn is_incompatible(&self, refusal: &ErrorReply) -> bool {
        let lacks_columns =
            || self.tables.iter().any(|table| table.columns().count() < table.source.columns.len());
        !matches!(refusal.number, 1054 | 1136) || lacks_columns()
    }

    /// The cause and the fix for the target's error `number`.
    fn of_error(&self, number: u16) -> Cause {
        let cause = |text: &str, fix: &str| {
            Cause::new(Effect::Refused, format!("{text} (error {number})"), fix)
        };

        if let Some(known) = driver::refusal(self.text, number) {
            return known;
        }

        if number == NOT_SUPPORTED
            && let Some(tidb) = self.target.tidb.as_ref()
            && let Some(Outcome::Found(known)) = tidb.of_statement(self.text)
        {
            return known;
        }

        if let Some((_, name, fix)) =
            FEATURES.iter().find(|it| UNSUPPORTED.contains(&number) && self.names.contains(it.0))
        {
            return cause(&format!("The target refuses {name}"), fix);
        }

        match number {
            1055 | 1140 | 3029 | 3065 | 8123 => {
                let fix = "Remove ONLY_FULL_GROUP_BY from sql_mode, or aggregate those columns. If \
                           the application sets its own sql_mode, only a general log shows that.";
                let cause = cause(
                    "The target refuses columns that are neither grouped nor aggregated",
                    fix,
                );
                let cause = self.aligning("sql_mode", cause);

                // If aligning keeps the mode, the source has it too, and knows that the columns
                // depend on grouped ones.
                let keeps_mode =
                    cause.commands.iter().all(|sql| sql.contains("ONLY_FULL_GROUP_BY"));
                match &self.target.tidb {
                    Some(tidb) if keeps_mode => tidb.with_new_group_by_check(cause),
                    Some(_) | None => cause,
                }
            }
            1267 | 1270 | 1271 => {
                let collation = self.tables.iter().find_map(|it| it.target.collation.as_deref());
                let fix = format!(
                    "Give the application's connections the collation of the columns{}.",
                    collation.map(|it| format!(", {it}")).unwrap_or_default()
                );
                let cause =
                    cause("The target refuses to compare strings of different collations", &fix);

                self.aligning("collation_connection", cause)
            }
            1292 | 1525 => {
                let fix = "Use valid values. For zero dates, remove NO_ZERO_DATE and \
                           NO_ZERO_IN_DATE from sql_mode.";
                self.aligning(
                    "sql_mode",
                    cause("The target refuses an invalid date or number", fix),
                )
            }
            // InnoDB takes the logarithm of the table's estimated row count, which is 0 right after
            // a load. The formula is in the MySQL manual, "Boolean Full-Text Searches".
            1690 if self.names.contains("against") => Cause {
                commands: self
                    .tables
                    .iter()
                    .map(|it| format!("ANALYZE TABLE {};", it.name))
                    .collect(),
                ..cause(
                    "The target computes an infinite relevance for MATCH … AGAINST",
                    "Update its statistics.",
                )
            },
            1054 | 1176 => cause(
                "The target lacks a column or index",
                "Add it, or remove it from the statements.",
            ),
            1064 => cause(
                "The target does not know the syntax",
                "Rewrite the statements; quote identifiers that are reserved words in the target.",
            ),
            // Without a default database, an unknown function gets 1046.
            1046 | 1305 => {
                cause("The target lacks a function", "Rewrite the statements without it.")
            }
            _ => cause(
                "The target refuses the statements",
                "Rewrite them; the example has the target's message.",
            ),
        }
    }

    /// The cause for a column whose collation or type differs in the target; `None` if neither
    /// does.
    fn of_column(&self, column: &ColumnPair) -> Option<Cause> {
        let cause = |from: &str, to: &str, fix: &str| {
            Cause::new(
                Effect::DifferentAnswer,
                format!("{} is {to} in the target instead of {from}", column.name()),
                fix,
            )
        };

        let Some((from, to)) =
            column.collations.filter(|(from, to)| standard_name(from) != standard_name(to))
        else {
            let [from, to] =
                [column.source, column.target].map(|it| print::data_type(&it.data_type));
            return (from != to)
                .then(|| cause(&from, &to, "Write values exactly as the target stores them."));
        };

        let ignoring_case =
            (from.ends_with("_ci") && !to.ends_with("_ci")).then_some("utf8mb4_general_ci");
        let is_possible = |collation: &&str| {
            self.target.collations.contains(*collation)
                && of_collation(collation) == of_collation(to)
        };
        let Some(wanted) = [from].into_iter().chain(ignoring_case).find(is_possible) else {
            return Some(cause(
                from,
                to,
                "Add a COLLATE clause with a collation that compares as the application expects.",
            ));
        };

        // Another collation could merge keys while rows are being replicated, and TiDB refuses to
        // change only the collation of an indexed column. See
        // `tidb_keeps_collation_of_indexed_column` in `tests/cases/servers/behaviour.txt`.
        if column.table.target.indexes.iter().any(|it| column.is_in(it)) {
            let fix = format!(
                "Add COLLATE {wanted} to the comparison, or give the column that collation \
                 after the cutover."
            );
            return Some(cause(from, to, &fix));
        }

        let changed =
            print::column(&Column { collation: Some(wanted.to_owned()), ..column.target.clone() });
        let commands = vec![format!("ALTER TABLE {} MODIFY {changed};", column.table.name)];

        Some(Cause { commands, ..cause(from, to, "Change the column's collation.") })
    }

    /// Sets the cause's command to the one that aligns `variable`, if that differs and has one.
    fn aligning(&self, variable: &str, cause: Cause) -> Cause {
        let command =
            if self.differs(variable) { self.target.settings.get(variable) } else { None };
        Cause { commands: command.cloned().flatten().into_iter().collect::<Vec<_>>(), ..cause }
    }

    /// Whether the global values differ, and the application's session does not override them.
    fn differs(&self, variable: &str) -> bool {
        self.target.settings.contains_key(variable) && !self.own_settings.contains(&variable)
    }

    fn columns(&self) -> impl Iterator<Item = ColumnPair<'_>> {
        self.tables.iter().flat_map(|it| it.columns())
    }
}
