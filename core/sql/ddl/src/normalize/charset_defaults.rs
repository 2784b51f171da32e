//! Adds the charsets and collations that a statement inherits from its session, database or server.
//! These defaults differ between servers, so `CREATE TABLE t (c TEXT)` could otherwise create a
//! different table in the target.
//!
//! The rules of inheritance are in the MySQL manual, "Specifying Character Sets and Collations".

use dm_model::Flavor;

use crate::error::Error;
use crate::piece::Piece;
use crate::syntax::alter::{AlterClause, Change};
use crate::syntax::create_table::TableOption;
use crate::syntax::lexer::{Span, Token, TokenKind, unquote_name};
use crate::syntax::parser::TokenizedText;
use crate::syntax::statement::{Body, StatementKind, parse};
use crate::table::{SchemaDefaults, of_collation};

/// The source's defaults when the statement ran, as names of collations. `None`: not known, so the
/// target's defaults are used.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CharsetDefaults {
    /// `collation_server`: inherited by a database that is created without a charset.
    pub server: Option<String>,
    /// What `CHARACTER SET utf8mb4` means without a collation. The defaults of the other charsets
    /// are the same everywhere.
    pub utf8mb4: Option<String>,
}

/// The table option CHARSET normally selects the charset's default collation. This says which other
/// clause of the statement supplies the collation instead.
#[derive(Clone, Copy)]
enum KeptCollation<'a> {
    /// `COLLATE utf8mb4_bin, CHARSET utf8mb4`.
    OfOption,
    /// `CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin, CHARSET utf8mb4`, with that
    /// collation.
    OfConversion(&'a str),
}

impl Piece {
    /// The statement with its charsets and collations made explicit. `schema`: the defaults of the
    /// table's database.
    ///
    /// # Errors
    /// As [`parse`]; it does not fail for a statement that was parsed before.
    pub fn with_charsets(
        &self,
        defaults: &CharsetDefaults,
        schema: Option<&SchemaDefaults>,
    ) -> Result<Self, Error> {
        let source = &self.statement.source;
        let mut edits: Vec<(Span, String)> = Vec::new();
        let clauses = CharsetClauses::of(self);
        let options = clauses.charset_options();
        // `CHARACTER SET DEFAULT` gets its collation from `named_default` below.
        let kept = if self.names_schema_charset() { None } else { clauses.kept_collation() };

        // Add the source's default collation to each `CHARSET utf8mb4` without one, except to a
        // table option that gets its collation from another clause.
        if let Some(collation) = &defaults.utf8mb4 {
            let is_option = |token: &Token| {
                options.binary_search_by_key(&token.span.start, |option| option.span.start).is_ok()
            };
            let bare = bare_utf8mb4(source).filter(|token| kept.is_none() || !is_option(token));
            edits.extend(bare.map(|token| added(source, token, &format!(" COLLATE {collation}"))));
        }

        if let (Some(KeptCollation::OfConversion(collation)), Some(token)) = (kept, options.last())
        {
            edits.push(added(source, token, &format!(" COLLATE {collation}")));
        }

        edits.extend(clauses.missing_default(defaults, schema));
        edits.extend(schema.into_iter().flat_map(|schema| clauses.named_default(schema)));
        if edits.is_empty() {
            return Ok(self.clone());
        }

        edits.sort_by_key(|(span, _)| span.start);

        Ok(Self { statement: parse(&self.edited(&edits), &source.context)? })
    }

    /// Whether the statement has `CHARACTER SET DEFAULT` for a table, which means the charset of
    /// the table's database.
    pub fn names_schema_charset(&self) -> bool {
        CharsetClauses::of(self).default_words().next().is_some()
    }
}

/// Finds where a statement names a charset or a collation, and where it omits one.
struct CharsetClauses<'a> {
    kind: StatementKind,
    source: &'a TokenizedText,
    body: &'a Body,
    clauses: &'a [AlterClause],
}

impl<'a> CharsetClauses<'a> {
    fn of(piece: &'a Piece) -> Self {
        let statement = &piece.statement;
        Self {
            kind: statement.kind,
            source: &statement.source,
            body: &statement.body,
            clauses: piece.clauses(),
        }
    }

