//! What a statement leaves for the next one: `ROW_COUNT()`, `FOUND_ROWS()` and warnings. The
//! proxy's own queries overwrite them, and no statement can set them. So the proxy saves them, and
//! writes them into a statement that asks. `tests/cases/proxy_sessions/state/stories.txt` has a
//! story for each.
//!
//! For example, the client runs an UPDATE of 3 rows, the proxy reads the session's state for a
//! cutover, and the client then sends `SELECT ROW_COUNT()`. The server gets that query with 3 in
//! place of the call (ADR 83). A condition is a row of `SHOW WARNINGS`.

use dm_model::quoting;

use crate::Dialect;
use crate::Untracked;
use crate::link::Value;
use crate::response::Outcome;
use crate::sql::{self, Effects, Escapes, Kind, Token, Usage};

/// An error is better than a wrong value.
const REFUSAL: &[u8] = b"SIGNAL SQLSTATE 'HY000' SET MESSAGE_TEXT = 'dm-proxy could not keep this \
                         result of the previous statement during a cutover'";
/// MySQL's default for `max_error_count`.
const MAX_CONDITIONS: usize = 1024;

/// `row_count`, `found_rows` and `conditions` are `Some` while the server's own value is not the
/// one that the client expects, because the proxy has sent a query since.
#[derive(Default)]
pub(crate) struct Diagnostics {
    last_row_count: i64,
    may_have_conditions: bool,
    row_count: Option<i64>,
    found_rows: Option<i64>,
    conditions: Option<Vec<Condition>>,
    /// The session has moved, and has not advanced a sequence since.
    pub(crate) has_lost_sequences: bool,
    /// When the values were saved, the client's charset had characters whose second byte is ASCII.
    pub(crate) has_ambiguous_charset: bool,
}

struct Condition {
    is_error: bool,
    /// Level, code and message as SQL expressions.
    row: String,
}

impl Diagnostics {
    /// Precedes the proxy's first query. Returns whether [`Self::save`] needs the rows of
    /// `SHOW WARNINGS`.
    pub(crate) fn begin_saving(&mut self) -> bool {
        self.row_count = Some(self.last_row_count);
        self.may_have_conditions && self.conditions.is_none()
    }

    /// `charset` is that of the `conditions`. Values that are saved already stay.
    pub(crate) fn save(&mut self, found_rows: &Value, conditions: &[[Value; 3]], charset: &str) {
        let text = |value: &Value| {
            format!(
                "CONVERT(X'{:.4096}' USING {charset:.32})",
                hex::encode(value.bytes.as_deref().unwrap_or_default())
            )
        };

        let condition = |[level, code, message]: &[Value; 3]| Condition {
            is_error: level.to_text() == "Error",
            row: format!(
                "{},{},{}",
                text(level),
                code.to_text().parse().unwrap_or(0),
                text(message)
            ),
        };

        self.found_rows.get_or_insert(found_rows.to_text().parse().unwrap_or(0));
        self.conditions
            .get_or_insert_with(|| conditions.iter().take(MAX_CONDITIONS).map(condition).collect());
    }

    /// Forgets what a statement of the client has replaced ("The MySQL Diagnostics Area").
    pub(crate) fn on_statement(&mut self, effects: &Effects, outcome: &Outcome, dialect: Dialect) {
        (self.last_row_count, self.row_count) =
            (outcome.n_affected_rows.map_or(-1, |n_rows| n_rows as i64), None);
        self.has_lost_sequences &= !effects.advances_sequence;

        if effects.is_diagnostic && effects.n_statements == 1 {
            return;
        }

        if outcome.n_columns > 0 || (effects.uses_tables && !effects.writes) {
            self.found_rows = None;
        }

        let has_conditions = outcome.has_warnings || outcome.error.is_some();

        // MariaDB keeps the warnings during a statement without tables (MariaDB documentation,
        // "SHOW WARNINGS").
        if has_conditions || effects.uses_tables || effects.writes || dialect != Dialect::MariaDb {
            (self.may_have_conditions, self.conditions) = (has_conditions, None);
        }
    }

    /// Whether the server may answer a statement with these `effects` wrongly, so that it must go
    /// through [`Self::substitute`].
    pub(crate) fn concern(&self, effects: &Effects) -> bool {
        let has_saved =
            self.row_count.is_some() || self.found_rows.is_some() || self.conditions.is_some();
        (effects.reads_diagnostics && has_saved) || self.misses_sequence(effects)
    }

    /// Whether the statement reads the previous value of a sequence, which stayed on the former
    /// server.
    fn misses_sequence(&self, effects: &Effects) -> bool {
        self.has_lost_sequences
            && !effects.advances_sequence
            && effects.footprint.has(&Usage::Untracked(Untracked::Sequence))
    }

