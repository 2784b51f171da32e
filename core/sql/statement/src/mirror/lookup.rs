//! Derives the query that finds the rows of a write or a locking read.
//!
//! The mirror cannot execute a write, so it times this query in the target, and compares that with
//! the time of the whole statement in the source. Timing the query in the source too would repeat
//! every write's search in production. EXPLAIN UPDATE is no alternative: it can lock rows while it
//! plans, and a READ ONLY session refuses it.
//!
//! The derivation proves nothing: the result is as hostile as the statement, and needs its own
//! proof.
//!
//! For example, `UPDATE t SET a = 1 WHERE b = 2` gives `SELECT NULL FROM t WHERE b = 2`.
//! `token.is("A B")` matches either word.

use crate::text::{Class, Token, is_at};

/// The SELECT with the tables, conditions, order and limit of `tokens`, without locking clauses.
/// `None` if the statement searches for no rows, as `INSERT … VALUES`.
pub(super) fn query(tokens: &[Token]) -> Option<Vec<Token>> {
    let outer = outside_parentheses(tokens);
    let find = |from: usize, words| {
        outer.iter().copied().find(|idx| *idx >= from && tokens[*idx].is(words))
    };

    // FOR is listed so that the UPDATE in `(SELECT …) FOR UPDATE` is not taken for the verb.
    let verb_idx = find(0, "SELECT FOR UPDATE DELETE INSERT REPLACE").unwrap_or(0);
    let verb = tokens.get(verb_idx)?;
    let common_tables = &tokens[..verb_idx];
    let head = ["SELECT", "NULL", "FROM"].map(|word| Token::new(Class::Word, word));
    let is_tail = |idx: &usize| {
        tokens[*idx].is("RETURNING")
            || (tokens[*idx].is("ON") && is_at(tokens, *idx, 1, "DUPLICATE"))
    };
    let end = outer.iter().copied().find(is_tail).unwrap_or(tokens.len());

    let query = if verb.is("UPDATE") {
        let tables_idx = (verb_idx + 1..end).find(|idx| !tokens[*idx].is("LOW_PRIORITY IGNORE"))?;
        let set_idx = find(tables_idx, "SET")?;
        let search_idx = find(set_idx, "WHERE ORDER LIMIT").unwrap_or(end);
        [common_tables, &head, &tokens[tables_idx..set_idx], tokens.get(search_idx..end)?].concat()
    } else if verb.is("DELETE") {
        [common_tables, &head, tokens.get(find(verb_idx, "FROM")? + 1..end)?].concat()
    } else if verb.is("INSERT REPLACE") {
        tokens.get(find(verb_idx, "WITH SELECT")?..end)?.to_vec()
    } else {
        tokens.to_vec()
    };

    Some(without_locks(&query))
}

fn outside_parentheses(tokens: &[Token]) -> Vec<usize> {
    let mut depth = 0_i32;
    let is_outside = |idx: &usize| {
        depth += i32::from(tokens[*idx].is("(")) - i32::from(tokens[*idx].is(")"));
        depth == 0
    };
    (0..tokens.len()).filter(is_outside).collect()
}

/// A locking clause extends to the end of its query block.
fn without_locks(tokens: &[Token]) -> Vec<Token> {
    let mut kept = Vec::new();
    let mut is_in_clause = false;

    for (idx, token) in tokens.iter().enumerate() {
        let begins = token.is("LOCK") || (token.is("FOR") && is_at(tokens, idx, 1, "UPDATE SHARE"));
        is_in_clause = begins || (is_in_clause && !token.is(") UNION EXCEPT INTERSECT"));
        if !is_in_clause {
            kept.push(token.clone());
        }
    }

    kept
}
