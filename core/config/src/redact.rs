//! Config texts that may be shown: the user's own text with passwords and private keys replaced.
//!
//! The secrets are found in YAML, comments included. Everything else stays byte by byte: comments,
//! order, quoting. A text that is not valid YAML is treated line by line, so that a broken file
//! does not leak secrets either.

mod comments;

use std::{collections::BTreeMap, ops::Range};

use serde::{Deserialize, de::DeserializeOwned};
use serde_saphyr::Spanned;

const HIDDEN: &str = "'******'";
/// The keys whose values are hidden in a text that is not valid YAML.
const KEYS: [&str; 3] = ["password", "ssl-key-bytes", "ssl-key-base64"];

/// The text with every password and every private key of `from` and `target-database` replaced by
/// `******`, also in comments, and without the credentials of S3 URLs. An empty password stays
/// empty.
pub fn secrets(text: &str) -> String {
    let text = &url_credentials(&comments::hide(text));
    let Some(secrets) = parse(text) else { return hide_lines(text) };
    let byte_ranges: Option<BTreeMap<usize, Range<usize>>> = secrets
        .iter()
        .map(|secret| byte_range(text, secret).map(|byte_range| (byte_range.start, byte_range)))
        .collect();
    if let Some(byte_ranges) = byte_ranges {
        return splice(text, byte_ranges.into_values().map(|byte_range| (byte_range, HIDDEN)));
    }

    // A secret could not be located, because it spans several lines or is a YAML alias of a value
    // elsewhere. Hide by lines, and then replace every remaining occurrence of its value. A list of
    // byte values has more than one element, and is left to `hide_lines`.
    let words = secrets.iter().filter(|secret| secret.len() == 1).flatten();
    let lines = words.flat_map(|word| word.value.lines()).filter(|line| !line.is_empty());
    lines.fold(hide_lines(text), |text, line| text.replace(line, "******"))
}

/// The text with the values of the URL parameters `access-key`, `secret-access-key` and
/// `session-token` replaced by `******`.
pub fn url_credentials(text: &str) -> String {
    splice(text, credential_ranges(text).map(|value| (value, "******")))
}

/// A URL with its password and its S3 credentials replaced by `******`. The login ends at the last
/// `@`, because a pasted password may contain any character. In a text with several URLs, this
/// hides what is between them, too.
pub fn url_passwords(text: &str) -> String {
    let Some((scheme, rest)) = text.split_once("://") else { return text.to_owned() };
    let parameter =
        rest.to_ascii_lowercase().find("password=").map(|at| at + "password=".len()..rest.len());
    let login = rest
        .find(':')
        .zip(rest.rfind('@'))
        .map(|(colon, at)| colon + 1..at)
        .filter(|it| !it.is_empty());
    // If both are present, hide one range from the earlier start to the end of the text.
    let hidden = login.into_iter().chain(parameter).reduce(|a, b| a.start.min(b.start)..b.end);

    url_credentials(&format!(
        "{scheme}://{}",
        splice(rest, hidden.into_iter().map(|range| (range, "******")))
    ))
}

/// The positions of the values that [`url_credentials`] hides, in ascending order.
pub(crate) fn credential_ranges(text: &str) -> impl Iterator<Item = Range<usize>> {
    let folded = text.to_ascii_lowercase().replace('_', "-");
    let mut values: Vec<Range<usize>> = Vec::new();
    for (at, _) in folded.match_indices('=') {
        let is_credential =
            ["access-key", "session-token"].iter().any(|key| folded[..at].ends_with(key));
        if is_credential && values.last().is_none_or(|last| last.end <= at) {
            let value = text[at + 1..]
                .split(|c: char| c.is_whitespace() || "&\"'".contains(c))
                .next()
                .unwrap_or_default();
            // In a flow mapping, an unquoted URL is followed by punctuation.
            values.push(at + 1..at + 1 + value.trim_end_matches([',', '}', ']']).len());
        }
    }

    values.into_iter().filter(|value| !value.is_empty())
}

/// The text of a source or a task with another password, which must contain no quote. `None` when
/// the password cannot be located.
pub fn replace_password(text: &str, replace: impl Fn(&str) -> String) -> Option<String> {
    let text = &comments::hide(text);
    let sections: DbSections<serde::de::IgnoredAny> = crate::yaml::parse(text).ok()?;
    match sections
        .from
        .or(sections.target_database)
        .and_then(|db| db.password)
        .filter(|word| !word.value.is_empty())
    {
        Some(word) => Some(splice(
            text,
            [(position_of_word(text, &word)?, format!("'{}'", replace(&word.value)))].into_iter(),
        )),
        None => Some(text.to_string()),
    }
}