    /// The tokens that name a charset in the table's options, as opposed to its column definitions.
    fn charset_options(&self) -> Vec<&Token> {
        let source = self.source;
        let tokens = &source.lexed.tokens;
        let runs: Vec<_> = match self.body {
            Body::CreateTable(create) => {
                create.element_runs.last().map(|it| it.end..tokens.len()).into_iter().collect()
            }
            _ => {
                let options =
                    self.clauses.iter().filter(|it| matches!(it.change, Change::Options(_)));
                options.map(|it| it.run.clone()).collect()
            }
        };

        let names = runs.into_iter().flatten().filter(|at| follows_charset(source, *at));
        names.map(|at| &tokens[at]).collect()
    }

    /// The collation that survives a CHARSET option in the same statement. MySQL 5.7 keeps none,
    /// and MariaDB only that of a COLLATE option.
    fn kept_collation(&self) -> Option<KeptCollation<'_>> {
        let context = &self.source.context;
        let is_mysql = context.flavor != Flavor::MariaDb;
        if is_mysql && context.version.is_some_and(|version| version < 80_000) {
            return None;
        }

        let has_collation = |options: &[TableOption]| {
            options.iter().any(|option| matches!(option, TableOption::Collation(_)))
        };
        if matches!(self.body, Body::CreateTable(create) if has_collation(&create.options))
            || self
                .clauses
                .iter()
                .map(|it| &it.change)
                .any(|it| matches!(it, Change::Options(options) if has_collation(options)))
        {
            return Some(KeptCollation::OfOption);
        }

        let mut conversions =
            self.clauses.iter().map(|it| &it.change).filter_map(|change| match change {
                Change::ConvertCharset { collation, .. } => Some(collation.as_deref()),
                _ => None,
            });

        let collation = conversions.next_back().flatten()?;
        is_mysql.then_some(KeptCollation::OfConversion(collation))
    }

    /// The token positions of `DEFAULT` in each `CHARACTER SET DEFAULT`.
    fn default_words(&self) -> impl Iterator<Item = usize> {
        let source = self.source;
        let is_of_table = matches!(self.body, Body::AlterTable(_) | Body::CreateTable(_));
        let tokens = if is_of_table { &source.lexed.tokens[..] } else { &[] };
        let follows_charset_words = move |at: &usize| {
            let words = tokens[..*at]
                .iter()
                .rev()
                .take(3)
                .map(|token| source.raw(token).to_ascii_uppercase());
            // The words before `DEFAULT`, nearest first.
            let before: Vec<String> = words.filter(|word| word != "=").collect();
            let has_equals = source.raw(&tokens[at.saturating_sub(1)]) == "=";
            match before.iter().map(String::as_str).collect::<Vec<_>>()[..] {
                ["SET", "CHARACTER" | "CHAR", ..] | ["CHARSET", "TO" | "DEFAULT", ..] => true,
                // Without `=`, `charset` may be an identifier.
                ["CHARSET", ..] => has_equals,
                _ => false,
            }
        };

        (0..tokens.len())
            .filter(move |at| source.raw(&tokens[*at]).eq_ignore_ascii_case("DEFAULT"))
            .filter(follows_charset_words)
    }

    /// Edits that replace `CHARACTER SET DEFAULT` with the source database's charset. The target
    /// database may have a different charset when the statement runs there.
    fn named_default(&self, schema: &SchemaDefaults) -> Vec<(Span, String)> {
        let source = self.source;
        let collation = schema.collation.as_deref();
        let Some(charset) = schema.charset.as_deref().or(collation.and_then(of_collation)) else {
            return Vec::new();
        };

        let edit = |at: usize| {
            let tokens = &source.lexed.tokens;
            let goes_on =
                |token: &&Token| !matches!(token.kind, TokenKind::Symbol(',' | '(' | ')' | ';'));
            // The tokens of the same clause, on both sides of `DEFAULT`.
            let mut clause = tokens[at..]
                .iter()
                .take_while(goes_on)
                .chain(tokens[..at].iter().rev().take_while(goes_on));

            let text = match collation {
                Some(collation)
                    if !clause.any(|token| source.raw(token).eq_ignore_ascii_case("COLLATE")) =>
                {
                    format!("{charset} COLLATE {collation}")
                }
                Some(_) | None => charset.to_owned(),
            };

            (tokens[at].span, text)
        };

        self.default_words().map(edit).collect()
    }

    /// The edit that adds the inherited default to a CREATE DATABASE or CREATE TABLE without
    /// charset and collation.
    fn missing_default(
        &self,
        defaults: &CharsetDefaults,
        schema: Option<&SchemaDefaults>,
    ) -> Option<(Span, String)> {
        let source = self.source;
        match self.body {
            Body::Database(database)
                if self.kind == StatementKind::CreateDatabase
                    && database.charset.is_none()
                    && database.collation.is_none() =>
            {
                let name =
                    source.lexed.tokens.iter().find(|token| token.span == database.name_span)?;
                Some(added(source, name, &format!(" COLLATE {}", defaults.server.as_ref()?)))
            }
            Body::CreateTable(create) if create.like.is_none() && !create.select => {
                let is_charset = |option: &TableOption| {
                    matches!(option, TableOption::Charset(_) | TableOption::Collation(_))
                };
                if create.options.iter().any(is_charset) {
                    return None;
                }

                let schema = schema?;
                let text = match (&schema.charset, &schema.collation) {
                    (_, Some(collation)) => format!(" COLLATE={collation}"),
                    (Some(charset), None) => format!(" DEFAULT CHARSET={charset}"),
                    (None, None) => return None,
                };

                Some(added(source, end_of_list(source)?, &text))
            }
            _ => None,
        }
    }
}

