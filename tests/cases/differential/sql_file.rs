//! Cuts the text of an SQL file into statements of one line each, as the `mysql` client cuts it.

/// Comments are left out, but for those that servers execute.
pub(crate) fn statements(text: &str) -> Vec<String> {
    let mut all = Vec::new();
    let mut statement = String::new();
    let mut delimiter = ";";
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let line = rest.split('\n').next().unwrap_or_default();
        let is_dashes = line
            .strip_prefix("--")
            .is_some_and(|it| it.chars().next().is_none_or(char::is_whitespace));
        let n_bytes = if statement.is_empty()
            && line.get(..10).is_some_and(|it| it.eq_ignore_ascii_case("DELIMITER "))
        {
            delimiter = line[10..].split_whitespace().next().unwrap_or(";");
            line.len()
        } else if rest.starts_with(delimiter) {
            all.push(std::mem::take(&mut statement));
            delimiter.len()
        } else if first == '#' || is_dashes || (statement.is_empty() && line.starts_with("--")) {
            line.len()
        } else if rest.starts_with("/*") && !rest.starts_with("/*!") && !rest.starts_with("/*M!") {
            rest.find("*/").map_or(rest.len(), |at| at + 2)
        } else if matches!(first, '\'' | '"' | '`') {
            let quoted = &rest[..end_of_quoted(rest, first)];
            statement += &quoted.replace('\n', "\\n").replace('\r', "\\r");
            quoted.len()
        } else {
            if !first.is_whitespace() {
                statement.push(first);
            } else if !statement.is_empty() && !statement.ends_with(' ') {
                statement.push(' ');
            }
            first.len_utf8()
        };

        rest = &rest[n_bytes..];
    }

    all.push(statement);
    all.iter().map(|it| it.trim_end().to_owned()).filter(|it| !it.is_empty()).collect()
}

/// The place after the closing quote. Two quotes in a row look like two texts, which is as good.
fn end_of_quoted(text: &str, quote: char) -> usize {
    let mut chars = text.char_indices().skip(1);
    while let Some((at, next)) = chars.next() {
        if next == quote {
            return at + 1;
        } else if next == '\\' && quote != '`' {
            chars.next();
        }
    }

    text.len()
}

#[test]
fn only_a_delimiter_outside_of_quotes_and_comments_ends_a_statement() {
    let text = "-- it's; old\nCREATE TABLE /*_*/t (\n  `a;` INT # why;\n\
                ) /*!50100 COMMENT 'it''s\\';\nnew' */;\n\
                DELIMITER //\nBEGIN SELECT 1--1; END//\ndelimiter ;\nDO 1;;DO 2";
    let first = r"CREATE TABLE t ( `a;` INT ) /*!50100 COMMENT 'it''s\';\nnew' */";
    assert_eq!(statements(text), [first, "BEGIN SELECT 1--1; END", "DO 1", "DO 2"]);
}
