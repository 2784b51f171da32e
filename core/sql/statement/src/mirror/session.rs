//! The SET and transaction statements that can change nothing but their own session.
//!
//! The forms are an allow-list, because `SET` also begins `SET PASSWORD`, `SET DEFAULT ROLE` and
//! `SET STATEMENT … FOR`. The variables are not, because a target that does not know one is what
//! the mirror must find. `dm_workload::SessionStatement` is narrower, because what it accepts is
//! stored, and runs with DM's privileges.
//!
//! `token.is("A B")` matches either word.

use dm_workload::{Sample, Sql};

use super::trial::{Digest, Method, Trial, Untried};
use crate::functions::Function;
use crate::text::{Class, Token, is_at, print};

/// The beginnings of the names whose assignment has effects outside the session, such as taking a
/// GTID. TiDB changes some variables of its instance even without the word GLOBAL. See
/// `tidb_enable_legacy_instance_scope` in the TiDB manual, "System Variables".
const SHARED_VARIABLES: [&str; 9] = [
    "password",
    "gtid_",
    "pseudo_",
    "wsrep_",
    "debug",
    "tidb_",
    "tiflash_",
    "ddl_slow_threshold",
    "max_connections",
];

const CHARACTERISTICS: &str =
    "ISOLATION LEVEL REPEATABLE READ COMMITTED UNCOMMITTED SERIALIZABLE ONLY WRITE ,";
/// Replaces the client's XA transaction ID, which may belong to a transaction in the target.
const XID: &str = "'dm-mirror'";

/// The trial of any statement that is neither a query nor DML.
pub(super) fn trial(tokens: &[Token], sample: &Sample) -> Result<Trial, Untried> {
    let (sql, method) = match tokens {
        [set, role, names @ ..]
            if set.is("SET") && role.is("ROLE") && !is_at(tokens, 2, 0, "= :=") =>
        {
            // MariaDB accepts `SET ROLE a, DEFAULT ROLE a`, which changes the account. See
            // `set_role_can_set_default_role` in `tests/cases/servers/behaviour.txt`.
            let is_name = |token: &Token| {
                (token.is_name() && !token.is("ROLE"))
                    || token.is(",")
                    || token.class == Class::String
            };
            (names.iter().all(is_name).then(|| print(tokens)).ok_or(Untried::Set)?, Method::Role)
        }
        [set, rest @ ..] if set.is("SET") => {
            (changes_only_session(rest).then(|| print(tokens)).ok_or(Untried::Set)?, Method::Set)
        }
        _ => transaction(tokens).ok_or(Untried::Command)?,
    };

    // An earlier SET may have chosen a charset in which the last byte of a character swallows the
    // next one.
    if !sql.is_ascii() {
        return Err(Untried::Set);
    }

    let digest = Digest::new("", sample.pattern(), &method, false);
    Ok(Trial { sql: Sql::new(sql), method, digest, lookup: None })
}

/// The text and the method for a transaction statement; `None` for any other. Each is tried alone,
/// so `before` creates the transaction or savepoint that it needs, and `after` ends an XA
/// transaction.
fn transaction(tokens: &[Token]) -> Option<(String, Method)> {
    let begin = || "START TRANSACTION".to_owned();
    let (verb, rest) = tokens.split_first()?;
    let before = match rest {
        [start, ..] if verb.is("XA") && start.is("START BEGIN") => {
            let after = vec![format!("XA END {XID}"), format!("XA ROLLBACK {XID}")];
            return Some((
                format!("XA START {XID}"),
                Method::Transaction { before: Vec::new(), after },
            ));
        }
        _ if verb.is("BEGIN COMMIT ROLLBACK") && consist_of(rest, "WORK AND NO CHAIN") => {
            Vec::new()
        }
        [noun, options @ ..] if verb.is("START") && noun.is("TRANSACTION") => {
            consist_of(options, "READ ONLY WRITE WITH CONSISTENT SNAPSHOT ,").then(Vec::new)?
        }
        [name] if verb.is("SAVEPOINT") && name.is_name() => vec![begin()],
        [words @ .., name]
            if verb.is("ROLLBACK RELEASE") && !words.is_empty() && name.is_name() =>
        {
            consist_of(words, "WORK TO SAVEPOINT")
                .then(|| vec![begin(), format!("SAVEPOINT {}", name.to_sql())])?
        }
        _ => return None,
    };

    Some((print(tokens), Method::Transaction { before, after: Vec::new() }))
}

/// `tokens` follow the word SET.
fn changes_only_session(tokens: &[Token]) -> bool {
    if let [noun, characteristics @ ..] = without_scope(tokens)
        && noun.is("TRANSACTION")
    {
        return consist_of(characteristics, CHARACTERISTICS);
    }

    let mut depth = 0_i32;
    let mut assignments = tokens.split(|token| {
        depth += i32::from(token.is("(")) - i32::from(token.is(")"));
        depth <= 0 && token.is(",")
    });

    assignments.all(|assignment| match without_scope(assignment) {
        [variable, operator, value @ ..] if operator.is("= :=") => {
            is_own(variable) && is_harmless(value)
        }
        [noun, names @ ..] if noun.is("NAMES CHARSET CHARACTER") => {
            names.iter().all(|name| name.is_name() || name.class == Class::String)
        }
        _ => false,
    })
}

fn without_scope(tokens: &[Token]) -> &[Token] {
    &tokens[usize::from(is_at(tokens, 0, 0, "SESSION LOCAL"))..]
}

/// Whether assigning `variable` changes only the session.
fn is_own(variable: &Token) -> bool {
    let text = variable.text.to_ascii_lowercase();
    let name = match text.strip_prefix("@@") {
        None if variable.class == Class::Variable => return true,
        Some(name) if variable.class == Class::Variable => {
            name.strip_prefix("session.").or_else(|| name.strip_prefix("local.")).unwrap_or(name)
        }
        _ if variable.is_name() => text.as_str(),
        _ => return false,
    };

    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && !SHARED_VARIABLES.iter().any(|shared| name.starts_with(shared))
}

/// Whether an expression uses no table or sequence, and calls only harmless built-in functions.
fn is_harmless(expression: &[Token]) -> bool {
    expression.iter().enumerate().all(|(idx, token)| {
        let is_call = token.is_name() && is_at(expression, idx, 1, "(");
        let is_known = token.class == Class::Word && Function::named(&token.text).is_some();
        !token.is("FROM TABLE INTO FOR LOCK WITH . ? ... :=") && (is_known || !is_call)
    })
}

fn consist_of(tokens: &[Token], words: &str) -> bool {
    tokens.iter().all(|token| token.is(words))
}
