//! Conversions between names, the patterns of a task file, and those of GRANT.

use dm_model::quoting::escape_pattern;

/// How the result of [`case_sensitive`] begins.
const SENSITIVE: &str = "~(?-i)^";

/// The characters that have a meaning in a pattern.
const SPECIAL: [char; 4] = ['*', '?', '[', '~'];

/// The pattern that matches only `name`.
pub fn escape(name: &str) -> String {
    name.chars()
        .map(|c| if SPECIAL.contains(&c) { format!("[{c}]") } else { c.to_string() })
        .collect()
}

/// The pattern that matches like `wildcard`, but distinguishes case even in a task that does not.
/// It is a regular expression, which every release of DM reads. [`literal`] and [`grant_pattern`]
/// understand it too.
pub fn case_sensitive(wildcard: &str) -> String {
    let quoted = |c: char| regex::escape(&c.to_string());
    let mut text = SENSITIVE.to_owned();
    let mut rest = wildcard.chars();

    while let Some(c) = rest.next() {
        text += &match (c, rest.as_str().split_once(']')) {
            ('*', _) => ".*".to_owned(),
            ('?', _) => ".".to_owned(),
            ('[', Some((set, after))) => {
                rest = after.chars();
                set.parse().map_or_else(|_| class(set), quoted)
            }
            (c, _) => quoted(c),
        };
    }

    text + "$"
}

/// A wildcard's set of several characters, in the syntax of regular expressions.
fn class(set: &str) -> String {
    let (negation, members) = set.strip_prefix('!').map_or(("", set), |members| ("^", members));
    let members: Vec<char> = members.chars().collect();
    let mut text = format!("[{negation}");

    let mut rest = members.as_slice();
    while let [low, after @ ..] = rest {
        text += &regex::escape(&low.to_string());
        rest = if let ['-', high, after @ ..] = after {
            text += "-";
            text += &regex::escape(&high.to_string());
            after
        } else {
            after
        };
    }

    text + "]"
}

/// The database name of a GRANT that covers everything that `pattern` matches. `None` for a user's
/// regular expression, and for a pattern that matches every name.
pub fn grant_pattern(pattern: &str) -> Option<String> {
    let piece = |token| match token {
        Token::Character(c) => escape_pattern(&c.to_string()),
        Token::One => "_".to_owned(),
        Token::Rest => "%".to_owned(),
    };
    Some(tokens(pattern)?.into_iter().map(piece).collect::<String>()).filter(|it| it != "%")
}

/// The inverse of [`escape`]. `None` if the pattern may match several names.
pub fn literal(pattern: &str) -> Option<String> {
    let character = |token| if let Token::Character(c) = token { Some(c) } else { None };
    tokens(pattern)?
        .into_iter()
        .map(character)
        .collect::<Option<String>>()
        .filter(|name| !name.is_empty())
}

#[derive(Clone, Copy)]
enum Token {
    Character(char),
    One,
    Rest,
}

/// `None` for a regular expression that [`case_sensitive`] has not written.
fn tokens(pattern: &str) -> Option<Vec<Token>> {
    if pattern.starts_with('~') {
        return regex_tokens(pattern.strip_prefix(SENSITIVE)?.strip_suffix('$')?);
    }

    let mut tokens = Vec::new();
    let mut rest = pattern.chars();
    while let Some(c) = rest.next() {
        tokens.push(match (c, rest.as_str().split_once(']')) {
            ('*', _) => Token::Rest,
            ('?', _) => Token::One,
            ('[', Some((set, after))) => {
                rest = after.chars();
                // A set of one character, as `escape` writes it, is that character. Any other set
                // is widened to "any one character".
                set.parse().map_or(Token::One, Token::Character)
            }
            (c, _) => Token::Character(c),
        });
    }

    Some(tokens)
}

fn regex_tokens(regex: &str) -> Option<Vec<Token>> {
    let mut tokens = Vec::new();
    let mut rest = regex.chars().peekable();

    while let Some(c) = rest.next() {
        tokens.push(match c {
            '\\' => Token::Character(rest.next_if(char::is_ascii_punctuation)?),
            '.' if rest.next_if_eq(&'*').is_some() => Token::Rest,
            '.' => Token::One,
            '[' => {
                while rest.next_if_eq(&']').is_none() {
                    rest.next()?;
                }
                Token::One
            }
            '*' | '+' | '?' | '|' | '(' | '{' | '^' | '$' => return None,
            c => Token::Character(c),
        });
    }

    Some(tokens)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pattern::{CaseSensitivity, Pattern, Regexes};

    #[test]
    fn an_escaped_name_matches_only_itself() {
        let names = ["a", "a*", "a?", "ab", "[a]", "~a", "a[", "a]", "[*]"];
        for (name, other) in
            names.iter().flat_map(|name| names.iter().map(move |other| (name, other)))
        {
            let pattern = Pattern::compile(
                &escape(name),
                CaseSensitivity::Sensitive,
                &mut Regexes::default(),
            )
            .unwrap();
            assert_eq!(pattern.matches(other), name == other);
            assert_eq!(literal(&escape(name)).as_deref(), Some(*name));
        }
    }

    proptest::proptest! {
        #[test]
        fn a_case_sensitive_pattern_matches_like_its_wildcard(
            wildcard in r"([aAb.$^?\\-]|\[!?(a-c|[A.^&~*]){1,2}\]){1,3}\*?",
            name in r"[aAbB.$^&\\-]{1,3}",
        ) {
            let compile = |text: &str, case| Pattern::compile(text, case, &mut Regexes::default());
            let text = case_sensitive(&wildcard);
            let expected = compile(&wildcard, CaseSensitivity::Sensitive).unwrap();
            let found = compile(&text, CaseSensitivity::Insensitive).unwrap();

            assert_eq!(found.matches(&name), expected.matches(&name));
            assert_eq!(literal(&text), literal(&wildcard));
            assert_eq!(grant_pattern(&text), grant_pattern(&wildcard));
        }
    }

    #[test]
    fn a_grant_covers_the_pattern() {
        let granted = ["my_db", "app*", "s[0-9]?", "100%", "*", "~^a"].map(grant_pattern);
        let expected = [Some(r"my\_db"), Some("app%"), Some("s__"), Some(r"100\%"), None, None];
        assert_eq!(granted.each_ref().map(Option::as_deref), expected);
    }
}
