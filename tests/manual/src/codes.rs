//! The reference of error codes.
//!
//! A code is a five-digit literal in a file that uses `Code`, or `[code=…]` in a string. Its fix is
//! the workaround that follows the literal. Its cause is a line `code | cause` in
//! `docs/reference/causes/`, or the message in a row of the `errors!` table of dm-config. A third
//! field in that line replaces the fix.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use dm_tidy::tree::Source;
use proc_macro2::TokenTree;
use regex::Regex;

use crate::{markdown, tokens};

#[derive(Default)]
struct Entry {
    causes: Vec<String>,
    /// These serve as causes if none is written down.
    messages: Vec<String>,
    fixes: Vec<String>,
}

/// One section for each code in `sources`.
///
/// # Errors
/// A code has no cause or no fix, or `causes` describes a code that does not exist.
pub fn render(sources: &[Source], causes: &[Source]) -> Result<String> {
    let mut entries = declared(sources)?;
    for line in causes.iter().flat_map(|file| file.text.lines()).filter(|line| !line.is_empty()) {
        let mut fields = line.splitn(3, " | ").map(str::to_owned);
        let code = fields.next().unwrap_or_default();
        let entry = entries
            .get_mut(&code)
            .with_context(|| format!("`{code}` has a cause, but is not an error code"))?;
        entry.causes.extend(fields.next());

        if let Some(fix) = fields.next() {
            entry.fixes = vec![fix];
        }
    }

    for entry in entries.values_mut().filter(|entry| entry.causes.is_empty()) {
        entry.causes.append(&mut entry.messages);
    }

    let incomplete =
        entries.iter().filter(|(_, entry)| entry.causes.is_empty() || entry.fixes.is_empty());
    let incomplete: Vec<_> = incomplete.map(|(code, _)| code).collect();
    ensure!(
        incomplete.is_empty(),
        "add `code | cause | fix` to a file in docs/reference/causes for {incomplete:?}"
    );

    let sections = entries.iter().map(|(code, entry)| {
        format!(
            "\n## {code}\n{}{}",
            paragraph("Cause", &entry.causes),
            paragraph("Fix", &entry.fixes)
        )
    });

    Ok(sections.collect())
}

fn declared(sources: &[Source]) -> Result<BTreeMap<String, Entry>> {
    let uses_codes = Regex::new(r"\bCode\b|\[code=\d+\]")?;
    let code = Regex::new(r#"^([1-6]\d{4})$|^"\[code=(\d+)\]"#)?;
    let mut entries = BTreeMap::<String, Entry>::new();

    for source in sources.iter().filter(|source| uses_codes.is_match(&source.text)) {
        let file = tokens::File::parse(source)?;

        // A plain list of numbers declares nothing.
        let groups = file.groups.iter().filter(|group| !is_list(&group.tokens));
        for tail in groups.flat_map(|group| (0..group.tokens.len()).map(|idx| &group.tokens[idx..]))
        {
            let [TokenTree::Literal(literal), rest @ ..] = tail else { continue };
            let literal = literal.to_string();
            let Some((_, [number])) = code.captures(&literal).map(|found| found.extract()) else {
                continue;
            };

            let texts = tokens::statement(rest)
                .chunks(1)
                .filter_map(|token| tokens::string(&file.expand(token)));
            let mut texts: Vec<String> = texts.collect();
            let entry = entries.entry(number.to_owned()).or_default();
            let fix = texts.pop().filter(|fix| !fix.is_empty() && !entry.fixes.contains(fix));
            entry.fixes.extend(fix);
            entry.messages.extend(texts.pop());
        }
    }

    Ok(entries)
}

fn is_list(tokens: &[TokenTree]) -> bool {
    tokens.len() > 2
        && tokens.iter().step_by(2).all(|token| token.to_string().parse::<u32>().is_ok())
}

fn paragraph(title: &str, texts: &[String]) -> String {
    let texts: Vec<_> =
        texts.iter().map(|text| markdown::escape(&markdown::sentence(text))).collect();
    match texts.as_slice() {
        [text] => format!("\n**{title}:** {text}\n"),
        _ => format!("\n**{title}**, depending on the message:\n\n- {}\n", texts.join("\n- ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(code: &str, causes: &str) -> Result<String> {
        let [code, causes] =
            [code, causes].map(|text| [Source { path: "a".into(), text: text.to_owned() }]);
        render(&code, &causes)
    }

    #[test]
    fn the_fix_comes_from_the_code() {
        let page =
            page(r#"const FIX: &str = "retry"; Code::new(60001, High, FIX)"#, "60001 | Busy.");
        assert_eq!(page.unwrap(), "\n## 60001\n\n**Cause:** Busy.\n\n**Fix:** Retry.\n");
    }

    #[test]
    fn missing_and_obsolete_texts_are_errors() {
        for (code, causes) in [
            (r#"Code::new(60001, "retry")"#, ""),
            (r#"Code::new(60001, "")"#, "60001 | Busy."),
            ("", "60001 | A | B"),
        ] {
            assert!(page(code, causes).unwrap_err().to_string().contains("60001"));
        }
    }
}
