//! Decides how much of a statement's text a workload may keep, so that the passwords of accounts
//! never enter one.
//!
//! Too many statements can carry a secret to list them: `CHANGE MASTER`, `CREATE SERVER`, `CLONE`,
//! and any of them inside `SET STATEMENT`, `PREPARE` or `EXECUTE IMMEDIATE`. So the rule is an
//! allow-list. Only queries, DML and each [`SessionStatement`] are ever sent to a server, and only
//! they keep their text. Of every other statement, just enough remains to name it in a report, or
//! the constant text of its [`SessionMode`]s.
//!
//! A *pattern* is a statement with `?` for each value. An outline has less: the statement's first
//! two words and its qualified names.

use dm_ddl::ParseContext;
use dm_ddl::lexer::{Token, TokenKind, lex, unquote_name};

use crate::pattern::Pattern;
use crate::sample::{Form, Sample, Sql};
use crate::session_mode::SessionMode;
use crate::session_statement::SessionStatement;

/// The first tokens of queries and DML.
const DATA_VERBS: [&str; 7] = ["(", "SELECT", "WITH", "INSERT", "REPLACE", "UPDATE", "DELETE"];

/// The built-in functions that take a password or a key ("Encryption and Compression Functions" in
/// the MySQL manual).
const SECRET_FUNCTIONS: [&str; 11] = [
    "AES_DECRYPT",
    "AES_ENCRYPT",
    "DECODE",
    "DES_DECRYPT",
    "DES_ENCRYPT",
    "ENCODE",
    "ENCRYPT",
    "KDF",
    "OLD_PASSWORD",
    "PASSWORD",
    "VALIDATE_PASSWORD_STRENGTH",
];

/// Its tables have the credentials of accounts, of replication and of `CREATE SERVER`.
const ACCOUNTS_DATABASE: &str = "mysql";
/// Words that name the kind of a statement, as in `ALTER USER` and `CALL refund`.
const N_LEADING_WORDS: usize = 2;
/// A target may refuse this form of `LOAD DATA` and `LOAD XML`, so an outline must show it.
const LOCAL_FILE: [&str; 2] = ["LOCAL", "INFILE"];
/// Stands for what an outline leaves out. Three dots would make the word before them look like a
/// database.
const ELLIPSIS: &str = "…";

impl Sample {
    /// Whether a workload would not keep the values of this query or DML statement, which ran in
    /// the default database `database`.
    pub fn has_secrets(&self, database: &str) -> bool {
        redact(database, self.clone()) != *self
    }
}

/// Returns what may be kept of a statement that ran in the default database `database`. Applying it
/// again changes nothing.
pub(crate) fn redact(database: &str, sample: Sample) -> Sample {
    let sql = sample.sql.reveal();
    let context = sample.settings.context(&ParseContext::default());
    let (tokens, is_complete) = match lex(sql, &context) {
        Ok(lexed) => (lexed.tokens, true),
        Err(_) => (sample.sql.tokens(&context), false),
    };

    let statement = Statement { sql, tokens: &tokens };
    let is_data = statement.is_data();
    if is_data
        && is_complete
        && !database.eq_ignore_ascii_case(ACCOUNTS_DATABASE)
        && !statement.handles_secrets()
    {
        return sample;
    }

    if let Some(statement) = SessionStatement::parse(&sample) {
        return Sample { sql: Sql::new(statement.sql()), ..sample };
    }

    let session_modes: Vec<_> =
        SessionMode::of(&sample).into_iter().map(SessionMode::sql).collect();
    if !session_modes.is_empty() {
        // The ellipsis shows that these settings are not the whole statement.
        let sql = Sql::new(format!("{}; {ELLIPSIS}", session_modes.join("; ")));
        return Sample { sql, form: sample.form.max(Form::Digest), ..sample };
    }

    // The session's `sql_mode` may be unknown, and with it whether a quote after a backslash ends a
    // string. The contents of a later string could then pass for words, which a pattern keeps.
    let (text, form) = if is_data && !sql.contains('\\') {
        (Pattern::of(&sample).text, if is_complete { Form::Digest } else { Form::Truncated })
    } else {
        // The outline of a query must not be mistaken for a query.
        (statement.outline(), if statement.has_data() { Form::Truncated } else { Form::Digest })
    };

    Sample { sql: Sql::new(text), form: sample.form.max(form), settings: sample.settings }
}