/// The edit that appends `text` to a token.
fn added(source: &TokenizedText, token: &Token, text: &str) -> (Span, String) {
    (token.span, format!("{}{text}", source.raw(token)))
}

/// The parenthesis that closes the column list.
fn end_of_list(source: &TokenizedText) -> Option<&Token> {
    let mut depth = 0usize;
    source.lexed.tokens.iter().find(|token| {
        match token.kind {
            TokenKind::Symbol('(') => depth += 1,
            TokenKind::Symbol(')') => {
                depth = depth.saturating_sub(1);
                return depth == 0;
            }
            _ => {}
        }
        false
    })
}

/// Whether the token is the name after `CHARACTER SET` or `CHARSET`.
fn follows_charset(source: &TokenizedText, at: usize) -> bool {
    let tokens = &source.lexed.tokens;
    let is_word = |token: &Token| {
        ["SET", "CHARSET"].iter().any(|word| source.raw(token).eq_ignore_ascii_case(word))
    };
    source.raw(&tokens[at]) != "="
        && tokens[..at].iter().rev().find(|it| source.raw(it) != "=").is_some_and(is_word)
}

/// Each `utf8mb4` after `CHARACTER SET` or `CHARSET` of a definition or an option that names no
/// collation.
fn bare_utf8mb4(source: &TokenizedText) -> impl Iterator<Item = &Token> {
    let tokens = &source.lexed.tokens;
    let is = |token: &Token, word: &str| {
        token.kind == TokenKind::Word && source.raw(token).eq_ignore_ascii_case(word)
    };
    let ends_item = |token: &Token| matches!(token.kind, TokenKind::Symbol(',' | '(' | ')' | ';'));
    let names_collation = move |token: &Token| is(token, "COLLATE") || is(token, "BINARY");

    tokens.iter().enumerate().filter_map(move |(at, token)| {
        let name = unquote_name(source.raw(token));
        if !follows_charset(source, at) || !name.trim_matches('\'').eq_ignore_ascii_case("utf8mb4")
        {
            return None;
        }

        let mut rest = tokens[at + 1..].iter().take_while(|token| !ends_item(token));
        let mut earlier = tokens[..at].iter().rev().take_while(|token| !ends_item(token));
        (!rest.any(names_collation) && !earlier.any(names_collation)).then_some(token)
    })
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;
    use crate::{ParseContext, pieces};

    fn check(sqls: &[&str], expected: &Expect) {
        let defaults = CharsetDefaults {
            server: Some("latin1_bin".to_owned()),
            utf8mb4: Some("utf8mb4_0900_ai_ci".to_owned()),
        };

        let schema = SchemaDefaults { charset: None, collation: Some("gbk_bin".to_owned()) };
        let pieces =
            sqls.iter().flat_map(|sql| pieces(sql, &ParseContext::default(), "d").unwrap());
        let texts = pieces.map(|piece| {
            format!("{}\n", piece.with_charsets(&defaults, Some(&schema)).unwrap().text())
        });
        expected.assert_eq(&texts.collect::<String>());
    }

    #[test]
    fn the_word_default_is_replaced_by_the_charset_of_the_schema() {
        check(
            &[
                "ALTER TABLE t CONVERT TO CHARACTER SET DEFAULT",
                "ALTER TABLE t CONVERT TO CHARSET default COLLATE gbk_chinese_ci",
                "ALTER TABLE t CHARSET = DEFAULT",
                "ALTER TABLE t ALTER charset SET DEFAULT 1",
            ],
            &expect![[r"
                ALTER TABLE `d`.`t` CONVERT TO CHARACTER SET gbk COLLATE gbk_bin
                ALTER TABLE `d`.`t` CONVERT TO CHARSET gbk COLLATE gbk_chinese_ci
                ALTER TABLE `d`.`t` CHARSET = gbk COLLATE gbk_bin
                ALTER TABLE `d`.`t` ALTER charset SET DEFAULT 1
            "]],
        );
    }

    #[test]
    fn a_charset_option_keeps_the_collation_of_another_clause() {
        check(
            &[
                "CREATE TABLE t (a CHAR CHARSET utf8mb4) COLLATE utf8mb4_bin, CHARSET = utf8mb4",
                "ALTER TABLE t COLLATE utf8mb4_bin, ADD a CHAR CHARSET utf8mb4, CHARSET utf8mb4",
                "ALTER TABLE t CONVERT TO CHARSET utf8mb4, COLLATE utf8mb4_bin",
                "ALTER TABLE t CONVERT TO CHARSET gbk COLLATE gbk_bin, CHARSET = gbk",
            ],
            &expect![[r"
                CREATE TABLE IF NOT EXISTS `d`.`t` (a CHAR CHARSET utf8mb4 COLLATE utf8mb4_0900_ai_ci) COLLATE utf8mb4_bin, CHARSET = utf8mb4
                ALTER TABLE `d`.`t` COLLATE utf8mb4_bin, ADD a CHAR CHARSET utf8mb4 COLLATE utf8mb4_0900_ai_ci, CHARSET utf8mb4
                ALTER TABLE `d`.`t` CONVERT TO CHARSET utf8mb4 COLLATE utf8mb4_0900_ai_ci, COLLATE utf8mb4_bin
                ALTER TABLE `d`.`t` CONVERT TO CHARSET gbk COLLATE gbk_bin, CHARSET = gbk COLLATE gbk_bin
            "]],
        );
    }

    #[test]
    fn what_the_source_took_for_granted_is_said() {
        check(
            &[
                "CREATE DATABASE d",
                "CREATE DATABASE d CHARSET utf8mb4",
                "CREATE DATABASE d COLLATE utf8mb4_bin",
                "ALTER DATABASE d CHARACTER SET = utf8mb4",
                "CREATE TABLE t (a VARCHAR(3) CHARACTER SET utf8mb4 NOT NULL, b INT) ENGINE=InnoDB \
                 PARTITION BY HASH (b)",
                "CREATE TABLE t (a VARCHAR(3) CHARSET 'utf8mb4' COLLATE utf8mb4_bin) DEFAULT \
                 CHARSET=utf8mb4 COMMENT='x'",
                "CREATE TABLE t (a VARCHAR(3)) COLLATE utf8mb4_bin CHARSET utf8mb4",
                "CREATE TABLE t LIKE u",
                "ALTER TABLE t CONVERT TO CHARACTER SET utf8mb4, ADD b CHAR(3) CHARSET latin1",
            ],
            &expect![[r"
                CREATE DATABASE IF NOT EXISTS `d` COLLATE latin1_bin
                CREATE DATABASE IF NOT EXISTS `d` CHARSET utf8mb4 COLLATE utf8mb4_0900_ai_ci
                CREATE DATABASE IF NOT EXISTS `d` COLLATE utf8mb4_bin
                ALTER DATABASE `d` CHARACTER SET = utf8mb4 COLLATE utf8mb4_0900_ai_ci
                CREATE TABLE IF NOT EXISTS `d`.`t` (a VARCHAR(3) CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_ai_ci NOT NULL, b INT) COLLATE=gbk_bin ENGINE=InnoDB PARTITION BY HASH (b)
                CREATE TABLE IF NOT EXISTS `d`.`t` (a VARCHAR(3) CHARSET 'utf8mb4' COLLATE utf8mb4_bin) DEFAULT CHARSET=utf8mb4 COLLATE utf8mb4_0900_ai_ci COMMENT='x'
                CREATE TABLE IF NOT EXISTS `d`.`t` (a VARCHAR(3)) COLLATE utf8mb4_bin CHARSET utf8mb4
                CREATE TABLE IF NOT EXISTS `d`.`t` LIKE `d`.`u`
                ALTER TABLE `d`.`t` CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_ai_ci, ADD b CHAR(3) CHARSET latin1
            "]],
        );
    }
}
