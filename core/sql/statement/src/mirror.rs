//! Decides what dm-proxy's mirror sends to the target for a statement of a client (ADR 119).
//!
//! Queries and DML need the proof of [`analyze`], and the session that the [crate] describes. That
//! proof does not depend on the values in a statement, so it is computed once for each sequence of
//! tokens, and later calls only insert their values. `session` has the rules for SET and for
//! transaction statements.
//!
//! The mirror repeats the clients' statements in the target before a cutover, to find those that it
//! refuses or runs more slowly. It must not change the target, so a proof is the decision that a
//! statement is harmless and how it may be sent. A template is a statement with a *hole* in place
//! of each value.

mod lookup;
mod session;
#[cfg(test)]
mod tests;
mod trial;

use std::collections::BTreeMap;

use dm_ddl::ParseContext;
use dm_workload::{Form, MAX_STATEMENT_BYTES, Sample, Settings, Sql};

pub use self::trial::{Digest, Method, Trial, Untried};
use crate::analysis::{Analysis, analyze};
use crate::catalog::{Catalog, Side};
use crate::outline::Outline;
use crate::reason::Reason;
use crate::text::{Class, Token, is_at, print, tokenize};

/// The size limit for the cached proofs. Beyond it, all are discarded.
const MAX_PROOF_BYTES: usize = 8 << 20;
/// Stand for a string and a number in a template. No other token can contain a control character.
const HOLES: [char; 2] = ['\0', '\u{1}'];

/// What the mirror does with a statement.
#[derive(Debug, Clone)]
pub enum Decision {
    Send(Trial),
    /// It does not use the task's data.
    Unrelated,
    Untried(Untried),
}

/// The rules for one state of the two servers' catalogs. Names are sent as the client has spelled
/// them, so [`Catalog::route`] must not change any.
pub struct Rules<C> {
    source: ParseContext,
    catalog: C,
    /// The cached decisions, by the default database and the statement's template. The text of a
    /// cached trial is a template, too.
    proofs: BTreeMap<(String, String), Decision>,
    size_bytes: usize,
}

impl<C: Catalog> Rules<C> {
    /// `source` has the source's version and global `sql_mode`.
    pub fn new(source: ParseContext, catalog: C) -> Self {
        Self { source, catalog, proofs: BTreeMap::new(), size_bytes: 0 }
    }

    /// Decides about `sql`, which ran in the default database `database`. The calling thread needs
    /// a stack of [`STACK_BYTES`](crate::STACK_BYTES).
    pub fn decide(&mut self, sql: &str, database: &str, settings: &Settings) -> Decision {
        if sql.len() > MAX_STATEMENT_BYTES {
            return Decision::Untried(Reason::TooLarge.into());
        }

        let tokens = match tokenize(sql, &settings.context(&self.source)) {
            Ok(tokens) => tokens,
            Err(reason) => return Decision::Untried(reason.into()),
        };
        let sample =
            || Sample { sql: Sql::new(sql), form: Form::Complete, settings: settings.clone() };
        let decision = match tokens.first() {
            None => Ok(Decision::Unrelated),
            Some(verb) if verb.is("SHOW USE DESC DESCRIBE EXPLAIN KILL") => Ok(Decision::Unrelated),
            Some(verb) if verb.is("( SELECT WITH INSERT REPLACE UPDATE DELETE CALL") => {
                self.decide_data(&tokens, database, sample)
            }
            Some(_) => session::trial(&tokens, &sample()).map(Decision::Send),
        };

        match decision {
            Ok(Decision::Send(trial)) if matches!(trial.method, Method::Prepare { .. }) => {
                Decision::Send(Trial { lookup: self.lookup(&tokens, database, settings), ..trial })
            }
            decision => decision.unwrap_or_else(Decision::Untried),
        }
    }

    /// For a write or a locking read, which is only prepared: the plain SELECT that finds the same
    /// rows. The mirror times that instead.
    fn lookup(
        &mut self,
        tokens: &[Token],
        database: &str,
        settings: &Settings,
    ) -> Option<Box<Trial>> {
        let query = lookup::query(tokens)?;
        let sample = || Sample {
            sql: Sql::new(print(&query)),
            form: Form::Complete,
            settings: settings.clone(),
        };

        match self.decide_data(&query, database, sample).ok()? {
            Decision::Send(trial) => (trial.method == Method::Read).then(|| Box::new(trial)),
            Decision::Unrelated | Decision::Untried(_) => None,
        }
    }