/// The text of one request, which may consist of several statements.
struct Statement<'a> {
    sql: &'a str,
    tokens: &'a [Token],
}

impl Statement<'_> {
    /// Whether there are only queries and DML. A verb in an executable comment does not count,
    /// because the server may have skipped it.
    fn is_data(&self) -> bool {
        let parts = self.tokens.split(|token| token.kind == TokenKind::Symbol(';'));
        let mut verbs = parts.filter_map(<[Token]>::first).peekable();
        verbs.peek().is_some()
            && verbs.all(|verb| verb.comment.is_none() && self.is_one_of(verb, &DATA_VERBS))
    }

    /// Whether one of its statements is a query or DML, as in `BEGIN; UPDATE …; COMMIT`.
    fn has_data(&self) -> bool {
        let parts = self.tokens.split(|token| token.kind == TokenKind::Symbol(';'));
        let defines_program =
            self.tokens.first().is_some_and(|verb| self.is_one_of(verb, &["CREATE", "ALTER"]));

        !defines_program
            && parts.filter_map(<[Token]>::first).any(|verb| self.is_one_of(verb, &DATA_VERBS))
    }

    /// Whether it uses the tables of accounts, passes a secret to a function, or assigns a
    /// variable, from which `PREPARE` can take any statement.
    fn handles_secrets(&self) -> bool {
        self.tokens.windows(2).any(|pair| match pair[1].kind {
            TokenKind::Symbol('.') => self.is_one_of(&pair[0], &[ACCOUNTS_DATABASE]),
            TokenKind::Symbol('(') => self.is_one_of(&pair[0], &SECRET_FUNCTIONS),
            TokenKind::Symbol('@') => self.is_one_of(&pair[0], &["INTO"]),
            TokenKind::Symbol('=') => pair[0].kind == TokenKind::Symbol(':'),
            TokenKind::Symbol(_)
            | TokenKind::Word
            | TokenKind::QuotedName
            | TokenKind::Text
            | TokenKind::Number => false,
        })
    }

    /// The leading words, [`LOCAL_FILE`], and the qualified names, which show whether the statement
    /// concerns a task's databases.
    fn outline(&self) -> String {
        // Up to the first backslash, every `sql_mode` agrees on where strings begin and end.
        let certain_bytes = self.sql.find('\\').unwrap_or(self.sql.len());
        let is_name = |token: &Token| {
            token.span.end <= certain_bytes
                && (token.kind == TokenKind::Word || self.text(token).starts_with('`'))
        };

        let mut is_kept = vec![false; self.tokens.len()];
        let n_leading =
            self.tokens.iter().take(N_LEADING_WORDS).take_while(|token| is_name(token)).count();
        is_kept[..n_leading].fill(true);

        for (token_idx, name) in self.tokens.windows(3).enumerate() {
            if is_name(&name[0]) && name[1].kind == TokenKind::Symbol('.') && is_name(&name[2]) {
                is_kept[token_idx..token_idx + 3].fill(true);
            }
        }

        for (token_idx, pair) in self.tokens.windows(2).enumerate() {
            let is_word = |(token, word)| is_name(token) && self.is_one_of(token, &[word]);
            if pair.iter().zip(LOCAL_FILE).all(is_word) {
                is_kept[token_idx..token_idx + 2].fill(true);
            }
        }

        let mut words: Vec<_> = self
            .tokens
            .iter()
            .zip(is_kept)
            .map(|(token, is_kept)| if is_kept { self.text(token) } else { ELLIPSIS })
            .collect();
        words.dedup_by(|word, previous| *word == ELLIPSIS && *previous == ELLIPSIS);

        words.join(" ").replace(" . ", ".")
    }

    fn is_one_of(&self, token: &Token, words: &[&str]) -> bool {
        let is_listed = |text: &str| words.iter().any(|word| word.eq_ignore_ascii_case(text));
        match token.kind {
            TokenKind::Word | TokenKind::Symbol(_) => is_listed(self.text(token)),
            TokenKind::QuotedName => is_listed(&unquote_name(self.text(token))),
            TokenKind::Text | TokenKind::Number => false,
        }
    }

    fn text(&self, token: &Token) -> &str {
        &self.sql[token.span.start..token.span.end]
    }
}