/// The text with the given ranges replaced. The ranges are in ascending order.
pub(crate) fn splice(
    text: &str,
    parts: impl Iterator<Item = (Range<usize>, impl AsRef<str>)>,
) -> String {
    let mut result = String::with_capacity(text.len());
    let mut at = 0;
    for (byte_range, part) in parts {
        result.push_str(&text[at..byte_range.start]);
        result.push_str(part.as_ref());
        at = byte_range.end;
    }

    result.push_str(&text[at..]);
    result
}

/// The YAML scalars of one secret, with their positions: one string, or the numbers of a list of
/// bytes. This file calls such a scalar a *word*.
type Secret = Vec<Spanned<String>>;

#[derive(Deserialize)]
#[serde(rename = "Holder", rename_all = "kebab-case")]
struct DbSections<K> {
    from: Option<Db<K>>,
    target_database: Option<Db<K>>,
}

#[derive(Deserialize)]
struct Db<K> {
    password: Option<Spanned<String>>,
    security: Option<Security<K>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Security<K> {
    ssl_key_base64: Option<Spanned<String>>,
    ssl_key_bytes: Option<K>,
}

/// The secrets in the text that are not empty. `None` when the text is not valid YAML.
fn parse(text: &str) -> Option<Vec<Secret>> {
    // `ssl-key-bytes` is either PEM text, or a list of byte values as the original DM stores it.
    parse_as(text, |text: Spanned<String>| vec![text])
        .or_else(|| parse_as(text, |list: Secret| list))
}

/// As `parse`, with `ssl-key-bytes` read as the type `K`, which `bytes` converts.
fn parse_as<K: DeserializeOwned>(text: &str, bytes: impl Fn(K) -> Secret) -> Option<Vec<Secret>> {
    let sections: DbSections<K> = crate::yaml::parse(text).ok()?;
    let mut secrets = Vec::new();
    for db in [sections.from, sections.target_database].into_iter().flatten() {
        secrets.extend(db.password.map(|word| vec![word]));
        if let Some(security) = db.security {
            secrets.extend(security.ssl_key_base64.map(|word| vec![word]));
            secrets.extend(security.ssl_key_bytes.map(&bytes));
        }
    }

    secrets.retain(|secret| secret.iter().any(|word| !word.value.is_empty()));
    Some(secrets)
}

/// From the first to the last word; `None` when one of them cannot be located with certainty.
fn byte_range(text: &str, secret: &Secret) -> Option<Range<usize>> {
    let byte_ranges: Option<Vec<Range<usize>>> =
        secret.iter().map(|word| position_of_word(text, word)).collect();
    let byte_ranges = byte_ranges?;
    Some(byte_ranges.first()?.start..byte_ranges.last()?.end)
}

/// The range of a word with its quotes; `None` when it cannot be located with certainty.
pub(crate) fn position_of_word(text: &str, word: &Spanned<String>) -> Option<Range<usize>> {
    let span = word.defined.span();
    let start = usize::try_from(span.byte_offset()?).ok()?;
    let end = start.checked_add(usize::try_from(span.byte_len()?).ok()?)?;
    let written = text.get(start..end)?;
    let enclosed = ['"', '\''].iter().any(|quote| {
        written.len() >= 2 && written.starts_with(*quote) && written.ends_with(*quote)
    });

    // An alias is referenced at another position than where its value is defined.
    let certain = word.defined == word.referenced
        && !written.contains('\n')
        && (enclosed || written == word.value);

    certain.then_some(start..end)
}

/// Hides what follows a secret's key up to the end of the line, and leaves out the lines that
/// continue it: those that are deeper than the key, and those that hold no key at all.
fn hide_lines(text: &str) -> String {
    let mut result = String::with_capacity(text.len());
    let mut hidden_depth = None;
    for line in text.split_inclusive('\n') {
        let depth = line.len() - line.trim_start_matches([' ', '-']).len();
        if hidden_depth.is_some_and(|hidden| depth > hidden || !line.contains(':')) {
            continue;
        }

        hidden_depth = None;

        let key = KEYS
            .iter()
            .filter_map(|key| line.find(key))
            .min()
            .and_then(|at| Some(at + line[at..].find(':')?));
        match key {
            Some(colon) => {
                hidden_depth = Some(depth);
                result.push_str(&format!("{}: {HIDDEN}\n", &line[..colon]));
            }
            None => result.push_str(line),
        }
    }

    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_in_urls_are_hidden_under_any_key() {
        let text = "a: {dir: s3://b?access-key=K3Y&region=r&Secret_Access_Key=K3Y}\n\
                    b: 's3://b?session-token=K3Y'\n";
        assert_eq!(secrets(&text.replace("K3Y", "a+/b==")), text.replace("K3Y", "******"));
    }

    #[test]
    fn comments_order_and_quotes_stay() {
        let text = "# mine\nsource-id: a\n\
                    from:\n  user: u   # who\n  password: \"s'ecret\" # hush\n  host: h\n";
        let expected = "# mine\nsource-id: a\n\
                        from:\n  user: u   # who\n  password: '******' # hush\n  host: h\n";
        assert_eq!(secrets(text), expected);
    }

    #[test]
    fn a_secret_that_is_commented_out_is_hidden_too() {
        let text = "# password: old\nfrom:\n  password: new # password: older\n  host: h\n";
        let expected =
            "# password: '******'\nfrom:\n  password: '******' # password: '******'\n  host: h\n";
        assert_eq!(secrets(text), expected);
    }

    #[test]
    fn flow_mappings_and_plain_scalars_work() {
        assert_eq!(
            secrets("target-database: {host: h, password: 00123, port: 1}\n"),
            "target-database: {host: h, password: '******', port: 1}\n"
        );
        assert_eq!(secrets("ä: ö\nfrom: {password: 'ä''b'}"), "ä: ö\nfrom: {password: '******'}");
        assert_eq!(secrets("from: {password: \"a\\\"b\"}"), "from: {password: '******'}");
    }

    #[test]
    fn an_empty_password_stays_empty() {
        for text in ["from: {password: \"\"}", "from: {password: }", "from:\n  password:\n"] {
            assert_eq!(secrets(text), text);
        }
    }

    #[test]
    fn a_broken_text_leaks_no_password_either() {
        assert_eq!(secrets("from: {\n  password: secret\n"), "from: {\n  password: '******'\n");
        assert!(!secrets("from:\n  password: a\n  password: secret\n").contains("secret"));
    }

    #[test]
    fn private_keys_are_hidden_however_they_are_written() {
        let base64 = "from: {host: h, security: {ssl-cert-base64: Q0VSVA==, \
                      ssl-key-base64: \"S0VZ\"}, port: 1} # c\n";
        assert_eq!(secrets(base64), base64.replace("\"S0VZ\"", HIDDEN));

        let list = "target-database:\n  password: x\n  security:\n    ssl-ca-bytes: [65]\n    \
                    ssl-key-bytes: [75, 69, 89]\n";
        assert_eq!(
            secrets(list),
            list.replace("75, 69, 89", HIDDEN).replace(" x\n", " '******'\n")
        );

        let block = "from:\n  security:\n    ssl-key-bytes:\n    - 75\n    - 69\n    \
                     ssl-ca-bytes: [65]\n  host: h\n";
        assert_eq!(secrets(block), block.replace("75\n    - 69", HIDDEN));

        let pem = "from:\n  security:\n    ssl-key-bytes: |\n      -----BEGIN KEY-----\n      \
                   S0VZ\n\n      S0VZ\n  host: h\n";
        assert_eq!(secrets(pem), "from:\n  security:\n    ssl-key-bytes: '******'\n  host: h\n");

        for text in [
            "x: &k |\n  BEGIN\n  S0VZ\nfrom: {security: {ssl-key-bytes: *k}}\n",
            "from: {security: {ssl-key-base64: S0VZ\n",
            "from: {security: {ssl-key-bytes: \"BEGIN\\n\\\n  S0VZ\"}}\n",
        ] {
            assert!(!secrets(text).contains("S0VZ"), "{}", secrets(text));
        }
    }

    #[test]
    fn block_scalars_and_aliases_do_not_leak() {
        for text in [
            "from:\n  password: |-\n    secret\n",
            "x: &p secret\nfrom:\n  password: *p\n",
            "from:\n  password: >\n    secret\n  host: h\n",
            "from: {password: \"sec\\\n  ret\"}\n",
        ] {
            let shown = secrets(text);
            assert!(!shown.contains("secret") && !shown.contains("sec\\"), "{shown}");
        }
    }
}
