//! DDL in the target: announced, executed, completed (control-plane.md S8).
//!
//! A completed piece must have been executed after its announcement, unless an equal statement was
//! executed before (another shard's) or the table already existed (CREATE). A statement on a table
//! for which there is no announcement is a violation. A statement must not run twice, unless
//! repeating it has no effect.

use std::collections::{BTreeMap, BTreeSet};

use dm_fence::{DdlEffect, StreamId};
use dm_model::TableName;

use crate::{
    log::LogPosition,
    meta::{IntentImage, IntentState},
    rows::Rows,
    statement::{Effect, effect, first_word, is_ddl, names},
    tables::Tables,
    verdict::ProofResult,
};

#[derive(Debug)]
struct Open {
    intent: IntentImage,
    n_executed: u64,
    /// The statement has run and must not run again.
    is_over: bool,
}

impl Open {
    /// The intent was announced again. The statement may then run again if it was not executed, or
    /// if repeating it has no effect: it only removes rows, or the table still has the definition
    /// that it had before the first run.
    fn renew(&mut self, intent: IntentImage) {
        let is_harmless = match intent.effect {
            DdlEffect::Repeatable => true,
            DdlEffect::TableDef => intent.hash == self.intent.hash,
            DdlEffect::Identity => false,
        };
        self.is_over &= !is_harmless && intent.statement == self.intent.statement;
        self.intent = intent;
    }
}

/// The statement without the comment that contains the name of its user lock.
fn without_mark(sql: &str) -> &str {
    let marked = sql.trim_start().strip_prefix("/* dm:").and_then(|rest| rest.split_once("*/"));
    marked.map_or(sql, |(_, statement)| statement.trim_start())
}

#[derive(Debug, Default)]
pub(crate) struct Ddls {
    open: BTreeMap<(String, String, u64, u64), Open>,
    executed: BTreeSet<String>,
    /// The last statement that the control streams of all subtasks have executed on each merged
    /// table.
    last_merged: BTreeMap<TableName, String>,
}

impl Ddls {
    /// Processes a change of an intent's row.
    pub(crate) fn intent(
        &mut self,
        after: Option<IntentImage>,
        at: &LogPosition,
        verdict: &mut ProofResult,
    ) {
        let Some(intent) = after else { return };
        let key = (intent.task.clone(), intent.source.clone(), intent.transaction, intent.piece);
        match intent.state {
            IntentState::Open => {
                self.open
                    .entry(key)
                    .and_modify(|open| open.renew(intent.clone()))
                    .or_insert(Open { intent, n_executed: 0, is_over: false });
            }
            // The DDL commits this state before it runs.
            IntentState::Sent => {
                self.open.entry(key).and_modify(|open| open.intent.state = IntentState::Sent);
            }
            // The log has its rows, and not its text.
            IntentState::Done if intent.is_done_row_step() => {
                verdict.n_ddls += 1;
                if self.open.remove(&key).is_none_or(|open| open.intent.state != IntentState::Sent)
                {
                    verdict.violation(|| {
                        format!("{at}: {:?} commits, but its intent is not sent", intent.statement)
                    });
                }
            }
            IntentState::Skipped => {
                self.open.remove(&key);
            }
            IntentState::Done => {
                let n_executed = self.open.remove(&key).map_or(0, |open| open.n_executed);
                verdict.n_ddls += 1;
                verdict.n_ddls_repeated += n_executed.saturating_sub(1);

                let is_there = first_word(&intent.statement).eq_ignore_ascii_case("CREATE");
                if n_executed == 0 && !is_there && !self.executed.contains(&intent.statement) {
                    verdict.violation(|| {
                        format!(
                            "{at}: {}/{}: piece {} of transaction {} is done, \
                             but the target never executed {:?}",
                            intent.task,
                            intent.source,
                            intent.piece,
                            intent.transaction,
                            intent.statement
                        )
                    });
                }
            }
        }
    }

    /// Processes a statement in the target's log. `is_ours`: a subtask owns the target already.
    #[allow(clippy::too_many_arguments, reason = "what the log says of one statement")]
    pub(crate) fn statement(
        &mut self,
        sql: &str,
        at: &LogPosition,
        is_ours: bool,
        meta_schema: &str,
        tables: &Tables,
        rows: &mut Rows,
        verdict: &mut ProofResult,
    ) {
        let sql = without_mark(sql);
        if !is_ddl(sql) || names(sql, meta_schema) {
            return;
        }

        let verb = first_word(sql);
        let is_it = |open: &Open| open.intent.statement.trim() == sql.trim();
        let is_like_it = |open: &Open| {
            let target = &open.intent.target;
            let name = if target.table.is_empty() { &target.schema } else { &target.table };
            first_word(&open.intent.statement).eq_ignore_ascii_case(verb) && names(sql, name)
        };

        let exact =
            self.open.values_mut().filter(|open| is_it(open)).min_by_key(|open| open.is_over);
        let is_exact = exact.is_some();
        let announced = match exact {
            Some(open) => Some(open),
            None => self.open.values_mut().find(|open| is_like_it(open)),
        };

        match announced {
            Some(open) => {
                let Open { intent, n_executed, is_over } = open;

                // An object that exists is not created again: the server refuses it, or the
                // statement has IF NOT EXISTS.
                if is_exact && *is_over && !verb.eq_ignore_ascii_case("CREATE") {
                    verdict.violation(|| {
                        format!(
                            "{at}: {}/{}: piece {} of transaction {} has run and runs again: \
                             {sql:?}",
                            intent.task, intent.source, intent.piece, intent.transaction
                        )
                    });
                }

                if intent.stream == StreamId::CONTROL && *n_executed == 0 {
                    verdict.n_merged_ddls += 1;
                    let last =
                        self.last_merged.insert(intent.target.clone(), intent.statement.clone());
                    if last.as_ref() == Some(&intent.statement) {
                        verdict.violation(|| {
                            format!(
                                "{at}: {}/{}: the merged table gets {sql:?} again",
                                intent.task, intent.source
                            )
                        });
                    }
                }

                *n_executed += 1;
                *is_over |= intent.effect != DdlEffect::Repeatable;
                self.executed.insert(intent.statement.clone());
            }
            None => {
                let is_of_ours = tables
                    .known()
                    .any(|(_, name)| names(sql, &name.table) && names(sql, &name.schema));
                if is_ours && is_of_ours && !verb.eq_ignore_ascii_case("CREATE") {
                    verdict.violation(|| format!("{at}: nobody announced {sql:?}"));
                }
            }
        }

        for (table, name) in tables.known() {
            match effect(sql) {
                Effect::TableDef if names(sql, &name.table) => rows.forget(table),
                Effect::Rows if names(sql, &name.table) => {
                    if ["DROP", "TRUNCATE"].iter().any(|word| verb.eq_ignore_ascii_case(word)) {
                        rows.clear(table);
                    } else {
                        rows.lose(table);
                    }
                }
                Effect::Schema if names(sql, &name.schema) => rows.clear(table),
                Effect::TableDef | Effect::Rows | Effect::Schema => {}
            }
        }
    }
}