    /// Writes the saved values into the first statement of `text`.
    pub(crate) fn substitute(&self, text: &[u8], effects: &Effects, escapes: Escapes) -> Vec<u8> {
        let tokens = sql::tokens(text, escapes);
        let tokens = tokens.split(|token| token.is(";")).next().unwrap_or_default();
        let is_list = |token: &Token| token.is("warnings") || token.is("errors");
        let (replacement, last) = match (tokens, &self.conditions) {
            // A view or stored program that is being defined must keep its calls, because they run
            // later.
            ([verb, ..], _) if verb.is("create") || verb.is("alter") => return text.to_vec(),
            _ if self.misses_sequence(effects) => return REFUSAL.to_vec(),
            // What seems to be a call may be inside a string.
            _ if self.has_ambiguous_charset && effects.footprint.has(&Usage::DependsOnCharset) => {
                return REFUSAL.to_vec();
            }
            // Saved warnings cannot be written into GET DIAGNOSTICS, or into the text that EXECUTE
            // runs.
            ([verb, ..], Some(_)) if verb.is("get") || verb.is("execute") => {
                return REFUSAL.to_vec();
            }
            ([verb, list, ..], Some(conditions)) if verb.is("show") && is_list(list) => {
                let shown =
                    conditions.iter().filter(|condition| condition.is_error || list.is("warnings"));
                let rows: String = shown
                    .zip(1..)
                    .map(|(condition, n)| format!(" UNION ALL SELECT {n},{}", condition.row))
                    .collect();
                let empty = "SELECT 0 n, '' l, 0 c, '' m FROM DUAL WHERE 0";

                (
                    format!(
                        "SELECT l `Level`, c `Code`, m `Message` FROM ({empty}{rows}) w ORDER BY n"
                    ),
                    list,
                )
            }
            // `SHOW COUNT(*) WARNINGS` or `SHOW COUNT(*) ERRORS`.
            ([verb, count, _, _, _, list], Some(_))
                if verb.is("show") && count.is("count") && is_list(list) =>
            {
                let name = if list.is("errors") { "error_count" } else { "warning_count" };
                (
                    format!(
                        "SELECT {} `@@session.{name}`",
                        self.count(name.as_bytes()).unwrap_or(0)
                    ),
                    list,
                )
            }
            _ => return self.substitute_values(text, tokens),
        };

        [&text[..tokens[0].span.start], replacement.as_bytes(), &text[last.span.end..]].concat()
    }

    /// Replaces `ROW_COUNT()`, `FOUND_ROWS()`, `@@warning_count` and `@@error_count` by their saved
    /// values.
    fn substitute_values(&self, text: &[u8], tokens: &[Token]) -> Vec<u8> {
        let mut out = Vec::new();
        let mut offset = 0;
        let mut depth = 0;
        let mut is_select_list = false;

        for (before_idx, before) in tokens.iter().enumerate() {
            depth += i32::from(before.is("(")) - i32::from(before.is(")"));
            if depth == 0 {
                is_select_list = before.is("select")
                    || (is_select_list && !before.is("from") && !before.is("by"));
            }

            let (value, span, rest) = match &tokens[before_idx + 1..] {
                [name, open, close, rest @ ..]
                    if open.is("(") && close.is(")") && !before.is(".") =>
                {
                    let value = if name.is("row_count") {
                        self.row_count
                    } else if name.is("found_rows") {
                        self.found_rows
                    } else {
                        None
                    };
                    (value, name.span.start..close.span.end, rest)
                }
                [name, rest @ ..] if name.kind == Kind::SystemVariable => {
                    (self.count(&name.text.to_ascii_lowercase()), name.span.clone(), rest)
                }
                _ => continue,
            };
            let Some(value) = value else { continue };

            // The multiplication makes the value a BIGINT on MariaDB, too.
            out.extend(
                [&text[offset..span.start], format!(" ({value}+0*10000000000)").as_bytes()]
                    .concat(),
            );
            offset = span.end;

            // A client may look the column up by its name. So a call that is a whole column gets
            // its original text as an alias.
            let ends_column =
                rest.first().is_none_or(|next| next.is(",") || next.is("from") || next.is("limit"));
            if is_select_list
                && depth == 0
                && (before.is("select") || before.is(","))
                && ends_column
            {
                out.extend(quoting::client_identifier(&text[span]));
            }
        }

        [&out, &text[offset..]].concat()
    }

    fn count(&self, variable: &[u8]) -> Option<i64> {
        let conditions = self.conditions.as_ref()?;
        match variable.strip_prefix(b"session.").unwrap_or(variable) {
            b"warning_count" => Some(conditions.len() as i64),
            b"error_count" => {
                Some(conditions.iter().filter(|condition| condition.is_error).count() as i64)
            }
            _ => None,
        }
    }
}