    /// Decides about a query or DML statement: takes the proof for its template from the cache or
    /// computes it, and inserts the statement's values.
    fn decide_data(
        &mut self,
        tokens: &[Token],
        database: &str,
        sample: impl FnOnce() -> Sample,
    ) -> Result<Decision, Untried> {
        let key = (database.to_owned(), print(&without_values(tokens)));
        let proof = if let Some(proof) = self.proofs.get(&key) {
            proof.clone()
        } else {
            let proof = self.prove(tokens, database, &sample()).unwrap_or_else(Decision::Untried);
            if self.size_bytes > MAX_PROOF_BYTES {
                (self.proofs, self.size_bytes) = (BTreeMap::new(), 0);
            }
            self.size_bytes += size_of_val(&proof) + key.0.len() + key.1.len();
            self.proofs.insert(key, proof.clone());
            proof
        };

        let Decision::Send(template) = proof else { return Ok(proof) };
        let sql = with_values(template.sql(), tokens).ok_or(Reason::Syntax)?;
        Ok(Decision::Send(Trial { sql: Sql::new(sql), ..template }))
    }

    fn prove(
        &self,
        tokens: &[Token],
        database: &str,
        sample: &Sample,
    ) -> Result<Decision, Untried> {
        let method = match analyze(sample, database, &self.source, &self.catalog) {
            Analysis::Read(_) => Method::Read,
            Analysis::Prepare(statement) => {
                Method::Prepare { is_inert_on_tidb: statement.is_inert_on_tidb() }
            }
            Analysis::Session(_) => return Err(Untried::Command),
            Analysis::Irrelevant => return Ok(Decision::Unrelated),
            Analysis::Unchecked(reason) => return Err(reason.into()),
        };

        let mut outline = Outline::parse(tokens.to_vec(), database, Side::Source, &self.catalog)?;

        // `Outline::parse` has replaced a multi-table DELETE with a SELECT of the same tables.
        // Trying that would not reveal a missing DELETE privilege.
        if outline.found.writes && is_at(&outline.tokens, 0, 0, "SELECT") {
            return Err(Untried::MultiTableDelete);
        }

        outline.tokens = without_values(&outline.tokens);
        let digest = Digest::new(database, sample.pattern(), &method, sample.has_secrets(database));

        Ok(Decision::Send(Trial {
            sql: Sql::new(outline.to_sql(Clone::clone)),
            method,
            digest,
            lookup: None,
        }))
    }
}

fn hole(token: &Token) -> Option<char> {
    match token.class {
        Class::String => Some(HOLES[0]),
        Class::Number => Some(HOLES[1]),
        Class::Word | Class::Name | Class::Variable | Class::Symbol | Class::Verbatim => None,
    }
}

fn without_values(tokens: &[Token]) -> Vec<Token> {
    tokens
        .iter()
        .map(|token| {
            hole(token).map_or_else(|| token.clone(), |hole| Token::new(token.class, hole))
        })
        .collect()
}

/// Inserts the values of `tokens` into `template`. `None` if their numbers differ.
fn with_values(template: &str, tokens: &[Token]) -> Option<String> {
    let mut pieces = template.split(HOLES);
    let mut sql = pieces.next()?.to_owned();
    for (idx, token) in tokens.iter().enumerate().filter(|(_, token)| hole(token).is_some()) {
        // A driver may bind the parameter of LIMIT as a string or a DOUBLE, but a literal there
        // must be an integer.
        let is_count = is_at(tokens, idx, -1, "LIMIT OFFSET")
            || (is_at(tokens, idx, -1, ",") && is_at(tokens, idx, -3, "LIMIT"));
        match token.text.trim_matches('\'').parse::<f64>() {
            Ok(count) if is_count => sql.push_str(&(count as u64).to_string()),
            Ok(_) | Err(_) => sql.push_str(&token.text),
        }
        sql.push_str(pieces.next()?);
    }

    pieces.next().is_none().then_some(sql)
}
