//! Strings in the output of SHOW CREATE TABLE that may have lost characters.
//!
//! Servers print ENUM and SET members through utf8mb3, so each character beyond U+FFFF, such as an
//! emoji, becomes `?`. MariaDB and MySQL 5.7 do the same to the default of a CHAR, VARCHAR, ENUM or
//! SET. The table itself has the true text, which `dm_mysql::schema` asks for.

use dm_model::quoting::definition_literal;

use super::{
    create_table::Element,
    lexer::{ParseContext, Span, Token, TokenKind, lex, unquote_text},
    statement::{Body, parse},
};
use crate::table::DataType;

/// What a string is in its column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Default,
    /// A member of an ENUM or SET, with the number that selects it in an assignment.
    Member(u64),
}

/// A string with a `?`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Masked {
    pub column: String,
    pub part: Part,
    text: String,
    span: Span,
}

/// The strings of a CREATE TABLE that may be masked, in the order of the text.
pub fn find(create_sql: &str) -> Vec<Masked> {
    let context = ParseContext::default();
    let (Ok(statement), Ok(lexed)) = (parse(create_sql, &context), lex(create_sql, &context))
    else {
        return Vec::new();
    };
    let Body::CreateTable(create) = &statement.body else { return Vec::new() };
    let raw = |token: &Token| &create_sql[token.span.start..token.span.end];

    let mut found = Vec::new();
    for element in &create.elements {
        let Element::Column(def) = element else { continue };
        if !def.column.data_type.has_charset() {
            continue;
        }

        let strings = lexed.tokens[def.type_run.clone()].iter();
        let strings = strings.filter(|token| token.kind == TokenKind::Text);
        let members = strings.zip(0_u32..).map(|(token, idx)| match def.column.data_type {
            DataType::Set { .. } => (Part::Member(1_u64.wrapping_shl(idx)), token),
            _ => (Part::Member(u64::from(idx) + 1), token),
        });
        let default = def.attribute_runs.iter().find_map(|run| match &lexed.tokens[run.clone()] {
            [word, value] if raw(word) == "DEFAULT" && value.kind == TokenKind::Text => {
                Some((Part::Default, value))
            }
            _ => None,
        });

        for (part, token) in members.chain(default).filter(|(_, token)| raw(token).contains('?')) {
            let text = unquote_text(raw(token), context.sql_mode);
            found.push(Masked { column: def.column.name.clone(), part, text, span: token.span });
        }
    }

    found
}

/// `create_sql` with the true text of the strings that [`find`] has returned. A text that the
/// server would not print as that string is ignored: the table has changed meanwhile.
pub fn restore(create_sql: &str, true_texts: &[(Masked, String)]) -> String {
    let mut restored = create_sql.to_owned();
    for (masked, text) in true_texts.iter().rev() {
        let printed = text.replace(|character: char| character > '\u{ffff}', "?");
        if printed == masked.text && *text != masked.text {
            restored.replace_range(masked.span.start..masked.span.end, &definition_literal(text));
        }
    }
    restored
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_masked_members_and_defaults_get_their_text() {
        let sql = "CREATE TABLE `t?` (`a` varchar(9) DEFAULT 'it''s ??' COMMENT '?', \
                   `b` varbinary(1) DEFAULT '?', `e` enum('x','?') DEFAULT '?', \
                   `s` set('x','y','z?'), `q` char(1) DEFAULT '?', `r` char(2) DEFAULT 'a?')";
        let masked = find(sql);
        let parts: Vec<_> =
            masked.iter().map(|it| format!("{} {:?}", it.column, it.part)).collect();
        assert_eq!(
            parts,
            ["a Default", "e Member(2)", "e Default", "s Member(4)", "q Default", "r Default"]
        );

        let texts = ["it's 👍?", "🎉", "🎉", "z𠀀", "?", "changed"].map(str::to_owned);
        assert_eq!(
            restore(sql, &masked.into_iter().zip(texts).collect::<Vec<_>>()),
            "CREATE TABLE `t?` (`a` varchar(9) DEFAULT 'it''s 👍?' COMMENT '?', \
             `b` varbinary(1) DEFAULT '?', `e` enum('x','🎉') DEFAULT '🎉', \
             `s` set('x','y','z𠀀'), `q` char(1) DEFAULT '?', `r` char(2) DEFAULT 'a?')"
        );
    }
}
